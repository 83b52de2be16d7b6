"""The workloads of `make bench` in the order in which they run, with their lines and goals."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from benchmarks import kafka_clients, queues, workloads
from benchmarks.clients.process import Figures
from benchmarks.groups.kafka import CLASSIC, NEW, NEW_FASTEST, Variant
from benchmarks.peers.kafka import Kafka
from benchmarks.peers.nats import Nats
from benchmarks.peers.rabbitmq import RabbitMq
from benchmarks.report import OURS, Line

KAFKA, NATS, RABBITMQ = Kafka.name, Nats.name, RabbitMq.name
WORKLOAD_WITHIN_S = 300


class Workload:
    """It runs on this platform, and on the peers that its lines name."""

    def __init__(
        self,
        run: Callable[[Any, workloads.Amounts], Awaitable[Figures]],
        *lines: Line,
        in_quick_run: bool = True,
    ) -> None:
        self.run, self.lines, self.in_quick_run = run, lines, in_quick_run
        self.systems = {OURS} | {line.beside for line in lines if line.beside}


def _cpu(prefix: str = "", peer: str = KAFKA) -> list[Line]:
    return [
        Line("  CPU a record, clients [us]", f"{prefix}client_cpu_us", peer),
        Line("  CPU a record, nodes [us]", f"{prefix}nodes_cpu_us", peer),
    ]


def _crowd(clients: int, goal: float) -> Workload:
    title = f"{clients} single clients"
    return Workload(
        partial(workloads.crowd, clients=clients),
        Line(f"{title} [records/s]", "records_per_s", KAFKA, at_least=goal),
        Line(f"{title} [records/s]", "records_per_s", NATS),
        Line("  p99 [ms]", "p99_ms", KAFKA),
        *_cpu(),
    )


def _group(members: int, variant: Variant, *, in_quick_run: bool = False) -> Workload:
    title = f"group of {members}"
    goals = [
        Line(f"{title}: a member {change} [s]", change, at_most=0.2)
        for change in ("arrives", "leaves")
    ]
    return Workload(
        partial(workloads.group, members=members, variant=variant),
        *(goals if variant is NEW else []),
        *(
            Line(f"{title}, {variant.name} protocol: a member {change} [s]", change, KAFKA)
            for change in ("arrives", "leaves", "is killed", "is frozen")
        ),
        Line("  slowest record of an untouched partition [s]", "untouched", KAFKA),
        in_quick_run=in_quick_run,
    )


def _kafka_client(client: str) -> dict[str, Workload]:
    def line(title: str, key: str, **goal: Any) -> Line:
        return Line(f"{client}: {title} (ours fsynced, Kafka not)", key, KAFKA, **goal)

    workload = partial(Workload, in_quick_run=False)
    return {
        f"{client}-crowd": workload(
            partial(kafka_clients.crowd, client=client, clients=256),
            line("256 single producers [records/s]", "records_per_s", at_least=3),
            *_cpu(),
        ),
        f"{client}-single": workload(
            partial(kafka_clients.crowd, client=client, clients=1),
            line("one at a time, p50 [ms]", "p50_ms", at_most=1),
            Line("  p99 [ms]", "p99_ms", KAFKA),
            *_cpu(),
        ),
    } | {
        f"{client}-{name}": workload(
            partial(kafka_clients.bulk, client=client, compression=compression),
            line(f"produce, {name} [records/s]", "records_per_s", at_least=2),
            *_cpu(),
            line(f"consume, {name} [records/s]", "read_records_per_s", at_least=1.5),
            *_cpu("read_"),
        )
        for name, compression in (("zstd", "zstd"), ("uncompressed", "none"))
    }


KAFKA_CLIENTS = _kafka_client(kafka_clients.JAVA) | _kafka_client(kafka_clients.CONFLUENT)
"""Java first: its warm-ups are those of Kafka's brokers, too."""


def _queue(workers: int, prefetch: int = queues.PREFETCH, goal: float | None = None) -> Workload:
    title = f"queue, {workers} × prefetch {prefetch} [messages/s]"
    return Workload(
        partial(queues.rate, workers=workers, prefetch=prefetch),
        *(
            line
            for peer, at_least in ((RABBITMQ, goal), (KAFKA, None))
            for line in (Line(title, "records_per_s", peer, at_least=at_least), *_cpu(peer=peer))
        ),
        in_quick_run=False,
    )


