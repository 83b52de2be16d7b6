"""Converts between the topic and properties of a PUBLISH and the core's envelope.

docs/reference/message-properties.md has the mapping. A property that does not map without loss is
also kept in the envelope's `original`, in MQTT's own encoding, and MQTT subscribers get that one.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote, unquote

from streamlog.model.messaging.arguments import TTL_MS_MAX
from streamlog.model.messaging.envelope import OWN_HEADERS_MAX, TEXT_BYTES_MAX, Envelope
from streamlog.model.messaging.mqtt_topics import key_of_topic, topic_of_key
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.model.messaging.values import Table, as_text, to_bytes
from streamlog.protocols.messaging.headers import harmless_name
from streamlog.protocols.messaging.replies import (
    TOPIC_REPLY,
    correlation_data,
    correlation_id,
    reply_target,
)
from streamlog.protocols.mqtt.errors import Code, MqttError, violation
from streamlog.protocols.mqtt.packets import PUBLISH, Properties, Reader, encode_properties, sized

QUEUE_REPLY: Final = "$reply/"
"""A topic with this prefix stands for the queue on which an AMQP client waits for replies."""
ORIGINAL: Final = b"mqtt:"
CORRELATION_HEADER: Final = "x-correlation-id"
"""The header for correlation data that is too long for a correlation id, as in RabbitMQ."""
_BRIDGE_STATE: Final = re.compile(r"\$SYS/broker/connection/[^/]*/state")
"""Matches the topic on which a Mosquitto bridge reports its state, and which its will names."""
_FORWARDED: Final = ("payload_format", "content_type", "response_topic", "correlation_data", "user")


def envelope_of(client_id: str, flags: int, topic: str, given: Properties) -> Envelope:
    """Return the envelope of a PUBLISH or a will. Raises MqttError."""
    _check_topic(topic)
    if (size := len(topic.encode())) > TEXT_BYTES_MAX:
        why = f"the topic has {size:,} bytes, and the limit is {TEXT_BYTES_MAX}"
        raise MqttError(Code.TOPIC_NAME_INVALID, why)
    if (level := topic.partition("/")[0]) in ("$SYS", "$share") and not _BRIDGE_STATE.fullmatch(
        topic
    ):
        raise MqttError(Code.NOT_AUTHORIZED, f"clients may not publish to {level} topics")
    properties: dict[str, Any] = {"qos": flags >> 1 & 3, "client_id": client_id}
    envelope = Envelope(TOPIC_EXCHANGE, key_of_topic(topic), properties)
    if topic.startswith(QUEUE_REPLY):
        envelope.exchange, envelope.routing_key = "", unquote(topic.removeprefix(QUEUE_REPLY))
    elif flags & 1:
        properties["retain"] = 1
    if given:
        _map_properties(envelope, given)
    return envelope


def _map_properties(envelope: Envelope, given: Properties) -> None:
    properties = envelope.properties
    headers: Table = {harmless_name(name, "mqtt"): value for name, value in given.get("user", ())}
    if (expiry_s := given.get("message_expiry")) is not None:
        properties["expiration"] = str(min(1_000 * expiry_s, TTL_MS_MAX))
    if (content_type := given.get("content_type")) is not None and _is_short(content_type):
        properties["content_type"] = content_type
    if (topic := given.get("response_topic")) is not None:
        _check_topic(topic)
        if _is_short(TOPIC_REPLY + topic):
            properties["reply_to"] = TOPIC_REPLY + key_of_topic(topic)
    if (data := given.get("correlation_data")) is not None:
        if _is_short(text := correlation_id(data)):
            properties["correlation_id"] = text
        else:
            headers[CORRELATION_HEADER] = data
    envelope.headers = headers or None
    # A record does not keep the order of more headers than OWN_HEADERS_MAX.
    mapped = properties_of(envelope) if len(headers) <= OWN_HEADERS_MAX else {}
    if lost := {name: given[name] for name in _FORWARDED if given.get(name) != mapped.get(name)}:
        envelope.original = ORIGINAL + sized(encode_properties(lost))


def properties_of(envelope: Envelope) -> Properties:
    """Return the properties that all MQTT 5 subscribers get with a message of any protocol."""
    properties, headers, found = envelope.properties, dict(envelope.headers or {}), Properties()
    if "content_type" in properties:
        found["content_type"] = properties["content_type"]
    if address := properties.get("reply_to"):
        exchange, key = reply_target(address)
        topic = topic_of_key(key) if exchange else QUEUE_REPLY + quote(to_bytes(key))
        found["response_topic"] = topic
    if isinstance(data := headers.get(CORRELATION_HEADER), bytes) and len(data) <= 0xFFFF:
        found["correlation_data"] = headers.pop(CORRELATION_HEADER)
    elif "correlation_id" in properties:
        found["correlation_data"] = correlation_data(properties["correlation_id"])
    if headers:
        found["user"] = [(name, as_text(value)) for name, value in headers.items()]
    if envelope.original.startswith(ORIGINAL):
        with suppress(MqttError):  # Any producer can write the original.
            kept = Reader(envelope.original.removeprefix(ORIGINAL)).properties(PUBLISH)
            if "response_topic" in kept:
                _check_topic(kept["response_topic"])
            found |= {name: kept[name] for name in _FORWARDED if name in kept}
    return found


def _check_topic(topic: str) -> None:
    if not topic or "+" in topic or "#" in topic:
        raise violation(f"the topic {topic[:100]!a} must not be empty, or contain + or #")


def _is_short(text: str) -> bool:
    return len(text.encode()) <= TEXT_BYTES_MAX
