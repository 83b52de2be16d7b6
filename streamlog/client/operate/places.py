"""Converts positions such as "start", a time or the last N records to partition offsets.

It also plans the reset of a consumer group's committed offsets to such offsets.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from streamlog.client.operate.admin import Admin
from streamlog.client.operate.group_views import GroupPartitionLag
from streamlog.client.records import TopicPartition
from streamlog.model.position_specs import PositionSpec, clamp_offset

if TYPE_CHECKING:
    from streamlog.client.consume.consumer import Consumer

LOOKUP_TIMEOUT_MS: Final = 2_000
"""How long to wait for a leader to report where its oldest open transaction begins.

After that, `bounds_before_open_transactions` leaves the partition's end offset unchanged.
"""

Offsets = dict[tuple[str, int], int]
Bounds = Mapping[tuple[str, int], tuple[int, int]]
"""The start offset and the exclusive end offset of each (topic, partition) pair."""


async def fetch_partition_bounds(admin: Admin, partitions: Sequence[tuple[str, int]]) -> Bounds:
    """Look up the start and end offsets of partitions. Raises ClientError or ValueError."""
    starts = await admin.list_offsets(partitions, "earliest")
    ends = await admin.list_offsets(partitions, "latest")
    return {
        topic_partition: (start.offset, ends[topic_partition].offset)
        for topic_partition, start in starts.items()
    }


async def bounds_before_open_transactions(admin: Admin, bounds: Bounds) -> Bounds:
    """Lower each partition's end offset to the start of its oldest open transaction, if it has one.

    A consumer that read further would wait for the transaction to end. `bounds` has each partition's
    start and end offsets. Raises ClientError.
    """
    ends = {TopicPartition(*topic_partition): end for topic_partition, (_, end) in bounds.items()}
    records_by_partition = await admin._look_up_records(ends, LOOKUP_TIMEOUT_MS)  # noqa: SLF001 - a part of the client
    readable_bounds = dict(bounds)
    for topic_partition, record in records_by_partition.items():
        if record.held_at is not None:
            readable_bounds[topic_partition] = (
                bounds[topic_partition][0],
                clamp_offset(record.held_at, bounds[topic_partition]),
            )
    return readable_bounds


async def resolve_position_to_offsets(
    admin: Admin, consumer: Callable[[], Consumer], place: PositionSpec, bounds: Bounds
) -> Offsets:
    """Convert a position (start, end, a time, the last N records or an offset) to partition offsets.

    `bounds` has the partitions with their start and end offsets. An explicit offset is returned even if
    it is outside them. Raises ClientError.
    """
    match place.kind:
        case "start":
            return {topic_partition: start for topic_partition, (start, _) in bounds.items()}
        case "end":
            return {topic_partition: end for topic_partition, (_, end) in bounds.items()}
        case "time":
            lookup_results = await admin.list_offsets(list(bounds), place.number)
            # Ignore records that arrived after the ends were looked up.
            return {
                topic_partition: clamp_offset(lookup_result.offset, bounds[topic_partition])
                for topic_partition, lookup_result in lookup_results.items()
            }
        case "last":
            from streamlog.client.consume.last_records import find_last_records_start

            bounds_by_partition = {
                TopicPartition(*topic_partition): partition_bounds
                for topic_partition, partition_bounds in bounds.items()
            }
            async with consumer() as reader:
                start_offsets = await find_last_records_start(
                    reader, bounds_by_partition, place.number
                )
            return {
                (topic, partition): offset for (topic, partition), offset in start_offsets.items()
            }
        case "offset":
            return dict.fromkeys(bounds, place.number)


def describe_out_of_range(wanted: Offsets, bounds: Bounds) -> list[str]:
    """Return a phrase for each offset in `wanted` that is outside its partition's start and end."""
    return [
        f"{wanted[topic, partition]} of {topic}/{partition} (it has {start} to {end})"
        for (topic, partition), (start, end) in bounds.items()
        if not start <= wanted[topic, partition] <= end
    ]


def plan_offset_reset(
    known: Iterable[GroupPartitionLag], bounds: Bounds, wanted: Offsets
) -> list[dict[str, Any]]:
    """Plan the reset of a consumer group's offsets, and return one dict per partition.

    Each dict has the partition, its owner, its committed offset, its new offset, the difference, and
    the partition's start and end offsets. `known` has the group's current state. The new offset is the
    one in `wanted`, clipped to the partition's start and end.
    """
    partition_lags = list(known)
    current_offsets = committed_offsets(partition_lags)
    owners = {
        (partition_lag.topic, partition_lag.partition): partition_lag.member_id or None
        for partition_lag in partition_lags
    }
    planned_resets = []
    for topic_partition, requested_offset in wanted.items():
        committed_offset = current_offsets.get(topic_partition)
        new_offset = clamp_offset(requested_offset, bounds[topic_partition])
        planned_resets.append(
            {
                "topic": topic_partition[0],
                "partition": topic_partition[1],
                "member": owners.get(topic_partition),
                "offset": committed_offset,
                "new_offset": new_offset,
                "change": None if committed_offset is None else new_offset - committed_offset,
                "start": bounds[topic_partition][0],
                "end": bounds[topic_partition][1],
            }
        )
    return planned_resets


def committed_offsets(known: Iterable[GroupPartitionLag]) -> Offsets:
    """Return the committed offsets of the partitions that have one."""
    return {
        (partition_lag.topic, partition_lag.partition): partition_lag.committed.offset
        for partition_lag in known
        if partition_lag.committed is not None
    }
