"""This module derives from a seed what it simulates: cluster size, timing, faults and load.

Everything is drawn from the seed, so that thousands of seeds cover the combinations. Each option
has its own named source of random numbers. Adding an option, or reducing a run (see `narrowing`),
therefore changes no other option.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from typing import Final, TypeVar

from jepsen_like.access.policy import CHANGES
from jepsen_like.sim.ports.disk import DiskLatency
from jepsen_like.sim.ports.fabric import NetworkConditions
from jepsen_like.sim.ports.object_store import STORE_FAULTS

T = TypeVar("T")

ROT: Final = (
    "bit rot",
    "journal rot",
    "checkpoint rot",
    "state rot",
    "snapshot rot",
    "lost write",
    "misdirected write",
    "lost file",
)
"""The faults that damage stored data, on one node per run. See `rot`."""

GROUP_FAULTS: Final = (
    "member leaves",
    "member hangs",
    "member freezes",
    "member crashes",
    "other subscription",
    "reset offsets",
    "delete group",
    "add partitions",
)
"""The faults of consumer groups, in simulations that have some. See `group_faults`."""

CERTIFICATE_FAULTS: Final = ("expired certificate", "foreign certificate", "rotate CA")
"""The faults that only secured clusters have. See `certificate_faults`."""

CLOSED: Final = range(75, 100)
"""The last two digits of the seeds whose cluster is secured."""

KAFKA: Final = (*range(31, 40), *range(65, 75), *range(84, 90))
"""The last two digits of the seeds with Kafka's clients.

