"""This module connects a client to a random node, and defines what the roles ask of a protocol.

One coroutine uses a connection, and reads from it only while it waits for something. Bytes that it
never reads count as lost on the way.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Sequence
from math import inf
from typing import ClassVar, Generic, NoReturn, TypeVar

from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.load import Load
from replication.ports import CallFailed
from streamlog.model.settings.listener_protocols import MESSAGING_PORTS

FrameT = TypeVar("FrameT")


class Closed(Exception):
    """The connection has broken, or the node has ended it for a reason that a fault explains."""


class GivenUp(Exception):
    """The client leaves after a refusal that needs no fault, such as that of a lost lock."""


class Client(ABC, Generic[FrameT]):
    """One connection. Its coroutines raise Closed and GivenUp."""

    protocol: ClassVar[str]
    listener: ClassVar[str]
    service: ClassVar[str]
    addresses: ClassVar[tuple[str, ...]]
    """The addresses to which the protocol can send."""

    def __init__(self, load: Load, role: str) -> None:
        self.load, self.rng, self.evidence = load, load.rng, load.evidence
        self.host = self.rng.choice(load.stage.hosts())
        self.name = f"{self.protocol} {role}#{self.evidence.moment + 1}@{self.host}"
        self.note("connects")
        address = f"{self.host}:{MESSAGING_PORTS[self.listener]}"
        self._channel = load.stage.process.network.connect(address)
        self._stream = self._channel.stream(f"/{self.service}/Connection")
        self._buffer = bytearray()
        self.subscriptions: list[seen.Subscription] = []
        self.life = asyncio.timeout(None)
        """The block in which the connection is used. `drop` interrupts it."""
        self._is_used = True
        load.sockets += 1

    @abstractmethod
    async def open(self) -> None:
        """Log in."""

    @abstractmethod
    async def send(self, messages: Sequence[seen.Message]) -> None:
        """Send messages to one address without waiting in between, and record their confirms."""

    @abstractmethod
    def _take(self, buffer: bytearray) -> FrameT | None:
        """Remove the first frame from the buffer, or return None if it is incomplete."""

    def drop(self) -> None:
        """Interrupt the coroutine that uses the connection, unless the faults have ended."""
        if self._is_used and not (self.life.expired() or self.load.stage.is_calm):
            self.life.reschedule(0)

    def close(self, after_s: float) -> None:
        """Stop using the connection. The node still sees it as open for this time."""

        async def close() -> None:
            await asyncio.sleep(after_s)
            await self._channel.close()
            self.load.sockets -= 1
            self.load.abandoned -= 1

        self._is_used, moment = False, self.note("falls silent" if after_s else "is closed")
        for each in self.subscriptions:
            each.ended = moment
        self.load.abandoned += 1
        self.load.stage.spawn(close())

    def note(self, what: str) -> int:
        """Add an event to the trace, and return its moment."""
        self.load.stage.trace.add(self.name, f"#{(moment := self.evidence.now())} {what}")
        return moment

    def new_message(self, address: str, session: str = "") -> seen.Message:
        """Record a message that is about to be sent."""
        number = self.note(f"sends to {address} {session}")
        message = self.evidence.messages[number] = seen.Message(number, self.name, address, session)
        return message

    def confirmed(self, message: seen.Message) -> None:
        """Record that the node has confirmed a message."""
        if message.confirmed == inf:
            message.confirmed = self.note(f"has {message.number} confirmed")
            self.load.counts[f"sent by {self.protocol}"] += 1

    def numbers_in(self, body: bytes, source: str) -> list[int]:
        """Return the number of a message and any stamp, after checking that it was sent there."""
        numbers = [int(each) for each in body.split() if each.isdigit()]
        message = self.evidence.messages.get(numbers[0]) if numbers else None
        if not message or source not in (message.address, *self.evidence.destinations(message)):
            self.refused(f"invented: {source} has {body!r}", is_temporary=False)
        if len(body) != seen.BODY_BYTES:
            self.refused(f"altered: {source} has {body!r}", is_temporary=False)
        if not message.publisher.startswith(self.protocol):
            self.load.counts["crossed protocols"] += 1
        return numbers

    def arrived(self, queue: str, body: bytes, tag: str, is_marked: bool | None) -> seen.Delivery:
        """Record a delivery from a queue."""
        message, sent = self.numbers_in(body, queue)
        moment = self.note(f"gets {message} from {queue}, sent at #{sent}, marked {is_marked}")
        is_first = self.evidence.first_sent[queue, message] == sent
        delivery = seen.Delivery(queue, message, self.name, sent, moment, is_marked, is_first, tag)
        self.evidence.deliveries.append(delivery)
        self.load.counts[f"{'redelivered' if is_marked else 'delivered'} to {self.protocol}"] += 1
        return delivery

    def committed(self, delivery: seen.Delivery) -> None:
        """Record that the node has confirmed the outcome of a delivery."""
        delivery.committed = self.note(f"has the outcome of {delivery.message} confirmed")

    def refused(self, why: str, *, is_temporary: bool) -> NoReturn:
        """Leave the connection after an error. One that is not temporary fails the seed."""
        if not is_temporary:
            self.load.defects.append(f"{why}: {self.name} at #{self.note(why)}")
        raise Closed(why)

    async def _write(self, *frames: bytes) -> None:
        data = b"".join(frames)
        cut = self.rng.randrange(len(data)) if self.rng.random() < 0.1 else 0
        try:
            for piece in filter(None, (data[:cut], data[cut:])):
                await self._stream.send(piece)
        except CallFailed as error:
            raise Closed(str(error)) from None

    async def _read(self) -> FrameT:
        """Return the next frame. Nothing is lost if this is cancelled."""
        while (frame := self._take(self._buffer)) is None:
            try:
                data = await self._stream.receive()
            except CallFailed as error:
                raise Closed(str(error)) from None
            if data is None:
                raise Closed("the node has hung up")
            self._buffer += data
        return frame


class Transacting(ABC):
    """The part of a connection that processes a delivery in a transaction."""

    keeps_after_rollback: ClassVar[bool] = True
    """Whether the client still has the delivery after a rollback."""

    @abstractmethod
    async def prepare(self, delivery: seen.Delivery, results: Sequence[seen.Message]) -> None:
        """Begin a transaction, send the results in it, and acknowledge the delivery in it."""

    @abstractmethod
    async def commit(self, transaction: seen.Transaction) -> None:
        """Ask for the commit, and record its answer if there is a definite one."""

    @abstractmethod
    async def roll_back(self) -> None:
        """Discard the transaction."""


class QueueClient(Client[FrameT], Transacting):
    """A connection whose protocol receives from a queue, and settles each message."""

    outcomes: ClassVar[tuple[seen.Outcome, ...]] = ("returned",)
    """The ways in which the protocol can give a message back."""

    def __init__(self, load: Load, role: str) -> None:
        super().__init__(load, role)
        self._queue, self._inbox = "", deque[seen.Delivery]()

    @abstractmethod
    async def consume(self, queue: str, prefetch: int) -> None:
        """Start the connection's only consumer."""

    @abstractmethod
    async def settle(self, delivery: seen.Delivery) -> None:
        """Send the outcome of the oldest unsettled delivery, and sometimes have it confirmed."""

    @abstractmethod
    async def _next(self) -> FrameT:
        """Return the next frame. Put a delivery into the inbox, and raise for an error."""

    async def receive(self) -> seen.Delivery:
        """Return the next delivery. Nothing is lost if this is cancelled."""
        while not self._inbox:
            await self._next()
        return self._inbox.popleft()


class LiveClient(Client[FrameT]):
    """A connection whose protocol has live subscriptions."""

    @abstractmethod
    async def listen(self) -> NoReturn:
        """Subscribe to NEWS, and record its messages until the connection ends."""

    def _subscription(self, group: str = "") -> seen.Subscription:
        self.subscriptions.append(new := seen.Subscription(f"{self.name} {group}".strip(), group))
        self.evidence.subscriptions.append(new)
        return new

    def _heard(self, subscription: seen.Subscription, body: bytes) -> None:
        subscription.arrivals.append(message := self.numbers_in(body, seen.NEWS)[0])
        self.note(f"hears {message} {subscription.group}")
        self.load.counts[
            f"heard by {'a queue group' if subscription.group else self.protocol}"
        ] += 1
