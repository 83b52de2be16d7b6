"""Sends the deliveries of one channel, and collects the client's acknowledgements of them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from itertools import groupby
from struct import Struct
from typing import Final

from streamlog.messaging import session
from streamlog.messaging.session import Got, Outcome
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.amqp.client import Client
from streamlog.protocols.amqp.content import content_frames, encode_properties
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.fields import encode_field
from streamlog.protocols.amqp.methods import FRAME_START, METHOD, METHODS, method_frame
from streamlog.v1.record_pb2 import Record

_DELIVER: Final = METHODS["basic.deliver"].id.to_bytes(4)
_TAG_AND_FLAG: Final = Struct(">Q?")


class Consuming:
    """Sends the deliveries of one channel, and collects their acknowledgements and rejections."""

    def __init__(self, number: int, client: Client, core: session.Channel) -> None:
        self._number, self._client, self._core = number, client, core
        self._loop = asyncio.get_running_loop()
        self.is_transactional = False
        self._outcomes: dict[int, Outcome] = {}
        """Outcomes by delivery tag, kept until the end of this event loop turn or of the transaction."""
        self._settled_through = 0
        """The client has settled every delivery up to and including this delivery tag."""

    def deliver(
        self, consumer_tag: str, first: int, records: Sequence[Record], *, redelivered: bool
    ) -> None:
        """Send `basic.deliver` for each record, with delivery tags that begin at `first`.

        This clears each record's value and times, so that the rest can serve as a cache key.
        """
        channel, frame_bytes = self._number, self._client.terms.frame_bytes_max
        cache, start = self._client.shared.deliveries, _DELIVER + encode_field("s", consumer_tag)
        size, parts = len(start) + _TAG_AND_FLAG.size, list[bytes]()
        for tag, record in enumerate(records, first):
            body = record.value
            record.ClearField("value")
            record.ClearField("expires_at_ms")
            record.offset_delta = record.timestamp_delta_ms = 0
            key = record.SerializeToString()
            address, properties = cache.get(key) or cache.keep(key, _encoded(record), len(key))
            parts += (
                FRAME_START.pack(METHOD, channel, size + len(address)),
                start,
                _TAG_AND_FLAG.pack(tag, redelivered),
                address,
                b"\xce",
                content_frames(channel, properties, body, frame_bytes),
            )
        self._client.output.add(b"".join(parts))

    def send_single(self, got: Got) -> None:
        """Send `basic.get-ok`."""
        envelope, frame_bytes = Envelope.of(got.record), self._client.terms.frame_bytes_max
        arguments = got.number, got.redelivered, envelope.exchange, envelope.routing_key
        properties = encode_properties(envelope)
        self._client.output.add(
            method_frame(self._number, "basic.get-ok", *arguments, got.messages_left)
            + content_frames(self._number, properties, got.record.value, frame_bytes)
        )

    def settle(self, tag: int, outcome: Outcome, *, multiple: bool) -> None:
        """Record the client's ack, nack or reject of a delivery tag. Raises AmqpError.

        With `multiple` it covers the earlier deliveries too, and the tag 0 means all deliveries.
        """
        outcomes, unsettled = self._outcomes, self._core.unsettled
        if multiple and not tag:
            tag = next(reversed(unsettled), 0)
        elif tag not in unsettled or tag in outcomes:
            raise AmqpError(Code.PRECONDITION_FAILED, f"unknown delivery tag {tag}")
        if not (outcomes or self.is_transactional):
            self._loop.call_soon(self.flush)
        if not multiple:
            outcomes[tag] = outcome
            return
        numbers: Iterable[int] = range(self._settled_through + 1, tag + 1)
        if tag - self._settled_through > len(unsettled):
            numbers = self._core.numbers_through(tag)
        for number in numbers:
            outcomes.setdefault(number, outcome)
        self._settled_through = max(tag, self._settled_through)

    def flush(self) -> None:
        """Pass the collected outcomes to the messaging core, unless they belong to a transaction."""
        if self.is_transactional:
            return
        outcomes, self._outcomes = self._outcomes, {}
        for outcome, numbers in groupby(outcomes, outcomes.__getitem__):
            self._core.settle(filter(self._core.unsettled.__contains__, numbers), outcome)

    def end_transaction(self, *, commits: bool) -> dict[int, Outcome]:
        """Return and forget the outcomes. After a rollback, their deliveries are unsettled again."""
        outcomes, self._outcomes = self._outcomes, {}
        if not commits:
            self._settled_through = 0
        return outcomes

    def recover(self) -> None:
        """Return all unsettled deliveries to their queues."""
        numbers = [each for each in self._core.unsettled if each not in self._outcomes]
        self._core.settle(numbers, "returned")


def _encoded(record: Record) -> tuple[bytes, bytes]:
    """Return a record's encoded exchange and routing key, and its encoded properties."""
    envelope = Envelope.of(record)
    address = encode_field("s", envelope.exchange) + encode_field("s", envelope.routing_key)
    return address, encode_properties(envelope)
