"""Reads the destinations of STOMP and AMQP 1.0, in ActiveMQ's and in RabbitMQ's spelling.

| destination | meaning |
|---|---|
| `/queue/NAME`, `queue://NAME` | a queue, which is created on first use |
| `/amq/queue/NAME`, `/queues/NAME`, `/reply-queue/NAME`, `/remote-temp-queue/NAME` | an existing queue |
| `/topic/KEY`, `topic://KEY` | a routing key or a pattern of `amq.topic` |
| `/exchange/NAME/KEY`, `/exchanges/NAME/KEY` | a routing key or a binding key of any exchange |
| `NAME` | a queue, unless the client says that it is a topic |

The two forms in the plural are percent-encoded. In the others with slashes, `%2F` is a slash.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import unquote

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import (
    DIRECT_REPLY_TO,
    GENERATED_PREFIX,
    RESERVED_PREFIXES,
    TEMPORARY_PREFIX,
    TOPIC_EXCHANGE,
    check_name,
)

_DESTINATION_PATTERN: Final = re.compile(
    "(?:/(queues?|amq/queue|reply-queue|remote-temp-queue|topic|exchanges?)/|(queue|topic)://|(?!/))(.+)",
    re.DOTALL,
)


class Address(NamedTuple):
    """A parsed destination: an exchange and a key. With the default exchange, the key names a queue."""

    exchange: str
    key: str
    creates_queue: bool = False
    """Whether the queue is created on first use if it does not exist."""

    @property
    def is_reply_queue(self) -> bool:
        """Whether this is a temporary or reply queue, which may vanish when its client leaves.

        Messages for such a queue are dropped once it is gone. An error would make a responder repeat
        the request forever.
        """
        return not self.exchange and self.key.startswith(
            (TEMPORARY_PREFIX, GENERATED_PREFIX, DIRECT_REPLY_TO)
        )

    @property
    def binding_key(self) -> str:
        """The key for a binding. ActiveMQ's wildcard `>` at the end of a topic becomes `#`."""
        ends_with_wildcard = self.exchange == TOPIC_EXCHANGE and self.key.rpartition(".")[2] == ">"
        return self.key[:-1] + "#" if ends_with_wildcard else self.key


def parse_address(text: str, *, is_topic: bool = False) -> Address:
    """Parse a STOMP or AMQP 1.0 destination. Raises INVALID_REQUEST."""
    if (match := _DESTINATION_PATTERN.fullmatch(text)) is None:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"unknown destination {text[:300]!a}; use /queue/NAME, /topic/KEY, /amq/queue/NAME or"
            " /exchange/NAME/KEY",
        )
    destination_kind = match[1] or match[2] or ("topic" if is_topic else "queue")
    exchange_and_key = ["", match[3]]
    if destination_kind.startswith("exchange"):
        exchange_and_key = list(match[3].partition("/")[::2])
    if destination_kind.endswith("s"):
        exchange_and_key = [unquote(part, errors="surrogateescape") for part in exchange_and_key]
    elif match[1]:
        exchange_and_key = [part.replace("%2F", "/") for part in exchange_and_key]
    for part in exchange_and_key:
        check_name("destination", part)
    exchange = TOPIC_EXCHANGE if destination_kind == "topic" else exchange_and_key[0]
    key = exchange_and_key[1]
    return Address(
        exchange, key, destination_kind == "queue" and not key.startswith(RESERVED_PREFIXES)
    )
