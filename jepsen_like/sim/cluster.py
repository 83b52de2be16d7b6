"""This module runs a cluster of nodes with the real node code on simulated ports.

A *life* of a node is one process. It has an event loop, a network, a clock, and the disk that the
previous life left. `streamlog.node.node.build_node` builds the node on these ports, as it does for
`streamlog server`.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Final, Protocol

from jepsen_like.sim.checks.invariants import Invariants, WatchedProcess
from jepsen_like.sim.checks.state_machines import Applied
from jepsen_like.sim.options import LATE_TOPICS, SESSION_PARTITIONS, SimOptions
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.disk import UNLIMITED_BYTES, DiskFaults, SimDisk
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.loop import SimLoop
from jepsen_like.sim.ports.network import SimNetwork
from jepsen_like.sim.ports.object_store import SimObjectStore
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace
from replication.errors import DirectoryOutdated, ReplicationError
from replication.group import ReplicatedGroup
from replication.ports import Ports
from replication.types import METADATA_GROUP, GroupId, NodeId
from streamlog.access.ports import AccessPorts
from streamlog.extensions import compiled_sieve
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.address import KAFKA, MQTT, ListenerConfig
from streamlog.model.settings.listener_protocols import MESSAGING_PORTS
from streamlog.model.settings.node import NodeConfig
from streamlog.node.metrics.counters import NodeCounters
from streamlog.node.parts import NodeParts
from streamlog.storage.history.sieve import LOAD_FACTOR_MAX, MEMORY_PER_KEY_BYTES
from streamlog.storage.identity import IdentityRefused

PORT: Final = 9092
KAFKA_PORT: Final = 19_092
MQTT_PORT: Final = 1883
PROTOCOL_LISTENERS: Final = ("amqp", "stomp", "servicebus", "redis", "nats")
REFUSALS: Final = (ReplicationError, StreamlogError, IdentityRefused)
"""The errors with which a node refuses to start or continue. `streamlog server` prints them."""
DISK_ERRORS: Final = (*REFUSALS, OSError)
"""The errors with which a node may end when its disk fails. `streamlog server` prints them too."""
CLOCK_OFFSET_SECONDS_MAX: Final = 10_000.0
"""The highest value at which a process's monotonic clock may start."""


class NodeLike(Protocol):
    """This protocol is the part of `streamlog.node.node.StreamlogNode` that the simulator uses."""

    async def start(self) -> None:
        """Recover the data, start listening, and join the cluster."""
        ...

    async def stop(self) -> None:
        """Stop gracefully."""
        ...

    async def wait_for_failure(self) -> Exception:
        """Wait until the node cannot continue, and return the reason."""
        ...

    @property
    def failure(self) -> Exception | None:
        """The reason why the node cannot continue, or None."""
        ...

    @property
    def parts(self) -> NodeParts | None:
        """The node's components, or None until it takes part in the cluster."""
        ...

    @property
    def groups(self) -> Mapping[GroupId, ReplicatedGroup]:
        """The node's Raft groups."""
        ...

    @property
    def counters(self) -> NodeCounters:
        """The node's counters since it started."""
        ...


BuildNode = Callable[[NodeConfig, Ports, AccessPorts, SimObjectStore | None], NodeLike]


@dataclass(slots=True)
class Life:
    """A life is one process of a node, from its start until it stops or is killed."""

    number: int
    loop: SimLoop
    network: SimNetwork
    clock: SimClock
    node: NodeLike
    task: asyncio.Task[None]
    """The task that starts the node, and later the one that stops it."""
    started: bool = False
    stopping: bool = False
    failing: asyncio.Task[None] | None = None
    """The task that waits for the node to fail."""


class SimNode:
    """A simulated node holds the configuration, disk and fault state that outlast its processes."""

    def __init__(self, node_id: NodeId, config: NodeConfig, disk: SimDisk) -> None:
        self.node_id, self.config, self.disk = node_id, config, disk
        self.host = f"node{node_id}"
        self.access = AccessPorts()
        self.store: SimObjectStore | None = None
        self.lives = 0
        self.life: Life | None = None
        self.paused = False
        self.wall_offset_ms = 0.0
        self.disk_fails = False
        """Whether a disk error was injected. The node may end with a typed error, and is restarted.
        """
        self.rotten = False
        """Whether the record of the node's promises was damaged. It may refuse to start or
        continue.
        """
        self.outdated = False
        """Whether an old copy of its directory was restored. It may report that, and is restarted.
        """
        self.retired = False
        """Whether the node refused to run, and stays down."""

    @property
    def address(self) -> str:
        """The node's address, as host:port."""
        return f"{self.host}:{PORT}"

    @property
    def is_serving(self) -> bool:
        """Whether the node has started, and is neither stopping nor paused."""
        life = self.life
        return life is not None and life.started and not life.stopping and not self.paused


