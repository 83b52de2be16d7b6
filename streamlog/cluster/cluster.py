"""Composes and starts the cluster layer of one node. The package's docstring introduces the parts.

The composition root starts the store, then the group host, then the listener (with `services()`),
and then calls `start()`. On a blank node, `start()` returns only when the node belongs to a
cluster. On an existing member it returns at once, and the node registers in the background.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio import Task
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import run_periodically
from replication.log import EntryCodec
from replication.ports import Clock, ComputeWorker, Disk, Network, Random, Service
from replication.runtime.limits import RuntimeLimits
from replication.runtime.runtime import StateMachineRuntime
from streamlog.cluster.applied_metadata import await_metadata, serve_await_metadata
from streamlog.cluster.calls import SERVICE, PeerChannels
from streamlog.cluster.committed_members import CommittedMembersFetcher, serve_list_members
from streamlog.cluster.discovery import ClusterDiscovery, MembershipClaimQueue
from streamlog.cluster.drain import ROUND_MS as DRAIN_ROUND_MS
from streamlog.cluster.drain import ClusterBalancer
from streamlog.cluster.executor import CommandExecutor, CommandResult, MetadataRuntime
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.group_members import PartitionMover, change_metadata_members
from streamlog.cluster.leadership import OUT_OF_SERVICE_CHECK_MS, LeadershipHandover
from streamlog.cluster.local_replicas import LocalReplicas
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import DirectoryIdentity, check_local_state
from streamlog.cluster.metadata.machine import MetadataMachine
from streamlog.cluster.metadata.state import BootstrapRecord, Partition
from streamlog.cluster.metadata_replica import MetadataReplicaOpener
from streamlog.cluster.operations import MetadataOperations
from streamlog.cluster.problems import NodeProblems
from streamlog.cluster.registration import NodeRegistrar
from streamlog.cluster.remembered_nodes import read_addresses_from_log
from streamlog.cluster.repair import Repairer, serve_read_log
from streamlog.cluster.scrub import FIRST_ROUND_WITHIN_MS, Scrubber
from streamlog.cluster.view import ClusterView
from streamlog.model.settings.live import LiveSettings
from streamlog.storage.damage import DamageReports

REPLICA_REPLACEMENT_INTERVAL_MS: Final = 2_000
"""The interval between requests to replace this node's lost replicas."""
CHECK_INTERVAL_MS: Final = 2_000
"""The interval between checks whether this node was removed, or formed a separate cluster by mistake."""

_log = logging.getLogger(__name__)


