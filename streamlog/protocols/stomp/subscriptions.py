"""Tracks a STOMP connection's subscriptions, temporary queues and unacknowledged deliveries.

A `message-id` header names one delivery. It consists of the messaging session's id and the
delivery's number, and an ACK or NACK uses it to say which delivery it settles.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from streamlog.messaging.session import (
    ChannelConsumer,
    ImplicitDestinations,
    MessagingChannel,
    SubscriptionOptions,
)
from streamlog.model.messaging.addresses import Address, parse_address
from streamlog.model.messaging.arguments import QueueOptions
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Table
from streamlog.protocols.stomp.frames import StompFrame, encode, invalid_frame_error
from streamlog.protocols.stomp.messages import to_destination, to_stomp_headers
from streamlog.v1.record_pb2 import Record

TEMPORARY_PREFIXES: Final = ("/temp-queue/", "/temp-topic/")
TEMPORARY_QUEUES_MAX: Final = 1_000
_ACK_MODES: Final = ("auto", "client", "client-individual")
_DURABLE_NAME_HEADERS: Final = ("activemq.subscriptionName", "durable-subscription-name")
_ARGUMENT_HEADERS: Final = (*QueueOptions().by_argument_name(), "x-priority")


class _Subscriber(NamedTuple):
    consumer: ChannelConsumer
    destination: str
    address: Address
    interest: SubscriptionOptions
    cumulative_unacked: deque[int] | None
    """The unacknowledged deliveries in the mode `client`, where an ACK covers earlier ones, or None."""


class StompSubscriptions:
    """Keeps one STOMP connection's subscriptions, temporary queues and unacknowledged deliveries.

    Its methods raise StreamlogError.
    """

    def __init__(self, channel: MessagingChannel, version: str, client_id: str) -> None:
        self._channel = channel
        self._version = version
        self._client_id = client_id
        self.endpoints = ImplicitDestinations(channel.session)
        self._message_id_prefix = f"{channel.session.id:x}-"
        self.no_local_sender_id = client_id
        """The sender id put on this connection's messages, so that its no-local subscriptions can skip them.
        """
        self._subscriber_by_id: dict[str, _Subscriber] = {}
        self._subscriber_by_unacked_delivery: dict[int, _Subscriber] = {}
        self._temporary_queues: dict[str, str] = {}

    async def resolve_address(self, frame: StompFrame) -> Address:
        """Return the destination of a SEND or a SUBSCRIBE.

        A temporary, exclusive or auto-delete queue is created here if necessary.
        """
        if (destination := frame.text_header("destination")).startswith(TEMPORARY_PREFIXES):
            if destination not in self._temporary_queues:
                if len(self._temporary_queues) >= TEMPORARY_QUEUES_MAX:
                    raise invalid_frame_error(
                        f"a connection may have only {TEMPORARY_QUEUES_MAX:,} temporary queues"
                    )
                self._temporary_queues[destination] = await self.endpoints.create_temporary_queue()
            return Address("", self._temporary_queues[destination])
        destination_type = frame.text_header("destination-type", "subscription-type", default="")
        address = parse_address(destination, is_topic=destination_type == "MULTICAST")
        if not self.endpoints.is_ready_to_publish(address):
            auto_delete = frame.bool_header("auto-delete")
            exclusive = frame.bool_header("exclusive")
            if auto_delete or exclusive:
                await self._channel.session.declare_queue(
                    address.key,
                    durable=frame.bool_header("durable", default=True),
                    exclusive=exclusive,
                    auto_delete=auto_delete,
                    arguments=queue_arguments_of(frame),
                )
        return address

    async def ensure_reply_queue(self, reply_destination: str) -> str:
        """Return the real name of the queue behind a `reply-to` header such as "/temp-queue/x".

        On first use, this creates the queue and subscribes the client to it, as RabbitMQ does.
        """
        if reply_destination not in self._temporary_queues:
            await self.subscribe(StompFrame("SUBSCRIBE", {"destination": reply_destination}))
        return self._temporary_queues[reply_destination]

    async def subscribe(self, frame: StompFrame) -> None:
        """Handle SUBSCRIBE. If the frame has no `id` header, its destination serves as the id."""
        destination = frame.text_header("destination")
        subscription_id = frame.text_header("id", "destination")
        prefetch = frame.int_header("prefetch-count", "activemq.prefetchSize")
        if (ack_mode := frame.text_header("ack", default="auto")) not in _ACK_MODES:
            raise invalid_frame_error(
                f"ack is {ack_mode[:40]!a}, but must be one of {', '.join(_ACK_MODES)}"
            )
        for name in filter(frame.bool_header, ("browser", "activemq.exclusive")):
            raise invalid_frame_error(f"the header {name} is not supported")
        if (
            destination in self._temporary_queues and destination in self._subscriber_by_id
        ):  # This replaces the automatic one.
            await self._cancel_subscription(destination)
        if subscription_id in self._subscriber_by_id:
            raise invalid_frame_error(
                f"the connection already has a subscription with the id {subscription_id!a}"
            )
        selector = frame.headers.get("selector", "").strip()
        subscription_options = self._parse_subscription_options(frame, destination)._replace(
            selector=selector
        )
        if frame.bool_header("activemq.noLocal", "no-local"):
            self.no_local_sender_id = self._client_id or self._message_id_prefix
            subscription_options = subscription_options._replace(not_from=self.no_local_sender_id)
        address = await self.resolve_address(frame)
        arguments = queue_arguments_of(frame)
        consumer = await self.endpoints.consume(
            self._channel,
            address,
            subscription_id,
            subscription_options,
            auto_ack=ack_mode == "auto",
            arguments=arguments,
        )
        cumulative_unacked = deque[int]() if ack_mode == "client" else None
        self._subscriber_by_id[subscription_id] = _Subscriber(
            consumer, destination, address, subscription_options, cumulative_unacked
        )
        consumer.start(prefetch)

    def _parse_subscription_options(
        self, frame: StompFrame, destination: str
    ) -> SubscriptionOptions:
        if name := frame.text_header(*_DURABLE_NAME_HEADERS, default=""):
            if not self._client_id:
                raise invalid_frame_error(
                    f"the durable subscription {name!a} needs a client-id in CONNECT"
                )
            return SubscriptionOptions(name, self._client_id, is_durable=True)
        is_durable = frame.bool_header("durable", "persistent")
        if not (is_durable or "x-queue-name" in frame.headers):
            return SubscriptionOptions()
        is_durable = is_durable and not frame.bool_header("auto-delete", default=True)
        name = frame.text_header("x-queue-name", "id", "destination")
        return SubscriptionOptions(name, destination, is_durable, is_shared=True)

    async def unsubscribe(self, frame: StompFrame) -> None:
        """Handle UNSUBSCRIBE. A durable subscription is also deleted if the frame's headers name it."""
        durable_name = frame.text_header(*_DURABLE_NAME_HEADERS, default="")
        subscription_id = frame.text_header(
            "id", "destination", default="" if durable_name else None
        )
        if "id" not in frame.headers:
            subscription_id = next(
                (
                    candidate_id
                    for candidate_id, candidate in self._subscriber_by_id.items()
                    if candidate.destination == subscription_id
                ),
                subscription_id,
            )
        if subscriber := self._subscriber_by_id.get(subscription_id):
            await self._cancel_subscription(subscription_id)
        if durable_name:
            await self.endpoints.unsubscribe(self._parse_subscription_options(frame, ""))
        elif subscriber is None:
            raise invalid_frame_error(
                f"the connection has no subscription with the id {subscription_id!a}"
            )
        elif frame.bool_header("durable", "persistent") and subscriber.interest.is_durable:
            await self.endpoints.unsubscribe(subscriber.interest)
        if (
            subscriber and subscriber.consumer.link.failure
        ):  # Its queue is gone, so nothing may time out.
            unacked_numbers = [
                number
                for number, recipient in self._subscriber_by_unacked_delivery.items()
                if recipient is subscriber
            ]
            self._channel.settle(
                [
                    number
                    for unacked_number in unacked_numbers
                    for number in self.pop_unacknowledged(unacked_number)
                ],
                "unseen",
            )

    async def _cancel_subscription(self, subscription_id: str) -> None:
        await self._channel.cancel(self._subscriber_by_id[subscription_id].consumer)
        del self._subscriber_by_id[subscription_id]

    def encode_messages(
        self,
        subscription_id: str,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
    ) -> Iterator[bytes]:
        """Yield a MESSAGE for each record, and remember those that need an ACK."""
        subscriber = self._subscriber_by_id[subscription_id]
        for delivery_number, record in enumerate(records, first_delivery_number):
            envelope = Envelope.from_record(record)
            body = record.value
            source = envelope.exchange, envelope.routing_key
            has_other_source = envelope.exchange and source != (
                subscriber.address.exchange,
                subscriber.address.key,
            )
            headers = {
                "subscription": subscription_id,
                "destination": to_destination(*source)
                if has_other_source
                else subscriber.destination,
                "message-id": f"{self._message_id_prefix}{delivery_number}",
                "redelivered": "true" if redelivered else "false",
            }
            if not subscriber.consumer.auto_ack:
                headers["ack"] = headers["message-id"]
                self._subscriber_by_unacked_delivery[delivery_number] = subscriber
            if subscriber.cumulative_unacked is not None:
                subscriber.cumulative_unacked.append(delivery_number)
            yield encode(self._version, "MESSAGE", headers | to_stomp_headers(envelope, body), body)

    def delivery_numbers_of(self, frame: StompFrame) -> list[int]:
        """Return a list with the delivery number that an ACK or NACK names, or [] if it is settled."""
        message_id = frame.text_header("id", "message-id")
        if (
            delivery_number_text := message_id.removeprefix(self._message_id_prefix)
        ) == message_id or not delivery_number_text.isdecimal():
            raise invalid_frame_error(
                f"the message {message_id[:60]!a} was not delivered on this connection"
            )
        return (
            [int(delivery_number_text)]
            if int(delivery_number_text) in self._subscriber_by_unacked_delivery
            else []
        )

    def pop_unacknowledged(self, delivery_number: int) -> list[int]:
        """Stop tracking the deliveries that an ACK or NACK of `delivery_number` settles, and return their numbers.

        In the ack mode `client`, those include the subscription's earlier deliveries.
        """
        if (subscriber := self._subscriber_by_unacked_delivery.get(delivery_number)) is None:
            return []
        settled_numbers = [delivery_number] if subscriber.cumulative_unacked is None else []
        while subscriber.cumulative_unacked and subscriber.cumulative_unacked[0] <= delivery_number:
            settled_numbers.append(subscriber.cumulative_unacked.popleft())
        for settled_number in settled_numbers:
            del self._subscriber_by_unacked_delivery[settled_number]
        return [
            settled_number
            for settled_number in settled_numbers
            if settled_number in self._channel.unsettled
        ]


def queue_arguments_of(frame: StompFrame) -> Table:
    """Return a frame's headers that are queue or consumer arguments, such as `x-max-length`.

    Their values are validated later, by the messaging core.
    """
    arguments = Table()
    for name in filter(frame.headers.__contains__, _ARGUMENT_HEADERS):
        arguments[name] = text = frame.text_header(name)
        if name == "x-single-active-consumer":
            arguments[name] = frame.bool_header(name)
        elif re.fullmatch(r"-?\d+", text) and not name.startswith("x-dead-letter"):
            arguments[name] = int(text)
    return arguments
