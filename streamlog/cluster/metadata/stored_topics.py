"""Reads stored topics, and fills in the partition fields that earlier releases did not write."""

from __future__ import annotations

from replication.types import GroupId, Position
from replication.v1.membership_mapping import replica_from_proto
from streamlog.cluster.metadata.state import (
    CreatedPartitions,
    Partition,
    Topic,
    topic_config_from_overrides,
)
from streamlog.cluster.v1 import metadata_pb2 as pb


def topic_from_proto(message: pb.TopicSnapshot) -> Topic:
    """Convert a protobuf message to a `Topic`. Its `config` omits settings unknown to this release."""
    overrides = tuple((override.key, override.value) for override in message.overrides)
    return Topic(
        message.topic_id,
        message.name,
        tuple(
            partition_from_proto(message.topic_id, number, partition)
            for number, partition in enumerate(message.partitions)
        ),
        topic_config_from_overrides(overrides),
        overrides,
        message.routing_epoch,
        message.request_id,
        message.creator,
        tuple(
            CreatedPartitions(creator_count.user, creator_count.partition_count)
            for creator_count in message.created_partitions
        ),
        message.slot_bits,
    )


def partition_from_proto(
    topic_id: int, partition_number: int, message: pb.PartitionPlacement
) -> Partition:
    """Convert a message to the partition with this topic id and number."""
    replicas = tuple(map(replica_from_proto, message.replicas))
    return Partition(
        topic_id,
        partition_number,
        GroupId(message.group_id),
        replicas,
        # Earlier versions wrote one offset for all.
        tuple(map(Position, message.placed_offsets or [message.created_offset] * len(replicas))),
        message.next_replica_id or max(replica.replica_id for replica in replicas) + 1,
        message.version,
        message.moving,
        tuple(map(replica_from_proto, message.leaving)),
        message.never_settled or message.version == 0,
    )
