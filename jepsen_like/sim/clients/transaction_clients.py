"""This module runs transactional writers and pipelines, whose instances hang, crash and overlap.

Writers put each transaction into `source`, a compacted topic and a topic that is trimmed. Pipelines
copy the committed records of `source` to `target`, and commit their offsets in the same transaction.
The instances here speak Kafka's protocol, and those in `native_transactions` use the client library.
`committed_readers` read all topics, and `checks.transactions` judges what they got.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from math import inf
from typing import Any, Final
from unittest.mock import patch

from jepsen_like.access.load import is_defect
from jepsen_like.sim.checks.transaction_replicas import TransactionReplicas
from jepsen_like.sim.checks.transactions import Outcome, Place, Read, Write
from jepsen_like.sim.clients.committed_readers import CommittedReaders
from jepsen_like.sim.clients.compaction_clients import short_waits
from jepsen_like.sim.clients.native_transactions import GROUP as NATIVE_GROUP
from jepsen_like.sim.clients.native_transactions import NativeInstance
from jepsen_like.sim.clients.transaction_load import SOURCE, TABLE, TAIL, TARGET, TransactionLoad
from jepsen_like.sim.clients.transaction_operator import TransactionOperator
from jepsen_like.sim.clients.workload import Client, Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.kafka.client import KafkaClient
from jepsen_like.sim.kafka.transactional import GROUP, Fenced, Requests, TransactionalProducer
from jepsen_like.sim.options import TRANSACTION_TOPICS
from jepsen_like.task_group import OrderedTaskGroup
from streamlog.client.errors import ClientError
from streamlog.client.operate.admin import Admin
from streamlog.client.transactions import session
from streamlog.model.errors import Reason
from streamlog.partitions import transactions as in_partitions
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from streamlog.protocols.kafka.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestTopic,
)
from streamlog.protocols.kafka.messages.sync_group import SyncGroupRequest
from streamlog.transactions import coordinator, machine
from streamlog.transactions.state import Entry

POLL_S: Final = 0.3
WRITERS: Final = 2
SESSION_MS: Final = 600_000
"""A pipeline's member sends no heartbeats, so its session outlasts the run."""

_Work = Callable[[Requests, Client], Awaitable[None]]
"""The life of one instance."""


@contextmanager
def small_limits(load: TransactionLoad) -> Iterator[None]:
    """Lower the limits that a short run would never reach, as far as the seed says."""
    options = load.options
    with ExitStack() as stack:
        stack.enter_context(short_waits())
        if options.epoch_max:
            stack.enter_context(patch.object(machine, "EPOCH_MAX", options.epoch_max))
        if most := options.aborted_to_clean:
            stack.enter_context(patch.object(in_partitions, "ABORTED_TO_CLEAN", most))
        if options.id_expiry_ms:
            is_expired = machine.is_expired

            def expires_sooner(entry: Entry, now_ms: int, usual_ms: int) -> bool:
                # In the end, a pipeline must be able to read past any number of aborted records.
                return is_expired(entry, now_ms, usual_ms if load.is_calm else options.id_expiry_ms)

            stack.enter_context(patch.object(machine, "is_expired", expires_sooner))
            stack.enter_context(patch.object(coordinator, "EXPIRE_CHECK_MS", 200))
            stack.enter_context(patch.object(session, "RENEW_AFTER_MS", options.id_expiry_ms / 2))
        yield


