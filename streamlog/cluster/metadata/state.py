"""Defines the state of the metadata at one offset of Raft group 0.

All values are immutable. A change creates a new MetadataState that shares everything it did not
touch. A record copies at most the shallow dicts of nodes or topics. With 10,000 topics that takes
less than 0.1 ms, and with one topic of 10,000 partitions almost nothing.

Invariants:
- `topics` and `topics_by_name` hold the same Topic objects.
- Every topic id is below `next_topic_id`, and every group id is below `next_group_id`. A lower id
  that no topic holds was deleted by a committed record, and is never reused.
- `moving` holds exactly the topics' Partition objects whose `moving` is true.
- `partition_count` and `loads` equal the result of counting over all topics.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from functools import lru_cache

from replication.interning import interned
from replication.types import DirectoryId, GroupId, Membership, NodeId, Position, Replica, ReplicaId
from streamlog.model.access.entries import AccessEntry
from streamlog.model.cluster_version import FIRST_VERSION, VERSION_WITH_TOPIC_PURPOSES
from streamlog.model.purposes import infer_purpose
from streamlog.model.settings.topic import TopicConfig

RECENT_REQUESTS_MAX = 1_024
"""How many ids of executed requests the metadata remembers, to recognise retries.

A retry comes within seconds, which is before this many further changes are made.
"""


@dataclass(frozen=True, slots=True)
class BootstrapRecord:
    """Describes how the cluster was formed. It is the same on every node and never changes."""

    cluster_id: int
    """The cluster's id, which is 128 random bits and never 0."""
    membership: Membership
    """The initial voters of the metadata's Raft group."""
    cluster_version: int = FIRST_VERSION
    """The cluster version that the cluster began with."""


class NodeCondition(IntEnum):
    """The service state that operators set for a node. The numbers are those of the wire format."""

    ACTIVE = 0
    """The node is in normal service."""
    MAINTENANCE = 1
    """The node keeps its replicas, gets no new ones, and leads only what no other node can lead."""
    DRAINING = 2
    """The node gets no new replicas, and its replicas are moved to other nodes."""


@dataclass(frozen=True, slots=True)
class Node:
    """A node's entry in the cluster metadata: its address, rack, host, identity and service state."""

    node_id: NodeId
    address: str
    rack: str
    directory_id: DirectoryId
    boot_id: int
    registered_at_ms: int
    metadata_replica_id: ReplicaId
    """The id of the node's replica of Raft group 0."""
    controller: bool
    """Whether the node is a desired voter of the metadata."""
    condition: NodeCondition = NodeCondition.ACTIVE
    replacement: NodeId = NodeId(0)
    """While DRAINING, the node that should take over its replicas, or 0 for the most suitable."""
    supported_version: int = FIRST_VERSION
    """The newest cluster version that the node's release supports."""
    listeners: tuple[tuple[str, str], ...] = ()
    """Name and advertised address of each listener for clients besides the first one."""
    host: str = ""
    """The name of the node's machine. A node without one counts as a host of its own."""

    def address_for_listener(self, listener: str) -> str:
        """Return the node's address for a listener, or its first address if it lacks that one."""
        return dict(self.listeners).get(listener, self.address)


