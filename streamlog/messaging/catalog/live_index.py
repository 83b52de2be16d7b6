"""Finds the Redis and NATS subscriptions of one virtual host that match a routing key."""

from __future__ import annotations

from collections.abc import Callable

from streamlog.messaging.catalog.matchers import Topic
from streamlog.model.messaging.entries import EXACT, GLOB, WORDS, Binding, LiveRoute
from streamlog.model.messaging.globs import glob_matcher


class LiveIndex:
    """An index of live routes by routing key. Only glob patterns are tested one by one."""

    def __init__(self) -> None:
        self.routes: dict[tuple[str, str], dict[LiveRoute, None]] = {}
        """The routes by their kind and key."""
        self._words, self._globs = Topic(), dict[str, Callable[[str], bool]]()
        self._last: tuple[str | None, list[LiveRoute]] = None, []
        """The latest routing key and its result, because each message is looked up repeatedly."""

    def add(self, route: LiveRoute) -> None:
        self.routes.setdefault((route.kind, route.key), {})[route] = None
        self._last = None, []
        if route.kind == WORDS:
            self._words.add(_as_binding(route))
        elif route.kind == GLOB and route.key not in self._globs:
            self._globs[route.key] = glob_matcher(route.key)

    def remove(self, route: LiveRoute) -> None:
        del self.routes[place := (route.kind, route.key)][route]
        self._last = None, []
        if self.routes[place]:
            return
        del self.routes[place]
        if route.kind == WORDS:
            self._words.remove(_as_binding(route))
        elif route.kind == GLOB:
            del self._globs[route.key]

    def match(self, key: str) -> list[LiveRoute]:
        """Return the matching routes, with the exact ones first. Do not change the list."""
        if key != self._last[0]:
            found = list(self.routes.get((EXACT, key), ()))
            for each in self._words.match(key, {}) if self._words.children else ():
                found += self.routes[WORDS, each.key]
            for glob, matches in self._globs.items():
                if matches(key):
                    found += self.routes[GLOB, glob]
            self._last = key, found
        return self._last[1]


def _as_binding(route: LiveRoute) -> Binding:
    return Binding("", "", "", "", route.key)
