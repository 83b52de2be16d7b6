"""This workload runs producers and consumers under faults, and drains the topic at the end.

Each client is a process with its own event loop and host. It either uses the client library as an
application does, or is one of the models in `kafka`. These clients never crash, because their
history is the evidence for the checkers.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.checkers.history import Operation
from jepsen_like.sim.clients.client_adapter import client_environment, logged_in
from jepsen_like.sim.clients.recorder import Recorder, make_value, name_of
from jepsen_like.sim.clients.users import credential_of
from jepsen_like.sim.kafka.client import KafkaClient
from jepsen_like.sim.kafka.consumer import KafkaConsumer
from jepsen_like.sim.kafka.producer import KafkaProducer
from jepsen_like.sim.options import SimOptions
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.loop import SimLoop
from jepsen_like.sim.ports.network import SimNetwork
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace
from jepsen_like.task_group import OrderedTaskGroup
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientError, NotReady
from streamlog.client.operate.admin import Admin
from streamlog.client.produce.partition_queue import RecordMetadata
from streamlog.client.produce.producer import Producer
from streamlog.client.records import TopicPartition
from streamlog.client.transport import Environment
from streamlog.model.errors import Reason

TOPIC: Final = "events"
ADMIN_PATIENCE_MS: Final = 60_000.0
POLL_MS: Final = 200
SMALL_BYTES: Final = 60
LARGE_BYTES: Final = (5_000, 40_000)
LARGE_PROBABILITY: Final = 0.02
PROBE_PAUSE_S: Final = 0.1
KEEP_EVERYTHING: Final = -1


@dataclass(slots=True)
class Client:
    """A client is one simulated process, with its event loop, network and environment."""

    name: str
    loop: SimLoop
    network: SimNetwork
    environment: Environment


@dataclass(slots=True)
class Workload:
    """The workload creates the topic, and starts the producers and consumers of a simulation."""

    scheduler: Scheduler
    fabric: Fabric
    trace: Trace
    options: SimOptions
    addresses: list[str]
    recorder: Recorder
    commit_end: Callable[[int], int]
    loops: list[SimLoop] = field(default_factory=list)
    defects: list[str] = field(default_factory=list)
    """Observations that only a defect can explain."""
    working: bool = True
    """Set this to False to stop the consumers."""
    witnessed: Counter[str] = field(default_factory=Counter)
    """The effects of faults that Kafka's clients counted. See `options.WITNESSED`."""
    _reset_from: Counter[int] = field(default_factory=Counter)

    def client(self, name: str, user: str = "") -> Client:
        """Create a client process. In a secured cluster, it logs in as `user`."""
        loop = self.scheduler.new_loop(name)
        self.loops.append(loop)
        network = SimNetwork(self.fabric, name, loop)
        rng = self.scheduler.random(name)
        environment = client_environment(network, SimClock(loop), rng)
        if user:
            environment = logged_in(environment, credential_of(self.options, user))
        return Client(name, loop, network, environment)

    def create_topic(self) -> asyncio.Task[None]:
        """Start a task that creates the topic as soon as the cluster can."""
        client = self.client("admin", "creator")
        return client.loop.create_task(self._create_topic(client))

    def start_producers(self) -> list[asyncio.Task[None]]:
        """Start the producers, and return tasks that end when all records have an outcome."""
        rng = self.scheduler.random("producers")
        tasks = []
        for number in range(self.options.producers):
            idempotent = number == 0 or rng.random() < 0.6
            name = f"{'sure' if idempotent else 'plain'}{number}"
            client = self.client(name, "writer")
            produce = self._produce_by_kafka if self.options.speaks_kafka(number) else self._produce
            tasks.append(client.loop.create_task(produce(client, idempotent=idempotent)))
        return tasks

    def start_consumers(self) -> list[asyncio.Task[None]]:
        """Start the consumers, and return tasks that end after `working` becomes False."""
        tasks = []
        for number in range(self.options.consumers):
            client = self.client(f"consumer{number}", "reader")
            consume = self._consume_by_kafka if self.options.speaks_kafka(number) else self._consume
            tasks.append(client.loop.create_task(consume(client)))
        return tasks

    def probe(self) -> asyncio.Task[None]:
        """Start a task that ends once the metadata and every partition have acknowledged a write."""
        client = self.client("probe", "prober")
        return client.loop.create_task(self._probe(client))

    def drain(self) -> asyncio.Task[None]:
        """Start a task that reads every partition from its start to its end."""
        client = self.client("drain", "reader")
        return client.loop.create_task(self._drain(client))

    def _bootstrap(self) -> str:
        return ",".join(self.addresses)

    def _kafka(self, client: Client, user: str) -> KafkaClient:
        rng = self.scheduler.random(f"{client.name} kafka")
        kafka = KafkaClient(client.network, self.options, user, rng)
        self.trace.add(client.name, f"acts as {'Java' if kafka.is_java else 'librdkafka'}")
        return kafka

    # Administration.

    async def _create_topic(self, client: Client) -> None:
        options = self.options
        config = {"message.timestamp.type": options.timestamps, **dict(options.tiered)}
        if options.segment_bytes:
            config["segment.bytes"] = str(options.segment_bytes)
        if options.retention_bytes:
            config["retention.bytes"] = str(options.retention_bytes)
        deadline_ms = client.environment.clock.monotonic_ms() + ADMIN_PATIENCE_MS
        async with Admin(self._bootstrap(), environment=client.environment) as admin:
            while True:
                try:
                    await admin.create_topic(
                        TOPIC,
                        partitions=self.options.partitions,
                        replication_factor=self.options.replication_factor,
                        config=config,
                    )
                except ClientError as error:
                    if error.reason == Reason.TOPIC_EXISTS.name:
                        break  # An earlier attempt succeeded.
                    self._look_at(client.name, error)
                    self.trace.add(client.name, f"topic is not created: {error}")
                    if client.environment.clock.monotonic_ms() > deadline_ms:
                        raise
                    await asyncio.sleep(0.1)
                else:
                    break
        self.trace.add(client.name, "topic is created")

    # Producing.

    async def _produce(self, client: Client, *, idempotent: bool) -> None:
        rng = self.scheduler.random(f"{client.name} load")
        producer = Producer(
            self._bootstrap(),
            linger_ms=rng.choice([0, 2, 20]),
            batch_bytes=rng.choice([500, 4_000, 256 * 1024]),
            compression=rng.choice(["zstd", "none"]),
            max_in_flight=rng.choice([1, 2, 5]),
            delivery_timeout_ms=rng.choice([500, 3_000, 30_000]),
            request_timeout_ms=rng.choice([1_000, 10_000]),
            buffer_bytes=rng.choice([64 * 1024, 64 * 1024 * 1024]),
            idempotence=idempotent,
            environment=client.environment,
        )
        await producer.start()
        await self._send_all(client, rng, partial(self._send, producer), idempotent=idempotent)
        await producer.close()

    async def _produce_by_kafka(self, client: Client, *, idempotent: bool) -> None:
        rng, kafka = self.scheduler.random(f"{client.name} load"), self._kafka(client, "writer")
        producer = KafkaProducer(kafka, self.recorder, self.witnessed, idempotent=idempotent)
        running = client.loop.create_task(producer.run())
        await self._send_all(client, rng, producer.send, idempotent=idempotent)
        producer.close()
        await running

    async def _send_all(
        self,
        client: Client,
        rng: random.Random,
        send: Callable[[Operation, bytes], Awaitable[None]],
        *,
        idempotent: bool,
    ) -> None:
        options = self.options
        numbers = [0] * options.partitions
        pause_s = options.record_pause_ms / 1000
        for _ in range(options.records_per_producer):
            partition_number = rng.randrange(options.partitions)
            number = numbers[partition_number]
            numbers[partition_number] += 1
            large = rng.random() < LARGE_PROBABILITY
            size = rng.randint(*LARGE_BYTES) if large else SMALL_BYTES
            name, value = make_value(client.name, partition_number, number, size)
            invoked = self.recorder.invoke(
                client.name,
                "send",
                partition_number,
                value=name,
                number=number,
                idempotent=idempotent,
            )
            await send(invoked, value)
            if rng.random() < 0.5:  # bursts and pauses
                await asyncio.sleep(4 * pause_s * rng.random())

    async def _send(self, producer: Producer, invoked: Operation, value: bytes) -> None:
        """Pass one record to the producer. Its outcome is recorded when it is known."""
        while True:
            try:
                producer.send_nowait(
                    TOPIC,
                    value,
                    partition=invoked.partition,
                    on_delivery=partial(self._delivered, invoked),
                )
            except NotReady:
                try:
                    await producer.room()
                except ClientError as error:
                    self._look_at(invoked.process, error)
                    self.recorder.fail(invoked, f"not sent: {error}")
                    return
            except ClientError as error:
                self._look_at(invoked.process, error)
                self.recorder.fail(invoked, f"not sent: {error}")
                return
            else:
                return

    def _delivered(
        self, invoked: Operation, metadata: RecordMetadata | None, error: ClientError | None
    ) -> None:
        if error is None:
            assert metadata is not None
            self.recorder.ok(invoked, offset=metadata.offset)
            return
        self._look_at(invoked.process, error)
        if error.indefinite:
            self.recorder.info(invoked, str(error))
        else:
            self.recorder.fail(invoked, str(error))

    async def _probe(self, client: Client) -> None:
        async with (
            Producer(self._bootstrap(), linger_ms=0, environment=client.environment) as producer,
            Admin(self._bootstrap(), environment=client.environment) as admin,
            OrderedTaskGroup() as probes,
        ):
            probes.create_task(self._probe_metadata(client, admin))
            for number in range(self.options.partitions):
                probes.create_task(self._probe_partition(client, producer, number))

    async def _probe_partition(
        self, client: Client, producer: Producer, partition_number: int
    ) -> None:
        for number in itertools.count():
            name, value = make_value(client.name, partition_number, number, SMALL_BYTES)
            invoked = self.recorder.invoke(
                client.name, "send", partition_number, value=name, number=number, idempotent=True
            )
            try:
                taken = await producer.send(TOPIC, value, partition=partition_number)
            except ClientError as error:
                self._delivered(invoked, None, error)
                self.trace.add(client.name, f"{partition_number} takes nothing: {error}")
                await asyncio.sleep(PROBE_PAUSE_S)
            else:
                self._delivered(invoked, taken, None)
                return

    async def _probe_metadata(self, client: Client, admin: Admin) -> None:
        """Set a topic setting to its current value, which still needs a majority to succeed."""
        retention_bytes = self.options.retention_bytes or KEEP_EVERYTHING
        while True:
            try:
                await admin.alter_topic(TOPIC, config={"retention.bytes": str(retention_bytes)})
            except ClientError as error:
                self._look_at(client.name, error)
                self.trace.add(client.name, f"the metadata decides nothing: {error}")
                await asyncio.sleep(PROBE_PAUSE_S)
            else:
                return

    # Consuming.

    async def _consume(self, client: Client) -> None:
        rng = self.scheduler.random(f"{client.name} load")
        pairs = [(TOPIC, number) for number in range(self.options.partitions)]
        consumer = Consumer(
            self._bootstrap(),
            below_start="earliest",
            rack=self.options.reader_rack,
            environment=client.environment,
        )
        async with consumer:
            consumer.assign(pairs, start="earliest")
            for number in range(self.options.partitions):
                self._assigned(client.name, number, 0)
            positions = dict.fromkeys(range(self.options.partitions), 0)
            while self.working:
                try:
                    polled = await consumer.getmany(
                        max_records=rng.choice([1, 10, 1_000]), timeout_ms=POLL_MS
                    )
                except ClientError as error:
                    self._look_at(client.name, error)
                    self.trace.add(client.name, f"poll failed: {error}")
                    await asyncio.sleep(0.1)
                    continue
                for topic_partition, records in polled.items():
                    got = tuple((record.offset, name_of(record.value)) for record in records)
                    self._polled(client.name, topic_partition.partition, got)
                    positions[topic_partition.partition] = got[-1][0] + 1
                if rng.random() < 0.05:
                    number = rng.randrange(self.options.partitions)
                    offset = rng.randint(0, positions[number])
                    await consumer.seek((TOPIC, number), offset)
                    self._assigned(client.name, number, offset)
                await asyncio.sleep(0.05 * rng.random())

    async def _consume_by_kafka(self, client: Client) -> None:
        consumer = KafkaConsumer(
            self._kafka(client, "reader"), self.recorder, self.witnessed, self._polled
        )
        await consumer.run(lambda: self.working)
        self._reset_from |= consumer.reset_from

    def _polled(self, process: str, number: int, got: tuple[tuple[int, str], ...]) -> None:
        self.recorder.ok(self.recorder.invoke(process, "poll", number), records=got)
        if got[-1][0] >= (end := self.commit_end(number)):
            self.defects.append(f"{process} read {got[-1]} when the commit was at {end}")

    def _assigned(self, process: str, number: int, offset: int) -> None:
        invoked = self.recorder.invoke(process, "assign", number)
        self.recorder.ok(invoked, offset=offset)

    async def _drain(self, client: Client) -> None:
        pairs = [TopicPartition(TOPIC, number) for number in range(self.options.partitions)]
        got: dict[int, list[tuple[int, str]]] = {n: [] for n in range(self.options.partitions)}
        invoked = [self.recorder.invoke(client.name, "drain", n) for _, n in pairs]
        async with Consumer(
            self._bootstrap(), below_start="earliest", environment=client.environment
        ) as consumer:
            consumer.assign(pairs, start="earliest")
            ends = await consumer.end_offsets(pairs)
            waiting = [topic_partition for topic_partition in pairs if ends[topic_partition] > 0]
            while waiting:
                polled = await consumer.getmany(max_records=10_000, timeout_ms=POLL_MS)
                for where, records in polled.items():
                    got[where.partition].extend((r.offset, name_of(r.value)) for r in records)
                waiting = [p for p in waiting if await consumer.position(p) < ends[p]]
            starts = await consumer.beginning_offsets(pairs)
        if any(starts.values()) and not self.options.retention_bytes:
            self.defects.append(f"records were deleted that are seconds old: {starts}")
        for operation, topic_partition in zip(invoked, pairs, strict=True):
            if (end := self._reset_from[topic_partition.partition]) > starts[topic_partition]:
                self.defects.append(
                    f"offset {end - 1} of {topic_partition} is kept, and was out of range"
                )
            drained = tuple(got[operation.partition])
            self.recorder.ok(operation, offset=starts[topic_partition], records=drained)

    def _look_at(self, who: str, error: ClientError) -> None:
        """Record the error as a defect if no fault explains it."""
        if is_defect(error):
            self.defects.append(f"{who} was told: {error}")
