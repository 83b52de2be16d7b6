"""Sends sealed batches to their leaders, with routing, producer ids, retries and timeouts.

`partition_queue` has the rules for order and sequence numbers, and `leader_stream` has the streams.
This module connects them to the cluster's metadata. It runs three tasks, plus two per leader, and
`close` awaits all of them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from streamlog.client.callbacks import call_and_log_errors
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import NodeHandshake
from streamlog.client.errors import (
    ClientError,
    ConnectionLost,
    DeliveryTimedOut,
    TopicUnknown,
    client_defect_error,
    closed_error,
    copy_error,
    error_from_proto,
    is_access_error,
    local_error,
    with_topic_name,
)
from streamlog.client.produce.accumulator import BatchAccumulator
from streamlog.client.produce.batch_builder import BatchPayloadBuilder, encode_batch_header
from streamlog.client.produce.leader_stream import LeaderStream
from streamlog.client.produce.partition_queue import (
    NO_SEQUENCE,
    OutgoingRecordBatch,
    PartitionQueue,
    ProducerIdentity,
    RecordMetadata,
)
from streamlog.client.tasks import Tasks
from streamlog.model.batch import PREFIX_BYTES, TRANSACTIONAL
from streamlog.model.errors import DEADLINE_EXCEEDED, NOT_FOUND, UNAVAILABLE, Reason
from streamlog.model.text import format_count
from streamlog.v1.log_service_pb2 import InitProducerRequest, InitProducerResponse, ProduceResult

CORRUPT_ATTEMPTS_MAX: Final = 3
"""The most times that a batch is sent if the leader keeps finding it corrupt.

After that, the damage must have happened in the producer and not in transit.
"""
UNKNOWN_TOPIC_WAIT_MS: Final = 5_000
"""How long to retry an unknown topic. A new leader may learn of the topic a little late."""
TIMEOUT_CHECK_INTERVAL_MS_MAX: Final = 500

_BUSY_REASONS: Final = frozenset(
    {
        Reason.OVERLOADED.name,
        Reason.TOO_MANY_INFLIGHT.name,
        Reason.DISK_FULL.name,
        Reason.QUOTA_EXCEEDED.name,
        Reason.SCHEMA_REGISTRY_UNAVAILABLE.name,
    }
)
"""The error reasons with which a partition's actual leader refuses a batch for the time being.

The leader has not changed, so a metadata refresh would not help.
"""
_SEQUENCE_REASONS: Final = frozenset(
    {Reason.OUT_OF_ORDER_SEQUENCE.name, Reason.PRODUCER_FENCED.name}
)
_UNKNOWN_TOPIC_REASONS: Final = frozenset(
    {Reason.UNKNOWN_TOPIC.name, Reason.UNKNOWN_PARTITION.name}
)


@dataclass(frozen=True, slots=True)
class SendPolicy:
    """The producer's timeouts, and whether it is idempotent."""

    delivery_timeout_ms: float
    request_timeout_ms: float
    idempotent: bool


@dataclass(slots=True)
class LostRecordCount:
    """Counts the failed records that had no delivery callback, until `flush` or `close` reports them."""

    records: int = 0
    first_error: ClientError | None = None


