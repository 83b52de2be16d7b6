"""Routes the messages of one channel, and reports when they are stored.

Consecutive messages with the same destinations form a *publish batch*, which is sent and confirmed as
one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby
from typing import Final

from streamlog.messaging.catalog.router import COPIES_MAX, DELAY, route
from streamlog.messaging.definitions import Definitions
from streamlog.messaging.destinations import place_of
from streamlog.messaging.flow import Flow
from streamlog.messaging.guard import check_destination
from streamlog.messaging.hub.outbox import Outbox
from streamlog.messaging.outlets import BATCH_BYTES, BATCH_RECORDS, Refusals, Whole
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import check_expiration
from streamlog.model.messaging.entries import HUB_KINDS, RETAINED, Binding
from streamlog.model.messaging.envelope import EXPIRED, Envelope

ROUTING_STEP: Final = 100
"""About this many copies of a batch's messages are routed in one turn of the event loop."""
KEPT_BYTES_MAX: Final = 1 << 10
"""The largest envelope that stays cached beyond one turn of the event loop, as no budget counts it."""


@dataclass(slots=True)
class _Parcel:
    """Consecutive messages with the same destinations, which are sent and confirmed together."""

    first: int
    destinations: list[Binding]
    records: list[bytes] = field(default_factory=list)
    size_bytes: int = 0
    waiting: int = 1
    """The number of destinations that have not answered, plus one until all were asked."""
    refusals: dict[int, StreamlogError] = field(default_factory=dict)


