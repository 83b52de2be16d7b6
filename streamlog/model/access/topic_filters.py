"""Matches ACLs on MQTT topics, whose names are topic filters such as `sensors/{user}/#`.

An ACL's name may begin with `VHOST:`. Otherwise it belongs to the default virtual host. A request
names a topic or a filter in the same way. An ACL that allows applies if it matches every topic of
the request, and an ACL that denies applies if it matches any.

The name of a prefix ACL, such as `default:news:`, matches every topic that begins with its text.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import takewhile, zip_longest
from typing import Final

from streamlog.model.access.entries import ANY, Acl, ResourceType
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, topic_of_key
from streamlog.model.messaging.names import NAME_BYTES_MAX, exchange_resource

USER_PLACEHOLDER: Final = "{user}"
"""In an ACL, this level stands for the name of the user who makes the request."""
FILTER_DESCRIPTION: Final = (
    f"an MQTT topic filter of at most {NAME_BYTES_MAX} bytes, such as sensors/{USER_PLACEHOLDER}/# or"
    f" VHOST:sensors/+/state, in which +, a final # and {USER_PLACEHOLDER} are whole levels and the only"
    " placeholders; write the subject, channel or routing key a.*.c as a/+/c"
)
PREFIX_DESCRIPTION: Final = (
    "the beginning of an MQTT topic, which does not end with a wildcard or a placeholder; a colon"
    " ends the name of the virtual host, so write the prefix news: as default:news:"
)
_DEFAULT_VHOST: Final = "default"
_VHOST_PREFIX_PATTERN: Final = re.compile("([a-zA-Z0-9_-]{1,62}):")
_SPECIAL_LEVELS: Final = ("+", "#", USER_PLACEHOLDER)
_MISPLACED_WILDCARD: Final = re.compile(r"[+#*{}]|^%[uc]$")
"""The pattern that finds misplaced wildcards, and the placeholders of other brokers."""

Levels = tuple[str, ...]


class _LevelPrefix(str):
    """The incomplete last level of an MQTT topic prefix. It matches every level that begins with it."""

    __slots__ = ()


def split_vhost_and_levels(name: str, *, prefixed: bool = False) -> Levels:
    """Split the name of an MQTT ACL, `[VHOST:]a/b/c`, into the virtual host and the topic levels."""
    if name == ANY:
        return ("#",)
    if prefixed:
        *complete_levels, last_level = split_vhost_and_levels(name)
        return (*complete_levels, _LevelPrefix(last_level) if last_level else "+", "#")
    vhost_match = _VHOST_PREFIX_PATTERN.match(name)
    vhost, topic_filter = (
        (vhost_match[1], name[vhost_match.end() :]) if vhost_match else (_DEFAULT_VHOST, name)
    )
    return (vhost, *topic_filter.split("/"))


def is_valid_prefix(name: str) -> bool:
    """Return whether an ACL's name is a valid MQTT topic prefix, as `PREFIX_DESCRIPTION` describes it."""
    return (
        is_valid_filter(name)
        and "#" not in name
        and split_vhost_and_levels(name)[-1] not in _SPECIAL_LEVELS
    )


def is_valid_filter(name: str) -> bool:
    """Return whether an ACL's name is a valid MQTT topic filter, as `FILTER_DESCRIPTION` describes it."""
    levels = split_vhost_and_levels(name)[1:]
    return (
        name.isprintable()
        and 0 < len("/".join(levels).encode()) <= NAME_BYTES_MAX
        and "#" not in levels[:-1]
        and all(
            level in _SPECIAL_LEVELS or not _MISPLACED_WILDCARD.search(level) for level in levels
        )
    )


def acl_name_of_routing_key(vhost: str, key: str) -> str:
    """Return the MQTT topic name under which ACLs cover a routing key of `amq.topic`."""
    return _qualify_with_vhost(vhost, topic_of_key(key))


def acl_name_of_binding_key(vhost: str, pattern: str) -> str:
    """Convert an AMQP binding key to the MQTT topic filter against which ACLs are checked.

    The result is the narrowest filter that matches everything that the binding key matches.
    """
    words = pattern.split(".")
    words_before_hash = list(takewhile("#".__ne__, words))
    levels = ["+" if word == "*" else word and topic_of_key(word) for word in words_before_hash]
    return _qualify_with_vhost(
        vhost, "/".join(levels + ["#"] * (words_before_hash != words)) or topic_of_key("")
    )


def routing_key_hint(name: str) -> str:
    """Return a remark for error messages that shows how other protocols spell an MQTT topic."""
    key = filter_of_pattern("/".join(split_vhost_and_levels(name)[1:]))  # It is its own inverse.
    return f" (the subject, channel, JMS topic or routing key {key!r})"


