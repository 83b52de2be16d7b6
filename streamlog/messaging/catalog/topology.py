"""Indexes the entries of the catalog for routing and for deletions."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from streamlog.messaging.catalog.live_index import LiveRouteIndex
from streamlog.messaging.catalog.matchers import MATCHERS, Matcher
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import exchange_options
from streamlog.model.messaging.conditions import compile_binding_filter
from streamlog.model.messaging.entries import (
    ENTRY_KINDS,
    EXCHANGE,
    QUEUE,
    SUBSCRIBERS,
    CatalogBinding,
    CatalogEntry,
    CatalogExchange,
    CatalogQueue,
    CatalogVirtualHost,
    LiveRoute,
    entry_key,
)
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import BUILT_IN_EXCHANGES, DEFAULT_VHOST

_DEPENDENCY_ORDER: Final = list(ENTRY_KINDS)
_Parent = tuple[str | int, ...]


def in_dependency_order(entries: Iterable[CatalogEntry]) -> list[CatalogEntry]:
    """Sort entries so that each binding comes after its exchange and its queue."""
    return sorted(entries, key=lambda entry: _DEPENDENCY_ORDER.index(type(entry)))


def unknown_queue_error(vhost: str, name: str) -> StreamlogError:
    """Return the error for a queue that does not exist."""
    return StreamlogError(Reason.UNKNOWN_QUEUE, f"no queue {name!r} in vhost {vhost!r}")


class Topology:
    """The exchanges, queues and bindings of the messaging catalog, indexed for routing.

    Only `put` and `remove` may change them.
    """

    def __init__(self, entries: Iterable[CatalogEntry] = ()) -> None:
        self.entries: dict[bytes, CatalogEntry] = {}
        self.vhosts: dict[str, None] = {DEFAULT_VHOST: None}
        self.exchanges: dict[tuple[str, str], CatalogExchange] = {}
        self.queues: dict[tuple[str, str], CatalogQueue] = {}
        self.matchers: dict[tuple[str, str], Matcher] = {}
        """The index of the bindings of each exchange that has any."""
        self.binding_filters: dict[CatalogBinding, Callable[[Envelope], bool]] = {}
        """The compiled selector or filter of each binding that has one."""
        self.live_indexes: dict[str, LiveRouteIndex] = {}
        """The index of the Redis and NATS subscriptions of each virtual host that has any."""
        self._dependents_by_parent: dict[_Parent, dict[bytes, None]] = {}
        for entry in in_dependency_order(entries):
            self.put(entry)

    def exchange(self, vhost: str, name: str) -> CatalogExchange | None:
        """Return a declared or a built-in exchange."""
        if name in BUILT_IN_EXCHANGES:
            return CatalogExchange(vhost, name, BUILT_IN_EXCHANGES[name])
        return self.exchanges.get((vhost, name))

    def require_exchange(self, vhost: str, name: str) -> CatalogExchange:
        """Return an exchange. Raises UNKNOWN_EXCHANGE."""
        if (exchange := self.exchange(vhost, name)) is None:
            raise StreamlogError(
                Reason.UNKNOWN_EXCHANGE, f"no exchange {name!r} in vhost {vhost!r}"
            )
        return exchange

    def require_queue(self, vhost: str, name: str) -> CatalogQueue:
        """Return a queue by its name. Raises UNKNOWN_QUEUE if it is missing or an internal queue."""
        if (queue := self.queues.get((vhost, name))) is None or queue.forward_to:
            raise unknown_queue_error(vhost, name)
        return queue

    def bindings_to(self, vhost: str, queue: str) -> list[CatalogBinding]:
        """Return the bindings whose destination is a queue."""
        entries = map(self.entries.get, self.dependent_keys(QUEUE, vhost, queue))
        return [entry for entry in entries if isinstance(entry, CatalogBinding)]

    def live_routes(self, vhost: str, key: str) -> list[LiveRoute]:
        """Return the Redis and NATS subscription routes that match a routing key of `amq.topic`."""
        return self.live_indexes[vhost].match(key) if vhost in self.live_indexes else []

    def require_vhost(self, vhost: str) -> None:
        """Raise UNKNOWN_VIRTUAL_HOST unless the virtual host exists."""
        if vhost not in self.vhosts:
            error_message = (
                f"vhost {vhost!r} not found; create it with `streamlog messaging vhost create`"
            )
            raise StreamlogError(Reason.UNKNOWN_VIRTUAL_HOST, error_message)

    def dependent_keys(self, *parent: str | int) -> list[bytes]:
        """Return the keys of the catalog entries that must be deleted together with `parent`.

        The parent is named by a tuple such as `("vhost", name)`, as `_parents` returns it.
        """
        return list(self._dependents_by_parent.get(parent, ()))

    def put(self, entry: CatalogEntry) -> CatalogEntry | None:
        """Add a catalog entry, and return the entry with the same key that it replaces, if any.

        A binding may be added only after its source exchange.
        """
        replaced_entry = self.remove(key := entry_key(entry))
        self.entries[key] = entry
        for parent in _parents(entry):
            self._dependents_by_parent.setdefault(parent, {})[key] = None
        match entry:
            case CatalogVirtualHost():
                self.vhosts[entry.name] = None
            case CatalogExchange():
                self.exchanges[entry.key] = entry
            case CatalogQueue():
                self.queues[entry.key] = entry
            case CatalogBinding():
                if entry.source_key not in self.matchers:
                    source_exchange = self.require_exchange(entry.vhost, entry.source)
                    matching_type = exchange_options(
                        source_exchange.type, source_exchange.arguments
                    ).matching_type
                    self.matchers[entry.source_key] = MATCHERS[matching_type]()
                self.matchers[entry.source_key].add(entry)
                with suppress(StreamlogError):  # Older releases took any arguments.
                    if binding_filter := compile_binding_filter(entry.arguments):
                        self.binding_filters[entry] = binding_filter
            case LiveRoute():
                self.live_indexes.setdefault(entry.vhost, LiveRouteIndex()).add(entry)
        return replaced_entry

    def remove(self, key: bytes) -> CatalogEntry | None:
        """Remove one entry if it exists, and return it."""
        if (entry := self.entries.pop(key, None)) is None:
            return None
        for parent in _parents(entry):
            del self._dependents_by_parent[parent][key]
            if not self._dependents_by_parent[parent]:
                del self._dependents_by_parent[parent]
        match entry:
            case CatalogVirtualHost():
                del self.vhosts[entry.name]
            case CatalogExchange():
                del self.exchanges[entry.key]
            case CatalogQueue():
                del self.queues[entry.key]
            case CatalogBinding():
                self.matchers[entry.source_key].remove(entry)
                self.binding_filters.pop(entry, None)
                if ("source", entry.vhost, entry.source) not in self._dependents_by_parent:
                    del self.matchers[entry.source_key]
            case LiveRoute():
                self.live_indexes[entry.vhost].remove(entry)
                if not self.live_indexes[entry.vhost].routes:
                    del self.live_indexes[entry.vhost]
        return entry


def _parents(entry: CatalogEntry) -> list[_Parent]:
    """Return the virtual host, exchange, queue, node or session that a catalog entry depends on.

    Deleting any of them also deletes the entry.
    """
    match entry:
        case CatalogExchange():
            return [("vhost", entry.vhost)]
        case CatalogQueue() if entry.forward_to:
            return [("vhost", entry.vhost), (EXCHANGE, entry.vhost, entry.forward_to)]
        case CatalogQueue():
            return [("vhost", entry.vhost), ("member", entry.member), ("session", entry.session)]
        case CatalogBinding(vhost, source, kind, destination):
            destination_name = "" if kind == SUBSCRIBERS else destination
            return [("vhost", vhost), ("source", vhost, source), (kind, vhost, destination_name)]
        case LiveRoute():
            return [("vhost", entry.vhost), ("member", entry.member)]
    return []
