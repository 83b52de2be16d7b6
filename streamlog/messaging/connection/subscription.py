"""Represents a queue's consumer at the node that its client is connected to.

The consumer calculates its credit: how many messages and bytes the queue's host may send it.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final, NamedTuple, Protocol

from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.transport.link import QueueLink
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging import names
from streamlog.queues.receipts import message_key_of
from streamlog.v1.record_pb2 import Record

UNSETTLED_MAX: Final = 25_000
"""The most delivered but unacknowledged messages that one channel may have.

This limit also applies if the client sets a prefetch of 0, or a prefetch above the limit.
"""
WINDOW_MESSAGES: Final = 1_000
WINDOW_BYTES: Final = 1 << 20
"""The most bytes that a queue's host may have in flight to one consumer.

The host may exceed this by one batch. WINDOW_MESSAGES limits the number of messages in flight.
"""
UNLIMITED: Final = 1 << 62


class ChannelListener(Protocol):
    """The callbacks of a channel's protocol adapter. They must not block or raise."""

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        """Handle the outcome of published messages: all destinations stored them, or one refused them."""

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        """Send a consumer's messages to the client. Their delivery numbers begin at `first_delivery_number`.

        The adapter may modify the records. `failures` is the number of their earlier deliveries, not
        counting those that were requeued before a client saw them.
        """

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        """Handle the end of a consumer whose queue is gone."""

    def on_failed(self, error: StreamlogError) -> None:
        """Handle the channel's closing, after a lost permission or a consumer's timeout."""


class QueuePosition(NamedTuple):
    """A message's position in its queue. Sequence numbers rise, but may have gaps."""

    sequence_number: int
    enqueued_at_ms: int


class _ConsumerChannel(Protocol):
    """The part of `MessagingChannel` that its consumers need."""

    session: VirtualHostOperations
    flow: FlowControl
    listener: ChannelListener

    @property
    def remaining_prefetch(self) -> int: ...

    def deliver_waiting(self, consumer: ChannelConsumer) -> None: ...

    def remove_consumer(self, consumer: ChannelConsumer) -> None: ...


