"""Reads the stored batches of a partition for a backup, and appends them again in a restore.

A restored batch keeps its offsets, timestamps, format and payload. It loses its producer id. The
cluster will give the same ids to new producers, whose batches would otherwise be taken for retries.

The functions run at the partition's leader. They raise StreamlogError, a ReplicationError or
TimeoutError.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from typing import Final

from replication.errors import OffsetOutOfRange
from replication.ports import ComputeWorker
from replication.raft.recovery_epochs import recovery_epoch_of
from replication.types import Offset, Position
from streamlog.backup.v1 import backup_service_pb2 as pb
from streamlog.backup.v1.leaders_pb2 import BoundsRequest
from streamlog.backup.v1.state_pb2 import Bounds
from streamlog.model import batch as format_
from streamlog.model.batch import BatchDraft, BatchHeader, CorruptFrame
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import MalformedPayload
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.storage.history.rewriter import BATCH_OFFSETS_MAX
from streamlog.storage.history.sieve import Rules
from streamlog.storage.segments.transactions import AbortedRange, LogTransactions

READ_BYTES: Final = 1 << 20
FRAMES_MAX: Final = 500
"""The most frames in one RestoreFrames call. They are proposed together, on the event loop."""
OFFSET_MAX: Final = 1 << 50
_BATCH_FLAGS_KEPT_ON_RESTORE: Final = (
    format_.VERSION_MASK | format_.CODEC_MASK | format_.APPEND_TIME | format_.HAS_EXPIRY
)
_EMPTY_BATCH_FLAGS: Final = format_.FORMAT_VERSION | format_.CODEC_NONE << format_.CODEC_SHIFT


async def read_partition_bounds(partition: LocalPartition, request: BoundsRequest) -> Bounds:
    """Return the start and end of a partition's committed records, and its open transactions."""
    if not request.is_probe:
        await partition.last_offset()
    bounds = Bounds(
        start=partition.first_offset(),
        end=partition.readable_end,
        end_position=partition.group.commit_end,
        recovery_epoch=recovery_epoch_of(partition.group.term),
        has_transactions=partition.log.records.transactions is not None,
        size_bytes=partition.log.size_bytes + partition.log.remote_bytes,
    )
    for transaction in partition.transactions.table().open.values():
        if (first_offset := partition.creation.offset_at(transaction.position)) < bounds.end:
            bounds.unfinished.add(
                producer_id=transaction.producer_id,
                position=transaction.position,
                first_offset=first_offset,
            )
    return bounds


async def read_frames(
    request: pb.ReadFramesRequest, partition: LocalPartition, response: pb.ReadFramesResponse
) -> None:
    """Read a partition's stored batches from the requested offset on into `response`, for a backup.

    Records of transactions that had not committed when the backup's snapshot was taken are left out.
    """
    bounds = request.bounds
    offset = Offset(request.offset)
    log_records = partition.log.records
    if recovery_epoch_of(partition.group.term) > bounds.recovery_epoch:
        return
    is_same_recovery_epoch = recovery_epoch_of(partition.group.term) == bounds.recovery_epoch
    if not is_same_recovery_epoch or partition.group.commit_end < bounds.end_position:
        raise leader_unavailable_error(
            f"this leader of partition {partition.number} is behind the cut"
        )
    if offset < partition.first_offset() or offset >= partition.readable_end:
        return
    transaction_table = partition.transactions.table()
    # An abort marker that the cut saw may have been truncated, so what is open now is hidden too.
    start_positions_by_producer = {
        transaction.producer_id: int(transaction.position)
        for transaction in transaction_table.open.values()
    }
    start_positions_by_producer |= {
        transaction.producer_id: transaction.position for transaction in bounds.unfinished
    }
    cut_end_position = Position(bounds.end_position)
    unfinished_ranges = {
        producer_id: (AbortedRange(cut_end_position, Position(start_position)),)
        for producer_id, start_position in start_positions_by_producer.items()
    }
    response.compacted_below = partition.compaction_required_below
    try:
        frames = await partition.read(offset, READ_BYTES, uncommitted=True)
    except OffsetOutOfRange:
        return
    if log_records is not partition.log.records:
        raise leader_unavailable_error(f"the replica of partition {partition.number} was replaced")
    cleaning_order = log_records.last_cleaning_order
    moved_history_end = min(
        log_records.remote_end, partition.creation.offset_at(cleaning_order.rewrite_below)
    )
    if offset < max(log_records.history.end_offset, moved_history_end):
        # The cleaner may have carried out the whole order, but it never passes an open transaction.
        oldest_transaction = partition.transactions.table().oldest
        cleaned_position = (
            min(cleaning_order.rewrite_below, oldest_transaction.position)
            if oldest_transaction
            else cleaning_order.rewrite_below
        )
        response.cleaned_below = max(
            partition.creation.offset_at(cleaned_position), log_records.history.end_offset
        )
        response.tombstones_below = cleaning_order.tombstones_below
    # A frame of the history has no position, and is never aborted.
    if format_.read_header(frames).slot_bits == partition.creation.slot_bits:
        frames = transaction_table.hide_aborted_records(frames)
        if unfinished_ranges:
            frames = LogTransactions(
                aborted=unfinished_ranges, aborted_end=cut_end_position
            ).hide_aborted_records(frames)
    response.frames = frames


