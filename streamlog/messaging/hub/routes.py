"""Decides which bindings the catalog needs, so that publishers send their messages to one MQTT hub.

A *route* is the binding for one pattern, however many subscriptions at the hub use that pattern.

Invariant: a subscription is added only when every node has its route, and a route is removed only
when the end of its last subscription is committed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Iterable
from itertools import islice
from typing import Final

from streamlog.messaging.transport.hub_directory import subscribers_binding
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.messaging.waiting import is_temporary_error
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import CatalogBinding
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.partitions.leader_calls import leader_unavailable_error

UNUSED_ROUTE_KEPT_MS: Final = 10_000
"""How long a hub keeps a pattern's catalog binding after the pattern's last subscription has ended.

Clients often subscribe again at once.
"""
COMMANDS_MAX: Final = 500
PENDING_DECLARES_MAX: Final = 20_000

RouteKey = tuple[str, str]
"""The virtual host and the subscription pattern that identify one of a hub's catalog bindings."""


class HubRoutes:
    """Tracks the catalog bindings that make publishers send messages to one MQTT hub.

    There is one such binding, or *route*, for each pattern that has subscriptions at the hub.
    """

    def __init__(self, hub: int, used: Collection[RouteKey]) -> None:
        self._routes_in_use = used
        self._binding_template = subscribers_binding(hub)._replace(source=TOPIC_EXCHANGE)
        self._declared_routes: dict[RouteKey, StreamlogError | None] = {}
        """The hub's bindings that the catalog has been asked to declare, and has answered for.

        The value is None if every node has the binding, or the error if the catalog recently refused it.
        """
        self._unused_since_ms: OrderedDict[RouteKey, int] = OrderedDict()
        self.to_declare: dict[RouteKey, str] = {}
        """The bindings that must still be declared in the catalog, each with the user who is charged for it.
        """
        self._to_delete: dict[RouteKey, None] = {}

    @property
    def has_pending_changes(self) -> bool:
        """Whether any of the hub's bindings wait to be declared in the catalog, or deleted from it."""
        return bool(self.to_declare or self._to_delete)

    @property
    def has_unused(self) -> bool:
        """Whether any binding may have lost its last subscription, so that `expire_unused` must run."""
        return bool(self._unused_since_ms)

    def require(self, route: RouteKey, user: str) -> None:
        """Raise StreamlogError unless every node routes this pattern's messages to the hub.

        If the pattern has no binding yet, one is scheduled for declaration, and the error is retriable.
        """
        if route not in self._declared_routes:
            if len(self.to_declare) < PENDING_DECLARES_MAX:
                self.to_declare.setdefault(route, user)
            raise leader_unavailable_error("not all nodes know of the subscription yet")
        if refusal := self._declared_routes[route]:
            raise refusal.with_traceback(None)

    def schedule_removal(self, routes: Iterable[RouteKey], now_ms: int) -> None:
        """Delete these bindings after UNUSED_ROUTE_KEPT_MS, unless they have a subscription by then."""
        for route in routes:
            self._unused_since_ms[route] = now_ms
            self._unused_since_ms.move_to_end(route)

    def forget_vhost(self, vhost: str) -> None:
        """Forget the bindings of a deleted virtual host, which the catalog has already removed."""
        self._declared_routes = {
            key: refusal for key, refusal in self._declared_routes.items() if key[0] != vhost
        }

    def expire_unused(self, now_ms: int) -> None:
        """Schedule the deletion of the bindings that have had no subscription for long enough.

        Call this only while the hub has no uncommitted changes.
        """
        for route, since_ms in list(islice(self._unused_since_ms.items(), COMMANDS_MAX)):
            if abs(now_ms - since_ms) < UNUSED_ROUTE_KEPT_MS:
                return
            del self._unused_since_ms[route]
            if route not in self._routes_in_use:
                self._declared_routes.pop(route, None)
                self._to_delete[route] = None

    def next_commands(self) -> list[tuple[pb.Action, CatalogBinding]]:
        """Return the next bindings to declare in the catalog or to delete from it, each with its action.

        Call `report_outcome` for each of them before calling this again.
        """
        deletions = [
            (pb.ACTION_DELETE, route, "") for route in islice(self._to_delete, COMMANDS_MAX)
        ]
        declarations = [
            (pb.ACTION_DECLARE, *route_and_user)
            for route_and_user in islice(self.to_declare.items(), COMMANDS_MAX)
        ]
        return [
            (action, self._binding_template._replace(vhost=vhost, key=pattern, owner=user))
            for action, (vhost, pattern), user in deletions + declarations
        ]

    def report_outcome(
        self, action: pb.Action, binding: CatalogBinding, error: StreamlogError | None, now_ms: int
    ) -> None:
        """Record whether the catalog has declared or deleted a binding.

        After a retriable error, `next_commands` returns the same command again.
        """
        if error and is_temporary_error(error):
            return
        self._to_delete.pop(route := (binding.vhost, binding.key), None)
        if action == pb.ACTION_DECLARE:
            del self.to_declare[route]
            self._declared_routes[route] = error
            self.schedule_removal([route], now_ms)