class TransactionClients:
    """This class runs all transactional clients of a simulation, and gathers the evidence."""

    def __init__(self, cluster: SimCluster, workload: Workload) -> None:
        self.load = load = TransactionLoad(workload)
        self.counts, self.evidence = load.counts, load.evidence
        self._workload, self._options = workload, workload.options
        self._scheduler = workload.scheduler
        self._rng = rng = self._scheduler.random("transactions")
        numbers = range(self._options.partitions)
        self._places = [(topic, number) for topic in TRANSACTION_TOPICS for number in numbers]
        self.replicas = TransactionReplicas(self._scheduler, cluster, self._places, self.counts)
        self._readers = CommittedReaders(load, self._places, self.replicas.follows)
        self._operator = workload.client("transaction operator", "keeper")
        self._late_probability = rng.choice([0.0, 0.05, 0.2])
        self._native_writers = rng.choice([0.0, 0.3, 0.6])
        """The probability that an instance of a writer uses the client library."""
        self._has_native_pipelines, self._has_retention = rng.random() < 0.35, rng.random() < 0.4
        self.evidence.offsets_pass_holes = self._has_native_pipelines
        self._source_ends: dict[Place, int] | None = None
        """The offset after each source's last committed record, once the writers are done."""

    def create(self) -> asyncio.Task[None]:
        """Start a task that creates the topics."""
        return self._operator.loop.create_task(self._create())

    def start(self) -> None:
        """Start all clients."""
        self.replicas.start()
        self._reading = self._readers.start()
        self._writers = [self._run(f"writer{n}", self._write) for n in range(WRITERS)]
        works: list[_Work] = [partial(self._copy, e) for e in self._places if e[0] == SOURCE]
        if self._has_native_pipelines:
            works = [self._copy_natively] * len(works)
        self._pipelines = [self._run(f"pipeline{n}", work) for n, work in enumerate(works)]
        operator = TransactionOperator(self.load, self._operator, self._requests(self._operator))
        self._operating = self._operator.loop.create_task(operator.run())

    def finish_writers(self) -> list[asyncio.Task[None]]:
        """Return tasks that end with the writers. Some leave their last transaction open."""
        self.load.is_calm, self._readers.rewinds = True, False
        return [*self._writers, self._operating]

    def finish_pipelines(self, sources: Sequence[Read]) -> list[asyncio.Task[None]]:
        """Return tasks that end when every record in these reads of the sources is copied."""
        self._source_ends = _ends(sources)
        return self._pipelines

    def read_group_offsets(self) -> asyncio.Task[None]:
        """Start a task that adds the pipelines' final offsets to the evidence."""

        async def read() -> None:
            requests = self._requests(self._operator)
            for place in (each for each in self._places if each[0] == SOURCE):
                group = self._group_of(place)
                self.evidence.group_offsets[place] = await _group_offset(requests, group, place)

        return self._operator.loop.create_task(read())

    def reader_behind(self) -> str | None:
        """Describe a reader that has not reached the last committed record, or return None."""
        for task in self._reading:
            if task.done():
                task.result()
        for reader, positions in self._readers.positions.items():
            for place, end in _ends(self.evidence.finals).items():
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
        for read in self.evidence.finals:
            if read.place[0] == TARGET and self._has_native_pipelines:
                self.counts["record copied by a native pipeline"] += len(read.records)
            if self._has_retention and not self.counts["trimmed"]:
                self.counts["records deleted by retention"] += read.first

    async def _create(self) -> None:
        options = self._options
        plain = {"segment.bytes": str(16 << 10), "message.timestamp.type": options.timestamps}
        plain |= dict(options.tiered)
        compacted = {
            **({"remote.storage.enable": "false"} if options.tiered else {}),
            "cleanup.policy": "compact",
            "max.compaction.lag.ms": "1000",
            "min.cleanable.dirty.ratio": "0.01",
        }
        special = {TABLE: compacted}
        if self._has_retention:
            special[TAIL] = {"retention.bytes": "8000"}
            self.evidence.deletable_below = {e: inf for e in self._places if e[0] == TAIL}
        async with Admin(self._workload.addresses, environment=self._operator.environment) as admin:
            for topic in TRANSACTION_TOPICS:
                while True:
                    try:
                        await admin.create_topic(
                            topic,
                            partitions=options.partitions,
                            replication_factor=options.replication_factor,
                            config=plain | special.get(topic, {}),
                        )
                    except ClientError as error:
                        if is_defect(error) and error.reason != Reason.TOPIC_EXISTS.name:
                            raise
                        if error.reason != Reason.TOPIC_EXISTS.name:
                            await asyncio.sleep(0.1)
                            continue
                    break

    # Instances.

    def _run(self, role: str, work: _Work) -> asyncio.Task[None]:
        process = self._workload.client(role, "keeper")
        return process.loop.create_task(self._supervise(process, work))

    def _requests(self, process: Client) -> Requests:
        rng = self._scheduler.random(f"instance {next(self.load.numbers)}")
        client = KafkaClient(process.network, self._options, "keeper", rng)
        return Requests(client, self.counts, self._late_probability)

    async def _supervise(self, process: Client, work: _Work) -> None:
        """Replace the instance when it ends, and sometimes while it still runs or after a crash."""
        rng = self._scheduler.random(f"{process.name} supervisor")

        async def instance() -> bool:
            try:
                await work(self._requests(process), process)
            except Fenced as fenced:
                self._workload.trace.add(process.name, f"an instance ends: {fenced}")
                self.counts["instance fenced"] += 1
                return False
            return True

        async with OrderedTaskGroup() as tasks:
            while True:
                running = tasks.create_task(instance())
                await asyncio.wait([running], timeout=5 * rng.random())
                if self.load.is_calm and await running:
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
        producer = TransactionalProducer(
            requests, name, self.load.timeout_ms, own_epochs=own_epochs
        )
        await producer.init()
        return producer

    async def _send(
        self, requests: Requests, producer: TransactionalProducer, writes: Sequence[Write]
    ) -> None:
        values = [self.load.value_of(requests.client.rng, write) for write in writes]
        await producer.add([writes[0].place])
        await producer.send(writes, values)

    # Writers.

    async def _write(self, requests: Requests, process: Client) -> None:
        rng, role = requests.client.rng, process.name
        if rng.random() < self._native_writers:
            await NativeInstance(self.load, process, rng).write()
            return
        producer = await self._producer(requests, role)
        while not self.load.is_calm:
            try:
                await self._write_one(requests, producer, role)
            except Fenced:
                await producer.init()  # This fails if another instance has the id.
                self.counts["resumed after a timeout"] += 1
            await self.load.rest(rng)

    async def _write_one(
        self, requests: Requests, producer: TransactionalProducer, role: str
    ) -> None:
        rng, transaction = requests.client.rng, self.load.transaction(role)
        for writes in self.load.batches(rng, transaction):
            await self._send(requests, producer, writes)
            await self.load.think(rng)
        if self.load.is_calm and rng.random() < 0.5:
            self.counts["transaction left open"] += 1
        else:
            await producer.end(transaction, commit=rng.random() < 0.7)

    # Pipelines.

    def _group_of(self, source: Place) -> str:
        return NATIVE_GROUP if self._has_native_pipelines else f"copiers{source[1]}"

    async def _copy_natively(self, requests: Requests, process: Client) -> None:
        async def until_copied() -> None:
            while self._source_ends is None:
                await asyncio.sleep(POLL_S)
            for source, end in self._source_ends.items():
                while await _group_offset(requests, NATIVE_GROUP, source) < end:
                    await asyncio.sleep(POLL_S)

        await NativeInstance(self.load, process, requests.client.rng).copy(until_copied)

    async def _copy(self, source: Place, requests: Requests, process: Client) -> None:
        rng, member = requests.client.rng, tuple[Any, ...]()
        role, group = process.name, self._group_of(source)
        name = f"{role}-{next(self.load.numbers)}" if self.load.by_membership else role
        producer = await self._producer(requests, name)
        if self.load.by_membership:
            member = await _join(requests, group)
        offset = position = await _group_offset(requests, group, source)
        while self._source_ends is None or offset < self._source_ends.get(source, 0):
            read = await self._readers.fetch(requests.client, source, position)
            if not (records := read.records[: rng.choice([2, 50, 50])]):
                position = read.end
                continue
            position = records[-1][0] + 1
            transaction = self.load.transaction(name)
            transaction.group_offset = source, position
            place = TARGET, rng.randrange(self._options.partitions)
            writes = [Write(transaction, place, copy_of=original) for _, original in records]
            await self._send(requests, producer, writes)
            await self.load.think(rng)
            await producer.stage(group, member, source, position)
            await self.load.think(rng)
            if (
                not self.load.is_calm and rng.random() < 0.1
            ):  # A successor may ask for the offset now.
                await asyncio.sleep(0.8 * rng.random())
            await producer.end(transaction, commit=(commit := rng.random() < 0.8))
            offset = position = position if commit else offset


def _ends(reads: Sequence[Read]) -> dict[Place, int]:
    """Return for each partition the offset after the last record that any of the reads has."""
    return dict(sorted((each.place, each.records[-1][0] + 1) for each in reads if each.records))


async def _join(requests: Requests, group: str) -> tuple[int, str, str]:
    """Replace the group's only static member. Return the generation and the member's two ids."""
    protocols = [JoinGroupRequestProtocol("all", b"")]
    join = JoinGroupRequest(group, SESSION_MS, SESSION_MS, "", "copier", "copiers", protocols)
    joined = await requests.ask((GROUP, group), join)
    member = joined.generation_id, joined.member_id, "copier"
    await requests.ask((GROUP, group), SyncGroupRequest(group, *member, "copiers", "all"))
    return member


async def _group_offset(requests: Requests, group: str, source: Place) -> int:
    topics = [OffsetFetchRequestTopic(source[0], [source[1]])]
    answer = await requests.ask(
        (GROUP, group),
        OffsetFetchRequest(group, topics, require_stable=True),
        7,
        lambda answer: answer.error_code or answer.topics[0].partitions[0].error_code,
    )
    return max(0, int(answer.topics[0].partitions[0].committed_offset))
