"""The interface that every assignor implements."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Protocol

from consumer_groups.types import MemberId, TopicId, TopicPartition


@dataclass(frozen=True, slots=True)
class Subscriber:
    """An assignor's input for one group member: its id and the topics that it subscribes to."""

    member_id: MemberId
    topics: tuple[TopicId, ...]
    """The ids of its topics, sorted and distinct. All of them exist."""


Assignment = dict[MemberId, tuple[TopicPartition, ...]]
"""The sorted partitions of each member, including members that have none."""


class Assignor(Protocol):
    """An assignment strategy. It must be deterministic: equal arguments give equal results."""

    name: ClassVar[str]

    def assign(
        self,
        subscribers: Sequence[Subscriber],
        partition_counts: Mapping[TopicId, int],
        previous: Mapping[MemberId, Sequence[TopicPartition]],
    ) -> Assignment:
        """Return the partitions that each member should own.

        Args:
            subscribers: The distinct members, in the order in which they joined.
            partition_counts: The number of partitions of every topic that a subscriber names.
            previous: The previous assignment, with each partition at most once. It may name members
                and partitions that no longer exist.
        """
        ...
