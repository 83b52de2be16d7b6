"""Lets a follower that serves readers poll its leader's position, on one stream per leader node.

Replication does not show a follower that it is behind, because heartbeats can continue while
entries do not arrive. A response lists only the partitions that changed since the previous one, so
idle partitions cost nothing.

Invariants:
- A follower serves only while its log ends in the term in which the leader answered. Its log is
  then a prefix of the leader's, even after a forced recovery.
- A follower that has missed a cleaning order does not serve the range that the order requires to be
  compacted. It could have values there whose tombstones the other replicas have removed.
- Positions that were learned on a stream are discarded when the stream ends.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from google.protobuf.message import DecodeError

from replication.ports import CallFailed, Channel, ClientStream, ServerStream
from streamlog.cluster.calls import decoded
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.partitions.partition import Partition
from streamlog.partitions.partitions import Partitions

SERVICE: Final = "streamlog.cluster.v1.WatermarkService"
INTERVAL_S: Final = 0.5
"""The interval between polls while no reader is waiting for one."""
LAG_S_MAX: Final = 2.0
"""The time limit for a response, and for the follower to reach the position that it reported."""
LINGER_S: Final = 300.0
"""How long a stream outlives its readers. Kafka's readers come and go with each request."""


async def serve_watermarks(partitions: Partitions, stream: ServerStream) -> None:
    """Serve the leader's end of a watermark stream."""
    watched: dict[Partition, None] = {}
    changed: dict[Partition, None] = {}

    def note(partition: Partition) -> None:
        changed[partition] = None

    try:
        while (data := await stream.receive()) is not None:
            answer = pb.WatermarksResponse()
            for wanted in decoded(pb.WatermarksRequest, data).partitions:
                try:
                    partition = partitions.find(wanted.topic_id, wanted.partition)
                except StreamlogError:
                    answer.watermarks.add(topic_id=wanted.topic_id, partition=wanted.partition)
                else:
                    watched[partition] = changed[partition] = None
                    partition.watch(note)
            for partition in changed:
                mark = answer.watermarks.add(
                    topic_id=partition.topic_id, partition=partition.number
                )
                if partition.leads and partition.group.established:
                    mark.term, mark.start = partition.group.term, partition.start
                    mark.end, mark.data_end = partition.readable_end, partition.data_end
                    mark.required_below = partition.required_below
                else:
                    del watched[partition]
                    partition.unwatch(note)
            changed.clear()
            await stream.send(answer.SerializeToString())
    finally:
        for partition in watched:
            partition.unwatch(note)


class Follower:
    """A local follower during one term, with the bounds that its leader last reported."""

    def __init__(self, partition: Partition) -> None:
        self.partition = partition
        self.term = partition.group.term
        self.start = self.end = self.data_end = self.required_below = 0
        self._is_closed = False
        self._due_end, self._due_s = 0, 0.0

    def serves(self, offset: int) -> bool:
        """Return whether a reader at this offset may be served here.

        Otherwise it must go to the leader, which alone decides what is out of range.
        """
        partition, group = self.partition, self.partition.group
        return (
            not (self._is_closed or partition.removed or group.leader is None)
            and not (group.installing or partition.log.needs_install)
            and self.term == group.term == partition.log.end.term
            and self.start <= offset <= max(self.end, partition.readable_end)
            and (offset >= self.required_below or partition.required_below >= self.required_below)
            and not self.lags()
        )

    def lags(self) -> bool:
        """Return whether the follower still lacks records that the leader reported LAG_S_MAX ago."""
        now_s = asyncio.get_running_loop().time()
        if self.partition.readable_end >= self._due_end:
            self._due_end, self._due_s = self.end, now_s + LAG_S_MAX
        return now_s >= self._due_s

    def close(self) -> None:
        """Stop serving, and send the readers back to the leader."""
        self._is_closed = True
        self.partition.notify()


class WatermarkStream:
    """Polls one node for the watermarks of the partitions that local followers serve."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._followers: dict[tuple[int, int], Follower] = {}
        self._behind: dict[Follower, None] = {}
        self._request = pb.WatermarksRequest()
        self._answered: asyncio.Future[None] = self._loop.create_future()
        """Completes when the next request, which is not sent yet, has been answered."""
        self._wanted = asyncio.Event()
        self._used_s = self._loop.time()
        self.is_closed = False

    def follow(self, partition: Partition) -> tuple[Follower, asyncio.Future[None]]:
        """Return the partition's follower, and a future that is shared with other callers.

        When the future is done, the follower is closed or has bounds that the leader had after this
        call.
        """
        key = partition.topic_id, partition.number
        follower = self._followers.get(key)
        if not follower or (follower.partition, follower.term) != (partition, partition.group.term):
            follower = self._followers[key] = Follower(partition)
            self._request.partitions.add(topic_id=key[0], partition=key[1])
        self._used_s = self._loop.time()
        self._wanted.set()
        return follower, self._answered

    async def run(self, channel: Channel) -> None:
        """Poll until the node stops answering or the stream has no more readers."""
        try:
            with suppress(CallFailed, DecodeError, TimeoutError):
                stream = channel.stream(f"/{SERVICE}/Watermarks")
                while self._is_used() and await self._ask(stream):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(INTERVAL_S):
                            await self._wanted.wait()
        finally:
            self.is_closed = True
            while self._followers:
                self._followers.popitem()[1].close()
            self._answered.set_result(None)
            await channel.close()

    def _is_used(self) -> bool:
        if self._loop.time() < self._used_s + LINGER_S:
            return True
        self._used_s = self._loop.time()
        return any(each.partition.is_watched for each in self._followers.values())

    async def _ask(self, stream: ClientStream) -> bool:
        request, self._request = self._request, pb.WatermarksRequest()
        answered, self._answered = self._answered, self._loop.create_future()
        self._wanted.clear()
        try:
            async with asyncio.timeout(LAG_S_MAX):
                await stream.send(request.SerializeToString())
                data = await stream.receive()
            if data is not None:
                self._take(pb.WatermarksResponse.FromString(data))
            return data is not None
        finally:
            answered.set_result(None)

    def _take(self, answer: pb.WatermarksResponse) -> None:
        for mark in answer.watermarks:
            if (follower := self._followers.get(key := (mark.topic_id, mark.partition))) is None:
                continue
            if mark.term == follower.term:
                follower.start, follower.end = mark.start, mark.end
                follower.data_end, follower.required_below = mark.data_end, mark.required_below
                self._behind[follower] = None
            else:
                self._followers.pop(key).close()
        behind, self._behind = self._behind, {}
        for follower in behind:
            if follower.lags():
                follower.partition.notify()
            elif follower.partition.readable_end < follower.end:
                self._behind[follower] = None
