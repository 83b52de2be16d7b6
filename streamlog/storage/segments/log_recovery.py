"""Opens a segment log at a checkpoint.

Everything that the checkpoint covers is durable. A failed check in that part means corruption or
loss, so it raises LogCorrupt and never truncates. Data above the checkpoint is ignored here and cut
before the first write, because the store replays it from the journal.

The log state comes from the newest valid `.state` file at or below the checkpoint. Only the
segments from there on, usually one, are read, and each of their frames is checked. Older segments
are accepted by name and size. Their indexes are loaded or rebuilt at the first read, and every read
is checked.
"""

from __future__ import annotations

from functools import partial

from replication.errors import LogCorrupt
from replication.types import LogPosition, Position
from streamlog.model.batch import BatchHeader
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.log_state import LogState
from streamlog.storage.segments.segment import Segment
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_file import (
    INDEX_SUFFIX,
    SEGMENT_SUFFIX,
    STATE_SUFFIX,
    TEMPORARY_SUFFIX,
    TIME_INDEX_SUFFIX,
    SegmentCheckpoint,
    file_name,
    parse_file_name,
)
from streamlog.storage.segments.segment_log import SegmentLog


async def open_log(
    directory: SegmentDirectory, start: LogPosition, checkpoint: SegmentCheckpoint
) -> SegmentLog:
    """Open a segment log as far as the checkpoint covers it. Later data is cut off before any write.

    Raises LogCorrupt if data that the checkpoint covers is missing or fails a check, UnknownVersion for
    files of a newer format, or OSError.
    """
    log = SegmentLog(directory, start)
    segment_bases = await _select_segments_to_keep(log, checkpoint)
    state_end = await _restore_log_state(log, segment_bases, checkpoint)
    try:
        await _open_segments(log, segment_bases, checkpoint, state_end)
    except UnknownVersion:
        raise
    except (DamagedFile, FileNotFoundError) as error:
        message_prefix = "a file is missing: " if isinstance(error, FileNotFoundError) else ""
        raise _corruption_error(directory, f"{message_prefix}{error}") from error
    if not log.segments or log.active.sealed:
        log.begin_segment(checkpoint.end.end)
    if log.active.end != checkpoint.end.end or log.end != checkpoint.end:
        raise _corruption_error(directory, f"the log ends at {log.end}, not at {checkpoint.end}")
    await _restore_log_start(log)
    log.state.forget_below(log.start.end)
    return log


async def _select_segments_to_keep(log: SegmentLog, checkpoint: SegmentCheckpoint) -> list[int]:
    """Return the base offsets of the segments to keep, and mark unneeded files as obsolete."""
    directory = log.directory
    positions_by_suffix: dict[str, list[int]] = {
        SEGMENT_SUFFIX: [],
        INDEX_SUFFIX: [],
        TIME_INDEX_SUFFIX: [],
        STATE_SUFFIX: [],
    }
    for name in await directory.resources.disk.list_directory(directory.path):
        position_and_suffix = parse_file_name(name)
        if position_and_suffix is not None:
            positions_by_suffix[position_and_suffix[1]].append(position_and_suffix[0])
        elif name.endswith(f".{TEMPORARY_SUFFIX}"):
            directory.obsolete_files[name] = None
        # Anything else is not ours: it is left alone.
    start = log.start.end
    last_base = checkpoint.segment_base
    segment_bases = [
        base
        for base in positions_by_suffix[SEGMENT_SUFFIX]
        if base < last_base or (base == last_base and checkpoint.position)
    ]
    # Keep the segments below the start that are needed to compute the state at the start.
    saved_state_end = max(
        (end for end in positions_by_suffix[STATE_SUFFIX] if end <= start), default=0
    )
    bases_up_to_start = [base for base in segment_bases if base <= start]
    lowest_kept_base = max(
        [base for base in bases_up_to_start if base <= saved_state_end] or bases_up_to_start[:1],
        default=None,
    )
    if (
        last_base <= start
        and not checkpoint.position
        and last_base in positions_by_suffix[STATE_SUFFIX]
    ):
        lowest_kept_base = (
            None  # All segments were deleted. A power cut may have brought back only some.
        )
    if lowest_kept_base is None and checkpoint.end.end > start:
        raise _corruption_error(directory, f"no segment holds the start, {start}")
    if checkpoint.position and last_base not in segment_bases:
        raise _corruption_error(
            directory, f"segment {file_name(last_base, SEGMENT_SUFFIX)} is missing"
        )
    kept_bases = [
        base for base in segment_bases if lowest_kept_base is not None and base >= lowest_kept_base
    ]
    first_base = kept_bases[0] if kept_bases else checkpoint.end.end
    for suffix in (SEGMENT_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX):
        for base in positions_by_suffix[suffix]:
            if base not in kept_bases or (suffix != SEGMENT_SUFFIX and base == last_base):
                directory.obsolete_files[file_name(base, suffix)] = None
    for end in positions_by_suffix[STATE_SUFFIX]:
        if first_base <= end <= checkpoint.end.end:
            log.saved_states.add_existing_file(end)
        else:
            directory.obsolete_files[file_name(end, STATE_SUFFIX)] = None
    return kept_bases