class Publisher:
    """Routes and sends one channel's messages, which it numbers from 1.

    Each number is passed to `confirm` once, in any order.
    """

    def __init__(
        self,
        session: Definitions,
        flow: Flow,
        confirm: Callable[[range, StreamlogError | None], None],
    ) -> None:
        self._session, self._core, self.confirm = session, session.core, confirm
        self._flow, self._loop = flow, asyncio.get_running_loop()
        self.published = self._unstored = self._body_bytes = 0
        self.outbox: Outbox | None = None
        """The outbox for messages to MQTT subscribers, if the publisher is itself an MQTT connection."""
        self.reply_queue = ""
        """The channel's address for direct replies, while it consumes them."""
        self._parcel: _Parcel | None = None
        self._last: Envelope | None = None
        """The previous message's envelope. Its routing is reused while `_grounds` stays the same."""
        self._grounds: object = None
        self._stored_as, self._destinations = Envelope(), list[Binding]()

    def publish(self, message: Envelope, body: bytes) -> bool:
        """Send a message, and return whether it has a destination. Raises StreamlogError.

        `Flow.may_publish` must have been true since the message arrived. The message is confirmed
        only after this call has returned, even if it has no destination.
        """
        grounds = self._core.mirror.version, self._core.view.policy.edition, self.reply_queue
        if message is not self._last or grounds != self._grounds:
            self._destinations, self._stored_as = (
                self.destinations_of(message),
                self.prepared(message),
            )
            self._last, self._grounds = message, grounds
        parcel = self._parcel
        if (
            parcel is None
            or parcel.destinations != self._destinations
            or parcel.size_bytes >= BATCH_BYTES
            or len(parcel.records) >= BATCH_RECORDS
        ):
            if parcel is None:
                self._loop.call_soon(self.send_now)
            else:
                self._send(parcel)
            parcel = self._parcel = _Parcel(self.published + 1, self._destinations)
            self._unstored += 1
        parcel.records.append(data := self._stored_as.record(body))
        parcel.size_bytes += len(data)
        self._body_bytes = len(body)
        self.published += 1
        return bool(self._destinations)

    async def publish_again(self, message: Envelope, body: bytes) -> bool:
        """Publish a message that its client repeats until no destination refuses it.

        The destinations that have lately refused messages are tried first. If one refuses again, its
        error is raised, so that the others do not get another duplicate.
        """
        destinations, guard = self._core.destinations, self._session.guard
        routes = self.destinations_of(message)
        first = [to for to in routes if place_of(to) in destinations.refusing]
        if not first or (len(routes) == 1 and routes[0].kind != RETAINED):
            return self.publish(message, body)
        self.send_now()
        records = [self.prepared(message).record(body)]
        guard.charge(Usage.PRODUCE, len(records[0]))
        for to in sorted(first, key=lambda each: -destinations.refusing[place_of(each)]):
            check_destination(self._core.view, to)
            outbox = self.outbox if to.kind in HUB_KINDS else None
            storing = (
                outbox.store(to, records) if outbox else destinations.store(to, records, guard.user)
            )
            if refusals := await storing:
                raise refusals[0]
        self.published, self._unstored = self.published + 1, self._unstored + 1
        self._parcel = _Parcel(self.published, [to for to in routes if to not in first], records)
        self._loop.call_soon(self.send_now)
        return True

    async def publish_together(self, messages: Sequence[tuple[Envelope, bytes]]) -> None:
        """Publish a batch under one number. Each queue stores all of its share, or none of it.

        The caller limits the size of the batch. If this raises StreamlogError, nothing was sent.
        """
        shares, size_bytes, unroutable = dict[Binding, Whole](), 0, 0
        for count, (message, body) in enumerate(messages, 1):
            routes, data = self.destinations_of(message), self.prepared(message).record(body)
            size_bytes += len(data)
            if not routes:
                unroutable += 1
            for to in routes:
                check_destination(self._core.view, to)
                shares.setdefault(to.destination_only(), Whole()).append(data)
            if not count % max(1, ROUTING_STEP // (1 + len(shares))):
                await asyncio.sleep(0)
        self.send_now()
        destinations, guard = self._core.destinations, self._session.guard
        destinations.counters.update(published=len(messages), unroutable=unroutable)
        guard.charge(Usage.PRODUCE, size_bytes)
        self.published, self._unstored = self.published + 1, self._unstored + 1
        parcel = _Parcel(self.published, [], [b""], waiting=len(shares) + 1)

        def done(refusals: Refusals) -> None:
            self._stored(parcel, refusals and {0: refusals[min(refusals)]})
            destinations.changes.notify_soon()

        for to, share in shares.items():
            parcel.size_bytes += destinations.put(to, share, guard.user, done)
        self._flow.count_unstored(parcel.size_bytes)
        self._loop.call_soon(done, dict[int, StreamlogError]())

    async def until_stored(self) -> None:
        """Wait until all messages so far are confirmed or refused."""
        await self._core.destinations.changes.until(lambda: not self._unstored)

    def check(self, message: Envelope) -> None:
        """Raise the StreamlogError that `publish` would raise, without sending anything."""
        self.destinations_of(message)
        self.prepared(message)

    def destinations_of(self, message: Envelope) -> list[Binding]:
        """Route a message. Raises StreamlogError unless the client may publish it."""
        topology, vhost, guard = (
            self._core.mirror.topology,
            self._session.vhost,
            self._session.guard,
        )
        if message.exchange:
            guard.check_message(topology, message)
            if topology.require_exchange(vhost, message.exchange).internal:
                why = f"cannot publish to internal exchange {message.exchange!r} in vhost {vhost!r}"
                raise StreamlogError(Reason.RESOURCE_RESERVED, why)
        else:
            names.check_not_native(message.routing_key)
        destinations = route(topology, vhost, message, message.exchange)
        for to in destinations:
            # An address for direct replies is a secret, and whoever knows it may use it.
            if guard.user and not to.source and not names.node_of_reply_queue(to.destination):
                guard.check("send to", to.kind, to.destination)
        if message.properties.get("delay_ms") and (destinations or message.exchange):
            return [Binding(vhost, "", DELAY, names.delay_queue_name(guard.user))]
        return destinations

    def prepared(self, message: Envelope) -> Envelope:
        """Validate an envelope, and return the form in which consumers get it."""
        properties, headers = message.properties, message.headers or {}
        if (ttl := properties.get("expiration", EXPIRED)) != EXPIRED:
            check_expiration(ttl)
        for name in ("CC", "BCC") if headers else ():
            if not isinstance(keys := headers.get(name, []), list) or len(keys) > COPIES_MAX:
                why = f"invalid message: {name} must be an array of at most {COPIES_MAX} keys"
                raise StreamlogError(Reason.INVALID_REQUEST, why)
        if "BCC" in headers:
            message = replace(message, headers={k: v for k, v in headers.items() if k != "BCC"})
        if properties.get("reply_to") != names.REPLY_TO:
            return message
        if not self.reply_queue:
            why = f"fast reply consumer does not exist: first consume from {names.REPLY_TO}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        return replace(message, properties={**properties, "reply_to": self.reply_queue})

    def send_now(self) -> None:
        """Send the messages so far, which otherwise happens at the end of the event loop's turn."""
        parcel, self._parcel = self._parcel, None
        if parcel is None:
            return
        if (
            len(parcel.records[-1]) - self._body_bytes > KEPT_BYTES_MAX
            or len(self._destinations) > ROUTING_STEP
            or self._last is not self._stored_as  # The record lacks the header BCC.
        ):
            self._last, self._stored_as, self._destinations = None, Envelope(), []
        self._send(parcel)

    def _send(self, parcel: _Parcel) -> None:
        destinations, guard, count = (
            self._core.destinations,
            self._session.guard,
            len(parcel.records),
        )
        destinations.counters["published"] += count
        destinations.counters["unroutable"] += 0 if parcel.destinations else count
        guard.charge(Usage.PRODUCE, parcel.size_bytes)
        parcel.size_bytes, done, hubs = 0, partial(self._stored, parcel), []
        for to in parcel.destinations:
            if self.outbox and to.kind in HUB_KINDS:
                hubs.append(to)
                continue
            try:
                check_destination(self._core.view, to)
            except StreamlogError as error:
                parcel.refusals = dict.fromkeys(range(count), error)
                destinations.refused(to, count, error)
            else:
                parcel.waiting += 1
                parcel.size_bytes += destinations.put(to, parcel.records, guard.user, done)
        if self.outbox and hubs:
            parcel.waiting += 1
            self.outbox.put(hubs, parcel.records, done)
        self._flow.count_unstored(parcel.size_bytes)
        done({})
        if not parcel.waiting:
            destinations.changes.notify()

    def _stored(self, parcel: _Parcel, refusals: Refusals) -> None:
        parcel.refusals |= refusals
        parcel.waiting -= 1
        if parcel.waiting:
            return
        self._unstored -= 1
        self._flow.count_unstored(-parcel.size_bytes)
        first = parcel.first
        for error, indexes in groupby(range(len(parcel.records)), parcel.refusals.get):
            numbers = range(first, first := first + len(list(indexes)))
            self.confirm(numbers, error)