async def restore_frames(
    request: pb.RestoreFramesRequest,
    worker: ComputeWorker,
    partition: LocalPartition,
    response: pb.RestoreFramesResponse,
) -> None:
    """Append a backup's batches to a partition, if they begin exactly at the end of its log.

    In either case, `response` gets the partition's committed end offset.
    """
    if frames := request.frames:
        drafts = await worker.run(
            partial(_validate_restored_batches, frames, partition.topic_id, partition.number)
        )
        if format_.read_header(frames).base_offset == partition.creation.offset_at(
            partition.log.end.end
        ):
            await asyncio.shield(partition.group.propose(*drafts).committed)
            response.end = partition.readable_end
            return
    await partition.last_offset()
    if (commit_future := partition.when_position_committed(partition.log.end.end)) is not None:
        await commit_future
    if request.finish:
        await partition.trim(Offset(request.start), is_exact=True)
        if request.has_holes:  # Lag and queues expect holes only where the cleaner has been.
            await partition.orders.issue_order(
                lambda last_order: replace(last_order, rewrite_below=last_order.position)
            )
    response.end = partition.readable_end


def empty_batch_draft(offset_count: int, topic_id: int = 0, partition: int = 0) -> BatchDraft:
    """Return a batch without records that takes `offset_count` offsets, from 1 to BATCH_OFFSETS_MAX."""
    draft = BatchDraft(
        topic_id, partition, _EMPTY_BATCH_FLAGS, offset_count - 1, 0, 0, 0, 0, b"", 0
    )
    draft.payload_checksum = format_.payload_crc32c(draft, b"")
    return draft


def _validate_restored_batches(frames: bytes, topic_id: int, partition: int) -> list[BatchDraft]:
    """Validate a backup's stored batches down to their records, and return them ready to append.

    The check is as thorough as that of compaction, which would otherwise fail on them later.
    """
    drafts: list[BatchDraft] = []
    checked_end_offset = 0
    previous_end_offset = None
    keep_all_cleaning_rules = Rules(Offset(0))
    try:
        for byte_position, header in format_.iterate_frames(frames):
            format_.check_frame(frames, byte_position, header)
            _check_header(header, byte_position, previous_end_offset, len(drafts))
            if header.base_offset >= checked_end_offset:
                checked_end_offset = (
                    keep_all_cleaning_rules.end_if_all_kept(frames[byte_position:]) or 0
                )
            drafts.append(
                _draft_from_saved_batch(
                    header, header.payload(frames, byte_position), topic_id, partition
                )
            )
            previous_end_offset = header.end_offset
    except (CorruptFrame, MalformedPayload) as error:
        raise StreamlogError(Reason.INVALID_BATCH, str(error)) from None
    return drafts


def _check_header(
    header: BatchHeader, byte_position: int, expected_offset: int | None, frame_count: int
) -> None:
    if expected_offset not in (None, header.base_offset):
        reason = f"it begins at offset {header.base_offset}, and the one before it ends at {expected_offset}"
    elif not 1 <= header.version <= format_.NEWEST_FORMAT_VERSION or header.is_encrypted:
        reason = f"its format is {header.format_and_flags:#x}, which this release cannot read"
    elif header.span > BATCH_OFFSETS_MAX or header.end_offset > OFFSET_MAX:
        reason = f"it takes {header.span} offsets up to {header.end_offset}, and may take 2^30 up to 2^50"
    elif frame_count == FRAMES_MAX:
        reason = f"one call takes at most {FRAMES_MAX} frames"
    else:
        return
    raise CorruptFrame(byte_position, reason)


def _draft_from_saved_batch(
    header: BatchHeader, payload: bytes, topic_id: int, partition: int
) -> BatchDraft:
    if header.control or not header.record_count:
        return empty_batch_draft(header.span, topic_id, partition)
    draft = BatchDraft(
        topic_id=topic_id,
        partition=partition,
        format_and_flags=header.format_and_flags & _BATCH_FLAGS_KEPT_ON_RESTORE,
        last_offset_delta=header.last_offset_delta,
        record_count=header.record_count,
        first_timestamp_ms=header.first_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        uncompressed_bytes=header.uncompressed_bytes,
        payload=payload,
        payload_checksum=0,
        schema_id=header.schema_id,
    )
    draft.payload_checksum = format_.payload_crc32c(draft, payload)
    return draft