@dataclass(frozen=True, slots=True)
class Partition:
    """The desired placement of a partition.

    The log of the partition's Raft group determines its actual members. The group's leader changes
    them to the desired ones and reports when that is done. Until then the partition is `moving`.

    Invariants:
    - `leaving` is empty unless the partition is `moving`.
    - No replica is in both `replicas` and `leaving`.
    - Every replica id ever assigned is below `next_replica_id`.
    - A partition of version 0 is `never_settled`.
    """

    topic_id: int
    number: int
    group_id: GroupId
    replicas: tuple[Replica, ...]
    """The desired replicas. The first is the preferred leader."""
    placed_offsets: tuple[Position, ...]
    """For each replica, the offset of the metadata record that assigned it to its node.

    The order is that of `replicas` followed by `leaving`.
    """
    next_replica_id: int
    version: int = 0
    """The number of changes to the set of `replicas`. The Raft group's memberships carry this version."""
    moving: bool = False
    leaving: tuple[Replica, ...] = ()
    """The replicas that are no longer assigned, but are kept until the partition's move has finished."""
    never_settled: bool = True
    """Whether no move of the partition has ever finished.

    Until one has, the partition's replicas may have no log yet from which another replica could copy.
    """

    @property
    def preferred_leader(self) -> NodeId:
        """The node that should lead whenever it can."""
        return self.replicas[0].node_id

    @property
    def node_ids(self) -> tuple[NodeId, ...]:
        """The nodes of the desired replicas, with the preferred leader first."""
        return tuple(replica.node_id for replica in self.replicas)

    def replica_on(self, node_id: NodeId) -> Replica | None:
        """Return the desired replica on a node, or None."""
        for replica in self.replicas:
            if replica.node_id == node_id:
                return replica
        return None

    @property
    def lost_leaving_replicas(self) -> tuple[Replica, ...]:
        """The old replicas whose data was lost, and that new ones on the same nodes are replacing."""
        replica_locations = [(replica.node_id, replica.directory_id) for replica in self.replicas]
        return tuple(
            replica
            for replica in self.leaving
            if (replica.node_id, replica.directory_id) in replica_locations
        )

    def membership(self) -> Membership:
        """Return the desired membership of the partition's Raft group."""
        return Membership(tuple(sorted(self.replicas)), version=self.version)

    def initial_membership(self, replica: Replica) -> Membership | None:
        """Return the Raft membership, as of offset 0, with which a node must create this replica.

        A replica that was placed when the partition was created starts with `initial_members` as voters.
        A later replica starts as a learner, with all others as voters. Return None if a later replica has
        no other replica to copy from. It must not be created, or its empty log would pass for the
        partition's.
        """
        if self.is_initial_member(replica):
            return interned(Membership(tuple(sorted(self.initial_members))))
        all_replicas = (*self.replicas, *self.leaving)
        other_replicas = tuple(sorted(member for member in all_replicas if member != replica))
        return Membership(other_replicas, learners=(replica,)) if other_replicas else None

    @property
    def initial_members(self) -> tuple[Replica, ...]:
        """The replicas with which the partition was created, or none once a move has completed.

        Until then, each of them is still in `replicas` or in `leaving`.
        """
        if not self.never_settled:
            return ()
        creation_offset = min(self.placed_offsets)
        all_replicas = (*self.replicas, *self.leaving)
        return tuple(
            replica
            for replica, placement_offset in zip(all_replicas, self.placed_offsets, strict=True)
            if placement_offset == creation_offset
        )

    def is_initial_member(self, replica: Replica) -> bool:
        """Return whether the replica is one of `initial_members`, even if it is being moved away."""
        return replica in self.initial_members

    def metadata_offset_of_placement(self, replica: Replica) -> Position:
        """Return the offset of the metadata record that assigned this replica to its node."""
        all_replicas = (*self.replicas, *self.leaving)
        return self.placed_offsets[all_replicas.index(replica)]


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
    """The overridden settings by key, including those that this release does not know."""
    routing_epoch: int
    """The version of the topic's partition count, which starts at 1 and rises when partitions are added."""
    request_id: int
    """The id of the request that created the topic, by which a retry is recognised."""
    creator: str = ""
    """The user who created the topic. Empty without a login, and for topics of an older release."""
    created_partitions: tuple[CreatedPartitions, ...] = ()
    """The creators of the partitions, sorted by user. Partitions that no user created are left out."""
    slot_bits: int = 0
    """How many low bits of a log position count control entries (see `GroupCreation`).

    It applies to all partitions, and is 0 if control entries take offsets.
    """


@dataclass(frozen=True, slots=True)
class NodeLoad:
    """The number of replicas on a node, and the number of partitions that prefer it as their leader."""

    replicas: int
    leaders: int


