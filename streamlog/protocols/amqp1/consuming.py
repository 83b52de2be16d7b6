"""Implements the AMQP 1.0 link on which a client receives from a queue or a subscription.

Each link has its own channel in the messaging core, so that a lost permission ends only that link.

Invariant: the messages that wait in a link never exceed its credit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple
from urllib.parse import quote

from streamlog.messaging.session import ChannelConsumer, SettleOutcome, SubscriptionOptions
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import CONSUMER_TIMEOUT_MS, TTL_MS_MAX
from streamlog.model.messaging.envelope import Envelope, expiration_ms
from streamlog.model.messaging.names import TEMPORARY_PREFIX, check_name
from streamlog.protocols.amqp1.errors import (
    Amqp1Condition,
    Amqp1Error,
    limit_exceeded_error,
    malformed_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import Composite, build_composite
from streamlog.protocols.amqp1.links import Amqp1Link
from streamlog.protocols.amqp1.messages import encode_message
from streamlog.protocols.amqp1.values import DescribedValue
from streamlog.protocols.amqp1.window import WORK_PER_FRAME, SessionWindow
from streamlog.protocols.messaging.listeners import NullChannelListener
from streamlog.v1.record_pb2 import Record

WAITING_BYTES_MAX: Final = 1 << 20
"""A link takes no more messages from its queue while this many bytes wait to be written."""
UNDELIVERABLE_MAX: Final = 1_000
_SELECTOR_FILTER: Final = (0x468C_0000_0004, "apache.org:selector-filter:string")
_NO_LOCAL_FILTER: Final = (0x468C_0000_0003, "apache.org:no-local-filter:list")

DeliveryOutcome = SettleOutcome | Literal["undeliverable"]
_OUTCOME_BY_STATE: Final[dict[str, DeliveryOutcome]] = {
    "accepted": "acknowledged", "rejected": "rejected", "released": "unseen",
}  # fmt: skip


def outcome_of_delivery_state(state: Composite | None) -> DeliveryOutcome | None:
    """Translate an AMQP delivery state, such as `accepted`, into the messaging core's outcome.

    Return None for a state that does not end the delivery, such as `received`.
    """
    if state is None or state.kind != "modified":
        return _OUTCOME_BY_STATE.get(state.kind) if state else None
    if state.undeliverable_here:
        return "undeliverable"
    return "requeued" if state.delivery_failed else "unseen"


class UnsettledDelivery(NamedTuple):
    """A message that was sent to the client, and that the client has not settled yet.

    The client knows it by `delivery_id`, and the messaging core by `number`.
    """

    link: ConsumerLink
    delivery_id: int
    number: int
    expires_at_ms: int | None


class ConsumerLink(Amqp1Link):
    """An AMQP 1.0 link on which the node sends messages to the client.

    Each link opens its own channel in the messaging core, and receives its deliveries from that channel.
    """

    tag: bytes | None = None

    def __init__(
        self, window: SessionWindow, handle: int, unsettled: dict[int, UnsettledDelivery]
    ) -> None:
        super().__init__(window, handle)
        self.channel, self.unsettled = self.client.session.open_channel(self), unsettled
        """The link's channel in the messaging core, and the unsettled deliveries of its AMQP session.

        `unsettled` is keyed by delivery id, and all links of the session share it.
        """
        self.delivery_numbers_in_transactions: set[int] = set()
        """The messaging core's numbers of the deliveries that the client has settled in open transactions.

        The link's channel stays open as long as there are any, even after the link has ended.
        """
        self._delivery_id_by_number: dict[int, int] = {}
        self._consumer: ChannelConsumer | None = None
        self._subscription_options = SubscriptionOptions()
        self._default_outcome: DeliveryOutcome = "unseen"
        self._unsent_messages: deque[tuple[int, Record, int, int]] = deque()
        """The messages that wait to be sent to the client.

        Each is a tuple of its delivery number, its record, its count of failed deliveries and its size.
        """
        self._unsent_bytes = self._message_bytes_max = self._undeliverable_count = (
            self._last_delivery_number
        ) = 0
        self.is_presettled = self._is_draining = self._has_dead_letter_exchange = (
            self._is_attached_to_unsubscribe
        ) = False

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        if (source := attach.source) is None:
            return {"source": await self._find_durable_subscription(attach)}
        if source.kind != "source":
            raise malformed_error(f"the source of a link cannot be a {source.kind}")
        address = await self._resolve_address(source)
        subscription_options = self._parse_filters(source)
        if "::" in address.key and address.exchange:
            raise unsupported_error(
                f"ADDRESS::QUEUE is not supported, as in {address.key!a}; use a shared subscription"
            )
        if address.exchange:
            self._subscription_options = subscription_options = self._with_subscription_name(
                subscription_options, attach.name, source
            )
            if address.key.startswith(TEMPORARY_PREFIX):
                await self.client.session.find_queue(address.key, "take from")
        elif source.distribution_mode == "copy":
            raise unsupported_error(
                "browsing a queue is not supported; receive with a consumer instead"
            )
        self._consumer = consumer = await self.client.endpoints.consume(
            self.channel, address, attach.name[:200], subscription_options
        )
        if consumer.timeout_ms == CONSUMER_TIMEOUT_MS:  # JMS may keep its prefetch for any time.
            consumer.timeout_ms = TTL_MS_MAX
        self._has_dead_letter_exchange = consumer.link.options.dead_letter_exchange is not None
        self.is_presettled = attach.snd_settle_mode == 1
        self._message_bytes_max = attach.max_message_size
        self._default_outcome = outcome_of_delivery_state(source.default_outcome) or "unseen"
        return {"source": source}

    def _parse_filters(self, source: Composite) -> SubscriptionOptions:
        options = SubscriptionOptions()
        for name, source_filter in (source.filter or {}).items():
            match source_filter:
                case DescribedValue(descriptor, str(text)) if descriptor in _SELECTOR_FILTER:
                    options = options._replace(selector=str(text))
                case DescribedValue(descriptor, _) if descriptor in _NO_LOCAL_FILTER:
                    options = options._replace(not_from=self.client.container_id)
                case _:
                    error_message = (
                        f"the filter {name!a:.60} is not supported; use a selector or no-local"
                    )
                    raise unsupported_error(error_message)
        return options

    def _with_subscription_name(
        self, subscription_options: SubscriptionOptions, link_name: str, source: Composite
    ) -> SubscriptionOptions:
        """Add the subscription's name to the options, if the subscription is durable or shared.

        The name is the link's name. Links that share a subscription append a suffix after "|", which is
        removed here.
        """
        if not ((is_shared := "shared" in source.capabilities) or source.durable):
            return subscription_options
        check_name("subscription", name := link_name.partition("|")[0] if is_shared else link_name)
        client_id = "" if "global" in source.capabilities else self.client.container_id
        return subscription_options._replace(
            name=name, client_id=client_id, is_durable=bool(source.durable), is_shared=is_shared
        )

    async def _find_durable_subscription(self, attach: Composite) -> DescribedValue:
        """Find the durable subscription that a client wants to delete."""
        durable_source = Composite(durable=True, capabilities=attach.desired)
        options = self._with_subscription_name(SubscriptionOptions(), attach.name, durable_source)
        if (subscription := await self.client.endpoints.describe_subscription(options)) is None:
            error_message = f"there is no durable subscription named {options.name!a}"
            raise Amqp1Error(Amqp1Condition.NOT_FOUND, error_message)
        self._subscription_options = options
        self._is_attached_to_unsubscribe = True
        bound_address, _ = subscription
        address = f"/exchanges/{quote(bound_address.exchange, safe='')}/{quote(bound_address.key, safe='')}"
        return build_composite("source", address=address, durable=2, expiry_policy="never")

    async def handle_flow(self, frame: Composite) -> None:
        if frame.properties and "txn-id" in frame.properties:
            raise unsupported_error(
                "transactional acquisition is not supported; settle in a transaction"
            )
        self._update_credit(frame)
        if (consumer := self._consumer) is None:
            if self._credit:
                raise unsupported_error("a link without a source can only delete its subscription")
            return
        self._is_draining = False
        self._requeue_unsent(self._credit)
        consumer.grant_credit(self._credit - len(self._unsent_messages))
        if frame.drain:
            await consumer.drain()
            self._is_draining = not self.is_ended
        elif frame.echo:
            self._send_flow()
        self._resume_if_all_sent()

    def _resume_if_all_sent(self) -> None:
        """Resume the consumer once the link has no unsent messages, and complete any requested drain."""
        if self._consumer and not (self._unsent_messages or self.window.current_sender is self):
            self._consumer.set_paused(is_paused=False)
            if self._is_draining:
                self._delivery_count += self._credit
                self._credit = 0
                self._is_draining = False
                self._send_flow(drain=True)

    def _requeue_unsent(self, keep_count: int) -> None:
        """Return the newest unsent messages to their queue, so that at most `keep_count` remain."""
        returned_messages = [
            self._unsent_messages.pop() for _ in range(len(self._unsent_messages) - keep_count)
        ]
        self._add_unsent_bytes(-sum(size for _, _, _, size in returned_messages))
        self._settle_in_messaging_core(
            [delivery_number for delivery_number, _, _, _ in reversed(returned_messages)], "unseen"
        )

    def _add_unsent_bytes(self, size: int) -> None:
        self._unsent_bytes += size
        self.window.waiting_bytes += size

    # The window calls these methods.

    def take_next_message(self, delivery_id: int) -> bytes | None:
        if not self._unsent_messages:
            return None
        delivery_number, record, failure_count, size = self._unsent_messages[0]
        encoded_message, expires_at_ms = self._encode_message(
            delivery_number, record, failure_count
        )
        if self._message_bytes_max and len(encoded_message) > self._message_bytes_max:
            error_message = f"a message has {len(encoded_message)} bytes, and your max-message-size is {self._message_bytes_max}"
            self.on_failed(Amqp1Error(Amqp1Condition.MESSAGE_SIZE_EXCEEDED, error_message))
            return None
        self._unsent_messages.popleft()
        self._add_unsent_bytes(-size)
        if expires_at_ms and expiration_ms(record) == 0 and self._consumer:
            # It expired before it reached the queue, which passes it to a waiting consumer anyway.
            self._settle_in_messaging_core([delivery_number], "rejected")
            replacement_credit = 0 if self._is_draining else 1
            self._consumer.grant_credit(self._consumer.remaining_credit + replacement_credit)
            self.window.schedule_sender(self)
            self._resume_if_all_sent()
            return None
        self._delivery_count += 1
        self._credit = self._credit - 1
        self._last_delivery_number = delivery_number
        if not self.is_presettled:
            self.track_unsettled(
                UnsettledDelivery(self, delivery_id, delivery_number, expires_at_ms)
            )
        return encoded_message

    def _encode_message(
        self, delivery_number: int, record: Record, failure_count: int
    ) -> tuple[bytes, int | None]:
        del delivery_number
        return encode_message(Envelope.from_record(record), record.value, failure_count)

    def on_message_sent(self) -> None:
        if self.is_presettled:
            self._settle_in_messaging_core([self._last_delivery_number], "acknowledged")
        self._resume_if_all_sent()

    # Settlements.

    def track_unsettled(self, delivery: UnsettledDelivery) -> None:
        """Record a delivery as unsettled, until the client settles it."""
        self.unsettled[delivery.delivery_id], self._delivery_id_by_number[delivery.number] = (
            delivery,
            delivery.delivery_id,
        )

    def settle(self, deliveries: list[UnsettledDelivery], outcome: DeliveryOutcome | None) -> None:
        """Apply the client's outcome to deliveries, or the link's default outcome if `outcome` is None.

        The caller must have removed the deliveries from `unsettled`. A message that the client marks as
        undeliverable is not requeued, because the queue would send it straight back. The link keeps that
        message until the link ends, unless the message has expired or can be dead-lettered.
        """
        for delivery in deliveries:
            self._delivery_id_by_number.pop(delivery.number, None)
        consumer = self._consumer
        if (
            outcome == "unseen"
            and consumer
            and self.channel.supports_returned_outcome(consumer.link)
        ):
            outcome = "returned"  # The queue may delay what a client releases.
        if (outcome := outcome or self._default_outcome) == "undeliverable":
            if not self._has_dead_letter_exchange:
                now_ms = self.client.session.core.clock.wall_ms()
                delivery_count = len(deliveries)
                deliveries = [
                    delivery
                    for delivery in deliveries
                    if 0 < (delivery.expires_at_ms or 0) <= now_ms
                ]
                self._undeliverable_count += delivery_count - len(deliveries)
            outcome = "rejected"
        self._settle_in_messaging_core([delivery.number for delivery in deliveries], outcome)
        if self._undeliverable_count > UNDELIVERABLE_MAX:
            self.on_failed(
                limit_exceeded_error(UNDELIVERABLE_MAX, "undeliverable messages for a link")
            )
        self._close_channel_if_done()

    def _settle_in_messaging_core(
        self, delivery_numbers: list[int], outcome: SettleOutcome
    ) -> None:
        if delivery_numbers and not self.channel.is_closed:
            self.channel.settle(delivery_numbers, outcome)

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        consumer = self._consumer
        self._consumer = None
        if consumer in self.channel.consumers:
            self.channel.remove_consumer(consumer)
        self._settle_in_messaging_core(
            [
                delivery_number
                for delivery_number, delivery_id in self._delivery_id_by_number.items()
                if self.unsettled.pop(delivery_id, None)
            ],
            outcome,
        )
        self._delivery_id_by_number.clear()
        self._requeue_unsent(0)
        self.window.remove_sender(self)
        self._close_channel_if_done()

    def _close_channel_if_done(self) -> None:
        if self.is_ended and not self.delivery_numbers_in_transactions:
            self.channel.close()
            self.channel.listener = NullChannelListener()  # This breaks a reference cycle.

    async def finish_detach(self, *, is_closed: bool) -> None:
        await self.channel.flush()
        await super().finish_detach(is_closed=is_closed)
        if is_closed and self._subscription_options.is_durable:
            try:
                await self.client.endpoints.unsubscribe(self._subscription_options)
            except StreamlogError as error:
                if error.reason is not Reason.DECLARATION_CONFLICT:
                    raise
                if self._is_attached_to_unsubscribe:
                    error_message = (
                        f"the subscription {self._subscription_options.name!a} still has a consumer"
                    )
                    raise Amqp1Error(Amqp1Condition.RESOURCE_LOCKED, error_message) from None

    # The core calls these methods, and `on_failed`.

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        for delivery_number, record in enumerate(records, first_delivery_number):
            self._add_unsent_bytes(size := WORK_PER_FRAME + record.ByteSize())
            self._unsent_messages.append((delivery_number, record, failures, size))
        consumer.set_paused(is_paused=self._unsent_bytes >= WAITING_BYTES_MAX)
        self.window.schedule_sender(self)

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        self.on_failed(Amqp1Error(Amqp1Condition.RESOURCE_DELETED, consumer.cancellation_reason))

    def on_confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Do nothing, because this channel does not publish."""
