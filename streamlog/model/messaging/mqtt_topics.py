"""Translates between MQTT's topics and the routing keys of the exchange `amq.topic`.

Slashes and dots change places, and so do `+` and `*`. Nothing is lost, even if a level is empty or
contains a dot: the topic `lamp/v1.5` has the routing key `lamp.v1/5`.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name

_SWAP_SEPARATORS: Final = str.maketrans("/.+*", "./*+")
_KEY_TO_TOPIC_TRANSLATION: Final = str.maketrans("/.+*#\0", "./*___")


def key_of_topic(topic: str) -> str:
    """Convert an MQTT topic to its routing key of `amq.topic`. Raises INVALID_REQUEST."""
    check_name("MQTT topic", topic)
    if not topic or "+" in topic or "#" in topic or "\0" in topic:
        error_message = (
            f"the MQTT topic {topic!a} must not be empty, or contain +, # or a null character"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return topic.translate(_SWAP_SEPARATORS)


def pattern_of_filter(topic_filter: str) -> str:
    """Convert an MQTT topic filter to the equivalent AMQP binding key. Raises INVALID_REQUEST."""
    check_name("MQTT topic filter", topic_filter)
    levels = topic_filter.split("/")
    if levels[-1] == "#":
        levels.pop()
    literal_text = "".join(level for level in levels if level != "+")
    if not topic_filter or "+" in literal_text or "#" in literal_text or "\0" in literal_text:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"the MQTT topic filter {topic_filter!a} is invalid: it must not be empty, + must be a whole"
            " level, and # must be the whole last level",
        )
    return topic_filter.translate(_SWAP_SEPARATORS)


def topic_of_key(key: str) -> str:
    """Convert any routing key to a valid MQTT topic. Characters that MQTT forbids are replaced."""
    return key.translate(_KEY_TO_TOPIC_TRANSLATION).encode(errors="replace").decode() or "_"


def filter_of_pattern(pattern: str) -> str:
    """Return the MQTT topic filter for a binding key. This is the inverse of `pattern_of_filter`."""
    return pattern.translate(_SWAP_SEPARATORS)


def to_amqp_wildcards(key: str) -> str:
    """Translate a binding key that has the wildcards of MQTT or NATS. Return others unchanged."""
    if key.endswith("/>"):
        key = key.replace("/", ".").replace("+", "*")
    if key.rpartition(".")[2] == ">":
        return key.removesuffix(">") + "*.#"  # Unlike #, > needs at least one word.
    is_filter = "/" in key and not {"+", "#"}.isdisjoint(key.split("/"))
    return key.translate(_SWAP_SEPARATORS) if is_filter else key


def explain_foreign_wildcards(exchange: str, key: str) -> str:
    """Explain the mistake if a binding key has the wildcards of MQTT or NATS, or else return ""."""
    if exchange != TOPIC_EXCHANGE or (intended_key := to_amqp_wildcards(key)) == key:
        return ""
    mistake = (
        "ends in the NATS wildcard >, which does"
        if key.endswith(">")
        else "is an MQTT filter, whose wildcards do"
    )
    return f"the key {key!r} {mistake} not work in a binding key; the equivalent key is {intended_key!r}"
