"""Converts between the topic and properties of an MQTT PUBLISH and the `Envelope` of a message.

The envelope holds the routing key and properties in the form that all protocols share.
docs/reference/message-properties.md has the mapping. A property that does not map without loss is
also kept in the envelope's `protocol_details`, in MQTT's own encoding. MQTT subscribers get that
original value.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote, unquote

from streamlog.model.messaging.arguments import TTL_MS_MAX
from streamlog.model.messaging.envelope import SEPARATE_HEADERS_MAX, TEXT_BYTES_MAX, Envelope
from streamlog.model.messaging.mqtt_topics import key_of_topic, topic_of_key
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.model.messaging.values import Table, header_text, to_bytes
from streamlog.protocols.messaging.headers import safe_header_name
from streamlog.protocols.messaging.replies import (
    TOPIC_REPLY_PREFIX,
    parse_reply_address,
    to_correlation_data,
    to_correlation_id,
)
from streamlog.protocols.mqtt.errors import MqttError, MqttReasonCode, protocol_error
from streamlog.protocols.mqtt.packets import (
    PUBLISH,
    MqttPacketReader,
    Properties,
    encode_properties,
    with_size_prefix,
)

QUEUE_REPLY_PREFIX: Final = "$reply/"
"""A topic with this prefix stands for the queue on which an AMQP client waits for replies."""
ORIGINAL_PREFIX: Final = b"mqtt:"
CORRELATION_HEADER: Final = "x-correlation-id"
"""The header for correlation data that is too long for a correlation id, as in RabbitMQ."""
_BRIDGE_STATE_TOPIC: Final = re.compile(r"\$SYS/broker/connection/[^/]*/state")
"""Matches the topic on which a Mosquitto bridge reports its state, and which its will names."""
_FORWARDED_PROPERTIES: Final = (
    "payload_format",
    "content_type",
    "response_topic",
    "correlation_data",
    "user",
)


def to_envelope(client_id: str, flags: int, topic: str, mqtt_properties: Properties) -> Envelope:
    """Convert the topic, flags and properties of a PUBLISH or a will to an `Envelope`.

    The envelope has a message's routing key and properties in a form that all protocols share.
    Raises MqttError.
    """
    _check_topic(topic)
    if (size := len(topic.encode())) > TEXT_BYTES_MAX:
        error_message = f"the topic has {size:,} bytes, and the limit is {TEXT_BYTES_MAX}"
        raise MqttError(MqttReasonCode.TOPIC_NAME_INVALID, error_message)
    if (first_level := topic.partition("/")[0]) in (
        "$SYS",
        "$share",
    ) and not _BRIDGE_STATE_TOPIC.fullmatch(topic):
        raise MqttError(
            MqttReasonCode.NOT_AUTHORIZED, f"clients may not publish to {first_level} topics"
        )
    properties: dict[str, Any] = {"qos": flags >> 1 & 3, "client_id": client_id}
    envelope = Envelope(TOPIC_EXCHANGE, key_of_topic(topic), properties)
    if topic.startswith(QUEUE_REPLY_PREFIX):
        envelope.exchange, envelope.routing_key = (
            "",
            unquote(topic.removeprefix(QUEUE_REPLY_PREFIX)),
        )
    elif flags & 1:
        properties["retain"] = 1
    if mqtt_properties:
        _copy_properties_to_envelope(envelope, mqtt_properties)
    return envelope


def _copy_properties_to_envelope(envelope: Envelope, mqtt_properties: Properties) -> None:
    properties = envelope.properties
    headers: Table = {
        safe_header_name(name, "mqtt"): value for name, value in mqtt_properties.get("user", ())
    }
    if (expiry_s := mqtt_properties.get("message_expiry")) is not None:
        properties["expiration"] = str(min(1_000 * expiry_s, TTL_MS_MAX))
    if (content_type := mqtt_properties.get("content_type")) is not None and _is_within_text_limit(
        content_type
    ):
        properties["content_type"] = content_type
    if (response_topic := mqtt_properties.get("response_topic")) is not None:
        _check_topic(response_topic)
        if _is_within_text_limit(TOPIC_REPLY_PREFIX + response_topic):
            properties["reply_to"] = TOPIC_REPLY_PREFIX + key_of_topic(response_topic)
    if (correlation_data := mqtt_properties.get("correlation_data")) is not None:
        if _is_within_text_limit(correlation_id := to_correlation_id(correlation_data)):
            properties["correlation_id"] = correlation_id
        else:
            headers[CORRELATION_HEADER] = correlation_data
    envelope.headers = headers or None
    # A record does not keep the order of more headers than SEPARATE_HEADERS_MAX.
    round_trip_properties = (
        to_mqtt_properties(envelope) if len(headers) <= SEPARATE_HEADERS_MAX else {}
    )
    if lost_properties := {
        name: mqtt_properties[name]
        for name in _FORWARDED_PROPERTIES
        if mqtt_properties.get(name) != round_trip_properties.get(name)
    }:
        envelope.protocol_details = ORIGINAL_PREFIX + with_size_prefix(
            encode_properties(lost_properties)
        )


def to_mqtt_properties(envelope: Envelope) -> Properties:
    """Convert a message's `Envelope` to MQTT 5 properties, whichever protocol it was published with.

    Properties that differ between subscribers, such as topic aliases, are not included.
    """
    properties = envelope.properties
    headers = dict(envelope.headers or {})
    mqtt_properties = Properties()
    if "content_type" in properties:
        mqtt_properties["content_type"] = properties["content_type"]
    if reply_address := properties.get("reply_to"):
        exchange, routing_key = parse_reply_address(reply_address)
        topic = (
            topic_of_key(routing_key)
            if exchange
            else QUEUE_REPLY_PREFIX + quote(to_bytes(routing_key))
        )
        mqtt_properties["response_topic"] = topic
    if (
        isinstance(correlation_data := headers.get(CORRELATION_HEADER), bytes)
        and len(correlation_data) <= 0xFFFF
    ):
        mqtt_properties["correlation_data"] = headers.pop(CORRELATION_HEADER)
    elif "correlation_id" in properties:
        mqtt_properties["correlation_data"] = to_correlation_data(properties["correlation_id"])
    if headers:
        mqtt_properties["user"] = [(name, header_text(value)) for name, value in headers.items()]
    if envelope.protocol_details.startswith(ORIGINAL_PREFIX):
        with suppress(MqttError):  # Any producer can write the original.
            original_properties = MqttPacketReader(
                envelope.protocol_details.removeprefix(ORIGINAL_PREFIX)
            ).read_properties(PUBLISH)
            if "response_topic" in original_properties:
                _check_topic(original_properties["response_topic"])
            mqtt_properties |= {
                name: original_properties[name]
                for name in _FORWARDED_PROPERTIES
                if name in original_properties
            }
    return mqtt_properties


def _check_topic(topic: str) -> None:
    if not topic or "+" in topic or "#" in topic:
        raise protocol_error(f"the topic {topic[:100]!a} must not be empty, or contain + or #")


def _is_within_text_limit(text: str) -> bool:
    return len(text.encode()) <= TEXT_BYTES_MAX
