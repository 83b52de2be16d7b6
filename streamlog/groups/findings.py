"""Detects problems in a consumer group, such as stalled members and unowned partitions.

A finding is only reported. A member without progress may be working on one slow record, and only
its operator knows how long is too long. The setting `groups.no.progress.ms` expires such members.
Durations start when this coordinator first saw the problem, so a new leader resets them.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from consumer_groups.coordinator.state import Group
from consumer_groups.deadlines import MemberDeadlines
from consumer_groups.types import NO_MEMBER, MemberId, TopicPartition

FINDINGS_MAX: Final = 1_000
"""The most findings that are reported for one group."""
NO_PROGRESS: Final = "no_progress"
PARTITION_UNOWNED: Final = "partition_unowned"
TOPIC_MISSING: Final = "topic_missing"


@dataclass(frozen=True, slots=True)
class AlarmThresholds:
    """How long a member may stall, or a partition stay unowned, before an alarm. 0 disables it."""

    no_progress_ms: int
    unowned_ms: int


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem in a consumer group that an operator should look at."""

    kind: str
    """NO_PROGRESS, PARTITION_UNOWNED or TOPIC_MISSING."""
    for_ms: int = 0
    member_id: MemberId = NO_MEMBER
    partition: TopicPartition | None = None
    detail: str = ""
    """A description for operators."""


def find_group_problems(
    group: Group, deadlines: MemberDeadlines, now_ms: float, thresholds: AlarmThresholds
) -> tuple[Finding, ...]:
    """Return a group's stalled members, unowned partitions and missing topics, up to FINDINGS_MAX.

    `now_ms` must be on the same monotonic clock as `deadlines`.
    """
    return tuple(
        islice(_iterate_group_problems(group, deadlines, now_ms, thresholds), FINDINGS_MAX)
    )


def _iterate_group_problems(
    group: Group, deadlines: MemberDeadlines, now_ms: float, thresholds: AlarmThresholds
) -> Iterator[Finding]:
    existing_topics = {topic_view.name: None for topic_view in group.topics.values()}
    for member in group.members_in_join_order():
        member_id = member.info.member_id
        inactivity = deadlines.inactivity_of(group.name, member_id, now_ms)
        idle_ms = inactivity.idle_ms if inactivity is not None else 0.0
        if member.owned and thresholds.no_progress_ms and idle_ms >= thresholds.no_progress_ms:
            yield Finding(
                NO_PROGRESS,
                int(idle_ms),
                member_id,
                detail=f"owns {len(member.owned)} partitions and has made no progress",
            )
        for topic in member.info.subscription.topics:
            if topic not in existing_topics:
                yield Finding(
                    TOPIC_MISSING,
                    member_id=member_id,
                    detail=f"subscribes to {topic}, which does not exist",
                )
    if not thresholds.unowned_ms:
        return
    for partition, unowned_ms in deadlines.unowned_durations_ms(group.name, now_ms).items():
        if unowned_ms >= thresholds.unowned_ms:
            view = group.topics.get(partition.topic_id)
            topic_name = view.name if view is not None else f"topic {partition.topic_id}"
            yield Finding(
                PARTITION_UNOWNED,
                int(unowned_ms),
                partition=partition,
                detail=f"{topic_name}/{partition.partition} is subscribed to but has no owner",
            )
