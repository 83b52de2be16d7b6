"""Defines the components that a node's Raft groups share, and the interface of a local replica.

Helpers such as `EntrySender` use that interface, `DrivenReplica`, to work on one replica.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from replication.log import EntryCodec, ReplicaLog
from replication.multiraft.budget import ReplicationMemoryBudget
from replication.multiraft.copy_rate import CopyRateLimiter
from replication.multiraft.counters import ReplicationCounters
from replication.multiraft.elections import ElectionSchedule
from replication.multiraft.liveness import FailureDetector
from replication.multiraft.lost_leaderships import LostLeadershipReporter
from replication.multiraft.outstanding_writes import OutstandingWrites
from replication.multiraft.rounds import SharedGroupTimer
from replication.multiraft.settings import ReplicationSettings
from replication.ports import Clock, Random
from replication.raft.effects import Role
from replication.raft.events import Event
from replication.raft.replica import RaftReplica
from replication.tasks import TaskOwner
from replication.transport.identity import NodeIdentity
from replication.transport.messages import Announcement
from replication.transport.peers import PeerConnections
from replication.types import GroupCreation, GroupId, Membership, NodeId, Position, ReplicaId, Term


@dataclass(slots=True)
class NodeContext:
    """The components that all Raft groups of a node share, such as its clock and peer connections.

    `MultiRaft` owns and stops them.
    """

    identity: NodeIdentity
    settings: ReplicationSettings
    codec: EntryCodec
    clock: Clock
    random: Random
    tasks: TaskOwner
    peers: PeerConnections
    liveness: FailureDetector
    elections: ElectionSchedule
    commit_rounds: SharedGroupTimer
    data_commit_rounds: SharedGroupTimer
    retry_rounds: SharedGroupTimer
    budget: ReplicationMemoryBudget
    outstanding_writes: OutstandingWrites
    counters: ReplicationCounters
    lost_leaderships: LostLeadershipReporter
    log_read_slots: asyncio.Semaphore
    copy_rate: CopyRateLimiter
    announce: Callable[[Announcement], None]
    begin_install: Callable[[GroupId, ReplicaId], None]
    on_members_changed: Callable[[GroupId, Membership], None]
    on_group_failed: Callable[[GroupId, Exception], None]
    """Called when a group stops because of a bug or a damaged log."""
    on_step: Callable[[Event], None] | None = None
    """A callback for each event that a replica passes to its Raft core. Tests use it to count events."""
    disk_stalled: bool = False
    """Whether a write has been pending for longer than the election timeout.

    The node must neither lead nor campaign while this is set.
    """

    @property
    def node_id(self) -> NodeId:
        return self.identity.node_id


class DrivenReplica(Protocol):
    """The view of a local Raft replica that its helpers, such as `EntrySender`, work with."""

    node: NodeContext
    log: ReplicaLog
    core: RaftReplica
    creation: GroupCreation
    group_id: GroupId
    replica_id: ReplicaId
    membership: Membership
    role: Role
    term: Term
    leader_replica: ReplicaId | None
    is_established_leader: bool
    commit_end: Position
    install_progress: dict[ReplicaId, Position]

    @property
    def leader(self) -> NodeId | None:
        """The leader's node, if it is known."""
        ...

    def step(self, event: Event) -> None:
        """Pass an event to the Raft state machine, and carry out the effects that it returns."""
        ...

    def is_leader_in(self, term: Term) -> bool:
        """Return whether this replica still leads in `term`. Check this after every wait."""
        ...

    def node_of(self, replica_id: ReplicaId) -> NodeId | None:
        """Return the node of a member, or None if the replica is not a member."""
        ...
