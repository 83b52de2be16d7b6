"""Defines the special names of the messaging core, and the names under which queues are stored."""

from __future__ import annotations

import hashlib
import re
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.values import to_bytes

DEFAULT_VHOST: Final = "/"
NAME_BYTES_MAX: Final = 255
STORED_PREFIX: Final = "mq."
"""The prefix of the names of the topics and native queues that hold the messages of stored queues."""
TOPIC_PREFIX: Final = "streamlog.topic."
"""The prefix by which a broker client names a topic where a binding expects a queue or an exchange.

For example, `streamlog.topic.orders` stands for the topic `orders`.
"""
NATIVE_PREFIX: Final = "streamlog.queue."
"""The prefix by which a broker client names a native queue when it consumes.

For example, `streamlog.queue.jobs` stands for the native queue `jobs`.
"""
FORWARDER_PREFIX: Final = "streamlog.forward."
"""The prefix of the internal queues that publish a topic's records or delayed messages to an exchange."""
DELAY_PREFIX: Final = f"{FORWARDER_PREFIX}@"
"""The prefix of the queue that holds one user's delayed messages for any exchange."""
USER_QUEUE_PREFIX: Final = "amq.user."
"""The prefix of the queues behind a user's subscriptions, which that user may use without an ACL."""
TEMPORARY_PREFIX: Final = "amq.temp."
"""The prefix of temporary queues. They need no ACLs, because their names cannot be guessed."""
GENERATED_PREFIX: Final = "amq.gen-"
DIRECT_REPLY_TO: Final = "amq.rabbitmq.reply-to"
RESERVED_PREFIXES: Final = ("amq.", TOPIC_PREFIX, NATIVE_PREFIX, FORWARDER_PREFIX)
TOPIC_EXCHANGE: Final = "amq.topic"
"""The exchange that carries the topics of protocols that have no exchanges, such as MQTT."""
BUILT_IN_EXCHANGES: Final = {
    "": "direct",
    "amq.direct": "direct",
    "amq.fanout": "fanout",
    "amq.headers": "headers",
    "amq.match": "headers",
    TOPIC_EXCHANGE: "topic",
}
"""The types of the exchanges that every virtual host has. They are not stored in the catalog."""

_REPLY_QUEUE: Final = re.compile(re.escape(DIRECT_REPLY_TO) + r"\.([0-9]{1,9})\.[0-9a-f]{32}")
_HASH_SUFFIX: Final = re.compile(r"--[0-9a-f]{20}\Z")


def check_name(name_kind: str, name: str) -> None:
    """Raise INVALID_REQUEST unless the name is valid UTF-8 of at most NAME_BYTES_MAX bytes."""
    if name.isascii() and len(name) <= NAME_BYTES_MAX:
        return
    encoded_name = name.encode(errors="replace")
    if len(encoded_name) > NAME_BYTES_MAX or encoded_name.decode() != name:
        error_message = (
            f"the {name_kind} {name[:300]!a} must be at most {NAME_BYTES_MAX} bytes of valid UTF-8"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def check_not_native(queue: str) -> None:
    """Raise RESOURCE_RESERVED if a queue name refers to a native queue.

    The clients of broker protocols may consume a native queue, but may neither send to it nor manage
    it.
    """
    if queue.startswith(NATIVE_PREFIX):
        error_message = f"{queue!a} is a native queue, which you can only consume here"
        hint = f"send messages to its topic as {TOPIC_PREFIX}NAME, and manage it with `streamlog queue`"
        raise StreamlogError(Reason.RESOURCE_RESERVED, f"{error_message}; {hint}")


def stored_name(vhost: str, queue: str) -> str:
    """Return `mq.VHOST.QUEUE`, which names a queue's topic, its native queue and its ACLs."""
    return f"{STORED_PREFIX}{_vhost_component(vhost)}.{_sanitize(queue, 'a-zA-Z0-9._-', 110)}"


def exchange_resource(vhost: str, exchange: str) -> str:
    """Return `VHOST/EXCHANGE`, by which ACLs name an exchange."""
    return f"{_vhost_component(vhost)}/{exchange}"


def forwarding_queue_name(exchange: str, topic: str = "") -> str:
    """Return the name of the internal queue that publishes to an exchange.

    The queue forwards the records of `topic`. Without a topic, it forwards the exchange's delayed
    messages.
    """
    return f"{FORWARDER_PREFIX}{topic}:{exchange}"


def delay_queue_name(user: str) -> str:
    """Return the name of the queue for a user's delayed messages."""
    return DELAY_PREFIX + _sanitize(user, "a-zA-Z0-9_-", 45)


def user_queue_name(user: str, *parts: str) -> str:
    """Return the name of a user's private queue, which is built from the user's name and `parts`.

    With a single empty part, the result is the prefix of all that user's queue names.
    """
    return USER_QUEUE_PREFIX + ".".join(
        _sanitize(part, "a-zA-Z0-9_-", 45) for part in (user, *parts)
    )


def reply_queue_name(node_id: int, random_bits: int) -> str:
    """Return an address for direct replies, given 128 random bits."""
    return f"{DIRECT_REPLY_TO}.{node_id}.{random_bits:032x}"


def node_of_reply_queue(name: str) -> int:
    """Return the node that an address for direct replies names, or 0 for any other name."""
    return int(match[1]) if (match := _REPLY_QUEUE.fullmatch(name)) else 0


def _vhost_component(vhost: str) -> str:
    if vhost == DEFAULT_VHOST:
        return "default"
    return _sanitize(vhost, "a-zA-Z0-9_-", 40, is_taken=vhost == "default")


def _sanitize(name: str, alphabet: str, length_max: int, *, is_taken: bool = False) -> str:
    """Restrict a name to an alphabet and a length. A changed name gets a hash, to keep it unique."""
    sanitized_name = re.sub(f"[^{alphabet}]", "_", name)[:length_max]
    if sanitized_name == name and not (is_taken or _HASH_SUFFIX.search(name)):
        return name
    return f"{sanitized_name}--{hashlib.sha256(to_bytes(name)).hexdigest()[:20]}"
