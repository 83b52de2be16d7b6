"""Defines the setting that says which load balancers send the PROXY protocol to which listeners."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final

from streamlog.model.settings.setting import Setting, invalid_value_error

ENTRIES_MAX: Final = 100

IpNetwork = IPv4Network | IPv6Network


def proxies_by_listener(text: str) -> dict[str, list[IpNetwork]]:
    """Parse text such as "devices=10.0.0.0/24" into the load balancers' networks for each listener.

    Raises ValueError.
    """
    networks_by_listener: dict[str, list[IpNetwork]] = {}
    for entry in text.split(",") if text else []:
        listener_name, _, network = entry.partition("=")
        networks_by_listener.setdefault(listener_name.strip(), []).append(
            ip_network(network.strip())
        )
    return networks_by_listener


@dataclass(frozen=True, slots=True)
class ProxiesSetting(Setting[str]):
    """A setting that says which networks send PROXY headers to which listeners.

    Its entries are comma-separated, such as "devices=10.0.0.0/24".
    """

    @property
    def allowed_values(self) -> str:
        return (
            f"at most {ENTRIES_MAX} comma-separated entries of the form listener=IP-address or"
            " listener=network, in which a network's address ends in zeros, as in"
            " devices=10.0.0.0/24"
        )

    def check(self, value: object) -> str:
        if not isinstance(value, str) or value.count(",") >= ENTRIES_MAX:
            raise invalid_value_error(self.key, value, self.allowed_values)
        try:
            proxies = proxies_by_listener(value)
        except ValueError:
            raise invalid_value_error(self.key, value, self.allowed_values) from None
        return ",".join(f"{name}={network}" for name in proxies for network in proxies[name])
