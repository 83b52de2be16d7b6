"""This module finds the parts of a journal whose corruption a node must be able to detect.

Corruption of a flush that no later MARK covers cannot be distinguished from a torn write, as
`docs/explanation/guarantees.md` explains. Only covered flushes are therefore corrupted. The MARK
must be on the platter, because the power may be cut next.
"""

from __future__ import annotations

from dataclasses import dataclass

from jepsen_like.sim.ports.disk import SimDisk
from streamlog.storage.journal.frame import (
    BLOCK_BYTES,
    MARK_FRAME_BYTES,
    FrameKind,
    checksum_salt,
    decode_file_header,
    decode_flush_mark,
    decode_frame,
    looks_like_mark_frame,
    round_up_to_blocks,
)

JOURNAL = "journal/"


@dataclass(frozen=True, slots=True)
class FlushPlace:
    """This is the byte range of one flush in a journal file, in whole blocks."""

    path: str
    start: int
    end: int
    """The exclusive end of the flush."""


def journal_files(disk: SimDisk) -> list[str]:
    """Return the paths of the journal's files, in the order in which they were written."""
    return [p for p in disk.files() if p.startswith(JOURNAL) and p.endswith(".journal")]


def proven_flushes(disk: SimDisk) -> list[FlushPlace]:
    """Return the flushes that a MARK on the platter proves to have been durable."""
    found: list[tuple[FlushPlace, int]] = []
    durable_lsn = 0
    for path in journal_files(disk):
        platter = disk.volume.file(path).durable
        header = decode_file_header(platter.read(0, BLOCK_BYTES))
        if header is None:
            continue
        file_salt = checksum_salt(header.journal_id, header.sequence)
        at = BLOCK_BYTES
        while at + MARK_FRAME_BYTES <= len(platter):
            data = platter.read(at, MARK_FRAME_BYTES)
            frame = (
                decode_frame(file_salt, data, 0, len(data)) if looks_like_mark_frame(data) else None
            )
            mark = (
                decode_flush_mark(frame[1]) if frame and frame[0].kind is FrameKind.MARK else None
            )
            if frame is None or mark is None:
                at += BLOCK_BYTES
                continue
            end = at + round_up_to_blocks(mark.flush_bytes)
            found.append((FlushPlace(path, at, end), frame[0].lsn + mark.frame_count))
            durable_lsn = max(durable_lsn, mark.durable_lsn)
            at = end
    return [place for place, last_lsn in found if last_lsn <= durable_lsn]