They are about a quarter of all seeds, of the secured ones, and of those that CI runs. They avoid
the seeds that find planted bugs in other code.
"""

QUEUES_FROM: Final = 1_000_000
"""The first of the seeds that have a queue, and little other load."""

COMPACTION_FROM: Final = 2_000_000
"""The first of the seeds that have a compacted topic instead of the queue."""

TRANSACTIONS_FROM: Final = 3_000_000
"""The first of the seeds that have transactions instead. One of their topics is compacted too."""

SPARSE_FROM: Final = 900_000
"""The first of the seeds whose nodes do not form a full mesh, as in a large cluster."""

TIERED_FROM: Final = 4_000_000
"""The first of the seeds with an object store. They run the other workloads on tiered topics."""

TIERED_COUNTED: Final = (
    *STORE_FAULTS,
    "objects expired",
    "erasure took several steps",
    "erasure checked in the store",
    "aborted records left out",
    "history moved",
    "copy leads a tier",
)
"""The counters of the situations that those seeds must reach."""

MESSAGING_FROM: Final = 5_000_000
"""The first of the seeds that run exchanges and their queues, and little other load."""

SESSION_PARTITIONS: Final = (2, 3, 0, 2, 5)
"""The seeds take turns with these values of mqtt.session.partitions."""
LATE_TOPICS: Final = range(60, 100)
"""The last two digits of the seeds in which a stored queue gets its topic with its first message."""

MESSAGING_COUNTED: Final = (
    "redelivered",
    "message got",
    "dead, rejected",
    "dead, expired",
    "dead, maxlen",
    "publish refused",
    "delay served",
    "fed by a topic",
    "queue deleted",
    "consumer cancelled",
    "dropped at a call",
    "session ended",
)
"""The counters of the situations that those seeds must reach."""

MQTT_FROM: Final = 6_000_000
"""The first of the seeds that run MQTT clients instead."""

MQTT_COUNTED: Final = (
    "hub killed",
    "forwarded between hubs",
    "guest attached",
    "nearby guest attached",
    "session kept after spreading",
    "node stranded",
    "rows from a snapshot",
    "session resumed",
    "taken over",
    "turned away",
    "QoS 1 sent again",
    "QoS 2 sent again",
    "QoS 1 delivered again",
    "QoS 2 delivered again",
    "PUBREL repeated",
    "Receive Maximum reached",
    "retained delivered",
    "will delivered",
)
"""The counters of the situations that those seeds must reach."""

PROTOCOLS_FROM: Final = 7_000_000
"""The first of the seeds that run the clients of all other messaging protocols instead."""

PROTOCOLS_COUNTED: Final = (
    *(f"sent by {each}" for each in ("AMQP", "STOMP", "JMS", "Service Bus", "Redis", "NATS")),
    *(f"redelivered to {each}" for each in ("AMQP", "STOMP", "JMS", "Service Bus")),
    *(f"committed by {each}" for each in ("AMQP", "STOMP", "JMS", "Redis")),
    *(f"heard by {each}" for each in ("Redis", "NATS", "a queue group")),
    "delivered to Redis",
    "crossed protocols",
    "connection dropped",
    "connection lost",
    "own node killed",
    "rolled back",
    "commit unanswered",
    "message lock lost",
    "session lock lost",
    "session cannot be locked",
    "entry read again",
    "entry claimed",
    "pending entry listed",
)
"""The counters of the situations that those seeds must reach."""

RANGES: Final = {
    "sparse": range(SPARSE_FROM, QUEUES_FROM),
    "queues": range(QUEUES_FROM, COMPACTION_FROM),
    "compaction": range(COMPACTION_FROM, TRANSACTIONS_FROM),
    "transactions": range(TRANSACTIONS_FROM, TIERED_FROM),
    "tiered": range(TIERED_FROM, MESSAGING_FROM),
    "messaging": range(MESSAGING_FROM, MQTT_FROM),
    "mqtt": range(MQTT_FROM, PROTOCOLS_FROM),
    "protocols": range(PROTOCOLS_FROM, 1 << 62),
}
"""The seeds of each workload that has its own, by the name of its option."""

TRANSACTION_TOPICS: Final = ("source", "target", "table", "tail")

COMPACTION_FAULTS: Final = ("long absence", "interrupt copy", "history rot")
"""The faults of seeds with a compacted topic. See `compaction_faults` and `rot`."""

COMPACTION_COUNTED: Final = (
    *COMPACTION_FAULTS,
    "manifest rot",
    "history installed",
    "history of several files",
    "key map full",
    "replica behind required",
    "tombstones expired",
    "records cleaned away",
    "start moved by retention",
    "trim inside a batch",
    "erasure completed",
    "policy changed",
    "reader switched replica",
)
"""The counters of those faults, and of the situations that those seeds must reach."""

TRANSACTION_FAULT: Final = "isolate at a marker"
"""The fault that only seeds with transactions have. See `transaction_faults`."""

TRANSACTIONS_COUNTED: Final = (
    TRANSACTION_FAULT,
    "instance of the older flow",
    "instance of KIP-890",
    "zombie left running",
    "instance crashed",
    "instance fenced",
    "resumed after a timeout",
    "transaction left open",
    "commit refused",
    "commit of unknown outcome",
    "late write",
    "late EndTxn",
    "offset was unstable",
    "producer id renewed",
    "reader held up",
    "uncommitted abort marker",
    "cleaner held up",
    "aborted records cleaned",
    "history installed",
    "native transaction committed",
    "native transaction failed",
    "native outcome unknown",
    "record copied by a native pipeline",
    "commit confirmed to a replaced instance",
    "id expired",
    "native id expired",
    "aborted by the operator",
    "abort by WriteTxnMarkers",
    "trimmed inside a transaction",
    "records deleted by retention",
    "reader skipped deleted records",
)
"""The counters of the situations that seeds with transactions must reach."""

CLOCK_FAULTS: Final = ("clock jump", "clock strobe")
"""The faults under which most nodes may agree on a wrong time."""

OPERATORS: Final = (
    "move partition",
    "change factor",
    "drain one",
    "maintenance",
    "other controllers",
)
"""The faults that are operators' requests. Each counts only when a node accepts it."""

EIO: Final = (
    "EIO on read",
    "EIO on write",
    "EIO on fsync",
    "EIO on open",
)
"""The effects of a failing disk, each counted when an operation fails. See `failing_disk`."""

FAULTS: Final = (
    "kill one",
    "power cut one",
    "power cut leader",
    "power cut majority",
    "power cut all",
    "isolate one",
    "split majority",
    "one-way",
    "ring",
    "break connections",
    "slow network",
    "pause one",
    "slow disk",
    "full disk",
    "failing disk",
    *ROT,
    "old copy",
    "clock jump",
    "clock strobe",
    "wrong clock",
    "restart one",
    "rolling restart",
    "hand over",
    *CERTIFICATE_FAULTS,
    *OPERATORS,
    *GROUP_FAULTS,
)
"""The names of all faults. See `nemesis`."""

STRUCK: Final = (*FAULTS, *EIO, "index rot")
"""The nemesis's counters: one per fault, and more for faults that have several effects."""

