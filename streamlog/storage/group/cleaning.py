"""Carries out a committed cleaning order on one replica, one file at a time.

A *pass* has two steps:
1. It maps the keys of the range that is not compacted yet. If the map fills up first, the pass ends
   there, and further passes follow.
2. It filters the history's files and then the Raft log's segments, in ascending order. Small files
   are merged. Each result replaces its sources in a commit of its own, so a pass needs the spare disk
   space of one file. A file that would lose nothing is only read.

Every commit leaves a correct history, so a crash loses only work. The ascending order is what keeps
a deleted key deleted: its older records are durably gone before its tombstone goes.

Invariant: the history's end passes an erasure's position only when that erasure is carried out.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NamedTuple, Protocol

from replication.errors import invariant
from replication.types import Offset, Position
from streamlog.storage.group.group_files import LogHost
from streamlog.storage.group.records import StoredRecords
from streamlog.storage.history.history_file import HistoryFile, HistoryFileWriter
from streamlog.storage.history.rewriter import Rewriter
from streamlog.storage.history.sieve import BYTES_PER_CALL, KeyMap, Rules, cleaning_cost_bytes
from streamlog.storage.segments.orders import CleaningOrder
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.segments.transactions import LogTransactions

READ_BYTES: Final = 256 << 10
READS_PER_SECOND: Final = 256
"""The number of reads per second above which the log cleaner reads larger chunks instead.

Each read has a fixed cost, so a high rate limit is better spent on fewer, larger reads.
"""
TOUCH_BYTES: Final = 2 << 20
"""How many bytes of the cleaner's map from keys to offsets are allocated at a time.

Allocating the whole map at once would delay producers.
"""
HISTORY_FILE_COUNT_MAX: Final = 1_000
"""The approximate maximum number of files that hold one replica's compacted records.

To stay within it, the cleaner makes the files larger than segments if necessary.
"""
FILE_BYTES_MAX: Final = 1 << 30


@dataclass(frozen=True, slots=True)
class CleaningSettings:
    """The settings of one run of the log cleaner.

    They affect how the surviving records are stored, but not which records survive.
    """

    file_bytes: int
    file_age_ms: int | None
    """Files created more than this far apart are not merged, so that retention can still delete them."""
    compression_level: int
    """The zstd level, or 0 to leave uncompressed records uncompressed."""
    map_bytes: int
    secret: bytes
    """Sixteen random bytes that seed the hash of record keys, so that nobody can craft collisions."""
    bytes_per_second: int = 0
    """The log cleaner's rate limit, which `CleaningPacer` enforces, or 0 if it is not known."""


class CleaningPacer(Protocol):
    """A callback that pauses the log cleaner, so that the cleaner keeps to its rate limit."""

    async def __call__(self, size_bytes: int, /, *, is_read: bool = True) -> None:
        """Count `size_bytes` of work against the rate limit, and pause if necessary.

        The work is either a read, as measured by `cleaning_cost_bytes`, or newly allocated memory.
        """


class _SourceFile(NamedTuple):
    """One input of a cleaning pass: a history file, or the uncleaned part of a segment."""

    base: Offset
    end: Offset
    size_bytes: int
    created_at_ms: int
    newest_ms: int
    file: HistoryFile | None


def is_cleaning_due(records: StoredRecords, order: CleaningOrder) -> bool:
    """Return whether this replica has yet to rewrite or compact any records that the order covers."""
    return records.cleaned_end < order.rewrite_below or is_compaction_due(records, order)


def is_compaction_due(records: StoredRecords, order: CleaningOrder) -> bool:
    """Return whether this replica has yet to remove old values or tombstones that the order covers."""
    history = records.history
    first_tombstone_offset = history.first_tombstone
    return max(history.manifest.compacted_below, order.start) < order.compact_below or (
        first_tombstone_offset is not None and first_tombstone_offset < order.tombstones_below
    )


async def drop_unneeded_history_files(records: StoredRecords, order: CleaningOrder) -> None:
    """Remove the history files that are no longer needed from the disk.

    A file is not needed if all its records are deleted or in the object store, or if the manifest does
    not list it. Raises LogCorrupt if the replica has lost records, because an unlisted file may then
    hold their only copy.
    """
    records.check_history_reaches_log()
    history = records.history
    first_needed_offset = max(order.start, records.local_files_dropped_below, records.remote_end)
    if history.files and history.files[0].info.end <= first_needed_offset:
        retained_files = [file for file in history.files if file.info.end > first_needed_offset]
        start = max(order.start, history.manifest.start)
        await history.commit(replace(history.manifest, start=start), retained_files)
    await history.remove_unlisted_files()
    if not history.closed and not any(file.directory.is_damaged for file in history.files):
        damage = records.segments.directory.resources.damage
        damage.clear_damage(
            records.creation.group_id, Position(0), repaired=False, of_snapshot=True
        )


