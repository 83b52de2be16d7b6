"""Converts a STOMP frame's headers to and from the protocol-neutral `Envelope` of a message.

docs/reference/message-properties.md has the mapping.
"""

from __future__ import annotations

from typing import Any, Final

from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import TTL_MS_MAX, check_expiration
from streamlog.model.messaging.envelope import ALREADY_EXPIRED, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import Table, header_text
from streamlog.protocols.messaging.replies import parse_reply_address, to_reply_address
from streamlog.protocols.stomp.frames import StompFrame, invalid_frame_error

TEXT_BODY_MARKER: Final = b"text:"
"""The marker in `Envelope.protocol_details` for a STOMP message that was sent without content-length.

ActiveMQ treats such a message as text.
"""
_TEXT_PROPERTY_BY_HEADER: Final = {
    "content-type": "content_type",
    "content-encoding": "content_encoding",
    "correlation-id": "correlation_id",
    "amqp-message-id": "message_id",
    "expiration": "expiration",
    "type": "type",
    "user-id": "user_id",
    "app-id": "app_id",
    "JMSXGroupID": "group_id",
}
_PROPERTY_BY_HEADER: Final = {
    **_TEXT_PROPERTY_BY_HEADER,
    "priority": "priority",
    "timestamp": "timestamp",
}
_DELAY_HEADER: Final = "AMQ_SCHEDULED_DELAY"
_UNFORWARDED_HEADERS: Final = frozenset((
    "", "destination", "content-length", "receipt", "transaction", "message-id", "subscription",
    "ack", "redelivered", "persistent", "reply-to", "user-id", "JMSXUserID", _DELAY_HEADER,
))  # fmt: skip


def to_envelope(frame: StompFrame, address: Address, now_ms: int) -> Envelope:
    """Convert a SEND frame's destination and headers to an `Envelope`. Raises StreamlogError.

    The envelope has a message's routing key and properties in a form that all protocols share.
    """
    frame_headers = frame.headers
    properties = dict[str, Any]()
    headers = Table()
    for name, value in frame_headers.items():
        if name in _TEXT_PROPERTY_BY_HEADER:
            check_name(f"header {name}", value)
            properties[_TEXT_PROPERTY_BY_HEADER[name]] = value
        elif name == "priority":
            properties[name] = frame.int_header(name, end=256)
        elif name == "timestamp" and value.isdecimal():
            properties[name] = frame.int_header(name)
        elif name not in _UNFORWARDED_HEADERS:
            if name.startswith("AMQ_SCHEDULED_"):
                raise invalid_frame_error(
                    f"the header {name[:40]!a} is not supported; use {_DELAY_HEADER}"
                )
            check_name("header's name", name)
            headers[name] = value
    if "expiration" in properties:  # The core would accept its own mark EXPIRED.
        check_expiration(properties["expiration"])
    if "persistent" in frame_headers:
        properties["delivery_mode"] = 2 if frame.bool_header("persistent") else 1
    if delay_ms := frame.int_header(_DELAY_HEADER, end=TTL_MS_MAX + 1, unit=" milliseconds"):
        properties["delay_ms"] = delay_ms
    if expires_ms := frame.int_header("expires", unit=" milliseconds since 1970"):
        ttl_ms = min(expires_ms - now_ms - delay_ms, TTL_MS_MAX)
        properties.setdefault("expiration", str(ttl_ms) if ttl_ms > 0 else ALREADY_EXPIRED)
    if properties.get("timestamp", 0) > 10**11:  # ActiveMQ counts milliseconds, RabbitMQ seconds.
        properties["created_at_ms"] = properties["timestamp"]
    if reply_to := frame_headers.get("reply-to"):
        properties["reply_to"] = to_reply_address(reply_to)
    protocol_details = b"" if "content-length" in frame_headers else TEXT_BODY_MARKER
    return Envelope(
        address.exchange,
        address.key,
        properties,
        headers or None,
        protocol_details=protocol_details,
    )


def to_stomp_headers(envelope: Envelope, body: bytes) -> dict[str, str]:
    """Convert a message's `Envelope` to STOMP headers, whichever protocol it was published with.

    Headers that differ between subscribers, such as `subscription`, are not included.
    """
    properties = envelope.properties
    envelope_headers = envelope.headers or {}
    headers = {
        name: header_text(value)
        for name, value in envelope_headers.items()
        if name not in _UNFORWARDED_HEADERS
    }
    headers |= {
        name: str(properties[property_name])
        for name, property_name in _PROPERTY_BY_HEADER.items()
        if property_name in properties
    }
    if properties.get("delivery_mode") == 2:
        headers["persistent"] = "true"
    if reply_to := properties.get("reply_to"):
        headers["reply-to"] = (
            reply_to if reply_to.startswith("/") else to_destination(*parse_reply_address(reply_to))
        )
    if not envelope.protocol_details.startswith(TEXT_BODY_MARKER) or 0 in body:
        headers["content-length"] = str(len(body))
    return headers


def to_destination(exchange: str, key: str) -> str:
    """Convert an exchange and a routing key to a STOMP destination, such as "/topic/KEY"."""
    if exchange == TOPIC_EXCHANGE:
        return f"/topic/{key}"
    if exchange:
        return f"/exchange/{exchange.replace('/', '%2F')}" + (key and f"/{key}")
    return f"/reply-queue/{key}" if key.startswith("amq.") else f"/queue/{key}"
