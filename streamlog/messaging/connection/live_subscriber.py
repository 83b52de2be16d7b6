"""Holds the live subscriptions of one connection, and the messages that it has yet to take.

A message finds its subscriptions shortly after `ChannelPublisher.publish`. An adapter must therefore wait
for `ChannelPublisher.wait_until_stored` before it changes subscriptions, and for `wait_until_announced` before it
publishes again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.guard import BINDING_KEY, KEY_PREFIX, ROUTING_KEY
from streamlog.messaging.transport.decoded_message import DELIVERY_OVERHEAD_BYTES, DecodedMessage
from streamlog.messaging.transport.live_relay import STEPS_PER_YIELD, slow_subscriber_error
from streamlog.messaging.transport.live_routes import LiveSubscription
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXACT, GLOB
from streamlog.model.messaging.globs import literal_prefix
from streamlog.model.messaging.names import check_name
from streamlog.partitions.leader_calls import leader_unavailable_error

WAITING_BYTES_MAX: Final = 32 << 20


class LiveSubscriber:
    """One connection's Redis or NATS subscriptions, and the messages that wait for the connection.

    The callback `ready` is called when `take` may return a message. The connection's session ends with
    QUEUE_FULL if the client falls too far behind, and with PERMISSION_DENIED when a message arrives
    that the user may no longer read.
    """

    def __init__(
        self,
        session: VirtualHostOperations,
        flow: FlowControl,
        ready: Callable[[], None],
        end: Callable[[StreamlogError], None],
    ) -> None:
        self._core = session.core
        self._guard = session.guard
        self._vhost = session.vhost
        self._relay = session.core.relay
        self._routes = session.core.relay.routes
        self._flow = flow
        self._on_message_ready = ready
        self._on_end = end
        self.user = session.guard.user
        self.waiting_bytes = 0
        self._last_subscription_change_number = 0
        self.subscriptions: dict[LiveSubscription, None] = {}
        self.not_from = ""
        """The `client_id` whose messages are left out, as with NATS's no-echo option."""
        self._waiting_deliveries: deque[tuple[LiveSubscription, DecodedMessage]] = deque()
        self._relay.subscribers[self] = None

    def subscribe(
        self, kind: str, key: str, group: str = "", tag: object = None
    ) -> LiveSubscription:
        """Add a Redis or NATS subscription for this connection, and return it. Raises StreamlogError.

        `kind` says how `key` matches routing keys: EXACT, GLOB for a Redis pattern, or WORDS for a pattern
        with the wildcards `*` and `#`. Of all matching subscriptions with the same `group`, only one gets a
        message.
        """
        if self not in self._relay.subscribers:
            raise leader_unavailable_error("the session is closed")
        check_name("subscription", key)
        check_name("group", group)
        self._guard.check("take from", *_permission_resource(kind, key))
        self._guard.charge_quota(QuotaKind.CALL, 1)
        self.subscriptions[
            subscription := self._routes.add(self, self._vhost, kind, key, group)
        ] = None
        subscription.tag = tag
        self._last_subscription_change_number = self._routes.edit_count
        return subscription

    def unsubscribe(self, subscription: LiveSubscription, max_message_count: int = 0) -> None:
        """End a subscription now, or once it has received `max_message_count` messages in total.

        Messages that are already waiting can still be taken.
        """
        subscription.messages_max = max_message_count
        if subscription.received >= max_message_count and subscription in self.subscriptions:
            del self.subscriptions[subscription]
            self._routes.remove(subscription)
            self._last_subscription_change_number = self._routes.edit_count

    @property
    def is_announced(self) -> bool:
        """Whether every node knows which subscriptions this connection has."""
        return self._routes.announced_edit_count >= self._last_subscription_change_number

    @property
    def can_route_every_key(self) -> bool:
        """Whether the connection can publish with any routing key now, without missing new subscriptions.

        That is so when `is_announced` is true, and no subscription of this node still waits to be added to
        the messaging catalog. `wait_until_routable` then returns at once for every key.
        """
        return self.is_announced and not self._routes.unannounced.routes

    async def wait_until_announced(self) -> None:
        """Wait until every node knows which subscriptions this connection has added or removed.

        Also wait until the user is within its quota of calls.
        """
        last_route_edit = self._last_subscription_change_number
        await self._guard.wait_for_quota(QuotaKind.CALL)
        await self._routes.progress.wait_until(
            lambda: self._routes.announced_edit_count >= last_route_edit
        )

    async def wait_until_routable(self, key: str) -> None:
        """Wait until the catalog has this node's new subscriptions that match a routing key.

        A message with that key would miss them otherwise.
        """
        unannounced_index = self._routes.unannounced
        edit_count = self._routes.edit_count
        if unannounced_index.routes and any(
            route.vhost == self._vhost for route in unannounced_index.match(key)
        ):
            await self._routes.progress.wait_until(
                lambda: self._routes.announced_edit_count >= edit_count
            )

    def count_receivers(self, key: str) -> int:
        """Return how many live subscriptions in the cluster would get a message with this key."""
        routes = self._core.mirror.topology.live_routes(self._vhost, key)
        groups = {route.group for route in routes if route.group}
        return len(groups) + sum([route.subscribers for route in routes if not route.group])

    def has_receivers(self, key: str) -> bool:
        """Return whether any live subscription would get this connection's message with this key."""
        routes = self._core.mirror.topology.live_routes(self._vhost, key)
        own_subscription_count = len(self.matching_subscriptions(key)) if self.not_from else 0
        return sum([route.subscribers for route in routes]) > own_subscription_count

    def matching_subscriptions(self, key: str) -> list[LiveSubscription]:
        """Return this connection's subscriptions that match a routing key and are in the messaging catalog."""
        subscriptions: list[LiveSubscription] = []
        for catalog_route in self._core.mirror.topology.live_routes(self._vhost, key):
            if route := self._routes.by_number.get(catalog_route.number):
                smaller_set, larger_set = sorted((route.subscriptions, self.subscriptions), key=len)
                subscriptions += [
                    subscription for subscription in smaller_set if subscription in larger_set
                ]
        return subscriptions

    async def subscription_counts(self, kind: str) -> dict[str, int]:
        """Count the cluster's subscriptions of one kind, for each key that the user may read."""
        index = (await self._core.current_topology()).live_indexes.get(self._vhost)
        counts_by_key = dict[str, int]()
        for step_count, ((route_kind, key), routes) in enumerate(
            list(index.routes.items()) if index else (), 1
        ):
            if not step_count % STEPS_PER_YIELD:
                await asyncio.sleep(0)
            if (
                route_kind == kind
                and routes
                and (
                    not self.user
                    or self._guard.is_allowed("take from", *_permission_resource(kind, key))
                )
            ):
                counts_by_key[key] = sum([route.subscribers for route in routes])
        return counts_by_key

    # Messages.

    @property
    def waiting_count(self) -> int:
        """The number of messages that have not been taken."""
        return len(self._waiting_deliveries)

    def take(self) -> tuple[LiveSubscription, DecodedMessage] | None:
        """Return the next message, or None if there is none that the connection may have now."""
        if not (self._waiting_deliveries and self._flow.may_receive()):
            return None
        _, message = delivery = self._waiting_deliveries.popleft()
        self._release_memory(message)
        self._guard.charge_quota(QuotaKind.FETCH, message.size_bytes)
        self._core.destinations.counters["delivered"] += 1
        return delivery

    def count_received(self, subscription: LiveSubscription) -> None:
        """Count a message for a subscription, and end the subscription if it has reached its maximum."""
        subscription.received += 1
        if subscription.received >= subscription.messages_max:
            self.unsubscribe(subscription)

    # The core calls the remaining methods.

    def offer(self, subscription: LiveSubscription, message: DecodedMessage) -> bool:
        """Queue a subscription's message for the connection, and return whether it was queued.

        The connection's own messages are left out if it has asked for no echo.
        """
        envelope = message.envelope
        is_own = self.not_from and envelope.properties.get("client_id") == self.not_from
        if is_own or subscription not in self.subscriptions:
            return False
        if self.waiting_bytes > WAITING_BYTES_MAX:
            self.end(slow_subscriber_error(f"more than {WAITING_BYTES_MAX:,} bytes wait for it"))
            return False
        try:
            self._guard.check_key("take from", envelope.routing_key)
        except StreamlogError as error:
            self.end(error)
            return False
        self._waiting_deliveries.append((subscription, message))
        self.waiting_bytes += DELIVERY_OVERHEAD_BYTES + message.size_bytes
        self._relay.waiting_bytes += message.add_delivery()
        self.count_received(subscription)
        if len(self._waiting_deliveries) == 1:
            self._on_message_ready()
        return True

    def wake(self) -> None:
        """Call `ready` if messages are waiting, because flow control may let them be taken again."""
        if self._waiting_deliveries:
            self._on_message_ready()

    def end(self, error: StreamlogError) -> None:
        """End the connection's session."""
        self._on_end(error)

    def close(self) -> None:
        """End all subscriptions, and drop the waiting messages and the references to the adapter."""
        del self._relay.subscribers[self]
        self._on_message_ready = lambda: None
        self._on_end = lambda _: None
        for subscription in list(self.subscriptions):
            self.unsubscribe(subscription)
        self._core.destinations.counters["skipped"] += len(self._waiting_deliveries)
        while self._waiting_deliveries:
            _, message = self._waiting_deliveries.pop()
            self._release_memory(message)

    def _release_memory(self, message: DecodedMessage) -> None:
        self.waiting_bytes -= DELIVERY_OVERHEAD_BYTES + message.size_bytes
        self._relay.waiting_bytes -= message.remove_delivery()


def _permission_resource(kind: str, key: str) -> tuple[str, str]:
    """Return the kind and the name of the resource on which a subscription needs a permission."""
    if kind == EXACT:
        return ROUTING_KEY, key
    if kind != GLOB:
        return BINDING_KEY, key
    return (KEY_PREFIX, key_prefix) if (key_prefix := literal_prefix(key)) else (BINDING_KEY, "#")
