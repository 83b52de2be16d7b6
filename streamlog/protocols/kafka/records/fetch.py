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
from streamlog.model.batch import KAFKA_FORMAT_VERSION, VERSION_POSITION, read_size_and_offsets
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.watermarks import ServingFollower
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from streamlog.protocols.kafka.records.batches import (
    convert_to_kafka_batches,
    replace_empty_last_batch,
)
from streamlog.protocols.kafka.records.leaders import consumer_error_code, find_readable_topic
from streamlog.protocols.kafka.topic_ids import topic_by_uuid
from streamlog.protocols.native.log.fetch import (
    MAX_WAIT_MS_MAX,
    RESPONSE_BYTES_DEFAULT,
    RESPONSE_BYTES_MAX,
)

TOPIC_IDS_SINCE_VERSION: Final = 13
PARTITIONS_PER_TURN: Final = 256
BATCHES_PER_TURN: Final = 512
BYTES_PER_TURN: Final = 64 * 1024
"""A request yields to the event loop after reading this many bytes.

It also yields after PARTITIONS_PER_TURN partitions, and after BATCHES_PER_TURN batches.
"""


@dataclass(slots=True, eq=False)
class _PartitionCursor:
    """The state of one partition during a Fetch request: its next offset, and its batches or error."""

    topic: FetchTopic
    request: FetchPartition
    topic_name: str = ""
    partition: LocalPartition | None = None
    follower: ServingFollower | None = None
    redirect_node_id: int | None = None
    error: Exception | None = None
    data_start: int = -1
    offset: int = 0
    """The next offset to read."""
    size_bytes: int = 0
    record_count: int = 0
    chunks: list[bytes] = field(default_factory=list, repr=False)


async def fetch(parts: KafkaNodeServices, request: KafkaRequest[FetchRequest]) -> FetchResponse:
    """Handle a Fetch request, waiting up to `max_wait_ms` for records. Partitions fail independently."""
    if request.body.session_epoch > 0:
        return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    poll = _FetchPoll(parts, request)
    await poll.run(min(request.body.max_wait_ms, MAX_WAIT_MS_MAX))
    if poll.has_discarded_partial_read:
        poll = _FetchPoll(parts, request)
        await poll.run(0)
    return poll.response()


