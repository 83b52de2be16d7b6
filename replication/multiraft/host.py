"""Runs all Raft groups of a node, and implements `replication.group.GroupHost`.

This module only connects the following components and routes incoming messages to them:

- `PeerConnections` carries messages between nodes.
- `NeighbourMesh` chooses the nodes to connect to, and `ClusterReportWriter` describes the others to them.
- `FailureDetector` sends heartbeats and tracks which nodes are live.
- `ElectionSchedule` starts elections.
- `RaftGroup` drives one replica.
- `LostLeadershipReporter` logs why leaderships have ended.
- `InstallSender` and `InstallReceiver` perform snapshot installs.
- `LeaderDirectory` tracks the leaders on other nodes.

A disk failure stops all groups, and a bug in one group stops that group. Both are reported to
`on_failed`. A failed fsync is never retried.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from replication.cluster_clock import ClusterClock
from replication.errors import (
    DirectoryOutdated,
    LogCorrupt,
    ReplicationError,
    StorageFailed,
    UnknownGroup,
)
from replication.group import AddressBook, ForcedRecovery, KnownLeader, MembershipClaim
from replication.interning import interned
from replication.log import EntryCodec, ReplicaLog, ReplicaLogStore
from replication.multiraft.budget import ReplicationMemoryBudget
from replication.multiraft.context import NodeContext
from replication.multiraft.copy_rate import CopyRateLimiter
from replication.multiraft.counters import ReplicationCounters
from replication.multiraft.directory import DeletedGroups, LeaderDirectory, decode_leader_changes
from replication.multiraft.elections import ElectionSchedule
from replication.multiraft.forced_recovery import plan_recovery
from replication.multiraft.group import RaftGroup
from replication.multiraft.install_receiver import InstallReceiver
from replication.multiraft.install_sender import InstallSender
from replication.multiraft.liveness import FailureDetector
from replication.multiraft.lost_leaderships import LostLeadershipReporter
from replication.multiraft.mesh import NeighbourMesh
from replication.multiraft.outstanding_writes import OutstandingWrites
from replication.multiraft.reports import ClusterReportWriter
from replication.multiraft.rounds import SharedGroupTimer
from replication.multiraft.settings import ReplicationSettings
from replication.ports import Network, Random, Service
from replication.raft.effects import Role
from replication.raft.events import Event
from replication.raft.messages import AppendEntries, Message
from replication.tasks import TaskOwner
from replication.transport.identity import NodeIdentity
from replication.transport.messages import (
    Announcement,
    BulkReceiver,
    Heartbeat,
    HeartbeatAnswer,
    LedGroup,
)
from replication.transport.peers import PeerConnections, PeerLinkStatus
from replication.types import (
    METADATA_GROUP,
    NO_JOURNAL_POSITION,
    DirectoryId,
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    PeerJournalPosition,
    ReplicaId,
    Term,
    WriteSequence,
)

_STARTUP_WAIT_TIMEOUTS = 2
"""How many election timeouts a node must run before it can declare other nodes dead."""


class MultiRaft:
    """The host of all Raft groups of a node.

    It implements GroupHost, LogListener, LivenessListener and PeerHandler, and those protocols
    document most of its methods. `start` also starts the store.

    Invariant: `_groups` has a group for every log of the store, except those that failed to open or
    were removed.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        store: ReplicaLogStore,
        codec: EntryCodec,
        network: Network,
        clock: ClusterClock,
        random: Random,
        addresses: AddressBook,
        settings: ReplicationSettings,
        *,
        copy_bytes_per_second: Callable[[], int] = lambda: 0,
        may_report: Callable[[], bool] = lambda: False,
        configured_controllers: Sequence[NodeId] = (),
        deleted_groups: DeletedGroups = lambda _: [],
        on_failed: Callable[[Exception], None] | None = None,
        on_claimed: Callable[[MembershipClaim], None] | None = None,
        stepped: Callable[[Event], None] | None = None,
    ) -> None:
        """Connect the components. Nothing runs before `start`.

        Args:
            identity: The identity of this node.
            store: The node's logs. `start` starts the store, but its owner stops it.
            codec: Encodes and decodes entries.
            network: Connects to other nodes.
            clock: This node's clock, which is compared with the other nodes' after `start`.
            random: The source of timeouts and of the ids of snapshot installs.
            addresses: The addresses of the other nodes.
            settings: Timeouts and limits.
            copy_bytes_per_second: Returns the current rate limit for copies to learners, or 0 for
                no limit.
            may_report: Returns whether all nodes understand the reports of controllers.
            configured_controllers: The nodes that this node asks at its start whether it is a
                duplicate. They remain its neighbours even if they are no longer controllers.
            deleted_groups: Selects the groups whose leaders can be forgotten.
            on_failed: Called once if the disk fails, and for every bug that stops a group.
            on_claimed: Called each time a node of another cluster claims this node as a member.
                That can happen before `start`, as soon as `services` are being served.
            stepped: Called for each event that a replica steps. Tests use it to count events.
        """
        self._identity = identity
        self._store = store
        self._codec = codec
        self._clock = clock
        self._settings = settings
        self._on_failed = on_failed
        self._on_membership_claim = on_claimed
        self._groups: dict[GroupId, RaftGroup] = {}
        self._creation_locks: dict[GroupId, asyncio.Lock] = {}
        self._peer_directory_ids: dict[NodeId, dict[GroupId, tuple[DirectoryId, ...]]] = {}
        self._leader_directory = LeaderDirectory(settings.announced_groups_max, deleted_groups)
        self._mesh = NeighbourMesh(
            identity.node_id, addresses, settings, may_report, configured_controllers
        )
        self._report_writer = ClusterReportWriter(identity.boot_id, self._leader_directory)
        self._handshake_refusals: dict[NodeId, str] = {}
        self._running = False
        self._started_ms = 0.0
        self._recovered_lsn = 0
        self._failure: Exception | None = None
        self.dropped_messages = 0
        """The number of messages received for groups that have no replica on this node."""
        tasks = TaskOwner(self._on_task_failed, handles_defects=True)
        self._tasks = tasks
        self._peers = PeerConnections(
            identity=identity,
            network=network,
            addresses=addresses,
            neighbours=self._mesh.neighbours,
            random=random,
            settings=settings.transport(),
            handler=self,
            on_failure=self._on_task_failed,
        )
        self._addresses = addresses
        self._failure_detector = FailureDetector(
            boot_id=identity.boot_id,
            clock=clock,
            election_timeout_ms=settings.election_timeout_ms,
            heartbeat_interval_ms=settings.heartbeat_interval_ms,
            listener=self,
            send=self._send_heartbeat,
            before_heartbeat=self._before_heartbeat,
        )
        copy_rate = CopyRateLimiter(clock, copy_bytes_per_second)
        self._install_sender = InstallSender(
            settings=settings,
            codec=codec,
            random=random,
            peers=self._peers,
            tasks=tasks,
            copy_rate=copy_rate,
        )
        self._install_receiver = InstallReceiver(self._groups, settings, tasks)
        self._node = NodeContext(
            identity=identity,
            settings=settings,
            codec=codec,
            clock=clock,
            random=random,
            tasks=tasks,
            peers=self._peers,
            liveness=self._failure_detector,
            elections=ElectionSchedule(clock, settings.elections_per_second, self._on_election_due),
            commit_rounds=SharedGroupTimer(settings.commit_flush_ms, self._send_commit_position),
            data_commit_rounds=SharedGroupTimer(
                settings.data_commit_flush_ms / 2, self._send_commit_position_if_idle
            ),
            retry_rounds=SharedGroupTimer(settings.retry_interval_ms / 2, self._retry_unanswered),
            budget=ReplicationMemoryBudget(
                settings.node_uncommitted_bytes_max, settings.node_unsynced_bytes_max
            ),
            outstanding_writes=OutstandingWrites(),
            counters=ReplicationCounters(),
            lost_leaderships=LostLeadershipReporter(settings),
            log_read_slots=asyncio.Semaphore(settings.log_reads_max),
            copy_rate=copy_rate,
            announce=self._announce_leader,
            begin_install=self._begin_install,
            on_members_changed=self._on_members_changed,
            on_group_failed=self._on_group_failed,
            on_step=stepped,
        )

    # -- GroupHost -----------------------------------------------------------------------------

    async def start(self) -> None:
        """Start the store, open every recovered log, and connect to the peers."""
        await self._store.start(self)
        self._recovered_lsn = self._store.durable_lsn
        self._running = True
        self._failure_detector.set_neighbours(self.neighbours())
        for group_id in sorted(self._store.logs):
            if group_id not in self._groups:
                self._open_group(self._store.logs[group_id])
        self._started_ms = self._clock.monotonic_ms()
        self._peers.start()
        self._failure_detector.start()

    async def stop(self) -> None:
        self._running = False
        self._stop_groups(None)
        await self._peers.stop()
        await self._tasks.stop()

    def services(self) -> Sequence[Service]:
        return self._peers.services()

    @property
    def groups(self) -> Mapping[GroupId, RaftGroup]:
        return self._groups

    async def create(
        self, creation: GroupCreation, *, campaign: bool, election_delay_ms: float = 0.0
    ) -> RaftGroup:
        """Create a replica and start it, or return the existing replica of that group.

        Raises StorageFailed or DiskFull.
        """
        lock = self._creation_locks.setdefault(creation.group_id, asyncio.Lock())
        try:
            async with lock:
                group = self._groups.get(creation.group_id)
                if group is not None:
                    return group
                if self._failure is not None:
                    raise StorageFailed("creating a group", str(self._failure))
                log = await self._store.create(creation)
                group = self._open_group(log, election_delay_ms)
        finally:
            if not lock.locked():
                self._creation_locks.pop(creation.group_id, None)
        if campaign and self._running:
            group.begin_election()
        return group

    async def remove(self, group_id: GroupId) -> None:
        """Stop the replica and delete its log. An unknown group is ignored."""
        lock = self._creation_locks.setdefault(group_id, asyncio.Lock())
        try:
            async with lock:
                group = self._groups.pop(group_id, None)
                if group is not None:
                    # Remember the leader: the group may continue on other nodes, and its leader is
                    # not announced again.
                    if group.leader is not None:
                        self._leader_directory.record_announcement(
                            Announcement(group_id, group.term, group.leader)
                        )
                    group.stop(None)
                    self._forget_group(group)
                await self._store.delete(group_id)
        finally:
            if not lock.locked():
                self._creation_locks.pop(group_id, None)

    def plan_forced_recovery(
        self,
        group_id: GroupId,
        survivors: Sequence[ReplicaId],
        lost_replicas: Sequence[ReplicaId] = (),
    ) -> ForcedRecovery:
        group = self._groups.get(group_id)
        if group is None:
            raise UnknownGroup(group_id)
        uptime_ms = self._clock.monotonic_ms() - self._started_ms
        startup_wait_ms = _STARTUP_WAIT_TIMEOUTS * self._settings.election_timeout_ms - uptime_ms
        return plan_recovery(group, survivors, lost_replicas, self.live_nodes(), startup_wait_ms)

    async def force_membership(
        self,
        group_id: GroupId,
        survivors: Sequence[ReplicaId],
        lost_replicas: Sequence[ReplicaId] = (),
    ) -> ForcedRecovery:
        recovery = self.plan_forced_recovery(group_id, survivors, lost_replicas)
        await self._groups[group_id].force_membership(survivors)
        return recovery

    def leader_of(self, group_id: GroupId) -> KnownLeader | None:
        """Return the leader of any group, from the local replica or the newest announcement.

        An announcement that names this node is ignored, because the local replica may have stepped
        down since.
        """
        announced_leader = self._leader_directory.find_leader(group_id)
        if announced_leader is not None and announced_leader.node_id == self._identity.node_id:
            announced_leader = None
        group = self._groups.get(group_id)
        if group is None or group.failed is not None:
            return announced_leader
        leader = group.leader
        if leader is None or (announced_leader is not None and announced_leader.term > group.term):
            return announced_leader
        return KnownLeader(group.term, leader)

    def live_nodes(self) -> frozenset[NodeId]:
        return self._mesh.live_nodes(self._failure_detector.live_nodes())

    def neighbours(self) -> Sequence[NodeId]:
        return self._mesh.neighbours()

    def boot_id_of(self, node_id: NodeId) -> int:
        return self._failure_detector.boot_id_of(node_id)

    def journal_position_of(self, node_id: NodeId) -> PeerJournalPosition:
        return self._store.peer_journals.get(node_id, NO_JOURNAL_POSITION)

    @property
    def failure(self) -> Exception | None:
        """The storage failure that stopped all groups, or None."""
        return self._failure

    @property
    def counters(self) -> ReplicationCounters:
        """The counters of elections, leadership changes and snapshot installs."""
        return self._node.counters

    @property
    def copied_bytes(self) -> int:
        """The number of bytes copied to learners since the node started."""
        return self._node.copy_rate.copied_bytes

    @property
    def budget(self) -> ReplicationMemoryBudget:
        """The node's memory use and limits for uncommitted and for not yet fsynced entries."""
        return self._node.budget

    @property
    def longest_write_wait_ms(self) -> float:
        """How long the oldest pending write has waited for the disk, or 0 if there is none."""
        wait_began_ms = self._node.outstanding_writes.longest_wait_began_ms()
        return (
            0.0 if wait_began_ms is None else max(0.0, self._clock.monotonic_ms() - wait_began_ms)
        )

    def peer_queues(self) -> Mapping[NodeId, PeerLinkStatus]:
        """Return, for each peer, whether it is connected and how many bytes of entries wait for it."""
        return self._peers.queues()

    @property
    def refusals(self) -> Mapping[NodeId, str]:
        """For each node with which a handshake was refused, by either side, the latest reason."""
        return self._handshake_refusals

    # -- groups --------------------------------------------------------------------------------

    def _open_group(self, log: ReplicaLog, election_delay_ms: float = 0.0) -> RaftGroup:
        group = RaftGroup(log, self._node)
        self._groups[group.group_id] = group
        if self._failure is None:
            group.election_timer.on_replica_started(election_delay_ms)
        return group

    def _forget_group(self, group: RaftGroup) -> None:
        self._node.commit_rounds.discard(group.group_id)
        self._node.data_commit_rounds.discard(group.group_id)
        self._node.retry_rounds.discard(group.group_id)
        self._mesh.forget_group(group.group_id)
        for directory_ids_by_group in self._peer_directory_ids.values():
            directory_ids_by_group.pop(group.group_id, None)

    def _on_members_changed(self, group_id: GroupId, membership: Membership) -> None:
        """Record the data directory id of each member of a group, and connect to new members' nodes."""
        directory_ids_by_node: dict[NodeId, tuple[DirectoryId, ...]] = {}
        for replica in membership.replicas():
            if replica.node_id != self._identity.node_id:
                earlier_directory_ids = directory_ids_by_node.get(replica.node_id, ())
                directory_ids_by_node[replica.node_id] = (
                    *earlier_directory_ids,
                    replica.directory_id,
                )
        for node_id, directory_ids_by_group in self._peer_directory_ids.items():
            if node_id not in directory_ids_by_node:
                directory_ids_by_group.pop(group_id, None)
        for node_id, directory_ids in directory_ids_by_node.items():
            self._peer_directory_ids.setdefault(node_id, {})[group_id] = interned(directory_ids)
        if self._mesh.on_members_changed(group_id, membership):
            self._peers.refresh_links()

    def _on_election_due(self, group_id: GroupId) -> None:
        group = self._groups.get(group_id)
        if group is None or group.failed is not None:
            return
        if self._node.disk_stalled or group.is_installing:
            group.election_timer.on_leader_stepped_down()
        else:
            group.begin_election()

    # These callbacks can still run for a group that has been removed.

    def _send_commit_position(self, group_id: GroupId) -> bool:
        if (group := self._groups.get(group_id)) is not None:
            group.send_commit_position()
        return False

    def _send_commit_position_if_idle(self, group_id: GroupId) -> bool:
        """Send a group's commit position to its followers, unless the group has just appended entries.

        New entries carry the commit position anyway. Return True for such a busy group, so that the
        timer checks it again.
        """
        group = self._groups.get(group_id)
        return group is not None and (
            group.sender.has_appended_since_last_call() or self._send_commit_position(group_id)
        )

    def _retry_unanswered(self, group_id: GroupId) -> bool:
        group = self._groups.get(group_id)
        return group is not None and group.retry_unanswered(self._clock.monotonic_ms())

    def _begin_install(self, group_id: GroupId, target_replica: ReplicaId) -> None:
        if (group := self._groups.get(group_id)) is not None:
            self._install_sender.begin_install(group, target_replica)

    def _announce_leader(self, announcement: Announcement) -> None:
        self._leader_directory.record_announcement(announcement)
        self._peers.announce([announcement])

    # -- failures ------------------------------------------------------------------------------

    def _on_group_failed(self, group_id: GroupId, error: Exception) -> None:
        """Stop one group after a bug or a damaged log, or all groups after a disk failure."""
        if isinstance(error, StorageFailed):
            self.storage_failed(error)
            return
        group = self._groups.get(group_id)
        if group is not None:
            group.stop(error)
            self._forget_group(group)
        if self._on_failed is not None and not isinstance(error, LogCorrupt):
            self._on_failed(error)

    def _on_task_failed(self, error: BaseException) -> None:
        failure = error if isinstance(error, Exception) else StorageFailed("a task", str(error))
        if isinstance(failure, StorageFailed):
            self.storage_failed(failure)
        elif self._on_failed is not None:
            self._on_failed(failure)

    def _stop_groups(self, error: Exception | None) -> None:
        self._failure_detector.stop()
        self._node.elections.stop()
        self._node.commit_rounds.stop()
        self._node.data_commit_rounds.stop()
        self._node.retry_rounds.stop()
        for group in list(self._groups.values()):
            group.stop(error)

    # -- LogListener ---------------------------------------------------------------------------

    def writes_completed(self, completed_writes: Sequence[tuple[GroupId, WriteSequence]]) -> None:
        for group_id, write_sequence in completed_writes:
            group = self._groups.get(group_id)
            if group is not None:
                group.on_write_completed(write_sequence)
        self._peers.flush_responses()

    def storage_failed(self, error: Exception) -> None:
        """Stop all groups and heartbeats, because no write will ever complete again."""
        if self._failure is not None:
            return
        self._failure = error
        failure = (
            error if isinstance(error, ReplicationError) else StorageFailed("disk", str(error))
        )
        self._stop_groups(failure)
        if self._on_failed is not None:
            self._on_failed(error)

    # -- LivenessListener ----------------------------------------------------------------------

    def handle_leader_claim(self, node_id: NodeId, led_group: LedGroup) -> Term | None:
        group = self._groups.get(led_group.group_id)
        return Term(0) if group is None else group.handle_leader_claim(node_id, led_group)

    def on_leader_lost(self, group_id: GroupId) -> None:
        group = self._groups.get(group_id)
        if group is not None and group.failed is None:
            group.election_timer.on_leader_lost()

    def on_leader_stepped_down(self, group_id: GroupId) -> None:
        group = self._groups.get(group_id)
        if group is not None and group.failed is None:
            group.election_timer.on_leader_stepped_down()

    def on_live_peers_changed(self, group_id: GroupId) -> None:
        group = self._groups.get(group_id)
        if group is not None and group.role is Role.LEADER:
            group.update_live_peers()

    def on_peer_restarted(self, node_id: NodeId, group_id: GroupId) -> None:
        group = self._groups.get(group_id)
        if group is not None:
            group.sender.on_peer_restarted(node_id)

    def on_higher_term_seen(self, group_id: GroupId, term: Term) -> None:
        group = self._groups.get(group_id)
        if group is not None:
            group.on_higher_term_seen(term)

    def _before_heartbeat(self, now_ms: float, lateness_ms: float) -> None:
        """Update the peer connections, compare clocks, and make leaders step down if the disk stalls."""
        self._node.lost_leaderships.on_heartbeat_timer(now_ms, lateness_ms, self._groups)
        if lateness_ms:
            self._node.outstanding_writes.discount_pause(lateness_ms)
        metadata_group = self._groups.get(METADATA_GROUP)
        live_nodes = self._failure_detector.live_nodes()
        self._mesh.update_neighbours(
            live_nodes,
            leads_metadata=metadata_group is not None and metadata_group.role is Role.LEADER,
        )
        if self._mesh.sends_cluster_reports:
            self._report_writer.begin_heartbeat_interval([self._identity.node_id, *live_nodes])
        self._peers.refresh_links()
        self._failure_detector.set_neighbours(self.neighbours())
        self._clock.compare_clocks(self._addresses.nodes())
        wait_began_ms = self._node.outstanding_writes.longest_wait_began_ms()
        is_disk_stalled = (
            wait_began_ms is not None
            and now_ms - wait_began_ms >= self._settings.election_timeout_ms
        )
        if is_disk_stalled != self._node.disk_stalled:
            self._node.disk_stalled = is_disk_stalled
            for group in list(self._groups.values()):
                if group.role is Role.LEADER:
                    group.update_live_peers()

    def _send_heartbeat(self, node_id: NodeId, heartbeat: Heartbeat) -> None:
        stamped_heartbeat = replace(
            heartbeat,
            sent_ms=int(self._clock.elapsed_ms()),
            durable_lsn=self._store.durable_lsn,
            spare=self._mesh.is_optional_neighbour(node_id),
            cursor=self._mesh.reports.cursor(node_id),
        )
        self._peers.send_heartbeat(node_id, stamped_heartbeat)

    # -- PeerHandler ---------------------------------------------------------------------------

    def directories_of(self, node_id: NodeId) -> tuple[DirectoryId, ...]:
        directory_ids_by_group = self._peer_directory_ids.get(node_id, {})
        return tuple(
            dict.fromkeys(
                directory_id
                for group_directory_ids in dict.fromkeys(directory_ids_by_group.values())
                for directory_id in group_directory_ids
            )
        )

    def check_own_journal(self, position_known_to_peer: PeerJournalPosition) -> str | None:
        """Stop all groups if a peer's record of this node's journal shows that data was lost here.

        The data directory is an old copy if, before its restart, this node reported a later journal
        position than it has now recovered. Return a description of the loss, or None.
        """
        if (
            position_known_to_peer.boot_id in {0, self._identity.boot_id}
            or position_known_to_peer.lsn <= self._recovered_lsn
        ):
            return None
        error = DirectoryOutdated(self._recovered_lsn, position_known_to_peer.lsn)
        if self._failure is None:
            self._store.mark_directory_outdated(position_known_to_peer.lsn)
            self.storage_failed(error)
        return str(error)

    def handle_heartbeat(self, node_id: NodeId, heartbeat: Heartbeat) -> HeartbeatAnswer:
        if heartbeat.durable_lsn:
            self._store.peer_journals[node_id] = PeerJournalPosition(
                heartbeat.boot_id, heartbeat.durable_lsn
            )
        response = self._failure_detector.handle_heartbeat(node_id, heartbeat)
        if not heartbeat.spare:
            self._mesh.keep_neighbours((node_id,))
        report = None
        if self._mesh.should_report_to(node_id) and self._failure is None:
            report = self._report_writer.build_report(
                heartbeat.cursor, self._clock.majority_time_ms()
            )
        wall_ms = self._clock.own_wall_ms()
        return replace(response, sent_ms=heartbeat.sent_ms, wall_ms=wall_ms, report=report)

    def on_heartbeat_response(self, node_id: NodeId, response: HeartbeatAnswer) -> None:
        self._clock.record_peer_clock(node_id, response.sent_ms, response.wall_ms)
        self._failure_detector.on_heartbeat_response(node_id, response)
        if (report := response.report) is not None:
            for announcement in decode_leader_changes(report.leaders):
                self.on_announcement(announcement)
            self._clock.record_controller_time(node_id, response.sent_ms, report.time_ms)
            self._mesh.on_report_received(node_id, report)

    def on_message(self, node_id: NodeId, group_id: GroupId, message: Message) -> None:
        """Route a message to its group. Drop it if the group is unknown, as the sender retries."""
        group = self._groups.get(group_id)
        if group is None:
            self.dropped_messages += 1
        else:
            group.receive(node_id, message)

    def handle_append(
        self, node_id: NodeId, group_id: GroupId, message: AppendEntries, frames: bytes
    ) -> bool:
        group = self._groups.get(group_id)
        if group is None:
            self.dropped_messages += 1
            return True
        return group.receive_append(node_id, message, frames)

    def has_append_room(self) -> bool:
        return self._node.budget.has_room

    async def wait_for_append_room(self) -> None:
        await self._node.budget.wait_for_room()

    def on_announcement(self, announcement: Announcement) -> None:
        self._leader_directory.record_announcement(announcement)
        group = self._groups.get(announcement.group_id)
        if group is not None:
            group.on_leader_announced(announcement.term)

    def on_peer_connected(self, node_id: NodeId) -> None:
        """Announce all of this node's leaderships to a peer whose control stream has come up."""
        self._handshake_refusals.pop(node_id, None)
        announcements = [
            Announcement(group.group_id, group.term, self._identity.node_id)
            for group in self._groups.values()
            if group.role is Role.LEADER
        ]
        self._peers.announce(announcements, to=node_id)
        if self._mesh.is_large_cluster:
            self._repeat_pre_votes(node_id)

    def _repeat_pre_votes(self, node_id: NodeId) -> None:
        """Repeat the pre-vote requests of new groups that have a replica on a newly connected node.

        A new group starts its first election before the node is connected, so the first requests may be
        lost.
        """
        for group_id in self._peer_directory_ids.get(node_id, ()):
            group = self._groups.get(group_id)
            if group is not None and group.role is Role.PRE_CANDIDATE and not group.term:
                self._node.elections.set_deadline(group_id, self._clock.monotonic_ms())

    def on_peer_response(self, node_id: NodeId) -> None:
        self._failure_detector.record_response(node_id)

    def on_append_stream_up(self, node_id: NodeId) -> None:
        self._on_append_stream_changed(node_id)

    def on_append_stream_lost(self, node_id: NodeId) -> None:
        self._on_append_stream_changed(node_id)

    def _on_append_stream_changed(self, node_id: NodeId) -> None:
        for group_id in self._failure_detector.led_groups_with_replica_on(node_id):
            group = self._groups.get(group_id)
            if group is not None:
                group.sender.on_stream_changed(node_id)

    def on_inbound_stream_lost(self, node_id: NodeId) -> None:
        self._failure_detector.mark_suspect(node_id)

    def on_handshake_refused(self, node_id: NodeId, reason: str) -> None:
        self._handshake_refusals[node_id] = reason

    def on_membership_claimed(self, claim: MembershipClaim) -> None:
        if self._on_membership_claim is not None:
            self._on_membership_claim(claim)

    async def receive_install(self, node_id: NodeId, install_stream: BulkReceiver) -> None:
        await self._install_receiver.receive(node_id, install_stream)
