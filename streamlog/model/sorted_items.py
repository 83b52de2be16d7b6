"""Provides an immutable sorted collection whose changed copies share most of their memory.

The items are stored in chunks, and a change copies only one chunk and the list of chunks. Several
versions of a state machine's state are kept at once, so a SortedList would have to be copied whole
for each change.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final, Generic, TypeVar

CHUNK_ITEMS: Final = 256
"""The fewest items in each chunk of a `SortedItems` collection, apart from the last chunk.

Every chunk has fewer than twice this many.
"""

Item = TypeVar("Item")


@dataclass(frozen=True, slots=True, eq=False)
class SortedItems(Generic[Item]):
    """An immutable collection of items that are sorted by a unique key."""

    _key: Callable[[Item], Any]
    _chunks: list[list[Item]]
    _count: int

    @classmethod
    def of(cls, key: Callable[[Item], Any], items: Iterable[Item]) -> SortedItems[Item]:
        """Build a collection from items in any order."""
        sorted_items = sorted(items, key=key)
        return cls(key, _split_into_chunks(sorted_items), len(sorted_items))

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Item]:
        return chain.from_iterable(self._chunks)

    def starting_at(self, key: object) -> Iterator[Item]:
        """Iterate over the items with this key or a greater one."""
        chunk_index, start, _ = self._locate(key)
        return chain(self._chunks[chunk_index][start:], *self._chunks[chunk_index + 1 :])

    def get(self, key: object) -> Item | None:
        chunk_index, start, end = self._locate(key)
        return self._chunks[chunk_index][start] if start < end else None

    def with_item(self, new_item: Item) -> SortedItems[Item]:
        """Return a copy with the item, which replaces any item with the same key."""
        return self._with_key_replaced(self._key(new_item), [new_item])

    def without(self, item_to_remove: Item) -> SortedItems[Item]:
        """Return a copy without the item that has this item's key."""
        return self._with_key_replaced(self._key(item_to_remove), [])

    def _locate(self, key: Any) -> tuple[int, int, int]:
        """Return (chunk index, start, end) of the item with this key.

        If there is no such item, start and end are equal, and say where it would be inserted.
        """
        chunk_index = (
            bisect_right(self._chunks, key, lo=1, key=lambda chunk: self._key(chunk[0])) - 1
        )
        chunk = self._chunks[chunk_index]
        start = bisect_left(chunk, key, key=self._key)
        return chunk_index, start, start + (start < len(chunk) and self._key(chunk[start]) == key)

    def _with_key_replaced(self, key: object, replacement_items: list[Item]) -> SortedItems[Item]:
        chunk_index, start, end = self._locate(key)
        chunks = self._chunks.copy()
        chunk = self._chunks[chunk_index].copy()
        chunk[start:end] = replacement_items
        if len(chunk) < CHUNK_ITEMS and chunk_index + 1 < len(chunks):
            chunk += chunks.pop(chunk_index + 1)
        chunks[chunk_index : chunk_index + 1] = (
            _split_into_chunks(chunk) if chunk or not chunk_index else []
        )
        return SortedItems(self._key, chunks, self._count + len(replacement_items) - (end - start))


def _split_into_chunks(sorted_items: list[Item]) -> list[list[Item]]:
    if len(sorted_items) < 2 * CHUNK_ITEMS:
        return [sorted_items]
    return _split_into_chunks(sorted_items[: len(sorted_items) // 2]) + _split_into_chunks(
        sorted_items[len(sorted_items) // 2 :]
    )