WITNESSED: Final = (
    "message lost",
    "message overtaken",
    "batch repeated",
    "refused, disk full",
    "handshake failed",
    "refused, no right",
    "Kafka batch retried",
    "Kafka epoch raised",
    "Kafka read on follower",
    *CHANGES,
)
"""The counters for the consequences of faults, and for changes of access."""

COUNTED: Final = (*STRUCK, *WITNESSED)
"""The names of all counters of faults and their consequences."""

COUNTED_LATER: Final = (
    "failing disk",
    "full disk",
    "hand over",
    "reset offsets",
    "delete group",
    "add partitions",
    "interrupt copy",
    *STORE_FAULTS,
    TRANSACTION_FAULT,
    *OPERATORS,
)
"""The faults that a strike only prepares or requests. They are counted when they take effect."""


@dataclass(frozen=True, slots=True)
class SimOptions:
    """These options define the cluster, the load and the faults of one simulation."""

    seed: int
    nodes: int
    controllers: int
    """The number of nodes that bootstrap the cluster. The others join it."""
    partitions: int
    replication_factor: int
    faults: tuple[str, ...]
    """The kinds of faults that may strike."""
    fault_pause_ms: tuple[float, float]
    """The range of the pause between two strikes."""
    fault_length_ms: tuple[float, float]
    load_ms: float
    """How long clients work under faults."""
    producers: int
    consumers: int
    records_per_producer: int
    record_pause_ms: float
    """The average pause between two records of a producer."""
    delay_ms: float
    """The longest delay of a message, apart from spikes."""
    spike_probability: float
    keepalive_ms: float
    sync_ms: float
    """The longest duration of an fsync on a healthy disk."""
    cold_read_probability: float
    drift: float
    """The largest fraction by which a clock runs fast or slow."""
    election_timeout_ms: int
    heartbeat_interval_ms: int
    checkpoint_interval_ms: int
    journal_direct_bytes: int
    segment_bytes: int
    retention_bytes: int
    """The retention per partition of the clients' topic. With 0, everything is kept."""
    timestamps: str
    """The `message.timestamp.type` of the clients' topic."""
    snapshot_records: int
    snapshot_bytes: int
    scrub_ms: int
    """The interval between rounds of scrubbing. With 0, nothing is scrubbed before the end."""
    groups: int
    """The number of consumer groups with members. With 0, the run does not use consumer groups."""
    members: int
    """The number of members per consumer group when none is away."""
    library_share: float
    """The fraction of members that use the client library."""
    group_partitions: int
    """The number of partitions of `__consumer_offsets`."""
    session_ms: int
    rebalance_ms: int
    aimed_disk_errors: bool = False
    """Whether disk errors are aimed at rare operations. See `failing_disk`."""
    appenders: int = 0
    """The number of clients that compete with conditional appends. See `contention`."""
    closed: bool = False
    """Whether the cluster is secured: clients log in, and permissions and certificates change."""
    kafka: bool = False
    """Whether nodes have a Kafka listener and a rack, and every second client uses Kafka's
    protocol.
    """
    classic_group: str = ""
    """The consumer group that uses Kafka's classic protocol. Other Kafka members use KIP-848."""
    reader_rack: str = ""
    """The rack that the consumers of both protocols name."""
    slot_bits: int = 0
    """The `slot_bits` of the clients' topic. With 2, control entries often run out of slots."""
    sparse: bool = False
    """Whether nodes exchange heartbeats only with controllers and partners. See `checks.mesh`."""
    queues: bool = False
    """Whether the run has a queue. See `queue_clients`."""
    messaging: bool = False
    """Whether the run has clients of the messaging core. See `messaging`."""
    mqtt: bool = False
    """Whether the run has MQTT listeners and devices. See `mqtt`."""
    protocols: bool = False
    """Whether the run has the listeners and clients of the other protocols. See `protocols`."""
    compaction: bool = False
    """Whether the run has a compacted topic, and Kafka listeners. See `compaction_clients`."""
    transactions: bool = False
    """Whether the run has transactions, and Kafka listeners. See `transaction_clients`."""
    tiered: tuple[tuple[str, str], ...] = ()
    """The settings that make the topics tiered, if the run has an object store."""
    epoch_max: int = 0
    aborted_to_clean: int = 0
    """These replace the nodes' limits of the same names, unless they are 0."""
    id_expiry_ms: int = 0
    """How long an unused transactional id is remembered, or 0 for longer than the run."""
    cleaner_keys: int = 1 << 20
    """The number of keys that fit into the cleaner's key map."""
    cleaner_bytes_per_second: int = 64 << 20
    without: tuple[str, ...] = ()
    """The kinds in `faults` that are switched off, so that their strikes do nothing."""
    strikes_max: int | None = None
    """The number of strikes after which the nemesis stops, or None for no limit."""
    skip: tuple[int, ...] = ()
    """Numbers of strikes, from 0, that do nothing."""

    def speaks_kafka(self, number: int) -> bool:
        """Return whether the producer, consumer or member with this number is a Kafka client."""
        return self.kafka and number % 2 == 0

    def network(self) -> NetworkConditions:
        """Return the network's conditions."""
        return NetworkConditions(
            delay_ms=(0.1, self.delay_ms),
            spike_probability=self.spike_probability,
            keepalive_ms=(self.keepalive_ms, 1.5 * self.keepalive_ms),
        )

    def disk(self) -> DiskLatency:
        """Return the latencies of every disk."""
        return DiskLatency(
            read_ms=(0.01, 0.2),
            write_ms=(0.0, 0.1),
            sync_ms=(0.1, self.sync_ms),
            directory_ms=(0.0, 0.1),
        )

    def __str__(self) -> str:
        """Return one line per option."""
        return "\n".join(f"  {f.name:<24} {getattr(self, f.name)}" for f in fields(self))


