"""The range assignor, which gives each subscriber a contiguous range of each topic's partitions.

Topics with equal partition counts and the same subscribers are split at the same points. Partition
n of each topic then goes to the same member, which a join of two streams requires. If a topic has
fewer partitions than subscribers, the members that joined last get none. The ranges of one topic
differ in size by at most one. The drawback is that, over many topics, the first members get more
partitions.

Members are ordered by when they joined, and a static member that returns takes its predecessor's
position. A new member therefore goes last, which shifts the ranges as little as possible.

This is Kafka's range assignor, except that Kafka orders members by id.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import ClassVar

from consumer_groups.assignors.assignor import Assignment, Subscriber
from consumer_groups.types import MemberId, PartitionNumber, TopicId, TopicPartition


class RangeAssignor:
    """The Assignor that splits each topic into one contiguous range per subscriber."""

    name: ClassVar[str] = "range"

    def assign(
        self,
        subscribers: Sequence[Subscriber],
        partition_counts: Mapping[TopicId, int],
        previous: Mapping[MemberId, Sequence[TopicPartition]],
    ) -> Assignment:
        members_by_topic: dict[TopicId, list[MemberId]] = {}
        for subscriber in subscribers:
            for topic_id in subscriber.topics:
                members_by_topic.setdefault(topic_id, []).append(subscriber.member_id)
        partitions_by_member: dict[MemberId, list[TopicPartition]] = {
            subscriber.member_id: [] for subscriber in subscribers
        }
        for topic_id in sorted(members_by_topic):
            members = members_by_topic[topic_id]
            base_count, remainder = divmod(partition_counts[topic_id], len(members))
            start = 0
            for member_index, member_id in enumerate(members):
                end = start + base_count + (member_index < remainder)
                partitions_by_member[member_id] += [
                    TopicPartition(topic_id, PartitionNumber(partition_number))
                    for partition_number in range(start, end)
                ]
                start = end
        return {
            member_id: tuple(partitions) for member_id, partitions in partitions_by_member.items()
        }
