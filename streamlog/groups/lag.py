"""Measures the lag of consumer groups by asking the leaders of their partitions.

A group at the end of a partition costs the leader only a comparison. A group that is behind costs
at most the read of one batch. If a leader does not answer in time, the lag of its partitions stays
unknown until the next round.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from replication.errors import ReplicationError
from replication.intervals import gather_bounded
from replication.ports import CallFailed
from replication.types import NodeId
from streamlog.groups.survey import GroupPosition
from streamlog.model.errors import StreamlogError
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.v1 import log_service_pb2 as log

QUERIES_AT_ONCE: Final = 100
"""The queries per call, which keep a leader's event loop busy for a few milliseconds at most."""
POSITIONS_AT_ONCE: Final = 1_000
"""The number of positions to process before yielding to the event loop."""
NODES_AT_ONCE: Final = 8

Place = tuple[int, int, int]
"""A topic id, a partition number and an offset."""


class Unread(NamedTuple):
    """The part of a partition that a consumer group has not read yet."""

    records: int
    """Offsets from the oldest unread record to the committed end."""
    timestamp_ms: int | None
    """The timestamp of the oldest unread record, or None if there is none."""


class GroupLagReader:
    """Measures lag by asking partition leaders, including this node, what follows committed offsets."""

    def __init__(self, calls: LeaderCalls) -> None:
        self._calls = calls

    async def read(self, positions: Iterable[GroupPosition]) -> dict[Place, Unread]:
        """Return the unread backlog after each position. Positions without an answer are omitted."""
        by_node: dict[NodeId, list[Place]] = {}
        asked: dict[Place, None] = {}
        for count, position in enumerate(positions, start=1):
            if count % POSITIONS_AT_ONCE == 0:
                await asyncio.sleep(0)
            place = (*position.partition, position.offset)
            if place not in asked:
                asked[place] = None
                leader = self._calls.leader_of(position.partition)
                if leader is not None:
                    by_node.setdefault(leader, []).append(place)
        found: dict[Place, Unread] = {}
        await gather_bounded(
            [partial(self._ask, node_id, places, found) for node_id, places in by_node.items()],
            NODES_AT_ONCE,
        )
        return found

    async def _ask(
        self, node_id: NodeId, places: Sequence[Place], found: dict[Place, Unread]
    ) -> None:
        for first in range(0, len(places), QUERIES_AT_ONCE):
            some = places[first : first + QUERIES_AT_ONCE]
            request = log.ListOffsetsRequest(
                queries=[
                    log.OffsetQuery(
                        topic_id=topic_id,
                        partition=number,
                        spec=log.OFFSET_SPEC_RECORD,
                        offset=offset,
                    )
                    for topic_id, number, offset in some
                ]
            )
            try:
                response = await self._calls.list_offsets(node_id, request)
            except (CallFailed, StreamlogError, ReplicationError, OSError):
                return
            for place, answer in zip(some, response.answers, strict=False):
                if not answer.HasField("error"):
                    found[place] = _unread(answer)
            await asyncio.sleep(0)


def _unread(answer: log.OffsetAnswer) -> Unread:
    if not answer.HasField("timestamp_ms"):
        return Unread(0, None)
    return Unread(max(0, answer.high_watermark - answer.offset), answer.timestamp_ms)
