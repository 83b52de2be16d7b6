"""Finds the bindings of one exchange that match a message.

Only a headers exchange has to test each of its bindings. The other types use an index.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from streamlog.model.messaging.arguments import header_conditions
from streamlog.model.messaging.entries import Binding
from streamlog.model.messaging.values import Table, plain


class Direct:
    """Matches the bindings whose key equals the routing key."""

    def __init__(self) -> None:
        self._by_key: dict[str, dict[Binding, None]] = {}

    def add(self, binding: Binding) -> None:
        self._by_key.setdefault(binding.key, {})[binding] = None

    def remove(self, binding: Binding) -> None:
        del self._by_key[binding.key][binding]
        if not self._by_key[binding.key]:
            del self._by_key[binding.key]

    def match(self, key: str, headers: Table) -> Iterable[Binding]:
        return self._by_key.get(key, ())


class Fanout(Direct):
    """Matches all bindings."""

    def match(self, key: str, headers: Table) -> Iterable[Binding]:
        return [binding for each in self._by_key.values() for binding in each]


class Headers:
    """Matches the bindings whose arguments are among the headers. A null matches any value."""

    def __init__(self) -> None:
        self._conditions: dict[Binding, tuple[bool, dict[str, Any]]] = {}

    def add(self, binding: Binding) -> None:
        self._conditions[binding] = header_conditions(binding.arguments)

    def remove(self, binding: Binding) -> None:
        del self._conditions[binding]

    def match(self, key: str, headers: Table) -> Iterable[Binding]:
        def has(name: str, wanted: object) -> bool:
            value = plain(headers.get(name))
            return name in headers and (
                wanted is None or (type(value) is type(wanted) and value == wanted)
            )

        for binding, (needs_all, wanted) in self._conditions.items():
            if (all if needs_all else any)(map(has, wanted, wanted.values())):
                yield binding


class Topic:
    """Matches patterns of words, in which `*` stands for one word and `#` for any number.

    Each object is a node of a trie. All paths are followed side by side, so that a pattern with
    many wildcards cannot take exponential time.
    """

    __slots__ = ("bindings", "children", "repeats")

    def __init__(self, *, repeats: bool = False) -> None:
        self.children: dict[str, Topic] = {}
        self.bindings: dict[Binding, None] = {}
        self.repeats = repeats

    def add(self, binding: Binding) -> None:
        node = self
        for word in _words(binding.key):
            node = node.children.setdefault(word, Topic(repeats=word == "#"))
        node.bindings[binding] = None

    def remove(self, binding: Binding) -> None:
        path, words = [self], _words(binding.key)
        for word in words:
            path.append(path[-1].children[word])
        del path[-1].bindings[binding]
        while words and not ((node := path.pop()).bindings or node.children):
            del path[-1].children[words.pop()]

    def match(self, key: str, headers: Table) -> Iterable[Binding]:
        reached: dict[Topic, None] = {}
        _enter(self, reached)
        for word in _words(key):
            before, reached = reached, {}
            for node in before:
                _enter(node if node.repeats else None, reached)
                _enter(node.children.get(word), reached)
                _enter(node.children.get("*"), reached)
        return [binding for node in reached for binding in node.bindings]


def _enter(node: Topic | None, reached: dict[Topic, None]) -> None:
    """Add a trie node to the reached ones, together with the `#` nodes that directly follow it."""
    while node is not None and node not in reached:
        reached[node] = None
        node = node.children.get("#")  # A # also matches zero words.


def _words(key: str) -> list[str]:
    return key.split(".") if key else []


Matcher = Direct | Headers | Topic
MATCHERS: Final[dict[str, type[Matcher]]] = {
    "direct": Direct,
    "fanout": Fanout,
    "headers": Headers,
    "topic": Topic,
}
