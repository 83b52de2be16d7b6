"""This module lists the workloads of `make bench` in their order, with their lines and goals."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from benchmarks import (
    amqp,
    compaction,
    kafka_clients,
    kafka_tls,
    mqtt,
    nats,
    queue_features,
    queues,
    redis,
    transactions,
    workloads,
)
from benchmarks.cleaners import CleaningKafka, CleaningPlatform, UnthrottledPlatform
from benchmarks.groups.kafka import CLASSIC, NEW, NEW_FASTEST, Variant
from benchmarks.kafka_drivers import CONFLUENT, JAVA
from benchmarks.peers.kafka import KafkaWithShareGroups
from benchmarks.peers.mosquitto import Mosquitto
from benchmarks.peers.nats import CoreNats, Nats, SingleNats
from benchmarks.peers.prototype import Prototype, SinglePrototype
from benchmarks.peers.rabbitmq import RabbitMq, RabbitMqWithMqtt
from benchmarks.peers.redis import Redis
from benchmarks.platform import Platform, SingleNode
from benchmarks.report import Goal, Line
from benchmarks.rounds import Side, Workload

STREAMLOG, KAFKA, NATS, RABBITMQ = (
    Side(kind.name, kind) for kind in (Platform, KafkaWithShareGroups, Nats, RabbitMq)
)
KAFKA_FSYNC = Side("Kafka with fsync", KafkaWithShareGroups, {"flush.messages": "1"})
MOSQUITTO, RABBITMQ_MQTT = (Side(kind.name, kind) for kind in (Mosquitto, RabbitMqWithMqtt))
REDIS, ONE_NODE = (Side(kind.name, kind) for kind in (Redis, SingleNode))
PROTOTYPE, SINGLE_PROTOTYPE = (Side(kind.name, kind) for kind in (Prototype, SinglePrototype))
P99 = Line("  p99 [ms]", "p99_ms")


def _at_least(limit: float | None, beside: Side | None = None) -> list[Goal]:
    return [] if limit is None else [Goal(beside.name if beside else None, at_least=limit)]


def _at_most(limit: float, beside: Side | None = None) -> list[Goal]:
    return [Goal(beside.name if beside else None, at_most=limit)]


def _cpu(prefix: str = "") -> list[Line]:
    return [
        Line("  clients' CPU for each [µs]", f"{prefix}client_cpu_us"),
        Line("  nodes' CPU for each [µs]", f"{prefix}nodes_cpu_us"),
    ]


def _kafka_client(client: str) -> dict[str, Workload]:
    sides, level = (STREAMLOG, KAFKA, KAFKA_FSYNC), _at_least(1.1, KAFKA)
    others = (PROTOTYPE,) if client == CONFLUENT else ()
    produce_goals = {"zstd": level, "none": _at_least(0.9, KAFKA) + _at_least(1.7, KAFKA_FSYNC)}
    latency = _at_most(1.7, KAFKA) + _at_most(1, KAFKA_FSYNC)
    return {
        f"{client}-crowd": Workload(
            partial(kafka_clients.crowd, client=client, clients=256),
            [
                Line(
                    f"{client}: 256 producers [records/s]", "records_per_s", _at_least(1.5, KAFKA)
                ),
                *_cpu(),
            ],
            sides,
            others,
        ),
        f"{client}-single": Workload(
            partial(kafka_clients.crowd, client=client, clients=1),
            [Line(f"{client}: one at a time, p50 [ms]", "p50_ms", latency), P99, *_cpu()],
            sides,
            others,
        ),
    } | {
        f"{client}-{name}": Workload(
            partial(kafka_clients.bulk, client=client, compression=compression),
            [
                Line(
                    f"{client}: produce, {name} [records/s]",
                    "records_per_s",
                    produce_goals[compression],
                ),
                *_cpu(),
                Line(f"{client}: consume, {name} [records/s]", "read_records_per_s", level),
                *_cpu("read_"),
            ],
            sides,
            others,
        )
        for name, compression in (("zstd", "zstd"), ("uncompressed", "none"))
    }


KAFKA_CLIENTS = {
    **_kafka_client(JAVA),
    **_kafka_client(CONFLUENT),
    "confluent-tls": Workload(
        kafka_tls.consume,
        [
            Line("confluent: consume over TLS [records/s]", "records_per_s", _at_least(1.1, KAFKA)),
            *_cpu(),
        ],
        (Side(STREAMLOG.name, kafka_tls.TlsPlatform), Side(KAFKA.name, kafka_tls.TlsKafka)),
    ),
    "confluent-commits": Workload(
        partial(workloads.commits, kafka_client=True),
        [
            Line("confluent: commits of 100 members [1/s]", "per_s", _at_least(1.2, KAFKA)),
            _cpu()[1],
        ],
        (STREAMLOG, KAFKA),
        (PROTOTYPE,),
    ),
}


def _transactions(client: str, size: int) -> Workload:
    title = f"{client}: transactions of {size:,} [1/s]"
    return Workload(
        partial(transactions.rate, client=client, size=size),
        [Line(title, "per_s", _at_least(1, KAFKA)), Line("  p50 [ms]", "p50_ms"), P99, *_cpu()],
        (STREAMLOG, KAFKA, KAFKA_FSYNC),
    )


TRANSACTIONS = {
    f"{client}-transactions-{size}": _transactions(client, size)
    for client in (JAVA, CONFLUENT)
    for size in transactions.SIZES
}
QUICK_TRANSACTIONS = [name for name in TRANSACTIONS if name.startswith(CONFLUENT)]
"""The Java client would spend most of a quick run warming up."""


def _crowd(clients: int, goal: float) -> Workload:
    title = f"{clients} producers [records/s]"
    return Workload(
        partial(workloads.crowd, clients=clients),
        [Line(title, "records_per_s", _at_least(goal, KAFKA)), P99, *_cpu()],
        (STREAMLOG, NATS),
        (KAFKA, KAFKA_FSYNC),
    )


NATIVE_CLIENT = {
    "events": Workload(
        workloads.events,
        [
            Line("produce events [records/s]", "produce", _at_least(4, KAFKA)),
            Line("consume events [records/s]", "consume", _at_least(1.5, KAFKA)),
        ],
        (STREAMLOG,),
        (KAFKA, KAFKA_FSYNC, NATS),
    ),
    "blobs": Workload(
        workloads.blobs,
        [Line("produce 1 KiB of random bytes [MB/s]", "mb_per_s", _at_least(2.5, KAFKA))],
        (STREAMLOG,),
        (KAFKA, KAFKA_FSYNC),
    ),
    "crowd-32": _crowd(32, goal=1.5),
    "crowd-256": _crowd(256, goal=3),
    "single": Workload(
        workloads.single,
        [Line("one at a time, p50 [ms]", "p50_ms", _at_most(1, NATS)), P99],
        (STREAMLOG, NATS),
        (KAFKA, KAFKA_FSYNC),
    ),
    "commits": Workload(
        workloads.commits,
        [Line("commits of 100 members [1/s]", "per_s", _at_least(1.2, KAFKA)), _cpu()[1]],
        (STREAMLOG, KAFKA),
    ),
}


def _queue(workers: int, prefetch: int, goal: float | None = None) -> Workload:
    title = f"{workers} workers, prefetch {prefetch} [messages/s]"
    return Workload(
        partial(queues.rate, workers=workers, prefetch=prefetch),
        [Line(title, "records_per_s", _at_least(goal, RABBITMQ)), *_cpu()],
        (STREAMLOG, RABBITMQ),
        (KAFKA,),
    )


def _backlog(case: str, title: str) -> list[Line]:
    goals = [] if case == "plain" else _at_most(1.25)
    return [
        Line(f"{title}: nodes' CPU for each [µs]", f"{case}_nodes_cpu_us"),
        Line(f"{title}: the same ÷ no backlog", f"{case}_factor", goals),
        Line("  rate [messages/s]", f"{case}_records_per_s"),
        Line("  idle nodes [% of a core]", f"{case}_rest_percent"),
        Line("  memory of a node [MB]", f"{case}_mb"),
    ]


def _filtered(count: int) -> list[Line]:
    return [
        Line(f"{count:,} filtered queues: a publish, p50 [ms]", f"{count}_p50_ms"),
        Line("  p99 [ms]", f"{count}_p99_ms"),
        Line("  nodes' CPU for each [µs]", f"{count}_nodes_cpu_us"),
        Line("  creating a topic [ms]", f"{count}_topic_ms"),
        Line("  nodes' CPU for each topic [ms]", f"{count}_topic_cpu_ms"),
        Line("  idle nodes [% of a core]", f"{count}_rest_percent"),
    ]


def _sqs(what: str, prefix: str = "") -> list[Line]:
    return [
        Line(f"SQS, batches of ten: {what} [messages/s]", f"{prefix}records_per_s"),
        *_cpu(prefix),
        Line("  gateway's CPU for each [µs]", f"{prefix}gateway_cpu_us"),
    ]


QUEUES = {
    "queue-50-prefetch-100": _queue(50, 100, goal=2),
    "queue-50": _queue(50, 10, goal=1.5),
    "queue-latency": Workload(
        queues.latency,
        [Line("publish to delivery, p50 [ms]", "p50_ms", _at_most(1.2, RABBITMQ)), P99, *_cpu()],
        (STREAMLOG, RABBITMQ),
        (KAFKA,),
    ),
    "queue-50-awaited": Workload(
        partial(queues.rate, awaited=True),
        [Line("50 workers await each ack [messages/s]", "records_per_s"), *_cpu()],
        (STREAMLOG,),
    ),
    "queue-1": _queue(1, 10),
    "queue-500": _queue(500, 10),
    "queue-50-java": Workload(
        partial(queues.rate, java=True),
        [Line("50 Java share consumers [messages/s]", "records_per_s"), *_cpu()],
        (STREAMLOG, KAFKA),
    ),
    "queue-ordered": Workload(
        queues.ordered,
        [Line("50 workers, order per key [messages/s]", "records_per_s"), *_cpu()],
        (STREAMLOG,),
    ),
    "queue-sqs": Workload(
        queue_features.sqs, [*_sqs("send", "send_"), *_sqs("receive and delete")], (STREAMLOG,)
    ),
    "queue-filtered": Workload(
        queue_features.filtered,
        [line for count in queue_features.FILTERED_QUEUES for line in _filtered(count)],
        (STREAMLOG,),
    ),
    "queue-backlog": Workload(
        queues.backlog,
        [
            *_backlog("plain", "no backlog"),
            *_backlog("waiting", f"{queues.WAITING:,} waiting"),
            *_backlog("delayed", f"{queues.DELAYED:,} scheduled"),
        ],
        (STREAMLOG,),
    ),
}


_amqp = partial(Workload, sides=(STREAMLOG, RABBITMQ))
_many_queues = partial(
    _amqp, spoils_the_cluster=True, needs_new_cluster=True, turn_within_s=amqp.MANY_QUEUES_WITHIN_S
)
AMQP = {
    "amqp-rate": _amqp(
        amqp.rate, [Line("PerfTest [messages/s]", "per_s", _at_least(1, RABBITMQ)), _cpu()[1]]
    ),
    "amqp-latency": _amqp(
        amqp.latency,
        [
            Line(f"PerfTest at {amqp.PACED_PER_S}/s, p50 [ms]", "p50_ms", _at_most(1.2, RABBITMQ)),
            P99,
            _cpu()[1],
        ],
        more_sides=(PROTOTYPE,),
    ),
    "amqp-exclusive": _amqp(
        amqp.exclusive,
        [Line("declare and delete a queue, p50 [ms]", "p50_ms", _at_most(2, RABBITMQ)), P99],
    ),
    **{
        f"amqp-memory-{kind}": _many_queues(
            partial(amqp.memory, durable=kind == "durable"),
            [
                Line(f"a node's memory with {kind} queues [MB]", "mb", _at_most(500)),
                Line("  queues", "queues"),
                Line("  connections", "connections"),
                Line("  time to set them up [s]", "seconds"),
            ],
        )
        for kind in ("durable", "exclusive")
    },
    "amqp-unreached": _many_queues(
        amqp.unreached,
        [
            Line("nodes' CPU for a publish to the only queue [µs]", "alone_cpu_us"),
            Line("  beside other queues [µs]", "among_cpu_us"),
            Line("  other queues", "queues"),
            Line("a publish beside other queues ÷ alone", "factor", _at_most(1.2)),
        ],
    ),
}

THROTTLED, UNTHROTTLED, KAFKA_CLEANER = (
    Side(kind.name, kind) for kind in (CleaningPlatform, UnthrottledPlatform, CleaningKafka)
)


def _cleaning(title: str, compression: str | None) -> Workload:
    return Workload(
        partial(compaction.rate, compression=compression),
        [
            Line(f"compact {title} [MB/s]", "mb_per_s", _at_least(1, KAFKA)),
            Line("  nodes' CPU for each record [µs]", "nodes_cpu_us"),
            Line("  read the result [records/s]", "restore_per_s"),
        ],
        (UNTHROTTLED, KAFKA_CLEANER),
    )


CLEANER = {
    "cleaner-uncompressed": _cleaning("uncompressed batches", "none"),
    "cleaner-zstd": _cleaning("zstd batches", "zstd"),
    "cleaner-singles": _cleaning("batches of one record", None),
    "cleaner-keys": Workload(
        compaction.many_keys,
        [
            Line(
                f"compact {compaction.MANY_KEYS:,} keys: extra memory [MB]",
                "extra_mb",
                _at_most(300),
            ),
            Line("  time [s]", "seconds"),
            Line("  passes", "passes"),
        ],
        (UNTHROTTLED,),
    ),
    "cleaner-latency": Workload(
        compaction.latency,
        [
            Line("a producer's p99 before compaction [ms]", "alone"),
            Line("  during compaction [ms]", "cleaning"),
            Line("  during compaction and the deletion of old segments [ms]", "freeing"),
            Line("  the cleaner meanwhile [MB/s]", "mb_per_s"),
            Line("a producer's p99 during compaction ÷ before", "factor", _at_most(2)),
        ],
        (THROTTLED,),
        (KAFKA_CLEANER,),
    ),
}


def _group(members: int, variant: Variant) -> Workload:
    title, goals = f"{members} members, {variant.name}", _at_most(0.2) if variant is NEW else []
    return Workload(
        partial(workloads.group, members=members, variant=variant),
        [
            *(Line(f"{title}: one {what} [s]", what, goals) for what in ("arrives", "leaves")),
            *(Line(f"{title}: one {what} [s]", what) for what in ("is killed", "is frozen")),
            Line("  slowest record of another partition [s]", "untouched"),
        ],
        (STREAMLOG, KAFKA),
    )


OTHERS = {
    "memory": Workload(
        workloads.memory,
        [Line("memory of a node [MB]", "mb", _at_most(250))],
        (STREAMLOG,),
        (KAFKA, NATS, RABBITMQ),
    ),
    "idle-memory": Workload(
        workloads.idle,
        [
            Line("memory of an idle node with all listeners [MB]", "mb", _at_most(100)),
            Line("  its CPU [% of a core]", "rest_percent"),
        ],
        (ONE_NODE,),
        needs_new_cluster=True,
    ),
    "costs": Workload(
        workloads.costs,
        [
            Line("send_nowait, CPU per record [µs]", "send_nowait_us", _at_most(1.5)),
            Line("async for, CPU per record [µs]", "async_for_us", _at_most(1)),
        ],
        (STREAMLOG,),
    ),
    "arrow": Workload(
        workloads.arrow,
        [
            Line("to_arrow, one core [records/s]", "table_1", _at_least(4e6)),
            Line("to_arrow, two cores [records/s]", "table_2"),
            Line("iter_arrow, one core [records/s]", "batches_1"),
            Line("iter_arrow, two cores [records/s]", "batches_2"),
        ],
        (STREAMLOG,),
    ),
    "history": Workload(
        workloads.history,
        [
            Line("a producer's p99 alone [ms]", "alone"),
            Line("  beside two busy loops [ms]", "spinning"),
            Line("  beside two readers of old records [ms]", "reading"),
            Line("  the readers together [records/s]", "read_per_s"),
            Line("a producer's p99 beside readers ÷ alone", "factor", _at_most(2)),
        ],
        (STREAMLOG,),
    ),
    "group-10": _group(10, NEW),
    "group-10-1ms": _group(10, NEW_FASTEST),
    "group-10-classic": _group(10, CLASSIC),
    "group-100": _group(100, NEW),
    "keyed": Workload(
        workloads.keyed,
        [Line("keyed, 1,000 partitions [records/s]", "records_per_s", _at_least(60_000))],
        (STREAMLOG,),
    ),
    "failover": Workload(
        workloads.failover,
        [Line("failover of 600 partitions [s]", "seconds", _at_most(2))],
        (STREAMLOG, KAFKA),
        spoils_the_cluster=True,
    ),
}


def _relay(qos: int, nodes: str, sides: Sequence[Side]) -> Workload:
    title, has_goals = f"QoS {qos}, {nodes}", MOSQUITTO in sides and qos < 2
    rate_goals = _at_least(1, MOSQUITTO) if has_goals else []
    latency_goals = _at_most(2, MOSQUITTO) if has_goals else []
    return Workload(
        partial(mqtt.relay, qos=qos),
        [
            Line(f"{title}: to subscribers [messages/s]", "records_per_s", rate_goals),
            *_cpu(),
            Line(f"{title}: one at a time, p50 [ms]", "p50_ms", latency_goals),
            P99,
        ],
        (*sides, SINGLE_PROTOTYPE) if has_goals else sides,
    )


MQTT = {
    "mqtt-ingest": Workload(
        mqtt.ingest,
        [
            Line(
                f"QoS 1 from {mqtt.DEVICES:,} devices, stored [messages/s]",
                "records_per_s",
                _at_least(1, RABBITMQ_MQTT),
            ),
            *_cpu(),
        ],
        (STREAMLOG, RABBITMQ_MQTT),
    ),
    **{
        f"mqtt-one-node-qos-{qos}": _relay(qos, "one node", (ONE_NODE, MOSQUITTO))
        for qos in range(3)
    },
    **{f"mqtt-qos-{qos}": _relay(qos, "three nodes", (STREAMLOG,)) for qos in range(3)},
    "mqtt-connections": Workload(
        mqtt.connections,
        [
            Line(f"a node's memory with {mqtt.CONNECTIONS:,} devices [MB]", "mb", _at_most(400)),
            Line("  time to set them up [s]", "seconds"),
            Line("its peak when all devices reconnect [MB]", "peak_mb", _at_most(400)),
            Line("  time until all have resumed [s]", "reconnect_s"),
            Line("  attempts that were refused", "retries"),
        ],
        (STREAMLOG,),
        spoils_the_cluster=True,
        needs_new_cluster=True,
    ),
}


def _xadd(nodes: str, sides: Sequence[Side], goal: float | None = None) -> Workload:
    title = f"XADD from {redis.CLIENTS} clients, {nodes} [entries/s]"
    lines = [Line(title, "records_per_s", _at_least(goal, REDIS)), *_cpu()]
    return Workload(redis.streams, lines, sides)


def _requests(nodes: str, sides: Sequence[Side], goals: Sequence[Goal] = ()) -> Workload:
    title = f"request and reply, {nodes}, p50 [ms]"
    return Workload(nats.requests, [Line(title, "p50_ms", goals), P99, _cpu()[1]], sides)


REDIS_CLIENTS = {
    "redis-one-node": _xadd("one node", (ONE_NODE, REDIS, SINGLE_PROTOTYPE), goal=0.7),
    "redis-streams": _xadd("three nodes", (STREAMLOG,)),
}
NATS_CLIENTS = {
    "nats-one-node": _requests(
        "one node", (ONE_NODE, Side(NATS.name, SingleNats)), _at_most(1.5, NATS)
    ),
    "nats-requests": _requests("three nodes", (STREAMLOG, Side(NATS.name, CoreNats))),
}
TABLES = {
    "Kafka's clients on both sides": KAFKA_CLIENTS,
    "Transactions": TRANSACTIONS,
    "Each system's own client": NATIVE_CLIENT,
    "Queues": QUEUES,
    "AMQP clients on both sides": AMQP,
    "MQTT clients on both sides": MQTT,
    "Redis clients on both sides": REDIS_CLIENTS,
    "NATS clients on both sides": NATS_CLIENTS,
    "The cleaner": CLEANER,
    "Other workloads": OTHERS,
}
SUITE = {name: workload for table in TABLES.values() for name, workload in table.items()}
QUICK_RUN = (
    *("confluent-crowd", "confluent-single", "confluent-zstd", "confluent-uncompressed"),
    *("events", "single", "commits"),
    *("queue-50-prefetch-100", "queue-50", "queue-latency"),
    *("memory", "idle-memory"),
)
