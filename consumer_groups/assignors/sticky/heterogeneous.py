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
    previous: Mapping[MemberId, Sequence[TopicPartition]],
) -> Assignment:
    """Return a balanced, sticky assignment. The arguments are those of `Assignor.assign`."""
    work = _Work(subscribers, partition_counts)
    work.keep(previous)
    work.give_the_rest()
    work.balance()
    return work.result()


class _Work:
    """Computes one assignment step by step. A member is identified by its index in the join order."""

    def __init__(
        self, subscribers: Sequence[Subscriber], partition_counts: Mapping[TopicId, int]
    ) -> None:
        self._members = [subscriber.member_id for subscriber in subscribers]
        self._wants = [dict.fromkeys(subscriber.topics) for subscriber in subscribers]
        self._subscribers: dict[TopicId, list[int]] = {}
        for member, subscriber in enumerate(subscribers):
            for topic_id in subscriber.topics:
                self._subscribers.setdefault(topic_id, []).append(member)
        self._counts = partition_counts
        self._held: list[dict[TopicId, list[int]]] = [{} for _ in subscribers]
        """The partition numbers of each member by topic, with the most recently assigned last."""
        self._load = [0] * len(subscribers)
        self._taken: dict[TopicPartition, None] = {}

    def keep(self, previous: Mapping[MemberId, Sequence[TopicPartition]]) -> None:
        """Let each member keep its previous partitions that exist and are still subscribed."""
        for member, member_id in enumerate(self._members):
            for partition in sorted(previous.get(member_id, ())):
                topic_id, number = partition
                if (
                    topic_id in self._wants[member]
                    and number < self._counts[topic_id]
                    and partition not in self._taken
                ):
                    self._taken[partition] = None
                    self._give(member, topic_id, number)

    def give_the_rest(self) -> None:
        """Give each unassigned partition to the least loaded subscriber.

        Topics with the fewest subscribers are handled first.
        """
        for topic_id in sorted(self._subscribers, key=lambda t: (len(self._subscribers[t]), t)):
            least = [(self._load[member], member) for member in self._subscribers[topic_id]]
            heapq.heapify(least)
            for number in range(self._counts[topic_id]):
                if TopicPartition(topic_id, PartitionNumber(number)) in self._taken:
                    continue
                load, member = least[0]
                self._give(member, topic_id, number)
                heapq.heapreplace(least, (load + 1, member))

    def balance(self) -> None:
        """Move partitions along chains until no chain improves the balance."""
        moved = True
        while moved:
            moved = False
            settled: dict[int, None] = {}
            heaviest_first = sorted(range(len(self._load)), key=lambda m: (-self._load[m], m))
            for member in heaviest_first:
                while member not in settled and self._lighten(member, settled):
                    moved = True

    def result(self) -> Assignment:
        """Return the partitions of each member."""
        return {
            member_id: tuple(
                TopicPartition(topic_id, PartitionNumber(number))
                for topic_id in sorted(self._held[member])
                for number in sorted(self._held[member][topic_id])
            )
            for member, member_id in enumerate(self._members)
        }

    def _give(self, member: int, topic_id: TopicId, number: int) -> None:
        self._held[member].setdefault(topic_id, []).append(number)
        self._load[member] += 1

    def _lighten(self, start: int, settled: dict[int, None]) -> bool:
        """Move one partition along the shortest chain to a member whose load is lower by 2 or more.

        If there is no such chain, return False and add to `settled` every visited member that is
        not more heavily loaded. A chain from such a member would also extend to a chain from `start`.
        """
        goal = self._load[start] - 2
        came_by: dict[int, tuple[int, TopicId]] = {}
        seen: dict[TopicId, None] = {}
        reached: dict[int, None] = {start: None}
        queue = deque([start])
        while queue:
            member = queue.popleft()
            for topic_id, numbers in self._held[member].items():
                if topic_id in seen or not numbers:
                    continue
                seen[topic_id] = None
                for other in self._subscribers[topic_id]:
                    if other in reached:
                        continue
                    reached[other] = None
                    came_by[other] = (member, topic_id)
                    if self._load[other] <= goal:
                        self._pass_on(start, other, came_by)
                        return True
                    queue.append(other)
        for member in reached:
            if self._load[member] <= self._load[start]:
                settled[member] = None
        return False

    def _pass_on(self, start: int, end: int, came_by: dict[int, tuple[int, TopicId]]) -> None:
        self._load[start] -= 1
        self._load[end] += 1
        receiver = end
        while receiver != start:
            giver, topic_id = came_by[receiver]
            number = self._held[giver][topic_id].pop()
            self._held[receiver].setdefault(topic_id, []).append(number)
            receiver = giver
