"""What the metadata is at one offset of group 0.

Values are frozen; a change makes a new MetadataState that shares all it did not touch. What is
copied per record is at most the shallow dicts of nodes or topics; measured with 10,000 topics a
copy is below 0.1 ms, and with one topic of 10,000 partitions next to nothing.

Invariant: `topics` and `topics_by_name` hold the same Topic objects.
Invariant: every topic id is below `next_topic_id` and every group id below `next_group_id`; an id
below that no topic holds was deleted by a committed record, and is never given again.
Invariant: `moving` holds the Partition objects of the topics whose `moving` is true.
Invariant: `partition_count` and `loads` are what counting over all topics gives.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from replication.types import DirectoryId, GroupId, Membership, NodeId, Offset, Replica, ReplicaId
from streamlog.model.access.entries import AccessEntry
from streamlog.model.cluster_version import FIRST
from streamlog.model.settings.topic import TopicConfig

RECENT_REQUESTS_MAX = 1_024
"""A request is repeated within seconds; so many changes do not come in between."""


@dataclass(frozen=True, slots=True)
class BootstrapRecord:
    """The birth of the cluster: the same on every node, never changed."""

    cluster_id: int
    """128 random bits, not 0."""
    membership: Membership
    """Voters of group 0 at its offset 0."""
    cluster_version: int = FIRST
    """That it begins with."""


class NodeCondition(IntEnum):
    """What operators want of a node; the numbers are those of the wire form."""

    ACTIVE = 0
    """Takes part."""
    MAINTENANCE = 1
    """Keeps its replicas, leads nothing that another can lead, gets no new replicas."""
    DRAINING = 2
    """Gets no new replicas, and gives away those it has."""


@dataclass(frozen=True, slots=True)
class Node:
    """A node as it last registered."""

    node_id: NodeId
    address: str
    rack: str
    directory_id: DirectoryId
    boot_id: int
    registered_at_ms: int
    metadata_replica_id: ReplicaId
    """Its replica of group 0."""
    controller: bool
    """It shall vote on the metadata."""
    condition: NodeCondition = NodeCondition.ACTIVE
    replacement: NodeId = NodeId(0)
    """While DRAINING: the node that shall take over all it has; 0: whichever suits best."""
    supported_version: int = FIRST
    """Newest cluster version that its software knows."""
    listeners: tuple[tuple[str, str], ...] = ()
    """Name and advertised address of each listener for clients besides the first one."""

    def address_at(self, listener: str) -> str:
        """Where clients of that listener reach it; one that it lacks counts as its first one."""
        return dict(self.listeners).get(listener, self.address)


@dataclass(frozen=True, slots=True)
class Partition:
    """Where a partition shall live.

    The group's own log decides who its members are; its leader brings them to what is said here,
    and tells when that is done. Until then the partition is `moving`.

    Invariant: `leaving` is empty unless `moving`; no replica is both in `replicas` and `leaving`;
    every replica id ever given is below `next_replica_id`; a partition of version 0 is
    `never_settled`.
    """

    topic_id: int
    number: int
    group_id: GroupId
    replicas: tuple[Replica, ...]
    """Wanted; the first is the preferred leader."""
    placed_offsets: tuple[Offset, ...]
    """For each of `replicas`, then of `leaving`, the offset of the record that placed it."""
    next_replica_id: int
    version: int = 0
    """Counts the changes of `replicas` as a set; the group's memberships carry it."""
    moving: bool = False
    leaving: tuple[Replica, ...] = ()
    """Replicas that it had, and that are kept until the move is settled."""
    never_settled: bool = True
    """No change of its replicas was completed yet, so that maybe nobody has a log to learn from."""

    @property
    def preferred_leader(self) -> NodeId:
        """Node that shall lead when nothing speaks against it."""
        return self.replicas[0].node_id

    @property
    def node_ids(self) -> tuple[NodeId, ...]:
        """Nodes of the wanted replicas, the preferred leader first."""
        return tuple(replica.node_id for replica in self.replicas)

    def replica_on(self, node_id: NodeId) -> Replica | None:
        """The wanted replica on a node, or None."""
        for replica in self.replicas:
            if replica.node_id == node_id:
                return replica
        return None

    @property
    def renewed(self) -> tuple[Replica, ...]:
        """Replicas that their node lost: another one shall be in their place there."""
        places = [(each.node_id, each.directory_id) for each in self.replicas]
        return tuple(each for each in self.leaving if (each.node_id, each.directory_id) in places)

    def membership(self) -> Membership:
        """What the group shall come to."""
        return Membership(tuple(sorted(self.replicas)), version=self.version)

    def initial_membership(self, replica: Replica) -> Membership | None:
        """The membership that a replica is born with, as of offset 0: the initial members', or,
        when it came later, that of a learner of all others. None: it must not be born, because
        there is nobody to learn from, and it would take its blank log for the partition's."""
        if self.is_initial_member(replica):
            return Membership(tuple(sorted(self.initial_members)))
        every = (*self.replicas, *self.leaving)
        others = tuple(sorted(other for other in every if other != replica))
        return Membership(others, learners=(replica,)) if others else None

    @property
    def initial_members(self) -> tuple[Replica, ...]:
        """Replicas that came with the partition, who begin its log; empty once a change was
        completed. Until then all of them are here, wanted or leaving."""
        if not self.never_settled:
            return ()
        first = min(self.placed_offsets)
        every = (*self.replicas, *self.leaving)
        return tuple(
            replica
            for replica, placed in zip(every, self.placed_offsets, strict=True)
            if placed == first
        )

    def is_initial_member(self, replica: Replica) -> bool:
        """It begins the log with the others of `initial_members`, even when it is leaving
        already."""
        return replica in self.initial_members

    def placed_offset(self, replica: Replica) -> Offset:
        """Offset of the record that placed a replica, wanted or leaving."""
        every = (*self.replicas, *self.leaving)
        return self.placed_offsets[every.index(replica)]


