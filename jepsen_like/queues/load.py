"""These clients use one queue through the client library, and record events for `checks`."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.queues.checks import DELIVERIES_MIN, Event, Remains
from streamlog.client import Client
from streamlog.client.errors import ClientError, TopicExists
from streamlog.client.queues.prefetcher import POLL_MS
from streamlog.client.queues.queue import AsyncMessage
from streamlog.client.records import ConsumerRecord
from streamlog.model.dead_letter import DLQ_HEADER_PREFIX

TOPIC: Final = "jobs"
QUEUE: Final = "jobs.work"
DEAD_LETTERS: Final = "jobs.dead"
RETRY_S: Final = 0.2
ROUNDING_S: Final = 0.002
CHANGES: Final[dict[str, tuple[str | int, ...]]] = {
    "lease.ms": (1_000, 2_000, 4_000),
    "max.deliveries": (DELIVERIES_MIN, 5, -1),
    "priority.levels": (1, 1, 1, 2, 3),  # Only one level allows runs and early leases.
    "backoff": ("fixed", "exponential"),
}
BRAKES: Final[dict[str, tuple[str | int, ...]]] = {
    "max.open": (3, 10, 50, 10_000),
    "deliveries.per.second": (20, -1),
    "paused": ("true", *["false"] * 5),
    "breaker.percent": (20, -1),
}
BACKOFF_MS: Final = 200


@dataclass(slots=True)
class QueueLoad:
    """This class runs the queue clients of one process, and raises errors that no fault explains."""

    client: Client
    note: Callable[[Event], object]
    rng: random.Random
    trouble: float
    """The fraction of deliveries that are not simply acknowledged."""
    drift: float = 0.0
    """The largest fraction by which the nodes' clocks run fast."""
    disturb: Callable[[AsyncMessage], bool] | None = None
    """This may cause a fault when a message arrives. If it did, the worker keeps the message for
    half of its lease, so that a second delivery would show.
    """

    async def create(self, partitions: int, replicas: int, order: str) -> None:
        """Create the topics and the queue."""
        admin, config = self.client.admin(), {"deduplication.window.ms": "1d"}
        for name in (TOPIC, DEAD_LETTERS):
            with suppress(TopicExists):
                await admin.create_topic(
                    name, partitions=partitions, replication_factor=replicas, config=config
                )
        times = {"lease.ms": 2_000, "backoff.ms": BACKOFF_MS, "breaker.pause.ms": 500}
        settings = {"order": order, "dead.letter.topic": DEAD_LETTERS}
        await admin.create_queue(QUEUE, topic=TOPIC, settings={**settings, **times})

    async def send(self, count: int, keys: int, burst: int, pause_s: float) -> None:
        """Send `count` messages in bursts. All messages with the same key have the same priority."""
        producer = self.client.producer()

        def sent(name: str, _: object, error: ClientError | None) -> None:
            if error is None:
                self.note(Event("sent", name, _now()))

        for number in range(count):
            name, key = f"m{number}", self.rng.randrange(keys)
            producer.send_nowait(
                TOPIC,
                name.encode(),
                key=b"%d" % key,
                headers={"priority": b"%d" % (key % 3)},
                on_delivery=partial(sent, name),
            )
            if not number % burst:
                await asyncio.sleep(2 * pause_s * self.rng.random())
        await producer.flush()

    async def repeat(self, count: int, pause_s: float) -> None:
        """Send records with record ids, half of which are duplicates."""
        producer = self.client.producer()

        async def send(name: str) -> None:
            with _faults():
                await producer.send(TOPIC, name.encode(), key=name.encode(), record_id=name)
                self.note(Event("sent", name, _now()))

        for number in range(count):
            await asyncio.gather(*(send(f"r{n}") for n in (number, self.rng.randrange(count))))
            await asyncio.sleep(2 * pause_s * self.rng.random())

    async def schedule(self, count: int, pause_s: float, *, clocks_jump: bool) -> None:
        """Schedule messages, and cancel some of them at about the time when they are due."""

        async def schedule(name: str) -> None:
            await asyncio.sleep(count * pause_s * self.rng.random())
            delay_s = self.rng.choice([0, 0.3, 3])
            # Wall clocks drift apart from the start of a simulation.
            due_s = (_now() + delay_s) * (1 - 2 * self.drift) - ROUNDING_S
            with _faults():
                id_ = await self.client.schedule(TOPIC, name.encode(), delay=delay_s)
                if self.rng.random() < 0.3:
                    await asyncio.sleep(delay_s * self.rng.uniform(0.9, 1))
                    if await self.client.cancel_scheduled(TOPIC, id_):
                        self.note(Event("cancelled", name, _now()))
                        return
                self.note(Event("sent", name, _now(), until_s=0 if clocks_jump else due_s))

        await asyncio.gather(*(schedule(f"s{number}") for number in range(count)))
        while waiting := (await self.client.list_scheduled(TOPIC)).messages:
            for each in waiting if clocks_jump else ():  # A clock may have been an hour ahead.
                await self.client.reschedule(TOPIC, each.id, delay=0)
            await asyncio.sleep(RETRY_S)

    async def work(self, batch: int) -> None:
        """Process messages forever, either with a handler or in batches."""
        queue = self.client.queue(QUEUE, prefetch=self.rng.choice([1, 2 * batch]))
        has_handler = self.rng.random() < 0.5
        while True:
            with _faults():
                if has_handler:
                    await queue.run(self._handle, concurrency=batch)
                messages = await queue.receive(batch, timeout_ms=self.rng.choice([0, 300, None]))
                await asyncio.gather(*map(self._handle, messages))

    async def alter(self, choices: dict[str, tuple[str | int, ...]]) -> None:
        """Set three random settings of the queue to random values from `choices`."""
        chosen = {key: self.rng.choice(choices[key]) for key in self.rng.sample(list(choices), 3)}
        with _faults():
            await self.client.admin().alter_queue(QUEUE, settings=chosen)

    async def drain(self) -> Remains:
        """Wait until the workers have emptied the queue, and return what remains.

        Call this only after all senders have finished.
        """
        admin = self.client.admin()
        while True:
            told = await admin.describe_queue(QUEUE)
            if BRAKES.keys() & told.settings.keys():
                await admin.alter_queue(QUEUE, reset=list(BRAKES))
            if not (told.ready or told.leased or told.delayed or told.dead or told.unread):
                break
            await asyncio.sleep(RETRY_S)
        is_ordered = "order" in told.settings
        return Remains(
            [(_name(r), r.key if is_ordered else None) for r in await self._read(TOPIC)],
            [
                (_name(r), int(dict(r.headers)[DLQ_HEADER_PREFIX + "attempts"] or 0))
                for r in await self._read(DEAD_LETTERS)
            ],
            told.totals.acknowledged,
        )

    async def _read(self, topic: str) -> list[ConsumerRecord]:
        return [record async for record in self.client.read(topic)]

    async def _handle(self, message: AsyncMessage) -> None:
        rng, lease_s = self.rng, message.lease_ms / 1_000
        receipt = f"{rng.getrandbits(64):x}"  # A defective node may reuse its own receipts.

        def note(what: str, from_s: float = 0.0, for_s: float = 0.0) -> None:
            until_s = from_s + for_s / (1 + self.drift) - ROUNDING_S
            self.note(Event(what, _name(message), _now(), receipt, until_s))

        # The node's drifting clock also measured the wait for the message.
        note("got", message.leased_at_s - self.drift * 2 * POLL_MS / 1_000, lease_s)
        how = "ack"
        with _faults():
            if self.disturb and self.disturb(message):
                await asyncio.sleep(lease_s / 2)
            elif rng.random() < self.trouble:
                how = rng.choice(["ack", "release", "forget", *["nack", "reject"] * 5])
                await asyncio.sleep(lease_s * rng.choice([*[0, 0.02] * 8, 0.5, 1.1]))
                began_s = _now()
                if rng.random() < 0.3 and await message.extend():
                    note("extended", began_s, lease_s)
            if how == "nack":
                delay_s = rng.choice([None, 0.0, 0.5, 2.0])
                note(how, _now(), BACKOFF_MS / 1_000 if delay_s is None else delay_s)
                if await message.nack(delay=delay_s):
                    note("settled")
            elif how == "ack" and rng.random() < 0.2:
                note(how)
                message.ack_nowait()
            elif how != "forget":
                note(how)
                if await getattr(message, how)():
                    note("settled")
        message.is_settled = True  # Keep `run` from settling it without an event.


@contextmanager
def _faults() -> Iterator[None]:
    try:
        yield
    except ClientError as error:
        if is_defect(error) or not (error.retriable or error.indefinite):
            raise


def _name(record: ConsumerRecord | AsyncMessage) -> str:
    return (record.value or b"").decode()


def _now() -> float:
    return asyncio.get_running_loop().time()
