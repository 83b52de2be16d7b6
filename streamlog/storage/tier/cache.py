"""Loads and caches *pieces* of tiers (catalogs, indexes and blocks) for all readers of a node.

A load belongs to the cache and not to the reader that asked for it. A reader therefore holds no
budget while it waits, and a request that times out leaves the result for the next one.

Invariant: no load begins while LOADS_MAX blocks, or catalogs of their size, are being loaded. A reader
that finds no room asks again when it is its turn.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final, TypeVar, cast

from replication.tasks import TaskOwner
from streamlog.model.object_store import StoreFailed
from streamlog.storage.tier.folder import TierStore

LOADS_MAX: Final = 24
READ_AHEAD_LOADS_MAX: Final = 16
"""The number of concurrent reads from the object store at which prefetching stops.

That leaves room for the reads that consumers are waiting for.
"""
FAILURE_CACHED_S: Final = 1.0
"""How long a failed read from the object store is remembered, and not attempted again.

Meanwhile, readers get the same error.
"""
IDLE_CHECK_INTERVAL_S: Final = 10.0
"""The cache is emptied when nobody has used it for a whole interval of this length."""
CACHE_ENTRY_BYTES_MIN: Final = 1 << 10

_PieceT = TypeVar("_PieceT")


class TierCacheMiss(Exception):
    """A catalog, index or block is not in the cache yet.

    The exception's argument is the cache key. See `RemoteCache.call_when_loaded`.
    """


class _LruCache:
    """Cached values with their sizes. The least recently used value is evicted first."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self.pieces: OrderedDict[Hashable, tuple[object, int]] = OrderedDict()

    def put(self, key: Hashable, piece: object, size_bytes: int) -> None:
        self.pieces[key] = piece, size_bytes
        self.used_bytes += size_bytes
        while self.used_bytes > self.limit_bytes and len(self.pieces) > 2:
            self.used_bytes -= self.pieces.popitem(last=False)[1][1]

    def clear(self) -> None:
        self.pieces.clear()
        self.used_bytes = 0


