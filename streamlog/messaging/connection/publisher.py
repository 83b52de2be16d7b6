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

from streamlog.messaging.catalog.router import CC_KEYS_MAX, DELAY, route_message
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.mqtt.outbox import PublishOutbox
from streamlog.messaging.guard import check_destination
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.transport.destinations import destination_key
from streamlog.messaging.transport.writers import BATCH_BYTES, BATCH_RECORDS, AtomicBatch, Refusals
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import check_expiration
from streamlog.model.messaging.entries import HUB_KINDS, RETAINED, CatalogBinding
from streamlog.model.messaging.envelope import ALREADY_EXPIRED, Envelope

ROUTED_COPIES_PER_YIELD: Final = 100
"""How many copies of an atomic batch's messages are routed before yielding to the event loop.

A message has one copy for each destination. The limit is approximate.
"""
RECORD_OVERHEAD_BYTES: Final = 60
"""About how much larger a live message would be as a record, which is what quotas count."""
CACHED_ENVELOPE_BYTES_MAX: Final = 1 << 10
"""The largest envelope that stays cached beyond one turn of the event loop, as no budget counts it."""


@dataclass(slots=True)
class _PublishBatch:
    """Consecutive messages with the same destinations, which are sent and confirmed together."""

    first_number: int
    destinations: list[CatalogBinding]
    records: list[bytes] = field(default_factory=list)
    size_bytes: int = 0
    unanswered: int = 1
    """How many destinations have not yet confirmed or refused the batch.

    The count is one higher until the batch has been sent to all of them, so that it cannot reach zero
    too early.
    """
    refusals: dict[int, StreamlogError] = field(default_factory=dict)


