"""Serves ListOffsets, which returns the bounds of a partition's records or finds one by time."""

from __future__ import annotations

from itertools import islice
from typing import Final

from replication.errors import ReplicationError
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.per_partition import answer_each_in_order
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from streamlog.protocols.kafka.records.leaders import consumer_error_code, find_partition_as_leader

LATEST: Final = -1
EARLIEST: Final = -2
MAX_TIMESTAMP: Final = -3
EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
NOT_FOUND: Final = -1
"""The offset or timestamp that means that no record was found."""


async def list_offsets(
    parts: KafkaNodeServices, request: KafkaRequest[ListOffsetsRequest]
) -> ListOffsetsResponse:
    """Answer ListOffsets with each partition's earliest offset, latest offset or offset for a time.

    Each partition succeeds or fails independently.
    """

    async def answer(query: tuple[str, ListOffsetsPartition]) -> ListOffsetsPartitionResponse:
        topic_name, partition_request = query
        result = ListOffsetsPartitionResponse(partition_request.partition_index)
        try:
            partition = find_partition_as_leader(
                parts, request.call, topic_name, partition_request.partition_index
            )
            result.offset, result.timestamp = await _find_offset_and_timestamp(
                partition, partition_request.timestamp
            )
            stable_offset = (
                partition.open_transaction_offset if request.body.isolation_level else None
            )
            if stable_offset is not None:
                partition.transactions.table()  # This raises if the stable offset is not known.
            if stable_offset is not None and partition_request.timestamp == LATEST:
                result.offset = min(result.offset, stable_offset)
            elif (
                stable_offset is not None
                and result.timestamp != NOT_FOUND
                and result.offset >= stable_offset
            ):
                result.offset = result.timestamp = NOT_FOUND
            if request.version == 0 and partition_request.max_num_offsets > 0:
                # This version has only a list, from which clients take the first offset.
                is_found = result.offset != NOT_FOUND
                result.old_style_offsets = [result.offset if is_found else partition.data_end]
        except (StreamlogError, ReplicationError, TimeoutError) as error:
            result.error_code = consumer_error_code(parts, "Kafka/ListOffsets", error)
        return result

    topics = request.body.topics
    queries = [
        (topic.name, partition_request)
        for topic in topics
        for partition_request in topic.partitions
    ]
    results = iter(await answer_each_in_order("partitions", queries, answer) if queries else ())
    return ListOffsetsResponse(
        topics=[
            ListOffsetsTopicResponse(topic.name, list(islice(results, len(topic.partitions))))
            for topic in topics
        ]
    )


async def _find_offset_and_timestamp(
    partition: LocalPartition, timestamp_ms: int
) -> tuple[int, int]:
    if timestamp_ms == EARLIEST_LOCAL and partition.log.records.remote_end > partition.start:
        return partition.log.records.remote_end, NOT_FOUND
    if timestamp_ms in (EARLIEST, EARLIEST_LOCAL):
        return await partition.data_start(), NOT_FOUND
    if timestamp_ms == LATEST:
        await partition.last_offset()
        return partition.data_end, NOT_FOUND
    if timestamp_ms == MAX_TIMESTAMP:
        return await partition.newest_record() or (NOT_FOUND, NOT_FOUND)
    if timestamp_ms == LATEST_TIERED:
        tier_end_offset = partition.log.records.last_cleaning_order.tier_end
        return (
            tier_end_offset - 1 if tier_end_offset > partition.first_offset() else NOT_FOUND,
            NOT_FOUND,
        )
    if timestamp_ms < 0:
        raise StreamlogError(
            Reason.UNSUPPORTED_VERSION, f"timestamp is {timestamp_ms}, it must be -5 or more"
        )
    offset, record_timestamp_ms = await partition.offset_for_timestamp(timestamp_ms)
    return (NOT_FOUND, NOT_FOUND) if record_timestamp_ms is None else (offset, record_timestamp_ms)