class CleaningPass:
    """One run of the log cleaner, which rewrites a replica's old records without the removed ones.

    Only one pass may run for a replica at a time.
    """

    def __init__(
        self,
        records: StoredRecords,
        order: CleaningOrder,
        settings: CleaningSettings,
        host: LogHost,
        pace: CleaningPacer,
        transactions: LogTransactions | None,
    ) -> None:
        """Prepare one run of the log cleaner over a replica's records.

        `order` must be committed, and a checkpoint must cover the log up to `order.rewrite_below`. No
        transaction in `transactions` may be open below that position. The cleaner skips the records of
        aborted transactions, so those records never replace older values and never reach the history.
        """
        self._records = records
        self._history = records.history
        self._cleaning_order = order
        self._settings = settings
        self._host = host
        self._pacer = pace
        self._worker = host.segment_logs.resources.worker
        self._deleted_below = max(order.start, self._history.manifest.start)
        self._start = max(self._deleted_below, records.remote_end)
        self._transactions = transactions
        self._read_size_bytes = READ_BYTES
        self.removed_record_count = 0
        """The number of records that the pass has removed so far."""

    async def run(self) -> None:
        """Copy the surviving records that the cleaning order covers into new history files.

        Raises DiskFull, LogCorrupt, MalformedPayload, HistoryClosed or StorageFailed, and
        OffsetOutOfRange if the records are deleted meanwhile. A later pass continues the work.
        """
        records = self._records
        history = self._history
        order = self._cleaning_order
        offset_at = records.creation.offset_at
        erasures = tuple(
            (offset_at(erasure_order.position), erasure_order.erasure)
            for erasure_order in records.orders
            if erasure_order.erasure
            and history.manifest.end < erasure_order.position <= order.position
        )
        key_map, key_map_end = await self._build_key_map()
        end = order.rewrite_below
        if key_map_end < order.compact_below:
            end = records.creation.first_position(key_map_end)
        removal_rules = Rules(
            self._start, key_map, min(order.tombstones_below, key_map_end), erasures
        )
        for source_files in self._group_files_to_merge(
            await self._list_source_files(offset_at(end))
        ):
            if not await self._may_skip_rewrite(source_files, removal_rules, key_map_end):
                await self._replace_sources(
                    source_files, await self._rewrite_sources(source_files, removal_rules)
                )
        end = max(end, history.manifest.end)
        manifest = replace(
            history.manifest, start=self._deleted_below, end=end, compacted_below=key_map_end
        )
        await history.commit(manifest, self._retained_files)

    async def _build_key_map(self) -> tuple[KeyMap | None, Offset]:
        """Map each key to its latest offset. Return the map, and the offset below which to compact."""
        offset = max(self._history.manifest.compacted_below, self._start)
        end = self._cleaning_order.compact_below
        if offset >= end:
            return None, max(self._history.manifest.compacted_below, end)
        key_map = KeyMap(self._settings.map_bytes, offset, end, self._settings.secret)
        # The first keys would make the system provide the whole table at once, and delay producers.
        for table_offset_bytes in range(0, key_map.table_bytes - TOUCH_BYTES, TOUCH_BYTES):
            await self._worker.run(partial(key_map.table.touch, table_offset_bytes, TOUCH_BYTES))
            await self._pacer(TOUCH_BYTES, is_read=False)
        while offset < end and not key_map.is_full:
            offset = await self._worker.run(
                partial(key_map.add, await self._read_frames(offset, end), offset)
            )
        return key_map, min(offset, end)

    async def _list_source_files(self, end: Offset) -> list[_SourceFile]:
        """Return the files to clean: the history's, then the segments' uncleaned parts below `end`."""
        sources = []
        for file in self._retained_files:
            info = file.info
            times_ms = info.created_at_ms, info.max_timestamp_ms
            sources.append(_SourceFile(info.base, info.end, info.size_bytes, *times_ms, file))
        offset_at = self._records.creation.offset_at
        source_base_offset = max(self._history.end_offset, self._start)
        for segment in list(self._records.segments.segments):
            if (
                source_end_offset := min(offset_at(Position(segment.end)), end)
            ) > source_base_offset:
                if segment.max_timestamp_ms is None:
                    await segment.load_index()
                times_ms = segment.created_at_ms, segment.max_timestamp_ms or NO_TIMESTAMP
                sources.append(
                    _SourceFile(
                        source_base_offset, source_end_offset, segment.size, *times_ms, None
                    )
                )
                source_base_offset = source_end_offset
        return sources

    @property
    def _retained_files(self) -> list[HistoryFile]:
        """The history's files, except those whose records are all deleted or in the object store."""
        return [file for file in self._history.files if file.info.end > self._start]

    @property
    def _target_file_bytes(self) -> int:
        target_bytes = max(
            self._settings.file_bytes, 2 * self._history.size_bytes // HISTORY_FILE_COUNT_MAX
        )
        return min(target_bytes, FILE_BYTES_MAX)

    def _group_files_to_merge(self, sources: Sequence[_SourceFile]) -> Iterator[list[_SourceFile]]:
        """Yield lists of adjacent source files. Each list is to be merged into one file."""
        files_to_merge: list[_SourceFile] = []
        size_bytes = 0
        target_file_bytes = self._target_file_bytes
        max_age_difference_ms = self._settings.file_age_ms
        for source in sources:
            if files_to_merge and (
                size_bytes + source.size_bytes > target_file_bytes
                # Do not write a large file again only to add a little to it.
                or size_bytes > max(target_file_bytes // 8, 4 * source.size_bytes)
                or (
                    max_age_difference_ms is not None
                    and source.created_at_ms - files_to_merge[0].created_at_ms
                    > max_age_difference_ms
                )
            ):
                yield files_to_merge
                files_to_merge = []
                size_bytes = 0
            files_to_merge.append(source)
            size_bytes += source.size_bytes
        if files_to_merge:
            yield files_to_merge

    async def _may_skip_rewrite(
        self, source_files: Sequence[_SourceFile], removal_rules: Rules, key_map_end: Offset
    ) -> bool:
        """Return whether cleaning would leave these files as they are.

        That is true only for a single history file from which no record would be removed.
        """
        offset, end, *_, file = source_files[0]
        if len(source_files) > 1 or file is None:
            return False
        tombstone_offset = file.info.first_tombstone
        if tombstone_offset is not None and tombstone_offset < removal_rules.tombstones_below:
            return False
        if not removal_rules.erasures and (removal_rules.keys is None or offset >= key_map_end):
            return True
        checked_end: Offset | None = offset
        while checked_end is not None and checked_end < end:
            frames = await self._read_frames(checked_end, end)
            checked_end = await self._worker.run(partial(removal_rules.end_if_all_kept, frames))
        return checked_end is not None

    async def _rewrite_sources(
        self, source_files: Sequence[_SourceFile], removal_rules: Rules
    ) -> list[HistoryFile]:
        """Write the surviving records of these files to one or more new history files."""
        new_files: list[HistoryFile] = []
        offset = max(source_files[0].base, self._start)
        end = source_files[-1].end
        identity = self._records.segments.directory.identity
        compression_level = self._settings.compression_level
        newest_ms = max(source.newest_ms for source in source_files)
        while offset < end:
            rewriter = Rewriter(removal_rules, identity, offset, compression_level)
            writer = self._history.new_file(offset, source_files[0].created_at_ms)
            while rewriter.end < end and writer.size_bytes < self._target_file_bytes:
                frames = await self._read_frames(rewriter.end, end)
                await self._write_frames(
                    writer, await self._worker.run(partial(rewriter.feed, frames))
                )
            await self._write_frames(writer, await self._worker.run(rewriter.finish))
            async with self._history.locked_for_change():
                new_files.append(await writer.finish(rewriter.first_tombstone, newest_ms))
            offset = writer.end
            self.removed_record_count = self.removed_record_count + rewriter.removed_record_count
        invariant(offset == end, "a source ends where a batch does", offset=offset, end=end)
        return new_files

    async def _replace_sources(
        self, source_files: Sequence[_SourceFile], new_files: Sequence[HistoryFile]
    ) -> None:
        """Commit a manifest that lists the new files, and remove the files that they replace."""
        history = self._history
        base = source_files[0].base
        end = source_files[-1].end
        earlier_files = [file for file in self._retained_files if file.info.end <= base]
        later_files = [file for file in history.files if file.info.base >= end]
        history_end_position = max(history.manifest.end, self._records.creation.first_position(end))
        manifest = replace(history.manifest, start=self._deleted_below, end=history_end_position)
        await history.commit(manifest, [*earlier_files, *new_files, *later_files])
        await history.remove_unlisted_files()

    async def _read_frames(self, offset: Offset, end: Offset) -> bytes:
        end_position = self._records.creation.first_position(end)
        frames = await self._records.read_local(
            offset, end_position, self._read_size_bytes, self._transactions
        )
        cost_bytes = cleaning_cost_bytes(frames)
        self._read_size_bytes = READ_BYTES
        if cost_bytes == len(frames):  # If they were compressed, one call could not handle more.
            allowed_bytes = self._settings.bytes_per_second // READS_PER_SECOND
            self._read_size_bytes = max(READ_BYTES, min(allowed_bytes, BYTES_PER_CALL))
        await self._pacer(cost_bytes)
        return frames

    async def _write_frames(self, writer: HistoryFileWriter, frames: bytes) -> None:
        if frames:
            self._host.space.check_room(len(frames))
            self._host.space.count_appended_bytes(len(frames))
            async with self._history.locked_for_change():
                await writer.append(frames)
