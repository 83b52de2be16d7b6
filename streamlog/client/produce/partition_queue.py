"""The order, sequence numbers and retries of one partition's batches in the producer.

This module does no I/O and reads no clock. The sender asks what it may send, and reports the
outcomes.

A batch is first open (records are added), then waiting, then in flight, and finally resolved.
Batches are sent in order, up to `max_in_flight` at a time. After a failure, the partition is
"recovering": nothing more is sent until all batches in flight are answered. The unresolved ones
then return to the front of the queue, in order, and are sent again.

Sequence numbers make retries safe. A leader stores a batch only if its sequence follows the last
stored one, and it answers a batch that it already has as a duplicate. A batch that has a sequence
number is "bound".

Invariant: a batch that may have been stored (`indefinite`) keeps its sequence and its bytes until
it is resolved. A batch that was certainly not stored loses its sequence on recovery, so that it
leaves no gap if it fails.

Invariant: bound batches come before unbound ones in `waiting`, and `next_sequence` follows the last
bound one.

If the producer gives up on an indefinite batch that was in fact not stored, the leader answers the
next one with OUT_OF_ORDER_SEQUENCE. The partition then continues under a new producer id. Batches
that were certainly not stored are sent again. Indefinite ones are reported as lost, because sending
them under another id could store them twice.

The leader may store any subset of a batch with record ids, so no sequence can follow such a batch.
It gets its own epoch, and is in flight alone.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from streamlog.client.connections.backoff import Backoff
from streamlog.client.errors import ClientError, SequenceBroken
from streamlog.client.produce.record_encoder import BATCH_CONTENT_BYTES_MAX
from streamlog.model.batch import DEDUPLICATE
from streamlog.model.errors import FAILED_PRECONDITION, Reason

SEQUENCE_MODULUS: Final = 2**31
NO_SEQUENCE: Final = -1
IDENTITY_RESETS_MAX: Final = 3
"""The most new producer ids under which a batch is retried before it fails."""


class RecordMetadata(NamedTuple):
    """The place where a produced record was stored.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        offset: The record's offset. It is -1 if the record was a duplicate and the leader no longer
            knows the offset of the original.
        timestamp_ms: The record's timestamp, in Unix milliseconds.
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int


class ProducerIdentity(NamedTuple):
    """The id and the epoch under which a leader tracks a producer's sequence numbers."""

    producer_id: int
    producer_epoch: int


DeliveryCallback = Callable[[RecordMetadata | None, ClientError | None], None]
"""A callback that is called once, with either a record's metadata or its error."""


@dataclass(slots=True, eq=False)
class OutgoingRecordBatch:
    """A producer's batch of records for one partition, from its first record until its outcome.

    The leader stores it atomically. The C codec also adds records, and accesses the attributes by name.
    """

    queue: PartitionQueue
    created_ms: float
    first_timestamp_ms: int
    max_timestamp_ms: int = field(init=False)
    default_timestamp_ms: int = field(init=False)
    """The timestamp that records get if they are sent without one, in Unix milliseconds.

    `default_timestamp_field` is the same value, encoded as a record's protobuf field.
    """
    default_timestamp_field: bytes = b""
    content: bytearray = field(default_factory=bytearray)
    """The serialized RecordSet of `count` records. It is cleared when the payload is built."""
    count: int = 0
    content_bytes: int = 0
    """The size of `content` when the payload was built."""
    reserved_bytes: int = 0
    deliveries: list[tuple[int, int, DeliveryCallback]] | None = None
    """The index, the timestamp and the delivery callback of each record that has a callback."""
    callbacks_cover_batch: bool = False
    """Whether a callback in `deliveries` reports the outcome of the whole batch, not of one record.

    A failure then reaches the application through that callback, and does not count as lost records.
    """
    waiters: list[Callable[[], None]] | None = None
    expected_end_offset: int | None = None
    payload: bytes | None = None
    codec: int = 0
    flags: int = 0
    """The header flags that this batch's records need.

    HAS_EXPIRY is set if a record has an expiry time, and DEDUPLICATE if the records have ids.
    """
    is_compressing: bool = False
    frame_header: bytes | None = None
    """The part of the serialized RecordBatch that precedes the payload."""
    base_sequence: int = NO_SEQUENCE
    attempts: int = 0
    identity_resets: int = 0
    sent_ms: float = 0.0
    throttled_ms: float = 0.0
    """How long a quota has delayed the batch. This time does not count toward the delivery timeout."""
    is_unanswered: bool = False
    indefinite: bool = False
    is_resolved: bool = False
    last_error: ClientError | None = None
    earlier_error: ClientError | None = None
    """The error of the batch's previous send attempt, or None.

    It is only used to explain a delivery timeout that occurs during the current attempt.
    """

    def __post_init__(self) -> None:
        self.max_timestamp_ms = self.default_timestamp_ms = self.first_timestamp_ms

    @property
    def has_record_ids(self) -> bool:
        """Whether the records have ids for deduplication."""
        return bool(self.flags & DEDUPLICATE)