@dataclass(frozen=True, slots=True)
class MetadataState:
    """The complete metadata of a cluster. The module's docstring lists its invariants."""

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
    """The request ids of the newest changes, oldest first. There are at most RECENT_REQUESTS_MAX.
    """
    loads: Mapping[NodeId, NodeLoad] = field(default_factory=dict)
    """Each node's load over all topics. Nodes without replicas are left out."""
    controllers: tuple[NodeId, ...] = ()
    """The desired voters of the metadata, in ascending order."""
    members_version: int = 0
    """The number of changes to the desired members of the metadata's Raft group.

    That group's memberships carry this version.
    """
    removed_nodes: frozenset[NodeId] = frozenset()
    """The ids of removed nodes, which are never reused. The set is for lookups, not iteration."""
    moving: Mapping[GroupId, Partition] = field(default_factory=dict)
    """The partitions whose replicas are being moved, by Raft group id."""
    cluster_version: int = FIRST_VERSION
    """Determines the features that nodes may use. See `streamlog.model.cluster_version`."""
    access: Mapping[str, AccessEntry] = field(default_factory=dict)
    """Users, API keys, members of roles, ACLs and quotas, by their keys."""
    decoy_key: bytes = field(default=b"", repr=False)
    """The secret from which every node derives the same fake password salt for a user that does not exist.

    It is empty if users, ACLs and quotas (`access`) were never changed.
    """

    def purpose_of(self, topic: Topic) -> str:
        """Return the topic's setting `purpose`: general use, or storing a queue or a stream.

        Below the cluster version that stores that setting, it is inferred from the name and settings.
        """
        is_purpose_stored = self.cluster_version >= VERSION_WITH_TOPIC_PURPOSES
        return (
            topic.config.purpose if is_purpose_stored else infer_purpose(topic.name, topic.config)
        )

    @property
    def newest_supported_version(self) -> int:
        """The newest cluster version that all registered nodes support."""
        return min((node.supported_version for node in self.nodes.values()), default=FIRST_VERSION)

    def dead_nodes(self, live_nodes: Collection[NodeId]) -> tuple[NodeId, ...]:
        """Return the registered nodes that are not in `live_nodes`, in ascending order."""
        return tuple(node_id for node_id in sorted(self.nodes) if node_id not in live_nodes)

    def partitions_on_nodes(self, *node_ids: NodeId) -> list[Partition]:
        """Return the partitions with a replica on any of the nodes, even one that is being moved away."""
        return [
            partition
            for topic in self.topics.values()
            for partition in topic.partitions
            if any(
                replica.node_id in node_ids for replica in (*partition.replicas, *partition.leaving)
            )
        ]


@lru_cache(maxsize=256)
def topic_config_from_overrides(overrides: tuple[tuple[str, str], ...]) -> TopicConfig:
    """Return the `TopicConfig` for a topic's stored overrides. Equal overrides share one object."""
    return TopicConfig.from_stored(dict(overrides))


def initial_state(bootstrap_record: BootstrapRecord) -> MetadataState:
    """Return the state of a cluster whose metadata log is empty."""
    voters = bootstrap_record.membership.voters
    return MetadataState(
        bootstrap_record,
        max(replica.replica_id for replica in voters) + 1,
        controllers=tuple(sorted(replica.node_id for replica in voters)),
        cluster_version=bootstrap_record.cluster_version,
    )


def adjust_node_loads(
    old_loads: Mapping[NodeId, NodeLoad], partitions: Iterable[Partition], sign: int = 1
) -> dict[NodeId, NodeLoad]:
    """Return each node's replica and leader counts, updated for added or removed partitions.

    `sign` is 1 to add the partitions to the counts in `old_loads`, and -1 to subtract them.
    """
    replica_deltas: dict[NodeId, int] = {}
    leader_deltas: dict[NodeId, int] = {}
    for partition in partitions:
        leader = partition.preferred_leader
        leader_deltas[leader] = leader_deltas.get(leader, 0) + sign
        for replica in partition.replicas:
            replica_deltas[replica.node_id] = replica_deltas.get(replica.node_id, 0) + sign
    new_loads = dict(old_loads)
    for node_id, replica_delta in replica_deltas.items():
        load = new_loads.get(node_id, NodeLoad(0, 0))
        new_loads[node_id] = NodeLoad(
            load.replicas + replica_delta, load.leaders + leader_deltas.get(node_id, 0)
        )
        if new_loads[node_id].replicas == 0:
            del new_loads[node_id]
    return new_loads
