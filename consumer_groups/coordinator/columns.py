"""Encodes partitions and their data as columns: one protobuf message per topic, with packed numbers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby

from consumer_groups.commands import OffsetToCommit
from consumer_groups.types import (
    Commit,
    CommittedOffset,
    Epoch,
    PartitionNumber,
    TopicId,
    TopicPartition,
)
from consumer_groups.v1 import coordinator_pb2 as pb


def partitions_to_proto(partitions: Iterable[TopicPartition]) -> Iterator[pb.TopicPartitions]:
    """Encode partitions, which may be given in any order."""
    for topic_id, topic_partitions in groupby(
        sorted(partitions), key=lambda partition: partition[0]
    ):
        yield pb.TopicPartitions(
            topic_id=topic_id,
            partitions=[partition_number for _, partition_number in topic_partitions],
        )


def partitions_from_proto(messages: Iterable[pb.TopicPartitions]) -> tuple[TopicPartition, ...]:
    """Decode partitions, in ascending order."""
    return tuple(
        TopicPartition(TopicId(message.topic_id), PartitionNumber(number))
        for message in messages
        for number in message.partitions
    )


def partition_grants_to_proto(
    epochs_by_partition: Mapping[TopicPartition, Epoch],
) -> Iterator[pb.GrantedPartitions]:
    """Encode a member's partitions, each with the epoch at which the member got it.

    There is one protobuf message per topic and epoch.
    """
    partitions_by_topic_and_epoch: dict[tuple[TopicId, Epoch], list[PartitionNumber]] = {}
    for partition, epoch in sorted(epochs_by_partition.items()):
        partitions_by_topic_and_epoch.setdefault((partition.topic_id, epoch), []).append(
            partition.partition
        )
    for (topic_id, epoch), partition_numbers in sorted(partitions_by_topic_and_epoch.items()):
        yield pb.GrantedPartitions(topic_id=topic_id, epoch=epoch, partitions=partition_numbers)


def partition_grants_from_proto(
    messages: Iterable[pb.GrantedPartitions],
) -> dict[TopicPartition, Epoch]:
    """Decode a member's partitions, each with the epoch at which the member got it."""
    return {
        TopicPartition(TopicId(message.topic_id), PartitionNumber(number)): Epoch(message.epoch)
        for message in messages
        for number in message.partitions
    }


def offsets_to_proto(offsets: Iterable[OffsetToCommit]) -> Iterator[pb.TopicPositions]:
    """Encode the offsets of one commit as protobuf messages. They must be sorted by partition."""
    for topic_id, topic_offsets in groupby(offsets, key=lambda offset: offset[0][0]):
        partitions, offset_values, terms, metadata = zip(*topic_offsets, strict=True)
        yield pb.TopicPositions(
            topic_id=topic_id,
            partitions=[partition_number for _, partition_number in partitions],
            offsets=offset_values,
            leader_terms=terms if any(terms) else (),
            metadata=metadata if any(metadata) else (),
        )


def offsets_from_proto(messages: Iterable[pb.TopicPositions]) -> tuple[OffsetToCommit, ...]:
    """Decode the offsets of one commit. Raises ValueError if a message's lists differ in length."""
    return tuple(
        OffsetToCommit(
            TopicPartition(TopicId(message.topic_id), PartitionNumber(number)),
            CommittedOffset(offset),
            term,
            metadata,
        )
        for message in messages
        for number, offset, term, metadata in zip(
            message.partitions,
            message.offsets,
            message.leader_terms or [0] * len(message.partitions),
            message.metadata or [""] * len(message.partitions),
            strict=True,
        )
    )


def commits_to_proto(
    commits: Mapping[TopicId, Mapping[PartitionNumber, Commit]],
) -> Iterator[pb.TopicPositions]:
    """Encode all committed offsets of a group for a snapshot.

    There may be very many, so this avoids running Python code per partition.
    """
    for topic_id in sorted(commits):
        commits_by_partition = commits[topic_id]
        partition_numbers = sorted(commits_by_partition)
        offsets, terms, metadata, times_ms = zip(
            *map(commits_by_partition.__getitem__, partition_numbers), strict=True
        )
        yield pb.TopicPositions(
            topic_id=topic_id,
            partitions=partition_numbers,
            offsets=offsets,
            leader_terms=terms if any(terms) else (),
            metadata=metadata if any(metadata) else (),
            committed_at_ms=times_ms,
        )


def commits_from_proto(
    messages: Iterable[pb.TopicPositions],
) -> dict[TopicId, dict[PartitionNumber, Commit]]:
    """Decode all committed offsets of a group from a snapshot.

    Raises ValueError if a message's lists differ in length.
    """
    commits: dict[TopicId, dict[PartitionNumber, Commit]] = {}
    for message in messages:
        partition_count = len(message.partitions)
        commit_field_tuples = zip(
            message.offsets,
            message.leader_terms or (0,) * partition_count,
            message.metadata or ("",) * partition_count,
            message.committed_at_ms,
            strict=True,
        )
        partition_numbers = map(PartitionNumber, message.partitions)
        commits[TopicId(message.topic_id)] = dict(
            zip(partition_numbers, map(Commit._make, commit_field_tuples), strict=True)
        )
    return commits