class _Draw:
    """This class draws each option from its own source of random numbers."""

    def __init__(self, seed: int) -> None:
        self._seed = seed

    def source(self, name: str) -> random.Random:
        return random.Random(f"{self._seed}/option {name}")

    def one(self, name: str, values: Sequence[T]) -> T:
        return self.source(name).choice(values)


def draw_options(seed: int) -> SimOptions:
    """Return the options of a seed."""
    draw = _Draw(seed)
    sparse = seed in RANGES["sparse"]
    sizes = [1, 3, 3, 3, 5] if seed >= MESSAGING_FROM else [1, 3, 3, 4, 4, 5]
    nodes = draw.one("nodes", [7, 8, 9] if sparse else sizes)
    groups = draw.one("groups", [0, 0, 1, 1, 2])
    heartbeat_ms = draw.one("heartbeat", [30, 50, 100])
    closed, kafka = seed % 100 in CLOSED, seed % 100 in KAFKA
    # Conversions and follower reads cost CPU, so Kafka seeds get the lightest load.
    load_ms = 8_000.0 if kafka else draw.one("load", [8_000.0, 12_000.0])
    records = 200 if kafka else draw.one("records", [200, 300, 400])
    faults = _draw_faults(draw, nodes)
    if closed and faults:
        faults += (draw.one("certificate fault", CERTIFICATE_FAULTS),)
    options = SimOptions(
        seed=seed,
        nodes=nodes,
        controllers=min(nodes, draw.one("controllers", [3, 5])),
        partitions=draw.one("partitions", [1, 2, 3]),
        replication_factor=min(nodes, 3),
        faults=(*faults, *(_draw_group_faults(draw) if groups else ())),
        fault_pause_ms=(0.0, draw.one("fault pause", [100.0, 400.0, 800.0])),
        fault_length_ms=(20.0, draw.one("fault length", [150.0, 600.0, 1_200.0])),
        load_ms=load_ms,
        producers=draw.one("producers", [2, 3]),
        consumers=2 if kafka else draw.one("consumers", [1, 2]),
        records_per_producer=records,
        record_pause_ms=load_ms / records,
        delay_ms=draw.one("delay", [0.5, 1.0, 5.0]),
        spike_probability=draw.one("spikes", [0.0, 0.01, 0.05]),
        keepalive_ms=draw.one("keepalive", [1_500.0, 10_000.0]),
        sync_ms=draw.one("sync", [0.5, 2.0, 8.0]),
        cold_read_probability=draw.one("cold reads", [0.0, 0.2, 1.0]),
        drift=draw.one("drift", [0.0, 0.01, 0.05]),
        election_timeout_ms=heartbeat_ms * draw.one("election timeout", [5, 8, 12]),
        heartbeat_interval_ms=heartbeat_ms,
        checkpoint_interval_ms=draw.one("checkpoints", [200, 1_000, 5_000]),
        journal_direct_bytes=draw.one("direct appends", [4 << 10, 16 << 10, 256 << 10]),
        segment_bytes=draw.one("segments", [0, 16 << 10, 64 << 10]),
        # A consumer group that missed deleted records would look as if it had skipped them.
        retention_bytes=0 if groups else draw.one("retention", [0, 32 << 10, 64 << 10]),
        timestamps=draw.one("timestamps", ["create", "append"]),
        snapshot_records=draw.one("snapshots", [10, 50, 50_000]),
        snapshot_bytes=draw.one("snapshot bytes", [4 << 10, 32 << 10, 8 << 20]),
        scrub_ms=draw.one("scrubbing", [0, 500, 2_000]),
        groups=groups,
        members=draw.one("members", [1, 2, 3, 4]),
        library_share=draw.one("library", [0.0, 0.5, 0.5, 1.0]),
        group_partitions=draw.one("group partitions", [1, 2]),
        session_ms=draw.one("session", [1_000, 1_500, 2_500]),
        rebalance_ms=draw.one("rebalance", [1_000, 2_000]),
        aimed_disk_errors=draw.one("aimed disk errors", [True, *7 * [False]]),
        appenders=draw.one("appenders", [0, 0, 0, 0, 0, 2, 3]),
        closed=closed,
        kafka=kafka,
        classic_group=draw.one("classic group", ["group0", "group1"]) if kafka else "",
        reader_rack=draw.one("rack", ["", "rack1", f"rack{nodes}"]) if kafka else "",
        slot_bits=draw.one("slot bits", [0, 2, 12, 12]),
    )
    if sparse:
        return _with_sparse_mesh(draw, options)
    if seed >= MESSAGING_FROM:
        return _with_messaging(draw, replace(options, faults=faults))
    return options if seed < QUEUES_FROM else _with_workload(draw, options, faults)


