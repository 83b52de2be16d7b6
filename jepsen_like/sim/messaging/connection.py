"""This module is one client of the messaging core. It runs on its node's loop, as an adapter does."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from jepsen_like.sim.cluster import Life
from jepsen_like.sim.messaging import evidence as seen
from jepsen_like.sim.messaging.stage import Stage
from jepsen_like.sim.options import SimOptions
from jepsen_like.sim.trace import Trace
from streamlog.messaging.session import (
    ChannelConsumer,
    MessagingChannel,
    MessagingSession,
    SettleOutcome,
)
from streamlog.messaging.waiting import is_temporary_error
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.envelope import Envelope
from streamlog.v1.record_pb2 import Record

OUTCOMES: Final[list[SettleOutcome]] = ["requeued", "rejected"]
STEPS: Final = 16
"""About how many calls a connection makes if it lasts for the whole load."""
CHANGES_PER_KEY: Final = 4
"""Keys are replaced, because nothing is known about a binding after an unanswered change."""


@dataclass(slots=True)
class Load:
    """The state that all connections of a simulation share."""

    options: SimOptions
    trace: Trace
    rng: random.Random
    defects: list[str]
    special: dict[str, Any]
    """The arguments of the queue SPECIAL."""
    has_delays: bool
    stage: Stage
    evidence: seen.Evidence = field(default_factory=seen.Evidence)
    counts: Counter[str] = field(default_factory=Counter)
    connections: list[Connection] = field(default_factory=list)
    changing: tuple[str, str] = (seen.STEADY_KEY, "")
    """The key and the destination that are being bound and unbound."""


class Connection:
    """A session with one channel, which publishes, consumes and changes definitions at random."""

    session: MessagingSession
    channel: MessagingChannel

    def __init__(self, load: Load, node: int, life: Life) -> None:
        assert life.node.parts is not None
        load.counts["connections"] += 1
        self.name, self.node, self.life = f"c{load.counts['connections']}@{node}", node, life
        self._load, self._rng, self._evidence = load, load.rng, load.evidence
        self._parts, self.is_open = life.node.parts, False
        self._has_own_queue = False
        self.tasks: list[asyncio.Task[None]] = []
        self._published: list[int] = []
        self._unsettled: dict[int, seen.Delivery] = {}
        self._unflushed: list[seen.Delivery] = []
        self._served: set[ChannelConsumer] = set()
        load.connections.append(self)

    def start(self, work: Callable[[], Awaitable[object]]) -> None:
        """Run work until it ends or the connection is dropped."""

        async def run() -> None:
            try:
                await work()
            except Exception as error:
                self._load.defects.append(f"{self.name} failed: {error!r}")

        self.tasks.append(self.life.loop.create_task(run()))

    async def open(self) -> None:
        """Log in, and open the session and its channel."""
        self.session = await self._load.stage.open(self._parts, self.on_failed)
        self.channel, self.is_open = self.session.open_channel(self), True

    def drop(self) -> None:
        """Cancel all calls and close the session, as an adapter does when its socket closes."""
        if self in self._load.connections:
            self._note("is dropped")
            self._load.connections.remove(self)
            for task in self.tasks:
                task.cancel()
            if self.is_open:
                self.is_open = False
                self.session.close()

    async def work(self) -> None:
        """Act at random until the faults end."""
        await self.open()
        pause_s = self._load.options.load_ms / 1_000 / STEPS
        self.start(lambda: self._repeat([self._publish_some], 1.5 * pause_s))
        self.start(lambda: self._repeat([self._flush], pause_s))
        await self.consume(self._rng.choice(seen.PERMANENT))
        steps = [self._rebind, self._subscribe, self._get] * 2 + [self._cancel, self._recreate]
        await self._repeat(steps, pause_s)

    async def finish(self) -> None:
        """Consume every queue, and publish until each consumer has got another message."""
        self._served.clear()
        consumed = [each.link.queue.name for each in self.channel.consumers]
        for queue in list(self.session.core.mirror.topology.queues.values()):
            if not (queue.forward_to or queue.session or queue.name in consumed):
                await self._tolerating(self.consume(queue.name))
        while starved := [each for each in self.channel.consumers if each not in self._served]:
            await self.session.flow.wait_until_may_publish()
            for each in starved:
                self._publish("", each.link.queue.name)
            await asyncio.sleep(0.1 + 0.3 * self._rng.random())
        await self._flush()
        if self._has_own_queue and not self._queue_id(self.name):
            self._load.defects.append(f"{self.name} is open, but has lost its exclusive queue")

    async def _repeat(self, steps: Sequence[Callable[[], Awaitable[None]]], pause_s: float) -> None:
        while not self._load.stage.is_calm:
            await self._tolerating(self._rng.choice(steps)())
            await asyncio.sleep(2 * pause_s * self._rng.random())

    async def _tolerating(self, step: Awaitable[None]) -> None:
        try:
            await step
        except StreamlogError as error:
            self._note(f"is refused: {error.message}")
            is_permanent = any(repr(each) in error.message for each in seen.PERMANENT)
            if error.reason is not Reason.UNKNOWN_QUEUE or is_permanent:
                raise

    def _note(self, what: str) -> int:
        self._load.trace.add(self.name, f"#{(moment := self._evidence.now())} {what}")
        return moment

    def _queue_id(self, name: str) -> int:
        queue = self.session.core.mirror.topology.queues.get(("/", name))
        return queue.queue_id if queue else 0

    def _risk_drop(self) -> None:
        """Sometimes drop the connection within the next call, which random times seldom hit."""
        self._load.stage.provoke()
        if not self._load.stage.is_calm and self._rng.random() < 0.08:
            self._load.counts["dropped at a call"] += 1
            self.life.loop.call_later(0.03 * self._rng.random() ** 3, self.drop)

    # Definitions.

    async def declare(self, name: str) -> None:
        """Declare a queue and bind it. One with this connection's name is exclusive."""
        self._note(f"declares {name}")
        arguments = self._load.special if name in (seen.SPECIAL, self.name) else {}
        await self.session.declare_queue(
            name,
            durable=name != seen.TRANSIENT,
            exclusive=name == self.name,
            auto_delete=name in (seen.AUTO_DELETE, seen.TRANSIENT),
            arguments={"x-dead-letter-exchange": seen.FANOUT, **arguments},
        )
        self._has_own_queue |= name == self.name
        await self.change(seen.STEADY_KEY, name, binds=True)

    async def change(self, key: str, name: str, *, binds: bool) -> None:
        """Bind or unbind, and record when that began and when it was answered."""
        what = f"{'bind' if binds else 'unbind'} of {key} to {name}"
        change = seen.Change(binds, self._queue_id(name), self._note(f"begins the {what}"))
        self._evidence.changes.setdefault(key, {}).setdefault(name, []).append(change)
        await (self.session.bind if binds else self.session.unbind)(seen.DIRECT, QUEUE, name, key)
        change.answered = self._note(f"ends the {what}")

    async def _rebind(self) -> None:
        load, number = self._load, self._load.counts["bindings changed"]
        load.counts["bindings changed"] += 1
        if not number % CHANGES_PER_KEY:
            load.changing = f"k{number}", self._rng.choice([seen.PLAIN, seen.SPECIAL, seen.TO_LOG])
        key, name = load.changing
        self._risk_drop()
        await self.change(key, name, binds=not number % 2)
        for other in load.connections:
            if other.node != self.node:
                other.life.loop.call_soon(other.publish_at_once, key)

    async def _recreate(self) -> None:
        self._risk_drop()
        if self._queue_id(seen.RECREATED):
            self._note(f"deletes {seen.RECREATED}")
            await self.session.delete_queue(seen.RECREATED)
            self._load.counts["queue deleted"] += 1
        await self.declare(seen.RECREATED)

    # Publishing.

    def publish_at_once(self, key: str) -> None:
        """Publish one message, unless that would have to wait."""
        if self.is_open and self.session.flow.may_publish:
            self._publish(seen.DIRECT, key)

    async def _publish_some(self) -> None:
        await self.session.flow.wait_until_may_publish()
        self._load.stage.provoke()
        routes = [(seen.DIRECT, seen.STEADY_KEY), (seen.DIRECT, self._load.changing[0])] * 2
        route = self._rng.choice(routes + [(seen.DELAYED, "")] * self._load.has_delays)
        for _ in range(self._rng.randint(1, 3)):
            self._publish(*route)

    def _publish(self, exchange: str, key: str) -> None:
        priority = self._rng.randint(0, self._load.special.get("x-max-priority", 0))
        headers: dict[str, Any] | None
        headers = {"x-delay": self._rng.randint(1, 2_000)} if exchange == seen.DELAYED else None
        self._published.append(message := self._note(f"publishes to {exchange}/{key}"))
        self._evidence.publishes[message] = seen.Publish(self.name, exchange, key, priority)
        envelope = Envelope(exchange, key, {"priority": priority}, headers)
        self.channel.publisher.publish(envelope, b"%d" % message)

    def on_confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Record a confirm. Only a full queue may refuse a message."""
        messages = [self._published[each - 1] for each in numbers]
        moment = self._note(f"has {messages} {refusal.reason.name if refusal else 'confirmed'}")
        self._load.counts["publish refused" if refusal else "confirmed"] += len(messages)
        if refusal is None:
            for each in messages:
                self._evidence.publishes[each].confirmed = moment
        elif refusal.reason is not Reason.QUEUE_FULL:
            self._load.defects.append(f"{self.name} could not publish: {refusal!r}")

    # Consuming.

    async def consume(self, name: str) -> None:
        """Start a consumer."""
        tag = f"{self.name}#{self._note(f'consumes {name}')}"
        consumer = await self.channel.consume(name, tag, auto_ack=self._rng.random() < 0.15)
        consumer.start(self._rng.choice([0, 2, 10]))

    async def _subscribe(self) -> None:
        passing = self.name, self.name, seen.TRANSIENT, seen.AUTO_DELETE
        self._risk_drop()
        if (name := self._rng.choice([*seen.PERMANENT, seen.RECREATED, *passing])) in passing:
            await self.declare(name)
        await self.consume(name)

    async def _cancel(self) -> None:
        if shared := [each for each in self.channel.consumers if not each.link.queue.session]:
            self._risk_drop()
            await self.channel.cancel(self._rng.choice(shared))

    async def _get(self) -> None:
        self._risk_drop()
        if got := await self.channel.get(name := self._rng.choice(seen.PERMANENT)):
            self._load.counts["message got"] += 1
            tag = f"{self.name} from {name}"
            self._arrived(name, tag, got.number, got.record, redelivered=got.redelivered)
            self._settle_later([got.number])

    def deliver(
        self,
        consumer: ChannelConsumer,
        first: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        """Record deliveries, and have them settled."""
        self._served.add(consumer)
        queue, numbers = consumer.link.queue.name, range(first, first + len(records))
        for number, record in zip(numbers, records, strict=True):
            self._arrived(queue, consumer.tag, number, record, redelivered=redelivered)
            if consumer.auto_ack:
                self._settled(number, "acknowledged")
        if not consumer.auto_ack:
            self._settle_later(numbers)

    def _arrived(
        self, queue: str, tag: str, number: int, record: Record, *, redelivered: bool
    ) -> None:
        message, sent = map(int, record.value.split())
        origin, how = _origin(queue, record)
        self._load.counts["redelivered" if redelivered else how] += 1
        moment = self._note(f"gets {message} of {origin} from {queue}{' again' * redelivered}")
        self._unsettled[number] = delivery = seen.Delivery(
            queue, self._queue_id(queue), message, origin, tag, self.node, redelivered, sent, moment
        )
        self._evidence.deliveries.append(delivery)

    def _settle_later(self, numbers: Sequence[int]) -> None:
        longest_s = 0 if self._load.stage.is_calm else self._rng.choice([0, 0, 0.1, 2.0])
        self.life.loop.call_later(longest_s * self._rng.random(), self._settle, numbers)

    def _settle(self, numbers: Sequence[int]) -> None:
        for number in numbers if self.is_open else ():
            outcome: SettleOutcome = "acknowledged"
            if not self._load.stage.is_calm and self._rng.random() < 0.2:
                is_last_stop = self._unsettled[number].queue == seen.FORWARDED
                outcome = "requeued" if is_last_stop else self._rng.choice(OUTCOMES)
            self.channel.settle([number], outcome)
            self._settled(number, outcome)

    def _settled(self, number: int, outcome: SettleOutcome) -> None:
        delivery = self._unsettled.pop(number)
        self._note(f"has {outcome} {delivery.message} from {delivery.queue}")
        if outcome == "acknowledged":
            delivery.is_acknowledged = True
            self._unflushed.append(delivery)

    async def _flush(self) -> None:
        deliveries, self._unflushed = self._unflushed, []
        await self.channel.flush()
        moment = self._note(f"has flushed {[each.message for each in deliveries]}")
        for each in deliveries:
            if each.queue_id == self._queue_id(each.queue):  # A deleted queue commits nothing.
                each.committed = moment

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        """Check that a consumer ends only with its queue."""
        self._load.counts["consumer cancelled"] += 1
        self._note(f"loses its consumer of {(name := consumer.link.queue.name)}")
        if name in seen.PERMANENT:
            self._load.defects.append(f"{self.name} lost {name}: {consumer.link.failure!r}")

    def on_failed(self, error: StreamlogError) -> None:
        """Drop the connection, because the core has ended it."""
        self._load.counts["session ended"] += 1
        if not is_temporary_error(error):
            self._load.defects.append(f"{self.name} was closed: {error!r}")
        self.drop()


def _origin(queue: str, record: Record) -> tuple[str, str]:
    """Return where a message was first stored, and the counter for the way that it has come."""
    headers = Envelope.from_record(record).headers or {}
    if "x-first-death-queue" in headers:
        return str(headers["x-first-death-queue"]), f"dead, {headers['x-first-death-reason']!s}"
    if "x-delay" in headers:
        return seen.DELAYED, "delay served"
    return (
        (seen.TO_LOG, "fed by a topic") if "streamlog.topics" in headers else (queue, "delivered")
    )
