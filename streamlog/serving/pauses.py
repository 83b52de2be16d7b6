"""Lets the event loop run while a request handler goes through a long collection."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

ITEMS_PER_TURN: Final = 200
"""A handler yields to the event loop after this many items."""

ItemT = TypeVar("ItemT")


async def iterate_with_pauses(items: Iterable[ItemT]) -> AsyncIterator[ItemT]:
    """Iterate over the items, and yield to the event loop after every ITEMS_PER_TURN of them.

    This iterates over a copy, because other tasks may change the collection meanwhile.
    """
    for item_count, item in enumerate(list(items), 1):
        if not item_count % ITEMS_PER_TURN:
            await asyncio.sleep(0)
        yield item
