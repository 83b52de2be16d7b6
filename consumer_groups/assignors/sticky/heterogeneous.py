"""Sticky assignment for members whose subscriptions differ.

A member's load is its number of partitions. The loads become as even as the subscriptions allow: no
load can be lowered without raising another to at least the same value. Equivalently, the list of
loads, sorted from the highest, is the smallest possible. This is the optimal semi-matching of a
bipartite graph. It is reached exactly when no chain of moves (member to topic to member) leads from
one load to a load that is lower by 2 or more. The algorithm applies such chains, shortest first,
until none is left. It terminates because each chain lowers the sum of squared loads.

The result is as sticky as balance allows. Each member first keeps its partitions that are still
valid. Unassigned partitions go to the least loaded subscriber. A chain first moves the partitions
that a member received most recently. The number of moves is not proven to be minimal.

All partitions of a topic have the same subscribers, so the search visits members and topics, not
partitions. One search costs at most the number of (member, topic) pairs.

Source: Harvey, Ladner, Lovász, Tamir, "Semi-matchings for bipartite graphs and load balancing".
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Mapping, Sequence

from consumer_groups.assignors.assignor import Assignment, Subscriber
from consumer_groups.types import MemberId, PartitionNumber, TopicId, TopicPartition


def assign_heterogeneous(
    subscribers: Sequence[Subscriber],
    partition_counts: Mapping[TopicId, int],
    previous_assignment: Mapping[MemberId, Sequence[TopicPartition]],
) -> Assignment:
    """Assign partitions to members whose subscriptions differ, evenly and with few moves.

    The arguments are those of `Assignor.assign`.
    """
    builder = _AssignmentBuilder(subscribers, partition_counts)
    builder.keep_previous(previous_assignment)
    builder.assign_remaining()
    builder.balance()
    return builder.result()


class _AssignmentBuilder:
    """Builds a sticky assignment for members with different subscriptions.

    Within the class, a member is identified by its index in the join order.
    """

    def __init__(
        self, subscribers: Sequence[Subscriber], partition_counts: Mapping[TopicId, int]
    ) -> None:
        self._member_ids = [subscriber.member_id for subscriber in subscribers]
        self._subscribed_topics = [dict.fromkeys(subscriber.topics) for subscriber in subscribers]
        self._subscribers_by_topic: dict[TopicId, list[int]] = {}
        for member_index, subscriber in enumerate(subscribers):
            for topic_id in subscriber.topics:
                self._subscribers_by_topic.setdefault(topic_id, []).append(member_index)
        self._partition_counts = partition_counts
        self._partitions_by_member: list[dict[TopicId, list[int]]] = [{} for _ in subscribers]
        """The partition numbers of each member by topic, with the most recently assigned last."""
        self._load_by_member = [0] * len(subscribers)
        self._kept_partitions: dict[TopicPartition, None] = {}

    def keep_previous(
        self, previous_assignment: Mapping[MemberId, Sequence[TopicPartition]]
    ) -> None:
        """Let each member keep its previous partitions that exist and are still subscribed."""
        for member_index, member_id in enumerate(self._member_ids):
            for partition in sorted(previous_assignment.get(member_id, ())):
                topic_id, partition_number = partition
                if (
                    topic_id in self._subscribed_topics[member_index]
                    and partition_number < self._partition_counts[topic_id]
                    and partition not in self._kept_partitions
                ):
                    self._kept_partitions[partition] = None
                    self._assign_partition(member_index, topic_id, partition_number)

    def assign_remaining(self) -> None:
        """Give each unassigned partition to the least loaded subscriber.

        Topics with the fewest subscribers are handled first.
        """
        for topic_id in sorted(
            self._subscribers_by_topic,
            key=lambda topic: (len(self._subscribers_by_topic[topic]), topic),
        ):
            load_heap = [
                (self._load_by_member[member_index], member_index)
                for member_index in self._subscribers_by_topic[topic_id]
            ]
            heapq.heapify(load_heap)
            for partition_number in range(self._partition_counts[topic_id]):
                if (
                    TopicPartition(topic_id, PartitionNumber(partition_number))
                    in self._kept_partitions
                ):
                    continue
                load, member = load_heap[0]
                self._assign_partition(member, topic_id, partition_number)
                heapq.heapreplace(load_heap, (load + 1, member))

    def balance(self) -> None:
        """Pass partitions from busier to idler members, until the loads cannot get more even."""
        has_moved = True
        while has_moved:
            has_moved = False
            settled_members: dict[int, None] = {}
            heaviest_first = sorted(
                range(len(self._load_by_member)),
                key=lambda member_index: (-self._load_by_member[member_index], member_index),
            )
            for member in heaviest_first:
                while member not in settled_members and self._shed_one_partition(
                    member, settled_members
                ):
                    has_moved = True

    def result(self) -> Assignment:
        """Return the partitions of each member."""
        return {
            member_id: tuple(
                TopicPartition(topic_id, PartitionNumber(partition_number))
                for topic_id in sorted(self._partitions_by_member[member_index])
                for partition_number in sorted(self._partitions_by_member[member_index][topic_id])
            )
            for member_index, member_id in enumerate(self._member_ids)
        }

    def _assign_partition(
        self, member_index: int, topic_id: TopicId, partition_number: int
    ) -> None:
        self._partitions_by_member[member_index].setdefault(topic_id, []).append(partition_number)
        self._load_by_member[member_index] += 1

    def _shed_one_partition(self, donor_index: int, settled_members: dict[int, None]) -> bool:
        """Relieve the member `donor_index` of one partition, in favour of a member with at least two fewer.

        Each member on the shortest path between the two takes one partition and passes on another. If
        there is no such path, return False. The visited members that have no more partitions than `donor_index`
        cannot have such a path either, so they are added to `settled_members`.
        """
        max_target_load = self._load_by_member[donor_index] - 2
        predecessors: dict[int, tuple[int, TopicId]] = {}
        visited_topics: dict[TopicId, None] = {}
        visited_members: dict[int, None] = {donor_index: None}
        members_to_visit = deque([donor_index])
        while members_to_visit:
            member_index = members_to_visit.popleft()
            for topic_id, partition_numbers in self._partitions_by_member[member_index].items():
                if topic_id in visited_topics or not partition_numbers:
                    continue
                visited_topics[topic_id] = None
                for subscriber_index in self._subscribers_by_topic[topic_id]:
                    if subscriber_index in visited_members:
                        continue
                    visited_members[subscriber_index] = None
                    predecessors[subscriber_index] = (member_index, topic_id)
                    if self._load_by_member[subscriber_index] <= max_target_load:
                        self._pass_partitions_along_path(
                            donor_index, subscriber_index, predecessors
                        )
                        return True
                    members_to_visit.append(subscriber_index)
        for member_index in visited_members:
            if self._load_by_member[member_index] <= self._load_by_member[donor_index]:
                settled_members[member_index] = None
        return False

    def _pass_partitions_along_path(
        self, donor_index: int, recipient_index: int, predecessors: dict[int, tuple[int, TopicId]]
    ) -> None:
        self._load_by_member[donor_index] -= 1
        self._load_by_member[recipient_index] += 1
        receiver = recipient_index
        while receiver != donor_index:
            giver, topic_id = predecessors[receiver]
            partition_number = self._partitions_by_member[giver][topic_id].pop()
            self._partitions_by_member[receiver].setdefault(topic_id, []).append(partition_number)
            receiver = giver