@dataclass(slots=True, eq=False)
class PartitionQueue:
    """A producer's open, waiting and in-flight batches for one partition, with their sequence numbers."""

    topic: str
    topic_id: int
    partition: int
    idempotent: bool
    max_in_flight: int
    backoff: Backoff
    content_bytes_max: int = BATCH_CONTENT_BYTES_MAX
    """The most bytes of uncompressed records that are certain to fit into one batch of the topic."""
    identity: ProducerIdentity | None = None
    flags: int = 0
    """The batch flags that all batches of the partition get: TRANSACTIONAL or none."""
    next_sequence: int = 0
    last_batch_had_ids: bool = False
    """Whether the records of the last batch that was sent had ids for deduplication."""
    open_batch: OutgoingRecordBatch | None = None
    overdue: bool = False
    """Whether the open batch's linger time has ended. It keeps filling until it can be sent."""
    waiting: deque[OutgoingRecordBatch] = field(default_factory=deque)
    in_flight: deque[OutgoingRecordBatch] = field(default_factory=deque)
    unanswered_count: int = 0
    is_recovering: bool = False
    blocked: bool = False
    """Whether the partition is waiting out a backoff."""
    successor: PartitionQueue | None = None
    """This partition's `PartitionQueue` in a topic that was recreated with the same name, or None.

    It takes over the batches that still wait here.
    """
    unknown_since_ms: float | None = None
    """When a leader first said that it does not know the topic."""

    @property
    def may_send(self) -> bool:
        """Whether the next waiting batch may be sent now. The caller must also have a producer id."""
        return (
            bool(self.waiting)
            and not self.is_recovering
            and not self.blocked
            and len(self.in_flight) < self.max_in_flight
            and not (self.in_flight and (self.last_batch_had_ids or self.waiting[0].has_record_ids))
        )

    @property
    def should_seal_open_batch(self) -> bool:
        """Whether the batch that is being filled should now be closed and sent.

        That is so if its `linger_ms` is over, no other batch waits before it, and another batch may be in
        flight.
        """
        return self.overdue and not self.waiting and len(self.in_flight) < self.max_in_flight

    def take_next_batch(self, now_ms: float) -> OutgoingRecordBatch:
        """Put the next batch in flight, and give it a sequence number if it has none."""
        batch = self.waiting.popleft()
        if self.idempotent and batch.base_sequence == NO_SEQUENCE:
            if self.identity is not None and (batch.has_record_ids or self.last_batch_had_ids):
                # An epoch that wraps is fenced, which leads to a new producer id.
                epoch = (self.identity.producer_epoch + 1) % SEQUENCE_MODULUS
                self.identity = self.identity._replace(producer_epoch=epoch)
                self.next_sequence = 0
            batch.base_sequence = self.next_sequence
            self.next_sequence = (self.next_sequence + batch.count) % SEQUENCE_MODULUS
            batch.frame_header = None
        self.last_batch_had_ids = batch.has_record_ids
        batch.attempts += 1
        batch.earlier_error = batch.last_error
        batch.last_error = None
        batch.sent_ms = now_ms
        batch.is_unanswered = True
        self.unanswered_count += 1
        self.in_flight.append(batch)
        return batch

    def on_stored(self, batch: OutgoingRecordBatch) -> bool:
        """Note that the leader has acknowledged a batch, and return whether to call `recover` now.

        That is so if an earlier batch failed, and no answer is outstanding any more.
        """
        self._mark_answered(batch)
        self.in_flight.remove(batch)
        self.backoff.reset()
        self.unknown_since_ms = None
        return self._is_requeue_due()

    def on_failed(self, batch: OutgoingRecordBatch, error: ClientError) -> bool:
        """Note that a batch failed or its answer was lost, and return whether to call `recover` now.

        That is so once no answer is outstanding. If the batch must not be retried, the caller must
        already have reported its failure.
        """
        self._mark_answered(batch)
        batch.last_error = error
        batch.indefinite = batch.indefinite or error.indefinite
        self.is_recovering = True
        return self._is_requeue_due()

    def _mark_answered(self, batch: OutgoingRecordBatch) -> None:
        batch.is_unanswered = False
        self.unanswered_count -= 1

    def _is_requeue_due(self) -> bool:
        return self.is_recovering and self.unanswered_count == 0

    def recover(self) -> list[tuple[OutgoingRecordBatch, ClientError]]:
        """After a failed send, move the in-flight batches back to the front of the queue for a retry.

        Return the batches that cannot be retried safely, with their errors. Batches whose outcome was
        already reported are dropped. Call this only when no answer is outstanding.
        """
        ordered_batches = list(self.in_flight)
        self.in_flight.clear()
        self.is_recovering = False
        lost_batches = self._drop_producer_id_if_broken(ordered_batches)
        if self.identity is not None:
            self._clear_unstored_sequences(ordered_batches)
        self.waiting.extendleft(
            reversed([batch for batch in ordered_batches if not batch.is_resolved])
        )
        return lost_batches

    def take_over_batches(self, old: PartitionQueue) -> list[OutgoingRecordBatch]:
        """Move the waiting batches of a deleted topic's queue to the front of this one.

        Return the batches that cannot move: those that the old topic may have stored, and
        conditional appends.
        """
        moved_batches: list[OutgoingRecordBatch] = []
        unmovable_batches: list[OutgoingRecordBatch] = []
        for batch in old.waiting:
            if batch.indefinite or batch.expected_end_offset is not None:
                unmovable_batches.append(batch)
                continue
            batch.queue = self
            batch.base_sequence = NO_SEQUENCE
            batch.frame_header = None
            moved_batches.append(batch)
        old.waiting.clear()
        self.waiting.extendleft(reversed(moved_batches))
        return unmovable_batches

    def _clear_unstored_sequences(self, ordered_batches: list[OutgoingRecordBatch]) -> None:
        """Take back the sequence numbers of the trailing batches that the leader certainly did not store.

        They get new numbers when they are sent again, so a batch that fails leaves no gap.
        """
        if self.waiting and self.waiting[0].base_sequence != NO_SEQUENCE:
            return  # A batch that may have been stored comes after them.
        kept_batch_count = 0
        for index, batch in enumerate(ordered_batches):
            if batch.indefinite:
                kept_batch_count = index + 1
        if kept_batch_count < len(ordered_batches):
            self.next_sequence = ordered_batches[kept_batch_count].base_sequence
            for batch in ordered_batches[kept_batch_count:]:
                batch.base_sequence = NO_SEQUENCE
                batch.frame_header = None

    def _drop_producer_id_if_broken(
        self, ordered_batches: list[OutgoingRecordBatch]
    ) -> list[tuple[OutgoingRecordBatch, ClientError]]:
        """Give up the producer id if the oldest failed batch hit a sequence gap or was fenced.

        Return the batches that must not be retried under a new id, with their errors.
        """
        oldest_batch = next((batch for batch in ordered_batches if not batch.is_resolved), None)
        if oldest_batch is None or not self._needs_new_producer_id(oldest_batch.last_error):
            return []
        lost_batches: list[tuple[OutgoingRecordBatch, ClientError]] = []
        ordered_batches.extend(self.waiting)
        self.waiting.clear()
        for batch in ordered_batches:
            if batch.is_resolved or batch.base_sequence == NO_SEQUENCE:
                continue
            batch.identity_resets += 1
            if batch.indefinite or batch.identity_resets > IDENTITY_RESETS_MAX:
                lost_batches.append((batch, self._sequence_broken_error(batch)))
            else:
                batch.base_sequence = NO_SEQUENCE
                batch.frame_header = None
        self.identity = None
        self.next_sequence = 0
        lost_batch_ids = {id(batch) for batch, _ in lost_batches}
        ordered_batches[:] = [batch for batch in ordered_batches if id(batch) not in lost_batch_ids]
        return lost_batches

    def _needs_new_producer_id(self, error: ClientError | None) -> bool:
        return error is not None and error.reason in (
            Reason.OUT_OF_ORDER_SEQUENCE.name,
            Reason.PRODUCER_FENCED.name,
        )

    def _sequence_broken_error(self, batch: OutgoingRecordBatch) -> SequenceBroken:
        error = batch.last_error
        message = (
            f"{self.topic}/{self.partition}: an earlier batch was lost, so this one "
            f"({batch.count} records) could not be stored in order"
        )
        return SequenceBroken(
            message if error is None else f"{message}: {error.message}",
            reason=Reason.OUT_OF_ORDER_SEQUENCE.name,
            code=FAILED_PRECONDITION,
            metadata=error.metadata if error is not None else None,
            indefinite=batch.indefinite,
        )
