"""Keeps the subscriptions of a hub's sessions, and gives each message to the matching ones.

The catalog's own index finds the matching patterns, because each pattern has a route there.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterable
from typing import Any, Final, Literal, NamedTuple, Protocol

from sortedcontainers import SortedDict

from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.hub import mailboxes
from streamlog.messaging.hub.audiences import Audiences
from streamlog.messaging.hub.directory import CENTRAL, hub_of
from streamlog.messaging.hub.mailboxes import Mailboxes
from streamlog.messaging.hub.retained import RetainedMessages
from streamlog.messaging.hub.routes import Route, Routes
from streamlog.messaging.hub.rows import (
    Copy,
    Group,
    Message,
    Retained,
    Rows,
    Session,
    Subscription,
    Work,
)
from streamlog.messaging.hub.watches import Watches
from streamlog.messaging.v1.hub_pb2 import RetainedPage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, Binding
from streamlog.model.messaging.envelope import Envelope, expiration_ms, opened
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.model.shares import Shares
from streamlog.partitions.leader_calls import unavailable
from streamlog.v1.record_pb2 import Record

SUBSCRIPTIONS_MAX: Final = 200_000
SESSION_SUBSCRIPTIONS_MAX: Final = 10_000
SHARED_MAX: Final = 1_000
"""The most members of a shared subscription, and the most shared subscriptions of a session."""
_TIME_MS_MAX: Final = 1 << 62


class Limits(NamedTuple):
    """The current settings for mailboxes: their size, whether full ones refuse, and use of the disk."""

    size_bytes: int
    refuses: bool
    has_disk: bool


class Surroundings(mailboxes.Surroundings, Protocol):
    """The services that a node provides to its hubs."""

    @property
    def topology(self) -> Topology: ...

    def limits(self) -> Limits: ...

    def check_disk(self, hub: int) -> None:
        """Raise HUB_FULL if the disks of a hub's replicas are too full to store a message."""

    def check_sender(self, session: Session, key: str) -> None:
        """Raise PERMISSION_DENIED unless the session's user may still publish to a routing key."""

    def check_destination(self, to: Binding) -> None:
        """Raise StreamlogError if a binding leads to a topic in which it may not store messages."""

    def refused(self, to: Binding, error: StreamlogError) -> None:
        """Count and log that a destination has refused a message."""


