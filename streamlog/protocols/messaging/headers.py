"""Renames application headers that would otherwise have a special meaning in the messaging core."""

from __future__ import annotations

from typing import Final
from urllib.parse import quote

from streamlog.model.messaging.arguments import DELAY_HEADER
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX
from streamlog.model.settings.queue import PRIORITY_HEADER

_RESERVED_HEADERS: Final = ("", "CC", "BCC", DELAY_HEADER, PRIORITY_HEADER)


def safe_header_name(name: str, protocol: str) -> str:
    """Return a client's header name, with the prefix `x-PROTOCOL-` if it is reserved or invalid.

    Reserved names, such as CC, would change how the message is routed or delivered.
    """
    is_reserved = name in _RESERVED_HEADERS or name.startswith("streamlog.")
    if is_reserved or not name.isprintable() or len(name.encode()) > TEXT_BYTES_MAX:
        return f"x-{protocol}-{quote(name)}"[:TEXT_BYTES_MAX]
    return name