class ChannelPublisher:
    """Routes and sends the messages that one channel publishes, and reports when they are stored.

    Messages are numbered from 1. The callback `confirm` gets each number once, in any order.
    """

    def __init__(
        self,
        session: VirtualHostOperations,
        flow: FlowControl,
        confirm: Callable[[range, StreamlogError | None], None],
    ) -> None:
        self._session = session
        self._core = session.core
        self.confirm = confirm
        self._flow = flow
        self._loop = asyncio.get_running_loop()
        self.published_count = self.unstored_batch_count = self._last_body_bytes = 0
        self.outbox: PublishOutbox | None = None
        """The outbox for messages to MQTT subscribers, if the publisher is itself an MQTT connection."""
        self.reply_queue = ""
        """The channel's address for direct replies, while it consumes them."""
        self._open_batch: _PublishBatch | None = None
        self._last_envelope: Envelope | None = None
        """The previous message's envelope. Its routing is reused while `_routing_inputs` stays the same."""
        self._routing_inputs: object = None
        self._prepared_envelope = Envelope()
        self._last_destinations = list[CatalogBinding]()

    def publish(self, message: Envelope, body: bytes) -> bool:
        """Send a message, and return whether it has a destination. Raises StreamlogError.

        `FlowControl.may_publish` must have been true since the message arrived. The message is confirmed
        only after this call has returned, even if it has no destination.
        """
        destinations = self.destinations_of(message)
        batch = self._open_batch
        if (
            batch is None
            or batch.destinations != destinations
            or batch.size_bytes >= BATCH_BYTES
            or len(batch.records) >= BATCH_RECORDS
        ):
            if batch is None:
                self._loop.call_soon(self.send_now)
            else:
                self._send_batch(batch)
            batch = self._open_batch = _PublishBatch(self.published_count + 1, destinations)
            self.unstored_batch_count += 1
        batch.records.append(record := self._prepared_envelope.serialize_record(body))
        batch.size_bytes += len(record)
        self._last_body_bytes = len(body)
        self.published_count += 1
        return bool(destinations)

    def try_deliver_live(self, message: Envelope, body: bytes, size_bytes: int) -> bool:
        """Give a message to its subscribers at once, if they are all Redis or NATS subscribers on this node.

        Return whether any of them has taken it. Otherwise nothing has happened, and the caller must
        `publish` the message. The message is not confirmed, because it is never stored. It must have
        no expiry, delay or retain flag, and `size_bytes` is its size on the wire. Raises StreamlogError.
        """
        core = self._core
        topology = core.mirror.topology
        vhost = self._session.vhost
        if (
            self.unstored_batch_count
            or message.exchange != names.TOPIC_EXCHANGE
            or (message.headers and not message.headers.keys().isdisjoint(("CC", "BCC")))
            or not (routes := topology.live_routes(vhost, message.routing_key))
            or (
                (matcher := topology.matchers.get((vhost, names.TOPIC_EXCHANGE))) is not None
                and matcher.match(message.routing_key, {})
            )
        ):
            return False
        guard = self._session.guard
        size_bytes += RECORD_OVERHEAD_BYTES
        if guard.user:
            guard.check_key("send to", message.routing_key)
        if not core.relay.try_offer(routes, DecodedMessage(message, body, size_bytes, core.clock)):
            return False
        core.destinations.counters["published"] += 1
        if guard.user:
            guard.charge_quota(QuotaKind.PRODUCE, size_bytes)
        return True

    def destinations_of(self, message: Envelope) -> list[CatalogBinding]:
        """Check and route the next message to publish, and return its destinations. Raises StreamlogError.

        The result is cached for further messages with the same envelope, so the caller must not change it.
        """
        routing_inputs = (
            self._core.mirror.version,
            self._core.view.policy.identity_for_caches,
            self.reply_queue,
        )
        if message is not self._last_envelope or routing_inputs != self._routing_inputs:
            self._last_destinations, self._prepared_envelope = (
                self.authorize_and_route(message),
                self.prepare_envelope(message),
            )
            self._last_envelope = message
            self._routing_inputs = routing_inputs
        return self._last_destinations

    async def publish_repeated(self, message: Envelope, body: bytes) -> bool:
        """Publish a message that a client is sending again because a destination refused it before.

        The destinations that have lately refused messages are tried first. If one refuses again, its
        error is raised, so that the other destinations do not get another duplicate. Return whether the
        message has a destination.
        """
        destinations = self._core.destinations
        guard = self._session.guard
        routes = self.authorize_and_route(message)
        refusing_routes = [
            route for route in routes if destination_key(route) in destinations.last_refusal_ms
        ]
        if not refusing_routes or (len(routes) == 1 and routes[0].kind != RETAINED):
            return self.publish(message, body)
        self.send_now()
        records = [self.prepare_envelope(message).serialize_record(body)]
        guard.charge_quota(QuotaKind.PRODUCE, len(records[0]))
        for route in sorted(
            refusing_routes, key=lambda route: -destinations.last_refusal_ms[destination_key(route)]
        ):
            check_destination(self._core.view, route)
            outbox = self.outbox if route.kind in HUB_KINDS else None
            pending_store = (
                outbox.store_repeated(route, records)
                if outbox
                else destinations.store(route, records, guard.user)
            )
            if refusals := await pending_store:
                raise refusals[0]
        self.published_count = self.published_count + 1
        self.unstored_batch_count = self.unstored_batch_count + 1
        self._open_batch = _PublishBatch(
            self.published_count,
            [route for route in routes if route not in refusing_routes],
            records,
        )
        self._loop.call_soon(self.send_now)
        return True

    async def publish_atomically(self, messages: Sequence[tuple[Envelope, bytes]]) -> None:
        """Publish a batch so that each queue stores either all of the messages routed to it, or none.

        The whole batch is confirmed under one number. The caller limits the size of the batch. If this
        raises StreamlogError, nothing was sent.
        """
        batches_by_destination = dict[CatalogBinding, AtomicBatch]()
        size_bytes = 0
        unroutable_count = 0
        for routed_count, (message, body) in enumerate(messages, 1):
            routes = self.authorize_and_route(message)
            record = self.prepare_envelope(message).serialize_record(body)
            size_bytes += len(record)
            if not routes:
                unroutable_count += 1
            for route in routes:
                check_destination(self._core.view, route)
                batches_by_destination.setdefault(route.destination_only(), AtomicBatch()).append(
                    record
                )
            if not routed_count % max(
                1, ROUTED_COPIES_PER_YIELD // (1 + len(batches_by_destination))
            ):
                await asyncio.sleep(0)
        self.send_now()
        destinations = self._core.destinations
        guard = self._session.guard
        destinations.counters.update(published=len(messages), unroutable=unroutable_count)
        guard.charge_quota(QuotaKind.PRODUCE, size_bytes)
        self.published_count = self.published_count + 1
        self.unstored_batch_count = self.unstored_batch_count + 1
        batch = _PublishBatch(
            self.published_count, [], [b""], unanswered=len(batches_by_destination) + 1
        )

        def done(refusals: Refusals) -> None:
            self._on_stored(batch, refusals and {0: refusals[min(refusals)]})
            destinations.changes.notify_soon()

        for route, destination_batch in batches_by_destination.items():
            batch.size_bytes += destinations.put(route, destination_batch, guard.user, done)
        self._flow.add_unstored_bytes(batch.size_bytes)
        self._loop.call_soon(done, dict[int, StreamlogError]())

    async def wait_until_stored(self) -> None:
        """Wait until all messages so far are confirmed or refused."""
        await self._core.destinations.changes.wait_until(lambda: not self.unstored_batch_count)

    def check(self, message: Envelope) -> None:
        """Raise the StreamlogError that `publish` would raise, without sending anything."""
        self.authorize_and_route(message)
        self.prepare_envelope(message)

    def authorize_and_route(self, envelope: Envelope) -> list[CatalogBinding]:
        """Return a message's destinations. Raises StreamlogError unless the client may publish it."""
        topology = self._core.mirror.topology
        vhost = self._session.vhost
        guard = self._session.guard
        if envelope.exchange:
            guard.check_message(topology, envelope)
            if topology.require_exchange(vhost, envelope.exchange).internal:
                error_message = (
                    f"cannot publish to internal exchange {envelope.exchange!r} in vhost {vhost!r}"
                )
                raise StreamlogError(Reason.RESOURCE_RESERVED, error_message)
        else:
            names.check_not_native(envelope.routing_key)
        destinations = route_message(topology, vhost, envelope, envelope.exchange)
        for destination in destinations:
            # An address for direct replies is a secret, and whoever knows it may use it.
            if (
                guard.user
                and not destination.source
                and not names.node_of_reply_queue(destination.destination)
            ):
                guard.check("send to", destination.kind, destination.destination)
        if envelope.properties.get("delay_ms") and (destinations or envelope.exchange):
            return [CatalogBinding(vhost, "", DELAY, names.delay_queue_name(guard.user))]
        return destinations

    def prepare_envelope(self, envelope: Envelope) -> Envelope:
        """Validate an envelope, and return the form in which consumers get it."""
        properties = envelope.properties
        headers = envelope.headers or {}
        if (ttl := properties.get("expiration", ALREADY_EXPIRED)) != ALREADY_EXPIRED:
            check_expiration(ttl)
        for header_name in ("CC", "BCC") if headers else ():
            if (
                not isinstance(routing_keys := headers.get(header_name, []), list)
                or len(routing_keys) > CC_KEYS_MAX
            ):
                error_message = (
                    f"invalid message: {header_name} must be an array of at most {CC_KEYS_MAX} keys"
                )
                raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        if "BCC" in headers:
            envelope = replace(
                envelope,
                headers={
                    header_name: value
                    for header_name, value in headers.items()
                    if header_name != "BCC"
                },
            )
        if properties.get("reply_to") != names.DIRECT_REPLY_TO:
            return envelope
        if not self.reply_queue:
            error_message = (
                f"fast reply consumer does not exist: first consume from {names.DIRECT_REPLY_TO}"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        return replace(envelope, properties={**properties, "reply_to": self.reply_queue})

    def send_now(self) -> None:
        """Send the buffered messages now, instead of at the end of the event loop's turn."""
        batch = self._open_batch
        self._open_batch = None
        if batch is None:
            return
        if (
            len(batch.records[-1]) - self._last_body_bytes > CACHED_ENVELOPE_BYTES_MAX
            or len(self._last_destinations) > ROUTED_COPIES_PER_YIELD
            or self._last_envelope
            is not self._prepared_envelope  # The record lacks the header BCC.
        ):
            self._last_envelope, self._prepared_envelope, self._last_destinations = (
                None,
                Envelope(),
                [],
            )
        self._send_batch(batch)

    def _send_batch(self, batch: _PublishBatch) -> None:
        destinations = self._core.destinations
        guard = self._session.guard
        record_count = len(batch.records)
        destinations.counters["published"] += record_count
        destinations.counters["unroutable"] += 0 if batch.destinations else record_count
        guard.charge_quota(QuotaKind.PRODUCE, batch.size_bytes)
        batch.size_bytes, on_stored, hub_destinations = 0, partial(self._on_stored, batch), []
        for destination in batch.destinations:
            if self.outbox and destination.kind in HUB_KINDS:
                hub_destinations.append(destination)
                continue
            try:
                check_destination(self._core.view, destination)
            except StreamlogError as error:
                batch.refusals = dict.fromkeys(range(record_count), error)
                destinations.report_refusal(destination, record_count, error)
            else:
                batch.unanswered += 1
                batch.size_bytes += destinations.put(
                    destination, batch.records, guard.user, on_stored
                )
        if self.outbox and hub_destinations:
            batch.unanswered += 1
            self.outbox.put(hub_destinations, batch.records, on_stored)
        self._flow.add_unstored_bytes(batch.size_bytes)
        on_stored({})
        if not batch.unanswered:
            destinations.changes.notify()

    def _on_stored(self, batch: _PublishBatch, refusals: Refusals) -> None:
        batch.refusals |= refusals
        batch.unanswered -= 1
        if batch.unanswered:
            return
        self.unstored_batch_count -= 1
        self._flow.add_unstored_bytes(-batch.size_bytes)
        first_publish_number = batch.first_number
        for error, indexes in groupby(range(len(batch.records)), batch.refusals.get):
            publish_numbers = range(
                first_publish_number,
                first_publish_number := first_publish_number + len(list(indexes)),
            )
            self.confirm(publish_numbers, error)
