"""Reads one partition's tier by offset and by time, through the node's cache.

Every attempt starts from the log's newest order. That order need not be committed, because its
objects were written before it, and hold only committed records.

An erasure that the replica has carried out on its disk is also applied to the blocks that it loads.
So readers stop getting the erased records long before a large tier is rewritten.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby, islice
from typing import Final, NamedTuple, TypeVar

from replication.types import GroupCreation, Offset, Position
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.object_store import ObjectMissing, StoreFailed
from streamlog.model.record_set import MalformedPayload
from streamlog.storage.sealed_file import DamagedFile
from streamlog.storage.segments.orders import CleaningOrder, Tier, TierStamp, pending_tier_erasures
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.segments.segment_log import SegmentLog
from streamlog.storage.segments.time_lookup import find_in_frames
from streamlog.storage.tier.blocks import BLOCK_BYTES, erasure_rules, filter_block, frames_from
from streamlog.storage.tier.cache import RemoteCache, TierCacheMiss
from streamlog.storage.tier.folder import ObjectDamaged, TierFolder
from streamlog.storage.tier.formats import (
    ENTRY_BYTES,
    TierBlock,
    TierCatalog,
    TierCatalogEntry,
    decode_index,
)

READ_AHEAD_BLOCKS: Final = 12
"""The most blocks that are loaded ahead of a reader."""
RECENT_PARTS_MAX: Final = 3
"""How many recently used object indexes, and how many slices of the catalog, a `TierReader` keeps."""
CATALOG_PART_ENTRIES: Final = 32
LOOKUP_TIMEOUT_S: Final = 5.0
LOST_AFTER_MS: Final = 10_000
"""An object counts as lost when it has been missing or damaged for this long. Before that, the
replica may only have to learn that the object was replaced."""
FORGET_AFTER_MS: Final = 120_000
"""How long a failed read from the object store is remembered after a reader last met that failure."""
INDEX_MEMORY_FACTOR: Final = 10
"""A decoded index takes about this many times its stored size."""

_ResultT = TypeVar("_ResultT")


class ReadFailure(NamedTuple):
    """Why reads at an offset fail, and when they first and last failed (monotonic milliseconds)."""

    offset: int
    reason: str
    since_ms: float
    last_ms: float


class TierReader:
    """Reads one partition's records from the object store, through the node's cache.

    Its methods raise StreamlogError with OFFSET_NOT_AVAILABLE while the object store fails, and with
    CORRUPT_LOG if an object is lost.
    """

    def __init__(
        self,
        cache: RemoteCache,
        creation: GroupCreation,
        log: SegmentLog,
        cleaned_end: Callable[[], Position],
    ) -> None:
        self._cache = cache
        self._creation = creation
        self._log = log
        self._cleaning_orders: Sequence[CleaningOrder] = log.state.orders
        self._cleaned_end = cleaned_end
        self._clock = log.directory.resources.clock
        self._folder = TierFolder(cache.store, creation.topic_id, creation.partition)
        self._failure: ReadFailure | None = None
        # With these, a reader advances even if the catalogs of all partitions exceed the cache.
        self._recent_catalog_slices: deque[tuple[TierStamp, TierCatalog]] = deque(
            maxlen=RECENT_PARTS_MAX
        )
        self._recent_indexes: deque[tuple[TierCatalogEntry, list[TierBlock]]] = deque(
            maxlen=RECENT_PARTS_MAX
        )

    @property
    def failure(self) -> ReadFailure | None:
        """The latest failed read from the object store, or None if it is old or has since succeeded."""
        failure = self._failure
        if failure is None or failure.offset < self._cleaning_orders[-1].start:
            return None
        return failure if self._clock.monotonic_ms() - failure.last_ms < FORGET_AFTER_MS else None

    def is_loaded(self, offset: Offset, wake: Callable[[], None]) -> bool:
        """Return whether the records at the offset are cached. If not, call `wake` later to retry."""
        try:
            self._get_if_cached(offset, self._frames_at)
        except TierCacheMiss as miss:
            self._cache.call_when_loaded(miss, wake)
            return False
        return True

    def read_nowait(self, offset: Offset, max_bytes: int) -> bytes | None:
        """Return cached frames from the one that holds the offset, or None if they must be downloaded first.

        This is the non-blocking form of `read`.
        """
        try:
            frames = self._get_if_cached(offset, self._frames_at)
        except TierCacheMiss:
            return None
        self._read_ahead(offset)
        return frames_from(frames, offset, max_bytes)

    async def read(self, offset: Offset, max_bytes: int) -> bytes:
        """Return at least one frame, beginning with the one that holds the offset."""
        frames = await self._get_when_loaded(offset, self._frames_at)
        self._read_ahead(offset)
        return frames_from(frames, offset, max_bytes)

    async def find_first_record(
        self, offset: Offset, end: Offset, timestamp_ms: int | None
    ) -> tuple[Offset, int] | None:
        """Return the offset and timestamp of the first record in the object store from `offset` on, or None.

        Only the blocks that hold the offsets [offset, end) are searched. With `timestamp_ms`, only records
        at or after that time count.
        """
        min_timestamp_ms = NO_TIMESTAMP + 1 if timestamp_ms is None else timestamp_ms
        if min_timestamp_ms > self._tier.max_timestamp_ms:
            return None
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                while (
                    offset := await self._skip_older_objects(offset, end, min_timestamp_ms)
                ) < end:
                    _, block = await self._get_when_loaded(
                        offset, lambda block_offset: next(self._blocks_from(block_offset))
                    )
                    if block.max_timestamp_ms >= min_timestamp_ms:
                        frames = await self._get_when_loaded(offset, self._frames_at)
                        if offset_and_timestamp := await find_in_frames(
                            self._log, frames, offset, timestamp_ms
                        ):
                            return offset_and_timestamp
                    offset = block.end
        except TimeoutError:
            timeout_error = StoreFailed(f"a search took more than {LOOKUP_TIMEOUT_S:g} s")
            raise self._record_failure(offset, timeout_error) from None
        return None

    async def _skip_older_objects(
        self, offset: Offset, end: Offset, min_timestamp_ms: int
    ) -> Offset:
        """Skip the objects whose records are all older than `min_timestamp_ms`, from `offset` on.

        Return the offset at which the search by time must continue, or `end` if all objects are
        skipped.
        """
        if offset >= end:
            return end
        catalog_slice = await self._get_when_loaded(offset, self._catalog_slice_at)
        if (
            len(catalog_slice)
            and catalog_slice[catalog_slice.index_of_offset(offset)].max_timestamp_ms
            >= min_timestamp_ms
        ):
            return offset
        catalog = await self._get_when_loaded(offset, self._cached_catalog)

        def search() -> Offset:
            entries = (
                catalog[entry_index]
                for entry_index in range(catalog.index_of_offset(offset), len(catalog))
            )
            candidate_offsets = (
                entry.base for entry in entries if entry.max_timestamp_ms >= min_timestamp_ms
            )
            return max(offset, next(candidate_offsets, end))

        return await self._cache.store.worker.run(search)

    async def _get_when_loaded(
        self, offset: Offset, get_cached_value: Callable[[Offset], _ResultT]
    ) -> _ResultT:
        while True:
            try:
                return self._get_if_cached(offset, get_cached_value)
            except TierCacheMiss as miss:
                self._cache.call_when_loaded(miss, (loaded_event := asyncio.Event()).set)
            await loaded_event.wait()

    def _get_if_cached(
        self, offset: Offset, get_cached_value: Callable[[Offset], _ResultT]
    ) -> _ResultT:
        try:
            return get_cached_value(offset)
        except StoreFailed as error:
            raise self._record_failure(offset, error) from None

    def _record_failure(self, offset: Offset, error: StoreFailed) -> StreamlogError:
        """Remember a failed read of the object store, and return the error for the client."""
        now_ms = self._clock.monotonic_ms()
        previous_failure = self.failure
        is_lost = isinstance(error, ObjectMissing | ObjectDamaged)
        is_same_failure = previous_failure is not None and (
            previous_failure.reason == str(error) or not is_lost
        )
        since_ms = previous_failure.since_ms if previous_failure and is_same_failure else now_ms
        self._failure = ReadFailure(offset, str(error), since_ms, now_ms)
        error_message = (
            f"offset {offset} of partition {self._creation.partition} cannot be read from the object"
            f" store: {error}"
        )
        if is_lost and now_ms - since_ms >= LOST_AFTER_MS:
            return StreamlogError(Reason.CORRUPT_LOG, error_message)
        return StreamlogError(Reason.OFFSET_NOT_AVAILABLE, error_message, retry_after_ms=500)

    def _read_ahead(self, offset: Offset) -> None:
        """Prefetch the blocks after the offset, once at least half of them are not in the cache.

        Waiting for that many allows fewer and larger requests, which are cheaper.
        """
        cache = self._cache
        erasure_orders = self._erasures_to_apply()
        read_ahead_bytes_left = cache.read_ahead_bytes(self._creation.group_id)
        block_count = 0
        # Adjacent blocks have the same object, and the same number of present blocks before them.
        uncached_blocks: list[tuple[TierCatalogEntry, int, TierBlock]] = []
        with suppress(TierCacheMiss, StoreFailed):
            for entry, block in islice(self._blocks_from(offset), 1, 1 + READ_AHEAD_BLOCKS):
                if (read_ahead_bytes_left := read_ahead_bytes_left - block.size_bytes) < 0:
                    break
                if cache.lacks_block(self._block_cache_key(entry, block, erasure_orders)):
                    uncached_blocks.append((entry, block_count - len(uncached_blocks), block))
                block_count += 1
        if 2 * len(uncached_blocks) >= block_count:
            for (entry, _), adjacent_blocks in groupby(
                uncached_blocks, key=lambda uncached_block: uncached_block[:2]
            ):
                blocks_to_load = [block for _, _, block in adjacent_blocks]
                keys = [
                    self._block_cache_key(entry, block, erasure_orders) for block in blocks_to_load
                ]
                cache.prefetch_blocks(
                    keys, partial(self._load_blocks, entry, blocks_to_load, erasure_orders)
                )

    def _erasures_to_apply(self) -> list[CleaningOrder]:
        pending_orders = pending_tier_erasures(self._cleaning_orders)
        return [order for order in pending_orders if order.position <= self._cleaned_end()]

    def _block_cache_key(
        self, entry: TierCatalogEntry, block: TierBlock, erasure_orders: Sequence[CleaningOrder]
    ) -> Hashable:
        return (
            self._creation.group_id,
            entry,
            block.position,
            erasure_orders[-1].position if erasure_orders else 0,
        )

    async def _load_blocks(
        self,
        entry: TierCatalogEntry,
        adjacent_blocks: list[TierBlock],
        erasure_orders: Sequence[CleaningOrder],
    ) -> list[bytes]:
        """Read adjacent blocks with one request. Raises StoreFailed."""
        removal_rules = erasure_rules(erasure_orders, self._creation)
        identity = self._log.directory.identity
        start_byte = adjacent_blocks[0].position
        size_bytes = sum(block.size_bytes for block in adjacent_blocks)

        def decode(data: bytes) -> list[bytes]:
            try:
                return [
                    filter_block(
                        block.frames_in(data, start_byte, entry.name), removal_rules, identity
                    )
                    for block in adjacent_blocks
                ]
            except MalformedPayload as error:
                raise DamagedFile(entry.name, str(error)) from error

        return await self._folder.get(entry.name, decode, start_byte, size_bytes)

    # These methods raise TierCacheMiss or StoreFailed.

    @property
    def _tier(self) -> Tier:
        tier = self._cleaning_orders[-1].tier
        assert tier is not None
        return tier

    def _frames_at(self, offset: Offset) -> bytes:
        entry, block = next(self._blocks_from(offset))
        frames = self._cached_frames(entry, block)
        if self._failure is not None and offset <= self._failure.offset < block.end:
            self._failure = None
        return frames

    def _blocks_from(self, offset: Offset) -> Iterator[tuple[TierCatalogEntry, TierBlock]]:
        catalog = self._catalog_slice_at(offset)
        if (first_entry_index := catalog.index_of_offset(offset)) == len(
            catalog
        ) or offset < catalog[first_entry_index].base:
            raise StoreFailed("the records have just been deleted")
        for entry_index in range(first_entry_index, len(catalog)):
            blocks = self._cached_index(entry := catalog[entry_index])
            for block in blocks[bisect_right(blocks, offset, key=lambda block: block.end) :]:
                yield entry, block

    def _catalog_slice_at(self, offset: Offset) -> TierCatalog:
        for stamp, catalog_slice in self._recent_catalog_slices:
            if (
                stamp == self._tier.stamp
                and catalog_slice.index_of_offset(offset) < len(catalog_slice)
                and catalog_slice[0].base <= offset
            ):
                return catalog_slice
        return self._remember_catalog_slice(self._tier.stamp, self._cached_catalog(offset), offset)

    def _remember_catalog_slice(
        self, stamp: TierStamp, catalog: TierCatalog, offset: Offset
    ) -> TierCatalog:
        first_entry_index = catalog.index_of_offset(offset)
        self._recent_catalog_slices.append(
            (
                stamp,
                catalog_slice := catalog.entries_between(
                    first_entry_index, first_entry_index + CATALOG_PART_ENTRIES
                ),
            )
        )
        return catalog_slice

    def _cached_catalog(self, offset: Offset) -> TierCatalog:
        stamp = self._tier.stamp

        async def load() -> tuple[TierCatalog, int]:
            try:
                catalog = await self._folder.read_catalog(stamp)
            except StoreFailed as error:  # No record is lost, because the leader can rebuild it.
                raise StoreFailed(str(error)) from None
            self._remember_catalog_slice(stamp, catalog, offset)
            return catalog, len(catalog.rows)

        catalog_block_count = 1 + self._tier.object_count * ENTRY_BYTES // BLOCK_BYTES
        return self._cache.get((self._creation.group_id, stamp), load, catalog_block_count)

    def _cached_index(self, entry: TierCatalogEntry) -> list[TierBlock]:
        async def load() -> tuple[list[TierBlock], int]:
            decode = partial(decode_index, entry.name)
            _, index = await self._folder.get(entry.name, decode, 0, entry.index_bytes)
            self._recent_indexes.append((entry, index))
            return index, INDEX_MEMORY_FACTOR * entry.index_bytes

        recent_index = next(
            (index for recent_entry, index in self._recent_indexes if recent_entry == entry), None
        )
        return recent_index or self._cache.get((self._creation.group_id, entry), load)

    def _cached_frames(self, entry: TierCatalogEntry, block: TierBlock) -> bytes:
        erasure_orders = self._erasures_to_apply()

        async def load() -> tuple[bytes, int]:
            (frames,) = await self._load_blocks(entry, [block], erasure_orders)
            return frames, len(frames)

        return self._cache.get(self._block_cache_key(entry, block, erasure_orders), load)
