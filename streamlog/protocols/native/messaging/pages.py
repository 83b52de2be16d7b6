"""Splits the results of the messaging API's list calls into pages, without blocking the event loop.

Each listed item is passed as a "row": a pair of its unique sort key and the item itself. A page
token holds the sort key of the last item that the caller has seen. It therefore reveals no name
that is hidden from the caller, and stays valid when the list changes.
"""

from __future__ import annotations

import asyncio
import heapq
import json
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol, TypeVar

from google.protobuf.message import Message

from streamlog.model.errors import Reason, StreamlogError
from streamlog.serving.page_tokens import decode_token, effective_page_size, encode_token
from streamlog.serving.pauses import ITEMS_PER_TURN, iterate_with_pauses

PAGE_SIZE_MAX: Final = 1_000
PAGE_BYTES_MAX: Final = 1 << 20

SortKey = tuple[str, ...]
T = TypeVar("T")
MessageT = TypeVar("MessageT", bound=Message)


class PageRequest(Protocol):
    """Any list request that has a `page_size` and a `page_token`."""

    page_size: int
    page_token: str


def to_page_token(key: SortKey) -> str:
    """Return the token of the page that begins after this key."""
    return encode_token(json.dumps(key))


def parse_page_token(token: str) -> SortKey:
    """Return the sort key in a page token. The first page has the empty key. Raises INVALID_REQUEST."""
    with suppress(ValueError, RecursionError):
        key = json.loads(decode_token(token, "this method") or "[]")
        if isinstance(key, list) and all(isinstance(key_part, str) for key_part in key):
            return tuple(key)
    error_message = f"page_token {token[:100]!r} was not returned by this method"
    raise StreamlogError(Reason.INVALID_REQUEST, error_message)


async def build_page(
    request: PageRequest, rows: list[tuple[SortKey, T]], describe: Callable[[T], MessageT | None]
) -> tuple[list[MessageT], str]:
    """Return the requested page of a list, in sort key order, and the token of the next page.

    `rows` has a (sort key, item) pair for each item of the list. `describe` converts an item to its
    protobuf message, or returns None to hide it from the caller. After the last page, the token is "".
    """
    page_size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
    last_listed_key = parse_page_token(request.page_token)
    remaining_rows: list[tuple[SortKey, T]] = []
    async for row in iterate_with_pauses(rows):
        if row[0] > last_listed_key:
            heapq.heappush(remaining_rows, row)
    page = list[MessageT]()
    remaining_bytes = PAGE_BYTES_MAX
    while remaining_rows and len(page) < page_size and remaining_bytes > 0:
        last_listed_key, row_value = heapq.heappop(remaining_rows)
        if (summary := describe(row_value)) is not None:
            page.append(summary)
            remaining_bytes -= summary.ByteSize()
        if not len(remaining_rows) % ITEMS_PER_TURN:
            await asyncio.sleep(0)
    return page, to_page_token(last_listed_key) if remaining_rows else ""
