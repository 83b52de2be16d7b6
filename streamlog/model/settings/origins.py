"""Defines the setting that lists web origins, such as "https://app.example.com" (RFC 6454)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from streamlog.model.hosts import split_address
from streamlog.model.settings.setting import Setting, invalid_value_error

ANY_ORIGIN: Final = "*"
ORIGINS_MAX: Final = 100
_DEFAULT_PORTS: Final = {"http": 80, "ws": 80, "https": 443, "wss": 443}


class WebOrigin(NamedTuple):
    """The site from which a browser loaded a page."""

    scheme: str
    host: str
    port: int


def parse_origin(text: str) -> WebOrigin | None:
    """Return the parts of scheme://host or scheme://host:port, or None for any other text."""
    scheme, _, host_and_port = text.lower().removesuffix("/").partition("://")
    address = split_address(host_and_port) or split_address(
        f"{host_and_port}:{_DEFAULT_PORTS.get(scheme, 0)}"
    )
    return WebOrigin(scheme, *address) if address and scheme.replace("-", "").isalnum() else None


@dataclass(frozen=True, slots=True)
class OriginsSetting(Setting[str]):
    """A setting that holds comma-separated web origins, such as "https://app.example.com"."""

    @property
    def allowed_values(self) -> str:
        return (
            f"at most {ORIGINS_MAX} comma-separated entries of the form scheme://host,"
            f" scheme://host:port or {ANY_ORIGIN}"
        )

    def check(self, value: object) -> str:
        if not isinstance(value, str) or value.count(",") >= ORIGINS_MAX:
            raise invalid_value_error(self.key, value, self.allowed_values)
        entries = [entry.strip() for entry in value.split(",")] if value else []
        for origin in entries:
            if origin != ANY_ORIGIN and parse_origin(origin) is None:
                raise invalid_value_error(self.key, origin, self.allowed_values)
        return ",".join(entries)
