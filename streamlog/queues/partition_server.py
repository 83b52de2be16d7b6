"""Serves the reads, appends and trims that `TopicAccess` sends to the leader of a partition.

An append that repeats a producer's epoch is stored only once, and is answered with the position of
the batch that was stored.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from replication.errors import OffsetOutOfRange
from replication.raft.recovery_epochs import recovery_epoch_of
from replication.types import Offset, Term
from replication.wakeup import Wakeup
from streamlog.model import batch as format_
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import NODE_TRANSACTIONAL_ID_PREFIX
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.orders import has_holes
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.v1.leader_service_pb2 import (
    AppendRequest,
    AppendResponse,
    ReadRequest,
    ReadResponse,
    TrimRequest,
)

READ_BYTES: Final = 128 << 10
OWN_TRANSACTION_WAIT_S: Final = 1.0
"""How long a request for a log's end offset waits for a transaction of `streamlog.messaging` to end."""
_ALREADY_STORED_REASONS: Final = (Reason.DUPLICATE_SEQUENCE, Reason.PRODUCER_FENCED)


class PartitionServer:
    """Answers the Read, Append and Trim calls for the partitions that this node leads."""

    admit_transaction: Callable[[LocalPartition, AppendRequest], Awaitable[None]]
    """A function that opens a request's transaction in a partition. `streamlog.transactions` sets it."""

    def __init__(self, data: DataPlane) -> None:
        self._data_plane = data
        leader_calls = data.leader_calls
        leader_calls.register("Read", ReadRequest, self._serve_read)
        leader_calls.register("Append", AppendRequest, self._serve_append)
        leader_calls.register("Trim", TrimRequest, _serve_trim)

    async def _serve_read(self, partition: LocalPartition, request: ReadRequest) -> ReadResponse:
        epoch = recovery_epoch_of(partition.group.term)
        if request.HasField("timestamp_ms"):
            offset_at_time, _ = await partition.offset_for_timestamp(request.timestamp_ms)
            response = _read_response(partition, max(offset_at_time, partition.readable_end))
            response.offset_at_time = offset_at_time
            return response
        if not request.HasField("offset") or request.recovery_epoch != epoch:
            end = await partition.last_offset()
            if partition.open_transaction_offset is not None:
                await _wait_for_own_transactions(partition, end)
            return _read_response(partition, max(end, partition.start))
        try:
            if not await _wait_until_readable(partition, request):
                return await self._serve_read(partition, ReadRequest())
            frames = await self._read_frames(partition, Offset(request.offset))
        except OffsetOutOfRange:  # Only a leader that a majority confirms may say so.
            return await self._serve_read(partition, ReadRequest())
        return _read_response(partition, partition.readable_end, frames)

    async def _read_frames(self, partition: LocalPartition, offset: Offset) -> bytes:
        budget = self._data_plane.fetch_budget
        conversions = self._data_plane.conversions
        await budget.take(READ_BYTES)
        try:
            stored_frames = partition.read_nowait(offset, READ_BYTES)
            stored_frames = stored_frames or await partition.read(offset, READ_BYTES)
            format_version = format_.FORMAT_VERSION
            return b"".join(
                await conversions.frames_in_format(
                    format_version, stored_frames, offset, READ_BYTES
                )
            )
        finally:
            budget.give_back(READ_BYTES)

    async def _serve_append(
        self, partition: LocalPartition, request: AppendRequest
    ) -> AppendResponse:
        if not request.records.records:
            return await _describe_earlier_attempt(partition, request)
        if (sequence := request.sequence if request.transactional_id else None) is not None:
            await self.admit_transaction(partition, request)
        try:
            await self._data_plane.appender.append_records(
                partition, request.records, request.producer_id, request.epoch, sequence
            )
        except StreamlogError as error:
            if error.reason not in _ALREADY_STORED_REASONS or sequence is not None:
                raise
            is_duplicate_sequence = error.reason is Reason.DUPLICATE_SEQUENCE
            if is_duplicate_sequence and not _describe_last_batch(partition, request).record_count:
                raise leader_unavailable_error(
                    "the size of the earlier batch is no longer known"
                ) from None
        return _describe_last_batch(partition, request)


def _describe_last_batch(partition: LocalPartition, request: AppendRequest) -> AppendResponse:
    response = AppendResponse(start=partition.start, end=partition.readable_end)
    producer = partition.log.segment_log.state.producer(request.producer_id)
    if producer is not None and producer.epoch == request.epoch:
        last_batch = producer.batches[-1]
        response.base_offset, response.timestamp_ms = (
            last_batch.base_offset,
            last_batch.max_timestamp_ms,
        )
        response.record_count = last_batch.last_offset + 1 - last_batch.base_offset
    return response


