"""Keeps the subscriptions of a hub's sessions, and gives each message to the matching ones."""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterable
from typing import Any, Final, Literal, NamedTuple, Protocol

from sortedcontainers import SortedDict

from streamlog.messaging.hub import mailboxes
from streamlog.messaging.hub.mailboxes import HubMailboxes
from streamlog.messaging.hub.recipients import (
    RecipientFinder,
    RecipientServices,
    excludes_system_key,
)
from streamlog.messaging.hub.retained import RetainedMessages
from streamlog.messaging.hub.retained_watches import RetainedWatches
from streamlog.messaging.hub.routes import HubRoutes, RouteKey
from streamlog.messaging.hub.rows import (
    HubMessage,
    HubRetainedMessage,
    HubRows,
    HubSession,
    HubSubscription,
    HubWork,
    MailboxCopy,
    SharedSubscription,
)
from streamlog.messaging.hub.send_queues import NodeSendQueues
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.messaging.v1.hub_pb2 import RetainedPage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import CatalogBinding
from streamlog.model.messaging.envelope import decode_message, expiration_ms
from streamlog.model.shares import SharedLimit
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.v1.record_pb2 import Record

SUBSCRIPTIONS_MAX: Final = 200_000
SESSION_SUBSCRIPTIONS_MAX: Final = 10_000
SHARED_MEMBERS_MAX: Final = 1_000
"""The most members of a shared subscription, and the most shared subscriptions of a session."""
_TIME_MS_MAX: Final = 1 << 62


class MailboxLimits(NamedTuple):
    """The current settings for the backlogs of MQTT subscribers.

    They give the size limit of one backlog, whether a full backlog refuses messages instead of dropping
    them, and whether backlogs may be moved to disk.
    """

    size_bytes: int
    refuses: bool
    has_disk: bool


class HubServices(mailboxes.MailboxServices, RecipientServices, Protocol):
    """The services that a node provides to its hubs."""

    def mailbox_limits(self) -> MailboxLimits: ...

    def check_disk(self, hub: int) -> None:
        """Raise HUB_FULL if the disks of a hub's replicas are too full to store a message."""

    def check_may_publish(self, session: HubSession, routing_key: str) -> None:
        """Raise PERMISSION_DENIED unless the session's user may still publish to a routing key."""

    def check_destination(self, binding: CatalogBinding) -> None:
        """Raise StreamlogError if a binding leads to a topic in which it may not store messages."""

    def on_refused(self, binding: CatalogBinding, error: StreamlogError) -> None:
        """Count and log that a destination has refused a message."""


