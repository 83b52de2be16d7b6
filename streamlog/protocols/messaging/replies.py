"""Defines the reply addresses with which a client of one protocol answers a client of another.

The property `reply_to` names a queue, and a responder sends to it through the default exchange. A
requester that listens on a topic has no queue, so its address is TOPIC_REPLY_PREFIX and a routing key.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Final

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import parse_address
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import to_bytes, to_text

_BASE64_PREFIX: Final = "base64:"
TOPIC_REPLY_PREFIX: Final = f"{TOPIC_EXCHANGE}."
"""The prefix of a reply address that names a topic. No queue can have it, because `amq.` is reserved."""


def to_reply_address(text: str, *, is_topic: bool = False) -> str:
    """Convert a queue's or topic's address to the `reply_to` form that all protocols share.

    Any other text is returned unchanged.
    """
    with suppress(StreamlogError):
        exchange, routing_key, _ = parse_address(text, is_topic=is_topic)
        if not routing_key.startswith("/"):
            text = {"": routing_key, TOPIC_EXCHANGE: TOPIC_REPLY_PREFIX + routing_key}.get(
                exchange, text
            )
    check_name("reply-to address", text)
    return text


def parse_reply_address(address: str) -> tuple[str, str]:
    """Return the exchange and the routing key of a message that is sent to a reply address."""
    routing_key = address.removeprefix(TOPIC_REPLY_PREFIX)
    return "" if routing_key == address else TOPIC_EXCHANGE, routing_key


def to_correlation_id(data: bytes) -> str:
    """Convert binary correlation data, as in MQTT 5, to a text correlation id.

    Printable text is kept. Other data, or text that looks already encoded, becomes "base64:" plus Base64.
    """
    is_plain = (text := to_text(data)).isprintable() and to_correlation_data(text) == data
    return text if is_plain else _BASE64_PREFIX + b64encode(data).decode()


def to_correlation_data(text: str) -> bytes:
    """Convert a correlation id back to bytes. This is the inverse of `to_correlation_id`."""
    if text.startswith(_BASE64_PREFIX):
        with suppress(ValueError):
            if to_correlation_id(data := b64decode(text.removeprefix(_BASE64_PREFIX))) == text:
                return data
    return to_bytes(text)