async def _describe_earlier_attempt(
    partition: LocalPartition, request: AppendRequest
) -> AppendResponse:
    """Return where an earlier attempt stored the batch with the request's producer epoch, if it did.

    The answer is given only once that batch is committed, or it is certain that there is none.
    """
    partition.proposer.flush_producer(request.producer_id)
    if not partition.log.segment_log.state.exact:
        raise leader_unavailable_error("the partition's leader is still finding its producers")
    response = _describe_last_batch(partition, request)
    if commit_future := partition.when_position_committed(partition.log.end.end):
        await commit_future
    response.end = await partition.last_offset()
    return response


async def _serve_trim(partition: LocalPartition, request: TrimRequest) -> ReadResponse:
    return ReadResponse(start=await partition.trim(Offset(request.before), is_exact=True))


def recovery_cuts(
    term_start_offsets: Sequence[tuple[Term, int]], epochs: int, start: int
) -> list[int]:
    """Return, for each forced recovery of a partition, the offset at which it truncated the log.

    Where that offset is no longer known, an earlier one is returned. `term_start_offsets` has the first offset of
    each term that the Raft log remembers. The history of a cleaned partition begins before them, at
    `start`, and a cut may lie anywhere in it.
    """
    cut_offsets = []
    for epoch in range(epochs):
        later_term_offsets = [
            first_offset
            for term, first_offset in term_start_offsets
            if recovery_epoch_of(term) > epoch
        ]
        cut_offsets.append(
            later_term_offsets[0]
            if 0 < len(later_term_offsets) < len(term_start_offsets)
            else min([start, *later_term_offsets[:1]])
        )
    return cut_offsets


def _read_response(partition: LocalPartition, end: Offset, frames: bytes = b"") -> ReadResponse:
    log = partition.log
    cut_offsets = list[int]()
    if recovery_count := recovery_epoch_of(log.end.term):
        terms = [
            (term, partition.creation.offset_at(first_position))
            for term, first_position in log.terms
        ]
        cut_offsets = recovery_cuts(terms, recovery_count, partition.start)
    size_bytes = 0 if frames else log.size_bytes + log.remote_bytes
    return ReadResponse(
        start=partition.start,
        end=end,
        frames=frames,
        recoveries=cut_offsets,
        size_bytes=size_bytes,
        has_holes=has_holes(partition.group),
        held_at=None if frames else partition.open_transaction_offset,
    )


async def _wait_for_own_transactions(partition: LocalPartition, end: Offset) -> None:
    """Wait briefly until no transaction of the messaging core blocks readers below an offset.

    Such a transaction ends within milliseconds, unless something has failed. Meanwhile it would hide
    messages of other clients that are confirmed already.
    """

    def is_free() -> bool:
        blocking_offset = partition.open_transaction_offset
        oldest_transaction = partition.transactions.table().oldest
        is_node_transaction = (
            oldest_transaction is None
            or oldest_transaction.transactional_id.startswith(NODE_TRANSACTIONAL_ID_PREFIX)
        )
        return blocking_offset is None or blocking_offset >= end or not is_node_transaction

    with suppress(TimeoutError):
        async with asyncio.timeout(OWN_TRANSACTION_WAIT_S):
            await _wait_while_leading(partition, is_free)


async def _wait_until_readable(partition: LocalPartition, request: ReadRequest) -> bool:
    """Wait for the requested offset. Return False if the log's start first passes `known_start`."""
    offset = Offset(request.offset)

    def is_readable() -> bool:
        return partition.has_data_at(offset) and not (
            partition.log.orders and partition.must_wait_for_tier(offset)
        )

    def has_news() -> bool:
        has_start_advanced = (
            request.HasField("known_start") and partition.start > request.known_start
        )
        return is_readable() or (has_start_advanced and partition.group.is_established_leader)

    await _wait_while_leading(partition, has_news)
    return is_readable()


async def _wait_while_leading(
    partition: LocalPartition, is_condition_met: Callable[[], bool]
) -> None:
    wakeup = Wakeup()

    def wake(_: LocalPartition) -> None:
        wakeup.notify()

    partition.watch(wake)
    try:
        while partition.is_leader:
            if is_condition_met():
                return
            await wakeup.wait()
    finally:
        partition.unwatch(wake)
    raise leader_unavailable_error("the partition's leader is changing")
