"""Indexes the entries of the catalog for routing and for deletions."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from streamlog.messaging.catalog.live_index import LiveIndex
from streamlog.messaging.catalog.matchers import MATCHERS, Matcher
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import exchange_options
from streamlog.model.messaging.conditions import binding_condition
from streamlog.model.messaging.entries import (
    EXCHANGE,
    KINDS,
    QUEUE,
    SUBSCRIBERS,
    Binding,
    Entry,
    Exchange,
    LiveRoute,
    Queue,
    VirtualHost,
    key_of,
)
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import BUILT_IN, DEFAULT_VHOST

_ORDER: Final = list(KINDS)
_Parent = tuple[str | int, ...]


def in_order(entries: Iterable[Entry]) -> list[Entry]:
    """Sort entries so that each binding comes after its exchange and its queue."""
    return sorted(entries, key=lambda each: _ORDER.index(type(each)))


def unknown_queue(vhost: str, name: str) -> StreamlogError:
    """Return the error for a queue that does not exist."""
    return StreamlogError(Reason.UNKNOWN_QUEUE, f"no queue {name!r} in vhost {vhost!r}")


class Topology:
    """The catalog's entries, indexed for routing. Only `put` and `remove` may change them."""

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.vhosts: dict[str, None] = {DEFAULT_VHOST: None}
        self.exchanges: dict[tuple[str, str], Exchange] = {}
        self.queues: dict[tuple[str, str], Queue] = {}
        self.matchers: dict[tuple[str, str], Matcher] = {}
        """The index of the bindings of each exchange that has any."""
        self.conditions: dict[Binding, Callable[[Envelope], bool]] = {}
        """The compiled selector or filter of each binding that has one."""
        self.live: dict[str, LiveIndex] = {}
        """The live routes of each virtual host that has any."""
        self._children: dict[_Parent, dict[bytes, None]] = {}
        for each in in_order(entries):
            self.put(each)

    def exchange(self, vhost: str, name: str) -> Exchange | None:
        """Return a declared or a built-in exchange."""
        if name in BUILT_IN:
            return Exchange(vhost, name, BUILT_IN[name])
        return self.exchanges.get((vhost, name))

    def require_exchange(self, vhost: str, name: str) -> Exchange:
        """Return an exchange. Raises UNKNOWN_EXCHANGE."""
        if (found := self.exchange(vhost, name)) is None:
            raise StreamlogError(
                Reason.UNKNOWN_EXCHANGE, f"no exchange {name!r} in vhost {vhost!r}"
            )
        return found

    def require_queue(self, vhost: str, name: str) -> Queue:
        """Return a queue that clients may name. Raises UNKNOWN_QUEUE."""
        if (queue := self.queues.get((vhost, name))) is None or queue.forward_to:
            raise unknown_queue(vhost, name)
        return queue

    def bindings_to(self, vhost: str, queue: str) -> list[Binding]:
        """Return the bindings whose destination is a queue."""
        entries = map(self.entries.get, self.children(QUEUE, vhost, queue))
        return [each for each in entries if isinstance(each, Binding)]

    def live_routes(self, vhost: str, key: str) -> list[LiveRoute]:
        """Return the live routes that match a routing key of `amq.topic`."""
        return self.live[vhost].match(key) if vhost in self.live else []

    def require_vhost(self, vhost: str) -> None:
        """Raise UNKNOWN_VIRTUAL_HOST unless the virtual host exists."""
        if vhost not in self.vhosts:
            why = f"vhost {vhost!r} not found; create it with `streamlog messaging vhost create`"
            raise StreamlogError(Reason.UNKNOWN_VIRTUAL_HOST, why)

    def children(self, *parent: str | int) -> list[bytes]:
        """Return the keys of the entries that depend on a parent, which is named as in `_parents`."""
        return list(self._children.get(parent, ()))

    def put(self, entry: Entry) -> Entry | None:
        """Add an entry, and return the one that it replaces. A binding's exchange must exist."""
        replaced = self.remove(key := key_of(entry))
        self.entries[key] = entry
        for parent in _parents(entry):
            self._children.setdefault(parent, {})[key] = None
        match entry:
            case VirtualHost():
                self.vhosts[entry.name] = None
            case Exchange():
                self.exchanges[entry.key] = entry
            case Queue():
                self.queues[entry.key] = entry
            case Binding():
                if entry.source_key not in self.matchers:
                    source = self.require_exchange(entry.vhost, entry.source)
                    type_ = exchange_options(source.type, source.arguments).matching_type
                    self.matchers[entry.source_key] = MATCHERS[type_]()
                self.matchers[entry.source_key].add(entry)
                with suppress(StreamlogError):  # Older releases took any arguments.
                    if condition := binding_condition(entry.arguments):
                        self.conditions[entry] = condition
            case LiveRoute():
                self.live.setdefault(entry.vhost, LiveIndex()).add(entry)
        return replaced

    def remove(self, key: bytes) -> Entry | None:
        """Remove one entry if it exists, and return it."""
        if (entry := self.entries.pop(key, None)) is None:
            return None
        for parent in _parents(entry):
            del self._children[parent][key]
            if not self._children[parent]:
                del self._children[parent]
        match entry:
            case VirtualHost():
                del self.vhosts[entry.name]
            case Exchange():
                del self.exchanges[entry.key]
            case Queue():
                del self.queues[entry.key]
            case Binding():
                self.matchers[entry.source_key].remove(entry)
                self.conditions.pop(entry, None)
                if ("source", entry.vhost, entry.source) not in self._children:
                    del self.matchers[entry.source_key]
            case LiveRoute():
                self.live[entry.vhost].remove(entry)
                if not self.live[entry.vhost].routes:
                    del self.live[entry.vhost]
        return entry


def _parents(entry: Entry) -> list[_Parent]:
    """Return the things that an entry depends on. Deleting any of them also deletes the entry."""
    match entry:
        case Exchange():
            return [("vhost", entry.vhost)]
        case Queue() if entry.forward_to:
            return [("vhost", entry.vhost), (EXCHANGE, entry.vhost, entry.forward_to)]
        case Queue():
            return [("vhost", entry.vhost), ("member", entry.member), ("session", entry.session)]
        case Binding(vhost, source, kind, destination):
            name = "" if kind == SUBSCRIBERS else destination
            return [("vhost", vhost), ("source", vhost, source), (kind, vhost, name)]
        case LiveRoute():
            return [("vhost", entry.vhost), ("member", entry.member)]
    return []