class HubSubscriptions:
    """Keeps the subscriptions of one MQTT hub, and gives each published message to those that match."""

    def __init__(self, rows: HubRows, send_queues: NodeSendQueues, node: HubServices) -> None:
        self._rows = rows
        self._services = node
        self.mailboxes = HubMailboxes(rows, send_queues, node)
        self.retained = RetainedMessages(rows)
        self.shares = SharedLimit(SUBSCRIPTIONS_MAX)
        self.by_route: dict[RouteKey, dict[HubSubscription | SharedSubscription, None]] = {}
        self.shared: SortedDict[tuple[str, str, str], SharedSubscription] = SortedDict()
        """The shared subscriptions, by their virtual host, pattern and name."""
        self.retained_watches = RetainedWatches(rows)
        self.routes = HubRoutes(
            rows.hub, ChainMap[RouteKey, Any](self.by_route, self.retained_watches.by_route)
        )
        self.recipients = RecipientFinder(rows.hub, self.by_route, node)
        self.has_uncommitted_changes = False
        """Whether a subscription was added, changed or deleted in the hub's current round."""

    def _note_change(self) -> None:
        self.recipients.forget()
        self.has_uncommitted_changes = True

    def register_row(self, row: HubSubscription | SharedSubscription) -> None:
        """Add a saved subscription or shared subscription to the in-memory indexes."""
        if isinstance(row, SharedSubscription):
            self.shared[row.vhost, row.pattern, row.name] = row
            self.by_route.setdefault((row.vhost, row.pattern), {})[row] = None
            return
        session = row.session
        session.subscriptions[row.pattern, row.group] = row
        self.shares.take(session.user)
        if row.group:
            group = self.shared[session.vhost, row.pattern, row.group]
            group.members[row] = None
            session.shared_subscriptions[group] = row
        else:
            self.by_route.setdefault((session.vhost, row.pattern), {})[row] = None

    def add(
        self, new: HubSubscription, retain_handling: int, page: RetainedPage | None
    ) -> HubWork[bool]:
        """Add a subscription or replace its options, and send it the matching retained messages.

        Return False if the caller must first fetch a page of retained messages from the central hub,
        and call again with that `page`. Any StreamlogError is raised before anything has changed.
        """
        session = new.session
        if not (existing_subscription := session.subscriptions.get((new.pattern, new.group))):
            self._check_may_add(new)
        self._note_change()
        retained_messages: Iterable[HubRetainedMessage | None] = ()
        if not new.group and (
            retain_handling == 0 or (retain_handling == 1 and not existing_subscription)
        ):
            if self._rows.hub == CENTRAL_HUB:
                retained_messages = self.retained.matching(session.vhost, new.pattern)
            elif page is None:
                self.retained_watches.begin(session, new.pattern)
                return False
            else:
                retained_messages = self.retained_watches.merge_with_page(
                    session, new.pattern, page
                )
                new.retained_position = page.position
        if is_complete := not (page and page.after):
            self._save_subscription(new, existing_subscription)
            self.retained_watches.end(session, new.pattern)
        yield from (
            self.mailboxes.send_waiting(session)
            if new.group
            else self._send_retained(new, retained_messages)
        )
        return is_complete

    def _save_subscription(
        self, subscription: HubSubscription, existing_subscription: HubSubscription | None
    ) -> None:
        session = subscription.session
        if existing_subscription:
            existing_subscription.qos = subscription.qos
            existing_subscription.no_local = subscription.no_local
            existing_subscription.identifier = subscription.identifier
            existing_subscription.retain_as_published = subscription.retain_as_published
            self._rows.save(existing_subscription)
            return
        if (
            subscription.group
            and (session.vhost, subscription.pattern, subscription.group) not in self.shared
        ):
            group = SharedSubscription(
                session.vhost, session.user, name=subscription.group, pattern=subscription.pattern
            )
            self._rows.save(group)
            self.register_row(group)
        self._rows.save(subscription)
        self.register_row(subscription)

    def _check_may_add(self, subscription: HubSubscription) -> None:
        session = subscription.session
        if len(session.subscriptions) >= SESSION_SUBSCRIPTIONS_MAX:
            error_message = (
                f"a session can have at most {SESSION_SUBSCRIPTIONS_MAX:,} subscriptions"
            )
            raise StreamlogError(Reason.HUB_FULL, error_message)
        group = self.shared.get((session.vhost, subscription.pattern, subscription.group))
        if (
            subscription.group
            and max(len(session.shared_subscriptions), len(group.members if group else ()))
            >= SHARED_MEMBERS_MAX
        ):
            error_message = f"a shared subscription can have {SHARED_MEMBERS_MAX:,} members, and a session can join as many"
            raise StreamlogError(Reason.HUB_FULL, error_message)
        if not self.shares.may_take(session.user):
            error_message = f"the session's partition has reached its limit of {self.shares.limit:,} subscriptions"
            raise StreamlogError(
                Reason.HUB_FULL, error_message + self.shares.describe_user_share(session.user)
            )
        if not self._services.may_receive(subscription):
            raise leader_unavailable_error("the nodes do not agree on the user's permissions yet")
        self.routes.require((session.vhost, subscription.pattern), session.user)

    def _send_retained(
        self, subscription: HubSubscription, retained_messages: Iterable[HubRetainedMessage | None]
    ) -> HubWork[None]:
        for retained_message in retained_messages:
            if (
                not retained_message
                or excludes_system_key(subscription.pattern, retained_message.key)
                or 0 < retained_message.message.expires_at_ms < self._rows.now_ms
            ):
                yield
            else:
                delivery = MailboxCopy(
                    subscription.session,
                    retained_message.message,
                    min(retained_message.qos, subscription.qos),
                    True,
                    subscription.identifiers,
                )
                yield from self.mailboxes.put(delivery)
                yield

    def delete(self, row: HubSubscription) -> HubWork[None]:
        """Delete a subscription.

        A shared subscription ends with its last member, and loses its messages.
        """
        session = row.session
        route = (row.session.vhost, row.pattern)
        self._note_change()
        del session.subscriptions[row.pattern, row.group]
        self.shares.release(session.user)
        self._rows.delete(row)
        yield
        if shared_subscription := self.shared.get((*route, row.group)):
            del shared_subscription.members[row], session.shared_subscriptions[shared_subscription]
            if shared_subscription.members:
                return
            yield from self.mailboxes.discard_all(shared_subscription)
            self._rows.delete(self.shared.pop((*route, row.group)))
        del self.by_route[route][shared_subscription or row]
        if not self.by_route[route]:
            del self.by_route[route]
            self.routes.schedule_removal([route], self._rows.now_ms)

    def publish(
        self,
        vhost: str,
        user: str,
        data: bytes,
        if_full: Literal["refuse", "keep", "drop"] = "refuse",
        *,
        is_repeated: bool = False,
        position: int = 0,
    ) -> HubWork[int]:
        """Deliver a serialized message to this hub's matching subscribers, and return its QoS.

        With `is_repeated`, deliveries with QoS 0 are left out, because they must never arrive twice.
        `if_full` applies if a subscriber's backlog is full and the operator has chosen that full backlogs
        refuse messages. "refuse" rejects the whole message, "keep" stores it regardless, and "drop" skips
        that subscriber. Raises HUB_FULL.
        """
        (envelope, body), message = (
            decode_message(data),
            HubMessage(data, central_position=position),
        )
        routing_key = envelope.routing_key
        properties = envelope.properties
        qos = envelope.qos
        retain = bool(properties.get("retain"))
        if (
            "expiration" in properties
            and (ttl_ms := expiration_ms(Record.FromString(data))) is not None
        ):
            if ttl_ms < 0:
                return qos
            message.expires_at_ms = min(self._rows.now_ms + ttl_ms, _TIME_MS_MAX)
        if position or (recipients := self.recipients.cached(vhost, user, envelope)) is None:
            recipients = yield from self.recipients.find(vhost, user, envelope, position)
        deliveries = [
            MailboxCopy(mailbox, message, delivery_qos, is_retained, identifiers)
            for mailbox, delivery_qos, is_retained, identifiers in recipients
        ]
        if qos and if_full == "refuse":
            self.mailboxes.check_room(deliveries)
        if retain:
            retained_message = (
                HubRetainedMessage(vhost, routing_key, user, message, qos) if body else None
            )
            self._update_retained(vhost, routing_key, position, retained_message)
        for index, delivery in enumerate(deliveries):
            if index:
                yield
            if delivery.qos:
                yield from self.mailboxes.put(delivery, is_checked=if_full != "drop")
            elif not is_repeated:
                self.mailboxes.send_unstored(delivery)
        return qos

    def _update_retained(
        self,
        vhost: str,
        routing_key: str,
        central_position: int,
        retained_message: HubRetainedMessage | None,
    ) -> None:
        if self._rows.hub != CENTRAL_HUB:
            if self.retained_watches.by_route:
                routes = [
                    (vhost, binding.key)
                    for binding in self.recipients.matching_routes(vhost, routing_key)
                ]
                self.retained_watches.record_update(
                    routes, routing_key, central_position, retained_message
                )
        elif retained_message:
            self.retained.put(retained_message)
        elif old_message := self.retained.get(vhost, routing_key):
            self.retained.delete(old_message)

    def check_room(self, vhost: str, user: str, record: bytes) -> HubWork[None]:
        """Raise HUB_FULL if a matching subscriber's full backlog would refuse this serialized message.

        Nothing is delivered.
        """
        message = HubMessage(record)
        recipients = yield from self.recipients.find(vhost, user, decode_message(record)[0])
        self.mailboxes.check_room(
            MailboxCopy(each.mailbox, message, each.qos, each.retain, each.identifiers)
            for each in recipients
        )