class _FetchPoll:
    """Runs one Fetch request: it reads the partitions, and waits for `min_bytes` or the timeout."""

    def __init__(self, parts: KafkaNodeServices, request: KafkaRequest[FetchRequest]) -> None:
        self._node_services = parts
        self._call = request.call
        body = request.body
        self._consumer_rack = body.rack_id
        self._follower_redirects = request.redirects
        self._reads_uncommitted = not body.isolation_level
        self._uses_topic_ids = request.version >= TOPIC_IDS_SINCE_VERSION
        self._topics = [
            (
                topic,
                [
                    _PartitionCursor(topic, partition_request)
                    for partition_request in topic.partitions
                ],
            )
            for topic in body.topics
        ]
        self._cursors_to_read = {cursor: None for _, cursors in self._topics for cursor in cursors}
        self._cursor_by_partition: dict[LocalPartition, _PartitionCursor] = {}
        self._partition_changed_event = asyncio.Event()
        self._remaining_response_bytes = min(body.max_bytes, RESPONSE_BYTES_MAX)
        self._is_over_quota = request.record_bytes_max == 0
        if request.record_bytes_max:
            self._remaining_response_bytes = min(
                self._remaining_response_bytes, request.record_bytes_max
            )
        self._min_bytes = 0 if self._is_over_quota else body.min_bytes
        """How many bytes of records the Fetch request waits for before it responds.

        It becomes 0, which ends the wait, after an error, a redirect or a batch that does not fit.
        """
        self._fetched_bytes = self._bytes_since_yield = 0
        self.has_discarded_partial_read = False
        """Whether batches were read and then dropped from memory, because they were below `min_bytes`.

        The request must then read its partitions again before it responds.
        """

    async def run(self, wait_ms: int) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + wait_ms / 1_000
        try:
            if self._consumer_rack:
                await self._prepare_follower_reads()
            while self._cursors_to_read:
                due_cursors = self._cursors_to_read
                self._cursors_to_read = {}
                self._partition_changed_event.clear()
                for cursor_count, cursor in enumerate(due_cursors, start=1):
                    try:
                        await self._read_partition(cursor)
                    except (StreamlogError, ReplicationError) as error:
                        cursor.error = error
                        self._min_bytes = 0
                    if cursor_count % PARTITIONS_PER_TURN == 0:
                        await asyncio.sleep(0)
                if self._fetched_bytes >= self._min_bytes or loop.time() >= deadline_s:
                    return
                self.has_discarded_partial_read = self._fetched_bytes > 0
                for cursor in due_cursors:
                    cursor.chunks.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline_s):
                        await self._partition_changed_event.wait()
        finally:
            for partition in self._cursor_by_partition:
                partition.unwatch(self._on_partition_changed)

    def _on_partition_changed(self, partition: LocalPartition) -> None:
        self._cursors_to_read[self._cursor_by_partition[partition]] = None
        self._partition_changed_event.set()

    def _topic_name_of(self, topic: FetchTopic) -> str:
        if not self._uses_topic_ids:
            return topic.topic
        if (known_topic := topic_by_uuid(self._node_services.cluster.view, topic.topic_id)) is None:
            raise StreamlogError(
                Reason.UNKNOWN_TOPIC, f"no topic has the id {topic.topic_id.hex()}"
            )
        return known_topic.name

    def _resolve_topic_id(self, cursor: _PartitionCursor) -> int:
        cursor.topic_name = self._topic_name_of(cursor.topic)
        return find_readable_topic(self._node_services, self._call, cursor.topic_name).topic_id

    async def _prepare_follower_reads(self) -> None:
        """Prepare to serve partitions from this node's follower replicas, for a consumer in its rack.

        This waits until each such partition's leader has reported its current high watermark.
        """
        data_plane = self._node_services.data
        watermark_poll_futures: dict[asyncio.Future[None], None] = {}
        for cursor_count, cursor in enumerate(self._cursors_to_read, start=1):
            with suppress(StreamlogError):  # `_read_partition` raises the same error again.
                partition = data_plane.partitions.find(
                    self._resolve_topic_id(cursor), cursor.request.partition
                )
                if follower_and_poll_future := data_plane.racks.watch_leader_position(
                    partition, self._consumer_rack
                ):
                    cursor.follower, watermark_poll_future = follower_and_poll_future
                    watermark_poll_futures[watermark_poll_future] = None
            if cursor_count % PARTITIONS_PER_TURN == 0:
                await asyncio.sleep(0)
        for watermark_poll_future in watermark_poll_futures:
            await asyncio.shield(watermark_poll_future)

    def _try_redirect_to_rack_replica(
        self, partition: LocalPartition, cursor: _PartitionCursor
    ) -> bool:
        """Redirect the consumer to a replica in its rack, and return whether it was redirected.

        This happens only if nothing was read yet. The response is then sent without waiting.
        """
        if not self._consumer_rack or cursor.size_bytes or self.has_discarded_partial_read:
            return False
        rack_router = self._node_services.data.racks
        listener = self._call.listener
        if node := rack_router.choose_redirect_node(
            partition, cursor.offset, self._consumer_rack, listener, self._follower_redirects
        ):
            cursor.redirect_node_id = node.node_id
            self._min_bytes = 0
        return node is not None

    async def _read_partition(self, cursor: _PartitionCursor) -> None:
        """Read a partition's batches until its end, or until the request's size limits are reached."""
        partition_request = cursor.request
        follower = cursor.follower
        data_plane = self._node_services.data
        if (partition := cursor.partition) is None:
            if follower:
                partition = follower.partition
            else:
                partition = data_plane.partitions.find_leader(
                    self._resolve_topic_id(cursor), partition_request.partition
                )
            cursor.partition = partition
            cursor.offset = partition_request.fetch_offset
            self._cursor_by_partition[partition] = cursor
            partition.watch(self._on_partition_changed)
        while True:
            self._check_may_serve(partition, cursor)
            cursor.data_start = await partition.data_start()
            if cursor.data_start <= cursor.offset < partition.start:
                cursor.offset = partition.start
            has_more = (
                partition.has_data_at(Offset(cursor.offset), uncommitted=self._reads_uncommitted)
                and cursor.offset < partition.data_end
            )
            if (
                self._try_redirect_to_rack_replica(partition, cursor)
                or not has_more
                or self._is_over_quota
            ):
                return
            available_bytes = min(
                self._remaining_response_bytes,
                partition_request.partition_max_bytes - cursor.size_bytes,
            )
            # Stop once half of the room is used, because reading a batch that does not fit is wasted.
            is_full = self._fetched_bytes and available_bytes <= cursor.size_bytes
            if (
                not is_full
                and partition.log.orders
                and partition.must_wait_for_tier(Offset(cursor.offset))
            ):
                return
            if is_full or not await self._add_to_response(
                cursor, await self._read_frames(partition, cursor, available_bytes), available_bytes
            ):
                self._min_bytes = 0
                return
            if self._bytes_since_yield >= BYTES_PER_TURN:
                self._bytes_since_yield = 0
                await asyncio.sleep(0)

    def _check_may_serve(self, partition: LocalPartition, cursor: _PartitionCursor) -> None:
        """Raise an error unless this node may still serve the partition, as its leader or a follower."""
        data_plane = self._node_services.data
        follower = cursor.follower
        offset = max(cursor.offset, partition.start)
        if not (
            data_plane.racks.may_serve(follower, offset, self._consumer_rack)
            if follower
            else partition.is_leader
        ):
            raise data_plane.partitions.cannot_serve_error(partition)

    async def _read_frames(
        self, partition: LocalPartition, cursor: _PartitionCursor, available_bytes: int
    ) -> bytes:
        """Read stored batches from the cursor's offset on, converting native ones if they come first.

        So the first returned batch is always in Kafka's format, or is a control entry.
        """
        data_plane = self._node_services.data
        offset = Offset(cursor.offset)
        limit_bytes = max(1, min(available_bytes, RESPONSE_BYTES_DEFAULT))
        user = self._call.principal.user
        await data_plane.fetch_budget.take(limit_bytes, user)
        try:
            if (
                stored_frames := partition.read_nowait(
                    offset, limit_bytes, uncommitted=self._reads_uncommitted
                )
            ) is None:
                if partition.must_wait_for_tier(
                    offset
                ):  # It left the cache during the wait for room.
                    return b""
                self._node_services.counters.disk_fetches += 1
                stored_frames = await partition.read(
                    offset, limit_bytes, uncommitted=self._reads_uncommitted
                )
            self._bytes_since_yield += len(stored_frames)
            if stored_frames and stored_frames[VERSION_POSITION] == KAFKA_FORMAT_VERSION:
                return stored_frames
            frames = await data_plane.conversions.frames_in_format(
                KAFKA_FORMAT_VERSION, stored_frames, offset, limit_bytes
            )
            return b"".join(frames)
        finally:
            data_plane.fetch_budget.give_back(limit_bytes, user)

    async def _add_to_response(
        self, cursor: _PartitionCursor, frames: bytes, available_bytes: int
    ) -> bool:
        """Add as many stored batches as fit to the response. Return whether there may be room for more.

        This stops at a batch in the native format, which the next `_read_frames` converts.
        """
        if cursor.size_bytes and frames and read_size_and_offsets(frames, 0)[1] < cursor.offset:
            return False  # The cleaner has just merged this batch with some that were taken.
        byte_position = 0
        while True:
            conversion = convert_to_kafka_batches(
                frames,
                byte_position,
                available_bytes,
                takes_first=not self._fetched_bytes,
                frames_max=BATCHES_PER_TURN,
            )
            if size_bytes := len(conversion.batches):
                cursor.chunks.append(conversion.batches)
            cursor.record_count += conversion.records
            cursor.size_bytes += size_bytes
            self._fetched_bytes += size_bytes
            # A batch that was left out counts too, to bound the work.
            self._remaining_response_bytes -= size_bytes + conversion.left_out_bytes
            if conversion.frames:
                cursor.offset = conversion.end_offset
            if conversion.frames < BATCHES_PER_TURN:
                return bool(frames) and not conversion.left_out_bytes
            byte_position = conversion.position
            available_bytes = available_bytes - size_bytes
            await asyncio.sleep(0)

    def response(self) -> FetchResponse:
        if self._consumer_rack and any(
            cursor.error for _, cursors in self._topics for cursor in cursors
        ):
            self._follower_redirects.refusals += 1
        return FetchResponse(
            responses=[
                FetchableTopicResponse(
                    topic.topic, topic.topic_id, list(map(self._partition_response, cursors))
                )
                for topic, cursors in self._topics
            ]
        )

    def _partition_response(self, cursor: _PartitionCursor) -> PartitionData:
        partition_response = PartitionData(cursor.request.partition, high_watermark=-1, records=b"")
        try:
            if cursor.partition is not None:
                self._call.permit.require(cursor.topic_name)
                partition_response.aborted_transactions = None if self._reads_uncommitted else ()
            if cursor.error is not None and not cursor.chunks:  # Else the next request gets it.
                if cursor.follower and isinstance(cursor.error, ReplicationError):
                    raise self._node_services.data.partitions.cannot_serve_error(
                        cursor.follower.partition
                    )
                raise cursor.error
            assert cursor.partition is not None
            # A native member may have committed an offset behind a control entry.
            capped_fetch_offset = min(cursor.request.fetch_offset, cursor.partition.readable_end)
            partition_response.high_watermark = max(cursor.partition.data_end, capped_fetch_offset)
            open_transaction_offset = cursor.partition.open_transaction_offset
        except (StreamlogError, ReplicationError) as error:
            partition_response.error_code = consumer_error_code(
                self._node_services, "Kafka/Fetch", error, by_id=self._uses_topic_ids
            )
            if (
                self._consumer_rack
                and partition_response.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
            ):
                partition_response.preferred_read_replica = self._preferred_replica_after_error(
                    cursor
                )
            return partition_response
        if cursor.follower:
            capped_fetch_offset = min(cursor.request.fetch_offset, cursor.follower.end)
            partition_response.high_watermark = max(
                partition_response.high_watermark, cursor.follower.data_end, capped_fetch_offset
            )
        partition_response.preferred_read_replica = cursor.redirect_node_id or -1
        partition_response.log_start_offset = cursor.data_start
        partition_response.last_stable_offset = partition_response.high_watermark
        if open_transaction_offset is not None:
            partition_response.last_stable_offset = min(
                partition_response.high_watermark, open_transaction_offset
            )
        if cursor.chunks:
            if not self._reads_uncommitted:
                cursor.chunks[-1] = replace_empty_last_batch(cursor.chunks[-1])
            partition_response.records = b"".join(cursor.chunks)
            counters = self._node_services.counters.topic(cursor.partition.topic_id)
            counters.count_fetched(
                cursor.record_count, cursor.size_bytes, as_follower=bool(cursor.follower)
            )
        return partition_response

    def _preferred_replica_after_error(self, cursor: _PartitionCursor) -> int:
        """Return the `preferred_read_replica` to send with a NOT_LEADER_OR_FOLLOWER error.

        It alternates between the leader's id and -1, because clients disagree. franz-go before 1.22.4
        leaves a follower only if another node is named. librdkafka refreshes its metadata only if no
        node is named.
        """
        view = self._node_services.cluster.view
        topic = view.topic(cursor.topic_name)
        partition = view.partition(topic.topic_id, cursor.request.partition) if topic else None
        if partition is None or self._follower_redirects.refusals % 2:
            return -1
        leader = self._node_services.raft.leader_of(partition.group_id)
        return leader.node_id if leader else -1
