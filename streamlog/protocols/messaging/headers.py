"""Keeps the headers of an application from having a meaning that its protocol does not know."""

from __future__ import annotations

from typing import Final
from urllib.parse import quote

from streamlog.model.messaging.arguments import DELAY_HEADER
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX
from streamlog.model.settings.queue import PRIORITY_HEADER

_RESERVED: Final = ("", "CC", "BCC", DELAY_HEADER, PRIORITY_HEADER)


def harmless_name(name: str, protocol: str) -> str:
    """Rename a header that the cluster would act on, or whose name a record cannot have."""
    is_reserved = name in _RESERVED or name.startswith("streamlog.")
    if is_reserved or not name.isprintable() or len(name.encode()) > TEXT_BYTES_MAX:
        return f"x-{protocol}-{quote(name)}"[:TEXT_BYTES_MAX]
    return name