async def _restore_log_state(
    log: SegmentLog, segment_bases: list[int], checkpoint: SegmentCheckpoint
) -> int:
    """Load the log's state from its newest valid `.state` file, and return that file's offset."""
    state, end = await log.saved_states.load_newest(0, checkpoint.end.end) or (LogState(), 0)
    log.saved_states.truncate(end)  # Any newer state is damaged.
    if end == 0 and segment_bases and segment_bases[0] != 0:
        raise _corruption_error(log.directory, "no sound log state at or below the start")
    log.directory.state = state
    return end


async def _open_segments(
    log: SegmentLog, segment_bases: list[int], checkpoint: SegmentCheckpoint, state_end: int
) -> None:
    """Open the segment files at these base offsets, and add them to the log.

    The last segment is scanned frame by frame. So is each segment that the restored log state, which
    ends at `state_end`, does not cover.
    """
    directory = log.directory
    for base, end in zip(segment_bases, [*segment_bases[1:], checkpoint.end.end], strict=False):
        if end <= state_end and base != segment_bases[-1]:
            segment = await Segment.open(directory, base, end)
        else:
            end_byte_position = checkpoint.position if base == checkpoint.segment_base else None
            on_frame = partial(_apply_or_check_frame, directory, state_end)
            segment = await Segment.scan(directory, base, end, end_byte_position, on_frame)
        log.add_segment(segment)


def _apply_or_check_frame(
    directory: SegmentDirectory, state_end: int, header: BatchHeader, frame: bytes
) -> None:
    if header.raft_positions()[0] >= state_end:
        directory.state.apply(header, frame)
    else:
        directory.check_term(header)


async def _restore_log_start(log: SegmentLog) -> None:
    """Round the log's start down to a batch boundary, and compute the terms and producers there."""
    start = log.start
    if start.end == 0:
        state = LogState()
        batch_boundary = 0
    else:
        log.start = LogPosition(start.term, Position(min(start.end, log.segments[0].base)))
        state, batch_boundary = await log.state_at(start.end)
        term = state.term_of(batch_boundary - 1) if batch_boundary else 0
        log.start = LogPosition(start.term, Position(batch_boundary))
        if term and batch_boundary < start.end:
            log.start = log.position_at(batch_boundary)
    frozen_state = state.freeze(batch_boundary)
    log.log_state_at_start = frozen_state.serialize() if frozen_state is not None else None


def _corruption_error(directory: SegmentDirectory, detail: str) -> LogCorrupt:
    return LogCorrupt(directory.identity.group_id, directory.path, detail)
