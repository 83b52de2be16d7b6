"""Cuts long lists into pages, and lets the event loop run meanwhile.

A row is a tuple whose first element is its unique sort key. A page token holds the key of the last
row that the caller has seen, so it reveals no hidden name, and survives changes of the list.
"""

from __future__ import annotations

import asyncio
import heapq
import json
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from typing import Final, Protocol, TypeVar

from google.protobuf.message import Message

from streamlog.model.errors import Reason, StreamlogError
from streamlog.serving.page_tokens import decode_token, effective_page_size, encode_token

PAGE_SIZE_MAX: Final = 1_000
PAGE_BYTES_MAX: Final = 1 << 20
ROWS_PER_TURN: Final = 200
"""A listing yields to the event loop after this many rows."""

SortKey = tuple[str, ...]
T = TypeVar("T")
MessageT = TypeVar("MessageT", bound=Message)


class PageRequest(Protocol):
    """Any list request that has a `page_size` and a `page_token`."""

    page_size: int
    page_token: str


async def iterate_with_pauses(items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over the items, and yield to the event loop after every ROWS_PER_TURN of them.

    This iterates over a copy, because other tasks may change the collection meanwhile.
    """
    for number, each in enumerate(list(items), 1):
        if not number % ROWS_PER_TURN:
            await asyncio.sleep(0)
        yield each


def to_page_token(key: SortKey) -> str:
    """Return the token of the page that begins after this key."""
    return encode_token(json.dumps(key))


def parse_page_token(token: str) -> SortKey:
    """Return the sort key in a page token. The first page has the empty key. Raises INVALID_REQUEST."""
    with suppress(ValueError, RecursionError):
        key = json.loads(decode_token(token, "this method") or "[]")
        if isinstance(key, list) and all(isinstance(each, str) for each in key):
            return tuple(key)
    why = f"page_token {token[:100]!r} was not returned by this method"
    raise StreamlogError(Reason.INVALID_REQUEST, why)


async def build_page(
    request: PageRequest, rows: list[tuple[SortKey, T]], describe: Callable[[T], MessageT | None]
) -> tuple[list[MessageT], str]:
    """Return the requested page of `rows`, in key order, and the token of the next page.

    `describe` converts a row to its protobuf message, or returns None to hide it from the caller.
    """
    size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
    after = parse_page_token(request.page_token)
    rest: list[tuple[SortKey, T]] = []
    async for row in iterate_with_pauses(rows):
        if row[0] > after:
            heapq.heappush(rest, row)
    page = list[MessageT]()
    room = PAGE_BYTES_MAX
    while rest and len(page) < size and room > 0:
        after, item = heapq.heappop(rest)
        if (described := describe(item)) is not None:
            page.append(described)
            room -= described.ByteSize()
        if not len(rest) % ROWS_PER_TURN:
            await asyncio.sleep(0)
    return page, to_page_token(after) if rest else ""
