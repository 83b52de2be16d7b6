"""Serves ListOffsets, which returns the bounds of a partition's records or finds one by time."""

from __future__ import annotations

from itertools import islice
from typing import Final

from replication.errors import ReplicationError
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import Partition
from streamlog.partitions.per_partition import each_in_order
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from streamlog.protocols.kafka.records.leaders import code_for_reader, find_leader

LATEST: Final = -1
EARLIEST: Final = -2
MAX_TIMESTAMP: Final = -3
EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
NONE: Final = -1
"""The offset or timestamp that means that no record was found."""


async def list_offsets(parts: Parts, request: Request[ListOffsetsRequest]) -> ListOffsetsResponse:
    """Look up the offsets. Each partition succeeds or fails independently."""

    async def answer(query: tuple[str, ListOffsetsPartition]) -> ListOffsetsPartitionResponse:
        name, wanted = query
        found = ListOffsetsPartitionResponse(wanted.partition_index)
        try:
            partition = find_leader(parts, request.call, name, wanted.partition_index)
            found.offset, found.timestamp = await _look_up(partition, wanted.timestamp)
            held_at = partition.held_at if request.body.isolation_level else None
            if held_at is not None:
                partition.transactions.table()  # This raises if the stable offset is not known.
            if held_at is not None and wanted.timestamp == LATEST:
                found.offset = min(found.offset, held_at)
            elif held_at is not None and found.timestamp != NONE and found.offset >= held_at:
                found.offset = found.timestamp = NONE
            if request.version == 0 and wanted.max_num_offsets > 0:
                # This version has only a list, from which clients take the first offset.
                is_found = found.offset != NONE
                found.old_style_offsets = [found.offset if is_found else partition.data_end]
        except (StreamlogError, ReplicationError, TimeoutError) as error:
            found.error_code = code_for_reader(parts, "Kafka/ListOffsets", error)
        return found

    topics = request.body.topics
    queries = [(topic.name, wanted) for topic in topics for wanted in topic.partitions]
    answers = iter(await each_in_order("partitions", queries, answer) if queries else ())
    return ListOffsetsResponse(
        topics=[
            ListOffsetsTopicResponse(topic.name, list(islice(answers, len(topic.partitions))))
            for topic in topics
        ]
    )


async def _look_up(partition: Partition, timestamp_ms: int) -> tuple[int, int]:
    if timestamp_ms == EARLIEST_LOCAL and partition.log.records.remote_end > partition.start:
        return partition.log.records.remote_end, NONE
    if timestamp_ms in (EARLIEST, EARLIEST_LOCAL):
        return await partition.data_start(), NONE
    if timestamp_ms == LATEST:
        await partition.last_offset()
        return partition.data_end, NONE
    if timestamp_ms == MAX_TIMESTAMP:
        return await partition.newest_record() or (NONE, NONE)
    if timestamp_ms == LATEST_TIERED:
        end = partition.log.records.last_order.tier_end
        return end - 1 if end > partition.first_offset() else NONE, NONE
    if timestamp_ms < 0:
        raise StreamlogError(
            Reason.UNSUPPORTED_VERSION, f"timestamp is {timestamp_ms}, it must be -5 or more"
        )
    offset, found_ms = await partition.offset_for_timestamp(timestamp_ms)
    return (NONE, NONE) if found_ms is None else (offset, found_ms)
