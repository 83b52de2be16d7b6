"""Finds the bindings of one exchange that match a message.

Only a headers exchange has to test each of its bindings. The other types use an index.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from streamlog.model.messaging.arguments import parse_header_binding
from streamlog.model.messaging.entries import CatalogBinding
from streamlog.model.messaging.values import Table, to_json_value


class DirectMatcher:
    """Matches the bindings whose key equals the routing key."""

    def __init__(self) -> None:
        self._by_key: dict[str, dict[CatalogBinding, None]] = {}

    def add(self, binding: CatalogBinding) -> None:
        self._by_key.setdefault(binding.key, {})[binding] = None

    def remove(self, binding: CatalogBinding) -> None:
        del self._by_key[binding.key][binding]
        if not self._by_key[binding.key]:
            del self._by_key[binding.key]

    def match(self, key: str, headers: Table) -> Iterable[CatalogBinding]:
        return self._by_key.get(key, ())


class FanoutMatcher(DirectMatcher):
    """Matches all bindings."""

    def match(self, key: str, headers: Table) -> Iterable[CatalogBinding]:
        return [binding for key_bindings in self._by_key.values() for binding in key_bindings]


class HeadersMatcher:
    """Matches a headers exchange's bindings by comparing their arguments with a message's headers.

    An argument whose value is null matches any value of that header.
    """

    def __init__(self) -> None:
        self._conditions: dict[CatalogBinding, tuple[bool, dict[str, Any]]] = {}

    def add(self, binding: CatalogBinding) -> None:
        self._conditions[binding] = parse_header_binding(binding.arguments)

    def remove(self, binding: CatalogBinding) -> None:
        del self._conditions[binding]

    def match(self, key: str, headers: Table) -> Iterable[CatalogBinding]:
        def has(name: str, expected_value: object) -> bool:
            value = to_json_value(headers.get(name))
            return name in headers and (
                expected_value is None
                or (type(value) is type(expected_value) and value == expected_value)
            )

        for binding, (must_match_all, expected_headers) in self._conditions.items():
            if (all if must_match_all else any)(
                map(has, expected_headers, expected_headers.values())
            ):
                yield binding


class TopicMatcher:
    """Matches patterns of words, in which `*` stands for one word and `#` for any number.

    Each object is a node of a trie. All paths are followed side by side, so that a pattern with
    many wildcards cannot take exponential time.
    """

    __slots__ = ("bindings", "children", "repeats")

    def __init__(self, *, repeats: bool = False) -> None:
        self.children: dict[str, TopicMatcher] = {}
        self.bindings: dict[CatalogBinding, None] = {}
        self.repeats = repeats

    def add(self, binding: CatalogBinding) -> None:
        node = self
        for word in _split_key(binding.key):
            node = node.children.setdefault(word, TopicMatcher(repeats=word == "#"))
        node.bindings[binding] = None

    def remove(self, binding: CatalogBinding) -> None:
        path = [self]
        words = _split_key(binding.key)
        for word in words:
            path.append(path[-1].children[word])
        del path[-1].bindings[binding]
        while words and not ((node := path.pop()).bindings or node.children):
            del path[-1].children[words.pop()]

    def match(self, key: str, headers: Table) -> Iterable[CatalogBinding]:
        reached_nodes: dict[TopicMatcher, None] = {}
        next_nodes: list[TopicMatcher | None] = [self]
        for word in (*_split_key(key), None):
            reached_nodes = {}
            for node in next_nodes:
                while node is not None and node not in reached_nodes:
                    reached_nodes[node] = None
                    node = node.children.get("#")
            if word is None or not reached_nodes:
                break
            next_nodes = []
            for node in reached_nodes:
                children = node.children
                next_nodes += node if node.repeats else None, children.get(word), children.get("*")
        return [binding for node in reached_nodes for binding in node.bindings]


def _split_key(key: str) -> list[str]:
    return key.split(".") if key else []


Matcher = DirectMatcher | HeadersMatcher | TopicMatcher
MATCHERS: Final[dict[str, type[Matcher]]] = {
    "direct": DirectMatcher,
    "fanout": FanoutMatcher,
    "headers": HeadersMatcher,
    "topic": TopicMatcher,
}
