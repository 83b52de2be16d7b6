"""Matches ACLs on MQTT topics, whose names are topic filters such as `sensors/{user}/#`.

A name may begin with `VHOST:`. Otherwise it belongs to the default virtual host. A request names a
topic or a filter in the same way. An allowance applies if it matches every topic of the request,
and a denial applies if it matches any.

A prefixed name, such as `default:news:`, matches every topic that begins with its text.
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
_VHOST: Final = re.compile("([a-zA-Z0-9_-]{1,62}):")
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
        *whole, last = split_vhost_and_levels(name)
        return (*whole, _LevelPrefix(last) if last else "+", "#")
    found = _VHOST.match(name)
    vhost, text = (found[1], name[found.end() :]) if found else (_DEFAULT_VHOST, name)
    return (vhost, *text.split("/"))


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
        and all(each in _SPECIAL_LEVELS or not _MISPLACED_WILDCARD.search(each) for each in levels)
    )


def acl_name_of_routing_key(vhost: str, key: str) -> str:
    """Return the MQTT topic name under which ACLs cover a routing key of `amq.topic`."""
    return _qualify_with_vhost(vhost, topic_of_key(key))


def acl_name_of_binding_key(vhost: str, pattern: str) -> str:
    """Convert an AMQP binding key to the MQTT topic filter against which ACLs are checked.

    The result is the narrowest filter that matches everything that the binding key matches.
    """
    words = pattern.split(".")
    before = list(takewhile("#".__ne__, words))
    levels = ["+" if word == "*" else word and topic_of_key(word) for word in before]
    return _qualify_with_vhost(
        vhost, "/".join(levels + ["#"] * (before != words)) or topic_of_key("")
    )


def routing_key_hint(name: str) -> str:
    """Return a remark for error messages that shows how other protocols spell an MQTT topic."""
    key = filter_of_pattern("/".join(split_vhost_and_levels(name)[1:]))  # It is its own inverse.
    return f" (the subject, channel, JMS topic or routing key {key!r})"


def acl_warnings(acl: Acl) -> Iterator[str]:
    """Explain why a valid ACL on MQTT topics may not mean what its author intends."""
    if acl.resource_type is not ResourceType.MQTT_TOPIC or (name := acl.name) == ANY:
        return
    if (meant := _guess_intended_filter(name)) != name:
        yield (
            f"in {name!r}, dots and > are ordinary characters; for a NATS subject, a Redis channel"
            f" or a JMS topic, write {meant!r}"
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


def _qualify_with_vhost(vhost: str, text: str) -> str:
    part = exchange_resource(vhost, "").removesuffix("/")
    is_plain = part == _DEFAULT_VHOST and text != ANY and not _VHOST.match(text)
    return text if is_plain else f"{part}:{text}"


def covers(wide: Levels, narrow: Levels) -> bool:
    """Return whether the first filter matches every topic that the second one matches."""
    for ours, theirs in zip_longest(wide, narrow):
        if ours == "#":
            return True
        if ours is None or theirs in (None, "#") or not _level_covers(ours, theirs):
            return False
    return True


def _level_covers(wide: str, narrow: str) -> bool:
    if isinstance(wide, _LevelPrefix):
        return narrow.startswith(wide)
    return wide == "+" or (wide == narrow and not isinstance(narrow, _LevelPrefix))


def filters_overlap(first: Levels, second: Levels) -> bool:
    """Return whether some topic matches both filters."""
    for pair in zip_longest(first, second):
        if "#" in pair:
            return True
        if None in pair or not (_level_covers(*pair) or _level_covers(*pair[::-1])):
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
        start = tuple(
            takewhile(
                lambda x: x not in _SPECIAL_LEVELS and not isinstance(x, _LevelPrefix), levels
            )
        )
        self._by_literal_prefix.setdefault(start, []).append((levels, acl))
        self._prefix_lengths[len(start)] = None
        if acl.deny:
            self._denials.append((levels, acl))

    def matching(self, requested_levels: Levels, user: str) -> Iterator[Acl]:
        """Yield the ACLs that apply when `user` asks for an MQTT topic or filter.

        An ACL that allows must cover all requested topics. An ACL that denies applies if it covers any.
        """
        found = [
            each
            for n in self._prefix_lengths
            for each in self._by_literal_prefix.get(requested_levels[:n], ())
        ]
        if "+" in requested_levels or "#" in requested_levels:
            found += self._denials
        for levels, acl in found:
            # An identity provider's names may contain slashes. As one level, such a name matches
            # no topic, so it cannot reach into the topics of another user.
            own = user.split("/") if acl.deny else [user]
            filled = tuple(
                x for each in levels for x in (own if each == USER_PLACEHOLDER else [each])
            )
            if (filters_overlap if acl.deny else covers)(filled, requested_levels):
                yield acl
