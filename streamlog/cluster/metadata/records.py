"""Defines the metadata's commands (requested changes) and records (decided changes).

A command carries everything that the pure `decide` cannot find out by itself: times, random
numbers, the nodes that appear dead, and the metadata's current voters. `request_id` is random and
not 0. It identifies a command that is sent again after a lost response, which is then answered
without being executed twice.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from replication.types import DirectoryId, GroupId, NodeId, Replica, ReplicaId
from streamlog.cluster.metadata.state import NodeCondition
from streamlog.model.access.entries import AccessEntry, User
from streamlog.model.cluster_version import FIRST_VERSION


@dataclass(frozen=True, slots=True)
class RegisterNode:
    """Command to register a node. `cluster_id` is 0 if the node knows no cluster yet."""

    cluster_id: int
    node_id: NodeId
    address: str
    rack: str
    directory_id: DirectoryId
    boot_id: int
    registered_at_ms: int
    lost_metadata_replica: ReplicaId = ReplicaId(0)
    """The id of the node's metadata replica if that may have forgotten its votes and needs a new id."""
    supported_version: int = FIRST_VERSION
    """The newest cluster version that the node's release supports."""
    listeners: tuple[tuple[str, str], ...] = ()
    """Name and advertised address of each listener for clients besides the first one."""
    host: str = ""


@dataclass(frozen=True, slots=True)
class CreateTopic:
    """Command to create a topic."""

    name: str
    partition_count: int
    replication_factor: int
    overrides: Mapping[str, str] = field(default_factory=dict)
    request_id: int = 0
    validate_only: bool = False
    avoided_nodes: tuple[NodeId, ...] = ()
    """Nodes that get replicas only if there are too few others."""
    assignments: tuple[Assignment, ...] = ()
    """The nodes for all partitions, in order. If this is empty, they are placed automatically."""
    user: str = ""
    """The user who creates the topic, or empty without a login.

    The topic counts against this user's share of the cluster's limits on topics and partitions.
    """


@dataclass(frozen=True, slots=True)
class AlterTopic:
    """Command to change a topic's settings."""

    name: str
    overrides: Mapping[str, str]
    unset: tuple[str, ...] = ()
    validate_only: bool = False
    request_id: int = 0
    only_raise: bool = False
    """Whether to apply only the overrides that increase a setting's current value, and ignore the rest."""


@dataclass(frozen=True, slots=True)
class AddPartitions:
    """Command to grow a topic to `partition_count` partitions in total."""

    name: str
    partition_count: int
    validate_only: bool = False
    avoided_nodes: tuple[NodeId, ...] = ()
    request_id: int = 0
    assignments: tuple[Assignment, ...] = ()
    user: str = ""
    """The user whose share of the cluster's limits the partitions count against, or empty."""


@dataclass(frozen=True, slots=True)
class DeleteTopic:
    """Command to delete a topic."""

    name: str
    request_id: int = 0
    topic_id: int = 0
    """The id that the topic must have, or 0 for any."""


@dataclass(frozen=True, slots=True)
class AllocateProducerIds:
    """Command to allocate a block of producer ids to a node."""

    node_id: NodeId
    count: int


@dataclass(frozen=True, slots=True)
class SetNodeCondition:
    """Command to make a node active, put it in maintenance, or drain it."""

    node_id: NodeId
    condition: NodeCondition
    replacement: NodeId = NodeId(0)
    force: bool = False
    """Proceed even if partitions may be without a majority for some time."""
    validate_only: bool = False
    """Whether to check the change without making it. For maintenance, the check runs even if the
    node is already in maintenance.
    """
    dead_nodes: tuple[NodeId, ...] = ()
    request_id: int = 0
    voters: tuple[NodeId, ...] = ()
    """The metadata's voters in the newest configuration. Empty if they are unknown."""
    old_voters: tuple[NodeId, ...] = ()
    """In a joint configuration, the previous voters, whose majority is needed too."""
    lost_voters: tuple[NodeId, ...] = ()
    """Voters, new or old, whose lost replica is being replaced. They are alive but cannot vote."""
    whole_host: bool = False
    """Whether the command applies to all nodes on the node's host."""


