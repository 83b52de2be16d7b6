"""Periodically surveys the consumer groups that this node coordinates, for metrics and alarms.

A scrape uses the latest report and makes no calls. `survey` limits the committed offsets per round,
and `lag` limits the queries per call. To limit the number of series, a report keeps only the
GROUPS_SHOWN_MAX groups and PARTITIONS_SHOWN_MAX partitions with the most lag.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from consumer_groups.coordinator.queries import GroupPhase
from consumer_groups.types import GroupName, TopicPartition
from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.groups.alarms import GroupAlarms
from streamlog.groups.counters import GroupCounters
from streamlog.groups.groups import GroupCoordinators
from streamlog.groups.lag import GroupLagReader, PartitionOffsetKey, UnreadBacklog
from streamlog.groups.survey import GroupSurvey, take_group_survey

GROUPS_SHOWN_MAX: Final = 500
PARTITIONS_SHOWN_MAX: Final = 500
POSITIONS_PER_YIELD: Final = 1_000
"""The number of committed offsets to process before yielding to the event loop."""


@dataclass(frozen=True, slots=True)
class PartitionLag:
    """The lag of one group in one partition."""

    group: GroupName
    partition: TopicPartition
    records: int
    lag_ms: int
    """The age of the oldest unread record, or 0 if there is none."""


@dataclass(frozen=True, slots=True)
class GroupSizeAndLag:
    """One consumer group's member count and its lag over all partitions."""

    group: GroupName
    members: int
    records: int
    """The unread records in all partitions whose lag is known."""
    lag_ms: int
    """The age of the oldest unread record in those partitions."""


@dataclass(frozen=True, slots=True)
class GroupReport:
    """The periodic summary of the groups that this node coordinates: their states, alarms and lag."""

    taken_at_ms: float
    """The time of the report on the monotonic clock."""
    phases: Mapping[GroupPhase, int] = field(default_factory=dict)
    members: int = 0
    members_stalled: int = 0
    partitions_unowned: int = 0
    groups: tuple[GroupSizeAndLag, ...] = ()
    """Up to GROUPS_SHOWN_MAX groups with the most lag."""
    partitions: tuple[PartitionLag, ...] = ()
    """Up to PARTITIONS_SHOWN_MAX partitions with the most lag."""
    unmeasured: int = 0
    """The number of committed offsets whose lag is unknown.

    Either the partition's leader did not answer, or there were too many offsets to measure them all.
    """


class GroupMonitor:
    """Periodically measures the state and lag of the groups that this node coordinates."""

    def __init__(
        self, groups: GroupCoordinators, reader: GroupLagReader, view: ClusterView, clock: Clock
    ) -> None:
        self._groups = groups
        self._lag_reader = reader
        self._view = view
        self._clock = clock
        self._alarms = GroupAlarms(self._partition_name_of)
        self.latest_report: GroupReport | None = None
        """The latest report, or None before the first round."""

    @property
    def counters(self) -> GroupCounters:
        """The numbers of offset commits and rebalances since the node started."""
        return self._groups.counters

    async def run_round(self) -> None:
        """Survey the groups, log alarms, measure the lag, and replace `latest_report`."""
        survey = await take_group_survey(self._groups.coordinators())
        self._alarms.update(survey)
        backlogs_by_key = await self._lag_reader.read(survey.positions)
        self.latest_report = await build_report(
            survey, backlogs_by_key, self._clock.monotonic_ms(), self._clock.wall_ms()
        )

    def _partition_name_of(self, partition: TopicPartition) -> str:
        topic = self._view.topic_by_id(partition.topic_id)
        topic_name = f"({partition.topic_id})" if topic is None else topic.name
        return f"{topic_name}/{partition.partition}"


async def build_report(
    survey: GroupSurvey,
    backlogs_by_key: Mapping[PartitionOffsetKey, UnreadBacklog],
    now_ms: float,
    wall_ms: int,
) -> GroupReport:
    """Combine a snapshot of the groups with their measured lag into a `GroupReport`.

    It yields to the event loop at intervals.
    """
    worst_lags: list[PartitionLag] = []
    chunk_lags: list[PartitionLag] = []
    lag_records_by_group = dict.fromkeys(survey.members, 0)
    max_lag_ms_by_group = dict.fromkeys(survey.members, 0)
    measured_count = 0
    for visited_count, (group, partition, offset) in enumerate(survey.positions, start=1):
        if visited_count % POSITIONS_PER_YIELD == 0:
            worst_lags = _most_lagging_partitions([*worst_lags, *chunk_lags])
            chunk_lags = []
            await asyncio.sleep(0)
        backlog = backlogs_by_key.get((*partition, offset))
        if backlog is None:
            continue
        measured_count += 1
        timestamp_ms = backlog.timestamp_ms
        lag_ms = 0 if timestamp_ms is None else max(0, wall_ms - timestamp_ms)
        chunk_lags.append(PartitionLag(group, partition, backlog.records, lag_ms))
        lag_records_by_group[group] += backlog.records
        max_lag_ms_by_group[group] = max(max_lag_ms_by_group[group], lag_ms)
    worst_lags = _most_lagging_partitions([*worst_lags, *chunk_lags])
    await asyncio.sleep(0)
    shown_groups = heapq.nsmallest(
        GROUPS_SHOWN_MAX, survey.members, key=lambda group: (-lag_records_by_group[group], group)
    )
    return GroupReport(
        now_ms,
        dict(survey.phases),
        sum(survey.members.values()),
        len(survey.stalled),
        sum(len(partitions) for partitions in survey.unowned.values()),
        tuple(
            GroupSizeAndLag(
                group,
                survey.members[group],
                lag_records_by_group[group],
                max_lag_ms_by_group[group],
            )
            for group in shown_groups
        ),
        tuple(worst_lags),
        len(survey.positions) - measured_count + survey.positions_left_out,
    )


def _most_lagging_partitions(lags: list[PartitionLag]) -> list[PartitionLag]:
    return heapq.nsmallest(
        PARTITIONS_SHOWN_MAX, lags, key=lambda lag: (-lag.records, lag.group, lag.partition)
    )
