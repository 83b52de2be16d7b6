"""One node, composed of its parts: the composition root.

`streamlog server` and the simulator run exactly this; they differ in the ports. Nothing here, and
nothing below, touches the world in another way.

| start | stop, in reverse |
|---|---|
| take the data directory | (the port's owner gives it back) |
| load its identity; without one see that the address is free, and format it | |
| recover the logs, take part in their groups (not while blank) | stop the groups, flush, mark the stop as clean |
| listen, answering UNAVAILABLE | close the listener |
| belong to the cluster, know its metadata as before | stop the cluster's part |
| replay the consumer groups held here | end the streams of their members |
| open the public services, those for single records last | refuse calls |
| learn what was revoked meanwhile, let users log in | refuse logins |
| listen to Kafka's clients | close their connections |
| healthy | not healthy, first of all; then hand leaderships over |

The listener is up before the cluster is joined, because nodes find each other through it.

Invariant: after a failure (of the disk, of the metadata) the node is not healthy, and `failed`
returns the reason; whoever owns the process ends it. Nothing is retried here.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine, Mapping
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Final

from replication.errors import invariant
from replication.group import ReplicatedGroup
from replication.intervals import run_rounds
from replication.ports import Listener, Ports
from replication.tasks import TaskOwner
from replication.types import METADATA_GROUP, GroupId, NodeId
from streamlog.access.ports import AccessPorts
from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.cluster.scrub import FIRST_WITHIN_MS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.address import CLIENTS, ListenerConfig
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.node import NodeConfig
from streamlog.node.calls import CallGate
from streamlog.node.health import SERVICE_NAME as HEALTH_SERVICE
from streamlog.node.health import Health
from streamlog.node.identity_keeper import IdentityKeeper
from streamlog.node.metrics.counters import NodeCounters
from streamlog.node.metrics.measured_disk import MeasuredDisk
from streamlog.node.parts import NodeParts
from streamlog.node.readiness import Phase
from streamlog.node.reflection import Reflection
from streamlog.node.settings import replication_settings, store_settings
from streamlog.storage.disk_space import DiskSpace, SpaceRetryingDisk
from streamlog.storage.identity import PATH as IDENTITY_PATH
from streamlog.storage.identity import (
    IdentityRefused,
    NodeIdentity,
    adopt_cluster,
    format_directory,
    load_identity,
)

PUBLIC_SERVICES: Final = (
    "streamlog.v1.LogService",
    "streamlog.v1.AdminService",
    "streamlog.v1.RecordService",
    "streamlog.v1.GroupService",
    "streamlog.v1.AccessService",
    "streamlog.v1.QueueService",
    "streamlog.v1.ScheduleService",
)
BLANK: Final = 0
"""Cluster id of a directory that belongs to no cluster yet."""
JOURNAL_FILES_MIN: Final = 3
"""One that is written to, the next, and one that a checkpoint still needs."""
LISTENER_GRACE_MS: Final = 500.0
"""Calls under way get this long to end when the node stops."""

CLOCK_TIMEOUTS: Final = 2
"""Election timeouts that a start waits for other nodes' clocks."""

_LOG = logging.getLogger(__name__)


class _Joined(Exception):
    """A node of no cluster has learned which one it belongs to."""

    def __init__(self, cluster_id: int) -> None:
        self.cluster_id = cluster_id
        super().__init__(f"{cluster_id:032x}")


