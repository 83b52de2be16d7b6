"""Serializes a coordinator's records and snapshots (proto/consumer_groups/v1/coordinator.proto).

Invariant: equal values give equal bytes, because the format has no protobuf maps and stores
partitions in sorted columns. Decoding an encoded state gives an equal state.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from google.protobuf.message import DecodeError

from consumer_groups.coordinator.state import (
    CoordinatorState,
    Group,
    GroupsByName,
    UsageOfGroupCreator,
)
from consumer_groups.records import Record
from consumer_groups.types import Epoch
from consumer_groups.v1 import coordinator_pb2 as pb
from consumer_groups.v1.coordinator_mapping import (
    group_from_proto,
    group_to_proto,
    record_from_proto,
    record_to_proto,
)

SNAPSHOT_FORMAT_VERSION: Final = 1


class UnreadableGroupState(ValueError):
    """Committed bytes cannot be decoded, because a newer version wrote them or because of a bug."""


def encode_record(record: Record) -> bytes:
    """Serialize a record for the log."""
    return record_to_proto(record).SerializeToString(deterministic=True)


def decode_record(data: bytes) -> Record:
    """Parse a record from the log. Raises UnreadableGroupState."""
    try:
        record = record_from_proto(pb.CoordinatorRecord.FromString(data))
        if record is None:
            raise ValueError("it is of a kind that this version does not know")
    except DecodeError as error:
        raise UnreadableGroupState("a group record is not a CoordinatorRecord message") from error
    except ValueError as error:
        raise UnreadableGroupState(
            f"a group record is not understood ({error}); was the node downgraded?"
        ) from error
    return record


def encode_snapshot(state: CoordinatorState) -> bytes:
    """Serialize the state of all groups."""
    snapshot_proto = pb.CoordinatorSnapshot(
        format_version=SNAPSHOT_FORMAT_VERSION, epoch_floor=state.epoch_floor
    )
    for _, group in sorted(state.groups.items()):
        group_to_proto(group, snapshot_proto.groups.add())
    return snapshot_proto.SerializeToString(deterministic=True)


def decode_snapshot(data: bytes) -> CoordinatorState:
    """Rebuild the state from a snapshot. Raises UnreadableGroupState."""
    try:
        snapshot_proto = pb.CoordinatorSnapshot.FromString(data)
    except DecodeError as error:
        raise UnreadableGroupState("a snapshot is not a CoordinatorSnapshot message") from error
    if snapshot_proto.format_version != SNAPSHOT_FORMAT_VERSION:
        raise UnreadableGroupState(
            f"a snapshot of groups has format version {snapshot_proto.format_version}, this version"
            f" reads {SNAPSHOT_FORMAT_VERSION}; was the node downgraded?"
        )
    try:
        groups = [_with_derived_fields(group_from_proto(group)) for group in snapshot_proto.groups]
    except ValueError as error:
        raise UnreadableGroupState(f"a snapshot of groups is not understood: {error}") from error
    usage_by_creator: dict[str, UsageOfGroupCreator] = {}
    for group in groups:
        group_count, commit_count, classic_bytes = usage_by_creator.get(
            group.creator, UsageOfGroupCreator()
        )
        usage_by_creator[group.creator] = UsageOfGroupCreator(
            group_count + 1, commit_count + group.commit_count, classic_bytes + group.classic_bytes
        )
    return CoordinatorState(
        GroupsByName.of(groups),
        Epoch(snapshot_proto.epoch_floor),
        sum(usage.commit_count for usage in usage_by_creator.values()),
        sum(usage.classic_bytes for usage in usage_by_creator.values()),
        usage_by_creator,
    )


def _with_derived_fields(group: Group) -> Group:
    """Return a decoded group with its indexes and counts rebuilt, which a snapshot does not store."""
    members = group.members
    return replace(
        group,
        instances={
            member.info.instance_id: member_id
            for member_id, member in members.items()
            if member.info.instance_id
        },
        wanted_by={
            partition: member_id
            for member_id, member in members.items()
            for partition in member.target
        },
        owners={
            partition: member_id
            for member_id, member in members.items()
            for partition in (*member.owned, *member.revoking)
        },
        commit_count=sum(len(commits) for commits in group.commits.values()),
    )
