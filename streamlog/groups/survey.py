"""Collects the state of the consumer groups that this node coordinates, for metrics and alarms.

A node may coordinate thousands of groups and must keep answering heartbeats, so the survey yields
to the event loop. Its parts may therefore be a few milliseconds apart. It reads only the applied
state and makes no calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from consumer_groups.coordinator.queries import GroupPhase, group_phase
from consumer_groups.coordinator.state import Group
from consumer_groups.types import (
    CommittedOffset,
    GroupName,
    MemberId,
    PartitionNumber,
    TopicPartition,
)
from streamlog.groups.coordinator import GroupCoordinator

GROUPS_PER_YIELD: Final = 100
"""The number of groups to visit before yielding to the event loop."""
POSITIONS_MAX: Final = 20_000
"""The most committed offsets whose lag a node measures in one round."""


class GroupCommittedOffset(NamedTuple):
    """A group's committed offset in one partition."""

    group: GroupName
    partition: TopicPartition
    offset: CommittedOffset


@dataclass(slots=True)
class GroupSurvey:
    """A snapshot of the consumer groups that this node coordinates, for metrics and alarms."""

    phases: dict[GroupPhase, int] = field(default_factory=lambda: dict.fromkeys(GroupPhase, 0))
    members: dict[GroupName, int] = field(default_factory=dict)
    """The number of members in each group."""
    stalled: dict[tuple[GroupName, MemberId], float] = field(default_factory=dict)
    """How many milliseconds each member has made no progress, by (group, member id).

    It has only the members for which that time exceeds the alarm threshold.
    """
    unowned: dict[GroupName, dict[TopicPartition, float]] = field(default_factory=dict)
    """How many milliseconds each partition has had no owner, by group and partition.

    It has only the partitions for which that time exceeds the alarm threshold.
    """
    positions: list[GroupCommittedOffset] = field(default_factory=list)
    """The committed offsets of the groups whose lag is to be measured, at most POSITIONS_MAX of them."""
    positions_left_out: int = 0
    """The number of committed offsets that did not fit into `positions`."""


async def take_group_survey(coordinators: Sequence[GroupCoordinator]) -> GroupSurvey:
    """Collect the phases, members, alarms and offsets of the groups that this node coordinates."""
    survey = GroupSurvey()
    visited_group_count = 0
    for coordinator in coordinators:
        if not coordinator.is_leading:
            continue
        stalled_members, unowned_partitions = coordinator.alarms()
        for name, member_id, duration_ms in stalled_members:
            survey.stalled[name, member_id] = duration_ms
        for name, partition, duration_ms in unowned_partitions:
            survey.unowned.setdefault(name, {})[partition] = duration_ms
        for name, group in coordinator.state.groups.items():
            visited_group_count += 1
            if visited_group_count % GROUPS_PER_YIELD == 0:
                await asyncio.sleep(0)
            survey.phases[group_phase(group)] += 1
            survey.members[name] = len(group.members)
            _add_committed_offsets(survey, name, group)
    return survey


def _add_committed_offsets(survey: GroupSurvey, group_name: GroupName, group: Group) -> None:
    if len(survey.positions) + group.commit_count > POSITIONS_MAX:
        survey.positions_left_out += group.commit_count
        return  # Whole groups, so that the sums of the others are right.
    for topic_id, commits in group.commits.items():
        for partition_number, commit in commits.items():
            if not commit.negative_offset:
                partition = TopicPartition(topic_id, PartitionNumber(partition_number))
                survey.positions.append(GroupCommittedOffset(group_name, partition, commit.offset))
