"""Starts and stops the parts of one node. This is the composition root.

`streamlog server` and the simulator both run this code, with different ports. Neither it nor the
parts do any I/O except through those ports.

| start, from the top | stop, from the bottom |
|---|---|
| Lock the data directory. | The owner of the disk port unlocks it. |
| Load the identity. If there is none, check space and addresses, and format the directory. | |
| Recover the logs and run their Raft groups, unless the node is blank. | Stop the Raft groups, flush, and mark the stop as clean. |
| Listen, answering UNAVAILABLE. | Close the listeners. |
| Join the cluster, and apply the metadata known before the restart. | Stop the cluster's tasks. |
| Replay the consumer groups stored here. | End their members' streams. |
| Start the data plane, the native API, the queues, the schema registry and the transactions. | Refuse calls. |
| Catch up on revocations, and then accept logins. | Refuse logins. |
| Listen for Kafka clients. | Close their connections. |
| Report healthy. | Report unhealthy, and then transfer leaderships. |

The listeners start before the node joins, because nodes find each other through them.

Invariant: after a failure, such as one of the disk or the metadata, the node is unhealthy and
`wait_for_failure` returns the reason. Nothing is retried here. The owner of the process must end it.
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
from replication.intervals import run_periodically
from replication.ports import NetworkListener, Ports, Service
from replication.tasks import TaskOwner
from replication.types import METADATA_GROUP, GroupId, NodeId
from streamlog.access.ports import AccessPorts
from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.cluster.scrub import FIRST_ROUND_WITHIN_MS
from streamlog.messaging.session import STOPPING_MESSAGE
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.object_store import ObjectStore
from streamlog.model.settings.address import (
    AMQP,
    CLIENTS_LISTENER,
    GRPC,
    KAFKA,
    MQTT,
    NATS,
    REDIS,
    SERVICEBUS,
    STOMP,
    ListenerConfig,
)
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.node import NodeConfig
from streamlog.node.calls import CallMeterAndLimiter
from streamlog.node.health import SERVICE_NAME as HEALTH_SERVICE
from streamlog.node.health import HealthService
from streamlog.node.identity_keeper import IdentityFileRepairer
from streamlog.node.metrics.counters import NodeCounters
from streamlog.node.metrics.measured_disk import MeasuredDisk
from streamlog.node.parts import NodeParts
from streamlog.node.readiness import NodePhase
from streamlog.node.reflection import ReflectionService
from streamlog.node.settings import replication_settings, store_settings
from streamlog.storage.disk_space import DiskSpace, SpaceRetryingDisk
from streamlog.storage.identity import PATH as IDENTITY_PATH
from streamlog.storage.identity import (
    DataDirectoryIdentity,
    IdentityRefused,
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
    "streamlog.v1.TransactionService",
    "streamlog.v1.QueueService",
    "streamlog.v1.ScheduleService",
    "streamlog.v1.SchemaService",
    "streamlog.v1.TransactionAdminService",
    "streamlog.v1.MessagingService",
    "streamlog.v1.MqttService",
)
BLANK_CLUSTER_ID: Final = 0
"""The cluster id of a data directory that belongs to no cluster yet."""
JOURNAL_FILES_MIN: Final = 3
"""The fewest files that the journal needs.

They are the file being written, the next one, and one that waits for a checkpoint to free it.
"""
LISTENER_GRACE_MS: Final = 500.0
"""How long running calls may take to finish when the node stops."""

CLOCK_WAIT_ELECTION_TIMEOUTS: Final = 2
"""How many election timeouts a starting node waits for most nodes to agree on the time."""

_LOG = logging.getLogger(__name__)


class _ClusterJoined(Exception):
    """Raised when a new node learns its cluster's id, to make the node restart its subsystems."""

    def __init__(self, cluster_id: int) -> None:
        self.cluster_id = cluster_id
        super().__init__(f"{cluster_id:032x}")


