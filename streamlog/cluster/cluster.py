"""Composes and starts one node's part in the cluster.

| module | does |
|---|---|
| `view` | what this node knows: nodes, topics, partitions |
| `local_state` | what it must remember over a restart |
| `membership_rules` | which cluster a node belongs to, and whether it may go on: every case |
| `discovery` | asks other nodes for what these rules judge |
| `registration` | registers each start of the node |
| `remembered_nodes` | where nodes were, as long as nothing is known to be committed |
| `executor`, `forwarding` | brings commands to the metadata leader |
| `operations` | changes that clients, operators and groups ask for |
| `applied_metadata` | asks all nodes whether a change is in force |
| `metadata_replica` | makes this node's replica of the metadata, and another one when it is lost |
| `local_replicas` | creates and removes this node's replicas of partitions |
| `committed_members` | asks leaders who the members of their groups are |
| `drain` | as metadata leader: empties drained nodes, evens out preferred leaders and replicas |
| `group_members` | as leader: brings the metadata and partitions that move to their new members |
| `leadership` | elects preferred leaders, and moves leaders off a node that stops |
| `scrub`, `repair` | finds damage, and replaces it by what other replicas have |

The order of a start, for the composition root: store, group host, listener (with `services()`),
then `start()`, which on a blank node returns only when the node belongs to a cluster. On a node
that does already, it returns at once, and registers in the background.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio import Task
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import run_rounds
from replication.log import EntryCodec
from replication.ports import Clock, Disk, Network, Random, Service
from replication.runtime.limits import RuntimeLimits
from replication.runtime.runtime import StateMachineRuntime
from streamlog.cluster.applied_metadata import await_metadata, serve_await_metadata
from streamlog.cluster.calls import SERVICE, PeerChannels
from streamlog.cluster.committed_members import CommittedMembers, serve_list_members
from streamlog.cluster.discovery import Claims, Discovery
from streamlog.cluster.drain import ROUND_MS as DRAIN_ROUND_MS
from streamlog.cluster.drain import Drain
from streamlog.cluster.executor import Executed, Executor, MetadataRuntime
from streamlog.cluster.forwarding import Forwarding
from streamlog.cluster.group_members import PartitionMoves, change_metadata_members
from streamlog.cluster.leadership import OUT_OF_SERVICE_CHECK_MS, Leadership
from streamlog.cluster.local_replicas import LocalReplicas
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import Identity, check_local_state
from streamlog.cluster.metadata.machine import MetadataMachine
from streamlog.cluster.metadata.state import BootstrapRecord, Partition
from streamlog.cluster.metadata_replica import MetadataReplica
from streamlog.cluster.operations import Operations
from streamlog.cluster.problems import NodeProblems
from streamlog.cluster.registration import Registration
from streamlog.cluster.remembered_nodes import addresses_in_log
from streamlog.cluster.repair import Repairer, serve_read_log
from streamlog.cluster.scrub import FIRST_WITHIN_MS, Scrubber
from streamlog.cluster.view import ClusterView
from streamlog.model.settings.live import LiveSettings
from streamlog.storage.damage import DamageReports

RENEW_INTERVAL_MS: Final = 2_000
CHECK_INTERVAL_MS: Final = 2_000
"""Between two rounds of asking others about this node."""

_log = logging.getLogger(__name__)


class Cluster:
    """The node's part in the cluster. All calls are made on the node's event loop."""

    def __init__(
        self,
        *,
        settings: LiveSettings,
        identity: Identity,
        view: ClusterView,
        group_host: GroupHost,
        codec: EntryCodec,
        disk: Disk,
        network: Network,
        clock: Clock,
        random: Random,
        damage: DamageReports,
        claims: Claims | None = None,
        problems: NodeProblems | None = None,
        boot_id: int = 0,
        on_joined: Callable[[int], None] | None = None,
        on_failure: Callable[[Exception], None] | None = None,
    ) -> None:
        """`claims` hears which other clusters claim this node, `problems` what is wrong with it.

        `boot_id` is new at each start of the process, and the one that peers hear; 0: one is
        made up. `on_joined` is called in `start` with the cluster id, when it is on this node's disk
        and before any group is created (what it raises, `start` raises); `on_failure` hears after
        the start why this node must stop (its registration was refused, its metadata can not be
        read)."""
        config, node_id = settings.now, identity.node_id
        problems = problems or NodeProblems()
        boot_id = boot_id or random.getrandbits(64) or 1
        self._settings, self._identity, self.view = settings, identity, view
        self._host, self._codec, self._clock = group_host, codec, clock
        self._on_joined, self._on_failure = on_joined, on_failure
        self._damage = damage
        self._channels = PeerChannels(network)
        self._local = LocalStateFile(disk)
        self._discovery = Discovery(
            config,
            identity,
            boot_id,
            view=view,
            host=group_host,
            local=self._local,
            channels=self._channels,
            random=random,
            claims=claims or Claims(),
        )
        self._executor = Executor(identity, view, group_host, self._local)
        self._forwarding = Forwarding(
            config,
            view=view,
            host=group_host,
            executor=self._executor,
            channels=self._channels,
            clock=clock,
            random=random,
        )
        self._registration = Registration(
            settings,
            identity,
            boot_id,
            view=view,
            forwarding=self._forwarding,
            clock=clock,
            problems=problems,
        )
        self._metadata_replica = MetadataReplica(
            identity,
            self._local,
            group_host,
            self._forwarding,
            self._registration.command,
            problems,
        )
        members = CommittedMembers(view, group_host, self._channels)
        self._replicas = LocalReplicas(
            identity, group_host, self._local, members.of, lambda: self.registered
        )
        self.scrubber = Scrubber(
            group_host, clock, random, damage, lambda: settings.now.scrub_bytes_per_second
        )
        self.leadership = Leadership(node_id, view, group_host)
        self._repairer = Repairer(
            node_id, view, group_host, self._channels, damage, self.leadership.hand_over
        )
        self.operations = Operations(
            node_id,
            settings,
            view=view,
            host=group_host,
            forwarding=self._forwarding,
            random=random,
        )
        self.create_topic = self.operations.create_topic
        self.alter_topic = self.operations.alter_topic
        self.add_partitions = self.operations.add_partitions
        self.delete_topic = self.operations.delete_topic
        self.wait_for_topic = self.operations.wait_for_topic
        self.allocate_producer_id = self.operations.allocate_producer_id
        self.await_metadata = partial(await_metadata, node_id, view, self._channels)
        self.caught_up = self._registration.caught_up
        self.on_replicas_changed = self._replicas.on_changed
        self.runtime: MetadataRuntime | None = None
        """The local replica of the metadata; None before the node joined."""
        self._tasks: list[Task[None]] = []
        self.failure: Exception | None = None

    def services(self) -> Sequence[Service]:
        """What the node must listen to for its peers, from before `start`."""
        return [
            Service(
                SERVICE,
                {
                    "DescribeNode": self._discovery.serve,
                    "Execute": self._executor.serve,
                    "ReadLog": partial(serve_read_log, self._host),
                    "ListMembers": partial(serve_list_members, self._host),
                    "AwaitMetadata": partial(serve_await_metadata, self.view),
                },
                {},
                nodes_only=True,
            )
        ]

    @property
    def registered(self) -> bool:
        """The metadata that is applied here names this start of the node."""
        return self._registration.is_applied

    @property
    def lost_replicas(self) -> Sequence[Partition]:
        """Partitions whose replica was on this node and is gone, or may have forgotten votes."""
        return self._replicas.lost

    async def refuse_duplicate(self) -> int:
        """Before anything else of a node that belongs to its cluster already: raise
        StreamlogError(IDENTITY_IN_USE) when another process that lives has its identity. Returns
        up to which LSN other nodes heard that the journal here was durable; 0: they did not."""
        try:
            return await self._discovery.refuse_duplicate()
        except BaseException:
            await self._channels.close()
            raise

    async def start(self) -> None:
        """Bootstrap a cluster, join one, or go on in it.

        A blank node returns when it has registered. Raises StreamlogError: CLUSTER_MISMATCH,
        NODE_ID_TAKEN, INVALID_CONFIG (blank, alone, and not told to bootstrap), CORRUPT_LOG
        (the metadata was here and is gone).
        """
        await self._local.load()
        check_local_state(self._identity, self._local.state.bootstrap_record)
        if self._damage.journal_has_gaps:
            await self._local.save(creations_forgotten=True)
            self._damage.journal_has_gaps = False
        # A directory may have joined and yet never registered: a crash came between.
        member = self._local.state.metadata_group_created
        bootstrap_record = await self._discovery.find()
        cluster_id = bootstrap_record.cluster_id
        self.view.joined(cluster_id)
        joins = self._local.state.bootstrap_record is None
        registered = await self._join(bootstrap_record) if joins else None
        if self._on_joined is not None:
            self._on_joined(cluster_id)
        group = await self._metadata_replica.open(bootstrap_record)
        await self._start_runtime(bootstrap_record, group)
        self._spawn(self._discovery.watch_claims(self._registration.caught_up))
        if registered is None and not member:
            registered = await self._registration.register(cluster_id)
        self._spawn(self._registration.keep(cluster_id, registered))
        if registered is not None:
            await self.operations.wait_until_applied(registered.metadata_offset)

    async def stop(self) -> None:
        """End what runs; groups and store are stopped by their owners."""
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self.runtime is not None:
            await self.runtime.stop()
        await self._channels.close()

    async def _join(self, bootstrap_record: BootstrapRecord) -> Executed:
        """A blank node that the bootstrap record does not name: register, then remember."""
        executed = await self._registration.register(bootstrap_record.cluster_id)
        assert executed.node is not None
        await self._local.save(
            bootstrap_record=bootstrap_record,
            metadata_replica_id=executed.node.metadata_replica_id,
        )
        return executed

    async def _start_runtime(
        self, bootstrap_record: BootstrapRecord, group: ReplicatedGroup
    ) -> None:
        settings = self._settings
        runtime: MetadataRuntime = StateMachineRuntime(
            group,
            MetadataMachine(bootstrap_record),
            self._codec,
            self._clock,
            limits=RuntimeLimits(
                snapshot_bytes=settings.now.snapshot_bytes,
                snapshot_records=settings.now.snapshot_records,
            ),
            on_failure=self._fail,
        )
        moves = PartitionMoves(self.view, self._host, self._forwarding)
        drain = Drain(settings, self.view, self._host, self._executor)
        runtime.subscribe(self.view)  # first: whoever hears of a change later finds it there
        runtime.subscribe(self._replicas)
        self.runtime = runtime
        await runtime.start()
        known = self.view.metadata_offset
        self.view.remember(await addresses_in_log(group.log, self._codec, known))
        self._executor.attach(runtime)
        leadership, caught_up = self.leadership, self._registration.caught_up
        for work in (
            self._replicas.run(),
            run_rounds(leadership.elect_preferred_leaders, lambda: settings.now.leader_return_ms),
            run_rounds(leadership.leave_out_of_service, lambda: OUT_OF_SERVICE_CHECK_MS),
            change_metadata_members(self.view, group, self._host),
            moves.run(),
            run_rounds(drain.round, lambda: DRAIN_ROUND_MS),
            run_rounds(
                partial(self._replicas.renew_lost, self._forwarding), lambda: RENEW_INTERVAL_MS
            ),
            run_rounds(
                partial(self._discovery.check_running, caught_up), lambda: CHECK_INTERVAL_MS
            ),
            self._repairer.run(),
            run_rounds(
                self.scrubber.round,
                lambda: settings.now.scrub_interval_ms,
                first_within_ms=FIRST_WITHIN_MS,
            ),
        ):
            self._spawn(work)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        task.add_done_callback(self._task_ended)
        self._tasks.append(task)

    def _task_ended(self, task: Task[None]) -> None:
        """None of the tasks may end by an error: without it the node would go on half alive."""
        if task.cancelled():
            return
        error = task.exception()
        if isinstance(error, Exception):
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        if self.failure is not None:
            return
        self.failure = error
        _log.error("cluster_part_failed", extra={"reason": str(error)})
        if self._on_failure is not None:
            self._on_failure(error)