class Subscriptions:
    """A hub's subscriptions, with the mailboxes and the retained messages that serve them."""

    def __init__(self, rows: Rows, audiences: Audiences, node: Surroundings) -> None:
        self._rows, self._node = rows, node
        self.mailboxes = Mailboxes(rows, audiences, node)
        self.retained, self.shares = RetainedMessages(rows), Shares(SUBSCRIPTIONS_MAX)
        self.by_route: dict[Route, dict[Subscription | Group, None]] = {}
        self.groups: SortedDict[tuple[str, str, str], Group] = SortedDict()
        """The shared subscriptions, by their virtual host, pattern and name."""
        self.watches = Watches(rows)
        self.routes = Routes(rows.hub, ChainMap[Route, Any](self.by_route, self.watches.by_route))

    def index(self, row: Subscription | Group) -> None:
        """Add a saved subscription or shared subscription to the in-memory indexes."""
        if isinstance(row, Group):
            self.groups[row.vhost, row.pattern, row.name] = row
            self.by_route.setdefault((row.vhost, row.pattern), {})[row] = None
            return
        session = row.session
        session.subscriptions[row.pattern, row.group] = row
        self.shares.take(session.user)
        if row.group:
            group = self.groups[session.vhost, row.pattern, row.group]
            group.members[row], session.groups[group] = None, row
        else:
            self.by_route.setdefault((session.vhost, row.pattern), {})[row] = None

    def add(self, new: Subscription, retain_handling: int, page: RetainedPage | None) -> Work[bool]:
        """Add a subscription, or replace its options. Raises StreamlogError before any change.

        Return False if the caller must first fetch a page of retained messages, or another page.
        """
        session = new.session
        if not (known := session.subscriptions.get((new.pattern, new.group))):
            self._check_new(new)
        retained: Iterable[Retained | None] = ()
        if not new.group and (retain_handling == 0 or (retain_handling == 1 and not known)):
            if self._rows.hub == CENTRAL:
                retained = self.retained.matching(session.vhost, new.pattern)
            elif page is None:
                self.watches.begin(session, new.pattern)
                return False
            else:
                retained, new.since = (
                    self.watches.current(session, new.pattern, page),
                    page.position,
                )
        if is_complete := not (page and page.after):
            self._store(new, known)
            self.watches.end(session, new.pattern)
        yield from (
            self.mailboxes.serve(session) if new.group else self._send_retained(new, retained)
        )
        return is_complete

    def _store(self, new: Subscription, known: Subscription | None) -> None:
        session = new.session
        if known:
            known.qos, known.no_local, known.identifier = new.qos, new.no_local, new.identifier
            known.retain_as_published = new.retain_as_published
            self._rows.save(known)
            return
        if new.group and (session.vhost, new.pattern, new.group) not in self.groups:
            group = Group(session.vhost, session.user, name=new.group, pattern=new.pattern)
            self._rows.save(group)
            self.index(group)
        self._rows.save(new)
        self.index(new)

    def _check_new(self, new: Subscription) -> None:
        session = new.session
        if len(session.subscriptions) >= SESSION_SUBSCRIPTIONS_MAX:
            why = f"a session can have at most {SESSION_SUBSCRIPTIONS_MAX:,} subscriptions"
            raise StreamlogError(Reason.HUB_FULL, why)
        group = self.groups.get((session.vhost, new.pattern, new.group))
        if (
            new.group
            and max(len(session.groups), len(group.members if group else ())) >= SHARED_MAX
        ):
            why = f"a shared subscription can have {SHARED_MAX:,} members, and a session can join as many"
            raise StreamlogError(Reason.HUB_FULL, why)
        if not self.shares.fits(session.user):
            why = f"the session's partition has reached its limit of {self.shares.limit:,} subscriptions"
            raise StreamlogError(Reason.HUB_FULL, why + self.shares.explain(session.user))
        if not self._node.may_take(new):
            raise unavailable("the nodes do not agree on the user's permissions yet")
        self.routes.require((session.vhost, new.pattern), session.user)

    def _send_retained(self, to: Subscription, found: Iterable[Retained | None]) -> Work[None]:
        for each in found:
            if (
                not each
                or _hides(to.pattern, each.key)
                or 0 < each.message.expires_at_ms < self._rows.now_ms
            ):
                yield
            else:
                copy = Copy(to.session, each.message, min(each.qos, to.qos), True, to.identifiers)
                yield from self.mailboxes.put(copy)

    def delete(self, row: Subscription) -> Work[None]:
        """Delete a subscription.

        A shared subscription ends with its last member, and loses its messages.
        """
        session, route = row.session, (row.session.vhost, row.pattern)
        del session.subscriptions[row.pattern, row.group]
        self.shares.give(session.user)
        self._rows.delete(row)
        yield
        if group := self.groups.get((*route, row.group)):
            del group.members[row], session.groups[group]
            if group.members:
                return
            yield from self.mailboxes.empty(group)
            self._rows.delete(self.groups.pop((*route, row.group)))
        del self.by_route[route][group or row]
        if not self.by_route[route]:
            del self.by_route[route]
            self.routes.review([route], self._rows.now_ms)

    def publish(
        self,
        vhost: str,
        user: str,
        data: bytes,
        if_full: Literal["refuse", "keep", "drop"] = "refuse",
        *,
        is_repeated: bool = False,
        position: int = 0,
    ) -> Work[int]:
        """Give a serialized record to its subscribers, and return its QoS. Raises HUB_FULL.

        A repeated message is not sent with QoS 0, because that must never arrive twice. `if_full`
        applies where the operator has chosen that full mailboxes refuse messages.
        """
        (envelope, body), message = opened(data), Message(data, position=position)
        key, properties = envelope.routing_key, envelope.properties
        qos, retain = int(properties.get("qos", 1)), bool(properties.get("retain"))
        if (
            "expiration" in properties
            and (ttl_ms := expiration_ms(Record.FromString(data))) is not None
        ):
            if ttl_ms < 0:
                return qos
            message.expires_at_ms = min(self._rows.now_ms + ttl_ms, _TIME_MS_MAX)
        copies = yield from self._copies_of(vhost, user, envelope, message)
        if qos and if_full == "refuse":
            self.mailboxes.check_room(copies)
        if retain:
            new = Retained(vhost, key, user, message, qos) if body else None
            self._retain(vhost, key, position, new)
        for copy in copies:
            if copy.qos or not is_repeated:
                yield from self.mailboxes.put(copy, is_checked=if_full != "drop")
        return qos

    def _retain(self, vhost: str, key: str, position: int, new: Retained | None) -> None:
        if self._rows.hub != CENTRAL:
            if self.watches.by_route:
                routes = [(vhost, each.key) for each in self.routes_of(vhost, key)]
                self.watches.note(routes, key, position, new)
        elif new:
            self.retained.put(new)
        elif old := self.retained.get(vhost, key):
            self.retained.delete(old)

    def check_room(self, vhost: str, user: str, data: bytes) -> Work[None]:
        """Raise HUB_FULL if a full subscriber would refuse a serialized record."""
        copies = yield from self._copies_of(vhost, user, opened(data)[0], Message(data))
        self.mailboxes.check_room(copies)

    def _copies_of(
        self, vhost: str, user: str, envelope: Envelope, message: Message
    ) -> Work[list[Copy]]:
        """Return a new copy of a message for each of its subscribers."""
        key, properties = envelope.routing_key, envelope.properties
        qos, retain = int(properties.get("qos", 1)), bool(properties.get("retain"))
        copies: dict[Session | Group, Copy] = {}
        for each in self._matching(vhost, key):
            yield
            if isinstance(each, Group):
                copies[each] = Copy(each, message, qos, retain)
                continue
            to = each.session
            is_own = each.no_local and (to.user, to.client_id) == (
                user,
                properties.get("client_id"),
            )
            if not (is_own or 0 < message.position <= each.since) and self._node.may_take(each):
                # Overlapping subscriptions get one copy, with the highest of their QoS.
                copy = copies.setdefault(to, Copy(to, message, 0, False))
                copy.qos = max(copy.qos, min(qos, each.qos))
                copy.retain |= retain and each.retain_as_published
                copy.identifiers += each.identifiers
        return list(copies.values())

    def _matching(self, vhost: str, key: str) -> list[Subscription | Group]:
        return [
            each
            for route in self.routes_of(vhost, key)
            if hub_of(route) == self._rows.hub
            for each in self.by_route.get((vhost, route.key), ())
        ]

    def routes_of(self, vhost: str, key: str) -> list[Binding]:
        """Return the routes of all hubs that match a routing key."""
        matcher = self._node.topology.matchers.get((vhost, TOPIC_EXCHANGE))
        found = matcher.match(key, {}) if matcher else ()
        return [each for each in found if each.kind == SUBSCRIBERS and not _hides(each.key, key)]


def _hides(pattern: str, key: str) -> bool:
    """Return whether the key begins with `$` and the pattern does not, so that MQTT forbids a match."""
    return key.startswith("$") and not pattern.startswith("$")
