"""Keeps the workers that wait at a queue, and leases messages to them in turn."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, NamedTuple

from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.queues.core.dispatcher import Dispatcher, Lease, Now
from streamlog.queues.core.open_messages import Lessee, Only

ROUND_MESSAGES: Final = 10_000
ROUND_ROWS: Final = 2_000
"""A round serves no further receivers once it has leased this many messages, or rows."""


class Receiver(ABC):
    """A worker that wants messages from a queue: a Receive call or a Consume stream."""

    credit = 0
    """The number of messages that the receiver accepts."""
    consumer_id = 0
    """The id of its stream, or 0 for a call."""
    lease_ms: int | None = None
    """The length of its leases, or None for the queue's setting."""
    only: Only = None
    several_per_key = has_session = False

    def lessee(self, queue: Dispatcher) -> Lessee:
        """Return the options with which the receiver leases messages from this queue."""
        lease_ms = queue.config.lease_ms if self.lease_ms is None else self.lease_ms
        session = self.consumer_id if self.has_session else 0
        return Lessee(lease_ms, self.only, self.several_per_key, session)

    def abandon(self) -> None:  # noqa: B027 - a call is never abandoned
        """End the stream, because its worker has opened another one."""

    @abstractmethod
    def take(self, leases: Sequence[Lease], lease_ms: int, now_ms: float) -> None:
        """Accept leases, which may be none. The receiver has stopped waiting, and may wait again."""


class ServeResult(NamedTuple):
    """The result of one round of serving a queue's receivers."""

    has_leased: bool
    has_more: bool
    """Whether the round stopped at its limit, so that another round must follow."""


class Receivers:
    """The receivers that wait at one queue. They are served in order of arrival."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._queue = dispatcher
        self.waiting: dict[Receiver, None] = {}
        self._impatient: dict[Receiver, None] = {}
        """The waiting receivers that want an answer from the next round, even an empty one."""

    def join(self, receiver: Receiver, *, waits: bool = True) -> None:
        """Add a receiver at the end, unless it is already waiting."""
        self.waiting[receiver] = None
        if not waits:
            self._impatient[receiver] = None

    def leave(self, receiver: Receiver) -> None:
        """Remove a receiver, if it is waiting."""
        self.waiting.pop(receiver, None)
        self._impatient.pop(receiver, None)

    def could_take(self) -> bool:
        """Return whether a waiting receiver accepts one of the offered messages."""
        has_offers = self._queue.open.has_offers
        return has_offers() and any(has_offers(each.only) for each in self.waiting)

    def serve(self, now: Now) -> ServeResult:
        """Lease messages to the waiting receivers in order, up to the limits of one round."""
        queue, messages, rows = self._queue, 0, 0
        for receiver in list(self.waiting) if queue.open.has_offers() else ():
            if messages >= ROUND_MESSAGES or rows >= ROUND_ROWS:
                return ServeResult(has_leased=True, has_more=True)
            if not queue.open.has_offers() or queue.next_delivery_ms > now.monotonic_ms:
                break
            if queue.open.has_offers(receiver.only):
                lessee = receiver.lessee(queue)
                leases = queue.lease(min(receiver.credit, RECEIVE_MESSAGES_MAX), lessee, now)
                self._hand_over(receiver, leases, lessee, now)
                messages += sum([each.message.length for each in leases])
                rows += len(leases)
        for receiver in list(self._impatient):
            self.leave(receiver)
            receiver.take((), receiver.lessee(queue).lease_ms, now.monotonic_ms)
        return ServeResult(has_leased=rows > 0, has_more=False)

    def serve_early(self, now: Now) -> None:
        """Lease messages without a commit, as far as the reservation allows it.

        It stops at the first receiver that it cannot serve, so that none is passed over.
        """
        queue = self._queue
        while self.waiting and queue.open.has_offers():
            lessee = (receiver := next(iter(self.waiting))).lessee(queue)
            count = min(receiver.credit, RECEIVE_MESSAGES_MAX)
            if not (leases := queue.lease_early(count, lessee, receiver.consumer_id, now)):
                return
            self._hand_over(receiver, leases, lessee, now)

    def _hand_over(self, receiver: Receiver, leases: list[Lease], lessee: Lessee, now: Now) -> None:
        if leases:
            self.leave(receiver)
            receiver.take(leases, lessee.lease_ms, now.monotonic_ms)
