"""Keeps one node's Redis and NATS subscriptions, and lists them in the messaging catalog.

Identical subscriptions share one *route*, which is one entry of the catalog with their count.

Invariant: a route counts against the node's limit until the catalog has dropped it.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any, Final, Protocol

from replication.ports import Random
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.live_index import LiveRouteIndex
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.v1.catalog_pb2 import ACTION_DECLARE, ACTION_DELETE
from streamlog.messaging.waiting import ChangeSignal, retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import GLOB, WORDS, CatalogEntry, LiveRoute
from streamlog.model.shares import SharedLimit

SUBSCRIPTIONS_MAX: Final = 200_000
ROUTES_MAX: Final = 50_000
GLOB_WEIGHT: Final = 200
"""How many ordinary subscription entries one Redis glob pattern counts as against ROUTES_MAX.

A glob is expensive, because every node tests it against every message.
"""
CONCURRENT_CATALOG_COMMANDS_MAX: Final = 200


class LiveRecipient(Protocol):
    """The interface by which `LiveRelay` delivers to one connection's Redis or NATS subscriptions."""

    user: str
    not_from: str
    waiting_bytes: int

    def offer(self, subscription: LiveSubscription, message: DecodedMessage) -> bool: ...

    def end(self, error: StreamlogError) -> None: ...


@dataclass(slots=True, eq=False)
class LocalRoute:
    """The identical Redis or NATS subscriptions on this node, in round-robin order.

    They share one entry in the catalog.
    """

    entry: LiveRoute
    subscriptions: OrderedDict[LiveSubscription, None] = field(default_factory=OrderedDict)
    is_unannounced: bool = False


@dataclass(slots=True, eq=False)
class LiveSubscription:
    """One Redis or NATS subscription. The protocol adapter may use `tag` for its own purposes."""

    recipient: LiveRecipient
    route: LocalRoute
    tag: Any = None
    received: int = 0
    """How many messages this subscription has received, including those that still wait to be sent."""
    messages_max: float = inf


class LocalRoutes:
    """Keeps this node's Redis and NATS subscriptions, and lists them in the catalog for other nodes.

    Identical subscriptions share one catalog entry, which is called a route.
    """

    def __init__(self, mirror: CatalogMirror, random: Random, tasks: TaskOwner) -> None:
        self._mirror = mirror
        self._random = random
        self._tasks = tasks
        self.by_number: dict[int, LocalRoute] = {}
        self._routes_by_identity: dict[tuple[object, ...], LocalRoute] = {}
        self.subscription_limit = SharedLimit(SUBSCRIPTIONS_MAX)
        self._route_limit = SharedLimit(ROUTES_MAX)
        self._changed_routes: dict[LocalRoute, None] = {}
        self.unannounced = LiveRouteIndex()
        """An index of this node's new subscription entries that the messaging catalog may not have yet.

        It covers all virtual hosts.
        """
        self.edit_count = self.announced_edit_count = 0
        """How often this node's subscriptions have changed, and how many of those changes every node knows.
        """
        self.progress = ChangeSignal()
        mirror.watchers.append(self._on_catalog_change)

    def add(
        self, to: LiveRecipient, vhost: str, kind: str, key: str, group: str
    ) -> LiveSubscription:
        """Add a subscription. Raises CATALOG_FULL."""
        caller = self._mirror.caller
        entry = LiveRoute(vhost, caller.member, kind, key, group, caller.node, owner=to.user)
        _check_room(self.subscription_limit, to.user, 1, "subscriptions")
        if (route := self._routes_by_identity.get(entry.identity)) is None:
            limit_description = "different subscriptions, in which a pattern counts several times"
            _check_room(self._route_limit, to.user, _route_weight(entry), limit_description)
            self._route_limit.take(to.user, _route_weight(entry))
            route = LocalRoute(entry._replace(number=self._random.getrandbits(64)))
            self._routes_by_identity[entry.identity] = self.by_number[route.entry.number] = route
        if not (route.subscriptions or route.is_unannounced):
            route.is_unannounced = True
            self.unannounced.add(route.entry)
        route.subscriptions[subscription := LiveSubscription(to, route)] = None
        self.subscription_limit.take(to.user)
        self._announce_soon(route)
        return subscription

    def remove(self, subscription: LiveSubscription) -> None:
        """Remove a subscription, which must exist, and schedule the update of the catalog."""
        del subscription.route.subscriptions[subscription]
        self.subscription_limit.release(subscription.recipient.user)
        self._announce_soon(subscription.route)

    def _announce_soon(self, route: LocalRoute) -> None:
        if self.announced_edit_count == self.edit_count:
            self._tasks.start(self._announce_all(), "announce live subscriptions")
        self._changed_routes[route] = None
        self.edit_count += 1

    async def _announce_all(self) -> None:
        while self._changed_routes:
            routes = list(self._changed_routes)
            edit_count = self.edit_count
            self._changed_routes = {}
            for start_index in range(0, len(routes), CONCURRENT_CATALOG_COMMANDS_MAX):
                await asyncio.gather(
                    *map(
                        self._announce,
                        routes[start_index : start_index + CONCURRENT_CATALOG_COMMANDS_MAX],
                    )
                )
            self.announced_edit_count = edit_count
            self.progress.notify()

    async def _announce(self, route: LocalRoute) -> None:
        """Write a route's number of subscribers to the catalog, or delete its entry if it has none."""
        entry = route.entry._replace(subscribers=len(route.subscriptions))
        action = ACTION_DECLARE if entry.subscribers else ACTION_DELETE
        with suppress(StreamlogError):  # The virtual host was deleted, which ends its sessions.
            await retrying(partial(self._mirror.execute, action, entry), None)
        if route.is_unannounced and (entry.subscribers or not route.subscriptions):
            route.is_unannounced = False
            self.unannounced.remove(route.entry)
        if not entry.subscribers and route not in self._changed_routes:
            del self._routes_by_identity[entry.identity], self.by_number[entry.number]
            self._route_limit.release(entry.owner, _route_weight(entry))

    def _on_catalog_change(
        self, old_entry: CatalogEntry | None, new_entry: CatalogEntry | None
    ) -> None:
        """Restore a route's catalog entry that was deleted while this node was unreachable."""
        route = self.by_number.get(old_entry.number) if isinstance(old_entry, LiveRoute) else None
        if new_entry is None and route and route.subscriptions:
            self._announce_soon(route)


def _route_weight(entry: LiveRoute) -> int:
    return {GLOB: GLOB_WEIGHT, WORDS: 1 + entry.key.count(".")}.get(entry.kind, 1)


def _check_room(shared_limit: SharedLimit, user: str, amount: int, limit_description: str) -> None:
    if not shared_limit.may_take(user, amount):
        error_message = (
            f"the node has reached its limit of {shared_limit.limit:,} {limit_description}"
        )
        raise StreamlogError(
            Reason.CATALOG_FULL, error_message + shared_limit.describe_user_share(user)
        )
