"""This module writes, trims, erases and reconfigures a compacted topic in a simulation.

`replayers` read the topic, `checks.compacted_replicas` gathers the evidence, and
`checks.compaction` judges it.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final, NamedTuple
from unittest.mock import patch

from jepsen_like.access.load import is_defect
from jepsen_like.checkers.history import Operation
from jepsen_like.sim.checks.compacted_replicas import TOPIC, CompactedReplicas, summary_of
from jepsen_like.sim.checks.compaction import Policy, Trim, violations
from jepsen_like.sim.clients.recorder import Recorder
from jepsen_like.sim.clients.replayers import Replayers
from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.kafka.client import KafkaClient
from jepsen_like.sim.kafka.producer import KafkaProducer
from jepsen_like.sim.options import CLOCK_FAULTS
from streamlog.client.errors import ClientError
from streamlog.client.operate.admin import Admin
from streamlog.client.operate.erasure_receipt import ErasureReceipt
from streamlog.client.produce.partition_queue import RecordMetadata
from streamlog.client.produce.producer import Producer
from streamlog.model.errors import Reason
from streamlog.partitions import cleaner

BURSTS_PER_RECORD: Final = 4
"""The ratio of a writer's bursts to `records_per_producer`, so that shrinking reduces both."""
LONG_MS: Final = 7 * 86_400_000
OBSERVE_EVERY_S: Final = 0.05
MERGE: Final = "delete"
"""The policy under which `merge.batches`, which is usually on, takes effect."""
POLICIES: Final = (
    *3 * [("compact",)],
    ("compact,delete",),
    (MERGE,),
    (MERGE, "compact"),
    ("compact", MERGE, "compact,delete"),
)
"""The policies between which a seed's operator switches. The topic begins with the first."""
TIERED_POLICIES: Final = (*3 * [(MERGE,)], (MERGE, MERGE, "compact"), ("compact", MERGE, MERGE))
"""The same if there is an object store. The topic is tiered whenever it is not compacted."""


def short_waits() -> AbstractContextManager[object]:
    """Make leaders release cleaned entries after a second, so that absent replicas need a copy."""
    return patch.multiple(cleaner, FOLLOWER_WAIT_MS=1_000, ERASURE_WAIT_MS=500)


class _Send(NamedTuple):
    invoked: Operation
    key: bytes
    value: bytes | None
    headers: list[tuple[str, bytes]]


