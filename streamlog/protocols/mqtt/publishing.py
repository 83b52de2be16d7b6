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

from replication.ports import IncomingCall
from streamlog.messaging.session import HubConnection
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.resources import MessagingResources, SmallValueCache
from streamlog.protocols.mqtt.answers import MqttResponseEncoder, ResponseSequencer
from streamlog.protocols.mqtt.errors import MqttError, MqttReasonCode, protocol_error
from streamlog.protocols.mqtt.messages import to_envelope
from streamlog.protocols.mqtt.packets import (
    DUP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    MqttPacketReader,
    Properties,
    decode_text,
)
from streamlog.protocols.mqtt.requests import CLIENT_REASON_CODES

RECEIVE_MAX: Final = 1_024
"""The most QoS 1 and 2 messages that a client may have in flight."""
TOPIC_ALIASES_MAX: Final = 16
"""The most MQTT 5 topic aliases that the client, and separately the node, may set on one connection."""
_ALIASED_TOPIC_BYTES_MAX: Final = 1_024
_TEMPORARY_CODES: Final = (
    MqttReasonCode.SERVER_UNAVAILABLE,
    MqttReasonCode.SERVER_BUSY,
    MqttReasonCode.SERVER_SHUTTING_DOWN,
)
_SUCCESS_CODE_BY_IS_ROUTED: Final = {
    True: MqttReasonCode.SUCCESS,
    False: MqttReasonCode.NO_MATCHING_SUBSCRIBERS,
}
"""The reason code of an accepted message, by whether it has a destination."""

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MqttNodeState:
    """The state that a node's MQTT connections share.

    It caches decoded topics and properties, because devices repeat them.
    """

    resources: MessagingResources
    connections: ConnectionTracker
    property_cache: SmallValueCache[bytes, Properties] = field(default_factory=SmallValueCache)
    envelope_cache: SmallValueCache[tuple[str, int, bytes, bytes], Envelope] = field(
        default_factory=lambda: SmallValueCache(16_384, 256)
    )


