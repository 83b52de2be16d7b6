"""Slices blocks and removes records from them, without I/O.

A block is a run of checked, contiguous frames within an object of the tier.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from replication.types import GroupCreation, Offset
from streamlog.model.batch import read_size_and_offsets
from streamlog.storage.history.rewriter import Rewriter
from streamlog.storage.history.sieve import Rules
from streamlog.storage.segments.orders import CleaningOrder
from streamlog.storage.segments.segment_file import SegmentIdentity

BLOCK_BYTES: Final = 1 << 20
"""The usual size of a block, which is the smallest unit that is read from the object store."""


def frames_from(frames: bytes, offset: int, max_bytes: int) -> bytes:
    """Return the frame that holds the offset, and as many of the following ones as fit."""
    start_byte = 0
    while (
        start_byte < len(frames)
        and (size_and_offsets := read_size_and_offsets(frames, start_byte))[2] <= offset
    ):
        start_byte += size_and_offsets[0]
    if len(frames) - start_byte <= max_bytes:
        return frames[start_byte:]
    end_byte = start_byte + read_size_and_offsets(frames, start_byte)[0]
    while (
        end_byte < len(frames)
        and (next_frame_end := end_byte + read_size_and_offsets(frames, end_byte)[0])
        <= start_byte + max_bytes
    ):
        end_byte = next_frame_end
    return frames[start_byte:end_byte]


def end_of(frames: bytes) -> Offset:
    """Return the offset after the last record that these concatenated frames cover."""
    byte_position = end_offset = 0
    while byte_position < len(frames):
        frame_bytes, _, end_offset = read_size_and_offsets(frames, byte_position)
        byte_position += frame_bytes
    return Offset(end_offset)


def erasure_rules(
    orders: Iterable[CleaningOrder], creation: GroupCreation, start: int = 0
) -> Rules:
    """Return cleaning rules that remove the keys these orders erase, and all records below `start`."""
    erasures = (
        (creation.offset_at(order.position), order.erasure) for order in orders if order.erasure
    )
    return Rules(Offset(start), erasures=tuple(erasures))


def filter_block(frames: bytes, rules: Rules, identity: SegmentIdentity) -> bytes:
    """Return a block of frames without the records that the rules remove, or `frames` if none is removed.

    This may decode every record, so run it on the worker, off the event loop. Raises MalformedPayload.
    """
    base_offset = Offset(read_size_and_offsets(frames, 0)[1])
    if base_offset >= rules.start:
        unchecked_frames = (
            frames
            if any(base_offset < erasure_end_offset for erasure_end_offset, _ in rules.erasures)
            else b""
        )
        while (
            unchecked_frames
            and (checked_end_offset := rules.end_if_all_kept(unchecked_frames)) is not None
        ):
            unchecked_frames = frames_from(
                unchecked_frames, checked_end_offset, len(unchecked_frames)
            )
        if not unchecked_frames:
            return frames
    rewriter = Rewriter(rules, identity, max(base_offset, rules.start), 0)
    rewritten_frames = []
    while frames := frames_from(frames, rewriter.end, len(frames)):
        rewritten_frames.append(rewriter.feed(frames))
    return b"".join((*rewritten_frames, rewriter.finish()))
