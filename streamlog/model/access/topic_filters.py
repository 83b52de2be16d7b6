"""Matches ACLs on MQTT topics, whose names are topic filters such as `sensors/{user}/#`.

A name may begin with `VHOST:`. Otherwise it belongs to the default virtual host. A request names a
topic or a filter in the same way. An allowance applies if it matches every topic of the request,
and a denial applies if it matches any.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import takewhile, zip_longest
from typing import Final

from streamlog.model.access.entries import ANY, Acl
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, topic_of_key
from streamlog.model.messaging.names import NAME_BYTES_MAX, exchange_resource

OWN_LEVEL: Final = "{user}"
"""In an ACL, this level stands for the name of the user who makes the request."""
FORM: Final = (
    f"an MQTT topic filter of at most {NAME_BYTES_MAX} bytes, such as sensors/{OWN_LEVEL}/# or"
    f" VHOST:sensors/+/state, in which +, a final # and {OWN_LEVEL} are whole levels and the only"
    " placeholders; write the subject, channel or routing key a.*.c as a/+/c"
)
_DEFAULT: Final = "default"
_VHOST: Final = re.compile("([a-zA-Z0-9_-]{1,62}):")
_SPECIAL: Final = ("+", "#", OWN_LEVEL)
_MISTAKE: Final = re.compile(r"[+#*{}]|^%[uc]$")
"""It finds misplaced wildcards, and the placeholders of other brokers."""

Levels = tuple[str, ...]


def levels_of(name: str) -> Levels:
    """Return a name's virtual host, followed by the levels of its filter."""
    if name == ANY:
        return ("#",)
    found = _VHOST.match(name)
    vhost, text = (found[1], name[found.end() :]) if found else (_DEFAULT, name)
    return (vhost, *text.split("/"))


def is_valid(name: str) -> bool:
    """Return whether a name has the form that FORM describes."""
    levels = levels_of(name)[1:]
    return (
        name.isprintable()
        and 0 < len("/".join(levels).encode()) <= NAME_BYTES_MAX
        and "#" not in levels[:-1]
        and all(each in _SPECIAL or not _MISTAKE.search(each) for each in levels)
    )


def name_of_key(vhost: str, key: str) -> str:
    """Return the name that ACLs have for a routing key of `amq.topic`."""
    return _name(vhost, topic_of_key(key))


def name_of_pattern(vhost: str, pattern: str) -> str:
    """Return the name of the narrowest filter that matches everything that a binding key does."""
    words = pattern.split(".")
    before = list(takewhile("#".__ne__, words))
    levels = ["+" if word == "*" else word and topic_of_key(word) for word in before]
    return _name(vhost, "/".join(levels + ["#"] * (before != words)) or topic_of_key(""))


def other_spelling(name: str) -> str:
    """Return a remark that tells the users of other protocols what an MQTT topic is to them."""
    key = filter_of_pattern("/".join(levels_of(name)[1:]))  # It is its own inverse.
    return f" (the subject, channel, JMS topic or routing key {key!r})"


def intended_name(name: str) -> str:
    """Translate a name that looks like a NATS subject or a routing key. Return others unchanged."""
    text = "/".join(levels_of(name)[1:])
    levels = text.split("/" if "/" in text else ".")
    if levels[-1] == ">":
        levels[-1] = "#"
    return name if name == ANY else name.removesuffix(text) + "/".join(levels)


def _name(vhost: str, text: str) -> str:
    part = exchange_resource(vhost, "").removesuffix("/")
    is_plain = part == _DEFAULT and text != ANY and not _VHOST.match(text)
    return text if is_plain else f"{part}:{text}"


def covers(wide: Levels, narrow: Levels) -> bool:
    """Return whether the first filter matches every topic that the second one matches."""
    for ours, theirs in zip_longest(wide, narrow):
        if ours == "#":
            return True
        if theirs in (None, "#") or ours not in ("+", theirs):
            return False
    return True


def overlaps(first: Levels, second: Levels) -> bool:
    """Return whether some topic matches both filters."""
    for pair in zip_longest(first, second):
        if "#" in pair:
            return True
        if None in pair or (pair[0] != pair[1] and "+" not in pair):
            return False
    return True


class FilterAcls:
    """The ACLs of one principal on MQTT topics, indexed by their levels before any placeholder."""

    def __init__(self) -> None:
        self._by_start: dict[Levels, list[tuple[Levels, Acl]]] = {}
        self._lengths: dict[int, None] = {}
        self._denials: list[tuple[Levels, Acl]] = []

    def add(self, acl: Acl) -> None:
        """Index one more ACL."""
        levels = levels_of(acl.name)
        start = tuple(takewhile(lambda each: each not in _SPECIAL, levels))
        self._by_start.setdefault(start, []).append((levels, acl))
        self._lengths[len(start)] = None
        if acl.deny:
            self._denials.append((levels, acl))

    def about(self, asked: Levels, user: str) -> Iterator[Acl]:
        """Yield the ACLs that apply to a user's request."""
        found = [each for n in self._lengths for each in self._by_start.get(asked[:n], ())]
        if "+" in asked or "#" in asked:
            found += self._denials
        for levels, acl in found:
            # An identity provider's names may contain slashes. As one level, such a name matches
            # no topic, so it cannot reach into the topics of another user.
            own = user.split("/") if acl.deny else [user]
            filled = tuple(x for each in levels for x in (own if each == OWN_LEVEL else [each]))
            if (overlaps if acl.deny else covers)(filled, asked):
                yield acl