class MqttPublisher:
    """Publishes one client's messages, and acknowledges them in order.

    `handle_publish` raises MqttError. Errors that occur later are passed to the `end` callback.
    """

    def __init__(
        self,
        shared: MqttNodeState,
        call: IncomingCall,
        client_id: str,
        client: HubConnection,
        encoder: MqttResponseEncoder,
        order: ResponseSequencer,
        end: Callable[[MqttError], None],
    ) -> None:
        self._node_state = shared
        self._call = call
        self._client_id = client_id
        self._client = client
        self._encoder = encoder
        self._response_sequencer = order
        self._end_connection = end
        self.direct_delivery_count = 0
        """How many deliveries `handle_publish` has made itself, which the caller counts as its work."""
        self._topic_aliases: dict[int, bytes] = {}
        self._unconfirmed_qos1_messages: dict[int, tuple[int, int, int]] = {}
        """The QoS 1 messages that are not stored yet, by the messaging core's publish number.

        Each has the position of its PUBACK in the order of responses, its packet id, and the reason code to
        send once it is stored.
        """
        self._unreleased_packet_ids: dict[int, None] = {}
        """The packet ids of the client's QoS 2 messages for which no PUBREL has arrived yet.

        They count against Receive Maximum, and so are tracked only for MQTT 5.
        """

    def handle_publish(
        self, flags: int, topic: bytes, packet_id: int, properties: bytes, body: bytes
    ) -> Awaitable[None] | None:
        """Handle the parts of a PUBLISH.

        For a message that the client sends again, this returns an awaitable, which must be awaited before
        the next packet is handled.
        """
        is_v5 = self._encoder.version == 5
        qos = flags >> 1 & 3
        sequencer = self._response_sequencer
        topic, decoded_properties = (
            self._resolve_topic_alias(topic, properties) if properties else (topic, {})
        )
        if qos:
            sequencer.request_count += 1
            is_at_receive_maximum = (
                is_v5
                and len(self._unconfirmed_qos1_messages) + len(self._unreleased_packet_ids)
                >= RECEIVE_MAX
            )
            if is_at_receive_maximum and (qos == 1 or packet_id not in self._unreleased_packet_ids):
                error_message = (
                    f"the client has more than {RECEIVE_MAX:,} messages in flight (Receive Maximum)"
                )
                raise MqttError(MqttReasonCode.RECEIVE_MAXIMUM_EXCEEDED, error_message)
        cache_key = (self._client_id, flags & 7, topic, properties)
        publisher = self._client.publisher
        try:
            if (envelope := self._node_state.envelope_cache.get(cache_key)) is None:
                envelope = to_envelope(
                    self._client_id, flags, decode_text(topic), decoded_properties
                )
                self._node_state.envelope_cache.put_if_small(
                    cache_key, envelope, len(topic) + len(properties)
                )
            if qos == 2:
                self._publish_exactly_once(sequencer.request_count, packet_id, envelope, body)
                return None
            if qos and flags & DUP:
                return self._publish_resent_qos1_message(
                    sequencer.request_count, packet_id, envelope, body
                )
            if subscriber_count := self._client.direct_publisher.try_publish(envelope, body):
                self.direct_delivery_count += subscriber_count
                if qos:
                    sequencer.send_in_order(
                        sequencer.request_count, self._encoder.encode_ack(PUBACK, packet_id, 0)
                    )
                return None
            success_code = _SUCCESS_CODE_BY_IS_ROUTED[publisher.publish(envelope, body)]
            if qos:
                self._unconfirmed_qos1_messages[publisher.published_count] = (
                    sequencer.request_count,
                    packet_id,
                    success_code,
                )
        except (MqttError, StreamlogError) as error:
            if (refusal := MqttError.from_error(error)).code in (
                MqttReasonCode.MALFORMED_PACKET,
                MqttReasonCode.PROTOCOL_ERROR,
            ):
                raise
            self._refuse_message(
                qos, sequencer.request_count, packet_id, refusal.with_traceback(None)
            )
        return None

    async def _publish_resent_qos1_message(
        self, response_position: int, packet_id: int, envelope: Envelope, body: bytes
    ) -> None:
        publisher = self._client.publisher
        try:
            success_code = _SUCCESS_CODE_BY_IS_ROUTED[
                await publisher.publish_repeated(envelope, body)
            ]
        except StreamlogError as error:
            self._refuse_message(1, response_position, packet_id, MqttError.from_error(error))
        else:
            self._unconfirmed_qos1_messages[publisher.published_count] = (
                response_position,
                packet_id,
                success_code,
            )

    def _resolve_topic_alias(
        self, topic: bytes, encoded_properties: bytes
    ) -> tuple[bytes, Properties]:
        """Decode a PUBLISH's properties, and return its real topic together with them.

        If the packet has a topic alias, this records the alias or looks the topic up by it.
        """
        cache = self._node_state.property_cache
        decoded_properties = cache.get(encoded_properties) or cache.put_if_small(
            encoded_properties,
            MqttPacketReader(encoded_properties).read_properties(PUBLISH),
            len(encoded_properties),
        )
        if "subscription_identifier" in decoded_properties:
            raise protocol_error("a client's PUBLISH must not have a subscription identifier")
        if (alias := decoded_properties.get("topic_alias")) is None:
            return topic, decoded_properties
        if not 1 <= alias <= TOPIC_ALIASES_MAX:
            error_message = f"the topic alias is {alias}, and must be from 1 to {TOPIC_ALIASES_MAX}"
            raise MqttError(MqttReasonCode.TOPIC_ALIAS_INVALID, error_message)
        if len(topic) > _ALIASED_TOPIC_BYTES_MAX:
            raise MqttError(
                MqttReasonCode.TOPIC_NAME_INVALID, f"a topic of {len(topic):,} bytes is too long"
            )
        if topic:
            self._topic_aliases[alias] = topic
        elif alias not in self._topic_aliases:
            raise protocol_error(f"the topic alias {alias} has not been set on this connection")
        return self._topic_aliases[alias], decoded_properties

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        """Handle the news that QoS 0 and 1 messages were stored or rejected, and send any PUBACKs."""
        for publish_number in publish_numbers:
            response_position, packet_id, success_code = self._unconfirmed_qos1_messages.pop(
                publish_number, (0, 0, 0)
            )
            if refusal is not None:
                self._refuse_message(
                    1 if response_position else 0,
                    response_position,
                    packet_id,
                    MqttError.from_error(refusal),
                )
            elif response_position:
                self._response_sequencer.send_in_order(
                    response_position, self._encoder.encode_ack(PUBACK, packet_id, success_code)
                )

    def _publish_exactly_once(
        self, response_position: int, packet_id: int, envelope: Envelope, body: bytes
    ) -> None:
        def stored(refusal: StreamlogError | None) -> None:
            if refusal is None:
                self._response_sequencer.send_in_order(
                    response_position, self._encoder.encode_ack(PUBREC, packet_id, success_code)
                )
            else:
                self._refuse_message(2, response_position, packet_id, MqttError.from_error(refusal))

        if self._encoder.version == 5:
            self._unreleased_packet_ids[packet_id] = None
        success_code = _SUCCESS_CODE_BY_IS_ROUTED[
            self._client.publish_exactly_once(packet_id, envelope, body, stored)
        ]

    def handle_pubrel(self, packet_id: int) -> None:
        """Handle a PUBREL: release the packet id of the QoS 2 message, and then send PUBCOMP."""
        self._unreleased_packet_ids.pop(packet_id, None)
        self._response_sequencer.request_count += 1
        self._client.release_packet_id(
            packet_id,
            partial(self._send_pubcomp, self._response_sequencer.request_count, packet_id),
        )

    def _send_pubcomp(self, response_position: int, packet_id: int, was_known: bool) -> None:
        code = MqttReasonCode.SUCCESS if was_known else MqttReasonCode.PACKET_IDENTIFIER_NOT_FOUND
        self._response_sequencer.send_in_order(
            response_position, self._encoder.encode_ack(PUBCOMP, packet_id, code)
        )

    def _refuse_message(
        self, qos: int, response_position: int, packet_id: int, error: MqttError
    ) -> None:
        """Tell the client that its message was rejected, with a reason code in the PUBACK or PUBREC.

        The connection is closed instead before MQTT 5, and for a temporary error, so that the client
        sends the message again. A rejected QoS 0 message is only counted and logged.
        """
        code = error.code
        error_message = str(error)
        call = self._call
        self._node_state.resources.count_refusal("MQTT/Publish", code.name)
        if qos and (self._encoder.version < 5 or code in _TEMPORARY_CODES):
            self._end_connection(
                MqttError(code, f"a QoS {qos} message was refused: {error_message}")
            )
            return
        if qos:
            self._unreleased_packet_ids.pop(packet_id, None)
            code = code if code in CLIENT_REASON_CODES[PUBACK] else MqttReasonCode.UNSPECIFIED_ERROR
            packet_type = PUBACK if qos == 1 else PUBREC
            self._response_sequencer.send_in_order(
                response_position,
                self._encoder.encode_ack(packet_type, packet_id, code, error_message),
            )
        if self._node_state.connections.may_log(call, code.name):
            _LOG.warning(
                "mqtt_message_refused",
                extra={"peer": call.peer, "client_id": self._client_id, "reason": error_message},
            )