class ChannelConsumer:
    """A queue's consumer at its client's node. It gets no messages until `start` is called."""

    def __init__(
        self,
        channel: _ConsumerChannel,
        link: QueueLink,
        tag: str,
        registration: pb.Consumer,
        *,
        auto_ack: bool,
    ) -> None:
        self._channel = channel
        self.link = link
        self.tag = tag
        self.registration = registration
        self.auto_ack = auto_ack
        self.prefetch = self.unsettled_count = self._received_message_count = (
            self._received_bytes
        ) = 0
        self.timeout_ms = link.options.consumer_timeout_ms
        self.is_running = False
        self._is_paused = self.is_awaiting_requeue = False
        self.remaining_credit = UNLIMITED
        """How many more messages the client has asked for, in a protocol with credit such as AMQP 1.0."""
        self._window_fraction_used = 0.0
        """How much of the flow-control window the consumer has used since it last sent credit to the host.

        It is a fraction of WINDOW_MESSAGES or WINDOW_BYTES. At one half, the consumer sends new credit.
        """
        self.positions: Sequence[QueuePosition] = ()
        """During `ChannelListener.deliver`, the position of each record, if the consumer asked for them."""
        self.waiting_deliveries: list[pb.Delivery] = []
        """The messages for which the channel's own prefetch has no room yet."""

    def start(self, prefetch: int = 0) -> None:
        """Start deliveries to the consumer, or change the prefetch of a consumer that is running."""
        self.prefetch = prefetch
        self.is_running = True
        self.link.renew_credit(self)

    @property
    def cancellation_reason(self) -> str:
        """The explanation for a client whose consumer the core has cancelled."""
        if self.link.queue.node and self.link.queue.name.startswith(names.USER_QUEUE_PREFIX):
            return "the subscriber fell too far behind its topic, or an operator removed it"
        return f"the queue {self.link.queue.name!r} was deleted"

    def grant_credit(self, count: int) -> None:
        """Set how many more messages the consumer may get, and start it if necessary."""
        self.remaining_credit = count
        self.start(self.prefetch)

    def set_paused(self, *, is_paused: bool) -> None:
        """Pause or resume this consumer alone. Messages that are in flight still arrive."""
        if is_paused != self._is_paused:
            self._is_paused = is_paused
            self.link.renew_credit(self)

    def preserve_session_order(self) -> None:
        """Keep a message session in order when one of its messages is requeued.

        The messages that are on their way to this consumer are requeued too, and the consumer gets no
        credit until the queue's host has confirmed the first requeue.
        """

        def resume() -> None:
            self.is_awaiting_requeue = False
            self.link.renew_credit(self)

        if self.registration.session_token and not self.is_awaiting_requeue:
            self.is_awaiting_requeue = True
            self.link.renew_credit(self)
            self.link.call_when_confirmed(resume)

    async def drain(self) -> None:
        """Deliver the queue's current messages within the client's credit, and then zero the credit."""
        while previous_credit := self.remaining_credit:
            self.link.renew_credit(self)
            if (
                not (await self.link.call(query=pb.QUERY_COUNT)).messages
                or self.remaining_credit == previous_credit
            ):
                break
        self.grant_credit(0)

    def current_credit(self, *, is_new_link: bool = False) -> pb.Credit:
        if is_new_link:
            self._received_message_count = self._received_bytes = 0
        message_allowance = min(WINDOW_MESSAGES, self.remaining_credit)
        channel = self._channel
        self._window_fraction_used = 0
        if not self.auto_ack:
            message_allowance = min(
                message_allowance,
                channel.remaining_prefetch,
                (self.prefetch or UNSETTLED_MAX) - self.unsettled_count,
            )
        is_blocked = self.waiting_deliveries or self._is_paused or self.is_awaiting_requeue
        if is_blocked or not (self.is_running and channel.flow.may_receive()):
            message_allowance = 0
        return pb.Credit(
            consumer=self.registration.id,
            messages=self._received_message_count + max(0, message_allowance),
            size_bytes=self._received_bytes + WINDOW_BYTES,
        )

    def on_delivery(self, delivery: pb.Delivery) -> None:
        self._received_message_count += len(delivery.receipts)
        self._received_bytes += delivery.size_bytes
        self.registration.was_active = True
        if delivery.buckets:
            self.registration.buckets[:] = sorted({*self.registration.buckets, *delivery.buckets})
        self._channel.session.guard.charge_quota(QuotaKind.FETCH, delivery.size_bytes)
        self.waiting_deliveries.append(delivery)
        self._channel.deliver_waiting(self)
        self._window_fraction_used += max(
            len(delivery.receipts) / WINDOW_MESSAGES, delivery.size_bytes / WINDOW_BYTES
        )
        if (
            self._window_fraction_used >= 1 / 2
            or self.waiting_deliveries
            or not self._channel.flow.may_receive()
        ):
            self.link.renew_credit(self)

    def drop_duplicates(self, message_keys: Container[bytes]) -> None:
        """Discard the waiting copies of messages that a client has acknowledged."""
        for delivery in self.waiting_deliveries:
            for index in reversed(range(len(delivery.receipts))):
                if message_key_of(delivery.receipts[index]) in message_keys:
                    self.link.settle([delivery.receipts.pop(index)], "acknowledged")
                    del delivery.records[index]
                    del delivery.sequence_numbers[index : index + 1]
                    del delivery.enqueued_at_ms[index : index + 1]
        if not all(delivery.receipts for delivery in self.waiting_deliveries):
            self.waiting_deliveries = [
                delivery for delivery in self.waiting_deliveries if delivery.receipts
            ]
            self.link.renew_credit(self)

    def on_cancelled(self) -> None:
        self._channel.remove_consumer(self)
        self._channel.listener.on_cancelled(self)
