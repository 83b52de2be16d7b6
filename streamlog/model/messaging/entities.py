"""Maps the entities of Azure Service Bus to the queues and exchanges of the messaging core.

| entity | in the core |
|---|---|
| the queue `Q` | the stored queue `q` |
| the topic `T` | the fanout exchange `t` |
| its subscription `S` | the stored queue `t/subscriptions/s` |
| a rule | a binding of that queue, whose key is the rule's name |
| a dead-letter queue | the stored queue `ENTITY/$deadletterqueue` |

Azure ignores the case of names, so entities are stored in lower case.
"""

from __future__ import annotations

import re
from typing import Final

from streamlog.model.messaging.values import Table

SUBSCRIPTIONS_INFIX: Final = "/subscriptions/"
DEAD_LETTER_SUFFIX: Final = "/$deadletterqueue"
DEFAULT_RULE: Final = "$Default"
MAX_DELIVERY_COUNT: Final = 10
"""Azure's default for the number of deliveries after which a message is dead-lettered."""
NAME_CHARACTERS_MAX: Final = 50
"""The longest name of a subscription or a rule."""
RULES_MAX: Final = 2_000
"""The most rules of one subscription."""

_URL_ORIGIN: Final = re.compile(r"\A[a-z]+://[^/]*")


def entity_name(address: str) -> str:
    """Return the queue or exchange name for a Service Bus path, or for a URL that ends with one."""
    return _URL_ORIGIN.sub("", address.lower()).strip("/")


def subscription_queue_name(topic: str, subscription: str) -> str:
    """Return the name of the queue that holds a subscription's messages."""
    return f"{topic}{SUBSCRIPTIONS_INFIX}{subscription}".lower()


def dead_letter_queue_name(queue: str) -> str:
    """Return the name of the dead-letter queue of a queue, or of a subscription's queue."""
    return queue + DEAD_LETTER_SUFFIX


def is_dead_letter_queue(queue: str) -> bool:
    """Return whether a queue holds the dead letters of a Service Bus queue or subscription."""
    return queue.endswith(DEAD_LETTER_SUFFIX)


def topic_of_subscription(queue: str) -> str | None:
    """Return the topic of a subscription's queue, or None for any other queue."""
    topic, _, subscription = queue.rpartition(SUBSCRIPTIONS_INFIX)
    return topic if topic and subscription and "/" not in subscription else None


def default_entity_arguments(queue: str, max_delivery_count: int = MAX_DELIVERY_COUNT) -> Table:
    """Return the queue arguments that give the default dead-lettering of Service Bus."""
    return {
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": dead_letter_queue_name(queue),
        "x-dead-letter-expired": False,
        "x-delivery-limit": max_delivery_count - 1,  # The core counts returns, not deliveries.
    }
