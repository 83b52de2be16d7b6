"""Holds what all segment logs of a node share: ports, settings and node-wide limits."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from replication.ports import Clock, ComputeWorker, Disk
from streamlog.storage.damage import DamageReports
from streamlog.storage.segments.file_cache import OPEN_FILES_MAX, FileCache
from streamlog.storage.segments.log_tail import TAIL_BYTES_MAX, TailMemoryBudget
from streamlog.storage.segments.orders import LogsToClean
from streamlog.storage.segments.segment_index import SegmentIndex
from streamlog.storage.tier.cache import RemoteCache
from streamlog.storage.tier.folder import TierStore

INDEX_BYTES_MAX: Final = 32 * 1024 * 1024
"""Default memory of a node for the indexes of sealed segments."""

SEGMENT_BYTES_DEFAULT: Final = 512 * 1024 * 1024
SEGMENT_AGE_MS_DEFAULT: Final = 7 * 24 * 3600 * 1000
INDEX_INTERVAL_BYTES_DEFAULT: Final = 16 * 1024


@dataclass(frozen=True, slots=True)
class SegmentSettings:
    """The settings that control how one log is divided into segments and indexed."""

    segment_bytes: int = SEGMENT_BYTES_DEFAULT
    """Roll before a segment exceeds this size (1 KiB to 1 GiB). A single batch always fits."""
    segment_age_ms: int = SEGMENT_AGE_MS_DEFAULT
    """Roll when the segment was created this long ago, by the wall clock."""
    index_interval_bytes: int = INDEX_INTERVAL_BYTES_DEFAULT
    """The maximum number of bytes between two entries of a segment's index, unless one frame is larger."""
    tail_bytes: int | None = None
    """The maximum number of a log's newest bytes that stay cached in memory after they are written.

    With None, only the node's budget applies.
    """


SettingsSource = Callable[[], SegmentSettings]
"""Returns the current settings of one log."""


class IndexedSegment(Protocol):
    """A segment as `IndexCache` sees it: the cache evicts the segment's index by setting it to None."""

    index: SegmentIndex | None
    index_saved: bool


class IndexCache:
    """An LRU cache that limits the memory for the indexes of sealed segments."""

    def __init__(self, limit_bytes: int = INDEX_BYTES_MAX) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self._segments_with_sizes: OrderedDict[int, tuple[IndexedSegment, int]] = OrderedDict()

    def touch(self, segment: IndexedSegment) -> None:
        """Note that a segment's index was loaded or used, and evict others if the cache is full."""
        segment_id = id(segment)
        if segment.index is None or not segment.index_saved:
            return
        if segment_id in self._segments_with_sizes:
            self._segments_with_sizes.move_to_end(segment_id)
            return
        size_bytes = segment.index.size_bytes
        self._segments_with_sizes[segment_id] = (segment, size_bytes)
        self.used_bytes += size_bytes
        while self.used_bytes > self.limit_bytes and len(self._segments_with_sizes) > 1:
            _, (oldest_segment, freed_bytes) = self._segments_with_sizes.popitem(last=False)
            self.used_bytes -= freed_bytes
            oldest_segment.index = None

    def forget(self, segment: IndexedSegment) -> None:
        """Stop tracking a segment's index, because the segment was removed or its index has changed."""
        _, size_bytes = self._segments_with_sizes.pop(id(segment), (segment, 0))
        self.used_bytes -= size_bytes


@dataclass(frozen=True, slots=True)
class SegmentResources:
    """The ports and caches that all segment logs of a node share."""

    disk: Disk
    clock: Clock
    files: FileCache
    tail_memory: TailMemoryBudget
    indexes: IndexCache
    damage: DamageReports
    logs_to_clean: LogsToClean
    worker: ComputeWorker
    remote_cache: RemoteCache

    @staticmethod
    def create(
        disk: Disk,
        clock: Clock,
        *,
        open_files_max: int = OPEN_FILES_MAX,
        tail_bytes_max: int = TAIL_BYTES_MAX,
        index_bytes_max: int = INDEX_BYTES_MAX,
        worker: ComputeWorker | None = None,
        remote: RemoteCache | None = None,
    ) -> SegmentResources:
        """Create the shared resources with the node's limits."""
        return SegmentResources(
            disk,
            clock,
            FileCache(disk, open_files_max),
            TailMemoryBudget(tail_bytes_max),
            IndexCache(index_bytes_max),
            DamageReports(),
            LogsToClean(),
            worker or ComputeWorker(),
            remote or RemoteCache(TierStore(None, 0, clock, ComputeWorker()), 0),
        )
