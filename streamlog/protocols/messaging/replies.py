"""Defines the reply addresses with which a client of one protocol answers a client of another.

The property `reply_to` names a queue, and a responder sends to it through the default exchange. A
requester that listens on a topic has no queue, so its address is TOPIC_REPLY and a routing key.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import parse_address
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name

TOPIC_REPLY: Final = f"{TOPIC_EXCHANGE}."
"""No queue can have this prefix, because names that begin with `amq.` are reserved."""


def reply_address(text: str, *, is_topic: bool = False) -> str:
    """Return a queue or a topic as all protocols name it. Other text is passed on unchanged."""
    with suppress(StreamlogError):
        exchange, key, _ = parse_address(text, is_topic=is_topic)
        if not key.startswith("/"):
            text = {"": key, TOPIC_EXCHANGE: TOPIC_REPLY + key}.get(exchange, text)
    check_name("reply-to address", text)
    return text


def reply_target(address: str) -> tuple[str, str]:
    """Return the exchange and the routing key of a message that is sent to a reply address."""
    key = address.removeprefix(TOPIC_REPLY)
    return "" if key == address else TOPIC_EXCHANGE, key