def acl_warnings(acl: Acl) -> Iterator[str]:
    """Explain why a valid ACL on MQTT topics may not mean what its author intends."""
    if acl.resource_type is not ResourceType.MQTT_TOPIC or (name := acl.name) == ANY:
        return
    if (intended_filter := _guess_intended_filter(name)) != name:
        yield (
            f"in {name!r}, dots and > are ordinary characters; for a NATS subject, a Redis channel"
            f" or a JMS topic, write {intended_filter!r}"
        )
    if name.endswith("/") and not acl.prefixed:
        yield f"{name!r} does not match the topics below it; for those, write '{name}#'"
    if name.startswith(f"{_DEFAULT_VHOST}/"):
        yield f"in {name!r}, 'default' is a level of the topic; a virtual host is written as VHOST:"
    if (vhost := split_vhost_and_levels(name)[0]) != _DEFAULT_VHOST:
        yield f"{name!r} applies to the virtual host {vhost!r}"


def _guess_intended_filter(name: str) -> str:
    """Return the MQTT filter that an ACL's author probably meant, such as `a/b/#` for `a.b.>`.

    A name that does not look like a NATS subject or a routing key is returned unchanged.
    """
    text = "/".join(split_vhost_and_levels(name)[1:])
    levels = text.split("/" if "/" in text else ".")
    if levels[-1] == ">":
        levels[-1] = "#"
    return name.removesuffix(text) + "/".join(levels)


def _qualify_with_vhost(vhost: str, topic_filter: str) -> str:
    acl_vhost_name = exchange_resource(vhost, "").removesuffix("/")
    can_omit_vhost = (
        acl_vhost_name == _DEFAULT_VHOST
        and topic_filter != ANY
        and not _VHOST_PREFIX_PATTERN.match(topic_filter)
    )
    return topic_filter if can_omit_vhost else f"{acl_vhost_name}:{topic_filter}"


def covers(wide_filter: Levels, narrow_filter: Levels) -> bool:
    """Return whether the first filter matches every topic that the second one matches."""
    for wide_level, narrow_level in zip_longest(wide_filter, narrow_filter):
        if wide_level == "#":
            return True
        if (
            wide_level is None
            or narrow_level in (None, "#")
            or not _level_covers(wide_level, narrow_level)
        ):
            return False
    return True


def _level_covers(wide_level: str, narrow_level: str) -> bool:
    if isinstance(wide_level, _LevelPrefix):
        return narrow_level.startswith(wide_level)
    return wide_level == "+" or (
        wide_level == narrow_level and not isinstance(narrow_level, _LevelPrefix)
    )


def filters_overlap(first_filter: Levels, second_filter: Levels) -> bool:
    """Return whether some topic matches both filters."""
    for level_pair in zip_longest(first_filter, second_filter):
        if "#" in level_pair:
            return True
        if None in level_pair or not (
            _level_covers(*level_pair) or _level_covers(*level_pair[::-1])
        ):
            return False
    return True


class MqttAclIndex:
    """One principal's ACLs on MQTT topics, indexed by the levels before a wildcard or `{user}`."""

    def __init__(self) -> None:
        self._by_literal_prefix: dict[Levels, list[tuple[Levels, Acl]]] = {}
        self._prefix_lengths: dict[int, None] = {}
        self._denials: list[tuple[Levels, Acl]] = []

    def add(self, acl: Acl) -> None:
        """Add an ACL on MQTT topics to the index."""
        levels = split_vhost_and_levels(acl.name, prefixed=acl.prefixed)
        literal_prefix = tuple(
            takewhile(
                lambda level: level not in _SPECIAL_LEVELS and not isinstance(level, _LevelPrefix),
                levels,
            )
        )
        self._by_literal_prefix.setdefault(literal_prefix, []).append((levels, acl))
        self._prefix_lengths[len(literal_prefix)] = None
        if acl.deny:
            self._denials.append((levels, acl))

    def matching(self, requested_levels: Levels, user: str) -> Iterator[Acl]:
        """Yield the ACLs that apply when `user` asks for an MQTT topic or filter.

        An ACL that allows must cover all requested topics. An ACL that denies applies if it covers any.
        """
        candidates = [
            candidate
            for prefix_length in self._prefix_lengths
            for candidate in self._by_literal_prefix.get(requested_levels[:prefix_length], ())
        ]
        if "+" in requested_levels or "#" in requested_levels:
            candidates += self._denials
        for levels, acl in candidates:
            # An identity provider's names may contain slashes. As one level, such a name matches
            # no topic, so it cannot reach into the topics of another user.
            user_levels = user.split("/") if acl.deny else [user]
            expanded_levels = tuple(
                expanded_level
                for level in levels
                for expanded_level in (user_levels if level == USER_PLACEHOLDER else [level])
            )
            if (filters_overlap if acl.deny else covers)(expanded_levels, requested_levels):
                yield acl
