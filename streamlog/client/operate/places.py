"""Resolves positions to offsets, and plans the reset of a consumer group to them."""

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
"""How long `bounds_before_open_transactions` waits for a leader, before it leaves that partition's bounds as they are."""

Offsets = dict[tuple[str, int], int]
Bounds = Mapping[tuple[str, int], tuple[int, int]]
"""The start and the exclusive end of each partition."""


async def fetch_partition_bounds(admin: Admin, pairs: Sequence[tuple[str, int]]) -> Bounds:
    """Look up the start and end offsets of partitions. Raises ClientError or ValueError."""
    starts = await admin.list_offsets(pairs, "earliest")
    ends = await admin.list_offsets(pairs, "latest")
    return {pair: (start.offset, ends[pair].offset) for pair, start in starts.items()}


async def bounds_before_open_transactions(admin: Admin, bounds: Bounds) -> Bounds:
    """Lower each partition's end offset to the start of its oldest open transaction, if it has one.

    A consumer that read further would wait for the transaction to end. `bounds` has each partition's
    start and end offsets. Raises ClientError.
    """
    ends = {TopicPartition(*pair): end for pair, (_, end) in bounds.items()}
    found = await admin._look_up_records(ends, LOOKUP_TIMEOUT_MS)  # noqa: SLF001 - a part of the client
    readable = dict(bounds)
    for pair, at in found.items():
        if at.held_at is not None:
            readable[pair] = bounds[pair][0], clamp_offset(at.held_at, bounds[pair])
    return readable


async def resolve_position_to_offsets(
    admin: Admin, consumer: Callable[[], Consumer], place: PositionSpec, bounds: Bounds
) -> Offsets:
    """Convert a position (start, end, a time, the last N records or an offset) to partition offsets.

    `bounds` has the partitions with their start and end offsets. An explicit offset is returned even if
    it is outside them. Raises ClientError.
    """
    match place.kind:
        case "start":
            return {pair: start for pair, (start, _) in bounds.items()}
        case "end":
            return {pair: end for pair, (_, end) in bounds.items()}
        case "time":
            found = await admin.list_offsets(list(bounds), place.number)
            # Ignore records that arrived after the ends were looked up.
            return {pair: clamp_offset(at.offset, bounds[pair]) for pair, at in found.items()}
        case "last":
            from streamlog.client.consume.last_records import find_last_records_start

            parts = {TopicPartition(*pair): each for pair, each in bounds.items()}
            async with consumer() as reader:
                last = await find_last_records_start(reader, parts, place.number)
            return {(topic, partition): at for (topic, partition), at in last.items()}
        case "offset":
            return dict.fromkeys(bounds, place.number)


def describe_out_of_range(wanted: Offsets, bounds: Bounds) -> list[str]:
    """Describe each offset that is outside its partition."""
    return [
        f"{wanted[topic, partition]} of {topic}/{partition} (it has {start} to {end})"
        for (topic, partition), (start, end) in bounds.items()
        if not start <= wanted[topic, partition] <= end
    ]


def plan_offset_reset(
    known: Iterable[GroupPartitionLag], bounds: Bounds, wanted: Offsets
) -> list[dict[str, Any]]:
    """Plan the reset of a consumer group: return each partition's committed and new offsets as a row.

    The new offset is the `wanted` one, clipped to the partition's start and end.
    """
    committed = committed_offsets(known)
    owners = {(each.topic, each.partition): each.member_id or None for each in known}
    rows = []
    for pair, at in wanted.items():
        offset = committed.get(pair)
        new_offset = clamp_offset(at, bounds[pair])
        rows.append(
            {
                "topic": pair[0],
                "partition": pair[1],
                "member": owners.get(pair),
                "offset": offset,
                "new_offset": new_offset,
                "change": None if offset is None else new_offset - offset,
                "start": bounds[pair][0],
                "end": bounds[pair][1],
            }
        )
    return rows


def committed_offsets(known: Iterable[GroupPartitionLag]) -> Offsets:
    """Return the committed offsets of the partitions that have one."""
    return {
        (each.topic, each.partition): each.committed.offset
        for each in known
        if each.committed is not None
    }