@dataclass(frozen=True, slots=True)
class CreatedPartitions:
    """How many partitions of a topic one user has created."""

    user: str
    partition_count: int


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic with its partitions by number."""

    topic_id: int
    name: str
    partitions: tuple[Partition, ...]
    config: TopicConfig
    overrides: tuple[tuple[str, str], ...]
    """Settings as they were given, by key: also those this version does not know."""
    routing_epoch: int
    """Counts the changes of the number of partitions, from 1."""
    request_id: int
    """The request that created it, so that its repetition is recognised."""
    creator: str = ""
    """The user who created it. Empty without a login, and for topics of an older release."""
    created_partitions: tuple[CreatedPartitions, ...] = ()
    """Who created its partitions, sorted by user. Partitions that no user created are left out."""


@dataclass(frozen=True, slots=True)
class Load:
    """How many replicas a node holds, and of how many it is the preferred leader."""

    replicas: int
    leaders: int


@dataclass(frozen=True, slots=True)
class MetadataState:
    """Everything; see the module's invariants."""

    bootstrap_record: BootstrapRecord
    next_metadata_replica_id: int
    nodes: Mapping[NodeId, Node] = field(default_factory=dict)
    topics: Mapping[int, Topic] = field(default_factory=dict)
    topics_by_name: Mapping[str, Topic] = field(default_factory=dict)
    next_topic_id: int = 1
    next_group_id: int = 1
    next_producer_id: int = 0
    partition_count: int = 0
    recent_requests: tuple[int, ...] = ()
    """Requests of the newest changes, oldest first; at most RECENT_REQUESTS_MAX."""
    loads: Mapping[NodeId, Load] = field(default_factory=dict)
    """What each node holds of all topics; nodes that hold nothing are left out."""
    controllers: tuple[NodeId, ...] = ()
    """Nodes that shall vote on the metadata, ascending."""
    members_version: int = 0
    """Counts the changes of who shall be a member of group 0; its memberships carry it."""
    removed_nodes: frozenset[NodeId] = frozenset()
    """Ids that were removed and never come back; looked up only."""
    moving: Mapping[GroupId, Partition] = field(default_factory=dict)
    """Partitions that are moving."""
    cluster_version: int = FIRST
    """What all nodes may use; see `streamlog.model.cluster_version`."""
    access: Mapping[str, AccessEntry] = field(default_factory=dict)
    """Users, API keys, members of roles, ACLs and quotas, by their keys."""
    decoy_key: bytes = field(default=b"", repr=False)
    """From it all nodes make the same salt for an unknown user; empty: `access` was never changed."""

    @property
    def newest_version(self) -> int:
        """That all registered nodes know."""
        return min((node.supported_version for node in self.nodes.values()), default=FIRST)

    def dead_nodes(self, live: Collection[NodeId]) -> tuple[NodeId, ...]:
        """Registered nodes that are not among those that are heard of, ascending."""
        return tuple(node_id for node_id in sorted(self.nodes) if node_id not in live)

    def node_groups(self, node_id: NodeId) -> list[Partition]:
        """Partitions that have a replica on the node, wanted or leaving."""
        return [
            partition
            for topic in self.topics.values()
            for partition in topic.partitions
            if any(
                replica.node_id == node_id for replica in (*partition.replicas, *partition.leaving)
            )
        ]


def initial_state(bootstrap_record: BootstrapRecord) -> MetadataState:
    """The state of an empty log of the cluster."""
    voters = bootstrap_record.membership.voters
    return MetadataState(
        bootstrap_record,
        max(replica.replica_id for replica in voters) + 1,
        controllers=tuple(sorted(replica.node_id for replica in voters)),
        cluster_version=bootstrap_record.cluster_version,
    )


def changed_loads(
    before: Mapping[NodeId, Load], partitions: Iterable[Partition], sign: int = 1
) -> dict[NodeId, Load]:
    """Loads with these partitions more (`sign` 1) or fewer (-1)."""
    replicas: dict[NodeId, int] = {}
    leaders: dict[NodeId, int] = {}
    for partition in partitions:
        leader = partition.preferred_leader
        leaders[leader] = leaders.get(leader, 0) + sign
        for replica in partition.replicas:
            replicas[replica.node_id] = replicas.get(replica.node_id, 0) + sign
    after = dict(before)
    for node_id, change in replicas.items():
        load = after.get(node_id, Load(0, 0))
        after[node_id] = Load(load.replicas + change, load.leaders + leaders.get(node_id, 0))
        if after[node_id].replicas == 0:
            del after[node_id]
    return after