def _flat(case: str, title: str) -> list[Line]:
    def line(title: str, key: str, at_most: float | None = None) -> Line:
        return Line(title, f"{case}_{key}", OURS, f"plain_{key}", at_most=at_most)

    return [
        line(f"{title}; none: nodes' CPU a message [us]", "nodes_cpu_us", at_most=1.25),
        line("  rate [messages/s]", "records_per_s"),
        line("  nodes at rest [% of a core]", "rest_percent"),
        line("  memory of a node [MB]", "mb"),
    ]


QUEUES = {
    "queue-50-prefetch-100": _queue(50, 100, goal=1),
    "queue-latency": Workload(
        queues.latency,
        *(
            Line(f"queue, publish to deliver, {p} [ms]", f"{p}_ms", peer)
            for p in ("p50", "p99")
            for peer in (RABBITMQ, KAFKA)
        ),
        in_quick_run=False,
    ),
    "queue-50": _queue(50, goal=1),
    "queue-1": _queue(1),
    "queue-50-java": Workload(
        partial(queues.rate, workers=50, java=True),
        Line("50 share consumers in Java, on both [messages/s]", "records_per_s", KAFKA),
        *_cpu(),
        in_quick_run=False,
    ),
    "queue-500": _queue(500),
    "queue-backlog": Workload(
        queues.backlog,
        *_flat("waiting", f"{queues.WAITING:,} waiting"),
        *_flat("delayed", f"{queues.DELAYED:,} delayed for a day"),
        in_quick_run=False,
    ),
}
"""The first two also warm the peers for queue-50."""

SUITE = {
    "events": Workload(
        workloads.events,
        Line("produce, zstd; Java tool [records/s]", "produce", KAFKA, at_least=4),
        Line("produce; nats-py [records/s]", "produce", NATS),
        Line("consume; confluent-kafka-python [records/s]", "consume", KAFKA, at_least=6),
        Line("  with fetch.queue.backoff.ms=10", "consume", KAFKA, "consume_tuned"),
        Line("consume; Java consumer [records/s]", "consume", KAFKA, "consume_java", at_least=1.5),
        Line("consume; nats-py [records/s]", "consume", NATS),
    ),
    "blobs": Workload(
        workloads.blobs,
        Line("produce, 1 KiB random; Java tool [MB/s]", "mb_per_s", KAFKA, at_least=2.5),
    ),
    "crowd-32": _crowd(32, goal=1.5),
    "crowd-256": _crowd(256, goal=3),
    "single": Workload(
        workloads.single,
        Line("one at a time, p50 [ms]", "p50_ms", KAFKA, at_most=0.8),
        Line("one at a time, p50 [ms]", "p50_ms", NATS, at_most=1.2),
        Line("one at a time, p99 [ms]", "p99_ms", KAFKA, at_most=1),
        Line("one at a time, p99 [ms]", "p99_ms", NATS),
    ),
    "costs": Workload(
        workloads.costs,
        Line("send_nowait, CPU a record [us]", "send_nowait_us", at_most=1.5),
        Line("async for, CPU a record [us]", "async_for_us", at_most=1),
    ),
    "memory": Workload(
        workloads.memory,
        Line("memory of a node [MB]", "mb", at_most=250),
        Line("memory of a node [MB]", "mb", KAFKA),
        Line("memory of a node [MB]", "mb", NATS),
    ),
    **KAFKA_CLIENTS,
    "arrow": Workload(
        workloads.arrow,
        Line("to_arrow, one thread on one core [records/s]", "table_1", at_least=4e6),
        Line("to_arrow, two threads; one [records/s]", "table_2", OURS, "table_1"),
        Line("iter_arrow, two threads; one [records/s]", "batches_2", OURS, "batches_1"),
    ),
    "history": Workload(
        workloads.history,
        Line("p99 with readers of history; without [ms]", "reading", OURS, "alone", at_most=2),
        Line("  with busy loops in their place; without [ms]", "spinning", OURS, "alone"),
        Line("  the readers together [records/s]", "read_per_s"),
    ),
    "commits": Workload(
        workloads.commits, Line("commits of 100 members [1/s]", "per_s", KAFKA, at_least=1)
    ),
    "group-10": _group(10, NEW, in_quick_run=True),
    "group-10-1ms": _group(10, NEW_FASTEST),
    "group-10-classic": _group(10, CLASSIC),
    "group-100": _group(100, NEW),
    "keyed": Workload(
        workloads.keyed,
        Line("keyed, 1,000 partitions [records/s]", "records_per_s", at_least=60_000),
    ),
    **QUEUES,
    # The last one: the cluster has a node less afterwards.
    "failover": Workload(
        workloads.failover,
        Line("node killed, 600 partitions led again [s]", "seconds", at_most=2),
        Line("node killed, 600 partitions led again [s]", "seconds", KAFKA),
    ),
}
