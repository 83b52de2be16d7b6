"""The interfaces that replication offers: `GroupHost` for a node, `ReplicatedGroup` for a group.

`replication/multiraft` implements both. Partitions, the state machine runtime and the cluster layer
use them. All calls must be made on the node's event loop.
"""

from __future__ import annotations

from asyncio import Future
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from replication.log import EntryDraft, ReplicaLog
from replication.ports import Service
from replication.raft.effects import Role
from replication.types import (
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    PeerJournalPosition,
    Position,
    Replica,
    ReplicaId,
    Term,
    value_object,
)


@value_object
class Proposal:
    """Entries that the leader has appended, with a future, `committed`, that waits for their commit.

    `committed` resolves to None, or fails with LeadershipLost (the outcome is unknown) or
    StorageFailed. The Raft group owns this future: wait through `asyncio.shield`, and never cancel it.
    """

    base: Position
    end: Position
    term: Term
    committed: Future[None]


class GroupObserver(Protocol):
    """A listener for changes of one Raft group, such as a new leader or a commit.

    Its methods are called synchronously and in order, and must not block or raise.
    """

    def on_role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        """Handle a change of the role, the term or the leader."""
        ...

    def on_leadership_established(self, term: Term) -> None:
        """Handle a new leader's first commit in its own term, after which the leader may serve reads."""
        ...

    def on_commit_advanced(self, end: Position) -> None:
        """Handle the advance of the commit position to `end`."""
        ...

    def on_log_replaced(self) -> None:
        """Handle a snapshot install. All state derived from the old log must be rebuilt."""
        ...

    def on_membership_changed(self, membership: Membership, committed: bool) -> None:
        """Handle a change of the Raft group's members, or the commit of such a change."""
        ...


class SnapshotSource(Protocol):
    """The state machine that runs on a Raft group, which the group can ask for a snapshot."""

    def save_snapshot_soon(self, end_position: Position) -> bool:
        """Schedule a snapshot of the state machine, even if one was already saved at this position.

        Return False if the state machine has not yet applied every entry below `end_position`, or has
        stopped.
        """
        ...


class ReplicatedGroup(Protocol):
    """A Raft group that has a replica on this node."""

    @property
    def creation(self) -> GroupCreation: ...

    @property
    def log(self) -> ReplicaLog: ...

    @property
    def role(self) -> Role: ...

    @property
    def term(self) -> Term: ...

    @property
    def leader(self) -> NodeId | None:
        """The node that leads in `term`, if it is known."""
        ...

    @property
    def is_established_leader(self) -> bool:
        """Whether this node leads and has committed an entry of its own term."""
        ...

    @property
    def start(self) -> Position:
        """The first log position that is still retained.

        The earlier entries were deleted by a committed control entry, or this replica has replaced them
        with a snapshot or a history. The stored log (`log.start`) is trimmed later, once the control
        entry is durable here and covered by a checkpoint.
        """
        ...

    @property
    def commit_end(self) -> Position:
        """The exclusive end of the entries that are known to be committed."""
        ...

    @property
    def membership(self) -> Membership:
        """The Raft group's current voters and learners, whether or not that change is committed."""
        ...

    @property
    def membership_committed(self) -> bool:
        """Whether the current configuration is known to be committed."""
        ...

    def propose(self, *drafts: EntryDraft) -> Proposal:
        """Append one or more entries to the leader's log immediately, in one write.

        The entries are not atomic: if leadership is lost, only the first ones may commit.

        Raises NotLeader, Overloaded (too many uncommitted bytes), DiskFull or StorageFailed. In
        those cases nothing was appended.
        """
        ...

    def propose_control(self, draft: EntryDraft, *, gather: bool = False) -> Proposal:
        """Append a control entry, such as a transaction marker, whose content Raft ignores.

        The entry takes one position. With `gather`, it is sent in the next iteration of the event loop,
        so that entries proposed until then share its message and each follower's fsync. The entry is
        accepted even on a full disk. Raises NotLeader or StorageFailed.
        """
        ...

    async def read_barrier(self) -> Position:
        """Confirm that this node still leads, and return the commit position for a linearizable read.

        The group had that commit position at some moment after the call began (Raft's ReadIndex).
        Raises NotLeader. The caller must apply its own timeout.
        """
        ...

    def begin_read_barrier(self) -> Future[Position]:
        """Begin a `read_barrier`, and return its future. The future is shared, so never cancel it."""
        ...

    async def transfer_leadership(self, target_node: NodeId) -> None:
        """Transfer leadership, and return when another node leads. Raises if that times out."""
        ...

    async def change_membership(self, target: Membership) -> None:
        """Change the Raft group's voters and learners, and wait until the change is committed.

        Raises MembershipChangeRefused.
        """
        ...

    @property
    def is_installing(self) -> bool:
        """Whether this replica is receiving a snapshot install."""
        ...

    def request_install(self) -> None:
        """Ask the leader to replace this follower's log through a snapshot install.

        Use this when part of the log is damaged and the other replicas have deleted that part.
        Observers get `on_log_replaced` if the install happens. The call does nothing if there is no
        leader or if this node leads.
        """
        ...

    def set_snapshot_source(self, source: SnapshotSource) -> None:
        """Register the state machine that runs on this group from now on."""
        ...

    def request_snapshot(self, end_position: Position) -> bool:
        """Ask the state machine to save a snapshot soon.

        Use this when the existing snapshot, or part of the log below `end_position`, is damaged. Return
        False if no state machine runs here or if it has not reached `end_position`.
        """
        ...

    async def move_log_start(self, start: Position) -> None:
        """Delete the log's entries before the position `start` on all replicas.

        This proposes a control entry that sets the log's new start, and waits until it is committed.
        """
        ...

    def add_observer(self, observer: GroupObserver) -> None:
        """Register an observer, which is notified of all later changes."""
        ...

    def replica_progress(self) -> Mapping[ReplicaId, Position]:
        """Return the fsynced match position of each member. It is empty except on the leader."""
        ...

    @property
    def install_progress(self) -> Mapping[ReplicaId, Position]:
        """How much of the log this leader has sent to each replica that is getting a snapshot install.

        The value is for display only, because Raft counts nothing as replicated until an install is
        complete.
        """
        ...