class Cluster:
    """Connects one node to its cluster: joins it, follows its metadata, and manages local replicas.

    All calls must be made on the node's event loop.
    """

    def __init__(
        self,
        *,
        settings: LiveSettings,
        identity: DirectoryIdentity,
        view: ClusterView,
        group_host: GroupHost,
        codec: EntryCodec,
        disk: Disk,
        network: Network,
        clock: Clock,
        random: Random,
        damage: DamageReports,
        claims: MembershipClaimQueue | None = None,
        problems: NodeProblems | None = None,
        boot_id: int = 0,
        worker: ComputeWorker | None = None,
        on_joined: Callable[[int], None] | None = None,
        on_failure: Callable[[Exception], None] | None = None,
    ) -> None:
        """Compose the parts. Nothing runs before `start`.

        `claims` delivers the membership claims of other clusters, and `problems` collects what is
        wrong with this node. `boot_id` identifies this start of the process to its peers. If it is
        0, a random one is used. `worker` encodes the snapshots of the metadata.

        `start` calls `on_joined` with the cluster id, after the id is on this node's disk and
        before any Raft group is created. Its exceptions propagate from `start`. `on_failure` is
        called later if the node must stop, for example because its registration was refused or its
        metadata is unreadable.
        """
        config = settings.current
        node_id = identity.node_id
        problems = problems or NodeProblems()
        boot_id = boot_id or random.getrandbits(64) or 1
        self._settings = settings
        self._identity = identity
        self.view = view
        self._group_host = group_host
        self._codec = codec
        self._clock = clock
        self._on_joined = on_joined
        self._on_failure = on_failure
        self._damage_reports = damage
        self._worker = worker
        self._peer_channels = PeerChannels(network)
        self._local_state = LocalStateFile(disk)
        self._discovery = ClusterDiscovery(
            config,
            identity,
            boot_id,
            view=view,
            host=group_host,
            local=self._local_state,
            channels=self._peer_channels,
            random=random,
            claims=claims or MembershipClaimQueue(),
        )
        self._executor = CommandExecutor(
            identity,
            view,
            group_host,
            self._local_state,
            has_store=bool(config.remote_storage_location),
        )
        self._forwarder = CommandForwarder(
            config,
            view=view,
            host=group_host,
            executor=self._executor,
            channels=self._peer_channels,
            clock=clock,
            random=random,
        )
        self._registrar = NodeRegistrar(
            settings,
            identity,
            boot_id,
            view=view,
            forwarding=self._forwarder,
            clock=clock,
            problems=problems,
        )
        self._metadata_replica = MetadataReplicaOpener(
            identity,
            self._local_state,
            group_host,
            self._forwarder,
            self._registrar.build_command,
            problems,
        )
        members_fetcher = CommittedMembersFetcher(view, group_host, self._peer_channels)
        self._replicas = LocalReplicas(
            identity,
            group_host,
            self._local_state,
            members_fetcher.fetch,
            lambda: self.is_registered,
        )
        self.scrubber = Scrubber(
            group_host, clock, random, damage, lambda: settings.current.scrub_bytes_per_second
        )
        self.leadership = LeadershipHandover(node_id, view, group_host)
        self._repairer = Repairer(
            node_id, view, group_host, self._peer_channels, damage, self.leadership.hand_over
        )
        self.operations = MetadataOperations(
            node_id,
            settings,
            view=view,
            host=group_host,
            forwarding=self._forwarder,
            random=random,
        )
        self.create_topic = self.operations.create_topic
        self.alter_topic = self.operations.alter_topic
        self.add_partitions = self.operations.add_partitions
        self.delete_topic = self.operations.delete_topic
        self.wait_for_topic = self.operations.wait_for_topic
        self.allocate_producer_id = self.operations.allocate_producer_id
        self.await_metadata = partial(await_metadata, node_id, view, self._peer_channels)
        self.caught_up = view.caught_up
        self.is_partition_new_since_start = self._registrar.is_partition_new_since_start
        self.on_replicas_changed = self._replicas.add_change_listener
        self.on_replica_removed = self._replicas.add_removal_listener
        self.runtime: MetadataRuntime | None = None
        """The local replica of the metadata, or None before the node has joined."""
        self._tasks: list[Task[None]] = []
        self.failure: Exception | None = None

    @property
    def has_current_metadata(self) -> bool:
        """Whether the metadata leader is alive, and this node has applied all commits known to it."""
        if self.runtime is None or not self.caught_up.is_set():
            return False
        group = self.runtime.group
        has_live_leader = group.leader in self._group_host.live_nodes() and not group.is_installing
        return has_live_leader and self.view.metadata_offset >= group.commit_end

    def services(self) -> Sequence[Service]:
        """Return the RPC services that other nodes call. They must be listening before `start`."""
        return [
            Service(
                SERVICE,
                {
                    "DescribeNode": self._discovery.serve_describe_node,
                    "Execute": self._executor.serve_execute,
                    "ReadLog": partial(serve_read_log, self._group_host),
                    "ListMembers": partial(serve_list_members, self._group_host),
                    "AwaitMetadata": partial(serve_await_metadata, self.view),
                },
                {},
                nodes_only=True,
            )
        ]

    @property
    def is_registered(self) -> bool:
        """Whether this node has applied the metadata record that registers its current process."""
        return self._registrar.is_registration_applied

    @property
    def is_waiting_for_cluster(self) -> bool:
        """Whether this node has no data, and waits for a cluster to appear or to be formed."""
        return self._discovery.is_waiting_for_cluster

    @property
    def lost_replicas(self) -> Sequence[Partition]:
        """The partitions whose local replica is missing, or may have lost its Raft votes to damage."""
        return self._replicas.lost_partitions

    async def refuse_duplicate_identity(self) -> int:
        """Raise StreamlogError(IDENTITY_IN_USE) if another live process has this node's identity.

        A node that already belongs to a cluster must call this before anything else. Return the highest
        journal sequence number (LSN) that other nodes have seen this node report as durable, or 0.
        """
        try:
            return await self._discovery.refuse_duplicate_identity()
        except BaseException:
            await self._peer_channels.close()
            raise

    async def start(self) -> None:
        """Form a new cluster, join an existing one, or resume as a member after a restart.

        A node with an empty data directory returns once it has registered. Raises StreamlogError with
        CLUSTER_MISMATCH, NODE_ID_TAKEN, INVALID_CONFIG (an empty sole controller without `new.cluster`),
        or CORRUPT_LOG (the metadata was on this disk and is gone).
        """
        await self._local_state.load()
        check_local_state(self._identity, self._local_state.state.bootstrap_record)
        if self._damage_reports.journal_has_gaps:
            await self._local_state.save(creations_forgotten=True)
            self._damage_reports.journal_has_gaps = False
        # After a crash, a directory may have joined without ever having registered.
        is_member = self._local_state.state.metadata_group_created
        bootstrap_record = await self._discovery.find_cluster()
        cluster_id = bootstrap_record.cluster_id
        self.view.set_cluster_id(cluster_id)
        should_join = self._local_state.state.bootstrap_record is None
        registration = await self._join_cluster(bootstrap_record) if should_join else None
        if self._on_joined is not None:
            self._on_joined(cluster_id)
        group = await self._metadata_replica.open(bootstrap_record)
        await self._start_metadata_and_tasks(bootstrap_record, group)
        self._start_task(self._discovery.watch_membership_claims(self.caught_up))
        if registration is None and not is_member:
            registration = await self._registrar.register(cluster_id)
        self._start_task(self._registrar.keep_registered(cluster_id, registration))
        if registration is not None:
            await self.operations.wait_until_applied(registration.metadata_offset)

    async def stop(self) -> None:
        """Stop the background work. The Raft groups and the store are stopped by their owners."""
        tasks = self._tasks
        self._tasks = []
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self.runtime is not None:
            await self.runtime.stop()
        await self._peer_channels.close()

    async def _join_cluster(self, bootstrap_record: BootstrapRecord) -> CommandResult:
        """Register this new node with an existing cluster, then save the cluster's bootstrap record."""
        registration = await self._registrar.register(bootstrap_record.cluster_id)
        assert registration.node is not None
        await self._local_state.save(
            bootstrap_record=bootstrap_record,
            metadata_replica_id=registration.node.metadata_replica_id,
        )
        return registration

    async def _start_metadata_and_tasks(
        self, bootstrap_record: BootstrapRecord, group: ReplicatedGroup
    ) -> None:
        settings = self._settings
        runtime: MetadataRuntime = StateMachineRuntime(
            group,
            MetadataMachine(bootstrap_record),
            self._codec,
            self._clock,
            limits=RuntimeLimits(
                snapshot_bytes=settings.current.snapshot_bytes,
                snapshot_records=settings.current.snapshot_records,
            ),
            on_failure=self._fail_node,
            worker=self._worker,
        )
        partition_mover = PartitionMover(self.view, self._group_host, self._forwarder)
        balancer = ClusterBalancer(settings, self.view, self._group_host, self._executor)
        runtime.subscribe(self.view)  # first, so that later subscribers find each change in it
        runtime.subscribe(self._replicas)
        self.runtime = runtime
        await runtime.start()
        applied_offset = self.view.metadata_offset
        self.view.use_addresses_from_log(
            await read_addresses_from_log(group.log, self._codec, applied_offset)
        )
        self._executor.attach_runtime(runtime)
        leadership = self.leadership
        for coroutine in (
            self._replicas.run(),
            run_periodically(
                leadership.elect_preferred_leaders, lambda: settings.current.leader_return_ms
            ),
            run_periodically(
                leadership.hand_over_if_out_of_service, lambda: OUT_OF_SERVICE_CHECK_MS
            ),
            change_metadata_members(self.view, group, self._group_host),
            partition_mover.run(),
            run_periodically(balancer.run_round, lambda: DRAIN_ROUND_MS),
            run_periodically(
                partial(self._replicas.request_replacements, self._forwarder),
                lambda: REPLICA_REPLACEMENT_INTERVAL_MS,
            ),
            run_periodically(
                partial(self._discovery.check_may_keep_running, self.caught_up),
                lambda: CHECK_INTERVAL_MS,
            ),
            self._repairer.run(),
            run_periodically(
                self.scrubber.run_round,
                lambda: settings.current.scrub_interval_ms,
                first_within_ms=FIRST_ROUND_WITHIN_MS,
            ),
        ):
            self._start_task(coroutine)

    def _start_task(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(coroutine)
        task.add_done_callback(self._on_task_done)
        self._tasks.append(task)

    def _on_task_done(self, task: Task[None]) -> None:
        """Fail the node if a task raised, because it would only half work without that task."""
        if task.cancelled():
            return
        error = task.exception()
        if isinstance(error, Exception):
            self._fail_node(error)

    def _fail_node(self, error: Exception) -> None:
        """Record and log the first fatal error, and ask the node to stop."""
        if self.failure is not None:
            return
        self.failure = error
        _log.error("cluster_part_failed", extra={"reason": str(error)})
        if self._on_failure is not None:
            self._on_failure(error)
