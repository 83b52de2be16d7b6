"""Sends an MQTT client the messages of its subscriptions, as fast as it reads them.

A message is encoded once per MQTT version, and all its recipients on the node share the result.
"""

from __future__ import annotations

from functools import lru_cache
from math import ceil

from streamlog.messaging.session import HubConnection, MqttDelivery
from streamlog.model.messaging.mqtt_topics import topic_of_key
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.mqtt.answers import MqttResponseEncoder
from streamlog.protocols.mqtt.errors import MqttReasonCode
from streamlog.protocols.mqtt.messages import to_mqtt_properties
from streamlog.protocols.mqtt.packets import (
    DUP,
    PUBLISH,
    PUBREL,
    Properties,
    encode_field,
    encode_properties,
    encode_varint,
)


class MqttDeliverer:
    """Sends PUBLISH and PUBREL packets to one client, as fast as the client reads them."""

    def __init__(
        self,
        client: HubConnection,
        encoder: MqttResponseEncoder,
        output: ConnectionOutput,
        aliases_max: int,
    ) -> None:
        self._client = client
        self._encoder = encoder
        self._output = output
        self._topic_aliases = dict[bytes, int]()
        self._topic_aliases_max = aliases_max
        self.is_paused = False

    def schedule_sending(self) -> None:
        """Schedule the waiting messages to be sent as soon as the client has room."""
        self._output.call_when_writable(self._send_until_output_full)

    def send_pubrel(self, packet_id: int, was_known: bool) -> None:
        """Answer the client's PUBREC with a PUBREL, which has an error code if the id was unknown."""
        code = MqttReasonCode.SUCCESS if was_known else MqttReasonCode.PACKET_IDENTIFIER_NOT_FOUND
        self._output.add(self._encoder.encode_ack(PUBREL, packet_id, code))

    def _send_until_output_full(self) -> None:
        while not self.is_paused and (delivery := self._client.take_delivery()) is not None:
            if not self._send_delivery(delivery):
                self.schedule_sending()
                return

    def _send_delivery(self, delivery: MqttDelivery) -> bool:
        """Send a message as a PUBLISH, and return whether the client can take another one now.

        A message above the client's Maximum Packet Size is discarded. A QoS 2 delivery that the client
        has already received gets a PUBREL instead.
        """
        version = self._encoder.version
        qos = delivery.qos
        if (message := delivery.message) is None:
            self.send_pubrel(delivery.packet_id, was_known=True)
            return True
        if (cached_encoding := message.encoded.get(version)) is None:
            topic = _encode_topic(message.envelope.routing_key)
            shared_properties = (
                encode_properties(to_mqtt_properties(message.envelope)) if version == 5 else b""
            )
            cached_encoding = message.encoded[version] = (
                topic,
                len(shared_properties),
                shared_properties + message.body,
            )
        topic, shared_property_bytes, shared_body = cached_encoding
        first_byte = PUBLISH << 4 | qos << 1 | delivery.retain
        if qos and delivery.is_repeated:
            first_byte |= DUP
        packet_id = delivery.packet_id.to_bytes(2) if qos else b""
        if version < 5:
            return self._output.add_shared_body(
                _encode_packet_head(first_byte, topic + packet_id, shared_body), shared_body
            )
        delivery_properties: Properties = {}
        if (remaining_s := message.remaining_ttl_s()) is not None:
            delivery_properties["message_expiry"] = min(max(ceil(remaining_s), 0), 0xFFFFFFFF)
        if delivery.identifiers:
            delivery_properties["subscription_identifier"] = list(delivery.identifiers)
        topic_and_property_variants = [
            (topic, delivery_properties)
        ]  # A message may fit only without an alias.
        if (
            alias := self._topic_aliases.get(topic, len(self._topic_aliases) + 1)
        ) <= self._topic_aliases_max:
            topic_field = b"\0\0" if topic in self._topic_aliases else topic
            topic_and_property_variants.insert(
                0, (topic_field, {**delivery_properties, "topic_alias": alias})
            )
        for topic_field, properties in topic_and_property_variants:
            encoded_properties = encode_properties(properties) if properties else b""
            packet_head = _encode_packet_head(
                first_byte,
                topic_field
                + packet_id
                + encode_varint(len(encoded_properties) + shared_property_bytes)
                + encoded_properties,
                shared_body,
            )
            if len(packet_head) + len(shared_body) <= self._encoder.packet_bytes_max:
                if properties is not delivery_properties:
                    self._topic_aliases[topic] = alias
                return self._output.add_shared_body(packet_head, shared_body)
        if qos:
            self._client.discard(delivery.packet_id)
        return False


@lru_cache(maxsize=4_096)
def _encode_topic(routing_key: str) -> bytes:
    return encode_field("text", topic_of_key(routing_key))


def _encode_packet_head(first_byte: int, fields: bytes, shared_body: bytes) -> bytes:
    return first_byte.to_bytes() + encode_varint(len(fields) + len(shared_body)) + fields
