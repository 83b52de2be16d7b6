"""This module runs transactional writers and pipelines, whose instances hang, crash and overlap.

Writers put each transaction into `source` and a compacted topic. One pipeline for each partition of
`source` copies its committed records to `target`, and commits its offset in the same transaction.
`committed_readers` read all three topics, and `checks.transactions` judges what they got.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final
from unittest.mock import patch

from jepsen_like.access.load import is_defect
from jepsen_like.sim.checks.compacted_replicas import TOPIC as TABLE
from jepsen_like.sim.checks.transaction_replicas import TransactionReplicas
from jepsen_like.sim.checks.transactions import Evidence, Outcome, Place, Transaction, Write
from jepsen_like.sim.clients.committed_readers import CommittedReaders
from jepsen_like.sim.clients.compaction_clients import short_waits
from jepsen_like.sim.clients.recorder import make_value
from jepsen_like.sim.clients.workload import Client, Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.kafka.client import KafkaClient
from jepsen_like.sim.kafka.transactional import GROUP, Fenced, Requests, TransactionalProducer
from jepsen_like.sim.options import TRANSACTION_TOPICS, SimOptions
from jepsen_like.task_group import OrderedTaskGroup
from streamlog.client.errors import ClientError
from streamlog.client.operate.admin import Admin
from streamlog.model.errors import Reason
from streamlog.partitions import transactions as in_partitions
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from streamlog.protocols.kafka.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestTopic,
)
from streamlog.protocols.kafka.messages.sync_group import SyncGroupRequest
from streamlog.transactions import machine

SOURCE, TARGET, _ = TRANSACTION_TOPICS
WRITERS: Final = 2
SESSION_MS: Final = 600_000
"""A pipeline's member sends no heartbeats, so its session outlasts the run."""


@contextmanager
def small_limits(options: SimOptions) -> Iterator[None]:
    """Lower the limits that a short run would never reach, as far as the seed says."""
    with ExitStack() as stack:
        stack.enter_context(short_waits())
        if options.epoch_max:
            stack.enter_context(patch.object(machine, "EPOCH_MAX", options.epoch_max))
        if most := options.aborted_to_clean:
            stack.enter_context(patch.object(in_partitions, "ABORTED_TO_CLEAN", most))
        yield