class ProducerSender:
    """Routes a producer's complete batches to their partitions' leaders, and retries or fails them.

    It keeps one `LeaderStream` per leader, and implements `LeaderStreamOwner` for them.
    """

    accumulator: BatchAccumulator
    """The `BatchAccumulator` that holds the producer's batches and accounts for their memory.

    It is set once, right after both objects are created.
    """

    def __init__(
        self,
        *,
        metadata: ClusterMetadata,
        builder: BatchPayloadBuilder,
        policy: SendPolicy,
        offload: bool,
        on_broken: Callable[[ClientError], None],
    ) -> None:
        self.lost_records = LostRecordCount()
        self.sent_bytes = 0
        """The size of all batches given to streams, including retries."""
        self._metadata = metadata
        self._payload_builder = builder
        self._clock = metadata.environment.clock
        self._policy = policy
        self._compresses_in_thread = offload
        self._streams: dict[str, LeaderStream] = {}
        self._leaderless_partitions: dict[PartitionQueue, None] = {}
        self._partitions_in_backoff: dict[
            PartitionQueue, tuple[asyncio.TimerHandle, str | None]
        ] = {}
        self._producer_identity: ProducerIdentity | None = None
        self._awaiting_producer_id: dict[PartitionQueue, None] = {}
        self._producer_id_needed = asyncio.Event()
        self._transactional_id = ""
        self._partitions_in_transaction: dict[PartitionQueue, None] = {}
        """The partitions that use the producer id and epoch of the current transaction."""
        self._tasks = Tasks(self.on_defect)
        self._on_fatal_error = on_broken
        self._closed = False

    def start(self) -> None:
        """Start the background tasks."""
        self._metadata.add_refresh_listener(self._on_metadata_refreshed)
        for coroutine in (
            self._metadata.keep_fresh(),
            self._producer_id_loop(),
            self._timeout_check_loop(),
        ):
            self._tasks.start(coroutine)

    @property
    def is_transactional(self) -> bool:
        """Whether the batches belong to a transaction."""
        return bool(self._transactional_id)

    def begin_transaction(self, transactional_id: str, identity: ProducerIdentity) -> None:
        """Send all further batches as part of a transaction, with this producer id and epoch.

        All earlier batches must have been acknowledged.
        """
        self._transactional_id = transactional_id
        self._producer_identity = identity
        for queue in self._partitions_in_transaction:
            queue.identity = None
            queue.next_sequence = 0
        self._partitions_in_transaction.clear()

    async def close(self) -> None:
        """Stop sending, and fail all unacknowledged batches with ClientClosed."""
        self._closed = True
        await self._tasks.close()
        for stream in self._streams.values():
            await stream.close()
        for backoff_timer, _ in self._partitions_in_backoff.values():
            backoff_timer.cancel()
        self._fail_all(closed_error("producer"))

    def on_defect(self, error: BaseException) -> None:
        """Fail all batches with ClientDefect and stop sending, because a background task has crashed."""
        if not self._closed:
            self._closed = True
            defect_error = client_defect_error("producer", error)
            self._on_fatal_error(defect_error)
            self._fail_all(defect_error)

    def _fail_all(self, error: ClientError) -> None:
        self.accumulator.seal_all()  # nothing may join a batch that has failed
        for batch in self.accumulator.unacknowledged_batches():
            indefinite = batch.indefinite or batch.is_unanswered
            self._report_batch_outcome(batch, error=copy_error(error, indefinite=indefinite))

    # From the accumulator --------------------------------------------------------------------

    def on_batch_sealed(self, queue: PartitionQueue) -> None:
        """Start to send the partition's newest batch, which was just closed to further records."""
        if self._compresses_in_thread and not self._closed and not queue.waiting[-1].has_record_ids:
            self._build_payload(queue.waiting[-1])
        self.submit_if_ready(queue)

    def submit_if_ready(self, queue: PartitionQueue) -> None:
        """Submit a partition to its leader's stream, if it has a batch that may be sent."""
        if queue.should_seal_open_batch:
            self._send_after_linger(queue)
            return
        if queue.successor is not None:
            self._move_to_recreated_topic(queue, queue.successor)
            return
        if not queue.may_send or self._closed:
            return
        if self._policy.idempotent and queue.identity is None:
            if self._producer_identity is None:
                self._awaiting_producer_id[queue] = None
                self._producer_id_needed.set()
                return
            queue.identity = self._producer_identity
            if self._transactional_id:
                queue.flags = TRANSACTIONAL
                self._partitions_in_transaction[queue] = None
        address = self._metadata.leader_address(queue.topic_id, queue.partition)
        if address is None:
            self._leaderless_partitions[queue] = None
            self._metadata.request_refresh()
            return
        stream = self._streams.get(address)
        if stream is None:
            stream = self._streams[address] = LeaderStream(
                self._metadata.connections.to(address), self, self._clock, self._transactional_id
            )
        stream.submit(queue)

    def _send_after_linger(self, queue: PartitionQueue) -> None:
        """Send a partition's open batch, whose `linger_ms` is over.

        If the leader has a backlog, the batch stays open and keeps filling until the stream can send it.
        """
        address = self._metadata.leader_address(queue.topic_id, queue.partition)
        stream = self._streams.get(address or "")
        if stream is not None and stream.has_backlog:
            stream.submit(queue)
        else:
            self.accumulator.seal(queue)

    def _seal_if_linger_expired(self, queue: PartitionQueue) -> None:
        if queue.should_seal_open_batch:
            self.accumulator.seal(queue)

    # From the streams ------------------------------------------------------------------------

    def next_batch(
        self, queue: PartitionQueue, stream: LeaderStream, limits: NodeHandshake
    ) -> OutgoingRecordBatch | None:
        """Mark the partition's next batch as in flight, and return it ready for sending on `stream`.

        Return None if no batch may be sent now, or if the partition has another leader.
        """
        if self._metadata.leader_address(queue.topic_id, queue.partition) != stream.address:
            self.submit_if_ready(queue)
            return None
        cached_topic = self._metadata.known_topic(queue.topic)
        limit_bytes = limits.batch_bytes_max
        if cached_topic is not None and cached_topic.batch_bytes_max:
            limit_bytes = min(limit_bytes, cached_topic.batch_bytes_max)
        self._seal_if_linger_expired(queue)
        while queue.may_send:
            if self._policy.idempotent and queue.identity is None:
                self.submit_if_ready(queue)
                return None
            batch = queue.waiting[0]
            if batch.payload is None:
                self._build_payload(batch)
            if batch.is_compressing or batch.payload is None:
                return None
            size_bytes = PREFIX_BYTES + len(batch.payload)
            if size_bytes > limit_bytes and batch.base_sequence == NO_SEQUENCE:
                queue.waiting.popleft()
                # A node takes no batch that is larger than a message.
                limit_setting_name = "max.batch.bytes of the topic"
                if limit_bytes == limits.message_bytes_max:
                    limit_setting_name = f"message.bytes of {stream.address}"
                message = (
                    f"{queue.topic}/{queue.partition}: a batch of {format_count(batch.count, 'record')}"
                    f" has {size_bytes} bytes, but the limit is {limit_bytes} ({limit_setting_name})"
                )
                error_metadata = {
                    "batch_bytes": str(size_bytes),
                    "max_batch_bytes": str(limit_bytes),
                }
                self._report_batch_outcome(
                    batch, error=local_error(Reason.BATCH_TOO_LARGE, message, error_metadata)
                )
                self._seal_if_linger_expired(queue)
                continue
            queue.take_next_batch(self._clock.monotonic_ms())
            self.sent_bytes += size_bytes
            if batch.frame_header is None:
                batch.frame_header = encode_batch_header(
                    batch, cached_topic.routing_epoch if cached_topic else 0
                )
            return batch
        return None

    def on_batch_result(self, batch: OutgoingRecordBatch, result: ProduceResult) -> None:
        """Handle a leader's answer for a batch: report its success or its failure, or retry it."""
        queue = batch.queue
        if not result.HasField("error"):
            self._report_batch_outcome(
                batch, result.base_offset, result.append_time_ms, result.offsets
            )
            should_retry = queue.on_stored(batch)
        else:
            error = with_topic_name(error_from_proto(result.error), queue.topic)
            if error.reason == Reason.DUPLICATE_SEQUENCE.name:
                # The batch is older than the leader's window of five, so its offset is unknown.
                self._report_batch_outcome(batch, -1)
                should_retry = queue.on_stored(batch)
            else:
                if not self._may_retry(batch, error):
                    error.indefinite = error.indefinite or batch.indefinite
                    self._report_batch_outcome(batch, error=error)
                should_retry = queue.on_failed(batch, error)
        if should_retry:
            self._retry_partition(queue)
        else:
            self.submit_if_ready(queue)

    def on_throttled(self, address: str, throttled_ms: int) -> None:
        """Extend the delivery timeout of this leader's batches by the delay that a quota has caused."""
        now_ms = self._clock.monotonic_ms()
        for batch in self.accumulator.unacknowledged_batches():
            queue = batch.queue
            if self._metadata.leader_address(queue.topic_id, queue.partition) == address:
                age_ms = now_ms - batch.created_ms
                batch.throttled_ms = min(age_ms, batch.throttled_ms + throttled_ms)

    def on_lost(self, batches: Sequence[OutgoingRecordBatch], error: ClientError) -> None:
        """Retry batches whose stream ended without a result."""
        queues_to_retry = [batch.queue for batch in batches if batch.queue.on_failed(batch, error)]
        for queue in queues_to_retry:
            self._retry_partition(queue)

    def on_leader_unreachable(self, queues: Sequence[PartitionQueue], error: ClientError) -> None:
        """Retry these partitions later, because no stream to their leader could be opened.

        After a login, permission or TLS error, fail their waiting batches instead.
        """
        for queue in queues:
            self._seal_if_linger_expired(queue)
            if is_access_error(error):
                self._fail_waiting_batches(queue, error)
                self.submit_if_ready(queue)
            elif queue.waiting:
                queue.waiting[0].last_error = error
                self._start_backoff(queue, error)

    def _may_retry(self, batch: OutgoingRecordBatch, error: ClientError) -> bool:
        queue = batch.queue
        if error.reason in _SEQUENCE_REASONS:
            if self._transactional_id:
                # A transaction cannot change its identity. It can only fill a gap by a retry.
                is_gap = error.reason == Reason.OUT_OF_ORDER_SEQUENCE.name
                return is_gap and queue.in_flight[0] is not batch
            return self._policy.idempotent
        if error.reason == Reason.CORRUPT_BATCH.name:
            return batch.attempts < CORRUPT_ATTEMPTS_MAX
        if error.reason in _UNKNOWN_TOPIC_REASONS:
            now_ms = self._clock.monotonic_ms()
            if queue.unknown_since_ms is None:
                queue.unknown_since_ms = now_ms
            return now_ms - queue.unknown_since_ms < UNKNOWN_TOPIC_WAIT_MS
        return error.retriable

    # Retries ---------------------------------------------------------------------------------

    def _retry_partition(self, queue: PartitionQueue) -> None:
        # Batches with ids raise the epoch of their partition only.
        identity = queue.identity and queue.identity._replace(producer_epoch=0)
        lost_batches = queue.recover()
        if queue.identity is None and identity is not None and self._producer_identity == identity:
            self._producer_identity = None  # No partition may start under an id that lost a batch.
        for batch, error in lost_batches:
            self._report_batch_outcome(batch, error=error)
        if not queue.waiting:
            self.submit_if_ready(queue)
            return
        failure = queue.waiting[0].last_error
        if (
            failure is None
            or queue.successor is not None
            or failure.reason in _SEQUENCE_REASONS
            or self._apply_new_leader_hint(queue, failure)
        ):
            self.submit_if_ready(queue)
        else:
            self._start_backoff(queue, failure)

    def _apply_new_leader_hint(self, queue: PartitionQueue, error: ClientError) -> bool:
        """Cache the leader that a NOT_LEADER error names, and return whether that leader is new."""
        return error.reason == Reason.NOT_LEADER.name and self._metadata.apply_not_leader_hint(
            queue.topic_id, queue.partition, error
        )

    def _start_backoff(self, queue: PartitionQueue, error: ClientError) -> None:
        """Pause a partition after an error, until its retry delay ends or its leader changes."""
        if queue.blocked or self._closed:
            return
        queue.blocked = True
        delay_ms = max(queue.backoff.next_delay_ms(), error.retry_after_ms)
        timer = asyncio.get_running_loop().call_later(delay_ms / 1000, self._end_backoff, queue)
        if error.reason in _BUSY_REASONS:
            self._partitions_in_backoff[queue] = (timer, None)
        else:
            failed_leader_address = self._metadata.leader_address(queue.topic_id, queue.partition)
            self._partitions_in_backoff[queue] = (timer, failed_leader_address or "")
            self._metadata.request_refresh()

    def _end_backoff(self, queue: PartitionQueue) -> None:
        backoff_timer, _ = self._partitions_in_backoff.pop(queue)
        backoff_timer.cancel()
        queue.blocked = False
        self.submit_if_ready(queue)

    def _on_metadata_refreshed(self) -> None:
        """Reroute the partitions whose leader has changed."""
        for queue in [*self._partitions_in_backoff, *self._leaderless_partitions]:
            if access_error := self._metadata.access_error(queue.topic):
                self._fail_waiting_batches(queue, access_error)
        is_waiting_for_leader = False
        for queue, (_, failed_leader_address) in list(self._partitions_in_backoff.items()):
            if failed_leader_address is None:
                continue
            address = self._metadata.leader_address(queue.topic_id, queue.partition)
            if address not in (None, failed_leader_address):
                self._end_backoff(queue)
            else:
                is_waiting_for_leader = True
        for stream in list(self._streams.values()):
            for queue in stream.take_partitions_to_reroute():
                self.submit_if_ready(queue)  # The leader may have changed.
        leaderless_queues = list(self._leaderless_partitions)
        self._leaderless_partitions = {}
        for queue in leaderless_queues:
            error = self._metadata.topic_error(queue.topic)
            if error is not None and not error.retriable:
                self._fail_if_topic_stays_unknown(queue, error)
            self.submit_if_ready(
                queue
            )  # If there is still no leader, the partition is queued again.
        if is_waiting_for_leader:
            self._metadata.request_refresh()

    def _fail_if_topic_stays_unknown(self, queue: PartitionQueue, error: ClientError) -> None:
        now_ms = self._clock.monotonic_ms()
        if queue.unknown_since_ms is None:
            queue.unknown_since_ms = now_ms
        elif now_ms - queue.unknown_since_ms >= UNKNOWN_TOPIC_WAIT_MS:
            self._fail_waiting_batches(queue, error)

    def on_topic_recreated(self, queue: PartitionQueue) -> None:
        """Move a deleted topic's batches to the recreated topic of the same name.

        Only batches that were certainly not stored move, in order, once those in flight are
        answered.
        """
        self.accumulator.seal(queue)
        if queue.successor is None:
            self._fail_waiting_batches(queue, _topic_recreated_error(queue))
            return
        queue.successor.blocked = True
        if queue in self._partitions_in_backoff:
            self._end_backoff(queue)
        else:
            self.submit_if_ready(queue)

    def _move_to_recreated_topic(self, queue: PartitionQueue, successor: PartitionQueue) -> None:
        if queue.in_flight:
            return
        for batch in successor.take_over_batches(queue):
            self._report_batch_outcome(
                batch, error=copy_error(_topic_recreated_error(queue), indefinite=batch.indefinite)
            )
        successor.blocked = successor in self._partitions_in_backoff
        self.submit_if_ready(successor)

    def _fail_waiting_batches(self, queue: PartitionQueue, error: ClientError) -> None:
        waiting_batches = list(queue.waiting)
        queue.waiting.clear()
        for batch in waiting_batches:
            self._report_batch_outcome(batch, error=copy_error(error, indefinite=batch.indefinite))

    # Payloads --------------------------------------------------------------------------------

    def _build_payload(self, batch: OutgoingRecordBatch) -> None:
        awaitable = self._payload_builder.prepare(batch)
        if awaitable is not None:
            self._tasks.start(self._finish_compression(batch, awaitable))

    async def _finish_compression(
        self, batch: OutgoingRecordBatch, pending_compression: Awaitable[bytes]
    ) -> None:
        await self._payload_builder.finish(batch, pending_compression)
        self.submit_if_ready(batch.queue)

    # Tasks -----------------------------------------------------------------------------------

    async def _producer_id_loop(self) -> None:
        """Fetch a producer id whenever a partition needs one."""
        while True:
            await self._producer_id_needed.wait()
            self._producer_id_needed.clear()
            failure: ClientError | None = None
            if self._producer_identity is None:
                try:
                    response = await self._metadata.call_any_node(
                        InitProducerRequest(), InitProducerResponse, idempotent=True
                    )
                    self._producer_identity = ProducerIdentity(
                        response.producer_id, response.producer_epoch
                    )
                except ClientError as error:
                    failure = error
            queues = list(self._awaiting_producer_id)
            self._awaiting_producer_id = {}
            for queue in queues:
                if failure is not None and not failure.retriable:
                    self._fail_waiting_batches(queue, failure)
                elif failure is not None and queue.waiting:
                    queue.waiting[0].last_error = failure
                self.submit_if_ready(queue)

    async def _timeout_check_loop(self) -> None:
        """Periodically fail batches past `delivery_timeout_ms`, and cancel streams that do not answer."""
        shortest_timeout_ms = min(self._policy.delivery_timeout_ms, self._policy.request_timeout_ms)
        period_ms = max(5.0, min(TIMEOUT_CHECK_INTERVAL_MS_MAX, shortest_timeout_ms / 10))
        while True:
            await asyncio.sleep(period_ms / 1000)
            now_ms = self._clock.monotonic_ms()
            for batch in self.accumulator.unacknowledged_batches():
                overdue_ms = now_ms - batch.created_ms - self._policy.delivery_timeout_ms
                if overdue_ms < 0:
                    break
                if overdue_ms >= batch.throttled_ms:
                    self._fail_timed_out_batch(batch)
            for stream in self._streams.values():
                stalled_since_ms = stream.stalled_since_ms()
                if (
                    stalled_since_ms is not None
                    and now_ms - stalled_since_ms >= self._policy.request_timeout_ms
                ):
                    message = (
                        f"{stream.address} did not answer within "
                        f"{self._policy.request_timeout_ms:.0f} ms"
                    )
                    stream.abort_call(ConnectionLost(message, code=UNAVAILABLE, retriable=True))

    def _fail_timed_out_batch(self, batch: OutgoingRecordBatch) -> None:
        queue = batch.queue
        if queue.open_batch is batch:
            self.accumulator.seal(queue)
        if batch in queue.waiting:
            queue.waiting.remove(batch)
        message = (
            f"{queue.topic}/{queue.partition}: a batch of {batch.count} records was not "
            f"acknowledged within {self._policy.delivery_timeout_ms:.0f} ms"
        )
        if (cause := batch.last_error or batch.earlier_error) is not None:
            message += f"; the last error: {cause}"
        error = DeliveryTimedOut(
            message,
            reason=Reason.REQUEST_TIMED_OUT.name,
            code=DEADLINE_EXCEEDED,
            retriable=True,
            indefinite=batch.indefinite or batch.is_unanswered,
        )
        self._report_batch_outcome(batch, error=error)
        self.submit_if_ready(queue)

    # Outcomes --------------------------------------------------------------------------------

    def count_lost_records(self, records: int, error: ClientError) -> None:
        """Count failed records that have no callback."""
        self.lost_records.records += records
        self.lost_records.first_error = self.lost_records.first_error or error

    def _report_batch_outcome(
        self,
        batch: OutgoingRecordBatch,
        base_offset: int = -1,
        append_time_ms: int = -1,
        offsets: Sequence[int] = (),
        *,
        error: ClientError | None = None,
    ) -> None:
        """Report a batch's outcome to its callbacks and waiters. A second call does nothing."""
        if batch.is_resolved:
            return
        batch.is_resolved = True
        self.accumulator.release(batch)
        deliveries = batch.deliveries or []
        if error is not None and not batch.callbacks_cover_batch and len(deliveries) < batch.count:
            self.count_lost_records(batch.count - len(deliveries), error)
        queue = batch.queue
        for record_index, timestamp_ms, on_delivery in deliveries:
            if error is not None:
                call_and_log_errors(on_delivery, None, error)
            else:
                offset = base_offset + record_index if base_offset >= 0 else -1
                if offsets:
                    offset = offsets[record_index]
                stored_timestamp_ms = append_time_ms if append_time_ms > 0 else timestamp_ms
                record_metadata = RecordMetadata(
                    queue.topic, queue.partition, offset, stored_timestamp_ms
                )
                call_and_log_errors(on_delivery, record_metadata, None)
        for waiter in batch.waiters or ():
            waiter()
        batch.waiters = batch.deliveries = None
        batch.content.clear()


def _topic_recreated_error(queue: PartitionQueue) -> TopicUnknown:
    message = f"topic {queue.topic} was deleted and recreated"
    return TopicUnknown(message, reason=Reason.UNKNOWN_TOPIC.name, code=NOT_FOUND)