class RemoteCache:
    """A node's cache of data from the object store: catalogs, indexes and blocks of records.

    It loads missing values in the background.
    """

    def __init__(self, store: TierStore, limit_bytes: int) -> None:
        self.store = store
        self._catalogs_and_indexes = _LruCache(limit_bytes // 3)
        """The cache of the object store's catalogs and indexes.

        It is separate from the cache of blocks, so that reading many records cannot evict its entries.
        """
        self._blocks = _LruCache(limit_bytes - limit_bytes // 3)
        self._running_loads: dict[Hashable, int] = {}
        """The cache keys that are being read from the object store, each with its size as a number of blocks.
        """
        self._failures: dict[Hashable, StoreFailed] = {}
        self._waiters: dict[Hashable, dict[Callable[[], None], None]] = {}
        self._waiters_for_load_slot: dict[Callable[[], None], None] = {}
        self._recently_read_partitions: dict[Hashable, None] = {}
        """The partitions that were read from the object store since the cache last checked whether it is idle.

        They share the memory for read-ahead equally.
        """
        self._was_recently_used = False
        self._idle_timer: asyncio.TimerHandle | None = None
        # Only a defect can escape a load, and the owner then ends the node.
        self._tasks = TaskOwner(lambda _: None)

    @property
    def used_bytes(self) -> int:
        """The total size of the cached catalogs, indexes and blocks."""
        return self._catalogs_and_indexes.used_bytes + self._blocks.used_bytes

    def get(
        self, key: Hashable, load: Callable[[], Awaitable[tuple[_PieceT, int]]], blocks: int = 1
    ) -> _PieceT:
        """Return a cached value, or begin to load it and raise TierCacheMiss. Raises StoreFailed.

        `load` returns the value and its size in memory. `blocks` is how many blocks the load counts as
        against LOADS_MAX. No load begins while that limit is reached.
        """
        self._was_recently_used = True
        for lru_cache in (self._catalogs_and_indexes, self._blocks):
            if key in lru_cache.pieces:
                lru_cache.pieces.move_to_end(key)
                return cast("_PieceT", lru_cache.pieces[key][0])
        if (failure := self._failures.get(key)) is not None:
            raise type(failure)(*failure.args)
        if key not in self._running_loads and sum(self._running_loads.values()) < LOADS_MAX:
            self._running_loads[key] = blocks
            self._tasks.start(self._load(key, load), "read from the object store")
        raise TierCacheMiss(key)

    def call_when_loaded(self, miss: TierCacheMiss, wake: Callable[[], None]) -> None:
        """Call `wake` once, when a `get` that raised `miss` is worth repeating.

        That is when the value's load has ended or, if too many loads were running, when one may begin.
        """
        (key,) = miss.args
        waiters = (
            self._waiters.setdefault(key, {})
            if key in self._running_loads
            else self._waiters_for_load_slot
        )
        waiters[wake] = None

    def read_ahead_bytes(self, partition_key: Hashable) -> int:
        """Return how many bytes one partition may read ahead, as its share of the block cache."""
        self._recently_read_partitions[partition_key] = None
        return self._blocks.limit_bytes // (3 * len(self._recently_read_partitions))

    def lacks_block(self, key: Hashable) -> bool:
        """Return whether a block is neither cached nor being loaded."""
        return key not in self._blocks.pieces and key not in self._running_loads

    def prefetch_blocks(
        self, keys: Sequence[Hashable], load: Callable[[], Awaitable[list[bytes]]]
    ) -> None:
        """Begin to load several uncached blocks with one request, unless too many loads are running."""

        async def work() -> None:
            with suppress(StoreFailed):  # A reader that gets there asks for its own block.
                for key, frames in zip(keys, await load(), strict=True):
                    self._add_to_cache(key, frames, len(frames))
            self._on_loads_ended(keys)

        if sum(self._running_loads.values()) + len(keys) <= READ_AHEAD_LOADS_MAX:
            self._running_loads |= dict.fromkeys(keys, 1)
            self._tasks.start(work(), "read ahead in the object store")

    def drop_blocks(self) -> None:
        """Drop all cached records."""
        self._blocks.clear()

    async def stop(self) -> None:
        """Cancel the running reads from the object store."""
        await self._tasks.stop()
        if self._idle_timer is not None:
            self._idle_timer.cancel()

    async def _load(self, key: Hashable, load: Callable[[], Awaitable[tuple[object, int]]]) -> None:
        try:
            self._add_to_cache(key, *await load())
        except StoreFailed as failure:
            self._failures[key] = type(failure)(*failure.args)  # The traceback holds the bytes.
            asyncio.get_running_loop().call_later(FAILURE_CACHED_S, self._failures.pop, key)
        self._on_loads_ended([key])

    def _add_to_cache(self, key: Hashable, value: object, size_bytes: int) -> None:
        lru_cache = self._blocks if isinstance(value, bytes) else self._catalogs_and_indexes
        lru_cache.put(key, value, max(size_bytes, CACHE_ENTRY_BYTES_MIN))
        self._was_recently_used = True
        self._idle_timer = self._idle_timer or asyncio.get_running_loop().call_later(
            IDLE_CHECK_INTERVAL_S, self._clear_if_idle
        )

    def _on_loads_ended(self, keys: Sequence[Hashable]) -> None:
        for key in keys:
            del self._running_loads[key]
            for wake in self._waiters.pop(key, ()):
                wake()
        # Some of these readers may have left, so the last load wakes them all.
        free_slot_count = (
            max(0, LOADS_MAX - sum(self._running_loads.values())) if self._running_loads else None
        )
        for wake in list(islice(self._waiters_for_load_slot, free_slot_count)):
            del self._waiters_for_load_slot[wake]
            wake()

    def _clear_if_idle(self) -> None:
        self._idle_timer = None
        self._recently_read_partitions = {}
        if self._was_recently_used or self._running_loads:
            self._was_recently_used = False
            self._idle_timer = asyncio.get_running_loop().call_later(
                IDLE_CHECK_INTERVAL_S, self._clear_if_idle
            )
        else:
            self._catalogs_and_indexes.clear()
            self._blocks.clear()
