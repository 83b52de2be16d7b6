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
    counts: Mapping[TopicId, int],
    previous: Mapping[MemberId, Sequence[TopicPartition]],
) -> Assignment:
    """Assign partitions to members that all subscribe to the same topics, evenly and with few moves.

    `counts` has the number of partitions of each topic.
    """
    held, taken = _valid_previous_partitions(members, counts, previous)
    quota, larger = divmod(sum(counts.values()), len(members))
    by_size = sorted(members, key=lambda member_id: -len(held[member_id]))
    room: list[tuple[int, MemberId]] = []
    for place, member_id in enumerate(by_size):
        mine = quota + (place < larger)
        surplus = len(held[member_id]) - mine
        if surplus > 0:
            taken.difference_update(_release_surplus_partitions(held[member_id], surplus))
        elif surplus < 0:
            room.append((surplus, member_id))
    changed = dict.fromkeys(member_id for _, member_id in room)
    _distribute_unassigned_partitions(held, room, counts, taken)
    result: Assignment = {}
    for member_id in members:
        mine_now = held[member_id]
        if member_id in changed:
            mine_now.sort()
        result[member_id] = tuple(mine_now)
    return result


def _valid_previous_partitions(
    members: Sequence[MemberId],
    counts: Mapping[TopicId, int],
    previous: Mapping[MemberId, Sequence[TopicPartition]],
) -> tuple[dict[MemberId, list[TopicPartition]], set[TopicPartition]]:
    """Return each member's previous partitions that still exist, sorted, and the set of them all.

    A partition that was assigned twice stays with the first member.
    """
    held: dict[MemberId, list[TopicPartition]] = {}
    taken: set[TopicPartition] = set()
    for member_id in members:
        before = sorted(previous.get(member_id, ()))
        mine = [partition for partition in before if partition[1] < counts.get(partition[0], 0)]
        if not taken.isdisjoint(mine):
            mine = [partition for partition in mine if partition not in taken]
        taken.update(mine)
        held[member_id] = mine
    return held, taken


def _release_surplus_partitions(mine: list[TopicPartition], surplus: int) -> list[TopicPartition]:
    """Remove `surplus` partitions from a member's list `mine`, and return them.

    Each is taken from the topic of which the member has the most partitions left.
    """
    of_topic: dict[TopicId, list[TopicPartition]] = {}
    for partition in mine:
        of_topic.setdefault(partition.topic_id, []).append(partition)
    largest = [(-len(partitions), topic_id) for topic_id, partitions in of_topic.items()]
    heapq.heapify(largest)
    given_up: list[TopicPartition] = []
    for _ in range(surplus):
        size, topic_id = largest[0]
        given_up.append(of_topic[topic_id].pop())
        heapq.heapreplace(largest, (size + 1, topic_id))
    mine[:] = [partition for topic_id in sorted(of_topic) for partition in of_topic[topic_id]]
    return given_up


def _distribute_unassigned_partitions(
    held: dict[MemberId, list[TopicPartition]],
    room: list[tuple[int, MemberId]],
    counts: Mapping[TopicId, int],
    taken: set[TopicPartition],
) -> None:
    """Deal the unassigned partitions round-robin to members below their quota, emptiest first."""
    room.sort(key=lambda entry: entry[0])
    turns = deque((member_id, -missing) for missing, member_id in room)
    of_topic = Counter(map(itemgetter(0), taken))
    for topic_id in sorted(counts):
        if of_topic[topic_id] == counts[topic_id]:
            continue
        for number in range(counts[topic_id]):
            if (topic_id, number) in taken:
                continue
            member_id, missing = turns.popleft()
            held[member_id].append(TopicPartition(topic_id, PartitionNumber(number)))
            if missing > 1:
                turns.append((member_id, missing - 1))
