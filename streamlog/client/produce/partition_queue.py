"""The batches of one partition on the producer's side: their order, sequences and retries.

No I/O and no clock here: the sender asks what may be sent and tells what became of it.

A batch is open (records are added), then waiting, then in flight, then resolved. Batches are
sent in order; up to `max_in_flight` at a time. When one of them fails, nothing more is sent
until all are answered ("recovering"); then those that are left go back to the front of the
line, in order, and are sent again.

Sequences make a retry safe: a leader stores a batch only when its sequence follows the last
stored one, and answers one it has stored before as a duplicate.

Invariant: a batch that may have been stored (`indefinite`) keeps its sequence and its bytes
until it is resolved. A batch that was certainly not stored loses its sequence on recovery, so
that one given up leaves no gap behind it.
Invariant: bound batches stand before unbound ones in `waiting`, and `next_sequence` follows the
last bound one.

When a batch that may have been stored is given up, and was in fact not stored, the leader
answers the next with OUT_OF_ORDER_SEQUENCE. The partition then continues under a new producer
id: what certainly was not stored is sent again, what may have been is reported as lost with
`indefinite` set, because sending it under another id could store it twice.

Of a batch with ids the leader may store any part, so no sequence can follow it. It has an epoch of its
own, and is in flight alone.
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
UNBOUND: Final = -1
IDENTITY_RESETS_MAX: Final = 3
"""A batch that is out of order even as the first of a new producer id fails."""


class RecordMetadata(NamedTuple):
    """Where a produced record was stored.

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
    """Producer id and epoch."""

    producer_id: int
    producer_epoch: int


Delivery = Callable[[RecordMetadata | None, ClientError | None], None]
"""Called once with either what was stored or why it was not."""


@dataclass(slots=True, eq=False)
class Batch:
    """Records of one partition that are stored together or not at all.

    The compiled codec adds records, too, and knows the attributes for that by name.
    """

    queue: PartitionQueue
    created_ms: float
    first_timestamp_ms: int
    max_timestamp_ms: int = field(init=False)
    default_timestamp_ms: int = field(init=False)
    """Of records that bring none of their own; `default_tail` is its field."""
    default_tail: bytes = b""
    content: bytearray = field(default_factory=bytearray)
    """The serialized RecordSet of `count` records, until the payload is made of it."""
    count: int = 0
    content_bytes: int = 0
    """The size that it had then."""
    reserved_bytes: int = 0
    deliveries: list[tuple[int, int, Delivery]] | None = None
    all_told: bool = False
    """The deliveries speak for every record, not only for their own."""
    waiters: list[Callable[[], None]] | None = None
    expected_end_offset: int | None = None
    payload: bytes | None = None
    codec: int = 0
    flags: int = 0
    """HAS_EXPIRY, DEDUPLICATE."""
    preparing: bool = False
    frame_header: bytes | None = None
    """What stands before the payload in the serialized RecordBatch."""
    base_sequence: int = UNBOUND
    attempts: int = 0
    identity_resets: int = 0
    sent_ms: float = 0.0
    throttled_ms: float = 0.0
    """How long a quota has held it back. This time does not count toward the delivery timeout."""
    outstanding: bool = False
    indefinite: bool = False
    resolved: bool = False
    last_error: ClientError | None = None

    def __post_init__(self) -> None:
        self.max_timestamp_ms = self.default_timestamp_ms = self.first_timestamp_ms

    @property
    def has_ids(self) -> bool:
        """Each of its records has one."""
        return bool(self.flags & DEDUPLICATE)


