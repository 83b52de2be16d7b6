"""Gives a protocol adapter its side of one client's session at the hub.

QoS has MQTT's meaning: 0 is at most once, 1 is at least once, and 2 is exactly once. A callback is
called when its step is committed, and never after the client has left.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from streamlog.messaging.definitions import Definitions
from streamlog.messaging.destinations import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.flow import Flow
from streamlog.messaging.hub.inbox import Delivery, Inbox
from streamlog.messaging.hub.uplink import Done, Message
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
TAKEOVER_PAUSE_S: Final = 0.008
"""The first pause while a former connection is being closed. Each later one is twice as long."""
FILTERS_AT_ONCE: Final = 100
_RECEIVING, _RELEASED = 3, 4
"""The later stages of a QoS 2 delivery. The first stage of any delivery is its QoS."""

T = TypeVar("T")
Accepted = Callable[[StreamlogError | None], None]


class Will(NamedTuple):
    """The message to publish if the connection is lost, and its client stays away for the delay."""

    envelope: Envelope
    body: bytes
    delay_s: int = 0


class Terms(NamedTuple):
    """The wishes with which a client connects. rows.proto explains them."""

    clean_start: bool = True
    expiry_s: int = 0
    receive_max: int = 100
    will: Will | None = None


class Filter(NamedTuple):
    """A subscription that a client asks for. Only the last word of its pattern may be `#`."""

    pattern: str
    group: str = ""
    qos: int = 0
    no_local: bool = False
    retain_as_published: bool = False
    retain_handling: int = 0
    identifier: int = 0


class ClientListener(Protocol):
    """The adapter's side of a client. Its methods must not block or raise."""

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Take note that all destinations have stored these messages, or that one has refused them."""

    def ready(self) -> None:
        """Call `Client.take` until it returns None, or until the connection's output is full."""

    def ending(self) -> None:
        """Call `Client.leave` if the client has asked for that. Otherwise its will is published."""


