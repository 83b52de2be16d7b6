"""Defines the interface of the stores in which a queue's host keeps the messages."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from streamlog.messaging.v1.links_pb2 import Browsed, Publish
from streamlog.queues.recipients import RecipientNodes
from streamlog.v1.queue_service_pb2 import DISPOSITION_NACK, Disposition
from streamlog.v1.record_pb2 import Record


class TakenMessage(NamedTuple):
    """A message that was taken from a store and is not settled yet."""

    receipt: bytes
    record: Record
    stored_at_ms: int
    deliveries: int
    """How often it has been delivered, including this time."""
    redelivered: bool
    sequence_number: int


class MessageStore:
    """The base class of the stores that keep one queue's messages, in order of priority and arrival.

    The default methods behave like an empty store without a log. Coroutines raise StreamlogError.
    """

    topics: Sequence[str] = ()
    """The topics that a consumer of a native queue must be allowed to read."""
    is_inherited = False
    """Whether the queue may have had another host before this one."""
    recipients: RecipientNodes | None = None
    """The nodes that may have unsettled messages of the queue, or None if the queue cannot change hosts.

    After a failover, the next host waits for these nodes to report their messages.
    """

    @property
    def ready_count(self) -> int:
        """The number of messages that wait for delivery, not counting those that a consumer has."""
        return 0

    @property
    def has_deliverable(self) -> bool:
        """Whether a ready message can be taken now.

        The store wakes its host when more become available.
        """
        return self.ready_count > 0

    @property
    def has_leases(self) -> bool:
        """Whether any consumer may have unsettled messages, including a worker of the native queue."""
        return False

    @property
    def is_recovering(self) -> bool:
        """Whether the store has yet to learn, after a failover, which messages consumers still have.

        The store wakes its host once it knows.
        """
        return False

    @property
    def has_ended(self) -> bool:
        """Whether the queue has moved to another node."""
        return False

    @property
    def is_outdated(self) -> bool:
        """Whether the queue's host must replace this store, as when an empty queue gets a topic."""
        return False

    async def append(self, records: Sequence[Record], batch: Publish) -> int:
        """Store the records that the queue admits from a published batch, and return how many are stored.

        `records` are the batch's first records, and may be empty. If an earlier attempt has stored part of
        the same batch, nothing is stored, and that attempt's count is returned. Each record's
        `timestamp_delta_ms` is its time of arrival.
        """
        raise NotImplementedError

    async def take(self, count: int) -> list[TakenMessage]:
        """Hand out up to `count` ready messages, of about 1 MiB at most, for delivery.

        They stay in the store, as unsettled, until `settle` is called with their receipts.
        """
        return []

    async def peek(self, count: int) -> list[tuple[Record, int]]:
        """Return up to `count` of the next records, each with its time of arrival."""
        return []

    async def browse(self, first_sequence_number: int, count: int) -> tuple[list[Browsed], int]:
        """Read up to `count` messages and about 1 MiB without taking them, from `first_sequence_number`.

        Delivered but unsettled messages are included. Also return the sequence number at which to
        continue, or 0 if there are no more messages.
        """
        return [], 0

    def is_taken(self, receipt: bytes) -> bool:
        """Return whether the delivery with this receipt is still unsettled."""
        return False

    async def get_taken(self, receipt: bytes) -> TakenMessage | None:
        """Return the message of an unsettled delivery, or None if the receipt is no longer valid."""
        return None

    def settle(self, receipts: Sequence[bytes], how: Disposition) -> None:
        """Acknowledge, reject or requeue delivered messages. A requeued one keeps its position."""

    def purge(self) -> None:
        """Drop the ready messages."""

    async def ready_bytes(self) -> int:
        """Add up the sizes of the ready messages' bodies."""
        return 0

    def close(self) -> None:
        """Release the store's memory and other resources, because the queue's host has stopped."""

    def requeue_with_delay(
        self, receipts: Sequence[bytes], delay_ms: int, *, has_failed: bool
    ) -> None:
        """Requeue messages that a client has seen, after a delay.

        Only a store with a log can delay them.
        """
        self.settle(receipts, DISPOSITION_NACK)

    def call_when_committed(self, callback: Callable[[], None], *, at_once: bool = False) -> None:
        """Call a function once the settlements so far are committed, or when the store has ended."""
        callback()

    async def wait_for_transactions(self) -> bool:
        """Wait briefly for the open transactions that have published to the queue.

        Return whether all of them have ended. `ready_count` includes the messages of such transactions,
        although they may still abort.
        """
        return True

    async def claim_inherited(self, receipts: Sequence[bytes]) -> None:
        """After a failover, take over the unsettled deliveries that a node got from the former host."""

    async def catch_up(self) -> None:
        """Read to the end of the log, so that all messages stored before the call can be taken."""