@dataclass(frozen=True, slots=True)
class ForcedRecovery:
    """Describes how a Raft group continues from one replica after permanently losing its majority.

    The replica's log, [start, end), is kept. Any committed entries from `end` on are lost, and the
    surviving replicas cannot know whether there were any.
    """

    group_id: GroupId
    term: Term
    """The highest term that this replica saw before the recovery."""
    start: Position
    end: Position
    """The exclusive end of the entries that are kept."""
    end_term: Term
    """Term of the last entry kept."""
    commit_end: Position
    """The commit position known to this replica. Kept entries above it may never have been committed.
    """
    leader_commit_end: Position
    """The commit position that the last leader reported, or 0 if none did since the node started.

    If it is above `end`, committed entries are certainly lost.
    """
    survivors: tuple[Replica, ...]
    left_behind: tuple[Replica, ...]
    """The members that the recovery removes. If one of them returns, its messages are ignored."""


@value_object
class KnownLeader:
    """The leader of a group, as last reported to this node."""

    term: Term
    node_id: NodeId


class AddressBook(Protocol):
    """Provides the addresses of the other nodes."""

    def address_of(self, node_id: NodeId) -> str | None:
        """Return the host:port that the node offers to its peers, or None if it is unknown."""
        ...

    def is_self_registered(self, node_id: NodeId) -> bool:
        """Return whether the address from `address_of` is one that the node registered itself.

        Otherwise the address comes from this node's settings, and may belong to a node of another
        cluster.
        """
        ...

    def fallback_address_of(self, node_id: NodeId) -> str | None:
        """Return an address from the settings to try if the node is not at `address_of`, or None."""
        ...

    def is_sole_founder(self, node_id: NodeId) -> bool:
        """Return whether the node was the only initial member of the cluster."""
        ...

    def nodes(self) -> Sequence[NodeId]:
        """Return the ids of all other known nodes, in ascending order."""
        ...


@dataclass(frozen=True, slots=True)
class MembershipClaim:
    """A report that a node of another cluster has called this node as a member of that cluster."""

    node_id: NodeId
    """The node of the other cluster, which has called this node as a member of that cluster."""
    cluster_id: int
    """The id of the other cluster, to which the calling node belongs."""


class GroupHost(Protocol):
    """Runs all Raft groups of a node."""

    async def start(self) -> None:
        """Open every recovered log and start its replica."""
        ...

    async def stop(self) -> None:
        """Stop all replicas. The log store keeps running until its owner stops it."""
        ...

    def services(self) -> Sequence[Service]:
        """Return the gRPC services through which other nodes reach this node's replicas."""
        ...

    @property
    def groups(self) -> Mapping[GroupId, ReplicatedGroup]: ...

    async def create(
        self, creation: GroupCreation, *, campaign: bool, election_delay_ms: float = 0.0
    ) -> ReplicatedGroup:
        """Create a replica and start it.

        With `campaign`, the replica starts an election immediately. `election_delay_ms` is added to
        its first election timeout, which gives another replica time to become the leader.
        """
        ...

    async def remove(self, group_id: GroupId) -> None:
        """Stop the replica and delete its log."""
        ...

    def plan_forced_recovery(
        self,
        group_id: GroupId,
        survivors: Sequence[ReplicaId],
        lost_replicas: Sequence[ReplicaId] = (),
    ) -> ForcedRecovery:
        """Return what `force_membership` would do now. Raises UnknownGroup or RecoveryRefused."""
        ...

    async def force_membership(
        self,
        group_id: GroupId,
        survivors: Sequence[ReplicaId],
        lost_replicas: Sequence[ReplicaId] = (),
    ) -> ForcedRecovery:
        """Force the group to continue with this replica's log, and the survivors as its only
        voters.

        An operator requests this when the majority is permanently lost. It breaks the durability
        guarantee: entries that the lost majority committed and this replica lacks are lost. The
        call returns when this node leads the group. The caller must apply its own timeout.

        Args:
            group_id: A group that has a replica on this node.
            survivors: The members to keep, including the local replica.
            lost_replicas: Members that no longer participate although their nodes are alive.

        Raises:
            UnknownGroup: This node has no replica of the group.
            RecoveryRefused: A majority of the members is alive as far as this node knows, or the
                local log is damaged or empty.
        """
        ...

    def leader_of(self, group_id: GroupId) -> KnownLeader | None:
        """Return the known leader of a Raft group, even if this node has no replica of the group.

        The answer comes from the local replica, or from the newest announcement by a leader.
        """
        ...

    def boot_id_of(self, node_id: NodeId) -> int:
        """Return the boot id (a random id of one process run) of the process now running as that node.

        Return 0 if nothing was received from that node within the failure detection time.
        """
        ...

    def journal_position_of(self, node_id: NodeId) -> PeerJournalPosition:
        """Return how far another node last reported its journal to be durable, however long ago."""
        ...

    def live_nodes(self) -> frozenset[NodeId]:
        """Return this node and all nodes that were seen within the failure detection time.

        For nodes with which it exchanges no heartbeats, this node relies on the controllers' reports.
        """
        ...

    def neighbours(self) -> Sequence[NodeId]:
        """Return the nodes that this node sends heartbeats to. In a small cluster, that is all nodes."""
        ...
