"""Keeps one consumer at its client's node, and works out how much the queue's host may send it."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final, NamedTuple, Protocol

from streamlog.messaging.definitions import Definitions
from streamlog.messaging.flow import Flow
from streamlog.messaging.link import Link
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.access.rules import Usage
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging import names
from streamlog.queues.receipts import message_of
from streamlog.v1.record_pb2 import Record

UNSETTLED_MAX: Final = 25_000
"""The most unsettled messages of a channel. It also replaces a prefetch of 0, or a higher one."""
WINDOW_MESSAGES: Final = 1_000
WINDOW_BYTES: Final = 1 << 20
"""The most that a host sends ahead of a consumer's connection, plus one batch.

WINDOW_MESSAGES limits the number of those messages.
"""
UNLIMITED: Final = 1 << 62


class Listener(Protocol):
    """The callbacks of a channel's protocol adapter. They must not block or raise."""

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Handle the outcome of published messages: all destinations stored them, or one refused them."""

    def deliver(
        self,
        consumer: Subscription,
        first: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        """Send messages to the client. They are numbered from `first`, and may be changed.

        `failures` counts their earlier deliveries, without those that were settled as "unseen".
        """

    def cancelled(self, consumer: Subscription) -> None:
        """Handle the end of a consumer whose queue is gone."""

    def failed(self, error: StreamlogError) -> None:
        """Handle the channel's closing, after a lost permission or a consumer's timeout."""


class Position(NamedTuple):
    """A message's position in its queue. Sequence numbers rise, but may have gaps."""

    sequence_number: int
    enqueued_at_ms: int


class _Channel(Protocol):
    """The part of `Channel` that its consumers need."""

    session: Definitions
    flow: Flow
    listener: Listener

    @property
    def room(self) -> int: ...

    def hand_over(self, consumer: Subscription) -> None: ...

    def forget(self, consumer: Subscription) -> None: ...


class Subscription:
    """A queue's consumer at its client's node. It gets no messages until `start` is called."""

    def __init__(
        self, channel: _Channel, link: Link, tag: str, told: pb.Consumer, *, auto_ack: bool
    ) -> None:
        self._channel, self.link, self.tag = channel, link, tag
        self.told, self.auto_ack = told, auto_ack
        self.prefetch = self.unsettled = self._received = self._received_bytes = 0
        self.timeout_ms, self.is_running = link.options.consumer_timeout_ms, False
        self._is_paused = self.is_rewinding = False
        self.allowance = UNLIMITED
        """How many more messages the client has asked for, in a protocol with credit such as AMQP 1.0."""
        self._untold = 0.0
        """The fraction of the window that was used since credit was last sent to the host."""
        self.positions: Sequence[Position] = ()
        """During `Listener.deliver`, the position of each record, if the consumer asked for them."""
        self.waiting: list[pb.Delivery] = []
        """The messages for which the channel's own prefetch has no room yet."""

    def start(self, prefetch: int = 0) -> None:
        """Let the messages flow, or change the prefetch of a running consumer."""
        self.prefetch, self.is_running = prefetch, True
        self.link.renew_credit(self)

    @property
    def why_cancelled(self) -> str:
        """The explanation for a client whose consumer the core has cancelled."""
        if self.link.queue.node and self.link.queue.name.startswith(names.OWN_PREFIX):
            return "the subscriber fell too far behind its topic, or an operator removed it"
        return f"the queue {self.link.queue.name!r} was deleted"

    def allow(self, count: int) -> None:
        """Start the consumer if necessary, and let only this many further messages flow."""
        self.allowance = count
        self.start(self.prefetch)

    def set_paused(self, *, is_paused: bool) -> None:
        """Pause or resume this consumer alone. Messages that are in flight still arrive."""
        if is_paused != self._is_paused:
            self._is_paused = is_paused
            self.link.renew_credit(self)

    def rewind(self) -> None:
        """Keep a message session's in-flight messages from overtaking one that is requeued now.

        They are requeued too, and the consumer has no credit until the host has confirmed the first
        return.
        """

        def resume() -> None:
            self.is_rewinding = False
            self.link.renew_credit(self)

        if self.told.session_token and not self.is_rewinding:
            self.is_rewinding = True
            self.link.renew_credit(self)
            self.link.when_confirmed(resume)

    async def drain(self) -> None:
        """Deliver the queue's current messages within the client's credit, and then zero the credit."""
        while before := self.allowance:
            self.link.renew_credit(self)
            if (
                not (await self.link.call(query=pb.QUERY_COUNT)).messages
                or self.allowance == before
            ):
                break
        self.allow(0)

    def credit(self, *, is_new_link: bool = False) -> pb.Credit:
        if is_new_link:
            self._received = self._received_bytes = 0
        room, channel, self._untold = min(WINDOW_MESSAGES, self.allowance), self._channel, 0
        if not self.auto_ack:
            room = min(room, channel.room, (self.prefetch or UNSETTLED_MAX) - self.unsettled)
        is_held_up = self.waiting or self._is_paused or self.is_rewinding
        if is_held_up or not (self.is_running and channel.flow.may_receive()):
            room = 0
        return pb.Credit(
            consumer=self.told.id,
            messages=self._received + max(0, room),
            size_bytes=self._received_bytes + WINDOW_BYTES,
        )

    def receive(self, delivery: pb.Delivery) -> None:
        self._received += len(delivery.receipts)
        self._received_bytes += delivery.size_bytes
        self.told.was_active = True
        if delivery.buckets:
            self.told.buckets[:] = sorted({*self.told.buckets, *delivery.buckets})
        self._channel.session.guard.charge(Usage.FETCH, delivery.size_bytes)
        self.waiting.append(delivery)
        self._channel.hand_over(self)
        self._untold += max(
            len(delivery.receipts) / WINDOW_MESSAGES, delivery.size_bytes / WINDOW_BYTES
        )
        if self._untold >= 1 / 2 or self.waiting or not self._channel.flow.may_receive():
            self.link.renew_credit(self)

    def drop(self, messages: Container[bytes]) -> None:
        """Discard the waiting copies of messages that a client has acknowledged."""
        for each in self.waiting:
            for index in reversed(range(len(each.receipts))):
                if message_of(each.receipts[index]) in messages:
                    self.link.settle([each.receipts.pop(index)], "acknowledged")
                    del each.records[index]
                    del each.sequence_numbers[index : index + 1]
                    del each.enqueued_at_ms[index : index + 1]
        if not all(each.receipts for each in self.waiting):
            self.waiting = [each for each in self.waiting if each.receipts]
            self.link.renew_credit(self)

    def lost(self) -> None:
        self._channel.forget(self)
        self._channel.listener.cancelled(self)
