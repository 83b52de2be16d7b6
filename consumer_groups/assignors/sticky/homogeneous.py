"""Sticky assignment for the usual case in which all members subscribe to the same topics.

The result is optimal:

- The members' partition counts differ by at most 1.
- Among all such assignments, the fewest partitions change their member. With P partitions and M
  members, P mod M members get a quota of ceil(P/M), and the others floor(P/M). A member releases
  only what exceeds its quota. The larger quotas go to the members that have the most partitions,
  which saves a move whenever one can be saved.
- Nothing moves if nothing has changed.

Unassigned partitions are sorted by topic and dealt round-robin, so that each topic is spread over
the members. A member releases partitions from the topic of which it has the most.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from operator import itemgetter

from consumer_groups.assignors.assignor import Assignment
from consumer_groups.types import MemberId, PartitionNumber, TopicId, TopicPartition


def assign_homogeneous(
    members: Sequence[MemberId],
    partition_counts: Mapping[TopicId, int],
    previous_assignment: Mapping[MemberId, Sequence[TopicPartition]],
) -> Assignment:
    """Assign partitions to members that all subscribe to the same topics, evenly and with few moves.

    `partition_counts` has the number of partitions of each topic.
    """
    partitions_by_member, assigned_partitions = _valid_previous_partitions(
        members, partition_counts, previous_assignment
    )
    base_quota, remainder = divmod(sum(partition_counts.values()), len(members))
    largest_members_first = sorted(
        members, key=lambda member_id: -len(partitions_by_member[member_id])
    )
    shortfalls: list[tuple[int, MemberId]] = []
    for rank, member_id in enumerate(largest_members_first):
        member_quota = base_quota + (rank < remainder)
        surplus_count = len(partitions_by_member[member_id]) - member_quota
        if surplus_count > 0:
            assigned_partitions.difference_update(
                _release_surplus_partitions(partitions_by_member[member_id], surplus_count)
            )
        elif surplus_count < 0:
            shortfalls.append((surplus_count, member_id))
    gaining_members = dict.fromkeys(member_id for _, member_id in shortfalls)
    _distribute_unassigned_partitions(
        partitions_by_member, shortfalls, partition_counts, assigned_partitions
    )
    assignment: Assignment = {}
    for member_id in members:
        member_partitions = partitions_by_member[member_id]
        if member_id in gaining_members:
            member_partitions.sort()
        assignment[member_id] = tuple(member_partitions)
    return assignment


def _valid_previous_partitions(
    members: Sequence[MemberId],
    partition_counts: Mapping[TopicId, int],
    previous_assignment: Mapping[MemberId, Sequence[TopicPartition]],
) -> tuple[dict[MemberId, list[TopicPartition]], set[TopicPartition]]:
    """Return each member's previous partitions that still exist, sorted, and the set of them all.

    A partition that was assigned twice stays with the first member.
    """
    partitions_by_member: dict[MemberId, list[TopicPartition]] = {}
    assigned_partitions: set[TopicPartition] = set()
    for member_id in members:
        previous_partitions = sorted(previous_assignment.get(member_id, ()))
        member_partitions = [
            partition
            for partition in previous_partitions
            if partition[1] < partition_counts.get(partition[0], 0)
        ]
        if not assigned_partitions.isdisjoint(member_partitions):
            member_partitions = [
                partition for partition in member_partitions if partition not in assigned_partitions
            ]
        assigned_partitions.update(member_partitions)
        partitions_by_member[member_id] = member_partitions
    return partitions_by_member, assigned_partitions


def _release_surplus_partitions(
    member_partitions: list[TopicPartition], surplus_count: int
) -> list[TopicPartition]:
    """Remove `surplus_count` partitions from a member's list `member_partitions`, and return them.

    Each is taken from the topic of which the member has the most partitions left.
    """
    partitions_by_topic: dict[TopicId, list[TopicPartition]] = {}
    for partition in member_partitions:
        partitions_by_topic.setdefault(partition.topic_id, []).append(partition)
    topic_size_heap = [
        (-len(partitions), topic_id) for topic_id, partitions in partitions_by_topic.items()
    ]
    heapq.heapify(topic_size_heap)
    released_partitions: list[TopicPartition] = []
    for _ in range(surplus_count):
        negative_size, topic_id = topic_size_heap[0]
        released_partitions.append(partitions_by_topic[topic_id].pop())
        heapq.heapreplace(topic_size_heap, (negative_size + 1, topic_id))
    member_partitions[:] = [
        partition
        for topic_id in sorted(partitions_by_topic)
        for partition in partitions_by_topic[topic_id]
    ]
    return released_partitions


def _distribute_unassigned_partitions(
    partitions_by_member: dict[MemberId, list[TopicPartition]],
    shortfalls: list[tuple[int, MemberId]],
    partition_counts: Mapping[TopicId, int],
    assigned_partitions: set[TopicPartition],
) -> None:
    """Give the unassigned partitions in turn to the members that are below their quota.

    The members that lack the most partitions come first. `shortfalls` has a pair for each member: the
    negated number of partitions that it lacks, and its id.
    """
    shortfalls.sort(key=lambda entry: entry[0])
    members_below_quota = deque(
        (member_id, -negative_shortfall) for negative_shortfall, member_id in shortfalls
    )
    assigned_counts = Counter(map(itemgetter(0), assigned_partitions))
    for topic_id in sorted(partition_counts):
        if assigned_counts[topic_id] == partition_counts[topic_id]:
            continue
        for partition_number in range(partition_counts[topic_id]):
            if (topic_id, partition_number) in assigned_partitions:
                continue
            member_id, missing_count = members_below_quota.popleft()
            partitions_by_member[member_id].append(
                TopicPartition(topic_id, PartitionNumber(partition_number))
            )
            if missing_count > 1:
                members_below_quota.append((member_id, missing_count - 1))
