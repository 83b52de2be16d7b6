"""Finds the Redis and NATS subscriptions of one virtual host that match a routing key."""

from __future__ import annotations

from collections.abc import Callable

from streamlog.messaging.catalog.matchers import TopicMatcher
from streamlog.model.messaging.entries import EXACT, GLOB, WORDS, CatalogBinding, LiveRoute
from streamlog.model.messaging.globs import compile_glob


class LiveRouteIndex:
    """Finds the Redis and NATS subscriptions of one virtual host that match a routing key.

    Exact keys and wildcard patterns are indexed. Only Redis's glob patterns are tested one by one.
    """

    def __init__(self) -> None:
        self.routes: dict[tuple[str, str], dict[LiveRoute, None]] = {}
        """The routes by their kind and key."""
        self._wildcard_trie = TopicMatcher()
        self._glob_matchers = dict[str, Callable[[str], bool]]()
        self._last_match: tuple[str | None, list[LiveRoute]] = None, []
        """The latest routing key and its result, because each message is looked up repeatedly."""

    def add(self, route: LiveRoute) -> None:
        self.routes.setdefault((route.kind, route.key), {})[route] = None
        self._last_match = None, []
        if route.kind == WORDS:
            self._wildcard_trie.add(_as_binding(route))
        elif route.kind == GLOB and route.key not in self._glob_matchers:
            self._glob_matchers[route.key] = compile_glob(route.key)

    def remove(self, route: LiveRoute) -> None:
        del self.routes[kind_and_key := (route.kind, route.key)][route]
        self._last_match = None, []
        if self.routes[kind_and_key]:
            return
        del self.routes[kind_and_key]
        if route.kind == WORDS:
            self._wildcard_trie.remove(_as_binding(route))
        elif route.kind == GLOB:
            del self._glob_matchers[route.key]

    def match(self, key: str) -> list[LiveRoute]:
        """Return the subscription routes that match a routing key, with the exact matches first.

        The list is cached, so the caller must not change it.
        """
        if key != self._last_match[0]:
            matching_routes = list(self.routes.get((EXACT, key), ()))
            for binding in (
                self._wildcard_trie.match(key, {}) if self._wildcard_trie.children else ()
            ):
                matching_routes += self.routes[WORDS, binding.key]
            for glob, matches_glob in self._glob_matchers.items():
                if matches_glob(key):
                    matching_routes += self.routes[GLOB, glob]
            self._last_match = key, matching_routes
        return self._last_match[1]


def _as_binding(route: LiveRoute) -> CatalogBinding:
    return CatalogBinding("", "", "", "", route.key)
