"""The sticky assignor. In order of priority, it balances load, moves little, and spreads topics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import ClassVar

from consumer_groups.assignors.assignor import Assignment, Subscriber
from consumer_groups.assignors.sticky.heterogeneous import assign_heterogeneous
from consumer_groups.assignors.sticky.homogeneous import assign_homogeneous
from consumer_groups.types import MemberId, TopicId, TopicPartition


class StickyAssignor:
    """The default Assignor. It uses a simpler algorithm when all subscriptions are the same."""

    name: ClassVar[str] = "sticky"

    def assign(
        self,
        subscribers: Sequence[Subscriber],
        partition_counts: Mapping[TopicId, int],
        previous: Mapping[MemberId, Sequence[TopicPartition]],
    ) -> Assignment:
        if not subscribers:
            return {}
        topics = subscribers[0].topics
        if any(subscriber.topics != topics for subscriber in subscribers):
            return assign_heterogeneous(subscribers, partition_counts, previous)
        subscribed_partition_counts = {topic_id: partition_counts[topic_id] for topic_id in topics}
        return assign_homogeneous(
            [subscriber.member_id for subscriber in subscribers],
            subscribed_partition_counts,
            previous,
        )
