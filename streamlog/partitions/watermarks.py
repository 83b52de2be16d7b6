"""Lets a follower that serves consumers poll its leader's start offset and high watermark.

There is one stream per leader node. Replication does not show a follower that it is behind, because
heartbeats can continue while entries do not arrive. A response lists only the partitions that
changed since the previous one, so idle partitions cost nothing.

Invariants:
- A follower serves only while its log ends in the term in which the leader answered. Its log is
  then a prefix of the leader's, even after a forced recovery.
- A follower that has missed a cleaning order does not serve the range that the order requires to be
  compacted. It could have values there whose tombstones the other replicas have removed.
- Offsets that were learned on a stream are discarded when the stream ends.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from google.protobuf.message import DecodeError

from replication.ports import CallFailed, ClientStream, NetworkChannel, ServerStream
from streamlog.cluster.calls import decode_request
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions

SERVICE: Final = "streamlog.cluster.v1.WatermarkService"
INTERVAL_S: Final = 0.5
"""How often a follower polls its leader's high watermark, unless a reader requests a poll sooner."""
LAG_S_MAX: Final = 2.0
"""How long a follower that serves consumers may take to reach its leader's reported high watermark.

It is also the timeout for the leader's response to a poll.
"""
LINGER_S: Final = 300.0
"""How long a stream that polls high watermarks stays open after its followers' last reader has left.

It stays open because Kafka's readers come and go with each request.
"""


async def serve_watermarks(partitions: LocalPartitions, stream: ServerStream) -> None:
    """Answer another node's polls for the start offsets and high watermarks of partitions led here."""
    watched_partitions: dict[LocalPartition, None] = {}
    changed_partitions: dict[LocalPartition, None] = {}

    def note(partition: LocalPartition) -> None:
        changed_partitions[partition] = None

    try:
        while (data := await stream.receive()) is not None:
            response = pb.WatermarksResponse()
            for requested_partition in decode_request(pb.WatermarksRequest, data).partitions:
                try:
                    partition = partitions.find(
                        requested_partition.topic_id, requested_partition.partition
                    )
                except StreamlogError:
                    response.watermarks.add(
                        topic_id=requested_partition.topic_id,
                        partition=requested_partition.partition,
                    )
                else:
                    watched_partitions[partition] = changed_partitions[partition] = None
                    partition.watch(note)
            for partition in changed_partitions:
                watermark = response.watermarks.add(
                    topic_id=partition.topic_id, partition=partition.number
                )
                if partition.is_leader and partition.group.is_established_leader:
                    watermark.term, watermark.start = partition.group.term, partition.start
                    watermark.end, watermark.data_end = partition.readable_end, partition.data_end
                    watermark.required_below = partition.compaction_required_below
                else:
                    del watched_partitions[partition]
                    partition.unwatch(note)
            changed_partitions.clear()
            await stream.send(response.SerializeToString())
    finally:
        for partition in watched_partitions:
            partition.unwatch(note)


class ServingFollower:
    """A local follower that serves consumers, with the start and end offsets that its leader reported.

    It is valid for one Raft term.
    """

    def __init__(self, partition: LocalPartition) -> None:
        self.partition = partition
        self.term = partition.group.term
        self.start = self.end = self.data_end = self.required_below = 0
        self._is_closed = False
        self._end_to_reach = 0
        self._catch_up_deadline_s = 0.0

    def may_serve(self, offset: int) -> bool:
        """Return whether this follower may serve a consumer at this offset.

        If not, the consumer must go to the leader, because only the leader may report an offset as out
        of range.
        """
        partition = self.partition
        group = self.partition.group
        return (
            not (self._is_closed or partition.removed or group.leader is None)
            and not (group.is_installing or partition.log.needs_install)
            and self.term == group.term == partition.log.end.term
            and self.start <= offset <= max(self.end, partition.readable_end)
            and (
                offset >= self.required_below
                or partition.compaction_required_below >= self.required_below
            )
            and not self.is_lagging()
        )

    def is_lagging(self) -> bool:
        """Return whether this follower has failed to reach its leader's high watermark in LAG_S_MAX."""
        now_s = asyncio.get_running_loop().time()
        if self.partition.readable_end >= self._end_to_reach:
            self._end_to_reach = self.end
            self._catch_up_deadline_s = now_s + LAG_S_MAX
        return now_s >= self._catch_up_deadline_s

    def close(self) -> None:
        """Stop serving, and send the readers back to the leader."""
        self._is_closed = True
        self.partition.notify_watchers()


