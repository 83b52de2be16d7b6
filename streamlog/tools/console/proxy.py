"""Finds the path prefix and the visitor's address when the console is behind a reverse proxy.

The console needs its path prefix to write links, and the visitor's address to apply its limits.
The prefix comes from `--public-url`, or else from the header X-Forwarded-Prefix. A request is
accepted with or without the prefix, so it does not matter whether the proxy strips it.

Invariant: no page's path begins with the prefix. Otherwise a stripped path could be stripped again.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from typing import Final

from starlette.requests import Request

PREFIX_CHARACTERS_MAX: Final = 200
_PREFIX: Final = re.compile(r"(/(?!\.\.?(/|$))[A-Za-z0-9._~-]+)*")
_URL: Final = re.compile(
    r"(?P<scheme>https?)://(?P<name>[a-z0-9._-]+|\[[0-9a-f:.]+\])(:(?P<port>[0-9]{1,5}))?(?=/|$)",
    re.IGNORECASE,
)
_DEFAULT_PORTS: Final = {"http": "80", "https": "443"}
_LOOPBACK: Final = ("127.0.0.0/8", "::1")


class ProxySettings:
    """The operator's settings for a reverse proxy. An invalid argument raises ValueError.

    Args:
        public_url: The address that visitors open, such as "https://ops.example.com/streamlog", or
            only its path. It is empty if there is no proxy, or if the proxy sends the prefix.
        trusted: Addresses or networks of proxies whose X-Forwarded-For is trusted, besides
            loopback.
        own_paths: The paths that the console serves.
    """

    def __init__(self, public_url: str, trusted: Iterable[str], own_paths: Iterable[str]) -> None:
        self._console_paths = tuple(own_paths)
        self._trusted_networks = [_parse_network(network) for network in (*_LOOPBACK, *trusted)]
        self.scheme = self.host_name = self.host = ""
        """The parts of the public URL. `host` has the port, as a browser's Origin does."""
        path = public_url
        if url_match := _URL.match(public_url):
            self.scheme = url_match["scheme"].lower()
            self.host_name = url_match["name"].lower()
            has_port = url_match["port"] not in (None, _DEFAULT_PORTS[self.scheme])
            self.host = f"{self.host_name}:{url_match['port']}" if has_port else self.host_name
            path = public_url[url_match.end() :]
        self.prefix = self._validate_prefix(path, f"--public-url {public_url!r}")

    def prefix_of(self, request: Request) -> str:
        """Return the path prefix under which the console is served, such as "/streamlog", or "".

        Raises ValueError for an invalid X-Forwarded-Prefix header.
        """
        forwarded_prefix = request.headers.get("x-forwarded-prefix", "")
        return self.prefix or self._validate_prefix(
            forwarded_prefix, f"X-Forwarded-Prefix {forwarded_prefix[:50]!r}"
        )

    def uses_https(self, request: Request) -> bool:
        """Return whether the browser connects over HTTPS, even if a proxy terminates the TLS."""
        headers = request.headers
        origin_scheme = headers.get("origin", "").partition(":")[0]
        schemes = (self.scheme, request.url.scheme, origin_scheme, headers.get("x-forwarded-proto"))
        return "https" in schemes

    def visitor_address(self, request: Request) -> str:
        """Return the visitor's IP address, for applying limits.

        An IPv6 address is reduced to its /64 network, because one user may own the whole network.
        """
        peer_address = request.client.host if request.client else ""
        forwarded_addresses = ",".join(request.headers.getlist("x-forwarded-for")).split(",")
        visitor_network = ""
        # Each proxy appends the address of its caller, so only the end of the list is reliable.
        for address_text in (peer_address, *reversed(forwarded_addresses)):
            try:
                address = ipaddress.ip_address(address_text.strip())
            except ValueError:
                break
            address = getattr(address, "ipv4_mapped", None) or address
            prefix_bits = 32 if address.version == 4 else 64
            visitor_network = str(ipaddress.ip_network((address.packed, prefix_bits), strict=False))
            if not any(address in network for network in self._trusted_networks):
                break
        return visitor_network

    def _validate_prefix(self, path: str, source_description: str) -> str:
        prefix = path.removesuffix("/")
        if len(prefix) > PREFIX_CHARACTERS_MAX or not _PREFIX.fullmatch(prefix):
            raise ValueError(
                f"{source_description} is not allowed. Give a URL such as https://ops.example.com/streamlog, or a"
                f" path such as /streamlog of up to {PREFIX_CHARACTERS_MAX} letters, digits and ._~-/"
            )
        if prefix and any(
            without_prefix(console_path, prefix) != console_path
            for console_path in self._console_paths
        ):
            raise ValueError(
                f"{source_description} is not allowed, because the console itself has a page under {prefix}."
                " Choose another prefix, such as /streamlog"
            )
        return prefix


def without_prefix(path: str, prefix: str) -> str:
    """Remove the proxy's path prefix from a request's path, unless the proxy has already done so."""
    return (path[len(prefix) :] or "/") if f"{path}/".startswith(f"{prefix}/") else path


def _parse_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        raise ValueError(
            f"--trusted-proxy {text!r} is not an IP address or a network such as 10.0.0.0/8"
        ) from None
