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

from streamlog.messaging.session import LiveSubscription, Message, Session
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import LIVE, TOPIC
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import to_text
from streamlog.protocols.messaging.live import LiveDeliveries, OnlyPublishing
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.nats import messages
from streamlog.protocols.nats.wire import LINE_BYTES_MAX, NatsError, Options

SID_BYTES_MAX: Final = 255
_NO_RESPONDERS: Final = b"NATS/1.0 503\r\n\r\n"
_ADVICE: Final = (
    "JetStream is not supported by streamlog. Bind a subject to a topic to keep its messages."
)
_NO_JETSTREAM: Final = json.dumps(
    {"error": {"code": 503, "err_code": 10076, "description": _ADVICE}}
).encode()
_JETSTREAM_HEADER: Final = re.compile(rb"\nNats-(Msg-Id:|Expected-)")


class PubSub:
    """Handles PUB, SUB and UNSUB for one connection. A NatsError from it does not end the connection."""

    def __init__(
        self, session: Session, output: Output, options: Options, end: Callable[[NatsError], None]
    ) -> None:
        self._session, self._output, self._options = session, output, options
        self._by_sid: dict[bytes, LiveSubscription] = {}
        send = partial(_deliver, output, options, self._by_sid)
        self._deliveries = LiveDeliveries(session, output.pull, send)
        self._live = self._deliveries.subscriber
        self._live.not_from = "" if options.echo else f"nats-{session.id:x}"
        self._publisher = session.channel(OnlyPublishing(partial(_not_stored, end))).publisher
        self._previous: object = None
        self._envelope = Envelope()
        """The envelope of the previous message. Reusing it saves routing it again."""

    async def subscribe(self, subject: bytes, group: bytes, sid: bytes) -> None:
        """Add a subscription, unless its id is in use."""
        kind, key = messages.pattern_of(subject)
        if len(sid) > SID_BYTES_MAX:
            raise NatsError(f"Invalid Subscription: its id exceeds {SID_BYTES_MAX} bytes")
        await self._publisher.until_stored()
        await self._session.guard.wait(Usage.CALL)
        try:
            if self._by_sid.get(sid) not in self._live.subscriptions:
                self._by_sid[sid] = self._live.subscribe(kind, key, to_text(group), sid)
        except StreamlogError as error:
            queue = f" using queue {_quoted(group)}" if group else ""
            raise _refusal(error, f"Subscription to {_quoted(subject)}{queue}") from None

    async def unsubscribe(self, sid: bytes, after: bytes) -> None:
        """End a subscription now, or once it has received a total of `after` messages."""
        await self._publisher.until_stored()
        if (subscription := self._by_sid.get(sid)) is not None:
            self._live.unsubscribe(subscription, int(after or 0))
            if subscription not in self._live.subscriptions:
                del self._by_sid[sid]

    async def until_may_publish(self, subject: bytes) -> None:
        """Wait until all nodes know the earlier subscriptions, and flow control allows publishing."""
        if not self._live.is_settled:
            await self._live.until_settled()
        await self._live.until_routable(messages.key_of(subject))
        if not self._session.flow.may_publish:
            await self._session.flow.until_may_publish()

    def publish(self, subject: bytes, reply: bytes, headers: bytes, body: bytes) -> None:
        """Send a message, or answer a request that nobody else can answer.

        No topic stores a request that is answered here, because its client may repeat it.
        """
        tokens = subject.split(b".")
        if self._options.pedantic and not {b"", b"*", b">"}.isdisjoint(tokens):
            raise NatsError("Invalid Publish Subject")
        try:
            envelope = self._envelope_of(subject, reply, headers)
            if reply and tokens[0] == b"$JS":
                self._answer(reply, b"", _NO_JETSTREAM)
                return
            has_failed = bool(reply) and self._has_no_responder(envelope, reply, tokens)
            if all(tokens) and not (has_failed and self._publisher.destinations_of(envelope)):
                self._publisher.publish(envelope, body)
        except StreamlogError as error:
            raise _refusal(error, f"Publish to {_quoted(subject)}") from None
        if has_failed and _JETSTREAM_HEADER.search(headers):
            self._answer(reply, b"", _NO_JETSTREAM)
        elif has_failed:
            self._answer(reply, _NO_RESPONDERS, b"")

    async def flush(self) -> None:
        """Wait until all operations so far have taken effect, and waiting messages are sent."""
        await self._publisher.until_stored()
        if not self._live.is_settled:
            await self._live.until_settled()
        await self._deliveries.until_sent()

    def _envelope_of(self, subject: bytes, reply: bytes, headers: bytes) -> Envelope:
        if (given := (subject, reply, headers)) != self._previous:
            self._envelope = messages.envelope_of(*given, self._live.not_from)
            self._previous = given if len(headers) <= LINE_BYTES_MAX else None
        return self._envelope

    def _has_no_responder(self, request: Envelope, reply: bytes, tokens: list[bytes]) -> bool:
        """Return whether nobody can answer a request, and its client wants to be notified of that."""
        if not self._options.no_responders or (all(tokens) and self._is_heard(request)):
            return False
        return bool(self._live.matching(messages.key_of(reply)))

    def _is_heard(self, request: Envelope) -> bool:
        """Return whether a client of any protocol may receive a request. A bound topic does not count."""
        if request.exchange and self._live.has_receivers(request.routing_key):
            return True
        return any(to.kind not in (LIVE, TOPIC) for to in self._publisher.destinations_of(request))

    def _answer(self, reply: bytes, headers: bytes, body: bytes) -> None:
        """Send the node's own reply, which only the requesting connection gets."""
        for subscription in self._live.matching(key := messages.key_of(reply))[:1]:
            parts = messages.encode(Envelope(routing_key=key), headers, body)
            self._output.add(subscription.tag.join(parts))
            self._live.count_received(subscription)
            if subscription not in self._live.subscriptions:
                del self._by_sid[subscription.tag]


def _deliver(
    output: Output,
    options: Options,
    by_sid: dict[bytes, LiveSubscription],
    to: LiveSubscription,
    message: Message,
) -> bool:
    if to.received >= to.messages_max and by_sid.get(to.tag) is to:
        del by_sid[to.tag]
    if (parts := message.encoded.get(form := ("nats", options.headers))) is None:
        headers = messages.headers_of(message.envelope) if options.headers else b""
        parts = message.encoded[form] = messages.encode(message.envelope, headers, message.body)
    return output.add_shared(parts[0] + to.tag, parts[1])


def _not_stored(end: Callable[[NatsError], None], _: range, error: StreamlogError) -> None:
    """End the connection, because a later PONG would tell the client that all is stored."""
    end(NatsError(f"Message Not Stored: {error.message}", code=error.reason))


def _refusal(error: StreamlogError, action: str) -> Exception:
    text = {
        Reason.PERMISSION_DENIED: f"Permissions Violation for {action}",
        Reason.CATALOG_FULL: f"maximum subscriptions exceeded: {error.message}",
        Reason.INVALID_REQUEST: f"Invalid Subject: {error.message}",
    }.get(error.reason)
    return NatsError(text, code=error.reason) if text else error


def _quoted(word: bytes) -> str:
    return json.dumps(to_text(word), ensure_ascii=False)
