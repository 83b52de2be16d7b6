"""Decides which bindings the catalog needs, so that publishers send a message to this hub.

A *route* is the binding for one pattern, whatever the number of its subscriptions.

Invariant: a subscription is added only when every node has its route, and a route is removed only
when the end of its last subscription is committed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Iterable
from itertools import islice
from typing import Final

from streamlog.messaging.hub.directory import subscribers_binding
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.messaging.waiting import is_temporary_error
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import CatalogBinding
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.partitions.leader_calls import leader_unavailable_error

UNUSED_ROUTE_KEPT_MS: Final = 10_000
"""How long a route outlives its last subscription, because clients often return at once."""
COMMANDS_MAX: Final = 500
PENDING_DECLARES_MAX: Final = 20_000

RouteKey = tuple[str, str]
"""A virtual host and a pattern."""


class HubRoutes:
    """The catalog bindings that lead to one hub, and the changes to them that are pending."""

    def __init__(self, hub: int, used: Collection[RouteKey]) -> None:
        self._used = used
        self._binding = subscribers_binding(hub)._replace(source=TOPIC_EXCHANGE)
        self._declared: dict[RouteKey, StreamlogError | None] = {}
        """The routes that every node has.

        The value is the error if the catalog has lately refused one.
        """
        self._unused_since_ms: OrderedDict[RouteKey, int] = OrderedDict()
        self.to_declare: dict[RouteKey, str] = {}
        """The routes to declare, each with the user whose share of the catalog it takes."""
        self._to_delete: dict[RouteKey, None] = {}

    @property
    def has_commands(self) -> bool:
        """Whether routes wait to be declared or deleted."""
        return bool(self.to_declare or self._to_delete)

    @property
    def has_unused(self) -> bool:
        """Whether some routes may be unused, so that `expire_unused` must run again."""
        return bool(self._unused_since_ms)

    def require(self, route: RouteKey, user: str) -> None:
        """Raise StreamlogError unless every node has the route.

        A missing route is scheduled for declaration, and the error is then retriable.
        """
        if route not in self._declared:
            if len(self.to_declare) < PENDING_DECLARES_MAX:
                self.to_declare.setdefault(route, user)
            raise leader_unavailable_error("not all nodes know of the subscription yet")
        if refusal := self._declared[route]:
            raise refusal.with_traceback(None)

    def schedule_removal(self, routes: Iterable[RouteKey], now_ms: int) -> None:
        """Have routes deleted after UNUSED_MS, unless they are used at that time."""
        for each in routes:
            self._unused_since_ms[each] = now_ms
            self._unused_since_ms.move_to_end(each)

    def forget_vhost(self, vhost: str) -> None:
        """Forget the routes of a virtual host that the catalog has deleted."""
        self._declared = {key: each for key, each in self._declared.items() if key[0] != vhost}

    def expire_unused(self, now_ms: int) -> None:
        """Schedule the deletion of routes that have stayed unused. All changes must be committed."""
        for route, since_ms in list(islice(self._unused_since_ms.items(), COMMANDS_MAX)):
            if abs(now_ms - since_ms) < UNUSED_ROUTE_KEPT_MS:
                return
            del self._unused_since_ms[route]
            if route not in self._used:
                self._declared.pop(route, None)
                self._to_delete[route] = None

    def next_commands(self) -> list[tuple[pb.Action, CatalogBinding]]:
        """Return the next commands for the catalog. Report their outcomes before asking for more."""
        deleted = [(pb.ACTION_DELETE, each, "") for each in islice(self._to_delete, COMMANDS_MAX)]
        wanted = [
            (pb.ACTION_DECLARE, *each) for each in islice(self.to_declare.items(), COMMANDS_MAX)
        ]
        return [
            (action, self._binding._replace(vhost=vhost, key=pattern, owner=user))
            for action, (vhost, pattern), user in deleted + wanted
        ]

    def report_outcome(
        self, action: pb.Action, binding: CatalogBinding, error: StreamlogError | None, now_ms: int
    ) -> None:
        """Record the outcome of a command. After a retriable error, `next_commands` returns it again."""
        if error and is_temporary_error(error):
            return
        self._to_delete.pop(route := (binding.vhost, binding.key), None)
        if action == pb.ACTION_DECLARE:
            del self.to_declare[route]
            self._declared[route] = error
            self.schedule_removal([route], now_ms)
