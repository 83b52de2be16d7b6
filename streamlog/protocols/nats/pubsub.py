"""Publishes and subscribes for one connection. A subject is a routing key of `amq.topic`.

Invariant: operations take effect in their order. A message waits until every node knows the earlier
subscriptions, and a change of subscriptions waits until the earlier messages have arrived.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Final

from streamlog.messaging.session import DecodedMessage, LiveSubscription, MessagingSession
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import LIVE, TOPIC
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import to_text
from streamlog.protocols.messaging.listeners import PublishOnlyListener
from streamlog.protocols.messaging.live import LiveMessageSender
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.nats import messages
from streamlog.protocols.nats.wire import LINE_BYTES_MAX, NatsConnectOptions, NatsError

SID_BYTES_MAX: Final = 255
_NO_RESPONDERS: Final = b"NATS/1.0 503\r\n\r\n"
_NO_JETSTREAM_ADVICE: Final = (
    "JetStream is not supported by streamlog. Bind a subject to a topic to keep its messages."
)
_NO_JETSTREAM_REPLY: Final = json.dumps(
    {"error": {"code": 503, "err_code": 10076, "description": _NO_JETSTREAM_ADVICE}}
).encode()
_JETSTREAM_HEADER: Final = re.compile(rb"\nNats-(Msg-Id:|Expected-)")


class NatsPubSub:
    """Handles PUB, SUB and UNSUB for one connection.

    A NatsError from its methods is sent to the client, but does not end the connection.
    """

    def __init__(
        self,
        session: MessagingSession,
        output: ConnectionOutput,
        options: NatsConnectOptions,
        end: Callable[[NatsError], None],
    ) -> None:
        self._session = session
        self._output = output
        self._options = options
        self._subscription_by_sid: dict[bytes, LiveSubscription] = {}
        send = partial(_send_to_subscriber, output, options, self._subscription_by_sid)
        self._message_sender = LiveMessageSender(session, output.call_when_writable, send)
        self._subscriber = self._message_sender.subscriber
        self._subscriber.not_from = "" if options.echo else f"nats-{session.id:x}"
        self._publisher = session.open_channel(
            PublishOnlyListener(partial(_close_for_unstored_message, end))
        ).publisher
        self._previous_envelope_key: object = None
        self._previous_envelope = Envelope()
        """The routing key and properties of the last published message, cached to avoid routing them again.
        """

    async def subscribe(self, subject: bytes, group: bytes, sid: bytes) -> None:
        """Handle SUB. If the subscription id `sid` is already in use, this does nothing."""
        match_type, binding_key = messages.subject_to_pattern(subject)
        if len(sid) > SID_BYTES_MAX:
            raise NatsError(f"Invalid Subscription: its id exceeds {SID_BYTES_MAX} bytes")
        await self._publisher.wait_until_stored()
        await self._session.guard.wait_for_quota(QuotaKind.CALL)
        try:
            if self._subscription_by_sid.get(sid) not in self._subscriber.subscriptions:
                self._subscription_by_sid[sid] = self._subscriber.subscribe(
                    match_type, binding_key, to_text(group), sid
                )
        except StreamlogError as error:
            queue_clause = f" using queue {_quoted(group)}" if group else ""
            raise _to_nats_error(
                error, f"Subscription to {_quoted(subject)}{queue_clause}"
            ) from None

    async def unsubscribe(self, sid: bytes, max_messages: bytes) -> None:
        """End a subscription now, or once it has received a total of `max_messages` messages."""
        await self._publisher.wait_until_stored()
        if (subscription := self._subscription_by_sid.get(sid)) is not None:
            self._subscriber.unsubscribe(subscription, int(max_messages or 0))
            if subscription not in self._subscriber.subscriptions:
                del self._subscription_by_sid[sid]

    @property
    def may_publish(self) -> bool:
        """Whether a message with any subject may be published without `wait_until_may_publish`."""
        return self._subscriber.can_route_every_key and self._session.flow.may_publish

    async def wait_until_may_publish(self, subject: bytes) -> None:
        """Wait until all nodes know this client's subscriptions, and flow control allows publishing."""
        if not self._subscriber.is_announced:
            await self._subscriber.wait_until_announced()
        await self._subscriber.wait_until_routable(messages.subject_to_key(subject))
        if not self._session.flow.may_publish:
            await self._session.flow.wait_until_may_publish()

    def publish(self, subject: bytes, reply: bytes, headers: bytes, body: bytes) -> None:
        """Publish a message.

        If it is a JetStream request, or a request without responders, the node itself sends an error
        reply. Such a request is not stored in any bound topic, because the client may repeat it.
        """
        subject_tokens = subject.split(b".")
        if self._options.pedantic and not {b"", b"*", b">"}.isdisjoint(subject_tokens):
            raise NatsError("Invalid Publish Subject")
        try:
            envelope = self._envelope_of(subject, reply, headers)
            if reply and subject_tokens[0] == b"$JS":
                self._send_server_reply(reply, b"", _NO_JETSTREAM_REPLY)
                return
            if all(subject_tokens) and self._publisher.try_deliver_live(
                envelope, body, len(subject) + len(reply) + len(headers) + len(body)
            ):
                return
            has_no_responder = bool(reply) and self._has_no_responder(
                envelope, reply, subject_tokens
            )
            if all(subject_tokens) and not (
                has_no_responder and self._publisher.authorize_and_route(envelope)
            ):
                self._publisher.publish(envelope, body)
        except StreamlogError as error:
            raise _to_nats_error(error, f"Publish to {_quoted(subject)}") from None
        if has_no_responder and _JETSTREAM_HEADER.search(headers):
            self._send_server_reply(reply, b"", _NO_JETSTREAM_REPLY)
        elif has_no_responder:
            self._send_server_reply(reply, _NO_RESPONDERS, b"")

    def send_now(self) -> None:
        """Send the published messages now, instead of at the end of the event loop's turn."""
        self._publisher.send_now()

    async def flush(self) -> None:
        """Wait until the client's earlier operations have taken effect, and its deliveries are sent.

        The connection calls this before it answers a PING.
        """
        await self._publisher.wait_until_stored()
        if not self._subscriber.is_announced:
            await self._subscriber.wait_until_announced()
        await self._message_sender.wait_until_sent()

    def _envelope_of(self, subject: bytes, reply_subject: bytes, headers: bytes) -> Envelope:
        if (cache_key := (subject, reply_subject, headers)) != self._previous_envelope_key:
            self._previous_envelope = messages.to_envelope(*cache_key, self._subscriber.not_from)
            self._previous_envelope_key = cache_key if len(headers) <= LINE_BYTES_MAX else None
        return self._previous_envelope

    def _has_no_responder(
        self, request: Envelope, reply_subject: bytes, subject_tokens: list[bytes]
    ) -> bool:
        """Return whether to send the "no responders" status for a request.

        That is when nobody can receive the request, and the client has enabled the status and listens on
        the reply subject.
        """
        if not self._options.no_responders or (all(subject_tokens) and self._has_receiver(request)):
            return False
        return bool(self._subscriber.matching_subscriptions(messages.subject_to_key(reply_subject)))

    def _has_receiver(self, request: Envelope) -> bool:
        """Return whether a client of any protocol could receive, and so answer, this request.

        A topic that only stores the message does not count.
        """
        if request.exchange and self._subscriber.has_receivers(request.routing_key):
            return True
        return any(
            destination.kind not in (LIVE, TOPIC)
            for destination in self._publisher.authorize_and_route(request)
        )

    def _send_server_reply(self, reply_subject: bytes, headers: bytes, body: bytes) -> None:
        """Answer a request on the node's own behalf. Only this connection gets the reply."""
        for subscription in self._subscriber.matching_subscriptions(
            key := messages.subject_to_key(reply_subject)
        )[:1]:
            parts = messages.encode_msg_parts(Envelope(routing_key=key), headers, body)
            self._output.add(subscription.tag.join(parts))
            self._subscriber.count_received(subscription)
            if subscription not in self._subscriber.subscriptions:
                del self._subscription_by_sid[subscription.tag]