class CompactionClients:
    """This class runs the clients of the compacted topic, and keeps their own history."""

    def __init__(self, cluster: SimCluster, workload: Workload) -> None:
        self.counts: Counter[str] = Counter()
        self.replicas = CompactedReplicas(workload.scheduler, cluster, self.counts)
        self._cluster, self._workload, self._options = cluster, workload, workload.options
        self._scheduler = workload.scheduler
        self._rng = rng = self._scheduler.random("compaction")
        self._operator = workload.client("table operator", "keeper")
        self._replayers = Replayers(workload, self.replicas, self.counts)
        self._recorder = Recorder(self._scheduler)
        self._sends: dict[str, _Send] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._receipts: list[str] = []
        self._is_calm = False
        self._keys, self._tombstones = rng.choice([4, 30, 150]), rng.choice([0.05, 0.3])
        self._policies = rng.choice(TIERED_POLICIES if self._options.tiered else POLICIES)
        self._max_lag_ms = rng.choice([1_500, 1_500, LONG_MS])
        self._policy = Policy(
            retention_s=rng.choice([3, 6]),
            min_lag_s=rng.choice([0, 0, 1.5]),
            delete_retention_s=rng.choice([0.1, 0.5, 1.0]),
            drift=self._options.drift,
            clocks_jump=any(each in self._options.faults for each in CLOCK_FAULTS),
        )

    def create(self) -> asyncio.Task[None]:
        """Start a task that creates the topic."""
        return self._operator.loop.create_task(self._create())

    def start(self) -> None:
        """Start the writers, the readers and the operator."""
        self.replicas.topic_id = self._cluster.topic_id(TOPIC)
        native, kafka = self._workload.client("native", "keeper"), self._workload.client("kafka")
        rng = self._scheduler.random("kafka kafka")
        kafka_client = KafkaClient(kafka.network, self._options, "keeper", rng, TOPIC)
        producer = Producer(
            self._workload.addresses,
            linger_ms=self._rng.choice([0, 20]),
            compression=self._rng.choice(["zstd", "none"]),
            delivery_timeout_ms=self._rng.choice([3_000, 30_000]),
            request_timeout_ms=1_000,
            environment=native.environment,
        )
        self._operating = self._operator.loop.create_task(self._operate())
        self._erasing = self._operator.loop.create_task(self._check_erasures())
        self._tasks += [
            native.loop.create_task(self._write(producer)),
            kafka.loop.create_task(self._write_by_kafka(kafka_client)),
        ]
        self._readers = self._replayers.start()
        self._observe()

    def finish(self) -> list[asyncio.Task[None]]:
        """Return tasks that end when the writers are done and the final settings are in force."""
        self._is_calm = True
        return [*self._tasks, self._operator.loop.create_task(self._calm_settings())]

    def stop_readers(self) -> list[asyncio.Task[None]]:
        """Return tasks that end when the readers have stopped and every erasure is complete."""
        self._replayers.working = False
        return [*self._readers, self._erasing]

    def read_replicas(self) -> str | None:
        """Read all replicas if their cleaners have finished, or else describe what to wait for."""
        numbers, replicas = range(self._options.partitions), self.replicas
        waiting = next(filter(None, map(replicas.unfinished, numbers)), None)
        return waiting or next(filter(None, map(replicas.read_finals, numbers)), None)

    def violations(self) -> Iterator[str]:
        """Check the evidence of all partitions."""
        evidence = self.replicas.evidence
        for ok in (each for each in self._recorder.history if each.kind == "ok"):
            _, key, value, _ = self._sends[ok.value]
            evidence[ok.partition].acknowledged.append((ok.offset, key, summary_of(value)))
        for number, each in evidence.items():
            if not self.replicas.is_recorded(number):
                self.counts["compacted partitions not judged"] += 1
                continue
            self.counts["compacted partitions judged"] += 1
            self.counts["keyed records"] += len(each.log)
            for final in each.finals[:1]:
                kept = sum(record.offset >= final.first for record in each.log)
                self.counts["records cleaned away"] += kept - len(final.records)
                trimmed = max((trim.before for trim in each.trims), default=0)
                self.counts["start moved by retention"] += final.first > trimmed
            yield from (f"{found} in {TOPIC}/{number}" for found in violations(each, self._policy))

    def _observe(self) -> None:
        for number in range(self._options.partitions):
            self.replicas.observe(number)
        self._scheduler.call_later(OBSERVE_EVERY_S, self._observe)

    def _look_at(self, error: ClientError) -> None:
        if is_defect(error):
            self._workload.defects.append(f"a client of {TOPIC} was told: {error}")

    # Writing.

    async def _records(self, writer: str) -> AsyncIterator[_Send]:
        """Yield records in bursts. The keys drift, so that old ones keep their last record."""
        rng, options = self._scheduler.random(f"{writer} records"), self._options
        bursts = BURSTS_PER_RECORD * options.records_per_producer
        for burst in range(bursts):
            number = rng.randrange(options.partitions)
            for _ in range(rng.choice([1, 3, 12])):
                name = f"{writer}-{len(self._sends)}"
                key = b"k%d" % (rng.randrange(self._keys) + burst // 4)
                value = f"{name}|".encode() + rng.randbytes(rng.choice([10, 300, 1_500]))
                self._sends[name] = send = _Send(
                    self._recorder.invoke(writer, "send", number, value=name),
                    key,
                    None if rng.random() < self._tombstones else value,
                    [("name", name.encode())],
                )
                self.replicas.sent_s[name.encode()] = self._scheduler.now
                yield send
            await asyncio.sleep(2 * rng.random() * options.load_ms / 1_000 / bursts)

    async def _write(self, producer: Producer) -> None:
        async with producer:
            async for invoked, key, value, headers in self._records("native"):
                producer.send_nowait(
                    TOPIC,
                    value,
                    key=key,
                    headers=headers,
                    partition=invoked.partition,
                    on_delivery=partial(self._delivered, invoked),
                )

    def _delivered(
        self, invoked: Operation, metadata: RecordMetadata | None, error: ClientError | None
    ) -> None:
        if metadata is not None:
            self._recorder.ok(invoked, offset=metadata.offset)
        elif error is not None:
            self._look_at(error)

    async def _write_by_kafka(self, client: KafkaClient) -> None:
        producer = KafkaProducer(client, self._recorder, self._workload.witnessed, idempotent=True)
        running = client.loop.create_task(producer.run())
        async for invoked, key, value, headers in self._records("kafka"):
            await producer.send(invoked, value, (key, headers))
        producer.close()
        await running

    # Operating.

    def _admin(self) -> Admin:
        return Admin(self._workload.addresses, environment=self._operator.environment)

    def _requesting(self, policy: str) -> dict[str, str]:
        """Return the setting for a cleanup policy, and tell the checks what it allows from now on."""
        now_s, old = self._scheduler.now, self._policy
        self._policy = replace(
            old,
            compacts_from_s=min(old.compacts_from_s, now_s if "compact" in policy else inf),
            deletes_from_s=min(old.deletes_from_s, now_s if "delete" in policy else inf),
        )
        self._workload.trace.add("operator", f"requests the policy {policy}")
        if tiered := dict(self._options.tiered):
            tiered["remote.storage.enable"] = str(policy == MERGE).lower()
        return {"cleanup.policy": policy, **tiered}

    async def _create(self) -> None:
        options, policy = self._options, self._policy
        settings = {
            **self._requesting(self._policies[0]),
            "merge.batches": self._rng.choice(["true", "false"]) if options.tiered else "true",
            "segment.bytes": 16 << 10,
            "retention.ms": round(1_000 * policy.retention_s),
            "delete.retention.ms": round(1_000 * policy.delete_retention_s),
            "min.compaction.lag.ms": round(1_000 * policy.min_lag_s),
            "max.compaction.lag.ms": self._max_lag_ms,
            "min.cleanable.dirty.ratio": self._rng.choice([0.01, 0.3]),
            "message.timestamp.type": options.timestamps,
        }
        async with self._admin() as admin:
            while True:
                try:
                    await admin.create_topic(
                        TOPIC,
                        partitions=options.partitions,
                        replication_factor=options.replication_factor,
                        config={name: str(value) for name, value in settings.items()},
                    )
                except ClientError as error:
                    if error.reason != Reason.TOPIC_EXISTS.name:
                        self._look_at(error)
                        await asyncio.sleep(0.1)
                        continue
                return

    async def _operate(self) -> None:
        rng = self._scheduler.random("table operator load")
        trims, erases = rng.random() < 0.5, rng.random() < 0.5
        async with self._admin() as admin:
            while not self._is_calm:
                await asyncio.sleep(3 * rng.random())
                number = rng.randrange(self._options.partitions)
                try:
                    if erases and rng.random() < 0.6:
                        await self._erase(admin, rng, number)
                    if trims and rng.random() < 0.6:
                        await self._trim(admin, rng, number)
                    if len(self._policies) > 1:
                        config = self._requesting(rng.choice(self._policies))
                        await admin.alter_topic(TOPIC, config=config)
                        self.counts["policy changed"] += 1
                except ClientError as error:
                    self._look_at(error)

    async def _trim(self, admin: Admin, rng: random.Random, number: int) -> None:
        evidence, end = self.replicas.evidence[number], self._recorder.ends.get(number, 0)
        trim = Trim(rng.randint(0, end // rng.choice([1, 3, 3])), self._scheduler.now)
        evidence.trims.append(trim)
        self._workload.trace.add("operator", f"trims {TOPIC}/{number} before {trim.before}")
        await admin.trim({(TOPIC, number): trim.before})
        evidence.trims[-1] = trim._replace(done_s=self._scheduler.now)
        self.counts["trim inside a batch"] += trim.before in self.replicas.inside_batches[number]

    async def _erase(self, admin: Admin, rng: random.Random, number: int) -> None:
        log = self.replicas.evidence[number].log
        if keys := [record.key for record in rng.sample(log, min(len(log), 2))]:
            self.replicas.keys_to_erase |= dict.fromkeys(keys)
            self._workload.trace.add("operator", f"erases {keys}")
            self._receipts.append(await admin.erase_keys(TOPIC, keys))

    async def _check_erasures(self) -> None:
        """Ask about the oldest erasure until it is complete, and then about the next."""
        async with self._admin() as admin:
            while self._receipts or not self._operating.done():
                await asyncio.sleep(0.3)
                try:
                    if not self._receipts:
                        continue
                    report = await admin.check_erasure(TOPIC, self._receipts[0])
                except ClientError as error:
                    self._look_at(error)
                    continue
                if report.complete:
                    self.counts["erasure completed"] += 1
                    for order in ErasureReceipt.decode(self._receipts.pop(0)).orders():
                        self.replicas.erased(order.partition, order.position)
                elif self._is_calm and len(self._cluster.members()) < self._options.nodes:
                    return  # A retired node keeps its files.

    async def _calm_settings(self) -> None:
        """End retention, and have everything compacted unless the topic only merges or is tiered."""
        await self._operating
        config = {"retention.ms": str(LONG_MS)}
        if self._policies != (MERGE,) and not self._options.tiered:
            config |= {**self._requesting("compact"), "max.compaction.lag.ms": "1500"}
            has_wrong_time = self._policy.clocks_jump or "wrong clock" in self._options.faults
            for number in range(self._options.partitions):
                self.replicas.evidence[number].is_fully_compacted = not has_wrong_time
        async with self._admin() as admin:
            while True:
                try:
                    await admin.alter_topic(TOPIC, config=config)
                except ClientError as error:
                    self._look_at(error)
                    await asyncio.sleep(0.1)
                else:
                    return