class StreamlogNode:
    """One node of a cluster. An instance can be started only once."""

    def __init__(
        self,
        config: NodeConfig,
        ports: Ports,
        access: AccessPorts | None = None,
        object_store: ObjectStore | None = None,
    ) -> None:
        """Validate the settings without doing any I/O. Raises StreamlogError(INVALID_CONFIG)."""
        self.settings = LiveSettings(config)
        """The current settings. Some can change while the node runs."""
        self.counters = NodeCounters()
        """The counters for the node's metrics."""
        self.problems = NodeProblems()
        """The problems that the node currently reports to operators."""
        self._disk_space = DiskSpace(
            ports.disk,
            config.disk_reserve_bytes,
            on_full=partial(self.problems.report, Problem.DISK_FULL),
            on_room=partial(self.problems.clear, Problem.DISK_FULL),
        )
        self._disk = SpaceRetryingDisk(ports.disk, self._disk_space)
        disk = MeasuredDisk(self._disk, ports.clock, self.counters.disk)
        self._ports = ports = replace(ports, disk=disk)
        self._replication_settings = replication_settings(config)
        self._store_settings = store_settings(config)
        self._access_ports = access or AccessPorts()
        self._object_store = object_store
        self._boot_id = ports.random.getrandbits(64) or 1
        self._health_service = HealthService(PUBLIC_SERVICES)
        self._parts: NodeParts | None = None
        self._listeners: dict[str, NetworkListener] = {}
        """The listeners by name. The first is the one for the setting `bind`."""
        self._shutdown_stack = AsyncExitStack()
        """The callbacks that stop the started parts, in reverse order."""
        self._failure: Exception | None = None
        self._failure_event = asyncio.Event()
        self._phase = NodePhase.STARTING

    async def start(self) -> None:
        """Start the node, and return once it serves clients. A node without data first joins a cluster.

        After an exception or a cancellation, call `stop` to release what was started.

        Raises:
            OSError: The data directory is in use (EAGAIN) or not writable, or an address is in use
                (EADDRINUSE) or cannot be bound.
            IdentityRefused: The directory belongs to another node or cluster, or is not a data
                directory.
            StreamlogError: The cluster refuses the node, or the node has lost its metadata.
            ReplicationError: The logs cannot be recovered.
        """
        await self._ports.disk.make_directory("")
        await self._ports.disk.lock()
        identity = await self._load_or_create_identity()
        while True:
            try:
                await self._start_parts(identity)
                break
            except _ClusterJoined as join_signal:
                # The cluster's id is part of every file and every handshake; so it is written
                # down, and the node restarts its parts as a member before it stores anything.
                await self._stop_parts()
                identity = await adopt_cluster(self._ports.disk, identity, join_signal.cluster_id)
                _LOG.info("cluster_joined", extra={"cluster_id": f"{join_signal.cluster_id:032x}"})
        self._phase = NodePhase.SERVING
        self._health_service.set_serving(self._failure is None)

    async def stop(self) -> None:
        """Stop serving, transfer leaderships, and close the data directory cleanly."""
        self._health_service.set_serving(False)
        self._disk.stop_waiting()
        was_serving = self._phase is NodePhase.SERVING
        self._phase = NodePhase.STOPPING
        if self._parts is not None and was_serving and self._failure is None:
            handover_ms = self.settings.current.shutdown_handover_ms
            await asyncio.gather(
                self._parts.messaging.warn_clients_of_shutdown(handover_ms),
                self._parts.cluster.leadership.hand_over_all(handover_ms),
            )
        await self._stop_parts()

    async def wait_for_failure(self) -> Exception:
        """Wait until the node fails, and return the reason."""
        await self._failure_event.wait()
        assert self._failure is not None
        return self._failure

    @property
    def address(self) -> str:
        """The host:port of the main listener, or "" while the node is not listening."""
        return self.addresses.get(CLIENTS_LISTENER, "")

    @property
    def addresses(self) -> Mapping[str, str]:
        """The host:port of each listener, by name."""
        return {name: listener.address for name, listener in self._listeners.items()}

    @property
    def failure(self) -> Exception | None:
        """The error that made the node fail, or None."""
        return self._failure

    @property
    def phase(self) -> NodePhase:
        """The node's current phase in its life cycle."""
        return self._phase if self._failure is None else NodePhase.FAILED

    @property
    def parts(self) -> NodeParts | None:
        """The node's subsystems, such as storage and Raft, or None while they do not exist."""
        return self._parts

    @property
    def groups(self) -> Mapping[GroupId, ReplicatedGroup]:
        """The Raft groups with a replica on this node. There are none while the node is stopped."""
        return self._parts.raft.groups if self._parts is not None else {}

    async def _load_or_create_identity(self) -> DataDirectoryIdentity:
        """Load the data directory's identity, formatting the directory first if it is blank."""
        node_id = NodeId(self.settings.current.node_id)
        disk = self._ports.disk
        clock = self._ports.clock
        identity = await load_identity(disk)
        if identity is None:
            await self._check_disk_space()
            await self._check_listener_addresses()
            identity = await format_directory(
                disk,
                self._ports.random,
                cluster_id=BLANK_CLUSTER_ID,
                node_id=node_id,
                wall_ms=clock.wall_ms(),
            )
            _LOG.info("directory_formatted", extra={"node_id": node_id})
        if identity.node_id != node_id:
            raise IdentityRefused(
                IDENTITY_PATH,
                f"the data directory belongs to node {identity.node_id}, not to node {node_id}"
                + ("" if identity.cluster_id else "; it joined no cluster yet and can be deleted"),
            )
        return identity

    async def _check_disk_space(self) -> None:
        """Raise StreamlogError if the disk is too small for a new data directory."""
        config = self.settings.current
        required_bytes = config.disk_reserve_bytes + JOURNAL_FILES_MIN * config.journal_file_bytes
        free_bytes = await self._ports.disk.free_bytes()
        if free_bytes < required_bytes:
            raise StreamlogError(
                Reason.INVALID_CONFIG,
                f"{free_bytes >> 20} MiB are free for the data directory, and a node needs {required_bytes >> 20}"
                f" before its first record: {JOURNAL_FILES_MIN} files of journal.file.bytes"
                f" ({config.journal_file_bytes >> 20} MiB) and disk.reserve.bytes"
                f" ({config.disk_reserve_bytes >> 20} MiB); make room, or lower these settings",
            )

    async def _check_listener_addresses(self) -> None:
        """Raise OSError if a listener's address cannot be bound.

        This check runs before a new data directory is formatted.
        """
        async with AsyncExitStack() as exit_stack:
            for listener_config in self.settings.current.client_listeners:
                listener = await self._ports.network.listen(
                    listener_config.bind, [], listener_config.name
                )
                exit_stack.push_async_callback(listener.close, 0)

    async def _start_parts(self, identity: DataDirectoryIdentity) -> None:
        """Create and start the node's subsystems.

        A node that has not joined a cluster yet starts only the subsystems that it needs to find one.
        Raises _ClusterJoined when it has found one, and must restart them with the cluster's id.
        """

        def joined(cluster_id: int) -> None:
            if cluster_id != identity.cluster_id:
                raise _ClusterJoined(cluster_id)

        parts = self._parts = NodeParts.create(
            self.settings,
            self._ports,
            identity,
            access_ports=self._access_ports,
            object_store=self._object_store,
            replication_settings=self._replication_settings,
            store_settings=self._store_settings,
            boot_id=self._boot_id,
            counters=self.counters.traffic,
            problems=self.problems,
            space=self._disk_space,
            on_joined=joined,
            on_failure=self.fail,
        )
        shutdown_stack = self._shutdown_stack
        services = parts.services()
        if identity.cluster_id != BLANK_CLUSTER_ID:
            parts.store.lsn_known_to_peers = await parts.cluster.refuse_duplicate_identity()
            await parts.raft.start()
            # Only a store that was recovered may be stopped: a stop writes a checkpoint of what
            # it holds. A store whose recovery failed is left untouched.
            shutdown_stack.push_async_callback(parts.store.stop)
            shutdown_stack.push_async_callback(parts.raft.stop)
            self._start_identity_check(identity)
        if identity.cluster_id != BLANK_CLUSTER_ID or self.settings.current.forms_cluster_alone:
            # A node that would form a cluster alone receives membership claims through these.
            services = [*parts.raft.services(), *services]
        reflection = ReflectionService((*PUBLIC_SERVICES, HEALTH_SERVICE))
        call_limiter = CallMeterAndLimiter(
            self._ports.clock, self.counters.calls, self.settings.current.message_bytes
        )
        guarded_services = [
            call_limiter.wrap_service(parts.access.control.wrap_service(service))
            for service in (*services, self._health_service.service(), *reflection.services())
        ]
        shutdown_stack.push_async_callback(self._stop_listening)
        for listener_config in self.settings.current.client_listeners:
            if listener_config.api == GRPC:
                listener = await self._ports.network.listen(
                    listener_config.bind, guarded_services, listener_config.name
                )
                self._listeners[listener_config.name] = listener
        shutdown_stack.push_async_callback(parts.cluster.stop)
        await parts.cluster.start()
        invariant(identity.cluster_id != BLANK_CLUSTER_ID, "a blank node took part")
        await _wait_for_metadata(parts)
        await self._wait_for_cluster_time(parts)
        shutdown_stack.push_async_callback(parts.consumer_groups.stop)
        await parts.consumer_groups.start()
        shutdown_stack.push_async_callback(parts.data.stop)
        parts.data.start()
        shutdown_stack.push_async_callback(parts.native.stop)
        parts.native.start()
        shutdown_stack.push_async_callback(parts.queues.stop)
        await parts.queues.start()
        shutdown_stack.push_async_callback(parts.registry.stop)
        await parts.registry.start()
        shutdown_stack.push_async_callback(parts.transactions.stop)
        await parts.transactions.start()
        shutdown_stack.push_async_callback(parts.erasures.stop)
        await parts.erasures.start()
        shutdown_stack.push_async_callback(parts.access.stop)
        await parts.access.start()
        shutdown_stack.push_async_callback(parts.messaging.stop)
        await parts.messaging.start()
        if kafka_listeners := [
            listener_config
            for listener_config in self.settings.current.listeners
            if listener_config.api == KAFKA
        ]:
            await self._serve_kafka(kafka_listeners, parts, call_limiter)
        if any(
            listener_config.api not in (GRPC, KAFKA)
            for listener_config in self.settings.current.listeners
        ):
            await self._serve_messaging(parts, call_limiter)

    async def _serve_kafka(
        self,
        listener_configs: list[ListenerConfig],
        parts: NodeParts,
        call_limiter: CallMeterAndLimiter,
    ) -> None:
        # Other nodes start without these modules.
        from streamlog.protocols.kafka.api import KafkaNodeServices
        from streamlog.protocols.kafka.service import KafkaService

        ports = self._ports
        kafka_parts = KafkaNodeServices(
            self.settings,
            parts.cluster,
            parts.raft,
            parts.consumer_groups,
            parts.data,
            parts.queues,
            parts.transactions,
            parts.native,
            parts.clock,
            ports.random,
            ports.network,
            ports.worker,
            self.counters.traffic,
        )
        kafka_service = KafkaService(kafka_parts, parts.access, call_limiter.begin_counted_call)
        self._start_task(kafka_service.check_timeouts_periodically(), "Kafka connections")
        await self._open_listeners(listener_configs, kafka_service.service())

    async def _serve_messaging(self, parts: NodeParts, call_limiter: CallMeterAndLimiter) -> None:
        from streamlog.protocols.amqp import connection as amqp
        from streamlog.protocols.connections import ConnectionTracker
        from streamlog.protocols.messaging.connection import SWEEP_INTERVAL_MS
        from streamlog.protocols.messaging.resources import MessagingResources
        from streamlog.protocols.mqtt import connection as mqtt
        from streamlog.protocols.nats import connection as nats
        from streamlog.protocols.redis import connection as redis
        from streamlog.protocols.servicebus import connection as servicebus
        from streamlog.protocols.stomp import connection as stomp

        random = self._ports.random
        count_error = self.counters.traffic.count_error
        resources = MessagingResources(
            self.settings,
            parts.access,
            parts.messaging,
            random,
            call_limiter.begin_counted_call,
            count_error,
        )
        connection_trackers: list[ConnectionTracker] = []
        open_listeners: list[NetworkListener] = []

        async def close_gracefully() -> None:
            """Close the messaging protocols' connections, and give clients time to read the reason.

            Closing a socket at once could cause a TCP reset, which may discard the unread error message.
            """
            for tracker in connection_trackers:
                tracker.close_all(StreamlogError(Reason.LEADER_NOT_AVAILABLE, STOPPING_MESSAGE))
            await asyncio.gather(
                *(listener.close(LISTENER_GRACE_MS) for listener in open_listeners)
            )

        for api, create_service in (
            (AMQP, amqp.create_service),
            (MQTT, mqtt.create_service),
            (STOMP, stomp.create_service),
            (REDIS, redis.create_service),
            (NATS, nats.create_service),
            (SERVICEBUS, servicebus.create_service),
        ):
            if listener_configs := [
                listener_config
                for listener_config in self.settings.current.listeners
                if listener_config.api == api
            ]:
                connection_tracker = ConnectionTracker(
                    self.settings, parts.clock, parts.access.logins.is_login_queued
                )
                parts.cluster.view.on_policy_changed(connection_tracker.close_revoked_connections)
                self._start_task(
                    connection_tracker.check_timeouts_periodically(SWEEP_INTERVAL_MS),
                    f"{api.upper()} connections",
                )
                await self._open_listeners(
                    listener_configs, create_service(resources, connection_tracker)
                )
                connection_trackers.append(connection_tracker)
                open_listeners += [
                    self._listeners[listener_config.name] for listener_config in listener_configs
                ]
        self._shutdown_stack.push_async_callback(close_gracefully)

    async def _open_listeners(
        self, listener_configs: list[ListenerConfig], service: Service
    ) -> None:
        for listener_config in listener_configs:
            listener = await self._ports.network.listen(
                listener_config.bind, [service], listener_config.name
            )
            self._listeners[listener_config.name] = listener
            self._shutdown_stack.push_async_callback(listener.close, 0)

    async def _stop_listening(self) -> None:
        listeners = self._listeners.values()
        await asyncio.gather(*(listener.close(LISTENER_GRACE_MS) for listener in listeners))

    async def _wait_for_cluster_time(self, parts: NodeParts) -> None:
        """Wait until most nodes agree on the current time, because stored timestamps cannot be corrected.

        If too few nodes answer or agree, log a warning after a timeout and continue.
        """
        clock = parts.clock
        clock.compare_clocks(
            parts.cluster.view.other_nodes()
        )  # Use the nodes that are known by now.
        try:
            async with asyncio.timeout(
                CLOCK_WAIT_ELECTION_TIMEOUTS * self.settings.current.election_timeout_ms / 1_000
            ):
                await clock.confirmed.wait()
        except TimeoutError:
            _LOG.warning("time_unconfirmed", extra={"state": clock.state.value})

    def _start_identity_check(self, identity: DataDirectoryIdentity) -> None:
        """Check the data directory's file `node.identity` periodically, and rewrite it if damaged."""
        identity_repairer = IdentityFileRepairer(self._ports.disk, identity, self.fail)
        periodic_check = run_periodically(
            identity_repairer.check_and_repair,
            lambda: self.settings.current.scrub_interval_ms,
            first_within_ms=FIRST_ROUND_WITHIN_MS,
        )
        self._start_task(periodic_check, "keep the identity")

    def _start_task(self, work: Coroutine[object, object, None], name: str) -> None:
        """Run `work` in the background until the node's subsystems stop. If it raises, the node fails."""
        tasks = TaskOwner(self._on_task_failed, handles_defects=True)
        tasks.start(work, name)
        self._shutdown_stack.push_async_callback(tasks.stop)

    def _on_task_failed(self, error: BaseException) -> None:
        if isinstance(error, Exception):
            self.fail(error)

    async def _stop_parts(self) -> None:
        """Stop, in reverse order, whatever `_start_parts` has started."""
        shutdown_stack = self._shutdown_stack
        self._shutdown_stack = AsyncExitStack()
        await shutdown_stack.aclose()
        self._parts = None
        self._listeners = {}

    def fail(self, error: Exception) -> None:
        """Mark the node as failed. Only the first reason is kept and logged."""
        if self._failure is None:
            self._failure = error
            self._health_service.set_serving(False)
            # A StreamlogError explains itself, so it needs no traceback.
            cause = None if isinstance(error, StreamlogError) else error
            _LOG.error("node_failed", extra={"reason": str(error)}, exc_info=cause)
            self._failure_event.set()


async def _wait_for_metadata(parts: NodeParts) -> None:
    """Wait until the node has applied at least the metadata that it had before its restart.

    Only the metadata leader can confirm how much of the local metadata log is committed. Until then,
    the node's view of the cluster is empty or as old as the latest snapshot, and existing topics would
    be reported as unknown.
    """
    view = parts.cluster.view
    log = parts.raft.groups[METADATA_GROUP].log
    initial_log_end = log.end.end
    # A later leader may truncate the log. Then only the remaining part must be applied.
    while view.metadata_offset < max(1, min(initial_log_end, log.end.end)):
        await view.wait_for_change()


def build_node(
    config: NodeConfig,
    ports: Ports,
    access_ports: AccessPorts | None = None,
    object_store: ObjectStore | None = None,
) -> StreamlogNode:
    """Create a node from its settings and I/O interfaces. Nothing runs until `start` is called."""
    return StreamlogNode(config, ports, access_ports, object_store)
