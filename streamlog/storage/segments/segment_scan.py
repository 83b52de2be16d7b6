"""Reads a segment file from its beginning and checks every frame.

A scan is used when nothing else can be trusted: in recovery above the last saved state, for a
missing index, and after a truncation below the in-memory tail. It holds one chunk in memory, or the
longest frame if that is larger.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import google_crc32c

from replication.ports import DiskFile
from streamlog.model.batch import (
    CONTROL,
    NEWEST_FORMAT_VERSION,
    PREFIX_BYTES,
    VERSION_MASK,
    BatchHeader,
    CorruptFrame,
    check_frame,
    frame_length,
    read_header,
)
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.segment_file import (
    SEGMENT_INFO_BYTES,
    SegmentIdentity,
    SegmentInfo,
    check_frame_belongs_to_log,
    check_identity,
    decode_segment_info,
)
from streamlog.storage.segments.segment_index import SegmentIndex

SCAN_CHUNK_BYTES: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class ScannedSegment:
    """The result of scanning a segment file."""

    info: SegmentInfo
    index: SegmentIndex
    """The index of the scanned frames. It is not sealed."""
    end: int
    """Exclusive end offset of the last frame that was scanned."""
    position: int
    """The byte position in the segment file at which the last scanned frame ends."""


async def scan_segment(
    file: DiskFile,
    identity: SegmentIdentity,
    base: int,
    *,
    interval: int,
    stop_offset: int,
    stop_position: int | None = None,
    visit: Callable[[BatchHeader, bytes], object] | None = None,
) -> ScannedSegment:
    """Check each frame of a segment file, from its beginning to `stop_offset` or `stop_position`.

    `visit` is called with each header and frame after the check, and may raise CorruptFrame. Raises
    DamagedFile if the file ends early or a check fails, UnknownVersion, or OSError.
    """
    path = file.path
    chunk = await file.read(0, SCAN_CHUNK_BYTES)
    info = decode_segment_info(path, chunk)
    check_identity(path, info, identity, base)
    segment_header_crc = google_crc32c.value(chunk[:SEGMENT_INFO_BYTES])
    index = SegmentIndex(base, SEGMENT_INFO_BYTES, segment_header_crc, interval)
    end = base
    chunk_start = 0
    position_in_chunk = SEGMENT_INFO_BYTES
    try:
        while end < stop_offset and (
            stop_position is None or chunk_start + position_in_chunk < stop_position
        ):
            length = (
                frame_length(chunk, position_in_chunk) if position_in_chunk < len(chunk) else None
            )
            if length is None or position_in_chunk + length > len(chunk):
                read_bytes = max(SCAN_CHUNK_BYTES, (length or 0) + PREFIX_BYTES)
                chunk_start, position_in_chunk, unparsed_bytes = (
                    chunk_start + position_in_chunk,
                    0,
                    len(chunk) - position_in_chunk,
                )
                chunk = await file.read(chunk_start, read_bytes)
                if len(chunk) <= unparsed_bytes and (length is None or length > len(chunk)):
                    raise CorruptFrame(0, f"the file ends at log position {end}, not {stop_offset}")
                continue
            header = read_header(chunk, position_in_chunk)
            frame = chunk[position_in_chunk : position_in_chunk + header.frame_bytes]
            check_frame(frame, 0, header)  # Trust the version only if the checksum is valid.
            if header.format_and_flags & VERSION_MASK > NEWEST_FORMAT_VERSION:
                raise UnknownVersion(
                    path, header.format_and_flags & VERSION_MASK, NEWEST_FORMAT_VERSION
                )
            check_frame_belongs_to_log(header, identity, end, position_in_chunk)
            has_records = header.record_count and not header.format_and_flags & CONTROL
            index.append(
                end,
                chunk_start + position_in_chunk,
                frame,
                header.max_timestamp_ms if has_records else None,
            )
            if visit is not None:
                visit(header, frame)
            _, end = header.raft_positions()
            position_in_chunk += header.frame_bytes
    except CorruptFrame as error:
        error_byte_position = (
            chunk_start + error.position if error.position else chunk_start + position_in_chunk
        )
        raise DamagedFile(path, f"byte {error_byte_position}: {error.detail}") from error
    if end > stop_offset or (
        stop_position is not None and chunk_start + position_in_chunk > stop_position
    ):
        raise DamagedFile(
            path, f"no frame ends at log position {stop_offset}, byte {stop_position}"
        )
    return ScannedSegment(info, index, end, chunk_start + position_in_chunk)
