"""Finds the first record at or after a time, or at or after an offset.

The time index narrows the search to a range of batches, and the batch headers narrow it to one
batch. Only that batch is decoded. Timestamps need not ascend. The result is the lowest offset whose
record is late enough, provided that producers state each batch's largest timestamp correctly.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from replication.errors import LogCorrupt
from replication.types import Offset, Position
from streamlog.model.batch import KAFKA_FORMAT_VERSION, BatchHeader, iterate_frames
from streamlog.model.kafka_records import deltas_of
from streamlog.model.record_set import MalformedPayload
from streamlog.model.sparse import is_sparse
from streamlog.storage.segments.segment_log import SegmentLog

LOOKUP_BYTES: Final = 64 * 1024
"""The size of each read during a search."""


async def find_timestamp(
    log: SegmentLog, timestamp_ms: int, start: Position
) -> tuple[Offset, int] | None:
    """Return the offset and timestamp of the first record at or after `timestamp_ms`, or None.

    The search begins at `start`, or at the log's start if that is higher. Raises LogCorrupt.
    """
    end = Position(log.active.end)
    log_position = max(start, log.start.end)
    while log_position < end:
        segment = log.segment_of(log_position)
        max_timestamp_ms = segment.max_timestamp_ms
        if segment.index is None and (max_timestamp_ms is None or max_timestamp_ms >= timestamp_ms):
            await segment.load_index()
            log_position = max(log_position, log.start.end)
            continue
        segment_end = Position(segment.end)
        search_start = (
            segment.index.find_offset_by_time(timestamp_ms) if segment.index is not None else None
        )
        if search_start is not None:
            offset_and_timestamp = await find_record(
                log, max(log_position, Position(search_start)), min(end, segment_end), timestamp_ms
            )
            if offset_and_timestamp is not None:
                return offset_and_timestamp
        log_position = max(segment_end, log_position)
        if log_position >= log.active.end:
            break
    return None


async def find_record(
    log: SegmentLog, start: Position, end: Position, timestamp_ms: int | None = None
) -> tuple[Offset, int] | None:
    """Return the offset and timestamp of the first record in [start, end), or None.

    With `timestamp_ms`, only records at or after that time count. Control entries and holes
    never count. Raises LogCorrupt.

    If there is a record at `start`, this takes one read and decodes only that record's batch.
    Without `timestamp_ms`, nothing is decoded if the batch begins at `start`.
    """
    log_position = max(start, log.start.end)
    while log_position < end:
        frames = await log.read(log_position, end, LOOKUP_BYTES)
        if not frames:
            return None
        for byte_position, header in iterate_frames(frames):
            first_offset = Offset(max(log_position >> header.slot_bits, header.base_offset))
            log_position = Position(header.raft_positions()[1])
            if header.control or not header.record_count:
                continue
            if timestamp_ms is not None and header.max_timestamp_ms < timestamp_ms:
                continue
            payload = header.payload(frames, byte_position)
            offset_and_timestamp = await _find_in_batch(
                log, header, payload, first_offset, timestamp_ms
            )
            if offset_and_timestamp is not None:
                return (
                    offset_and_timestamp
                    if offset_and_timestamp[0] < end >> header.slot_bits
                    else None
                )
    return None


async def find_in_frames(
    log: SegmentLog, frames: bytes, offset: Offset, timestamp_ms: int | None
) -> tuple[Offset, int] | None:
    """Return the offset and timestamp of the first record in `frames` from `offset` on, or None.

    With `timestamp_ms`, only records at or after that time count. This is `find_record` for frames that
    come from the object store instead of from the log's files.
    """
    for byte_position, header in iterate_frames(frames):
        is_batch_too_old = timestamp_ms is not None and header.max_timestamp_ms < timestamp_ms
        if (
            header.control
            or not header.record_count
            or is_batch_too_old
            or header.end_offset <= offset
        ):
            continue
        first_offset = Offset(max(offset, header.base_offset))
        payload = header.payload(frames, byte_position)
        if offset_and_timestamp := await _find_in_batch(
            log, header, payload, first_offset, timestamp_ms
        ):
            return offset_and_timestamp
    return None


async def _find_in_batch(
    log: SegmentLog,
    header: BatchHeader,
    payload: bytes,
    first_offset: Offset,
    timestamp_ms: int | None,
) -> tuple[Offset, int] | None:
    base_offset = header.base_offset
    if header.is_encrypted or (header.has_append_time and not is_sparse(header)):
        return first_offset, header.max_timestamp_ms
    if timestamp_ms is None and first_offset == base_offset and not is_sparse(header):
        return first_offset, header.first_timestamp_ms
    search = partial(_search_records, header, payload, first_offset, timestamp_ms)
    try:
        if header.version == KAFKA_FORMAT_VERSION or is_sparse(header):
            return await log.directory.resources.worker.run(search)
        return search()
    except MalformedPayload as error:
        raise LogCorrupt(
            log.directory.identity.group_id, f"offset {base_offset}", str(error)
        ) from error


def _search_records(
    header: BatchHeader, payload: bytes, first_offset: Offset, timestamp_ms: int | None
) -> tuple[Offset, int] | None:
    base_offset = header.base_offset
    for offset_delta, delta_ms in deltas_of(header, payload):
        record_timestamp_ms = header.first_timestamp_ms + delta_ms
        if header.has_append_time:
            record_timestamp_ms = header.max_timestamp_ms
        is_late_enough = timestamp_ms is None or record_timestamp_ms >= timestamp_ms
        if is_late_enough and base_offset + offset_delta >= first_offset:
            # The deltas of individual records are not validated, so clamp the result to 64 bits.
            return Offset(base_offset + offset_delta), max(
                -(2**63), min(record_timestamp_ms, 2**63 - 1)
            )
    return None
