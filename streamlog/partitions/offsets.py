"""Serves ListOffsets, which finds a partition's bounds, and records by time or by offset."""

from __future__ import annotations

from functools import partial
from typing import Final

from replication.types import Offset
from streamlog.model.batch import iterate_frames
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.orders import finished_erasure_position, has_holes
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.partitions.per_partition import answer_each_in_order, answer_from_local_leader
from streamlog.v1 import log_service_pb2

ABORTED_BYTES_MAX: Final = 1 << 20
"""The most bytes of aborted transactions' batches that a search for the next record skips."""
READ_BYTES: Final = 64 << 10

Query = log_service_pb2.OffsetQuery
Answer = log_service_pb2.OffsetAnswer


async def list_offsets(
    partitions: LocalPartitions, request: log_service_pb2.ListOffsetsRequest
) -> log_service_pb2.ListOffsetsResponse:
    """Answer a ListOffsets request, with a separate result or error for each of its queries.

    Raises INVALID_REQUEST if the request has no queries or too many.
    """

    async def answer(query: Query) -> Answer:
        empty_answer = Answer(topic_id=query.topic_id, partition=query.partition)
        return await answer_from_local_leader(
            partitions, empty_answer, partial(_fill_answer, query)
        )

    answers = await answer_each_in_order("queries", request.queries, answer)
    return log_service_pb2.ListOffsetsResponse(answers=answers)


async def _fill_answer(query: Query, partition: LocalPartition, answer: Answer) -> None:
    offset, timestamp_ms = await _look_up_offset(query, partition, answer)
    answer.offset = offset
    answer.leader_term = partition.group.term
    if timestamp_ms is not None:
        answer.timestamp_ms = timestamp_ms


async def _skip_aborted_batches(partition: LocalPartition, offset: Offset) -> Offset:
    """Return the offset that follows any batches of aborted transactions at `offset`.

    Consumers never receive those batches, so they would otherwise look like lag that never ends.
    """
    transactions = partition.log.records.transactions
    aborted_end_offset = (
        partition.creation.offset_at(transactions.aborted_end) if transactions is not None else 0
    )
    for _ in range(ABORTED_BYTES_MAX // READ_BYTES):
        read_offset = max(offset, partition.start)
        if read_offset >= min(
            aborted_end_offset, partition.readable_end
        ) or not partition.has_data_at(read_offset):
            break
        for _, header in iterate_frames(await partition.read(read_offset, READ_BYTES)):
            if header.record_count and not header.control:
                return offset
            offset = Offset(max(offset, header.end_offset))
    return offset


async def _look_up_offset(
    query: Query, partition: LocalPartition, answer: Answer
) -> tuple[int, int | None]:
    match query.spec:
        case log_service_pb2.OFFSET_SPEC_EARLIEST:
            return partition.first_offset(), None
        case log_service_pb2.OFFSET_SPEC_LATEST:
            end_offset = await partition.last_offset()
            answer.finished_erasure = finished_erasure_position(partition.group)
            return end_offset, None
        case log_service_pb2.OFFSET_SPEC_TIMESTAMP:
            return await partition.offset_for_timestamp(query.timestamp_ms)
        case log_service_pb2.OFFSET_SPEC_RECORD:
            answer.log_start_offset = partition.first_offset()
            answer.high_watermark = end_offset = partition.readable_end
            offset_and_timestamp = await partition.record_at(
                await _skip_aborted_batches(partition, Offset(query.offset))
            )
            if (open_transaction_offset := partition.open_transaction_offset) is not None:
                answer.held_at = open_transaction_offset
                answer.held_by_transaction = bool(
                    offset_and_timestamp and offset_and_timestamp[0] >= open_transaction_offset
                )
            answer.has_holes = has_holes(partition.group)
            return offset_and_timestamp or (max(query.offset, end_offset), None)
        case _:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"spec is {query.spec}, it must be 1 (earliest), 2 (latest), 3 (timestamp) or 4"
                " (record)",
            )
