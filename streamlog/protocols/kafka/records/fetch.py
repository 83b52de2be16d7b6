"""Serves Fetch, which returns committed batches at once or when enough have arrived.

A reader of committed records gets aborted batches without their records, so its list of aborted
transactions is always empty.

Fetch sessions are not supported. Control entries are left out, and the reported bounds are those of
the records. So a consumer that has read everything is at the high watermark.

Invariants:
- Only the first batch of a response may exceed the `max_bytes` of the request or its partition.
- The batches of a partition in one response do not overlap.
- A waiting request holds no records, and runs no code while its partitions are idle.
- A partition that waits for the object store counts as idle, so it delays no other.
- A follower reports a high watermark at least as high as the leader's when the request arrived.
- A request that is over a quota gets no records, but the true bounds and errors of its partitions.
- The permission to read is checked when the response is built.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from replication.errors import ReplicationError
from replication.types import Offset
from streamlog.model.batch import KAFKA_FORMAT_VERSION, VERSION_AT, read_place
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import Partition
from streamlog.partitions.watermarks import Follower
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from streamlog.protocols.kafka.records.batches import served_run, with_visible_end
from streamlog.protocols.kafka.records.leaders import code_for_reader, find_readable_topic
from streamlog.protocols.kafka.topic_ids import topic_of
from streamlog.protocols.native.log.fetch import (
    MAX_WAIT_MS_MAX,
    RESPONSE_BYTES_DEFAULT,
    RESPONSE_BYTES_MAX,
)

TOPIC_IDS_SINCE: Final = 13
PARTITIONS_PER_TURN: Final = 256
BATCHES_PER_TURN: Final = 512
TURN_BYTES: Final = 64 * 1024
"""A request yields to the event loop after reading this many bytes.

