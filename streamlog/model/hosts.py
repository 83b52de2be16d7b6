"""Parses host:port, and classifies hosts. An IPv6 host is written in brackets, as in "[::1]:9092"."""

import ipaddress
import re
from collections.abc import Container
from urllib.parse import unquote

PORT_MAX = 65_535
HOST_NAME_PATTERN = re.compile(r"(?![0-9]+$)[A-Za-z0-9][A-Za-z0-9._-]{0,252}")
"""The pattern of a host's name. It is never a number, so that commands can tell it from a node's id."""
_ADDRESS_HOST_PATTERN = re.compile(
    r"(\[[0-9A-Fa-f:.%]{2,64}\]|[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?)"
)


def split_address(address: str) -> tuple[str, int] | None:
    """Return the host, without brackets, and the port. Return None if the address is invalid."""
    host, colon, port = address.rpartition(":")
    if not colon or not _ADDRESS_HOST_PATTERN.fullmatch(host):
        return None
    if not (port.isascii() and port.isdigit()) or len(port) > 5 or int(port) > PORT_MAX:
        return None
    return host.strip("[]"), int(port)


def ip_address_of_peer(peer: str) -> str:
    """Return the IP address in gRPC's name for a caller, such as "ipv4:127.0.0.1:80".

    The result is empty if the name has another form.
    """
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


def is_loopback(host: str) -> bool:
    """Return whether the host is a loopback address or "localhost". Other names are not resolved."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_allowed_host_header(host_header: str, allowed_names: Container[str] = ()) -> bool:
    """Return whether an HTTP `Host` is an IP address, localhost or one of these lower-case names."""
    host = host_header.lower()
    name, colon, port = host.rpartition(":")
    name = name if colon and port.isdigit() else host
    try:
        ipaddress.ip_address(name.removeprefix("[").removesuffix("]"))
    except ValueError:
        return name == "localhost" or name in allowed_names
    return True


def is_wildcard_address(host: str) -> bool:
    """Return whether the host is a wildcard address, such as 0.0.0.0."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False
