"""Sends a client its messages, as fast as it reads them.

A message is encoded once for each version, and all its recipients on the node share the result.
"""

from __future__ import annotations

from math import ceil

from streamlog.messaging.session import Client, Delivery
from streamlog.model.messaging.mqtt_topics import topic_of_key
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.mqtt.answers import Answers
from streamlog.protocols.mqtt.errors import Code
from streamlog.protocols.mqtt.messages import properties_of
from streamlog.protocols.mqtt.packets import (
    DUP,
    PUBLISH,
    PUBREL,
    Properties,
    encode_field,
    encode_properties,
    varint,
)


class Delivering:
    """Sends PUBLISH and PUBREL packets to one client, as fast as the client reads them."""

    def __init__(self, client: Client, answers: Answers, output: Output, aliases_max: int) -> None:
        self._client, self._answers, self._output = client, answers, output
        self._aliases, self._aliases_max = dict[bytes, int](), aliases_max
        self.is_paused = False

    def ready(self) -> None:
        """Schedule the waiting messages to be sent as soon as the client has room."""
        self._output.pull(self._send_some)

    def release(self, packet_id: int, was_known: bool) -> None:
        """Send a PUBREL."""
        code = Code.SUCCESS if was_known else Code.PACKET_IDENTIFIER_NOT_FOUND
        self._output.add(self._answers.receipt(PUBREL, packet_id, code))

    def _send_some(self) -> None:
        while not self.is_paused and (delivery := self._client.take()) is not None:
            if not self._send(delivery):
                self.ready()
                return

    def _send(self, delivery: Delivery) -> bool:
        """Send or discard a message, and return whether there is room for another."""
        version, qos = self._answers.version, delivery.qos
        if (message := delivery.message) is None:
            self.release(delivery.packet_id, was_known=True)
            return True
        if (encoded := message.encoded.get(version)) is None:
            topic = encode_field("text", topic_of_key(message.envelope.routing_key))
            common = encode_properties(properties_of(message.envelope)) if version == 5 else b""
            encoded = message.encoded[version] = topic, len(common), common + message.body
        topic, common_bytes, rest = encoded
        first = PUBLISH << 4 | qos << 1 | delivery.retain
        if qos and delivery.is_repeated:
            first |= DUP
        packet_id = delivery.packet_id.to_bytes(2) if qos else b""
        if version < 5:
            return self._output.add_shared(_start(first, topic + packet_id, rest), rest)
        own: Properties = {}
        if (remaining_s := message.remaining_s()) is not None:
            own["message_expiry"] = min(max(ceil(remaining_s), 0), 0xFFFFFFFF)
        if delivery.identifiers:
            own["subscription_identifier"] = list(delivery.identifiers)
        choices = [(topic, own)]  # A message may fit only without an alias.
        if (alias := self._aliases.get(topic, len(self._aliases) + 1)) <= self._aliases_max:
            name = b"\0\0" if topic in self._aliases else topic
            choices.insert(0, (name, {**own, "topic_alias": alias}))
        for name, properties in choices:
            data = encode_properties(properties) if properties else b""
            start = _start(first, name + packet_id + varint(len(data) + common_bytes) + data, rest)
            if len(start) + len(rest) <= self._answers.packet_bytes_max:
                if properties is not own:
                    self._aliases[topic] = alias
                return self._output.add_shared(start, rest)
        if qos:
            self._client.discard(delivery.packet_id)
        return False


def _start(first: int, fields: bytes, rest: bytes) -> bytes:
    return first.to_bytes() + varint(len(fields) + len(rest)) + fields