class Node:
    """One node, from its start to its stop; it is not started twice."""

    def __init__(self, config: NodeConfig, ports: Ports, access: AccessPorts | None = None) -> None:
        """Nothing is touched yet. Raises StreamlogError(INVALID_CONFIG)."""
        self.settings = LiveSettings(config)
        """In force; some can be changed while the node runs."""
        self.counters = NodeCounters()
        """What is counted for those who watch the node."""
        self.problems = NodeProblems()
        """What is wrong with it."""
        self._space = DiskSpace(
            ports.disk,
            config.disk_reserve_bytes,
            on_full=partial(self.problems.found, Problem.DISK_FULL),
            on_room=partial(self.problems.over, Problem.DISK_FULL),
        )
        self._disk = SpaceRetryingDisk(ports.disk, self._space)
        disk = MeasuredDisk(self._disk, ports.clock, self.counters.disk)
        self._ports = ports = replace(ports, disk=disk)
        self._replication_settings = replication_settings(config)
        self._store_settings = store_settings(config)
        self._access_ports = access or AccessPorts()
        self._boot_id = ports.random.getrandbits(64) or 1
        self._health = Health(PUBLIC_SERVICES)
        self._parts: NodeParts | None = None
        self._listeners: dict[str, Listener] = {}
        """By name; the first one is that of `bind`."""
        self._undo = AsyncExitStack()
        """Ends what was started, last first."""
        self._failure: Exception | None = None
        self._failure_known = asyncio.Event()
        self._phase = Phase.STARTING

    async def start(self) -> None:
        """Returns when the node serves, which on a blank one means: when it belongs to a cluster.

        After an exception, or a cancellation, `stop` gives back what was taken.

        Raises:
            OSError: the data directory is in use (EAGAIN) or can not be written, the address is
                in use (EADDRINUSE) or can not be bound.
            IdentityRefused: the data directory is another node's, another cluster's, or not one.
            StreamlogError: the cluster refuses the node, or its metadata is gone.
            ReplicationError: the logs can not be recovered.
        """
        await self._ports.disk.make_directory("")
        await self._ports.disk.lock()
        identity = await self._identity()
        while True:
            try:
                await self._take_part(identity)
                break
            except _Joined as joined:
                # The cluster's id is part of every file and every handshake; so it is written
                # down, and the node begins anew as a member, before it holds anything.
                await self._leave()
                identity = await adopt_cluster(self._ports.disk, identity, joined.cluster_id)
                _LOG.info("cluster_joined", extra={"cluster_id": f"{joined.cluster_id:032x}"})
        self._phase = Phase.SERVING
        self._health.set_serving(self._failure is None)

    async def stop(self) -> None:
        """Serve no more, and leave the data directory as a clean stop leaves it."""
        self._health.set_serving(False)
        self._disk.stop_waiting()
        served, self._phase = self._phase is Phase.SERVING, Phase.STOPPING
        if self._parts is not None and served and self._failure is None:
            await self._parts.cluster.leadership.leave(self.settings.now.shutdown_handover_ms)
        await self._leave()

    async def failed(self) -> Exception:
        """Returns, once the node can not go on, the reason."""
        await self._failure_known.wait()
        assert self._failure is not None
        return self._failure

    @property
    def address(self) -> str:
        """host:port that is bound for all; empty while the node does not listen."""
        return self.addresses.get(CLIENTS, "")

    @property
    def addresses(self) -> Mapping[str, str]:
        """host:port that is bound, by the names of listeners."""
        return {name: listener.address for name, listener in self._listeners.items()}

    @property
    def failure(self) -> Exception | None:
        """Why the node can not go on; None while it can."""
        return self._failure

    @property
    def phase(self) -> Phase:
        """Where in its life the node is."""
        return self._phase if self._failure is None else Phase.FAILED

    @property
    def parts(self) -> NodeParts | None:
        """The parts that take part in the cluster, to be looked at; None while there are none."""
        return self._parts

    @property
    def groups(self) -> Mapping[GroupId, ReplicatedGroup]:
        """The replicas on this node; empty while it does not take part."""
        return self._parts.raft.groups if self._parts is not None else {}

    async def _identity(self) -> NodeIdentity:
        """Whose directory this is; a blank one becomes this node's."""
        node_id = NodeId(self.settings.now.node_id)
        disk, clock = self._ports.disk, self._ports.clock
        identity = await load_identity(disk)
        if identity is None:
            await self._check_room()
            await self._check_address()
            identity = await format_directory(
                disk, self._ports.random, cluster_id=BLANK, node_id=node_id, wall_ms=clock.wall_ms()
            )
            _LOG.info("directory_formatted", extra={"node_id": node_id})
        if identity.node_id != node_id:
            raise IdentityRefused(
                IDENTITY_PATH,
                f"the data directory belongs to node {identity.node_id}, not to node {node_id}"
                + ("" if identity.cluster_id else "; it joined no cluster yet and can be deleted"),
            )
        return identity

    async def _check_room(self) -> None:
        """Before a blank directory is made this node's: does it fit at all? Raises StreamlogError."""
        config = self.settings.now
        needed = config.disk_reserve_bytes + JOURNAL_FILES_MIN * config.journal_file_bytes
        free = await self._ports.disk.free_bytes()
        if free < needed:
            raise StreamlogError(
                Reason.INVALID_CONFIG,
                f"{free >> 20} MiB are free for the data directory, and a node needs {needed >> 20}"
                f" before its first record: {JOURNAL_FILES_MIN} files of journal.file.bytes"
                f" ({config.journal_file_bytes >> 20} MiB) and disk.reserve.bytes"
                f" ({config.disk_reserve_bytes >> 20} MiB); make room, or lower these settings",
            )

    async def _check_address(self) -> None:
        """Before a blank directory is made this node's: can it listen at all? Raises OSError."""
        async with AsyncExitStack() as undo:
            for each in self.settings.now.client_listeners:
                listener = await self._ports.network.listen(each.bind, [], each.name)
                undo.push_async_callback(listener.close, 0)

    async def _take_part(self, identity: NodeIdentity) -> None:
        """Compose and start everything; of a blank node only what finds its cluster.

        Raises _Joined when the node has to begin anew.
        """

        def joined(cluster_id: int) -> None:
            if cluster_id != identity.cluster_id:
                raise _Joined(cluster_id)

        parts = self._parts = NodeParts.composed(
            self.settings,
            self._ports,
            identity,
            access_ports=self._access_ports,
            replication_settings=self._replication_settings,
            store_settings=self._store_settings,
            boot_id=self._boot_id,
            counters=self.counters.traffic,
            problems=self.problems,
            space=self._space,
            on_joined=joined,
            on_failure=self.fail,
        )
        undo = self._undo
        services = parts.services()
        if identity.cluster_id != BLANK:
            parts.store.heard_lsn = await parts.cluster.refuse_duplicate()
            await parts.raft.start()
            # Only a store that was recovered may be stopped: a stop writes a checkpoint of what
            # it holds. One whose recovery failed is left as it lies.
            undo.push_async_callback(parts.store.stop)
            undo.push_async_callback(parts.raft.stop)
            self._start_identity_check(identity)
        if identity.cluster_id != BLANK or self.settings.now.bootstraps_alone:
            # One that would found a cluster alone hears here who takes it for a member already.
            services = [*parts.raft.services(), *services]
        reflection = Reflection((*PUBLIC_SERVICES, HEALTH_SERVICE))
        gate = CallGate(self._ports.clock, self.counters.calls, self.settings.now.message_bytes)
        guarded = [
            gate.guarded(parts.access.control.guarded(service))
            for service in (*services, self._health.service(), *reflection.services())
        ]
        undo.push_async_callback(self._stop_listening)
        for each in self.settings.now.client_listeners:
            if not each.is_kafka:
                listener = await self._ports.network.listen(each.bind, guarded, each.name)
                self._listeners[each.name] = listener
        undo.push_async_callback(parts.cluster.stop)
        await parts.cluster.start()
        invariant(identity.cluster_id != BLANK, "a blank node took part")
        await _metadata_known(parts)
        await self._time_known(parts)
        undo.push_async_callback(parts.consumer_groups.stop)
        await parts.consumer_groups.start()
        undo.push_async_callback(parts.data.stop)
        parts.data.start()
        undo.push_async_callback(parts.native.stop)
        parts.native.start()
        undo.push_async_callback(parts.queues.stop)
        await parts.queues.start()
        undo.push_async_callback(parts.access.stop)
        await parts.access.start()
        if kafka := [each for each in self.settings.now.listeners if each.is_kafka]:
            await self._serve_kafka(kafka, parts, gate)

    async def _serve_kafka(
        self, listeners: list[ListenerConfig], parts: NodeParts, gate: CallGate
    ) -> None:
        # Other nodes start without these modules.
        from streamlog.protocols.kafka.api import Parts
        from streamlog.protocols.kafka.service import KafkaService

        ports = self._ports
        kafka_parts = Parts(
            self.settings,
            parts.cluster,
            parts.raft,
            parts.consumer_groups,
            parts.data,
            parts.queues,
            parts.native,
            parts.clock,
            ports.random,
            ports.network,
            ports.worker,
            self.counters.traffic,
        )
        kafka = KafkaService(kafka_parts, parts.access, gate.counting)
        self._start_task(kafka.watch(), "Kafka connections")
        for each in listeners:
            listener = await ports.network.listen(each.bind, [kafka.service()], each.name)
            self._listeners[each.name] = listener
            self._undo.push_async_callback(listener.close, 0)

    async def _stop_listening(self) -> None:
        listeners = self._listeners.values()
        await asyncio.gather(*(listener.close(LISTENER_GRACE_MS) for listener in listeners))

    async def _time_known(self, parts: NodeParts) -> None:
        """Wait until the clocks of most nodes were compared: what is stamped from now on stays. With
        too few that answer, or answer alike, go on after a while."""
        clock = parts.clock
        clock.compare(parts.cluster.view.other_nodes())  # as they are known now
        try:
            async with asyncio.timeout(
                CLOCK_TIMEOUTS * self.settings.now.election_timeout_ms / 1_000
            ):
                await clock.confirmed.wait()
        except TimeoutError:
            _LOG.warning("time_unconfirmed", extra={"state": clock.state.value})

    def _start_identity_check(self, identity: NodeIdentity) -> None:
        """See now and then that the directory still tells it, until the node leaves."""
        keeper = IdentityKeeper(self._ports.disk, identity, self.fail)
        rounds = run_rounds(
            keeper.round,
            lambda: self.settings.now.scrub_interval_ms,
            first_within_ms=FIRST_WITHIN_MS,
        )
        self._start_task(rounds, "keep the identity")

    def _start_task(self, work: Coroutine[object, object, None], name: str) -> None:
        """Run the work until the node leaves its cluster. If the work raises, the node fails."""
        tasks = TaskOwner(self._task_failed, handles_defects=True)
        tasks.start(work, name)
        self._undo.push_async_callback(tasks.stop)

    def _task_failed(self, error: BaseException) -> None:
        if isinstance(error, Exception):
            self.fail(error)

    async def _leave(self) -> None:
        """Undo `_take_part`, as far as it came, in reverse."""
        undo, self._undo = self._undo, AsyncExitStack()
        await undo.aclose()
        self._parts, self._listeners = None, {}

    def fail(self, error: Exception) -> None:
        """Mark the node as unable to go on. Only the first reason is kept and logged."""
        if self._failure is None:
            self._failure = error
            self._health.set_serving(False)
            # A refusal says all there is to say; where it was raised is of no interest.
            cause = None if isinstance(error, StreamlogError) else error
            _LOG.error("node_failed", extra={"reason": str(error)}, exc_info=cause)
            self._failure_known.set()


async def _metadata_known(parts: NodeParts) -> None:
    """Wait until this node knows at least what it knew before it was started.

    What is committed of its own log it learns from the leader of the metadata. Before that its
    view is empty, or as old as the newest snapshot, and clients would be told that topics do not
    exist which do.
    """
    view, log = parts.cluster.view, parts.raft.groups[METADATA_GROUP].log
    known_before = log.end.end
    # A later leader may cut the end of the log off; then what is left of it counts.
    while view.metadata_offset < max(1, min(known_before, log.end.end)):
        await view.changed()


def build_node(config: NodeConfig, ports: Ports, access: AccessPorts | None = None) -> Node:
    """A node of these settings in this world; nothing runs before its `start`."""
    return Node(config, ports, access)
