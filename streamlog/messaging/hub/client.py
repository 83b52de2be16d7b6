"""Gives a protocol adapter the operations on one MQTT connection's session, which a hub keeps.

QoS has MQTT's meaning: 0 is at most once, 1 is at least once, and 2 is exactly once. A callback is
called when its step is committed, and never after the client has left.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol, TypeVar

from streamlog.messaging.definitions import Definitions
from streamlog.messaging.flow import Flow
from streamlog.messaging.hub.attachment import Attachment
from streamlog.messaging.hub.directory import CENTRAL
from streamlog.messaging.hub.inbox import Delivery, Inbox
from streamlog.messaging.hub.outbox import Accepted, Outbox
from streamlog.messaging.hub.uplink import Message, Uplink
from streamlog.messaging.publisher import Publisher
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import SessionRow
from streamlog.messaging.waiting import is_temporary, retrying
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.serving.error_mapping import from_proto

WILL_BYTES_MAX: Final = 256 << 10
LEAVE_S: Final = 5.0
FILTERS_AT_ONCE: Final = 100
_RECEIVING, _RELEASED = 3, 4
"""The later stages of a QoS 2 delivery. The first stage of any delivery is its QoS."""

T = TypeVar("T")


class Will(NamedTuple):
    """An MQTT will. It is published if the connection is lost and the client stays away for the delay."""

    envelope: Envelope
    body: bytes
    delay_s: int = 0


class Terms(NamedTuple):
    """The options of an MQTT CONNECT. rows.proto explains the fields."""

    clean_start: bool = True
    expiry_s: int = 0
    receive_max: int = 100
    will: Will | None = None


class Filter(NamedTuple):
    """An MQTT subscription that a client asks for. Only the last word of its pattern may be `#`."""

    pattern: str
    group: str = ""
    qos: int = 0
    no_local: bool = False
    retain_as_published: bool = False
    retain_handling: int = 0
    identifier: int = 0


class ClientListener(Protocol):
    """The callbacks of an MQTT connection's adapter. They must not block or raise."""

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Handle the outcome of published messages: all destinations stored them, or one refused them."""

    def ready(self) -> None:
        """Handle new deliveries: call `Client.take` until it returns None or the output is full."""

    def ending(self) -> None:
        """Handle the end of the connection: call `Client.leave` if the client has sent DISCONNECT.

        Otherwise its will is published.
        """


class Client:
    """One MQTT connection's access to its session at a hub. Its methods raise StreamlogError."""

    def __init__(
        self,
        session: Definitions,
        flow: Flow,
        listener: ClientListener,
        on_end: Callable[[StreamlogError], None],
    ) -> None:
        self._guard, self._vhost, self._core = session.guard, session.vhost, session.core
        self._flow, self._to = flow, Attachment(self._core, flow, self._guard.user)
        self._listener: ClientListener | None = listener
        self._on_end, self._inbox = on_end, Inbox(self._core.uplinks)
        self.publisher = Publisher(session, flow, listener.confirmed)
        self._outbox = self.publisher.outbox = Outbox(self._core, self._to)
        self.is_resumed, self._has_will, self._receive_max = False, False, 0
        self.in_flight: dict[int, int] = {}
        """The stage of each delivery that the adapter has taken, by its packet id."""

    async def connect(self, client_id: str, terms: Terms) -> None:
        """Take over the session of a client id. Call `leave` even if this fails."""
        check_name("client id", client_id)
        guard, unstored = self._guard, self._core.destinations.unstored
        row = SessionRow(vhost=self._vhost, user=guard.user, client_id=client_id, roles=guard.roles)
        row.expiry_s, row.receive_max = terms.expiry_s, terms.receive_max
        if will := terms.will:
            if will.envelope.exchange != TOPIC_EXCHANGE:
                raise StreamlogError(Reason.INVALID_REQUEST, "a will cannot be sent to a queue")
            self.publisher.destinations_of(will.envelope)
            row.will, row.will_delay_s = will.envelope.record(will.body), will.delay_s
            if (size := len(row.will)) > WILL_BYTES_MAX:
                why = f"the will has {size:,} bytes, and the limit is {WILL_BYTES_MAX:,}"
                raise StreamlogError(Reason.BATCH_TOO_LARGE, why)
            guard.charge(Usage.PRODUCE, size)
        await guard.wait(Usage.CALL, 1)
        await self._core.destinations.changes.until(lambda: unstored.fits(guard.user))
        self._has_will, self._receive_max = bool(will), terms.receive_max
        self.is_resumed = await self._to.connect(self, row, clean_start=terms.clean_start)

    def leave(self, *, send_will: bool = False, expiry_s: int | None = None) -> None:
        """Disconnect from the session after all earlier operations. Only the first call counts."""
        self._listener, self._on_end, self.publisher.confirm = None, _ignore, _ignore
        self.publisher.send_now()
        taken = self._inbox.clear()
        if self._to.detach(expiry_s, taken.central):
            told = {
                "send_will": send_will,
                "expiry_s": expiry_s,
                "last_copy": taken.central if self._to.home.hub == CENTRAL else taken.other,
            }
            leave = partial(self._to.tell, self._to.home, None, leave=told)
            self._outbox.close(leave, has_will=send_will and self._has_will)

    async def until_left(self) -> None:
        """Wait for up to LEAVE_S until `leave` is committed."""
        await self._core.destinations.changes.until(lambda: not self._to.unanswered_bytes, LEAVE_S)

    # Publishing with QoS 2. `publisher` serves QoS 0 and 1.

    def publish_once(self, packet_id: int, envelope: Envelope, body: bytes, done: Accepted) -> bool:
        """Publish with QoS 2 unless the packet id is in use. Return whether there is a destination."""
        self._to.check_present()
        try:
            has_destination = bool(self.publisher.destinations_of(envelope))
        except StreamlogError:
            if self.is_resumed:  # An earlier attempt may hold the id, which the client will reuse.
                self.release(packet_id, _ignore)
            raise
        if packet_id not in self._outbox.accepting:
            self.publisher.send_now()
            self._outbox.put_once(packet_id, record := envelope.record(body))
            self._guard.charge(Usage.PRODUCE, len(record))
            self._core.destinations.counters["published"] += 1
            self._core.destinations.counters["unroutable"] += 0 if has_destination else 1
        _, callbacks = self._outbox.accepting[packet_id]
        callbacks.append(done)
        return has_destination

    def release(self, packet_id: int, done: Callable[[bool], None]) -> None:
        """Handle a PUBREL: free a packet id, and pass `done` whether the id was in use."""
        if packet_id in self._outbox.accepting:  # A repeated Accept must not follow its release.
            _, callbacks = self._outbox.accepting[packet_id]
            callbacks.append(lambda _: self.release(packet_id, done))
        else:
            self._to.tell(self._to.home, lambda result: done(result.existed), release=packet_id)

    # Subscriptions.

    async def subscribe(self, filters: Sequence[Filter]) -> list[StreamlogError | None]:
        """Subscribe to filters, and return each one's error or None.

        The accepted subscriptions are then in effect on every node.
        """

        async def subscribe(wish: Filter) -> StreamlogError | None:
            try:
                check_name("share name", wish.group)
                self._guard.check_pattern(wish.pattern)
                await retrying(partial(self._subscribe, wish))
            except StreamlogError as error:
                if is_temporary(error):  # Clients never repeat a subscription that was refused.
                    self.end(error)
                return error.with_traceback(None)
            return None

        if any(each.group for each in filters):
            try:
                await self._to.invite(self)
            except StreamlogError as error:
                self.end(error)
                return [error] * len(filters)
        return await self._for_each(filters, subscribe)

    async def _subscribe(self, wish: Filter) -> None:
        options, uplinks, to = wish._asdict(), self._core.uplinks, self._uplink_of(wish)
        told = pb.Subscribe(retain_handling=options.pop("retain_handling"), subscription=options)
        request = pb.ReadRetainedRequest(vhost=self._vhost, pattern=wish.pattern)
        result, position = await self._to.ask(to, subscribe=told), 0
        while result.is_early:
            async with to.fetches:
                page = await uplinks[CENTRAL].call("ReadRetained", request, pb.RetainedPage)
                page.position = position = position or page.position
                told.retained.CopyFrom(page)
                result, request.after = await self._to.ask(to, subscribe=told), page.after

    def _uplink_of(self, wish: Filter) -> Uplink:
        return self._to.guest if wish.group and self._to.guest else self._to.home

    async def unsubscribe(self, filters: Sequence[Filter]) -> list[bool]:
        """Unsubscribe, and return whether each subscription existed. Waiting messages still arrive."""
        results = await self._for_each(
            filters,
            lambda each: self._to.ask(
                self._uplink_of(each), unsubscribe={"pattern": each.pattern, "group": each.group}
            ),
        )
        return [each.existed for each in results]

    async def _for_each(
        self, filters: Sequence[Filter], work: Callable[[Filter], Awaitable[T]]
    ) -> list[T]:
        """Run `work` for each filter, several at a time.

        A group has at most one filter with wildcards, because that may match many retained messages.
        """
        results: list[T] = []
        self.publisher.send_now()
        while len(results) < len(filters):
            together: dict[str, Filter] = {}
            for each in filters[len(results) : len(results) + FILTERS_AT_ONCE]:
                if each.pattern in together:
                    break
                together[each.pattern] = each
                if "#" in each.pattern or "*" in each.pattern:
                    break
            await self._guard.wait(Usage.CALL, len(together))
            results += await asyncio.gather(*map(work, together.values()))
        return results

    # Deliveries.

    def take(self) -> Delivery | None:
        """Return the next delivery, or None if the adapter must wait for `ready`."""
        while self._inbox.deliveries and self._flow.may_receive():
            # Each of two hubs sends as many deliveries as the client can have in flight.
            if (
                self._to.guest
                and self._inbox.deliveries[0].qos
                and len(self.in_flight) >= self._receive_max
            ):
                return None
            message, qos, packet_id, *_ = delivery = self._inbox.take()
            if qos:
                self.in_flight[packet_id] = qos if message else _RELEASED
            if message is None:
                return delivery
            try:
                self._guard.check_key("take from", message.envelope.routing_key)
            except StreamlogError:
                self.discard(packet_id)
                continue
            self._guard.charge(Usage.FETCH, message.size_bytes)
            self._core.destinations.counters["delivered"] += 1
            return delivery
        return None

    def expects(self, packet_id: int, qos: int, *, completes: bool) -> bool:
        """Return whether an acknowledgement fits its delivery's QoS and stage.

        Any acknowledgement fits an unknown packet id.
        """
        if (stage := self.in_flight.get(packet_id)) is None:
            return True
        return (stage == 1) == (qos == 1) and not (completes and stage == 2)

    def acknowledge(self, packet_id: int, qos: int) -> None:
        """Complete a delivery after its PUBACK or PUBCOMP. For QoS 2, `received` must come first."""
        if self.in_flight.get(packet_id) == (1 if qos == 1 else _RELEASED):
            self._finish(packet_id, "acknowledged")

    def discard(self, packet_id: int) -> None:
        """Drop a delivery that the client cannot accept."""
        if self.in_flight.get(packet_id) in (1, 2):
            self._finish(packet_id, "rejected")

    def _finish(self, packet_id: int, outcome: str) -> None:
        del self.in_flight[packet_id]
        self._core.destinations.counters[outcome] += 1
        self._to.source_of(packet_id).tell(
            pb.Operation(connection=self._to.number, finish=packet_id)
        )
        if self._to.guest and len(self.in_flight) == self._receive_max - 1:
            asyncio.get_running_loop().call_soon(self.wake)

    def received(self, packet_id: int, done: Callable[[bool], None]) -> None:
        """Handle a PUBREC: never repeat this QoS 2 delivery, and pass `done` whether it is known.

        An unknown id of a resumed session gets no answer. Its delivery may be about to be repeated,
        and the client must still recognize it then.
        """

        def released(result: pb.Result) -> None:
            self.in_flight[packet_id] = _RELEASED
            done(result.existed)

        if (stage := self.in_flight.get(packet_id)) == 2:
            self.in_flight[packet_id] = _RECEIVING
            self._to.tell(self._to.source_of(packet_id), released, received=packet_id)
        elif stage == _RELEASED or not (stage or self.is_resumed):
            done(stage == _RELEASED)

    # Callbacks of the hub clients.

    def notice(self, hub: int, notice: pb.Notice, message: Message | None) -> None:
        if message or notice.copy:
            if not self._inbox.put(hub, notice, message):
                self._core.destinations.counters["skipped"] += 1
        elif notice.token:
            self._outbox.accepted(notice)
        else:
            self.end(from_proto(notice.error))

    def wake(self) -> None:
        if self._listener and self._inbox.deliveries:
            self._listener.ready()

    def ask_again(self, uplink: Uplink) -> None:
        self._to.check(uplink)
        if uplink is self._to.home:
            self._outbox.offer_again()

    def end(self, error: StreamlogError) -> None:
        on_end = self._on_end
        if self._listener:
            self._listener.ending()
        on_end(error)


def _ignore(*_: object) -> None:
    pass
