"""Parses the header with which a load balancer names the client of a TCP connection.

This is HAProxy's PROXY protocol. Version 1 is a line of text:

    PROXY TCP4 client-address server-address client-port server-port CRLF

Version 2 is binary and big-endian:

| bytes | content |
|---|---|
| 12 | the signature |
| 1 | 0x21 for a client's connection, or 0x20 for one of the balancer itself |
| 1 | 0x11 for TCP on IPv4, 0x21 for TCP on IPv6, or another value for an unknown client |
| 2 | the length of the rest |
| 12 or 36 | the client's address, the server's address, the client's port and the server's port |
| any | extensions, which are ignored |
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address
from typing import Final, NamedTuple

HEADER_BYTES_MAX: Final = 4_096
"""The largest PROXY header that is accepted. Cloud load balancers send about a hundred bytes."""
_V1_SIGNATURE: Final = b"PROXY "
_V1_LINE_BYTES_MAX: Final = 107
_V1_ADDRESS_FAMILIES: Final = {"TCP4": IPv4Address, "TCP6": IPv6Address}
_V2_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
_V2_FIXED_BYTES: Final = 16
_V2_LOCAL_COMMAND = 0x20
_V2_PROXY_COMMAND = 0x21
_V2_ADDRESS_FAMILIES: Final = {0x11: (IPv4Address, 4), 0x21: (IPv6Address, 16)}


class ProxyHeader(NamedTuple):
    """A parsed header of the PROXY protocol: its size, and the client's address."""

    size_bytes: int
    client: tuple[str, int] | None
    """The client's host and port. It is None if the balancer names none, as in a health check."""


def has_proxy_signature(data: bytes) -> bool:
    """Return whether the data begins with a PROXY signature, which no client's first bytes do."""
    return data.startswith((_V1_SIGNATURE, _V2_SIGNATURE))


def parse_header(data: bytes) -> ProxyHeader | None:
    """Parse the PROXY protocol header at the start of `data`. Return None if more bytes are needed.

    Raises ValueError with the reason if the data cannot begin with a valid header.
    """
    if data.startswith(_V1_SIGNATURE):
        return _parse_text_header(data)
    if data.startswith(_V2_SIGNATURE):
        return _parse_binary_header(data)
    if _V1_SIGNATURE.startswith(data) or _V2_SIGNATURE.startswith(data):
        return None
    raise ValueError("it sent no PROXY header")


def _parse_text_header(data: bytes) -> ProxyHeader | None:
    line, line_ending, _ = data[:_V1_LINE_BYTES_MAX].partition(b"\r\n")
    if not line_ending:
        if len(data) < _V1_LINE_BYTES_MAX:
            return None
        raise ValueError(f"its PROXY line is longer than {_V1_LINE_BYTES_MAX} bytes")
    size_bytes = len(line) + len(line_ending)
    try:
        _, family, *fields = line.decode("ascii").split(" ")
        if family == "UNKNOWN":
            return ProxyHeader(size_bytes, None)
        host, _, port, _ = fields
        # Python accepts any text as the zone of an IPv6 address, and the host goes into logs.
        if "%" not in host and port.isdigit() and int(port) < 1 << 16:
            return ProxyHeader(size_bytes, (str(_V1_ADDRESS_FAMILIES[family](host)), int(port)))
    except (KeyError, ValueError):
        pass
    raise ValueError("its PROXY line does not name a TCP4 or TCP6 client")


def _parse_binary_header(data: bytes) -> ProxyHeader | None:
    if len(data) < _V2_FIXED_BYTES:
        return None
    command = data[12]
    family = data[13]
    size_bytes = _V2_FIXED_BYTES + int.from_bytes(data[14:16])
    if command not in (_V2_LOCAL_COMMAND, _V2_PROXY_COMMAND):
        raise ValueError("its PROXY header has an unknown version or command")
    if size_bytes > HEADER_BYTES_MAX:
        raise ValueError(f"its PROXY header is longer than {HEADER_BYTES_MAX} bytes")
    if len(data) < size_bytes:
        return None
    if command == _V2_LOCAL_COMMAND or family not in _V2_ADDRESS_FAMILIES:
        return ProxyHeader(size_bytes, None)
    address_class, address_bytes = _V2_ADDRESS_FAMILIES[family]
    address_block = data[_V2_FIXED_BYTES:size_bytes]
    if len(address_block) < 2 * address_bytes + 4:
        raise ValueError("its PROXY header is too short for its addresses")
    port = int.from_bytes(address_block[2 * address_bytes : 2 * address_bytes + 2])
    return ProxyHeader(size_bytes, (str(address_class(address_block[:address_bytes])), port))
