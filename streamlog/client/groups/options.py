"""The options of a consumer group member, and the values that it reports to the application."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from streamlog.client.arguments import (
    check_functions,
    check_range,
    check_text,
    checked_int,
    checked_list,
    topic_name,
)
from streamlog.client.errors import ClientError
from streamlog.client.records import TopicPartition

SESSION_TIMEOUT_MS: Final = 45_000
"""The protocol's default session timeout, which applies when the application passes 0."""
REBALANCE_TIMEOUT_MS: Final = 60_000
"""The protocol's default rebalance timeout, which applies when the application passes 0."""
AUTO_COMMIT_MS_MAX: Final = 3_600_000

OnPartitions = Callable[[list[TopicPartition]], Awaitable[None] | None]
"""A callback that receives the partitions that were assigned, revoked or lost."""


class OffsetAndMetadata(NamedTuple):
    """An offset to commit, or one that has been committed.

    Attributes:
        offset: The offset of the next record to read.
        metadata: A note of the application's own, up to 4 KiB.
    """

    offset: int
    metadata: str = ""


OnCommit = Callable[[ClientError | None, dict[TopicPartition, OffsetAndMetadata]], None]
"""A callback that receives a commit's error (None on success) and its offsets."""


@dataclass(frozen=True, slots=True)
class MembershipView:
    """A consumer's own view of its membership in a consumer group.

    Attributes:
        member_id: The id of the member.
        epoch: The member's epoch, or 0 if it has not joined yet.
        assigned: The partitions that it reads, without those that it is giving up.
        phase: "joining", "stable", "revoking" or "fenced". A member is fenced when no heartbeat was
            confirmed for the session timeout, and it then returns no records.
    """

    member_id: str
    epoch: int
    assigned: tuple[TopicPartition, ...]
    phase: Literal["joining", "stable", "revoking", "fenced"]


@dataclass(frozen=True, slots=True)
class MemberSubscription:
    """The topics that a member subscribes to, by name and by pattern."""

    topics: tuple[str, ...] = ()
    pattern: str = ""

    def __bool__(self) -> bool:
        return bool(self.topics or self.pattern)

    def with_topic_as_pattern(self, topic: str) -> MemberSubscription:
        """Return a subscription in which this topic is matched by the pattern instead of by name.

        A coordinator refuses names that do not exist, but assigns a matching topic once it does.
        """
        other_topics = tuple(name for name in self.topics if name != topic)
        existing_pattern = self.pattern.removeprefix("^").removesuffix("$")
        topic_pattern = topic.replace(".", r"\.")
        return MemberSubscription(
            other_topics,
            f"{existing_pattern}|{topic_pattern}" if existing_pattern else topic_pattern,
        )


def checked_subscription(topics: Sequence[str] | None, pattern: str) -> MemberSubscription:
    """Build a subscription without duplicates. Raises TypeError, also for a single string."""
    names = [] if topics is None else checked_list("topics", topics, "a list of names")
    check_text(pattern=pattern)
    return MemberSubscription(tuple(sorted(set(map(topic_name, names)))), pattern)


@dataclass(frozen=True, slots=True)
class GroupOptions:
    """The validated group options of a consumer. Raises TypeError or ValueError."""

    group: str
    subscription: MemberSubscription = field(default_factory=MemberSubscription)
    instance_id: str = ""
    assignor: str = ""
    session_timeout_ms: int = 0
    rebalance_timeout_ms: int = 0
    auto_commit_ms: int | None = 5_000
    on_assigned: OnPartitions | None = None
    on_revoked: OnPartitions | None = None
    on_lost: OnPartitions | None = None
    client_id: str = ""
    wait_for_topics: bool = False

    def __post_init__(self) -> None:
        check_text(group=self.group, instance_id=self.instance_id, assignor=self.assignor)
        if not self.group:
            raise ValueError("group is empty; name one, or leave it out to read by assignment")
        for name, timeout_ms_max in (
            ("session_timeout_ms", 1_800_000),
            ("rebalance_timeout_ms", 3_600_000),
        ):
            timeout_ms = checked_int(name, getattr(self, name), 1_000, timeout_ms_max, zero=True)
            object.__setattr__(self, name, timeout_ms)
        check_range("auto_commit_ms", self.auto_commit_ms, 1, AUTO_COMMIT_MS_MAX, none=True)
        check_functions(
            coroutines=True,
            on_assigned=self.on_assigned,
            on_revoked=self.on_revoked,
            on_lost=self.on_lost,
        )
