"""Converts between STOMP's headers and the core's envelope.

docs/reference/message-properties.md has the mapping.
"""

from __future__ import annotations

from typing import Any, Final

from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import TTL_MS_MAX, check_expiration
from streamlog.model.messaging.envelope import EXPIRED, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import Table, as_text
from streamlog.protocols.messaging.replies import reply_address, reply_target
from streamlog.protocols.stomp.frames import Frame, invalid

TEXT: Final = b"text:"
"""The envelope's `original` for a message without content-length, which ActiveMQ treats as text."""
_TEXTS: Final = {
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
_PROPERTIES: Final = {**_TEXTS, "priority": "priority", "timestamp": "timestamp"}
_DELAY: Final = "AMQ_SCHEDULED_DELAY"
_NOT_FORWARDED: Final = frozenset((
    "", "destination", "content-length", "receipt", "transaction", "message-id", "subscription",
    "ack", "redelivered", "persistent", "reply-to", "user-id", "JMSXUserID", _DELAY,
))  # fmt: skip


def envelope_of(frame: Frame, address: Address, now_ms: int) -> Envelope:
    """Return the envelope of a SEND. Raises StreamlogError."""
    given, properties, headers = frame.headers, dict[str, Any](), Table()
    for name, value in given.items():
        if name in _TEXTS:
            check_name(f"header {name}", value)
            properties[_TEXTS[name]] = value
        elif name == "priority":
            properties[name] = frame.number(name, end=256)
        elif name == "timestamp" and value.isdecimal():
            properties[name] = frame.number(name)
        elif name not in _NOT_FORWARDED:
            if name.startswith("AMQ_SCHEDULED_"):
                raise invalid(f"the header {name[:40]!a} is not supported; use {_DELAY}")
            check_name("header's name", name)
            headers[name] = value
    if "expiration" in properties:  # The core would accept its own mark EXPIRED.
        check_expiration(properties["expiration"])
    if "persistent" in given:
        properties["delivery_mode"] = 2 if frame.flag("persistent") else 1
    if delay_ms := frame.number(_DELAY, end=TTL_MS_MAX + 1, unit=" milliseconds"):
        properties["delay_ms"] = delay_ms
    if expires_ms := frame.number("expires", unit=" milliseconds since 1970"):
        ttl_ms = min(expires_ms - now_ms - delay_ms, TTL_MS_MAX)
        properties.setdefault("expiration", str(ttl_ms) if ttl_ms > 0 else EXPIRED)
    if properties.get("timestamp", 0) > 10**11:  # ActiveMQ counts milliseconds, RabbitMQ seconds.
        properties["created_at_ms"] = properties["timestamp"]
    if reply_to := given.get("reply-to"):
        properties["reply_to"] = reply_address(reply_to)
    original = b"" if "content-length" in given else TEXT
    return Envelope(address.exchange, address.key, properties, headers or None, original=original)


def headers_of(envelope: Envelope, body: bytes) -> dict[str, str]:
    """Return the headers that all subscribers get with a message of any protocol."""
    properties, own = envelope.properties, envelope.headers or {}
    headers = {name: as_text(each) for name, each in own.items() if name not in _NOT_FORWARDED}
    headers |= {name: str(properties[of]) for name, of in _PROPERTIES.items() if of in properties}
    if properties.get("delivery_mode") == 2:
        headers["persistent"] = "true"
    if to := properties.get("reply_to"):
        headers["reply-to"] = to if to.startswith("/") else destination_of(*reply_target(to))
    if not envelope.original.startswith(TEXT) or 0 in body:
        headers["content-length"] = str(len(body))
    return headers


def destination_of(exchange: str, key: str) -> str:
    """Return the destination with which a client would send to an exchange and a key."""
    if exchange == TOPIC_EXCHANGE:
        return f"/topic/{key}"
    if exchange:
        return f"/exchange/{exchange.replace('/', '%2F')}" + (key and f"/{key}")
    return f"/reply-queue/{key}" if key.startswith("amq.") else f"/queue/{key}"
