"""Publishes and takes single messages for MessagingService, as an operator does to try or inspect.

Each call has a session of its own, so permissions, quotas and limits apply as in any protocol.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

from replication.ports import IncomingCall
from streamlog.messaging.session import (
    ChannelConsumer,
    MessagingChannel,
    SessionFactory,
    SettleOutcome,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import BODY_BYTES_MAX, Envelope
from streamlog.model.messaging.json_properties import envelope_from_json, properties_to_json
from streamlog.model.messaging.values import to_bytes
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import messaging_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

TAKEN_MESSAGES_MAX: Final = 1_000
TAKEN_BYTES_MAX: Final = 16 << 20
"""A call takes no further message once it has this many bytes."""
_OUTCOMES: Final[dict[str, SettleOutcome]] = {
    "requeue": "requeued",
    "acknowledge": "acknowledged",
    "reject": "rejected",
}


class _Listener:
    """The listener of a channel that has no consumers. It keeps the outcome of a published message."""

    is_confirmed = False
    refusal: StreamlogError | None = None

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        del publish_numbers
        self.is_confirmed = True
        self.refusal = refusal

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None: ...

    def on_cancelled(self, consumer: ChannelConsumer) -> None: ...

    def on_failed(self, error: StreamlogError) -> None: ...


class MessageHandler:
    """Serves the MessagingService methods that publish and take messages."""

    def __init__(self, sessions: SessionFactory) -> None:
        self._sessions = sessions

    @asynccontextmanager
    async def _open_channel(
        self, call: IncomingCall, vhost: str, listener: _Listener
    ) -> AsyncIterator[MessagingChannel]:
        session = await self._sessions.open_session(
            call, vhost, {"protocol": "gRPC"}, listener.on_failed
        )
        try:
            yield session.open_channel(listener)
        finally:
            session.close()

    async def publish(
        self, call: IncomingCall, request: pb.PublishMessageRequest
    ) -> pb.PublishMessageResponse:
        """Publish a message to an exchange, and answer when its destinations have stored it."""
        envelope = envelope_from_json(
            request.exchange, request.routing_key, request.properties_json
        )
        if len(body := request.body) > BODY_BYTES_MAX:
            error_message = f"the body has {len(body):,} bytes, and the limit is {BODY_BYTES_MAX:,}"
            raise StreamlogError(Reason.MESSAGE_TOO_LARGE, error_message)
        async with self._open_channel(call, request.vhost, listener := _Listener()) as channel:
            user = channel.session.guard.user
            if user and (claimed_user := envelope.properties.get("user_id", user)) != user:
                error_message = f"user_id is {claimed_user!r}, but the user is {user!r}"
                raise StreamlogError(Reason.INVALID_REQUEST, error_message)
            await channel.flow.wait_until_may_publish()
            response = pb.PublishMessageResponse(routed=channel.publisher.publish(envelope, body))
            await channel.publisher.wait_until_stored()
            if not listener.is_confirmed:
                error_message = "the call was closed before its message was confirmed"
                raise StreamlogError(Reason.REQUEST_TIMED_OUT, error_message)
        if listener.refusal:  # A client would retry a failed call, and double it in other queues.
            response.refusal.CopyFrom(to_proto(listener.refusal))
        return response

    async def take(
        self, call: IncomingCall, request: pb.TakeMessagesRequest
    ) -> pb.TakeMessagesResponse:
        """Take a queue's first messages, and then requeue, acknowledge or reject them all."""
        if request.then not in _OUTCOMES:
            error_message = (
                f"then is {request.then[:60]!r}, but must be one of {', '.join(_OUTCOMES)}"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        if not 1 <= request.count <= TAKEN_MESSAGES_MAX:
            error_message = (
                f"count is {request.count}, but must be from 1 to {TAKEN_MESSAGES_MAX:,}"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        response = pb.TakeMessagesResponse()
        size_bytes = 0
        async with self._open_channel(call, request.vhost, _Listener()) as channel:
            while len(response.messages) < request.count and size_bytes < TAKEN_BYTES_MAX:
                if (fetched := await channel.get(request.queue)) is None:
                    break
                envelope = Envelope.from_record(fetched.record)
                size_bytes += response.messages.add(
                    exchange=_as_valid_text(envelope.exchange),
                    routing_key=_as_valid_text(envelope.routing_key),
                    properties_json=properties_to_json(envelope),
                    body=fetched.record.value,
                    redelivered=fetched.redelivered,
                    messages_left=fetched.messages_left,
                ).ByteSize()
            channel.settle(list(channel.unsettled), _OUTCOMES[request.then])
            with suppress(StreamlogError):  # They may be gone, so the caller must get them anyway.
                await channel.flush()
        return response


def _as_valid_text(text: str) -> str:
    return to_bytes(text).decode(errors="replace")
