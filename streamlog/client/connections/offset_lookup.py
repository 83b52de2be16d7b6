"""Asks partition leaders for the earliest or latest offset, or the offset at a time.

It also finds the first record at or after a given offset.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from streamlog.client.connections.cluster_metadata import PartitionId
from streamlog.client.connections.connection import NodeConnection
from streamlog.client.connections.leader_calls import LeaderRouter
from streamlog.client.records import TopicPartition
from streamlog.v1.log_service_pb2 import (
    OFFSET_SPEC_EARLIEST,
    OFFSET_SPEC_LATEST,
    OFFSET_SPEC_RECORD,
    OFFSET_SPEC_TIMESTAMP,
    ListOffsetsRequest,
    ListOffsetsResponse,
    OffsetAnswer,
    OffsetQuery,
    OffsetSpec,
)


class OffsetAtTime(NamedTuple):
    """The result of an offset lookup.

    Attributes:
        offset: The offset that was found.
        timestamp_ms: The timestamp of the record at that offset, in Unix milliseconds. It is None
            if the node reported none, as at the end of a partition.
    """

    offset: int
    timestamp_ms: int | None


class RecordAtOffset(NamedTuple):
    """The offset and timestamp of the first record at or after a requested offset.

    It also has the start and end offsets of the record's partition.
    """

    offset: int
    """The record's offset, or without a record, the requested offset or the partition's end offset."""
    timestamp_ms: int | None
    """The record's timestamp, or None if there is no record."""
    start_offset: int
    end_offset: int
    """The partition's high watermark as this leader knows it. A newer leader may be further ahead."""
    held_by_transaction: bool = False
    """Whether an unfinished transaction hides the record from read-committed consumers."""
    has_holes: bool = False
    held_at: int | None = None
    """The offset at which an unfinished transaction blocks read-committed consumers, or None."""


OffsetTarget = str | int
"""The target of an offset lookup: Unix milliseconds, "earliest" or "latest"."""


def _to_offset_spec(offset_target: OffsetTarget) -> tuple[OffsetSpec, int]:
    if offset_target == "earliest":
        return OFFSET_SPEC_EARLIEST, 0
    if offset_target == "latest":
        return OFFSET_SPEC_LATEST, 0
    if isinstance(offset_target, int):
        return OFFSET_SPEC_TIMESTAMP, offset_target
    raise ValueError(
        f"position is {offset_target!r}; allowed are 'earliest', 'latest' and a time in ms"
    )


class OffsetLookup:
    """Calls ListOffsets for many partitions at once."""

    def __init__(self, calls: LeaderRouter) -> None:
        self._calls = calls

    async def find_offsets(
        self, partitions: Sequence[PartitionId], position: OffsetTarget
    ) -> list[OffsetAtTime]:
        """Look up the earliest offset, the latest offset or the offset at a time in each partition.

        The results are in the order of `partitions`. Raises ClientError.
        """
        return list(map(_to_offset_at_time, await self.list_offsets(partitions, position)))

    async def list_offsets(
        self, partitions: Sequence[PartitionId], position: OffsetTarget
    ) -> list[OffsetAnswer]:
        """Return the leaders' complete ListOffsets answers, in the order of `partitions`."""
        spec, timestamp_ms = _to_offset_spec(position)
        queries = {
            (topic_id, partition): OffsetQuery(
                topic_id=topic_id, partition=partition, spec=spec, timestamp_ms=timestamp_ms
            )
            for topic_id, partition in partitions
        }
        answers_by_partition = await self._calls.each(queries, _list_offsets_at_leader)
        return [answers_by_partition[partition] for partition in partitions]

    async def records_at(
        self,
        ids: Mapping[TopicPartition, PartitionId],
        offsets: Mapping[TopicPartition, int],
        timeout_ms: float,
    ) -> dict[TopicPartition, RecordAtOffset]:
        """Return the first record at or after each offset, for the leaders that answer in time.

        `offsets` must have an offset for each partition in `ids`. Raises ClientError for a failure that
        a retry would not fix.
        """
        queries = {
            (topic_id, partition): OffsetQuery(
                topic_id=topic_id,
                partition=partition,
                spec=OFFSET_SPEC_RECORD,
                offset=offsets[topic_partition],
            )
            for topic_partition, (topic_id, partition) in ids.items()
        }
        answers_by_id = await self._calls.each(queries, _list_offsets_at_leader, timeout_ms)
        return {
            topic_partition: _to_record_at_offset(answers_by_id[partition_id])
            for topic_partition, partition_id in ids.items()
            if partition_id in answers_by_id
        }


async def _list_offsets_at_leader(
    leader: NodeConnection, queries: Sequence[OffsetQuery], timeout_ms: float
) -> Sequence[OffsetAnswer]:
    response = await leader.unary(
        ListOffsetsRequest(queries=queries), ListOffsetsResponse, timeout_ms
    )
    return response.answers


def _to_offset_at_time(answer: OffsetAnswer) -> OffsetAtTime:
    timestamp_ms = answer.timestamp_ms if answer.HasField("timestamp_ms") else None
    return OffsetAtTime(answer.offset, timestamp_ms)


def _to_record_at_offset(answer: OffsetAnswer) -> RecordAtOffset:
    timestamp_ms = answer.timestamp_ms if answer.HasField("timestamp_ms") else None
    return RecordAtOffset(
        answer.offset,
        timestamp_ms,
        answer.log_start_offset,
        answer.high_watermark,
        answer.held_by_transaction,
        answer.has_holes,
        answer.held_at if answer.HasField("held_at") else None,
    )
