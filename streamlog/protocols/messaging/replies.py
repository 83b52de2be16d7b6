"""Defines the reply addresses with which a client of one protocol answers a client of another.

The property `reply_to` names a queue, and a responder sends to it through the default exchange. A
requester that listens on a topic has no queue, so its address is TOPIC_REPLY and a routing key.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.messaging.names import TOPIC_EXCHANGE

TOPIC_REPLY: Final = f"{TOPIC_EXCHANGE}."
"""No queue can have this prefix, because names that begin with `amq.` are reserved."""


def reply_target(address: str) -> tuple[str, str]:
    """Return the exchange and the routing key of a message that is sent to a reply address."""
    key = address.removeprefix(TOPIC_REPLY)
    return "" if key == address else TOPIC_EXCHANGE, key