@dataclass(slots=True, eq=False)
class PartitionQueue:
    """One partition's batches and what is known about sending them."""

    topic: str
    topic_id: int
    partition: int
    idempotent: bool
    max_in_flight: int
    backoff: Backoff
    content_bytes_max: int = BATCH_CONTENT_BYTES_MAX
    """Uncompressed bytes that surely fit in one batch of the topic."""
    identity: ProducerIdentity | None = None
    next_sequence: int = 0
    after_ids: bool = False
    """The batch that was sent last has ids."""
    open_batch: Batch | None = None
    overdue: bool = False
    """The open batch lingers no longer, but could not be sent yet: it goes on filling."""
    waiting: deque[Batch] = field(default_factory=deque)
    in_flight: deque[Batch] = field(default_factory=deque)
    outstanding: int = 0
    recovering: bool = False
    blocked: bool = False
    """A backoff is under way."""
    successor: PartitionQueue | None = None
    """Of the topic that was made anew under the same name: what waits here goes there."""
    unknown_since_ms: float | None = None
    """When a leader first said that it does not know the topic."""

    @property
    def may_send(self) -> bool:
        """Whether the next waiting batch may be sent now, given its identity."""
        return (
            bool(self.waiting)
            and not self.recovering
            and not self.blocked
            and len(self.in_flight) < self.max_in_flight
            and not (self.in_flight and (self.after_ids or self.waiting[0].has_ids))
        )

    @property
    def may_seal(self) -> bool:
        """The open batch is overdue, and no other batch of the partition is in its way."""
        return self.overdue and not self.waiting and len(self.in_flight) < self.max_in_flight

    def take_next(self, now_ms: float) -> Batch:
        """Move the next batch into flight, binding its sequence."""
        batch = self.waiting.popleft()
        if self.idempotent and batch.base_sequence == UNBOUND:
            if self.identity is not None and (batch.has_ids or self.after_ids):
                # An epoch that wraps is fenced, which leads to a new producer id.
                epoch = (self.identity.producer_epoch + 1) % SEQUENCE_MODULUS
                self.identity, self.next_sequence = self.identity._replace(producer_epoch=epoch), 0
            batch.base_sequence = self.next_sequence
            self.next_sequence = (self.next_sequence + batch.count) % SEQUENCE_MODULUS
            batch.frame_header = None
        self.after_ids = batch.has_ids
        batch.attempts += 1
        batch.last_error = None
        batch.sent_ms = now_ms
        batch.outstanding = True
        self.outstanding += 1
        self.in_flight.append(batch)
        return batch

    def on_stored(self, batch: Batch) -> bool:
        """An answer said that it is stored. True when every answer is in and `recover` is due."""
        self._answered(batch)
        self.in_flight.remove(batch)
        self.backoff.reset()
        self.unknown_since_ms = None
        return self._recovery_due()

    def on_failed(self, batch: Batch, error: ClientError) -> bool:
        """An answer was an error, or no answer will come (then `error.indefinite`).

        The caller has resolved the batch if it gives it up. True when `recover` is due.
        """
        self._answered(batch)
        batch.last_error = error
        batch.indefinite = batch.indefinite or error.indefinite
        self.recovering = True
        return self._recovery_due()

    def _answered(self, batch: Batch) -> None:
        batch.outstanding = False
        self.outstanding -= 1

    def _recovery_due(self) -> bool:
        return self.recovering and self.outstanding == 0

    def recover(self) -> list[tuple[Batch, ClientError]]:
        """Put what is left back in line; returns the batches to give up, with the reason.

        All in-flight batches are answered. Those already resolved are forgotten here.
        """
        order = list(self.in_flight)
        self.in_flight.clear()
        self.recovering = False
        lost = self._continue_under_new_identity(order)
        if self.identity is not None:
            self._unbind_certain(order)
        self.waiting.extendleft(reversed([batch for batch in order if not batch.resolved]))
        return lost

    def inherit(self, old: PartitionQueue) -> list[Batch]:
        """Take what waits for the topic that this one replaced, in front of what waits here.

        Returns what can not come along: what the old topic may have stored, and what was to be
        stored at a certain end of its log.
        """
        moved: list[Batch] = []
        left: list[Batch] = []
        for batch in old.waiting:
            if batch.indefinite or batch.expected_end_offset is not None:
                left.append(batch)
                continue
            batch.queue = self
            batch.base_sequence = UNBOUND
            batch.frame_header = None
            moved.append(batch)
        old.waiting.clear()
        self.waiting.extendleft(reversed(moved))
        return left

    def _unbind_certain(self, order: list[Batch]) -> None:
        """Take the sequences back from batches behind the last that may have been stored."""
        if self.waiting and self.waiting[0].base_sequence != UNBOUND:
            return  # one that may have been stored stands behind them
        keep = 0
        for index, batch in enumerate(order):
            if batch.indefinite:
                keep = index + 1
        if keep < len(order):
            self.next_sequence = order[keep].base_sequence
            for batch in order[keep:]:
                batch.base_sequence = UNBOUND
                batch.frame_header = None

    def _continue_under_new_identity(self, order: list[Batch]) -> list[tuple[Batch, ClientError]]:
        """If the first unresolved batch met a gap, begin a new identity for this partition."""
        head = next((batch for batch in order if not batch.resolved), None)
        if head is None or not self._is_identity_broken(head.last_error):
            return []
        lost: list[tuple[Batch, ClientError]] = []
        order.extend(self.waiting)
        self.waiting.clear()
        for batch in order:
            if batch.resolved or batch.base_sequence == UNBOUND:
                continue
            batch.identity_resets += 1
            if batch.indefinite or batch.identity_resets > IDENTITY_RESETS_MAX:
                lost.append((batch, self._sequence_broken(batch)))
            else:
                batch.base_sequence = UNBOUND
                batch.frame_header = None
        self.identity = None
        self.next_sequence = 0
        lost_batches = {id(batch) for batch, _ in lost}
        order[:] = [batch for batch in order if id(batch) not in lost_batches]
        return lost

    def _is_identity_broken(self, error: ClientError | None) -> bool:
        return error is not None and error.reason in (
            Reason.OUT_OF_ORDER_SEQUENCE.name,
            Reason.PRODUCER_FENCED.name,
        )

    def _sequence_broken(self, batch: Batch) -> SequenceBroken:
        error = batch.last_error
        message = (
            f"{self.topic}/{self.partition}: an earlier batch was lost, so that this one "
            f"({batch.count} records) could not be placed after it"
        )
        return SequenceBroken(
            message if error is None else f"{message}: {error.message}",
            reason=Reason.OUT_OF_ORDER_SEQUENCE.name,
            code=FAILED_PRECONDITION,
            metadata=error.metadata if error is not None else None,
            indefinite=batch.indefinite,
        )
