"""Lets a large message be sent as several byte strings, so that it is not copied to join them."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Final

LARGE_PIECE_BYTES: Final = 64 << 10
"""The size from which copying a byte string costs more than another system call."""

Pieces = tuple[bytes, ...]
"""The consecutive parts of one message."""


def join_small_parts(parts: Sequence[bytes]) -> bytes | Pieces:
    """Join the parts of a message, except for the large ones. Return bytes if none is large."""
    if max(map(len, parts), default=0) < LARGE_PIECE_BYTES:
        return b"".join(parts)
    pieces = list[bytes]()
    for is_large, run in groupby(parts, lambda part: len(part) >= LARGE_PIECE_BYTES):
        run_parts = list(run)
        pieces += run_parts if is_large else [b"".join(run_parts)]
    return tuple(pieces)


def join_pieces(message: bytes | Pieces) -> bytes:
    """Return a message as one byte string."""
    return message if isinstance(message, bytes) else b"".join(message)
