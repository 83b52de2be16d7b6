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
from streamlog.protocols.amqp.client import AmqpConnectionContext
from streamlog.protocols.amqp.content import (
    BASIC_CLASS_ID,
    HEADER_START,
    decode_envelope,
    encode_content_frames,
    encode_properties,
)
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.methods import (
    BODY,
    HEADER,
    METHOD,
    decode_method,
    encode_method_frame,
)
from streamlog.protocols.amqp.shared import PublishTarget
from streamlog.protocols.messaging.replies import parse_reply_address
from streamlog.protocols.messaging.transaction import BufferedTransaction

SMALL_HEADER_BYTES: Final = 600
"""A header frame above this size counts against the connection's memory limit."""


class AmqpChannelPublisher:
    """Assembles, publishes and confirms the messages of one channel.

    Its methods raise AmqpError and StreamlogError.
    """

    def __init__(
        self, number: int, client: AmqpConnectionContext, core: session.MessagingChannel
    ) -> None:
        self._channel_number = number
        self._client = client
        self._messaging_channel = core
        self._node_state = client.shared
        self.expected_frame_type = METHOD
        """The type of frame that must come next on this channel."""
        self._target = PublishTarget("", "", mandatory=False)
        self._properties = b""
        self._body = bytearray()
        self._body_size = 0
        self._reserved_bytes = 0
        """The bytes that the partly received message has reserved in its `ConnectionMemory`."""
        self.transaction: BufferedTransaction | None = None
        self.is_in_confirm_mode = False
        self._message_count_before_confirm_mode = 0
        self._unconfirmed_numbers: OrderedDict[int, None] = OrderedDict()

    def handle_publish_frame(self, payload: bytes) -> None:
        """Start receiving a message: read its exchange and routing key from a `basic.publish` frame."""
        if (target := self._node_state.target_cache.get(payload)) is None:
            exchange, routing_key, mandatory, immediate = decode_method(payload)[1].values()
            if immediate:
                raise AmqpError(AmqpReplyCode.NOT_IMPLEMENTED, "immediate=true")
            target = PublishTarget(exchange, routing_key, mandatory)
            self._node_state.target_cache.put_if_small(payload, target, len(payload))
        self._target = target
        self.expected_frame_type = HEADER

    def handle_whole_message(self, method: bytes, properties: bytes, body: bytes) -> None:
        """Publish a message whose frames have arrived together. `method` is its `basic.publish`."""
        self.handle_publish_frame(method)
        self._finish_message(properties, body)

    def handle_header_frame(self, payload: bytes) -> None:
        """Store the body size and the properties from the payload of a header frame."""
        if len(payload) < HEADER_START.size:
            raise AmqpError(
                AmqpReplyCode.FRAME_ERROR, f"a content header has only {len(payload)} bytes"
            )
        class_id, body_size = HEADER_START.unpack_from(payload)
        if class_id != BASIC_CLASS_ID:
            error_message = f"expected a content header of class {BASIC_CLASS_ID}, but got one of class {class_id}"
            raise AmqpError(AmqpReplyCode.UNEXPECTED_FRAME, error_message)
        if body_size > BODY_BYTES_MAX:
            error_message = (
                f"message size {body_size} is larger than the limit of {BODY_BYTES_MAX} bytes"
            )
            raise AmqpError(AmqpReplyCode.PRECONDITION_FAILED, error_message)
        if len(payload) > SMALL_HEADER_BYTES:
            self._reserve_memory(len(payload))
        self._properties = payload[HEADER_START.size :]
        self._body_size = body_size
        self.expected_frame_type = BODY
        if not body_size:
            self.handle_body_frame(b"")

    def handle_body_frame(self, payload: bytes) -> None:
        """Add the payload of a body frame to the message, and publish the message once it is complete."""
        if len(payload) != self._body_size or self._body:
            self._reserve_memory(len(payload))
            self._body += payload
            if len(self._body) < self._body_size:
                return
            if len(self._body) > self._body_size:
                error_message = (
                    f"a body has {len(self._body)} bytes, but its header said {self._body_size}"
                )
                raise AmqpError(AmqpReplyCode.FRAME_ERROR, error_message)
            payload = bytes(self._body)
        self._finish_message(self._properties, payload)

    def _finish_message(self, properties: bytes, body: bytes) -> None:
        """Publish a complete message, or add it to the channel's transaction."""
        self.expected_frame_type = METHOD
        if self._reserved_bytes:
            self._release_message_buffer()
        target = self._target
        envelope = self._decode_and_check_envelope(target, properties)
        if self.transaction is not None:
            on_unroutable = self._return_unroutable_message if target.mandatory else None
            self.transaction.add_message(envelope, body, on_unroutable)
            return
        publisher = self._messaging_channel.publisher
        if not publisher.publish(envelope, body) and target.mandatory:
            self._send_basic_return(target.exchange, target.routing_key, properties, body)
        if self.is_in_confirm_mode:
            self._unconfirmed_numbers[publisher.published_count] = None

    def _reserve_memory(self, size: int) -> None:
        self._client.held_memory.reserve(size)
        self._reserved_bytes += size

    def _release_message_buffer(self) -> None:
        self._client.held_memory.release(self._reserved_bytes)
        self._reserved_bytes = 0
        self._properties = b""
        self._body = bytearray()

    def _decode_and_check_envelope(self, target: PublishTarget, properties: bytes) -> Envelope:
        if (envelope := self._node_state.envelope_cache.get((target, properties))) is None:
            exchange, routing_key, _ = target
            if not exchange:
                exchange, routing_key = parse_reply_address(routing_key)
            envelope = decode_envelope(exchange, routing_key, properties)
            if "expiration" in envelope.properties:  # The core would accept its own mark EXPIRED.
                check_expiration(envelope.properties["expiration"])
            self._node_state.envelope_cache.put_if_small(
                (target, properties), envelope, len(properties)
            )
        user = self._client.user
        if (claimed_user := envelope.properties.get("user_id", user)) != user:
            error_message = (
                f"user_id property set to {claimed_user!r} but authenticated user was {user!r}"
            )
            raise AmqpError(AmqpReplyCode.PRECONDITION_FAILED, error_message)
        return envelope

    def _return_unroutable_message(self, envelope: Envelope, body: bytes) -> None:
        self._send_basic_return(
            envelope.exchange, envelope.routing_key, encode_properties(envelope), body
        )

    def _send_basic_return(
        self, exchange: str, routing_key: str, properties: bytes, body: bytes
    ) -> None:
        self._client.output.add(
            encode_method_frame(
                self._channel_number,
                "basic.return",
                AmqpReplyCode.NO_ROUTE,
                "NO_ROUTE",
                exchange,
                routing_key,
            )
            + encode_content_frames(
                self._channel_number, properties, body, self._client.negotiated.frame_bytes_max
            )
        )

    def enable_confirms(self) -> None:
        """Turn on publisher confirms. Call this only when all messages published so far are stored."""
        if not self.is_in_confirm_mode:
            self.is_in_confirm_mode = True
            self._message_count_before_confirm_mode = (
                self._messaging_channel.publisher.published_count
            )

    def send_confirms(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        """Send publisher confirms for these messages: `basic.ack`, or `basic.nack` if they were refused.

        One frame with `multiple` covers them all, unless an earlier message is still unconfirmed.
        """
        if not self.is_in_confirm_mode:
            return
        multiple = len(publish_numbers) > 1 and publish_numbers.start == next(
            iter(self._unconfirmed_numbers)
        )
        for publish_number in publish_numbers:
            del self._unconfirmed_numbers[publish_number]
        for publish_number in publish_numbers[-1:] if multiple else publish_numbers:
            delivery_tag = publish_number - self._message_count_before_confirm_mode
            confirm_method_and_arguments = (
                ("basic.nack", delivery_tag, multiple, False)
                if refusal
                else ("basic.ack", delivery_tag, multiple)
            )
            self._client.send_method(self._channel_number, *confirm_method_and_arguments)

    def discard_unpublished(self) -> None:
        """Drop the partly received message, and the messages of the open transaction."""
        self._release_message_buffer()
        if self.transaction:
            self.transaction.discard()
