"""Keeps a connection's subscriptions and temporary queues, and finds the messages that an ACK means.

A `message-id` names one delivery. It consists of the session's id and the delivery's number.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from streamlog.messaging.session import Channel, Endpoints, Interest, Subscription
from streamlog.model.messaging.addresses import Address, parse_address
from streamlog.model.messaging.arguments import QueueOptions
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Table
from streamlog.protocols.stomp.frames import Frame, encode, invalid
from streamlog.protocols.stomp.messages import destination_of, headers_of
from streamlog.v1.record_pb2 import Record

TEMPORARY: Final = ("/temp-queue/", "/temp-topic/")
TEMPORARY_MAX: Final = 1_000
_MODES: Final = ("auto", "client", "client-individual")
_NAMES: Final = ("activemq.subscriptionName", "durable-subscription-name")
_ARGUMENTS: Final = (*QueueOptions().by_argument(), "x-priority")


class _Subscriber(NamedTuple):
    consumer: Subscription
    destination: str
    address: Address
    interest: Interest
    cumulative: deque[int] | None
    """The unacknowledged deliveries in the mode `client`, where an ACK covers earlier ones, or None."""


class Subscriptions:
    """Keeps one STOMP connection's subscriptions, temporary queues and unacknowledged deliveries.

    Its methods raise StreamlogError.
    """

    def __init__(self, channel: Channel, version: str, client_id: str) -> None:
        self._channel, self._version, self._client_id = channel, version, client_id
        self.endpoints, self._prefix = Endpoints(channel.session), f"{channel.session.id:x}-"
        self.sender = client_id
        """The `client_id` of this connection's messages, by which no-local recognizes them."""
        self._by_id: dict[str, _Subscriber] = {}
        self._unacknowledged: dict[int, _Subscriber] = {}
        self._temporary: dict[str, str] = {}

    async def address_of(self, frame: Frame) -> Address:
        """Return the destination of a SEND or a SUBSCRIBE.

        A temporary, exclusive or auto-delete queue is created here if necessary.
        """
        if (text := frame.text("destination")).startswith(TEMPORARY):
            if text not in self._temporary:
                if len(self._temporary) >= TEMPORARY_MAX:
                    raise invalid(f"a connection may have only {TEMPORARY_MAX:,} temporary queues")
                self._temporary[text] = await self.endpoints.temporary_queue()
            return Address("", self._temporary[text])
        kind = frame.text("destination-type", "subscription-type", default="")
        address = parse_address(text, is_topic=kind == "MULTICAST")
        if not self.endpoints.is_ready(address):
            auto_delete, exclusive = frame.flag("auto-delete"), frame.flag("exclusive")
            if auto_delete or exclusive:
                await self._channel.session.declare_queue(
                    address.key,
                    durable=frame.flag("durable", default=True),
                    exclusive=exclusive,
                    auto_delete=auto_delete,
                    arguments=arguments_of(frame),
                )
        return address

    async def reply_queue(self, text: str) -> str:
        """Return the name of a temporary queue. A new one gets a subscription, as in RabbitMQ."""
        if text not in self._temporary:
            await self.subscribe(Frame("SUBSCRIBE", {"destination": text}))
        return self._temporary[text]

    async def subscribe(self, frame: Frame) -> None:
        """Handle SUBSCRIBE. Without an id, the destination is the id."""
        text, tag = frame.text("destination"), frame.text("id", "destination")
        prefetch = frame.number("prefetch-count", "activemq.prefetchSize")
        if (mode := frame.text("ack", default="auto")) not in _MODES:
            raise invalid(f"ack is {mode[:40]!a}, but must be one of {', '.join(_MODES)}")
        for name in filter(frame.flag, ("browser", "activemq.exclusive")):
            raise invalid(f"the header {name} is not supported")
        if text in self._temporary and text in self._by_id:  # This replaces the automatic one.
            await self._cancel(text)
        if tag in self._by_id:
            raise invalid(f"the connection already has a subscription with the id {tag!a}")
        selector = frame.headers.get("selector", "").strip()
        interest = self._interest(frame, text)._replace(selector=selector)
        if frame.flag("activemq.noLocal", "no-local"):
            self.sender = self._client_id or self._prefix
            interest = interest._replace(not_from=self.sender)
        address, arguments = await self.address_of(frame), arguments_of(frame)
        consumer = await self.endpoints.consume(
            self._channel, address, tag, interest, auto_ack=mode == "auto", arguments=arguments
        )
        cumulative = deque[int]() if mode == "client" else None
        self._by_id[tag] = _Subscriber(consumer, text, address, interest, cumulative)
        consumer.start(prefetch)

    def _interest(self, frame: Frame, destination: str) -> Interest:
        if name := frame.text(*_NAMES, default=""):
            if not self._client_id:
                raise invalid(f"the durable subscription {name!a} needs a client-id in CONNECT")
            return Interest(name, self._client_id, is_durable=True)
        is_durable = frame.flag("durable", "persistent")
        if not (is_durable or "x-queue-name" in frame.headers):
            return Interest()
        is_durable = is_durable and not frame.flag("auto-delete", default=True)
        name = frame.text("x-queue-name", "id", "destination")
        return Interest(name, destination, is_durable, is_shared=True)

    async def unsubscribe(self, frame: Frame) -> None:
        """Handle UNSUBSCRIBE. With the headers of a durable subscription, this deletes it."""
        name = frame.text(*_NAMES, default="")
        tag = frame.text("id", "destination", default="" if name else None)
        if "id" not in frame.headers:
            tag = next((key for key, each in self._by_id.items() if each.destination == tag), tag)
        if known := self._by_id.get(tag):
            await self._cancel(tag)
        if name:
            await self.endpoints.unsubscribe(self._interest(frame, ""))
        elif known is None:
            raise invalid(f"the connection has no subscription with the id {tag!a}")
        elif frame.flag("durable", "persistent") and known.interest.is_durable:
            await self.endpoints.unsubscribe(known.interest)
        if known and known.consumer.link.failure:  # Its queue is gone, so nothing may time out.
            left = [number for number, each in self._unacknowledged.items() if each is known]
            self._channel.settle([n for each in left for n in self.take(each)], "unseen")

    async def _cancel(self, tag: str) -> None:
        await self._channel.cancel(self._by_id[tag].consumer)
        del self._by_id[tag]

    def frames(
        self, tag: str, first: int, records: Sequence[Record], *, redelivered: bool
    ) -> Iterator[bytes]:
        """Yield a MESSAGE for each record, and remember those that need an ACK."""
        to = self._by_id[tag]
        for number, record in enumerate(records, first):
            envelope, body = Envelope.of(record), record.value
            source = envelope.exchange, envelope.routing_key
            is_other = envelope.exchange and source != (to.address.exchange, to.address.key)
            headers = {
                "subscription": tag,
                "destination": destination_of(*source) if is_other else to.destination,
                "message-id": f"{self._prefix}{number}",
                "redelivered": "true" if redelivered else "false",
            }
            if not to.consumer.auto_ack:
                headers["ack"], self._unacknowledged[number] = headers["message-id"], to
            if to.cumulative is not None:
                to.cumulative.append(number)
            yield encode(self._version, "MESSAGE", headers | headers_of(envelope, body), body)

    def numbers_of(self, frame: Frame) -> list[int]:
        """Return the delivery number that an ACK or a NACK names, or nothing if it is settled already."""
        text = frame.text("id", "message-id")
        if (number := text.removeprefix(self._prefix)) == text or not number.isdecimal():
            raise invalid(f"the message {text[:60]!a} was not delivered on this connection")
        return [int(number)] if int(number) in self._unacknowledged else []

    def take(self, number: int) -> list[int]:
        """Remove and return the numbers of all deliveries that an ACK or NACK of this one settles."""
        if (of := self._unacknowledged.get(number)) is None:
            return []
        numbers = [number] if of.cumulative is None else []
        while of.cumulative and of.cumulative[0] <= number:
            numbers.append(of.cumulative.popleft())
        for each in numbers:
            del self._unacknowledged[each]
        return [each for each in numbers if each in self._channel.unsettled]


def arguments_of(frame: Frame) -> Table:
    """Return the headers that are arguments of a queue or a consumer. The core validates them."""
    found = Table()
    for name in filter(frame.headers.__contains__, _ARGUMENTS):
        found[name] = text = frame.text(name)
        if name == "x-single-active-consumer":
            found[name] = frame.flag(name)
        elif re.fullmatch(r"-?\d+", text) and not name.startswith("x-dead-letter"):
            found[name] = int(text)
    return found
