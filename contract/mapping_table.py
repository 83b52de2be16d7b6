"""Pairs each dataclass with its protobuf message. `contract.mapping` works from this table."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, get_args

from consumer_groups import records as groups
from consumer_groups.commands import OffsetToCommit
from consumer_groups.coordinator import columns
from consumer_groups.coordinator.queries import GroupListing, MemberDescription
from consumer_groups.coordinator.state import Group, Rebalance
from consumer_groups.types import Commit, Epoch, PartitionNumber, TopicId, TopicPartition
from replication.raft.messages import Message
from replication.transport import messages as peers
from replication.types import (
    GroupCreation,
    HardState,
    LogPosition,
    Membership,
    Replica,
    interned_replica,
    sorted_membership,
)
from streamlog.cluster.metadata import records as metadata
from streamlog.cluster.metadata import stored_access, stored_topics
from streamlog.cluster.metadata.state import BootstrapRecord, MetadataState, Node, Partition, Topic
from streamlog.groups.findings import Finding
from streamlog.model.access.entries import AccessDecision, AccessEntry
from streamlog.model.cluster_version import FIRST_VERSION
from streamlog.storage.segments.segment_file import SegmentCheckpoint
from streamlog.transactions import state as transactions


@dataclass(frozen=True)
class Mapped:
    """An entry pairs a type with its message. Types that are only parts of others need none."""

    value: Any
    """The type is a dataclass, a NamedTuple, or a union of them whose message has a oneof."""
    message: str = ""
    """The name of the message. If it is empty, the message has the name of the type."""
    without: str = ""
    """These fields exist in only the type or only the message."""
    inside: str = ""
    """This field of the message has the rest of the fields."""
    make: Callable[..., Any] | None = None
    """This function builds the value from the fields that were read. The default is the class."""
    read: Callable[..., Any] | None = None
    """This function reads the message, in place of a generated one."""


MAPPED: Final = {
    "replication/v1/membership.proto": (
        Mapped(Replica, make=interned_replica),
        Mapped(Membership, make=sorted_membership),
        Mapped(GroupCreation),
    ),
    "replication/v1/peer_service.proto": (
        *(Mapped(of, without="group_id entries") for of in get_args(Message)),
        Mapped(peers.Heartbeat),
        Mapped(peers.HeartbeatAnswer, "HeartbeatResponse"),
        Mapped(peers.Announcement, "LeaderAnnouncement"),
        Mapped(peers.InstallBegin),
        Mapped(peers.InstallChunk),
        Mapped(peers.InstallProgress),
    ),
    "streamlog/cluster/v1/metadata.proto": (
        Mapped(metadata.Command, "MetadataCommand"),
        Mapped(metadata.Record, "MetadataRecord"),
        Mapped(
            metadata.RegisterNode,
            without="metadata_replica_id condition replacement_node_id controller",
            inside="node",
        ),
        Mapped(
            metadata.NodeRegistered,
            without="condition replacement_node_id controller",
            inside="node",
        ),
        Mapped(
            metadata.Placed,
            "PartitionPlacement",
            "created_offset placed_offsets leaving moving next_replica_id version never_settled",
        ),
        Mapped(
            Partition,
            "PartitionPlacement",
            "topic_id number created_offset",
            read=stored_topics.partition_from_proto,
        ),
        Mapped(Topic, "TopicSnapshot", "config", read=stored_topics.topic_from_proto),
        Mapped(Node, "NodeRegistration"),
        Mapped(BootstrapRecord, "Founding"),
        Mapped(
            MetadataState,
            "MetadataSnapshot",
            "format_version topics_by_name partition_count loads moving",
        ),
    ),
    "consumer_groups/v1/coordinator.proto": (
        Mapped(groups.Record, "CoordinatorRecord"),
        Mapped(Rebalance, "EpochBumped"),
        Mapped(Group, "GroupSnapshot", "instances wanted_by owners commit_count"),
    ),
    "streamlog/transactions/v1/transactions.proto": (
        Mapped(transactions.Record, "TransactionRecord"),
        Mapped(transactions.Entry),
    ),
    "streamlog/storage/v1/storage.proto": (
        Mapped(LogPosition, "Position"),
        Mapped(SegmentCheckpoint, "SegmentEnd"),
        Mapped(HardState),
    ),
    "streamlog/v1/access_service.proto": (
        Mapped(AccessEntry, "AccessEntry"),
        Mapped(AccessDecision),
    ),
    "streamlog/v1/group_service.proto": (
        Mapped(GroupListing, "GroupSummary"),
        Mapped(MemberDescription, without="assignor connected silent_ms idle_ms held"),
        Mapped(Finding, "GroupFinding"),
        Mapped(TopicPartition, "GroupPartition"),
    ),
}

NAMES: Final = {
    "avoided_nodes": "avoided_node_ids",
    "commits": "positions offset_count",
    "controllers": "controller_node_ids",
    "dead_nodes": "dead_node_ids",
    "end": "end_offset",
    "epoch": "member_epoch group_epoch",
    "leader": "leader_replica_id leader_node_id",
    "lost_metadata_replica": "lost_metadata_replica_id",
    "lost_voters": "lost_voter_node_ids",
    "members": "member_count",
    "name": "group",
    "offsets": "positions",
    "old_voters": "old_voter_node_ids",
    "overrides": "set",
    "recent_requests": "recent_request_ids",
    "removed_nodes": "removed_node_ids",
    "replacement": "replacement_node_id",
    "sender": "from_replica_id",
    "start.end": "log_start",
    "start.term": "log_start_term",
    "to": "to_replica_id",
    "voters": "voter_node_ids",
}
"""These fields have another name in some messages."""

FLAGS: Final = {"groups": "full"}
"""This maps each repeated field that may be None to the flag that says whether it is set."""

ZEROS: Final = {"cluster_version": FIRST_VERSION, "supported_version": FIRST_VERSION}
"""Messages hold 0 for these values, as they did before the fields existed."""

BY_HAND: Final[Mapping[str, Mapping[Any, tuple[Callable[..., Any], Callable[..., Any]]]]] = {
    "consumer_groups/v1/coordinator.proto": {
        tuple[TopicPartition, ...]: (columns.partitions_to_proto, columns.partitions_from_proto),
        Mapping[TopicPartition, Epoch]: (
            columns.partition_grants_to_proto,
            columns.partition_grants_from_proto,
        ),
        tuple[OffsetToCommit, ...]: (columns.offsets_to_proto, columns.offsets_from_proto),
        Mapping[TopicId, Mapping[PartitionNumber, Commit]]: (
            columns.commits_to_proto,
            columns.commits_from_proto,
        ),
    },
    "streamlog/cluster/v1/metadata.proto": {
        tuple[AccessEntry, ...]: (stored_access.entries_to_proto, stored_access.entries_from_proto),
        Mapping[str, AccessEntry]: (stored_access.by_key_to_proto, stored_access.by_key_from_proto),
    },
}
"""These collections are stored as columns in the messages of a file, or belong to unions."""