class WatermarkStream:
    """Polls one other node for the high watermarks of partitions that it leads.

    Local followers need those watermarks to serve consumers.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._followers: dict[tuple[int, int], ServingFollower] = {}
        self._followers_behind: dict[ServingFollower, None] = {}
        self._request = pb.WatermarksRequest()
        self._next_response: asyncio.Future[None] = self._loop.create_future()
        """Completes when the leader has answered the next poll for high watermarks, which is not sent yet."""
        self._poll_requested = asyncio.Event()
        self._last_used_s = self._loop.time()
        self.is_closed = False

    def follow(self, partition: LocalPartition) -> tuple[ServingFollower, asyncio.Future[None]]:
        """Include a partition in the polls. Return its `ServingFollower`, and a future for the next poll.

        When the future is done, the follower either is closed, or knows offsets that the leader had
        after this call. Other callers share the future.
        """
        key = partition.topic_id, partition.number
        follower = self._followers.get(key)
        if not follower or (follower.partition, follower.term) != (partition, partition.group.term):
            follower = self._followers[key] = ServingFollower(partition)
            self._request.partitions.add(topic_id=key[0], partition=key[1])
        self._last_used_s = self._loop.time()
        self._poll_requested.set()
        return follower, self._next_response

    async def run(self, channel: NetworkChannel) -> None:
        """Poll the leaders' node until it stops answering, or no consumer reads from these followers."""
        try:
            with suppress(CallFailed, DecodeError, TimeoutError):
                stream = channel.stream(f"/{SERVICE}/Watermarks")
                while self._has_recent_readers() and await self._poll_leader(stream):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(INTERVAL_S):
                            await self._poll_requested.wait()
        finally:
            self.is_closed = True
            while self._followers:
                self._followers.popitem()[1].close()
            self._next_response.set_result(None)
            await channel.close()

    def _has_recent_readers(self) -> bool:
        if self._loop.time() < self._last_used_s + LINGER_S:
            return True
        self._last_used_s = self._loop.time()
        return any(follower.partition.is_watched for follower in self._followers.values())

    async def _poll_leader(self, stream: ClientStream) -> bool:
        request = self._request
        self._request = pb.WatermarksRequest()
        response_future = self._next_response
        self._next_response = self._loop.create_future()
        self._poll_requested.clear()
        try:
            async with asyncio.timeout(LAG_S_MAX):
                await stream.send(request.SerializeToString())
                data = await stream.receive()
            if data is not None:
                self._apply_response(pb.WatermarksResponse.FromString(data))
            return data is not None
        finally:
            response_future.set_result(None)

    def _apply_response(self, response: pb.WatermarksResponse) -> None:
        for watermark in response.watermarks:
            if (
                follower := self._followers.get(key := (watermark.topic_id, watermark.partition))
            ) is None:
                continue
            if watermark.term == follower.term:
                follower.start, follower.end = watermark.start, watermark.end
                follower.data_end = watermark.data_end
                follower.required_below = watermark.required_below
                self._followers_behind[follower] = None
            else:
                self._followers.pop(key).close()
        followers_behind = self._followers_behind
        self._followers_behind = {}
        for follower in followers_behind:
            if follower.is_lagging():
                follower.partition.notify_watchers()
            elif follower.partition.readable_end < follower.end:
                self._followers_behind[follower] = None