@dataclass(frozen=True, slots=True)
class RemoveNode:
    """Command to remove a node permanently."""

    node_id: NodeId
    validate_only: bool = False
    request_id: int = 0
    voters: tuple[NodeId, ...] = ()
    """The metadata's voters in any configuration in force. Empty if they are unknown."""


@dataclass(frozen=True, slots=True)
class SetControllers:
    """Command to choose the controllers, which are the voters of the metadata's Raft group."""

    node_ids: tuple[NodeId, ...]
    validate_only: bool = False
    dead_nodes: tuple[NodeId, ...] = ()
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class RaiseClusterVersion:
    """Command to raise the cluster version after an upgrade, which enables the new release's features."""

    version: int = 0
    """The new cluster version, or 0 for the newest that all nodes support."""
    validate_only: bool = False
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class Assignment:
    """The desired nodes of a partition, with the preferred leader first."""

    topic: str
    partition: int
    node_ids: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class ReassignPartitions:
    """Command to change the desired placement of partitions."""

    assignments: tuple[Assignment, ...]
    force: bool = False
    """Proceed even if no majority appears to be alive, as after a forced recovery."""
    validate_only: bool = False
    dead_nodes: tuple[NodeId, ...] = ()
    request_id: int = 0
    order_only: bool = False
    """Change only the order of the nodes. Partitions that are moving, or that are on other nodes
    than the named ones, are skipped.
    """


@dataclass(frozen=True, slots=True)
class SetReplicationFactor:
    """Command to give every partition of a topic `replication_factor` replicas."""

    topic: str
    replication_factor: int
    validate_only: bool = False
    dead_nodes: tuple[NodeId, ...] = ()
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class RenewReplica:
    """Command to replace a replica that a node has lost with a new one on the same node."""

    topic_id: int
    partition: int
    replica_id: ReplicaId


@dataclass(frozen=True, slots=True)
class SettledGroup:
    """A partition leader's report of its committed Raft voters, which shows that a move has finished."""

    topic_id: int
    partition: int
    version: int
    replica_ids: tuple[ReplicaId, ...]
    """The replica ids of the voters, in ascending order."""


@dataclass(frozen=True, slots=True)
class SettlePartitions:
    """Command with which a leader reports that the moves of its partitions are complete."""

    groups: tuple[SettledGroup, ...]


@dataclass(frozen=True, slots=True)
class AlterAccess:
    """Command to change users, API keys, roles, ACLs or quotas."""

    put: tuple[AccessEntry, ...] = ()
    remove: tuple[AccessEntry, ...] = ()
    replace_users: bool = False
    validate_only: bool = False
    only_first: bool = False
    """Whether to do nothing if the cluster's users, ACLs or quotas have ever been changed before.

    This is used to create the first administrator only once.
    """
    caller: str = ""
    """The user who requests the change, which is refused if it would take away that user's admin rights.

    If this is empty, that check is skipped.
    """
    caller_roles: tuple[str, ...] = ()
    decoy_key: bytes = field(default=b"", repr=False)
    """Random bytes that become `MetadataState.decoy_key` if users and ACLs were never changed before.

    Nodes derive fake password salts for unknown users from that key.
    """
    request_id: int = 0
    merge_credentials: bool = False
    """Whether a user in `put` keeps its stored credentials for the SCRAM mechanisms that it does not list.

    A listed credential with 0 iterations then deletes the stored credential of its mechanism.
    """


Command = (
    RegisterNode
    | CreateTopic
    | AlterTopic
    | AddPartitions
    | DeleteTopic
    | AllocateProducerIds
    | SetNodeCondition
    | RemoveNode
    | SetControllers
    | RaiseClusterVersion
    | ReassignPartitions
    | SetReplicationFactor
    | RenewReplica
    | SettlePartitions
    | AlterAccess
)


@dataclass(frozen=True, slots=True)
class Placed:
    """The Raft group id and the replicas chosen for a new partition, with the preferred leader first."""

    group_id: GroupId
    replicas: tuple[Replica, ...]


Overrides = tuple[tuple[str, str], ...]
"""A topic's overridden settings, as pairs of key and value that are sorted by key."""