class TransactionClients:
    """This class runs all transactional clients of a simulation, and gathers the evidence."""

    def __init__(self, cluster: SimCluster, workload: Workload) -> None:
        self.counts: Counter[str] = Counter()
        self.evidence = Evidence()
        self._workload, self._options = workload, workload.options
        self._scheduler = workload.scheduler
        self._rng = rng = self._scheduler.random("transactions")
        numbers = range(self._options.partitions)
        self._places = [(topic, number) for topic in TRANSACTION_TOPICS for number in numbers]
        self.replicas = TransactionReplicas(self._scheduler, cluster, self._places, self.counts)
        self._readers = CommittedReaders(workload, self.evidence, self._places, self.counts)
        self._operator = workload.client("transaction operator", "keeper")
        self._timeout_ms, self._keys = rng.choice([1_000, 2_500]), rng.choice([3, 40])
        self._late_probability = rng.choice([0.0, 0.05, 0.2])
        self._by_membership = rng.random() < 0.5
        """Whether each instance of a pipeline has its own id, so that only its group fences it."""
        self._is_calm = False
        self._source_ends: dict[Place, int] | None = None
        """The offset after each source's last committed record, once the writers are done."""
        self._numbers = itertools.count()

    def create(self) -> asyncio.Task[None]:
        """Start a task that creates the topics."""
        return self._operator.loop.create_task(self._create())

    def start(self) -> None:
        """Start all clients."""
        self.replicas.start()
        self._reading = self._readers.start()
        self._writers = [self._run(f"writer{n}", self._write) for n in range(WRITERS)]
        self._pipelines = [
            self._run(f"pipeline{n}", partial(self._copy, (SOURCE, n)))
            for n in range(self._options.partitions)
        ]

    def finish_writers(self) -> list[asyncio.Task[None]]:
        """Return tasks that end with the writers. Some leave their last transaction open."""
        self._is_calm, self._readers.rewinds = True, False
        return self._writers

    def finish_pipelines(self) -> list[asyncio.Task[None]]:
        """Return tasks that end when all is copied. The final reads of the sources must exist."""
        self._source_ends = self._ends()
        return self._pipelines

    def read_group_offsets(self) -> asyncio.Task[None]:
        """Start a task that adds the pipelines' final offsets to the evidence."""

        async def read() -> None:
            requests = self._requests(self._operator)
            for place in (each for each in self._places if each[0] == SOURCE):
                self.evidence.group_offsets[place] = await _group_offset(requests, place)

        return self._operator.loop.create_task(read())

    def reader_behind(self) -> str | None:
        """Describe a reader that has not reached the last committed record, or return None."""
        for task in self._reading:
            if task.done():
                task.result()
        for reader, positions in self._readers.positions.items():
            for place, end in self._ends().items():
                if positions[place] < end:
                    return f"{reader} is at offset {positions[place]} of {place}, not at {end}"
        return None

    def count_outcomes(self) -> None:
        """Count the transactions by what their producers know."""
        transactions = dict.fromkeys(each.transaction for each in self.evidence.writes.values())
        outcomes = Counter(each.outcome for each in transactions)
        self.counts["transactions committed"] = outcomes[Outcome.COMMITTED]
        self.counts["transactions not committed"] = outcomes[Outcome.NOT_COMMITTED]
        self.counts["commit refused"] = outcomes[Outcome.REFUSED]
        self.counts["commit of unknown outcome"] = outcomes[Outcome.UNKNOWN]
        self.counts["records copied"] = sum(bool(e.copy_of) for e in self.evidence.writes.values())

    def _ends(self) -> dict[Place, int]:
        return {e.place: e.records[-1][0] + 1 for e in self.evidence.finals if e.records}

    async def _create(self) -> None:
        options = self._options
        plain = {"segment.bytes": str(16 << 10), "message.timestamp.type": options.timestamps}
        compacted = {
            "cleanup.policy": "compact",
            "max.compaction.lag.ms": "1000",
            "min.cleanable.dirty.ratio": "0.01",
        }
        async with Admin(self._workload.addresses, environment=self._operator.environment) as admin:
            for topic in TRANSACTION_TOPICS:
                while True:
                    try:
                        await admin.create_topic(
                            topic,
                            partitions=options.partitions,
                            replication_factor=options.replication_factor,
                            config=plain | compacted if topic == TABLE else plain,
                        )
                    except ClientError as error:
                        if is_defect(error) and error.reason != Reason.TOPIC_EXISTS.name:
                            raise
                        if error.reason != Reason.TOPIC_EXISTS.name:
                            await asyncio.sleep(0.1)
                            continue
                    break

    # Instances.

    def _run(
        self, role: str, work: Callable[[Requests, str], Awaitable[None]]
    ) -> asyncio.Task[None]:
        process = self._workload.client(role)
        return process.loop.create_task(self._supervise(process, work))

    def _requests(self, process: Client) -> Requests:
        rng = self._scheduler.random(f"instance {next(self._numbers)}")
        client = KafkaClient(process.network, self._options, "keeper", rng)
        return Requests(client, self.counts, self._late_probability)

    async def _supervise(
        self, process: Client, work: Callable[[Requests, str], Awaitable[None]]
    ) -> None:
        """Replace the instance when it ends, and sometimes while it still runs or after a crash."""
        rng = self._scheduler.random(f"{process.name} supervisor")

        async def instance() -> bool:
            try:
                await work(self._requests(process), process.name)
            except Fenced as fenced:
                self._workload.trace.add(process.name, f"an instance ends: {fenced}")
                self.counts["instance fenced"] += 1
                return False
            return True

        async with OrderedTaskGroup() as tasks:
            while True:
                running = tasks.create_task(instance())
                await asyncio.wait([running], timeout=5 * rng.random())
                if self._is_calm and await running:
                    return
                if not running.done():
                    crashes = rng.random() < 0.3
                    self.counts["instance crashed" if crashes else "zombie left running"] += 1
                    if crashes:
                        running.cancel()
                        await asyncio.sleep(rng.random())

    async def _producer(self, requests: Requests, name: str) -> TransactionalProducer:
        own_epochs = requests.client.rng.random() < 0.5
        self.counts["instance of KIP-890" if own_epochs else "instance of the older flow"] += 1
        producer = TransactionalProducer(requests, name, self._timeout_ms, own_epochs=own_epochs)
        await producer.init()
        return producer

    async def _think(self, requests: Requests) -> None:
        """Pause inside a transaction, and rarely for longer than its timeout."""
        rng = requests.client.rng
        hangs = not self._is_calm and rng.random() < 0.02
        await asyncio.sleep(rng.random() * (1.5 * self._timeout_ms / 1_000 if hangs else 0.06))

    async def _send(
        self, requests: Requests, producer: TransactionalProducer, writes: Sequence[Write]
    ) -> None:
        values = []
        for write in writes:
            size, number = requests.client.rng.choice([10, 900]), next(self._numbers)
            name, value = make_value(write.transaction.name, write.place[1], number, size)
            self.evidence.writes[name] = write
            values.append(value)
        await producer.add([writes[0].place])
        await producer.send(writes, values)

    # Writers.

    async def _write(self, requests: Requests, role: str) -> None:
        producer = await self._producer(requests, role)
        while not self._is_calm:
            try:
                await self._write_one(requests, producer, role)
            except Fenced:
                await producer.init()  # This succeeds only after a timeout.
                self.counts["resumed after a timeout"] += 1
            await asyncio.sleep(0.2 * requests.client.rng.random())

    async def _write_one(
        self, requests: Requests, producer: TransactionalProducer, role: str
    ) -> None:
        """The first batch goes to a source, where no compaction hides whether it counts."""
        rng, transaction = requests.client.rng, Transaction(f"{role}-{next(self._numbers)}")
        for topic in (SOURCE, *rng.choices([SOURCE, TABLE, TABLE], k=rng.randrange(4))):
            place = topic, rng.randrange(self._options.partitions)
            keys = (b"k%d" % rng.randrange(self._keys) for _ in range(rng.choice([1, 3])))
            writes = [Write(transaction, place, key if topic == TABLE else None) for key in keys]
            await self._send(requests, producer, writes)
            await self._think(requests)
        if self._is_calm and rng.random() < 0.5:
            self.counts["transaction left open"] += 1
        else:
            await producer.end(transaction, commit=rng.random() < 0.7)

    # Pipelines.

    async def _copy(self, source: Place, requests: Requests, role: str) -> None:
        rng, member = requests.client.rng, tuple[Any, ...]()
        name = f"{role}-{next(self._numbers)}" if self._by_membership else role
        producer = await self._producer(requests, name)
        if self._by_membership:
            member = await _join(requests, source)
        offset = position = await _group_offset(requests, source)
        while self._source_ends is None or offset < self._source_ends.get(source, 0):
            read = await self._readers.fetch(requests.client, source, position)
            if not (records := read.records[: rng.choice([2, 50, 50])]):
                position = read.end
                continue
            position = records[-1][0] + 1
            transaction = Transaction(f"{role}-{next(self._numbers)}")
            transaction.group_offset = source, position
            place = TARGET, rng.randrange(self._options.partitions)
            writes = [Write(transaction, place, copy_of=original) for _, original in records]
            await self._send(requests, producer, writes)
            await self._think(requests)
            await producer.stage(_group_of(source), member, source, position)
            await self._think(requests)
            if not self._is_calm and rng.random() < 0.1:  # A successor may ask for the offset now.
                await asyncio.sleep(0.8 * rng.random())
            await producer.end(transaction, commit=(commit := rng.random() < 0.8))
            offset = position = position if commit else offset


def _group_of(source: Place) -> str:
    return f"copiers{source[1]}"


async def _join(requests: Requests, source: Place) -> tuple[int, str, str]:
    """Replace the group's only static member. Return the generation and the member's two ids."""
    group, protocols = _group_of(source), [JoinGroupRequestProtocol("all", b"")]
    join = JoinGroupRequest(group, SESSION_MS, SESSION_MS, "", "copier", "copiers", protocols)
    joined = await requests.ask((GROUP, group), join)
    member = joined.generation_id, joined.member_id, "copier"
    await requests.ask((GROUP, group), SyncGroupRequest(group, *member, "copiers", "all"))
    return member


async def _group_offset(requests: Requests, source: Place) -> int:
    group, topics = _group_of(source), [OffsetFetchRequestTopic(source[0], [source[1]])]
    answer = await requests.ask(
        (GROUP, group),
        OffsetFetchRequest(group, topics, require_stable=True),
        7,
        lambda answer: answer.error_code or answer.topics[0].partitions[0].error_code,
    )
    return max(0, int(answer.topics[0].partitions[0].committed_offset))
