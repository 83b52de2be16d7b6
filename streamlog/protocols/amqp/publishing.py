"""Assembles the messages that a client publishes on one channel, and returns or confirms them.

A message arrives as `basic.publish`, a header frame, and body frames until its size is reached.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from streamlog.messaging import session
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import check_expiration
from streamlog.model.messaging.envelope import BODY_BYTES_MAX, Envelope
from streamlog.protocols.amqp.client import Client
from streamlog.protocols.amqp.content import (
    BASIC,
    HEADER_START,
    content_frames,
    decode_envelope,
    encode_properties,
)
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.methods import BODY, HEADER, METHOD, decode_method, method_frame
from streamlog.protocols.amqp.shared import Target
from streamlog.protocols.messaging.replies import reply_target
from streamlog.protocols.messaging.transaction import Transaction

SMALL_HEADER_BYTES: Final = 600
"""A header frame above this size counts against the connection's memory limit."""


class Publishing:
    """Assembles, publishes and confirms the messages of one channel.

    Its methods raise AmqpError and StreamlogError.
    """

    def __init__(self, number: int, client: Client, core: session.Channel) -> None:
        self._number, self._client, self._core, self._shared = number, client, core, client.shared
        self.expected = METHOD
        """The type of frame that must come next on this channel."""
        self._target = Target("", "", mandatory=False)
        self._properties, self._body, self._size = b"", bytearray(), 0
        self._message_bytes = 0
        """The bytes that the partly received message has reserved in the connection's `Holding`."""
        self.transaction: Transaction | None = None
        self.has_confirms, self._before_confirms = False, 0
        self._unconfirmed: OrderedDict[int, None] = OrderedDict()

    def begin(self, payload: bytes) -> None:
        """Begin a message, given the payload of its `basic.publish` frame."""
        if (target := self._shared.targets.get(payload)) is None:
            exchange, routing_key, mandatory, immediate = decode_method(payload)[1].values()
            if immediate:
                raise AmqpError(Code.NOT_IMPLEMENTED, "immediate=true")
            target = Target(exchange, routing_key, mandatory)
            self._shared.targets.keep(payload, target, len(payload))
        self._target, self.expected = target, HEADER

    def header(self, payload: bytes) -> None:
        """Store the body size and the properties from the payload of a header frame."""
        if len(payload) < HEADER_START.size:
            raise AmqpError(Code.FRAME_ERROR, f"a content header has only {len(payload)} bytes")
        class_id, size = HEADER_START.unpack_from(payload)
        if class_id != BASIC:
            why = f"expected a content header of class {BASIC}, but got one of class {class_id}"
            raise AmqpError(Code.UNEXPECTED_FRAME, why)
        if size > BODY_BYTES_MAX:
            why = f"message size {size} is larger than the limit of {BODY_BYTES_MAX} bytes"
            raise AmqpError(Code.PRECONDITION_FAILED, why)
        if len(payload) > SMALL_HEADER_BYTES:
            self._hold(len(payload))
        self._properties, self._size, self.expected = payload[HEADER_START.size :], size, BODY
        if not size:
            self.body(b"")

    def body(self, payload: bytes) -> None:
        """Add the payload of a body frame to the message, and publish the message once it is complete."""
        if len(payload) != self._size or self._body:
            self._hold(len(payload))
            self._body += payload
            if len(self._body) < self._size:
                return
            if len(self._body) > self._size:
                why = f"a body has {len(self._body)} bytes, but its header said {self._size}"
                raise AmqpError(Code.FRAME_ERROR, why)
            payload = bytes(self._body)
        properties, self.expected = self._properties, METHOD
        if self._message_bytes:
            self._release_message()
        if self.transaction is None:
            self._publish(self._target, properties, payload)
        else:
            returned = self._return_envelope if self._target.mandatory else None
            self.transaction.send(self._envelope(self._target, properties), payload, returned)

    def _hold(self, size: int) -> None:
        self._client.holding.take(size)
        self._message_bytes += size

    def _release_message(self) -> None:
        self._client.holding.give(self._message_bytes)
        self._message_bytes, self._properties, self._body = 0, b"", bytearray()

    def _envelope(self, target: Target, properties: bytes) -> Envelope:
        if (envelope := self._shared.envelopes.get((target, properties))) is None:
            exchange, key, _ = target
            if not exchange:
                exchange, key = reply_target(key)
            envelope = decode_envelope(exchange, key, properties)
            if "expiration" in envelope.properties:  # The core would accept its own mark EXPIRED.
                check_expiration(envelope.properties["expiration"])
            self._shared.envelopes.keep((target, properties), envelope, len(properties))
        user = self._client.user
        if (claimed := envelope.properties.get("user_id", user)) != user:
            why = f"user_id property set to {claimed!r} but authenticated user was {user!r}"
            raise AmqpError(Code.PRECONDITION_FAILED, why)
        return envelope

    def _publish(self, target: Target, properties: bytes, body: bytes) -> None:
        publisher = self._core.publisher
        if not publisher.publish(self._envelope(target, properties), body) and target.mandatory:
            self._return(target.exchange, target.routing_key, properties, body)
        if self.has_confirms:
            self._unconfirmed[publisher.published] = None

    def _return_envelope(self, message: Envelope, body: bytes) -> None:
        self._return(message.exchange, message.routing_key, encode_properties(message), body)

    def _return(self, exchange: str, key: str, properties: bytes, body: bytes) -> None:
        self._client.output.add(
            method_frame(self._number, "basic.return", Code.NO_ROUTE, "NO_ROUTE", exchange, key)
            + content_frames(self._number, properties, body, self._client.terms.frame_bytes_max)
        )

    def select_confirms(self) -> None:
        """Turn on publisher confirms for all later messages. The earlier ones must have been stored."""
        if not self.has_confirms:
            self.has_confirms, self._before_confirms = True, self._core.publisher.published

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Send acks or nacks for published messages, in one frame if no earlier one is unconfirmed."""
        if not self.has_confirms:
            return
        multiple = len(numbers) > 1 and numbers.start == next(iter(self._unconfirmed))
        for number in numbers:
            del self._unconfirmed[number]
        for number in numbers[-1:] if multiple else numbers:
            tag = number - self._before_confirms
            answer = (
                ("basic.nack", tag, multiple, False) if refusal else ("basic.ack", tag, multiple)
            )
            self._client.send(self._number, *answer)

    def discard(self) -> None:
        """Drop the partly received message, and the messages of the open transaction."""
        self._release_message()
        if self.transaction:
            self.transaction.discard()
