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
    begin = 0
    while begin < len(frames) and (place := read_size_and_offsets(frames, begin))[2] <= offset:
        begin += place[0]
    if len(frames) - begin <= max_bytes:
        return frames[begin:]
    end = begin + read_size_and_offsets(frames, begin)[0]
    while (
        end < len(frames)
        and (following := end + read_size_and_offsets(frames, end)[0]) <= begin + max_bytes
    ):
        end = following
    return frames[begin:end]


def end_of(frames: bytes) -> Offset:
    """Return the offset after the last frame."""
    at = end = 0
    while at < len(frames):
        length, _, end = read_size_and_offsets(frames, at)
        at += length
    return Offset(end)


def erasure_rules(
    orders: Iterable[CleaningOrder], creation: GroupCreation, start: int = 0
) -> Rules:
    """Return cleaning rules that remove the keys these orders erase, and all records below `start`."""
    erasures = ((creation.offset_at(o.position), o.erasure) for o in orders if o.erasure)
    return Rules(Offset(start), erasures=tuple(erasures))


def filter_block(frames: bytes, rules: Rules, identity: SegmentIdentity) -> bytes:
    """Return a block of frames without the records that the rules remove, or `frames` if none is removed.

    This may decode every record, so run it on the worker, off the event loop. Raises MalformedPayload.
    """
    base = Offset(read_size_and_offsets(frames, 0)[1])
    if base >= rules.start:
        rest = frames if any(base < below for below, _ in rules.erasures) else b""
        while rest and (reached := rules.end_if_all_kept(rest)) is not None:
            rest = frames_from(rest, reached, len(rest))
        if not rest:
            return frames
    rewriter = Rewriter(rules, identity, max(base, rules.start), 0)
    parts = []
    while frames := frames_from(frames, rewriter.end, len(frames)):
        parts.append(rewriter.feed(frames))
    return b"".join((*parts, rewriter.finish()))
