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

from streamlog.messaging.hub.directory import subscribers_at
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.messaging.waiting import is_temporary
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import Binding
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.partitions.leader_calls import unavailable

UNUSED_MS: Final = 10_000
"""How long a route outlives its last subscription, because clients often return at once."""
COMMANDS_MAX: Final = 500
WANTED_MAX: Final = 20_000

Route = tuple[str, str]
"""A virtual host and a pattern."""


class Routes:
    """The catalog bindings that lead to one hub, and the changes to them that are pending."""

    def __init__(self, hub: int, used: Collection[Route]) -> None:
        self._used, self._binding = used, subscribers_at(hub)._replace(source=TOPIC_EXCHANGE)
        self._declared: dict[Route, StreamlogError | None] = {}
        """The routes that every node has.

        The value is the error if the catalog has lately refused one.
        """
        self._unused: OrderedDict[Route, int] = OrderedDict()
        self.wanted: dict[Route, str] = {}
        """The routes to declare, each with the user whose share of the catalog it takes."""
        self._unwanted: dict[Route, None] = {}

    @property
    def has_commands(self) -> bool:
        """Whether routes wait to be declared or deleted."""
        return bool(self.wanted or self._unwanted)

    @property
    def is_waiting(self) -> bool:
        """Whether some routes may be unused, so that `tidy` must run again."""
        return bool(self._unused)

    def require(self, route: Route, user: str) -> None:
        """Raise StreamlogError unless every node has the route.

        A missing route is scheduled for declaration, and the error is then retriable.
        """
        if route not in self._declared:
            if len(self.wanted) < WANTED_MAX:
                self.wanted.setdefault(route, user)
            raise unavailable("not all nodes know of the subscription yet")
        if refusal := self._declared[route]:
            raise refusal.with_traceback(None)

    def review(self, routes: Iterable[Route], now_ms: int) -> None:
        """Have routes deleted after UNUSED_MS, unless they are used at that time."""
        for each in routes:
            self._unused[each] = now_ms
            self._unused.move_to_end(each)

    def forget(self, vhost: str) -> None:
        """Forget the routes of a virtual host that the catalog has deleted."""
        self._declared = {key: each for key, each in self._declared.items() if key[0] != vhost}

    def tidy(self, now_ms: int) -> None:
        """Schedule the deletion of routes that have stayed unused. All changes must be committed."""
        for route, since_ms in list(islice(self._unused.items(), COMMANDS_MAX)):
            if abs(now_ms - since_ms) < UNUSED_MS:
                return
            del self._unused[route]
            if route not in self._used:
                self._declared.pop(route, None)
                self._unwanted[route] = None

    def commands(self) -> list[tuple[pb.Action, Binding]]:
        """Return the next commands for the catalog. Report their outcomes before asking for more."""
        deleted = [(pb.ACTION_DELETE, each, "") for each in islice(self._unwanted, COMMANDS_MAX)]
        wanted = [(pb.ACTION_DECLARE, *each) for each in islice(self.wanted.items(), COMMANDS_MAX)]
        return [
            (action, self._binding._replace(vhost=vhost, key=pattern, owner=user))
            for action, (vhost, pattern), user in deleted + wanted
        ]

    def report(
        self, action: pb.Action, binding: Binding, error: StreamlogError | None, now_ms: int
    ) -> None:
        """Record the outcome of a command. After a retriable error, `commands` returns it again."""
        if error and is_temporary(error):
            return
        self._unwanted.pop(route := (binding.vhost, binding.key), None)
        if action == pb.ACTION_DECLARE:
            del self.wanted[route]
            self._declared[route] = error
            self.review([route], now_ms)