class SimCluster:
    """A simulated cluster starts, stops, kills and pauses its nodes.

    Invariant: `failures` holds every failure inside a node that no fault explains.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        fabric: Fabric,
        trace: Trace,
        invariants: Invariants,
        *,
        options: SimOptions,
        build_node: BuildNode,
    ) -> None:
        self.failures: list[str] = []
        self.loops: list[SimLoop] = []
        self.nodes: dict[NodeId, SimNode] = {}
        self._scheduler, self._fabric, self._trace = scheduler, fabric, trace
        self._invariants = invariants
        self._witnessed: Counter[str] = Counter()
        """The effects of faults that were counted by processes that have ended."""
        self._options = options
        self._build_node = build_node
        self._rng = scheduler.random("cluster")
        self.store = SimObjectStore(scheduler) if options.tiered else None
        fabric.on_handler_error = self._handler_failed
        for number in range(1, options.nodes + 1):
            node_id = NodeId(number)
            faults = DiskFaults(cold_read_probability=options.cold_read_probability)
            disk = SimDisk(
                scheduler.random(f"disk {number}"), latency=options.disk(), faults=faults
            )
            self.nodes[node_id] = SimNode(node_id, node_config(options, number), disk)
            self.nodes[node_id].store = self.store

    @property
    def addresses(self) -> list[str]:
        """The addresses of all nodes."""
        return [node.address for node in self.nodes.values()]

    def members(self) -> list[SimNode]:
        """Return the nodes that are not retired."""
        return [node for node in self.nodes.values() if not node.retired]

    def running(self) -> list[SimNode]:
        """Return the nodes that have a process, including paused ones."""
        return [node for node in self.nodes.values() if node.life is not None]

    def topic_id(self, name: str) -> int:
        """Return the id of a topic that some running node knows."""
        members = (node.life.node.parts for node in self.nodes.values() if node.life is not None)
        return next(t.topic_id for m in members if m and (t := m.cluster.view.topic(name)))

    def start(self, node: SimNode) -> None:
        """Start a new process on the node's current disk. A retired node stays down."""
        assert node.life is None
        if node.retired:
            return
        node.lives += 1
        name = f"node {node.node_id}"
        drift = self._options.drift
        loop = self._scheduler.new_loop(
            name,
            rate=1.0 + drift * (2 * self._rng.random() - 1),
            offset=self._rng.random() * CLOCK_OFFSET_SECONDS_MAX,
        )
        self.loops.append(loop)
        network = SimNetwork(self._fabric, node.host, loop, node.node_id)
        clock = SimClock(loop, node.wall_offset_ms)
        rng = self._scheduler.random(f"{name} life {node.lives}")
        ports = Ports(clock=clock, disk=node.disk, network=network, random=rng)
        built = self._build_node(node.config, ports, node.access, node.store)
        task = loop.create_task(built.start())
        node.life = life = Life(node.lives, loop, network, clock, built, task)
        watched = WatchedProcess(
            node.node_id,
            node.lives,
            node.disk,
            lambda: built.groups,
            lambda group_id: _applied(built, group_id),
        )
        self._invariants.watch(loop, watched)
        self._trace.add(name, f"starts, life {node.lives}")
        task.add_done_callback(lambda task: self._started(node, life, task))
        life.failing = loop.create_task(self._watch_failure(node, built))

    async def _watch_failure(self, node: SimNode, built: NodeLike) -> None:
        error = await built.wait_for_failure()
        self._gave_up(node, "gave up", error)

    def _gave_up(self, node: SimNode, what: str, error: BaseException) -> None:
        """Handle a node that failed, and record a failure unless a fault explains its error.

        A node may fail if its disk failed, or if it is stopping on a full disk. Its process is then
        killed. A node with damaged data may also fail, and is retired. In each case the error must
        be of an expected type.
        """
        what = f"{what}: {error!r}"
        if isinstance(error, DirectoryOutdated) and (node.outdated or node.rotten):
            self._trace.add(f"node {node.node_id}", what)
            self._begin_anew(node)
            return
        without_room = (
            node.life is not None
            and node.life.stopping
            and node.disk.faults.capacity_bytes < UNLIMITED_BYTES
        )
        if (node.disk_fails or without_room) and isinstance(error, DISK_ERRORS):
            self._trace.add(f"node {node.node_id}", what)
        elif node.rotten and isinstance(error, REFUSALS):
            self._trace.add(f"node {node.node_id}", f"{what}: it stays down")
            node.retired = True
        else:
            self._fail(node, what)
            return
        life = node.life

        def end() -> None:
            if life is not None and node.life is life:
                self.kill(node, power_cut=False)

        self._scheduler.call_later(0.0, end)

    def _begin_anew(self, node: SimNode) -> None:
        """Stop the node and start it again, as `streamlog server` does."""
        life = node.life
        if life is None or life.stopping:
            return
        life.stopping, starting = True, life.task

        async def leave() -> None:
            starting.cancel()
            await asyncio.wait([starting])
            await life.node.stop()

        def left(_: asyncio.Task[None]) -> None:
            self._scheduler.call_later(0.0, begin)

        def begin() -> None:
            if node.life is life:
                self.kill(node, power_cut=False)
                self.start(node)

        life.task = life.loop.create_task(leave())
        life.task.add_done_callback(left)

    def _started(self, node: SimNode, life: Life, task: asyncio.Task[None]) -> None:
        if task.cancelled():
            if not life.stopping:
                self._fail(node, "start was cancelled")
        elif (error := task.exception()) is not None:
            self._gave_up(node, "could not start", error)
        else:
            life.started = True
            self._trace.add(f"node {node.node_id}", "started")

    def _fail(self, node: SimNode, what: str) -> None:
        self._trace.add(f"node {node.node_id}", what)
        self.failures.append(f"node {node.node_id}: {what}")

    def _handler_failed(self, host: str, method: str, error: BaseException) -> None:
        self._trace.add(host, f"{method} failed: {error!r}")
        self.failures.append(f"{host}: {method} failed: {error!r}")

    def kill(self, node: SimNode, *, power_cut: bool) -> None:
        """Kill the node's process. A power cut can also lose whatever was not fsynced."""
        life = node.life
        assert life is not None
        self._witnessed += _witnessed(life.node)
        self._collect_failures(node, life)
        self._invariants.process_dies(life.loop)
        self._scheduler.drop(life.loop)
        self._scheduler.bury([life])
        self._fabric.process_gone(life.network, power_cut=power_cut)
        old = node.disk
        node.disk = old.crash(self._rng) if power_cut else old.process_killed()
        node.life = None
        node.paused = False
        self._trace.add(f"node {node.node_id}", "loses power" if power_cut else "is killed")

    def stop(self, node: SimNode) -> None:
        """Begin a graceful stop. The process ends when the node's `stop` returns."""
        life = node.life
        assert life is not None
        if not life.started or life.stopping:
            return
        life.stopping = True
        self._trace.add(f"node {node.node_id}", "stops")
        life.task = life.loop.create_task(life.node.stop())

        def stopped(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                self._gave_up(node, "could not stop", error)
            self._trace.add(f"node {node.node_id}", "stopped")
            self._scheduler.call_later(0.0, lambda: self._end(node, life))

        life.task.add_done_callback(stopped)

    def _end(self, node: SimNode, life: Life) -> None:
        if node.life is life:
            self.kill(node, power_cut=False)

    def pause(self, node: SimNode) -> None:
        """Pause the node's process, like SIGSTOP."""
        if node.life is not None and not node.paused:
            node.paused = True
            self._scheduler.pause(node.life.loop)
            self._fabric.pause(node.host)
            self._trace.add(f"node {node.node_id}", "is paused")

    def resume(self, node: SimNode) -> None:
        """Resume the node's process, like SIGCONT."""
        if node.life is not None and node.paused:
            node.paused = False
            self._fabric.resume(node.host)
            self._scheduler.resume(node.life.loop)
            self._trace.add(f"node {node.node_id}", "goes on")

    def jump_clock(self, node: SimNode, offset_ms: float) -> None:
        """Set the node's wall clock to be off by `offset_ms`."""
        node.wall_offset_ms = offset_ms
        if node.life is not None:
            node.life.clock.wall_offset_ms = offset_ms
        self._trace.add(f"node {node.node_id}", f"wall clock is off by {offset_ms:.0f} ms")

    def witnessed(self) -> Counter[str]:
        """Return the effects of faults that all nodes counted (see `options.WITNESSED`)."""
        living = [node.life.node for node in self.nodes.values() if node.life is not None]
        return sum((_witnessed(node) for node in living), self._witnessed)

    def all_failures(self) -> list[str]:
        """Return all failures, including unhandled exceptions on the nodes' event loops."""
        for node in self.nodes.values():
            if node.life is not None:
                self._collect_failures(node, node.life)
        return self.failures

    def _collect_failures(self, node: SimNode, life: Life) -> None:
        for context in life.loop.failures:
            error = context.get("exception")
            what = f"{context.get('message')}: {error!r}"
            if node.disk_fails and isinstance(error, DISK_ERRORS):
                self._trace.add(f"node {node.node_id}", what)
            else:
                self._fail(node, what)
        life.loop.failures.clear()


def _applied(node: NodeLike, group_id: GroupId) -> Applied | None:
    parts = node.parts
    if parts is None:
        return None
    if group_id == METADATA_GROUP:
        runtime = parts.cluster.runtime
        return None if runtime is None else (runtime.applied, runtime.state)
    coordinator = (
        parts.consumer_groups.coordinator(group_id)
        or parts.queues.coordinators.coordinator(group_id)
        or parts.transactions.coordinator(group_id)
        or parts.messaging.core.catalog_replicas.coordinator(group_id)
    )
    return None if coordinator is None else (coordinator.applied_end, coordinator.state)


def _witnessed(node: NodeLike) -> Counter[str]:
    traffic = node.counters.traffic
    repeated = sum(topic.duplicate_batches for _, topic in traffic.topics())
    full = Reason.DISK_FULL.name
    refused = sum(number for (_, reason), number in traffic.error_counts.items() if reason == full)
    return Counter({"batch repeated": repeated, "refused, disk full": refused})


RETENTION_CHECK_MS: Final = 500
SESSION_LIFETIME_MS: Final = 2_000


def _key_map_bytes(keys: int) -> int:
    """Return the memory for this many keys, so that a seed is the same without compiled code."""
    if (codec := compiled_sieve.codec) is None:
        return keys * MEMORY_PER_KEY_BYTES
    return math.ceil(keys / LOAD_FACTOR_MAX) * codec.SLOT_BYTES


def node_config(options: SimOptions, number: int) -> NodeConfig:
    """Return the configuration of one node."""
    controllers = tuple((n, f"node{n}:{PORT}") for n in range(1, options.controllers + 1))
    config = NodeConfig(
        node_id=number,
        bind=f"node{number}:{PORT}",
        controllers=controllers,
        bootstrap=number <= options.controllers,
        insecure=True,
        heartbeat_interval_ms=options.heartbeat_interval_ms,
        election_timeout_ms=options.election_timeout_ms,
        journal_file_bytes=1 << 20,
        journal_files=3,
        journal_direct_bytes=options.journal_direct_bytes,
        checkpoint_interval_ms=options.checkpoint_interval_ms,
        snapshot_records=options.snapshot_records,
        snapshot_bytes=options.snapshot_bytes,
        scrub_interval_ms=options.scrub_ms,
        retention_check_ms=RETENTION_CHECK_MS,
        replication_message_bytes=64 << 10,
        groups_partitions=options.group_partitions,
        mqtt_session_partitions=SESSION_PARTITIONS[options.seed % len(SESSION_PARTITIONS)],
        remote_storage_location="sim://store" if options.tiered else "",
    )
    if options.seed % 100 in LATE_TOPICS:
        config = replace(config, messaging_prepared_queues=0)
    if options.sparse:
        config = replace(config, heartbeat_mesh_nodes=1)
    if options.compaction or options.transactions:
        config = replace(
            config,
            retention_check_ms=RETENTION_CHECK_MS // 2,
            cleaner_memory_bytes=_key_map_bytes(options.cleaner_keys),
            cleaner_bytes_per_second=options.cleaner_bytes_per_second,
        )
    if options.kafka or options.compaction or options.transactions:
        address = f"node{number}:{KAFKA_PORT}"
        listener = ListenerConfig("kafka", KAFKA, address, address)
        config = replace(
            config,
            listeners=(listener,),
            rack=f"rack{number}",
            groups_consumer_session_timeout_ms=options.session_ms,
        )
    if options.mqtt:
        address = f"node{number}:{MQTT_PORT}"
        listener = ListenerConfig("mqtt", MQTT, address, address)
        config = replace(config, listeners=(*config.listeners, listener))
    for name in PROTOCOL_LISTENERS if options.protocols else ():
        address = f"node{number}:{MESSAGING_PORTS[name]}"
        listener = ListenerConfig(name, name, address, address)
        config = replace(config, listeners=(*config.listeners, listener))
    if options.closed:
        return replace(config, authentication="required", session_lifetime_ms=SESSION_LIFETIME_MS)
    return config