@dataclass(frozen=True, slots=True)
class NodeRegistered:
    """A node registered for the first time, or with changed details."""

    node_id: NodeId
    address: str
    rack: str
    directory_id: DirectoryId
    boot_id: int
    registered_at_ms: int
    metadata_replica_id: ReplicaId
    supported_version: int = FIRST_VERSION
    listeners: tuple[tuple[str, str], ...] = ()
    host: str = ""


@dataclass(frozen=True, slots=True)
class TopicCreated:
    """A topic was created."""

    topic_id: int
    name: str
    partitions: tuple[Placed, ...]
    overrides: Overrides
    request_id: int
    user: str = ""
    """The user whose share of the cluster's limits the topic counts against. Empty without a login."""
    slot_bits: int = 0
    """How many low bits of a log position count control entries (see `GroupCreation`).

    It applies to all partitions, and is 0 if control entries take offsets.
    """


@dataclass(frozen=True, slots=True)
class TopicConfigured:
    """A topic's overridden settings were replaced with `overrides`."""

    topic_id: int
    overrides: Overrides
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class PartitionsAdded:
    """Partitions were added to a topic."""

    topic_id: int
    partitions: tuple[Placed, ...]
    request_id: int = 0
    user: str = ""
    """The user whose share of the cluster's limits the partitions count against, or empty."""


@dataclass(frozen=True, slots=True)
class TopicDeleted:
    """A topic was deleted with its data."""

    topic_id: int
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class ProducerIdsAllocated:
    """A block of producer ids was allocated to a node. All ids below `next_producer_id` are now taken."""

    node_id: NodeId
    next_producer_id: int


@dataclass(frozen=True, slots=True)
class NodeConditionSet:
    """An operator made a node active, put it in maintenance, or began to drain it."""

    node_id: NodeId
    condition: NodeCondition
    replacement: NodeId = NodeId(0)
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class NodeRemoved:
    """A node was removed permanently."""

    node_id: NodeId
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class ControllersSet:
    """These nodes, in ascending order, were chosen as the controllers, the metadata's Raft voters."""

    node_ids: tuple[NodeId, ...]
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class ClusterVersionRaised:
    """The cluster version was raised, so all nodes may use its features."""

    version: int
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class Reassignment:
    """The desired replicas of a partition, with the preferred leader first."""

    topic_id: int
    partition: int
    replicas: tuple[Replica, ...]


@dataclass(frozen=True, slots=True)
class PartitionsReassigned:
    """Partitions were assigned to new replicas. Their leaders have yet to carry out the moves."""

    reassignments: tuple[Reassignment, ...]
    request_id: int = 0


@dataclass(frozen=True, slots=True)
class PartitionsSettled:
    """The moves of these partitions have finished: their Raft voters are now the assigned replicas."""

    partitions: tuple[tuple[int, int], ...]
    """Pairs of a topic id and a partition number."""


@dataclass(frozen=True, slots=True)
class AccessChanged:
    """Access entries (users, API keys, roles, ACLs or quotas) were removed, and then others added."""

    added: tuple[AccessEntry, ...] = ()
    removed: tuple[AccessEntry, ...] = ()
    decoy_key: bytes = field(default=b"", repr=False)
    request_id: int = 0


Record = (
    NodeRegistered
    | TopicCreated
    | TopicConfigured
    | PartitionsAdded
    | TopicDeleted
    | ProducerIdsAllocated
    | NodeConditionSet
    | NodeRemoved
    | ControllersSet
    | ClusterVersionRaised
    | PartitionsReassigned
    | PartitionsSettled
    | AccessChanged
)


def topics_changed_by(record: Record) -> list[int]:
    """Return the ids of the topics that a record creates, changes or deletes."""
    match record:
        case TopicCreated() | TopicConfigured() | PartitionsAdded() | TopicDeleted():
            return [record.topic_id]
        case PartitionsReassigned():
            return [reassignment.topic_id for reassignment in record.reassignments]
        case PartitionsSettled():
            return [topic_id for topic_id, _ in record.partitions]
        case _:
            return []


def users_deleted_by(record: Record) -> list[str]:
    """Return the users that a record removes without replacing them."""
    if not isinstance(record, AccessChanged):
        return []
    added_user_names = {entry.name for entry in record.added if isinstance(entry, User)}
    return [
        entry.name
        for entry in record.removed
        if isinstance(entry, User) and entry.name not in added_user_names
    ]