It also yields after PARTITIONS_PER_TURN partitions, and after BATCHES_PER_TURN batches.
"""


@dataclass(slots=True, eq=False)
class _Cursor:
    """The read position and results of one partition in a request."""

    topic: FetchTopic
    wanted: FetchPartition
    name: str = ""
    partition: Partition | None = None
    follower: Follower | None = None
    redirect: int | None = None
    error: Exception | None = None
    data_start: int = -1
    offset: int = 0
    """The next offset to read."""
    size_bytes: int = 0
    records: int = 0
    chunks: list[bytes] = field(default_factory=list, repr=False)


async def fetch(parts: Parts, request: Request[FetchRequest]) -> FetchResponse:
    """Read the partitions, each of which succeeds or fails independently."""
    if request.body.session_epoch > 0:
        return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    poll = _Poll(parts, request)
    await poll.run(min(request.body.max_wait_ms, MAX_WAIT_MS_MAX))
    if poll.has_dropped:
        poll = _Poll(parts, request)
        await poll.run(0)
    return poll.response()


class _Poll:
    """Reads the partitions of one Fetch request, and waits until there is enough to return."""

    def __init__(self, parts: Parts, request: Request[FetchRequest]) -> None:
        self._parts, self._call, body = parts, request.call, request.body
        self._rack, self._redirects = body.rack_id, request.redirects
        self._uncommitted = not body.isolation_level
        self._by_id = request.version >= TOPIC_IDS_SINCE
        self._topics = [
            (topic, [_Cursor(topic, wanted) for wanted in topic.partitions])
            for topic in body.topics
        ]
        self._due = {cursor: None for _, cursors in self._topics for cursor in cursors}
        self._watched: dict[Partition, _Cursor] = {}
        self._changed = asyncio.Event()
        self._room_bytes = min(body.max_bytes, RESPONSE_BYTES_MAX)
        self._is_over_quota = request.record_bytes_max == 0
        if request.record_bytes_max:
            self._room_bytes = min(self._room_bytes, request.record_bytes_max)
        self._min_bytes = 0 if self._is_over_quota else body.min_bytes
        """The bytes to wait for. An error, a redirect or a batch that does not fit sets it to 0."""
        self._size_bytes = self._turn_bytes = 0
        self.has_dropped = False
        """Whether records were counted and then discarded, because they were too few to return."""

    async def run(self, wait_ms: int) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + wait_ms / 1_000
        try:
            if self._rack:
                await self._follow()
            while self._due:
                due, self._due = self._due, {}
                self._changed.clear()
                for count, cursor in enumerate(due, start=1):
                    try:
                        await self._advance(cursor)
                    except (StreamlogError, ReplicationError) as error:
                        cursor.error, self._min_bytes = error, 0
                    if count % PARTITIONS_PER_TURN == 0:
                        await asyncio.sleep(0)
                if self._size_bytes >= self._min_bytes or loop.time() >= deadline_s:
                    return
                self.has_dropped = self._size_bytes > 0
                for cursor in due:
                    cursor.chunks.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline_s):
                        await self._changed.wait()
        finally:
            for partition in self._watched:
                partition.unwatch(self._wake)

    def _wake(self, partition: Partition) -> None:
        self._due[self._watched[partition]] = None
        self._changed.set()

    def _name_of(self, topic: FetchTopic) -> str:
        if not self._by_id:
            return topic.topic
        if (found := topic_of(self._parts.cluster.view, topic.topic_id)) is None:
            raise StreamlogError(
                Reason.UNKNOWN_TOPIC, f"no topic has the id {topic.topic_id.hex()}"
            )
        return found.name

    def _topic_id(self, cursor: _Cursor) -> int:
        cursor.name = self._name_of(cursor.topic)
        return find_readable_topic(self._parts, self._call, cursor.name).topic_id

    async def _follow(self) -> None:
        """Find the partitions to serve as a follower, and wait for their leaders' high watermarks."""
        data = self._parts.data
        asked: dict[asyncio.Future[None], None] = {}
        for count, cursor in enumerate(self._due, start=1):
            with suppress(StreamlogError):  # `_advance` raises the same error again.
                partition = data.partitions.find(self._topic_id(cursor), cursor.wanted.partition)
                if followed := data.racks.follow(partition, self._rack):
                    cursor.follower, confirmed = followed
                    asked[confirmed] = None
            if count % PARTITIONS_PER_TURN == 0:
                await asyncio.sleep(0)
        for confirmed in asked:
            await asyncio.shield(confirmed)

    def _is_redirected(self, partition: Partition, cursor: _Cursor) -> bool:
        """Redirect the consumer to a replica in its rack, and return whether it was redirected.

        This happens only if nothing was read yet. The response is then sent without waiting.
        """
        if not self._rack or cursor.size_bytes or self.has_dropped:
            return False
        racks, listener = self._parts.data.racks, self._call.listener
        if node := racks.redirect(partition, cursor.offset, self._rack, listener, self._redirects):
            cursor.redirect, self._min_bytes = node.node_id, 0
        return node is not None

    async def _advance(self, cursor: _Cursor) -> None:
        """Read as much of one partition as is available and fits."""
        wanted, follower, data = cursor.wanted, cursor.follower, self._parts.data
        if (partition := cursor.partition) is None:
            if follower:
                partition = follower.partition
            else:
                partition = data.partitions.find_leader(self._topic_id(cursor), wanted.partition)
            cursor.partition, cursor.offset = partition, wanted.fetch_offset
            self._watched[partition] = cursor
            partition.watch(self._wake)
        while True:
            self._check_served(partition, cursor)
            cursor.data_start = await partition.data_start()
            if cursor.data_start <= cursor.offset < partition.start:
                cursor.offset = partition.start
            has_more = (
                partition.has_more(Offset(cursor.offset), uncommitted=self._uncommitted)
                and cursor.offset < partition.data_end
            )
            if self._is_redirected(partition, cursor) or not has_more or self._is_over_quota:
                return
            room = min(self._room_bytes, wanted.partition_max_bytes - cursor.size_bytes)
            # Stop once half of the room is used, because reading a batch that does not fit is wasted.
            is_full = self._size_bytes and room <= cursor.size_bytes
            if (
                not is_full
                and partition.log.orders
                and partition.waits_for_store(Offset(cursor.offset))
            ):
                return
            if is_full or not await self._take(
                cursor, await self._read(partition, cursor, room), room
            ):
                self._min_bytes = 0
                return
            if self._turn_bytes >= TURN_BYTES:
                self._turn_bytes = 0
                await asyncio.sleep(0)

    def _check_served(self, partition: Partition, cursor: _Cursor) -> None:
        """Raise an error unless this node may still serve the partition, as its leader or a follower."""
        data, follower = self._parts.data, cursor.follower
        offset = max(cursor.offset, partition.start)
        if not (data.racks.serves(follower, offset, self._rack) if follower else partition.leads):
            raise data.partitions.not_leading(partition)

    async def _read(self, partition: Partition, cursor: _Cursor, room: int) -> bytes:
        """Return frames from the cursor on. The first one is in Kafka's format or a control batch."""
        data, offset = self._parts.data, Offset(cursor.offset)
        limit = max(1, min(room, RESPONSE_BYTES_DEFAULT))
        user = self._call.principal.user
        await data.fetch_budget.take(limit, user)
        try:
            if (
                stored := partition.read_nowait(offset, limit, uncommitted=self._uncommitted)
            ) is None:
                if partition.waits_for_store(offset):  # It left the cache during the wait for room.
                    return b""
                self._parts.counters.disk_fetches += 1
                stored = await partition.read(offset, limit, uncommitted=self._uncommitted)
            self._turn_bytes += len(stored)
            if stored and stored[VERSION_AT] == KAFKA_FORMAT_VERSION:
                return stored
            frames = await data.conversions.frames_in(KAFKA_FORMAT_VERSION, stored, offset, limit)
            return b"".join(frames)
        finally:
            data.fetch_budget.give(limit, user)

    async def _take(self, cursor: _Cursor, frames: bytes, room: int) -> bool:
        """Add the frames that fit to the response, and return whether there may be room for more.

        This stops before a native batch, which the next read converts.
        """
        if cursor.size_bytes and frames and read_place(frames, 0)[1] < cursor.offset:
            return False  # The cleaner has just merged this batch with some that were taken.
        at = 0
        while True:
            run = served_run(
                frames, at, room, takes_first=not self._size_bytes, frames_max=BATCHES_PER_TURN
            )
            if size_bytes := len(run.batches):
                cursor.chunks.append(run.batches)
            cursor.records += run.records
            cursor.size_bytes += size_bytes
            self._size_bytes += size_bytes
            # A batch that was left out counts too, to bound the work.
            self._room_bytes -= size_bytes + run.left_out_bytes
            if run.frames:
                cursor.offset = run.end_offset
            if run.frames < BATCHES_PER_TURN:
                return bool(frames) and not run.left_out_bytes
            at, room = run.position, room - size_bytes
            await asyncio.sleep(0)

    def response(self) -> FetchResponse:
        if self._rack and any(cursor.error for _, cursors in self._topics for cursor in cursors):
            self._redirects.refusals += 1
        return FetchResponse(
            responses=[
                FetchableTopicResponse(
                    topic.topic, topic.topic_id, list(map(self._answer, cursors))
                )
                for topic, cursors in self._topics
            ]
        )

    def _answer(self, cursor: _Cursor) -> PartitionData:
        answer = PartitionData(cursor.wanted.partition, high_watermark=-1, records=b"")
        try:
            if cursor.partition is not None:
                self._call.permit.require(cursor.name)
                answer.aborted_transactions = None if self._uncommitted else ()
            if cursor.error is not None and not cursor.chunks:  # Else the next request gets it.
                if cursor.follower and isinstance(cursor.error, ReplicationError):
                    raise self._parts.data.partitions.not_leading(cursor.follower.partition)
                raise cursor.error
            assert cursor.partition is not None
            # A native member may have committed an offset behind a control entry.
            position = min(cursor.wanted.fetch_offset, cursor.partition.readable_end)
            answer.high_watermark = max(cursor.partition.data_end, position)
            held_at = cursor.partition.held_at
        except (StreamlogError, ReplicationError) as error:
            answer.error_code = code_for_reader(
                self._parts, "Kafka/Fetch", error, by_id=self._by_id
            )
            if self._rack and answer.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
                answer.preferred_read_replica = self._leader_hint(cursor)
            return answer
        if cursor.follower:
            position = min(cursor.wanted.fetch_offset, cursor.follower.end)
            answer.high_watermark = max(answer.high_watermark, cursor.follower.data_end, position)
        answer.preferred_read_replica = cursor.redirect or -1
        answer.log_start_offset = cursor.data_start
        answer.last_stable_offset = answer.high_watermark
        if held_at is not None:
            answer.last_stable_offset = min(answer.high_watermark, held_at)
        if cursor.chunks:
            if not self._uncommitted:
                cursor.chunks[-1] = with_visible_end(cursor.chunks[-1])
            answer.records = b"".join(cursor.chunks)
            counters = self._parts.counters.topic(cursor.partition.topic_id)
            counters.fetched(cursor.records, cursor.size_bytes, as_follower=bool(cursor.follower))
        return answer

    def _leader_hint(self, cursor: _Cursor) -> int:
        """Return the leader's id in every second refusal, and -1 in the others.

        franz-go before 1.22.4 leaves a follower only if another node is named. librdkafka refreshes
        its metadata only if none is.
        """
        view = self._parts.cluster.view
        topic = view.topic(cursor.name)
        placed = view.partition(topic.topic_id, cursor.wanted.partition) if topic else None
        if placed is None or self._redirects.refusals % 2:
            return -1
        known = self._parts.raft.leader_of(placed.group_id)
        return known.node_id if known else -1
