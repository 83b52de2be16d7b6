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
from streamlog.groups.survey import GroupCommittedOffset
from streamlog.model.errors import StreamlogError
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.v1 import log_service_pb2 as log

QUERIES_PER_CALL: Final = 100
"""The most offset queries in one call to a partition leader, when measuring consumer lag.

This many keep the leader's event loop busy for a few milliseconds at most.
"""
POSITIONS_PER_YIELD: Final = 1_000
"""The number of committed offsets to process before yielding to the event loop."""
CONCURRENT_NODES_MAX: Final = 8

PartitionOffsetKey = tuple[int, int, int]
"""A topic id, a partition number and an offset."""


class UnreadBacklog(NamedTuple):
    """The part of a partition that a consumer group has not read yet."""

    records: int
    """The consumer lag in offsets, from the oldest unread record to the partition's high watermark."""
    timestamp_ms: int | None
    """The timestamp of the oldest unread record, or None if there is none."""


class GroupLagReader:
    """Measures consumer lag, by asking each partition's leader what lies beyond a committed offset."""

    def __init__(self, calls: PartitionLeaderCalls) -> None:
        self._calls = calls

    async def read(
        self, positions: Iterable[GroupCommittedOffset]
    ) -> dict[PartitionOffsetKey, UnreadBacklog]:
        """Return the unread backlog after each committed offset, by (topic id, partition, offset).

        An offset is left out if its partition's leader does not answer.
        """
        keys_by_leader: dict[NodeId, list[PartitionOffsetKey]] = {}
        seen_keys: dict[PartitionOffsetKey, None] = {}
        for visited_count, committed_offset in enumerate(positions, start=1):
            if visited_count % POSITIONS_PER_YIELD == 0:
                await asyncio.sleep(0)
            offset_key = (*committed_offset.partition, committed_offset.offset)
            if offset_key not in seen_keys:
                seen_keys[offset_key] = None
                leader = self._calls.leader_of(committed_offset.partition)
                if leader is not None:
                    keys_by_leader.setdefault(leader, []).append(offset_key)
        backlogs_by_key: dict[PartitionOffsetKey, UnreadBacklog] = {}
        await gather_bounded(
            [
                partial(self._query_leader, node_id, offset_keys, backlogs_by_key)
                for node_id, offset_keys in keys_by_leader.items()
            ],
            CONCURRENT_NODES_MAX,
        )
        return backlogs_by_key

    async def _query_leader(
        self,
        node_id: NodeId,
        offset_keys: Sequence[PartitionOffsetKey],
        backlogs_by_key: dict[PartitionOffsetKey, UnreadBacklog],
    ) -> None:
        for chunk_start in range(0, len(offset_keys), QUERIES_PER_CALL):
            chunk_keys = offset_keys[chunk_start : chunk_start + QUERIES_PER_CALL]
            request = log.ListOffsetsRequest(
                queries=[
                    log.OffsetQuery(
                        topic_id=topic_id,
                        partition=partition_number,
                        spec=log.OFFSET_SPEC_RECORD,
                        offset=offset,
                    )
                    for topic_id, partition_number, offset in chunk_keys
                ]
            )
            try:
                response = await self._calls.list_offsets(node_id, request)
            except (CallFailed, StreamlogError, ReplicationError, OSError):
                return
            for offset_key, answer in zip(chunk_keys, response.answers, strict=False):
                if not answer.HasField("error"):
                    backlogs_by_key[offset_key] = _backlog_from_offset_answer(answer)
            await asyncio.sleep(0)


def _backlog_from_offset_answer(answer: log.OffsetAnswer) -> UnreadBacklog:
    if not answer.HasField("timestamp_ms"):
        return UnreadBacklog(0, None)
    return UnreadBacklog(max(0, answer.high_watermark - answer.offset), answer.timestamp_ms)
