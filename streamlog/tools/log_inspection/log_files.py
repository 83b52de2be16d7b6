"""Checks the files of one log: its segments, their indexes, and its state files.

A node trusts a sealed segment by its name and size, and finds damage only when the segment is read.
This module reads every byte. The checkpoint and the journal say what a log must hold (`ExpectedLog`).
Without them the files are trusted, and the end of the last one is unknown.

- A segment must reach the base offset of the next one, and the last must reach the known end.
- An index must match the segment's batches, range by range.
- A state file must equal the previous state with the batches between them applied.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

import google_crc32c

from streamlog.storage.log_file import read_file_with_log_identity
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion, read_sealed
from streamlog.storage.segments.log_state import STATE_MAGIC, LogState, restore_log_state
from streamlog.storage.segments.segment_file import (
    INDEX_SUFFIX,
    SEGMENT_FILE_BYTES_MAX,
    SEGMENT_INFO_BYTES,
    SEGMENT_SUFFIX,
    STATE_SUFFIX,
    TEMPORARY_SUFFIX,
    TIME_INDEX_SUFFIX,
    SegmentIdentity,
    file_name,
    parse_file_name,
)
from streamlog.storage.segments.segment_index import (
    INDEX_VERSION,
    OFFSET_INDEX_MAGIC,
    TIME_INDEX_MAGIC,
    SegmentIndex,
    decode_index,
)
from streamlog.storage.segments.transactions import NO_TRANSACTIONS
from streamlog.tools.log_inspection.finding import (
    INDEX_ADVICE,
    NEWER_VERSION_ADVICE,
    VERIFY_NODE_ADVICE,
    FileCheckStatus,
    FileFindings,
    file_error_text,
)
from streamlog.tools.log_inspection.overlay_disk import OverlayDisk
from streamlog.tools.log_inspection.segment_batches import (
    DamagedSegment,
    SegmentBatchReader,
    TornSegment,
    ValidatedBatch,
    position_text,
)

Result = TypeVar("Result")

_STATE_ADVICE: Final = "move the file away: the node recreates it from the segments"


@dataclass(frozen=True, slots=True)
class ExpectedLog:
    """The identity and range that a log's segment files must have, according to the node's recovery."""

    identity: SegmentIdentity | None
    """The identity that all segments must have. With None, the first segment's identity is used."""
    start: int
    """The first log position that the segment files must hold."""
    end: int
    """The log position, exclusive, up to which the segment files must hold every entry.

    Whatever they hold beyond it is not trusted.
    """
    active_base: int | None
    """The first position of the unsealed segment. None means the last segment below `end`."""
    is_active_required: bool
    """Whether the unsealed segment must exist even if it has no batch."""
    advice: str
    """The advice for damage to this log."""
    slot_bits: int = 0
    """How many low bits of a position count control entries, as in `GroupCreation`."""


