"""Holds the live subscriptions of one connection, and the messages that it has yet to take.

A message finds its subscriptions shortly after `Publisher.publish`. An adapter must therefore wait
for `Publisher.until_stored` before it changes subscriptions, and for `until_settled` before it
publishes again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from streamlog.messaging.definitions import Definitions
from streamlog.messaging.flow import Flow
from streamlog.messaging.guard import KEY, PATTERN, START
from streamlog.messaging.hub.uplink import DELIVERY_BYTES, Message
from streamlog.messaging.live.relay import TURN_STEPS, too_slow
from streamlog.messaging.live.routes import LiveSubscription
from streamlog.model.access.rules import Usage
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXACT, GLOB
from streamlog.model.messaging.globs import literal_start
from streamlog.model.messaging.names import check_name
from streamlog.partitions.leader_calls import unavailable

WAITING_BYTES_MAX: Final = 32 << 20


class Subscriber:
    """One connection's Redis or NATS subscriptions. It calls `ready` when `take` may return a message.

    Its session ends with QUEUE_FULL if it falls too far behind, and with PERMISSION_DENIED when a
    message arrives that its user may no longer read.
    """

    def __init__(
        self,
        session: Definitions,
        flow: Flow,
        ready: Callable[[], None],
        end: Callable[[StreamlogError], None],
    ) -> None:
        self._core, self._guard, self._vhost = session.core, session.guard, session.vhost
        self._relay, self._routes = session.core.relay, session.core.relay.routes
        self._flow, self._ready, self._end = flow, ready, end
        self.user, self.waiting_bytes, self._edit = session.guard.user, 0, 0
        self.subscriptions: dict[LiveSubscription, None] = {}
        self.not_from = ""
        """The `client_id` whose messages are left out, as with NATS's no-echo option."""
        self._inbox: deque[tuple[LiveSubscription, Message]] = deque()
        self._relay.recipients[self] = None

    def subscribe(
        self, kind: str, key: str, group: str = "", tag: object = None
    ) -> LiveSubscription:
        """Subscribe to an EXACT key, a GLOB, or WORDS with `*` and `#`. Raises StreamlogError.

        Of all matching subscriptions with the same group, only one gets a message.
        """
        if self not in self._relay.recipients:
            raise unavailable("the session is closed")
        check_name("subscription", key)
        check_name("group", group)
        self._guard.check("take from", *_scope(kind, key))
        self._guard.charge(Usage.CALL, 1)
        self.subscriptions[new := self._routes.add(self, self._vhost, kind, key, group)] = None
        new.tag, self._edit = tag, self._routes.edits
        return new

    def unsubscribe(self, subscription: LiveSubscription, after: int = 0) -> None:
        """End a subscription once it has had `after` messages in total.

        Waiting ones can still be taken.
        """
        subscription.messages_max = after
        if subscription.received >= after and subscription in self.subscriptions:
            del self.subscriptions[subscription]
            self._routes.remove(subscription)
            self._edit = self._routes.edits

    @property
    def is_settled(self) -> bool:
        """Whether every node knows which subscriptions this connection has."""
        return self._routes.settled >= self._edit

    async def until_settled(self) -> None:
        """Wait until every node knows of the changes so far, and the user is within its quota."""
        edit = self._edit
        await self._guard.wait(Usage.CALL)
        await self._routes.progress.until(lambda: self._routes.settled >= edit)

    async def until_routable(self, key: str) -> None:
        """Wait until a message with this key would find the new subscriptions on this node."""
        new, edit = self._routes.unannounced, self._routes.edits
        if new.routes and any(each.vhost == self._vhost for each in new.match(key)):
            await self._routes.progress.until(lambda: self._routes.settled >= edit)

    def receivers(self, key: str) -> int:
        """Return how many live subscriptions in the cluster would get a message with this key."""
        routes = self._core.mirror.topology.live_routes(self._vhost, key)
        groups = {each.group for each in routes if each.group}
        return len(groups) + sum([each.subscribers for each in routes if not each.group])

    def has_receivers(self, key: str) -> bool:
        """Return whether any live subscription would get this connection's message with this key."""
        routes = self._core.mirror.topology.live_routes(self._vhost, key)
        left_out = len(self.matching(key)) if self.not_from else 0
        return sum([each.subscribers for each in routes]) > left_out

    def matching(self, key: str) -> list[LiveSubscription]:
        """Return this connection's announced subscriptions that match a routing key."""
        found: list[LiveSubscription] = []
        for entry in self._core.mirror.topology.live_routes(self._vhost, key):
            if route := self._routes.by_number.get(entry.number):
                fewer, more = sorted((route.subscriptions, self.subscriptions), key=len)
                found += [each for each in fewer if each in more]
        return found

    async def counts(self, kind: str) -> dict[str, int]:
        """Count the cluster's subscriptions of one kind, for each key that the user may read."""
        index, found = (await self._core.current()).live.get(self._vhost), dict[str, int]()
        for number, ((of, key), routes) in enumerate(
            list(index.routes.items()) if index else (), 1
        ):
            if not number % TURN_STEPS:
                await asyncio.sleep(0)
            if (
                of == kind
                and routes
                and (not self.user or self._guard.may("take from", *_scope(kind, key)))
            ):
                found[key] = sum([each.subscribers for each in routes])
        return found

    # Messages.

    @property
    def waiting(self) -> int:
        """The number of messages that have not been taken."""
        return len(self._inbox)

    def take(self) -> tuple[LiveSubscription, Message] | None:
        """Return the next message, or None if there is none that the connection may have now."""
        if not (self._inbox and self._flow.may_receive()):
            return None
        _, message = delivery = self._inbox.popleft()
        self._release_memory(message)
        self._guard.charge(Usage.FETCH, message.size_bytes)
        self._core.destinations.counters["delivered"] += 1
        return delivery

    def count_received(self, subscription: LiveSubscription) -> None:
        """Count a message, and end the subscription if that was its last."""
        subscription.received += 1
        if subscription.received >= subscription.messages_max:
            self.unsubscribe(subscription)

    # The core calls the remaining methods.

    def offer(self, subscription: LiveSubscription, message: Message) -> bool:
        """Queue a message for the connection if it wants it, and return whether it was queued."""
        envelope = message.envelope
        is_own = self.not_from and envelope.properties.get("client_id") == self.not_from
        if is_own or subscription not in self.subscriptions:
            return False
        if self.waiting_bytes > WAITING_BYTES_MAX:
            self.end(too_slow(f"more than {WAITING_BYTES_MAX:,} bytes wait for it"))
            return False
        try:
            self._guard.check_key("take from", envelope.routing_key)
        except StreamlogError as error:
            self.end(error)
            return False
        self._inbox.append((subscription, message))
        self.waiting_bytes += DELIVERY_BYTES + message.size_bytes
        self._relay.waiting_bytes += message.add_holder()
        self.count_received(subscription)
        if len(self._inbox) == 1:
            self._ready()
        return True

    def wake(self) -> None:
        """Notify the adapter if messages wait, because it may be allowed to take them again."""
        if self._inbox:
            self._ready()

    def end(self, error: StreamlogError) -> None:
        """End the connection's session."""
        self._end(error)

    def close(self) -> None:
        """End all subscriptions, and drop the waiting messages and the references to the adapter."""
        del self._relay.recipients[self]
        self._ready, self._end = lambda: None, lambda _: None
        for each in list(self.subscriptions):
            self.unsubscribe(each)
        self._core.destinations.counters["skipped"] += len(self._inbox)
        while self._inbox:
            _, message = self._inbox.pop()
            self._release_memory(message)

    def _release_memory(self, message: Message) -> None:
        self.waiting_bytes -= DELIVERY_BYTES + message.size_bytes
        self._relay.waiting_bytes -= message.remove_holder()


def _scope(kind: str, key: str) -> tuple[str, str]:
    """Return the kind and the name of the resource on which a subscription needs a permission."""
    if kind == EXACT:
        return KEY, key
    if kind != GLOB:
        return PATTERN, key
    return (START, start) if (start := literal_start(key)) else (PATTERN, "#")
