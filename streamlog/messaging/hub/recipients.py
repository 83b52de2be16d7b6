"""Finds the sessions and shared subscriptions of one hub that get a message, and caches the answers.

Each subscribed pattern has a binding in the messaging catalog, so the catalog's own index is used
to find the patterns that match a message.

Invariant: `forget` is called whenever a subscription, a session's roles, a permission or one of those
bindings changes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple, Protocol, cast

from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.hub.routes import RouteKey
from streamlog.messaging.hub.rows import HubSession, HubSubscription, HubWork, SharedSubscription
from streamlog.messaging.transport.hub_directory import hub_of_destination
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE

CACHED_RECIPIENTS_MAX: Final = 20_000
"""The most recipients in one hub's cache. Each cached answer counts as one more."""


class Recipient(NamedTuple):
    """A session or a shared subscription that gets a message, with the options of that delivery."""

    mailbox: HubSession | SharedSubscription
    qos: int
    retain: bool
    identifiers: tuple[int, ...] = ()


class RecipientServices(Protocol):
    """The services that a node provides for finding a message's recipients."""

    @property
    def topology(self) -> Topology: ...

    def may_receive(self, subscription: HubSubscription) -> bool:
        """Return whether a subscription's user may still read its pattern."""


class RecipientFinder:
    """Matches messages against the subscriptions of one hub. It changes none of the hub's state."""

    def __init__(
        self,
        hub: int,
        by_route: Mapping[RouteKey, Mapping[HubSubscription | SharedSubscription, None]],
        node: RecipientServices,
    ) -> None:
        self._hub = hub
        self._by_route = by_route
        self._services = node
        self._cache: dict[tuple[object, ...], list[Recipient]] = {}
        self._cached_count = 0

    def forget(self) -> None:
        """Drop the cached answers, and those that are being computed."""
        self._cache = {}
        self._cached_count = 0

    def cached(self, vhost: str, user: str, envelope: Envelope) -> list[Recipient] | None:
        """Return what `find` last gave for such a message, if that still holds. Do not change the list."""
        return self._cache.get(_cache_key(vhost, user, envelope))

    def find_at_once(
        self, vhost: str, user: str, envelope: Envelope, subscriptions_max: int
    ) -> list[Recipient] | None:
        """Run `find` without yielding, or return None if more than `subscriptions_max` subscriptions match."""
        steps = self.find(vhost, user, envelope)
        try:
            for _ in range(subscriptions_max + 1):
                next(steps)
        except StopIteration as finished:
            return cast("list[Recipient]", finished.value)
        return None

    def find(
        self, vhost: str, user: str, envelope: Envelope, central_position: int = 0
    ) -> HubWork[list[Recipient]]:
        """Return the recipients of a user's message.

        A message with a `central_position` is left out for subscriptions that got it as a retained one.
        """
        cache = self._cache  # If `forget` replaces it meanwhile, nobody sees this answer.
        properties = envelope.properties
        qos = envelope.qos
        retain = bool(properties.get("retain"))
        publisher = user, properties.get("client_id")
        by_mailbox: dict[HubSession | SharedSubscription, Recipient] = {}
        for subscription in self._matching_subscriptions(vhost, envelope.routing_key):
            yield
            if isinstance(subscription, SharedSubscription):
                by_mailbox[subscription] = Recipient(subscription, qos, retain)
                continue
            session = subscription.session
            if (
                (subscription.no_local and (session.user, session.client_id) == publisher)
                or 0 < central_position <= subscription.retained_position
                or not self._services.may_receive(subscription)
            ):
                continue
            # Overlapping subscriptions get one copy, with the highest of their QoS.
            _, other_qos, other_retain, other_identifiers = by_mailbox.get(session, _NO_RECIPIENT)
            by_mailbox[session] = Recipient(
                session,
                max(other_qos, min(qos, subscription.qos)),
                other_retain or (retain and subscription.retain_as_published),
                other_identifiers + subscription.identifiers,
            )
        recipients = list(by_mailbox.values())
        if not central_position:
            cache[_cache_key(vhost, user, envelope)] = recipients
            self._cached_count += 1 + len(recipients)
            if self._cached_count > CACHED_RECIPIENTS_MAX:
                self.forget()
        return recipients

    def _matching_subscriptions(
        self, vhost: str, key: str
    ) -> list[HubSubscription | SharedSubscription]:
        return [
            subscription
            for route in self.matching_routes(vhost, key)
            if hub_of_destination(route) == self._hub
            for subscription in self._by_route.get((vhost, route.key), ())
        ]

    def matching_routes(self, vhost: str, key: str) -> list[CatalogBinding]:
        """Return the catalog bindings that lead a routing key to the subscribers of any hub."""
        matcher = self._services.topology.matchers.get((vhost, TOPIC_EXCHANGE))
        bindings = matcher.match(key, {}) if matcher else ()
        return [
            binding
            for binding in bindings
            if binding.kind == SUBSCRIBERS and not excludes_system_key(binding.key, key)
        ]


_NO_RECIPIENT: Final = None, 0, False, ()


def _cache_key(vhost: str, user: str, envelope: Envelope) -> tuple[object, ...]:
    get = envelope.properties.get
    return envelope.routing_key, get("client_id"), get("qos"), get("retain"), user, vhost


def excludes_system_key(pattern: str, key: str) -> bool:
    """Return whether the key begins with `$` and the pattern does not, so that MQTT forbids a match."""
    return key.startswith("$") and not pattern.startswith("$")