def _with_workload(draw: _Draw, options: SimOptions, faults: tuple[str, ...]) -> SimOptions:
    seed, load_ms = options.seed, options.load_ms
    few = replace(options, producers=1, consumers=1, groups=0, appenders=0, faults=faults)
    if seed >= TIERED_FROM:
        keyed = _with_compaction(draw, few)
        workloads = [keyed, keyed, _with_transactions(draw, keyed), options]
        return _with_tiers(draw, workloads[seed % len(workloads)])
    if seed >= TRANSACTIONS_FROM:
        return _with_transactions(draw, _with_compaction(draw, few))
    if seed >= COMPACTION_FROM:
        return _with_compaction(draw, few)
    return replace(few, queues=True, records_per_producer=40, record_pause_ms=load_ms / 40)


def _with_messaging(draw: _Draw, options: SimOptions) -> SimOptions:
    """Some faults outlast a link and a lease on the catalog, and some a node's membership in it."""
    paces = [(5, 0.5, 0.6), (6, 1.2, 1.5), (8, 3, 6), (8, 3, 6), (16, 5, 25)]
    load_s, pause_s, length_s = draw.one("messaging pace", paces)
    faults = options.faults
    if faults and options.nodes > 1:  # These faults break links, and leave their clients running.
        aimed = draw.one("link faults", [(), ("break connections",), ("isolate one", "pause one")])
        faults += aimed * (1 + len(faults) // 4)
    return replace(
        options,
        messaging=options.seed < MQTT_FROM,
        mqtt=options.seed in RANGES["mqtt"],
        protocols=options.seed in RANGES["protocols"],
        faults=faults,
        load_ms=1_000.0 * load_s,
        fault_pause_ms=(0.0, 1_000.0 * pause_s),
        fault_length_ms=(20.0, 1_000.0 * length_s),
        partitions=1,
        producers=1,
        consumers=int(options.kafka),
        groups=0,
        appenders=0,
        records_per_producer=10,
        record_pause_ms=800.0,
        heartbeat_interval_ms=200,
        election_timeout_ms=1_000,
        checkpoint_interval_ms=5 * options.checkpoint_interval_ms,
        scrub_ms=10 * options.scrub_ms,
    )


def _with_sparse_mesh(draw: _Draw, options: SimOptions) -> SimOptions:
    """Faults last long enough to start a full mesh, and some pauses are long enough to end it."""
    return replace(
        options,
        sparse=True,
        controllers=3,
        partitions=3,
        heartbeat_interval_ms=100,
        election_timeout_ms=500,
        fault_pause_ms=(0.0, draw.one("sparse fault pause", [400.0, 1_500.0, 3_000.0])),
        fault_length_ms=(20.0, draw.one("sparse fault length", [600.0, 2_000.0])),
    )


def _with_compaction(draw: _Draw, options: SimOptions) -> SimOptions:
    """Most of these seeds keep the time, because wrong clocks switch the checks of ages off."""
    faults = options.faults
    if draw.one("clock faults", [False, False, True]) is False:
        faults = tuple(each for each in faults if "clock" not in each)
    if options.faults and options.nodes >= _NODES_NEEDED["history rot"]:
        faults += COMPACTION_FAULTS[: draw.one("compaction faults", [1, 2, 2, 3, 3])]
    return replace(
        options,
        compaction=True,
        faults=faults,
        load_ms=8_000.0,
        records_per_producer=10,
        record_pause_ms=800.0,
        consumers=0,
        retention_bytes=0,
        partitions=draw.one("compacted partitions", [1, 1, 2]),
        heartbeat_interval_ms=100,
        election_timeout_ms=500,
        drift=draw.one("small drift", [0.0, 0.0, 0.01]),
        cleaner_keys=draw.one("cleaner memory", [54, 1 << 20]),
        cleaner_bytes_per_second=draw.one("cleaner rate", [256 << 10, 64 << 20, 64 << 20]),
    )


def _with_tiers(draw: _Draw, options: SimOptions) -> SimOptions:
    """About a third of the strikes hit the store."""
    count = max(1, len(options.faults) // 2)
    limit = draw.one("local retention", [("bytes", "0"), ("bytes", "20000"), ("ms", "300")])
    return replace(
        options,
        faults=(*options.faults, *draw.source("store faults").choices(STORE_FAULTS, k=count)),
        segment_bytes=16 << 10,
        tiered=(("remote.storage.enable", "true"), (f"local.retention.{limit[0]}", limit[1])),
    )


def _with_transactions(draw: _Draw, options: SimOptions) -> SimOptions:
    """In half of the clusters with faults, a fifth of the strikes or more aim at markers."""
    faults = options.faults
    if faults and options.nodes > 1 and draw.one("aimed at markers", [False, True]):
        faults += (TRANSACTION_FAULT,) * (1 + len(faults) // 4)
    return replace(
        options,
        compaction=False,
        transactions=True,
        faults=faults,
        epoch_max=draw.one("last epoch", [0, 1, 5]),
        aborted_to_clean=draw.one("aborted to clean", [0, 2, 6]),
        id_expiry_ms=draw.one("id expiry", [0, 0, 0, 300, 1_000]),
    )


def _draw_faults(draw: _Draw, nodes: int) -> tuple[str, ...]:
    if draw.source("no faults").random() < 0.05:
        return ()
    others = [fault for fault in FAULTS if fault not in (*GROUP_FAULTS, *CERTIFICATE_FAULTS)]
    possible = [fault for fault in others if nodes >= _NODES_NEEDED.get(fault, 1)]
    count = min(draw.one("kinds of faults", [1, 2, 4, 8, len(possible)]), len(possible))
    ranks = {fault: draw.source(f"fault {fault}").random() for fault in possible}
    chosen = sorted(possible, key=lambda fault: ranks[fault])[:count]
    return tuple(fault for fault in FAULTS if fault in chosen)


def _draw_group_faults(draw: _Draw) -> tuple[str, ...]:
    count = draw.one("kinds of group faults", [0, 2, 4, len(GROUP_FAULTS)])
    ranks = {fault: draw.source(f"fault {fault}").random() for fault in GROUP_FAULTS}
    chosen = sorted(GROUP_FAULTS, key=lambda fault: ranks[fault])[:count]
    return tuple(fault for fault in GROUP_FAULTS if fault in chosen)


_NODES_NEEDED: Final = {
    "power cut leader": 3,
    "power cut majority": 3,
    "isolate one": 3,
    "split majority": 3,
    "one-way": 3,
    "ring": 3,
    **dict.fromkeys(ROT, 3),
    "history rot": 3,
    "wrong clock": 3,
    "old copy": 3,
    "rolling restart": 3,
    "hand over": 3,
    "maintenance": 3,
    "move partition": 4,
    "change factor": 4,
    "drain one": 4,
    "other controllers": 4,
}
"""The smallest cluster for each fault that needs peers to cut off, repair from or move to."""