class Client:
    """One connection's session. Its methods raise StreamlogError."""

    def __init__(
        self,
        session: Definitions,
        flow: Flow,
        listener: ClientListener,
        on_end: Callable[[StreamlogError], None],
    ) -> None:
        self._guard, self._vhost, self._core = session.guard, session.vhost, session.core
        self._flow, self._uplink = flow, session.core.uplink
        self._listener: ClientListener | None = listener
        self._on_end, self._inbox = on_end, Inbox(self._uplink)
        self.publisher = Publisher(session, flow, listener.confirmed)
        self._connection, self.is_resumed = next(self._core.destinations.ids), False
        self.publisher.connection = self._connection
        self.in_flight: dict[int, int] = {}
        """The stage of each delivery that the adapter has taken, by its packet id."""
        self._accepting: dict[int, tuple[pb.Accept, list[Accepted]]] = {}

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
        self._check_present()
        self._uplink.add(self._connection, self)
        told = {"session": row, "clean_start": terms.clean_start, "may_wait": True}
        since_ms, pause_s = self._core.clock.monotonic_ms(), TAKEOVER_PAUSE_S
        while (result := await self._ask(since_ms=since_ms, connect=told)).is_early:
            await asyncio.sleep(pause_s)
            pause_s *= 2
        self.is_resumed = result.existed

    def leave(self, *, send_will: bool = False, expiry_s: int | None = None) -> None:
        """End the connection after all its earlier steps. Only the first call counts."""
        self._listener, self._on_end, self.publisher.confirm = None, _ignore, _ignore
        if self._uplink.clients.pop(self._connection, None):
            self._tell(None, leave={"send_will": send_will, "expiry_s": expiry_s})
        while self._inbox.deliveries:
            self._inbox.take()
        while self._accepting:
            self._count(-self._accepting.popitem()[1][0].ByteSize())

    async def until_left(self) -> None:
        """Wait for up to LEAVE_S until `leave` is committed."""
        answered = asyncio.Event()
        self._uplink.tell(pb.Operation(), lambda _: answered.set())
        with suppress(TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                await answered.wait()

    # Publishing with QoS 2. `publisher` serves QoS 0 and 1.

    def publish_once(self, packet_id: int, envelope: Envelope, body: bytes, done: Accepted) -> bool:
        """Publish a message unless its packet id is in use, and return whether it has a destination."""
        self._check_present()
        try:
            has_destination = bool(self.publisher.destinations_of(envelope))
        except StreamlogError:
            if self.is_resumed:  # An earlier attempt may hold the id, which the client will reuse.
                self.release(packet_id, _ignore)
            raise
        if packet_id not in self._accepting:
            accept = pb.Accept(packet_id=packet_id, token=1, record=envelope.record(body))
            self._accepting[packet_id] = accept, []
            self._count(accept.ByteSize())
            self._guard.charge(Usage.PRODUCE, accept.ByteSize())
            self._core.destinations.counters["published"] += 1
            self._core.destinations.counters["unroutable"] += not has_destination
            self._offer(accept)
        self._accepting[packet_id][1].append(done)
        return has_destination

    def _offer(self, accept: pb.Accept) -> None:
        """Send an Accept with a new token, so that the answers to earlier attempts are ignored."""
        accept.token = token = next(self._core.destinations.ids)

        def answered(result: pb.Result) -> None:
            if result.HasField("error"):
                self._accepted(
                    pb.Notice(packet_id=accept.packet_id, token=token, error=result.error)
                )

        self._tell(answered, accept=accept)

    def _accepted(self, notice: pb.Notice) -> None:
        accept, callbacks = self._accepting.get(notice.packet_id, (None, []))
        if accept is not None and accept.token == notice.token:
            del self._accepting[notice.packet_id]
            self._count(-accept.ByteSize())
            for done in callbacks:
                done(from_proto(notice.error) if notice.HasField("error") else None)

    def release(self, packet_id: int, done: Callable[[bool], None]) -> None:
        """Free the packet id of a published message, and tell `done` whether it was in use."""
        if packet_id in self._accepting:  # A repeated Accept must not follow its release.
            self._accepting[packet_id][1].append(lambda _: self.release(packet_id, done))
        else:
            self._tell(lambda result: done(result.existed), release=packet_id)

    # Subscriptions.

    async def subscribe(self, filters: Sequence[Filter]) -> list[StreamlogError | None]:
        """Subscribe, and return each filter's refusal. The others then hold on every node."""

        async def subscribe(wish: Filter) -> StreamlogError | None:
            options = wish._asdict()
            told = {"retain_handling": options.pop("retain_handling"), "subscription": options}
            try:
                check_name("share name", wish.group)
                self._guard.check_pattern(wish.pattern)
                await retrying(partial(self._ask, subscribe=told))
            except StreamlogError as error:
                if is_temporary(error):  # Clients never repeat a subscription that was refused.
                    self.end(error)
                return error.with_traceback(None)
            return None

        return await self._for_each(filters, subscribe)

    async def unsubscribe(self, filters: Sequence[Filter]) -> list[bool]:
        """Unsubscribe, and return whether each subscription existed. Waiting messages still arrive."""
        results = await self._for_each(
            filters,
            lambda each: self._ask(unsubscribe={"pattern": each.pattern, "group": each.group}),
        )
        return [each.existed for each in results]

    async def _for_each(
        self, filters: Sequence[Filter], work: Callable[[Filter], Awaitable[T]]
    ) -> list[T]:
        """Work on several filters at a time, but on only one that may match many retained messages."""
        results: list[T] = []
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
        """Return whether an answer suits its delivery. Any answer suits an unknown packet id."""
        if (stage := self.in_flight.get(packet_id)) is None:
            return True
        return (stage == 1) == (qos == 1) and not (completes and stage == 2)

    def acknowledge(self, packet_id: int, qos: int) -> None:
        """Complete a delivery. One with QoS 2 must have passed `received`."""
        if self.in_flight.get(packet_id) == (1 if qos == 1 else _RELEASED):
            self._finish(packet_id, "acknowledged")

    def discard(self, packet_id: int) -> None:
        """Give up a delivery that the client cannot take."""
        if self.in_flight.get(packet_id) in (1, 2):
            self._finish(packet_id, "rejected")

    def _finish(self, packet_id: int, outcome: str) -> None:
        del self.in_flight[packet_id]
        self._core.destinations.counters[outcome] += 1
        self._uplink.tell(pb.Operation(connection=self._connection, finish=packet_id))

    def received(self, packet_id: int, done: Callable[[bool], None]) -> None:
        """Make sure that a QoS 2 delivery is never repeated, and tell `done` whether it is known.

        An unknown id of a resumed session gets no answer. Its delivery may be about to be repeated,
        and the client must still recognize it then.
        """

        def released(result: pb.Result) -> None:
            self.in_flight[packet_id] = _RELEASED
            done(result.existed)

        if (stage := self.in_flight.get(packet_id)) == 2:
            self.in_flight[packet_id] = _RECEIVING
            self._tell(released, received=packet_id)
        elif stage == _RELEASED or not (stage or self.is_resumed):
            done(stage == _RELEASED)

    # The uplink's side.

    def notice(self, notice: pb.Notice, message: Message | None) -> None:
        if message or notice.copy:
            if not self._inbox.put(notice, message):
                self._core.destinations.counters["skipped"] += 1
        elif notice.token:
            self._accepted(notice)
        else:
            self.end(from_proto(notice.error))

    def wake(self) -> None:
        if self._listener and self._inbox.deliveries:
            self._listener.ready()

    def ask_again(self) -> None:
        self._uplink.tell(pb.Operation(connection=self._connection, check=True))
        for accept, _ in self._accepting.values():
            self._offer(accept)

    def end(self, error: StreamlogError) -> None:
        on_end = self._on_end
        if self._listener:
            self._listener.ending()
        on_end(error)

    def _tell(
        self, done: Done | None, *, even_if_stale: bool = False, since_ms: float = 0, **action: Any
    ) -> pb.Operation:
        """Send an operation after the client's earlier messages, and count it as not stored."""
        operation = pb.Operation(connection=self._connection, **action)
        size_bytes = operation.ByteSize() + MESSAGE_OVERHEAD_BYTES

        def answered(result: pb.Result) -> None:
            self._count(-size_bytes)
            if done and (even_if_stale or (self._listener and not result.is_stale)):
                done(result)

        self.publisher.send_now()
        self._count(size_bytes)
        self._uplink.tell(operation, answered, since_ms)
        return operation

    async def _ask(self, **action: Any) -> pb.Result:
        self._check_present()
        answer: asyncio.Future[pb.Result] = asyncio.get_running_loop().create_future()

        def answered(result: pb.Result) -> None:
            if not answer.done():
                answer.set_result(result)

        operation = self._tell(answered, even_if_stale=True, **action)
        try:
            result = await answer
        finally:
            operation.ClearField("action")  # Nobody wants it repeated after a cancellation.
        if result.is_stale:
            raise self._uplink.end_stale(self._connection)
        if result.HasField("error"):
            raise from_proto(result.error)
        return result

    def _check_present(self) -> None:
        if self._listener is None:
            raise StreamlogError(Reason.INVALID_REQUEST, "the connection is closed")

    def _count(self, size_bytes: int) -> None:
        self._flow.count_unstored(size_bytes)
        self._core.destinations.unstored.take(self._guard.user, size_bytes)
        if size_bytes < 0:
            self._core.destinations.changes.notify_soon()


def _ignore(*_: object) -> None:
    pass