class LogCheck:
    """Checks the segments, indexes and state files in one log's directory for damage."""

    def __init__(
        self,
        root: Path,
        directory: str,
        known: ExpectedLog | None,
        on_read: Callable[[int], None] = lambda _: None,
    ) -> None:
        """Prepare to check `directory`, which is relative to `root`."""
        self._directory = directory
        self._expected_log = known
        self._on_bytes_read = on_read
        self._path = root / directory
        self._disk = OverlayDisk(root, on_read)
        self._segment_identity = known.identity if known is not None else None
        self._start = known.start if known is not None else 0
        self._end = known.end if known is not None else None
        self._slot_bits = known.slot_bits if known is not None else None
        self._findings = FileFindings()
        self._base_positions_by_suffix: dict[str, list[int]] = {
            SEGMENT_SUFFIX: [],
            INDEX_SUFFIX: [],
            TIME_INDEX_SUFFIX: [],
            STATE_SUFFIX: [],
        }
        self._active_segment_base: int | None = None
        """The first position of the unsealed segment."""
        self._is_state_file_consistent_by_end: dict[int, bool] = {}
        """Whether each readable `.state` file agrees with the log's batches, by the file's end position."""
        self._computed_state: LogState | None = None
        """The producer, transaction and term state computed from the batches read so far.

        It is None if that state is unknown, for example after a damaged segment.
        """

    async def check(self) -> FileFindings:
        """Check the log's files, and return a finding for each, including those that are missing."""
        for name in await self._disk.list_directory(self._directory):
            base_and_suffix = parse_file_name(name)
            if base_and_suffix is not None:
                self._base_positions_by_suffix[base_and_suffix[1]].append(base_and_suffix[0])
            elif name.endswith(f".{TEMPORARY_SUFFIX}"):
                self._add_note(name, "was being written", FileCheckStatus.NORMAL)
            else:
                self._add_note(name, "no file of a log", FileCheckStatus.FOREIGN)
        needed_bases = self._select_needed_segment_bases()
        if self._expected_log is None:
            self._start = min(needed_bases, default=0)
        await self._load_state_files(needed_bases)
        self._check_log_start_is_present(needed_bases)
        for base, expected_end in zip(needed_bases, [*needed_bases[1:], self._end], strict=False):
            await self._check_segment(base, expected_end, is_last=base == needed_bases[-1])
        for suffix in (INDEX_SUFFIX, TIME_INDEX_SUFFIX):
            for base in self._base_positions_by_suffix[suffix]:
                if base not in needed_bases or base == self._active_segment_base:
                    self._add_note(
                        file_name(base, suffix), "of no sealed segment", FileCheckStatus.NORMAL
                    )
        for end, is_consistent in self._is_state_file_consistent_by_end.items():
            name = file_name(end, STATE_SUFFIX)
            if is_consistent:
                self._add_note(name, f"producers and terms up to {self._position_text(end)}")
            else:
                self._add_damage(name, "is not what the batches lead to", _STATE_ADVICE)
        return self._findings

    # Segments.

    def _select_needed_segment_bases(self) -> list[int]:
        """Return the base positions of the segments that the node would load at its next start.

        Segments beyond the recovered end of the log are reported as harmless leftovers.
        """
        log_expectation = self._expected_log
        bases = self._base_positions_by_suffix[SEGMENT_SUFFIX]
        if log_expectation is None:
            if bases and bases[-1] not in self._base_positions_by_suffix[INDEX_SUFFIX]:
                self._active_segment_base = bases[-1]
            return bases
        bases_below_end = [base for base in bases if base < log_expectation.end]
        self._active_segment_base = (
            log_expectation.active_base
            if log_expectation.active_base is not None
            else max(bases_below_end, default=0)
        )
        needed_bases: list[int] = []
        for base in bases:
            if base < log_expectation.end or (
                log_expectation.is_active_required and base == log_expectation.active_base
            ):
                needed_bases.append(base)
            else:
                self._add_note(
                    file_name(base, SEGMENT_SUFFIX),
                    f"above {self._position_text(log_expectation.end)}, up to which files are believed: what counts "
                    "of it is in the journal",
                    FileCheckStatus.NORMAL,
                )
        return needed_bases

    def _check_log_start_is_present(self, needed_bases: list[int]) -> None:
        log_expectation = self._expected_log
        if log_expectation is None:
            return
        first_position = min([*needed_bases, log_expectation.end])
        if first_position > log_expectation.start:
            self._add_damage(
                file_name(log_expectation.start, SEGMENT_SUFFIX),
                f"{self._missing_range_text(log_expectation.start, first_position)}: no segment holds them",
            )
        active_base = log_expectation.active_base
        if (
            log_expectation.is_active_required
            and active_base == log_expectation.end
            and active_base not in needed_bases
        ):
            self._add_damage(file_name(active_base, SEGMENT_SUFFIX), "is missing")

    async def _check_segment(
        self, base_position: int, expected_end: int | None, *, is_last: bool
    ) -> None:
        name = file_name(base_position, SEGMENT_SUFFIX)
        index = (
            await self._load_index(base_position)
            if base_position != self._active_segment_base
            else None
        )
        batch_count = record_count = 0
        try:
            expected_slot_bits = (
                None if self._expected_log is None else self._expected_log.slot_bits
            )
            segment = SegmentBatchReader(self._path / name, self._on_bytes_read, expected_slot_bits)
            if segment.slot_bits is not None:
                self._slot_bits = segment.slot_bits
            self._check_identity(segment, base_position)
            rebuilt_index = (
                RebuiltIndex(base_position, segment.head, index) if index is not None else None
            )
            if base_position == 0:
                self._computed_state = LogState()
            await self._verify_state_file(base_position)
            for batch in segment.batches(expected_end):
                batch_count += 1
                record_count += 0 if batch.header.control else batch.header.record_count
                self._apply_batch_to_state(batch)
                if (
                    end := batch.header.raft_positions()[1]
                ) in self._is_state_file_consistent_by_end:
                    await self._verify_state_file(end)
                if rebuilt_index is not None:
                    rebuilt_index.add(batch)
        except (DamagedSegment, OSError) as error:
            self._computed_state = None
            self._report_segment_error(name, error, expected_end, is_last=is_last)
            return
        if expected_end is not None and segment.end != expected_end:
            self._computed_state = None
            self._report_gap(name, segment.end, expected_end, is_last=is_last)
        else:
            description = (
                f"group {segment.info.identity.group_id}, {segment.range_text}: "
                f"batches {batch_count}, records {record_count}"
            )
            extra_bytes = segment.size - segment.position
            if expected_end is not None and extra_bytes:
                description += (
                    f"; the {extra_bytes} bytes above are not believed and will be cut off"
                )
                self._add_note(name, description, FileCheckStatus.NORMAL)
            else:
                self._add_note(name, description)
        if index is not None and rebuilt_index is not None:
            self._report_index_match(base_position, index, rebuilt_index, segment)

    def _check_identity(self, segment: SegmentBatchReader, base: int) -> None:
        identity = segment.info.identity
        if self._segment_identity is None:
            self._segment_identity = identity
        if identity != self._segment_identity:
            raise DamagedSegment(
                f"is of cluster {identity.cluster_id:032x}, group {identity.group_id}: not of "
                f"this log, group {self._segment_identity.group_id}"
            )
        if segment.info.base_offset != base:
            raise DamagedSegment(f"begins at {self._position_text(segment.info.base_offset)}")

    def _report_segment_error(
        self, name: str, error: DamagedSegment | OSError, expected_end: int | None, *, is_last: bool
    ) -> None:
        description = file_error_text(error)
        if expected_end is not None and expected_end <= self._start:
            self._add_note(
                name,
                f"{description}; below the log's start, nothing needs it",
                FileCheckStatus.NORMAL,
            )
        elif self._expected_log is None and is_last and isinstance(error, TornSegment):
            self._add_note(name, f"{description}: the node cuts it off", FileCheckStatus.NORMAL)
        else:
            self._add_damage(name, description)

    def _report_gap(self, name: str, actual_end: int, expected_end: int, *, is_last: bool) -> None:
        if expected_end <= self._start:
            self._add_note(name, "below the log's start, and not whole", FileCheckStatus.NORMAL)
            return
        if actual_end > expected_end:
            expected_end_text = self._position_text(expected_end)
            self._add_damage(
                name,
                f"goes up to {self._position_text(actual_end)}, into the segment from {expected_end_text} on",
            )
            return
        actual_end = max(actual_end, self._start)
        missing_range_text = self._missing_range_text(actual_end, expected_end)
        if (
            any(
                actual_end in self._base_positions_by_suffix[suffix]
                for suffix in (INDEX_SUFFIX, TIME_INDEX_SUFFIX, STATE_SUFFIX)
            )
            and not is_last
        ):
            self._add_note(name, f"up to {self._position_text(actual_end)}")
            self._add_damage(
                file_name(actual_end, SEGMENT_SUFFIX), f"the file is gone: {missing_range_text}"
            )
            return
        expectation_text = "the checkpoint says" if is_last else "the next segment begins at"
        expected_end >>= self._slot_bits or 0
        self._add_damage(
            name,
            f"ends at {self._position_text(actual_end)}, {expectation_text} {expected_end}: {missing_range_text}",
        )

    # Indexes.

    async def _load_index(self, base: int) -> SegmentIndex | None:
        index_file_contents: list[bytes] = []
        for suffix, magic in (
            (INDEX_SUFFIX, OFFSET_INDEX_MAGIC),
            (TIME_INDEX_SUFFIX, TIME_INDEX_MAGIC),
        ):
            name = file_name(base, suffix)
            path = self._log_path(name)
            sealed_file = await self._read_or_report(
                name, read_sealed(self._disk, path, magic, INDEX_VERSION)
            )
            if sealed_file is not None:
                index_file_contents.append(sealed_file.content)
            elif base not in self._base_positions_by_suffix[suffix]:
                self._add_note(name, "is missing", FileCheckStatus.REBUILT)
        if len(index_file_contents) < 2:
            return None
        name = file_name(base, INDEX_SUFFIX)
        try:
            return decode_index(name, index_file_contents[0], index_file_contents[1], interval=0)
        except DamagedFile as error:
            self._add_note(name, error.detail, FileCheckStatus.REBUILT)
            return None

    def _report_index_match(
        self,
        base: int,
        saved_index: SegmentIndex,
        rebuilt_index: RebuiltIndex,
        segment: SegmentBatchReader,
    ) -> None:
        name = file_name(base, INDEX_SUFFIX)
        rebuilt_index.seal(segment.end, segment.position)
        if (saved_index.offsets[-1], saved_index.positions[-1]) != (segment.end, segment.size):
            # The node notices this itself, and rebuilds the index.
            self._add_note(name, "does not fit its segment", FileCheckStatus.REBUILT)
        elif (saved_index.encode_offset_index(), saved_index.encode_time_index()) != (
            rebuilt_index.encode_offset_index(),
            rebuilt_index.encode_time_index(),
        ):
            self._add_damage(name, "ends as its segment does, but does not fit it", INDEX_ADVICE)
        else:
            for suffix in (INDEX_SUFFIX, TIME_INDEX_SUFFIX):
                self._add_note(file_name(base, suffix), "fits its segment")

    # States.

    async def _load_state_files(self, needed_bases: list[int]) -> None:
        first_base = min(needed_bases, default=self._start)
        for end in self._base_positions_by_suffix[STATE_SUFFIX]:
            name = file_name(end, STATE_SUFFIX)
            if end < first_base or (self._end is not None and end > self._end):
                self._add_note(name, "of what the files do not hold", FileCheckStatus.NORMAL)
            elif await self._load_state(end) is not None:
                self._is_state_file_consistent_by_end[end] = True

    async def _load_state(self, end: int) -> LogState | None:
        """Read the `.state` file for log position `end`, or report its damage and return None."""
        name = file_name(end, STATE_SUFFIX)
        return await self._read_or_report(name, self._read_state(name, end))

    async def _read_state(self, name: str, end: int) -> LogState | None:
        """Read a `.state` file, which saves the log's producers and terms up to position `end`.

        Raises DamagedFile and OSError.
        """
        path = self._log_path(name)
        content = await read_file_with_log_identity(
            self._disk, path, STATE_MAGIC, self._segment_identity
        )
        if content is None:
            return None
        state, saved_end = restore_log_state(content, name)
        if saved_end != end:
            raise DamagedFile(name, f"ends at {self._position_text(saved_end)}")
        return state

    def _apply_batch_to_state(self, batch: ValidatedBatch) -> None:
        computed_state = self._computed_state
        if computed_state is not None and batch.header.term < computed_state.last_term:
            computed_state = self._computed_state = None
        if computed_state is not None:
            computed_state.apply(batch.header, batch.frame)

    async def _verify_state_file(self, end: int) -> None:
        """Check that the `.state` file at log position `end` agrees with the batches read so far.

        Such a file saves the log's producers, open transactions and terms. If it agrees, its content
        becomes the state to which the following batches are applied.
        """
        computed_state = self._computed_state
        saved_state = (
            await self._load_state(end) if end in self._is_state_file_consistent_by_end else None
        )
        if saved_state is None:
            return
        saved_snapshot = saved_state.freeze(end)
        computed_snapshot = computed_state.freeze(end) if computed_state is not None else None
        if (
            computed_state is not None
            and saved_snapshot is not None
            and computed_snapshot is not None
        ):
            self._is_state_file_consistent_by_end[end] = (
                saved_snapshot.producers == computed_snapshot.producers
                and saved_snapshot.data_end == computed_snapshot.data_end
                and (saved_snapshot.transactions or NO_TRANSACTIONS).open
                == (computed_snapshot.transactions or NO_TRANSACTIONS).open
                and (
                    saved_state.last_term == computed_state.last_term
                    or 0 in {saved_state.last_term, computed_state.last_term}
                )
            )
        if self._is_state_file_consistent_by_end[end]:
            self._computed_state = saved_state

    # The report.

    def _position_text(self, position: int) -> str:
        return position_text(position, self._slot_bits)

    def _missing_range_text(self, start: int, end: int) -> str:
        slot_bits = self._slot_bits
        if slot_bits is None:
            return f"log positions {start} to {end - 1} are missing"
        if start >> slot_bits == end >> slot_bits:
            return f"control entries before offset {end >> slot_bits} are missing"
        return f"offsets {start >> slot_bits} to {(end >> slot_bits) - 1} are missing"

    def _log_path(self, name: str) -> str:
        return f"{self._directory}/{name}"

    async def _read_or_report(
        self, name: str, read_operation: Coroutine[Any, Any, Result]
    ) -> Result | None:
        """Await `read_operation`, which reads the file `name`. If that fails, add a finding and return None."""
        try:
            return await read_operation
        except UnknownVersion as error:
            self._add_damage(name, error.detail, NEWER_VERSION_ADVICE)
        except (DamagedFile, OSError) as error:
            self._add_note(name, file_error_text(error), FileCheckStatus.REBUILT)
        return None

    def _add_note(
        self, name: str, description: str, verdict: FileCheckStatus = FileCheckStatus.OK
    ) -> None:
        self._findings.note(self._log_path(name), description, verdict)

    def _add_damage(self, name: str, description: str, advice: str | None = None) -> None:
        if advice is None:
            advice = (
                self._expected_log.advice if self._expected_log is not None else VERIFY_NODE_ADVICE
            )
        self._findings.add_damage(self._log_path(name), description, advice)


class RebuiltIndex(SegmentIndex):
    """A segment index that is recomputed from the batches, for comparison with the index on disk.

    Its entries begin at the same offsets as those on disk. The index interval is a topic setting, which
    may have changed since the index was written.
    """

    __slots__ = ("_range_starts",)

    def __init__(self, base: int, head: bytes, saved: SegmentIndex) -> None:
        """Create an empty index. `head` is the segment's encoded SegmentInfo."""
        head_crc = google_crc32c.value(head)
        super().__init__(base, SEGMENT_INFO_BYTES, head_crc, SEGMENT_FILE_BYTES_MAX)
        self._range_starts = frozenset(saved.offsets)

    def add(self, batch: ValidatedBatch) -> None:
        """Add the segment's next batch to the index."""
        header = batch.header
        base, _ = header.raft_positions()
        if base in self._range_starts and batch.position != self.positions[-1]:
            self._close_range(base, batch.position)
        has_records = header.record_count and not header.control
        timestamp_ms = header.max_timestamp_ms if has_records else None
        self.append(base, batch.position, batch.frame, timestamp_ms)
