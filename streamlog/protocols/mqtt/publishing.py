"""Publishes the messages of one client, and acknowledges them in order once they are stored.

Invariant: a refused message is never acknowledged as a success. Where no reason code can say so, or
where the client should send the message again, the connection is closed instead.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from replication.ports import Call
from streamlog.messaging.session import Client
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.connections import Connections
from streamlog.protocols.messaging.resources import Cache, Resources
from streamlog.protocols.mqtt.answers import Answers, InOrder
from streamlog.protocols.mqtt.errors import Code, MqttError, violation
from streamlog.protocols.mqtt.messages import envelope_of
from streamlog.protocols.mqtt.packets import (
    DUP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    Properties,
    Reader,
    decode_text,
)
from streamlog.protocols.mqtt.requests import CLIENT_CODES, split_publish

RECEIVE_MAX: Final = 1_024
"""The most QoS 1 and 2 messages that a client may have in flight."""
ALIASES_MAX: Final = 16
"""The most topic aliases in each direction."""
_ALIASED_BYTES_MAX: Final = 1_024
_TEMPORARY: Final = (Code.SERVER_UNAVAILABLE, Code.SERVER_BUSY, Code.SERVER_SHUTTING_DOWN)
_SUCCESS: Final = {True: Code.SUCCESS, False: Code.NO_MATCHING_SUBSCRIBERS}
"""The reason code of an accepted message, by whether it has a destination."""

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Shared:
    """The state that a node's MQTT connections share.

    It caches decoded topics and properties, because devices repeat them.
    """

    resources: Resources
    connections: Connections
    properties: Cache[bytes, Properties] = field(default_factory=Cache)
    envelopes: Cache[tuple[str, int, bytes, bytes], Envelope] = field(
        default_factory=lambda: Cache(16_384, 256)
    )


class Publishing:
    """Publishes one client's messages, and acknowledges them in order.

    `publish` raises MqttError. Errors that occur later are passed to the `end` callback.
    """

    def __init__(
        self,
        shared: Shared,
        call: Call,
        client_id: str,
        client: Client,
        answers: Answers,
        order: InOrder,
        end: Callable[[MqttError], None],
    ) -> None:
        self._shared, self._call, self._client_id, self._client = shared, call, client_id, client
        self._answers, self._order, self._end = answers, order, end
        self._aliases: dict[int, bytes] = {}
        self._unconfirmed: dict[int, tuple[int, int, int]] = {}
        """The response position, packet id and success code of each QoS 1 message, by its number."""
        self._unreleased: dict[int, None] = {}
        """The packet ids of the QoS 2 messages that count against Receive Maximum."""

    def publish(self, flags: int, data: bytes) -> Awaitable[None] | None:
        """Handle a PUBLISH. If this returns an awaitable, await it before handling the next packet."""
        is_v5, qos, order = self._answers.version == 5, flags >> 1 & 3, self._order
        topic, packet_id, properties, body = split_publish(flags, data, self._answers.version)
        topic, given = self._resolved(topic, properties) if properties else (topic, {})
        if qos:
            order.asked += 1
            is_full = is_v5 and len(self._unconfirmed) + len(self._unreleased) >= RECEIVE_MAX
            if is_full and (qos == 1 or packet_id not in self._unreleased):
                why = (
                    f"the client has more than {RECEIVE_MAX:,} messages in flight (Receive Maximum)"
                )
                raise MqttError(Code.RECEIVE_MAXIMUM_EXCEEDED, why)
        key, publisher = (self._client_id, flags & 7, topic, properties), self._client.publisher
        try:
            if (envelope := self._shared.envelopes.get(key)) is None:
                envelope = envelope_of(self._client_id, flags, decode_text(topic), given)
                self._shared.envelopes.keep(key, envelope, len(topic) + len(properties))
            if qos == 2:
                self._publish_once(order.asked, packet_id, envelope, body)
                return None
            if qos and flags & DUP:
                return self._publish_again(order.asked, packet_id, envelope, body)
            code = _SUCCESS[publisher.publish(envelope, body)]
            if qos:
                self._unconfirmed[publisher.published] = order.asked, packet_id, code
        except (MqttError, StreamlogError) as error:
            if (refusal := MqttError.of(error)).code in (
                Code.MALFORMED_PACKET,
                Code.PROTOCOL_ERROR,
            ):
                raise
            self._refuse(qos, order.asked, packet_id, refusal.with_traceback(None))
        return None

    async def _publish_again(
        self, place: int, packet_id: int, envelope: Envelope, body: bytes
    ) -> None:
        publisher = self._client.publisher
        try:
            code = _SUCCESS[await publisher.publish_again(envelope, body)]
        except StreamlogError as error:
            self._refuse(1, place, packet_id, MqttError.of(error))
        else:
            self._unconfirmed[publisher.published] = place, packet_id, code

    def _resolved(self, topic: bytes, data: bytes) -> tuple[bytes, Properties]:
        """Decode the properties, and apply the topic alias."""
        cache = self._shared.properties
        given = cache.get(data) or cache.keep(data, Reader(data).properties(PUBLISH), len(data))
        if "subscription_identifier" in given:
            raise violation("a client's PUBLISH must not have a subscription identifier")
        if (alias := given.get("topic_alias")) is None:
            return topic, given
        if not 1 <= alias <= ALIASES_MAX:
            why = f"the topic alias is {alias}, and must be from 1 to {ALIASES_MAX}"
            raise MqttError(Code.TOPIC_ALIAS_INVALID, why)
        if len(topic) > _ALIASED_BYTES_MAX:
            raise MqttError(Code.TOPIC_NAME_INVALID, f"a topic of {len(topic):,} bytes is too long")
        if topic:
            self._aliases[alias] = topic
        elif alias not in self._aliases:
            raise violation(f"the topic alias {alias} has not been set on this connection")
        return self._aliases[alias], given

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Handle the core's confirmation or refusal of QoS 0 and 1 messages, and send their PUBACKs."""
        for number in numbers:
            place, packet_id, code = self._unconfirmed.pop(number, (0, 0, 0))
            if refusal is not None:
                self._refuse(1 if place else 0, place, packet_id, MqttError.of(refusal))
            elif place:
                self._order.answer(place, self._answers.receipt(PUBACK, packet_id, code))

    def _publish_once(self, place: int, packet_id: int, envelope: Envelope, body: bytes) -> None:
        def stored(refusal: StreamlogError | None) -> None:
            if refusal is None:
                self._order.answer(place, self._answers.receipt(PUBREC, packet_id, code))
            else:
                self._refuse(2, place, packet_id, MqttError.of(refusal))

        if self._answers.version == 5:
            self._unreleased[packet_id] = None
        code = _SUCCESS[self._client.publish_once(packet_id, envelope, body, stored)]

    def release(self, packet_id: int) -> None:
        """Handle a PUBREL."""
        self._unreleased.pop(packet_id, None)
        self._order.asked += 1
        self._client.release(packet_id, partial(self._released, self._order.asked, packet_id))

    def _released(self, place: int, packet_id: int, was_known: bool) -> None:
        code = Code.SUCCESS if was_known else Code.PACKET_IDENTIFIER_NOT_FOUND
        self._order.answer(place, self._answers.receipt(PUBCOMP, packet_id, code))

    def _refuse(self, qos: int, place: int, packet_id: int, error: MqttError) -> None:
        """Report a refused message by a reason code, or close the connection if no code can do that."""
        code, why, call = error.code, str(error), self._call
        self._shared.resources.refused("MQTT/Publish", code.name)
        if qos and (self._answers.version < 5 or code in _TEMPORARY):
            self._end(MqttError(code, f"a QoS {qos} message was refused: {why}"))
            return
        if qos:
            self._unreleased.pop(packet_id, None)
            code = code if code in CLIENT_CODES[PUBACK] else Code.UNSPECIFIED_ERROR
            kind = PUBACK if qos == 1 else PUBREC
            self._order.answer(place, self._answers.receipt(kind, packet_id, code, why))
        if self._shared.connections.may_log(call, code.name):
            _LOG.warning(
                "mqtt_message_refused",
                extra={"peer": call.peer, "client_id": self._client_id, "reason": why},
            )
