"""Serializes the records and snapshots of the metadata.

Invariant: equal values produce equal bytes, because everything is sorted and no protobuf maps are
used.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from google.protobuf.message import DecodeError

from streamlog.cluster.metadata.records import ClusterVersionRaised, Record
from streamlog.cluster.metadata.state import MetadataState, adjust_node_loads, initial_state
from streamlog.cluster.v1 import metadata_pb2 as pb
from streamlog.cluster.v1.metadata_mapping import (
    metadata_state_from_proto,
    metadata_state_to_proto,
    record_from_proto,
    record_to_proto,
)
from streamlog.model.cluster_version import NEWEST_VERSION

SNAPSHOT_FORMAT_VERSION: Final = 1


class UnreadableMetadata(ValueError):
    """Committed metadata cannot be read, because a newer release wrote it or because of a bug."""


def encode_record(record: Record) -> bytes:
    """Serialize a record for the log."""
    return record_to_proto(record).SerializeToString()


def decode_record(record_bytes: bytes) -> Record:
    """Parse a record from the log. Raises UnreadableMetadata."""
    try:
        record = record_from_proto(pb.MetadataRecord.FromString(record_bytes))
    except DecodeError as error:
        raise UnreadableMetadata("a metadata record is not a valid MetadataRecord") from error
    if record is None:
        raise UnreadableMetadata(
            "a metadata record is of a kind that this version does not know; was the node"
            " downgraded?"
        )
    if isinstance(record, ClusterVersionRaised):
        _check_version_known(record.version)
    return record


def encode_snapshot(state: MetadataState) -> bytes:
    """Serialize the complete cluster metadata as a Raft snapshot."""
    message = pb.MetadataSnapshot(format_version=SNAPSHOT_FORMAT_VERSION)
    return metadata_state_to_proto(state, message).SerializeToString(deterministic=True)


def decode_snapshot(snapshot_bytes: bytes) -> MetadataState:
    """Parse a snapshot of the cluster metadata, and rebuild its indexes. Raises UnreadableMetadata."""
    try:
        message = pb.MetadataSnapshot.FromString(snapshot_bytes)
    except DecodeError as error:
        raise UnreadableMetadata("the metadata snapshot is not a valid MetadataSnapshot") from error
    if message.format_version != SNAPSHOT_FORMAT_VERSION:
        raise UnreadableMetadata(
            f"the metadata snapshot has format version {message.format_version}, this version"
            f" reads {SNAPSHOT_FORMAT_VERSION}"
        )
    _check_version_known(message.cluster_version)
    state = metadata_state_from_proto(message)
    # Earlier releases wrote no list of controllers, no controller flags and no next replica id.
    bootstrap_state = initial_state(state.bootstrap_record)
    controllers = state.controllers or bootstrap_state.controllers
    partitions = [partition for topic in state.topics.values() for partition in topic.partitions]
    return replace(
        state,
        next_metadata_replica_id=max(
            state.next_metadata_replica_id, bootstrap_state.next_metadata_replica_id
        ),
        nodes={
            node_id: replace(node, controller=node_id in controllers)
            for node_id, node in state.nodes.items()
        },
        topics_by_name={topic.name: topic for topic in state.topics.values()},
        partition_count=len(partitions),
        loads=adjust_node_loads({}, partitions),
        controllers=controllers,
        moving={partition.group_id: partition for partition in partitions if partition.moving},
    )


def _check_version_known(cluster_version: int) -> None:
    if cluster_version > NEWEST_VERSION:
        raise UnreadableMetadata(
            f"the cluster has version {cluster_version}, and this release knows {NEWEST_VERSION}: start the"
            " release that the other nodes run"
        )