def _send_to_subscriber(
    output: ConnectionOutput,
    options: NatsConnectOptions,
    subscription_by_sid: dict[bytes, LiveSubscription],
    subscription: LiveSubscription,
    message: DecodedMessage,
) -> bool:
    if (
        subscription.received >= subscription.messages_max
        and subscription_by_sid.get(subscription.tag) is subscription
    ):
        del subscription_by_sid[subscription.tag]
    if (
        encoded_parts := message.encoded.get(encoding_cache_key := ("nats", options.headers))
    ) is None:
        headers = messages.encode_headers(message.envelope) if options.headers else b""
        encoded_parts = message.encoded[encoding_cache_key] = messages.encode_msg_parts(
            message.envelope, headers, message.body
        )
    return output.add_shared_body(encoded_parts[0] + subscription.tag, encoded_parts[1])


def _close_for_unstored_message(
    end_connection: Callable[[NatsError], None], _: range, error: StreamlogError
) -> None:
    """End the connection after a published message could not be stored.

    NATS has no acknowledgements, and the client would take the next PONG to mean that all is stored.
    """
    end_connection(NatsError(f"Message Not Stored: {error.message}", code=error.reason))


def _to_nats_error(error: StreamlogError, action: str) -> Exception:
    text = {
        Reason.PERMISSION_DENIED: f"Permissions Violation for {action}",
        Reason.CATALOG_FULL: f"maximum subscriptions exceeded: {error.message}",
        Reason.INVALID_REQUEST: f"Invalid Subject: {error.message}",
    }.get(error.reason)
    return NatsError(text, code=error.reason) if text else error


def _quoted(word: bytes) -> str:
    return json.dumps(to_text(word), ensure_ascii=False)
