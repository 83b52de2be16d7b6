"""Keeps the workers that wait at a queue, and leases messages to them in turn."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, NamedTuple

from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher, RowLease
from streamlog.queues.core.open_messages import LeaseOptions, PartitionFilter

LEASED_MESSAGES_PER_PASS_MAX: Final = 10_000
ROUND_ROWS: Final = 2_000
"""The number of leased message ranges after which one pass of a queue's loop serves no more workers.

The pass also stops once it has leased LEASED_MESSAGES_PER_PASS_MAX messages.
"""


class QueueReceiver(ABC):
    """A worker that wants messages from a queue: a Receive call or a Consume stream."""

    credit = 0
    """The number of messages that the receiver accepts."""
    consumer_id = 0
    """The id of this receiver's Consume stream, or 0 if the receiver is a single Receive call."""
    lease_ms: int | None = None
    """The length of its leases, or None for the queue's setting."""
    partitions: PartitionFilter = None
    several_per_key = has_session_leases = False

    def lease_options(self, queue: QueueDispatcher) -> LeaseOptions:
        """Return the options with which the receiver leases messages from this queue."""
        lease_ms = queue.config.lease_ms if self.lease_ms is None else self.lease_ms
        stream_id = self.consumer_id if self.has_session_leases else 0
        return LeaseOptions(lease_ms, self.partitions, self.several_per_key, stream_id)

    def abandon(self) -> None:  # noqa: B027 - a call is never abandoned
        """End the stream, because its worker has opened another one."""

    @abstractmethod
    def accept_leases(self, leases: Sequence[RowLease], lease_ms: int, now_ms: float) -> None:
        """Take the messages that were leased to this receiver, which may be none.

        The receiver has been removed from the waiting receivers, and may join them again.
        """


class ServeResult(NamedTuple):
    """The result of one pass of leasing a queue's messages to its waiting workers."""

    has_leased: bool
    has_more: bool
    """Whether the pass stopped at its limit on leased messages, so that another pass must follow."""


class WaitingReceivers:
    """The receivers that wait at one queue. They are served in order of arrival."""

    def __init__(self, dispatcher: QueueDispatcher) -> None:
        self._dispatcher = dispatcher
        self.waiting: dict[QueueReceiver, None] = {}
        self._wanting_immediate_answer: dict[QueueReceiver, None] = {}
        """The receivers that do not long-poll: the queue's next pass answers them, even without messages."""

    def join(self, receiver: QueueReceiver, *, waits: bool = True) -> None:
        """Add a worker to the end of the queue's waiting receivers, unless it is already waiting.

        If `waits` is False, the next pass of the queue's loop answers it even if there are no messages.
        """
        self.waiting[receiver] = None
        if not waits:
            self._wanting_immediate_answer[receiver] = None

    def leave(self, receiver: QueueReceiver) -> None:
        """Remove a receiver, if it is waiting."""
        self.waiting.pop(receiver, None)
        self._wanting_immediate_answer.pop(receiver, None)

    def can_serve_any(self) -> bool:
        """Return whether a message is deliverable from a partition that a waiting receiver accepts."""
        has_deliverable = self._dispatcher.open_messages.has_deliverable
        return has_deliverable() and any(
            has_deliverable(receiver.partitions) for receiver in self.waiting
        )

    def serve(self, now: ClockReading) -> ServeResult:
        """Lease messages to the waiting receivers in order, up to the limits of one round."""
        queue = self._dispatcher
        message_count = 0
        leased_range_count = 0
        for receiver in list(self.waiting) if queue.open_messages.has_deliverable() else ():
            if message_count >= LEASED_MESSAGES_PER_PASS_MAX or leased_range_count >= ROUND_ROWS:
                return ServeResult(has_leased=True, has_more=True)
            if (
                not queue.open_messages.has_deliverable()
                or queue.next_delivery_ms > now.monotonic_ms
            ):
                break
            if queue.open_messages.has_deliverable(receiver.partitions):
                lease_options = receiver.lease_options(queue)
                leases = queue.lease(min(receiver.credit, RECEIVE_MESSAGES_MAX), lease_options, now)
                self._give_leases(receiver, leases, lease_options, now)
                message_count += sum([lease.message.length for lease in leases])
                leased_range_count += len(leases)
        for receiver in list(self._wanting_immediate_answer):
            self.leave(receiver)
            receiver.accept_leases((), receiver.lease_options(queue).lease_ms, now.monotonic_ms)
        return ServeResult(has_leased=leased_range_count > 0, has_more=False)

    def serve_before_commit(self, now: ClockReading) -> None:
        """Lease reserved messages to the waiting streams in order, without waiting for a commit.

        Stop at the first receiver that cannot be served this way, so that no receiver is passed over.
        """
        queue = self._dispatcher
        while self.waiting and queue.open_messages.has_deliverable():
            lease_options = (receiver := next(iter(self.waiting))).lease_options(queue)
            count = min(receiver.credit, RECEIVE_MESSAGES_MAX)
            if not (
                leases := queue.lease_before_commit(count, lease_options, receiver.consumer_id, now)
            ):
                return
            self._give_leases(receiver, leases, lease_options, now)

    def _give_leases(
        self,
        receiver: QueueReceiver,
        leases: list[RowLease],
        lease_options: LeaseOptions,
        now: ClockReading,
    ) -> None:
        if leases:
            self.leave(receiver)
            receiver.accept_leases(leases, lease_options.lease_ms, now.monotonic_ms)
