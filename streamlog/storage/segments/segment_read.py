"""Plans a read of consecutive frames from a segment file, and checks the result.

A read covers whole index ranges, which are the bytes between two entries of the segment's sparse
index. Each range is checked with one CRC32C however many frames it holds. Frames are walked
individually only to find where the result begins and ends.

A range that is not closed yet, or that may hold truncated frames, is checked frame by frame. Each
frame's CRC32C is checked, and so are its identity, offset and term, because a misdirected frame has
a valid checksum too. A damaged range is checked in the same way, so that the frames before the
damage can still be read.

A reader that continues where its last result ended starts at the beginning of a range. It reads
nothing twice and walks at most one frame.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeAlias

from streamlog.model.batch import (
    BatchHeader,
    CorruptFrame,
    check_frame,
    checksum_of,
    read_header,
    read_size_and_positions,
)
from streamlog.storage.segments.segment_index import SegmentIndex

FrameIdentityCheck: TypeAlias = Callable[[BatchHeader, int, int], None]
"""A check that a frame is the log's entry at the expected offset.

It takes the header, that offset and the frame's byte position, and raises CorruptFrame at that position.
"""


@dataclass(frozen=True, slots=True)
class ReadPlan:
    """The byte range to read from a segment file, and the checksums that the bytes must match.

    The byte positions in `ranges` are relative to `position`.
    """

    position: int
    length: int
    ranges: tuple[tuple[int, int], ...]
    """The byte ranges of the read that the index has checksums for, as (end byte, CRC32C) pairs.

    If this is empty, frames are checked one by one.
    """
    first_offset: int
    """Base offset of the first frame."""
    end_offset: int
    """The offset after the last frame that the read covers, or -1 if it is not known."""


def plan_read(
    index: SegmentIndex, start: int, end: int, max_bytes: int, readable_end_byte: int
) -> ReadPlan:
    """Use the index to find the bytes to read for the frames from the one that holds `start` up to `end`.

    `readable_end_byte` is the byte position up to which frames are in the file.
    """
    positions = index.positions
    first_index = index.find_range(start)
    start_byte_position = positions[first_index]
    last_index = (
        bisect_right(positions, min(start_byte_position + max_bytes, readable_end_byte)) - 1
    )
    last_index = min(last_index, bisect_left(index.offsets, end))
    if (
        last_index <= first_index
        and first_index + 1 < len(positions)
        and positions[first_index + 1] <= readable_end_byte
    ):
        last_index = first_index + 1
    if last_index <= first_index:
        return ReadPlan(
            start_byte_position,
            readable_end_byte - start_byte_position,
            (),
            index.offsets[first_index],
            -1,
        )
    ranges = tuple(
        (positions[entry_index] - start_byte_position, index.crcs[entry_index])
        for entry_index in range(first_index + 1, last_index + 1)
    )
    return ReadPlan(
        start_byte_position,
        positions[last_index] - start_byte_position,
        ranges,
        index.offsets[first_index],
        index.offsets[last_index],
    )


def extract_frames(
    plan: ReadPlan,
    data: bytes,
    start: int,
    end: int,
    max_bytes: int,
    check_identity: FrameIdentityCheck,
) -> bytes:
    """Verify the bytes that were read for `plan`, and return the frames from `start` up to `end`.

    Raises CorruptFrame, whose byte position is relative to `plan.position`.
    """
    if len(data) != plan.length:
        raise CorruptFrame(len(data), f"the file ends {plan.length - len(data)} bytes early")
    range_start = 0
    for range_end, checksum in plan.ranges:
        actual_checksum = checksum_of(data, range_start, range_end)
        if actual_checksum != checksum:
            raise CorruptFrame(
                range_start,
                f"CRC32C of {range_end - range_start} bytes is {actual_checksum:#010x}, not {checksum:#010x}",
            )
        range_start = range_end
    if 0 <= plan.end_offset <= end and len(data) <= max_bytes:
        return data if plan.first_offset == start else _drop_frames_before(data, start)
    if not plan.ranges:
        data = _check_each_frame(data, plan.first_offset, end, check_identity)
    return _select_frames(data, start, end, max_bytes)


def extract_frames_before_damage(
    plan: ReadPlan,
    data: bytes,
    start: int,
    end: int,
    max_bytes: int,
    check_identity: FrameIdentityCheck,
) -> bytes:
    """Return the requested frames that precede the first damaged one. There may be none."""
    try:
        data = _check_each_frame(data, plan.first_offset, end, check_identity)
    except CorruptFrame as damage:
        data = data[: damage.position]
    with suppress(CorruptFrame):  # none of them holds `start`
        return _select_frames(data, start, end, max_bytes)
    return b""


def _check_each_frame(
    data: bytes, offset: int, end: int, check_identity: FrameIdentityCheck
) -> bytes:
    """Check frames one by one and return those below `end`. The first must begin at `offset`."""
    byte_position = 0
    while byte_position < len(data) and offset < end:
        header = read_header(data, byte_position)
        check_frame(data, byte_position, header)
        check_identity(header, offset, byte_position)
        _, offset = header.raft_positions()
        byte_position += header.frame_bytes
    return data[:byte_position]


def _drop_frames_before(data: bytes, start: int) -> bytes:
    """Drop the frames before the one that holds `start`, without walking the others."""
    byte_position = 0
    while byte_position < len(data):
        length, _, frame_end = read_size_and_positions(data, byte_position)
        if frame_end > start:
            return data[byte_position:]
        byte_position += length
    raise CorruptFrame(byte_position, f"no frame holds offset {start}")


def _select_frames(data: bytes, start: int, end: int, max_bytes: int) -> bytes:
    """Return the frames from the one that holds `start` up to `end`, limited to about `max_bytes`."""
    first_frame_position = -1
    byte_position = 0
    size_bytes = len(data)
    while byte_position < size_bytes:
        length, base, frame_end = read_size_and_positions(data, byte_position)
        if base >= end or (
            first_frame_position >= 0 and byte_position + length - first_frame_position > max_bytes
        ):
            break
        if frame_end > start and first_frame_position < 0:
            first_frame_position = byte_position
        byte_position += length
    if first_frame_position < 0 or byte_position > size_bytes:
        raise CorruptFrame(byte_position, f"no frame holds log position {start}")
    return data[first_frame_position:byte_position]
