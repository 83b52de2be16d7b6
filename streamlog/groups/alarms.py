"""Logs one event when a problem in a consumer group begins, and one when it ends.

The problems are stalled members and partitions without an owner, and are checked periodically.

Invariant: one check raises at most ALARMS_PER_ROUND_MAX alarms. Later checks raise the rest if they
persist.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Final

from consumer_groups.types import GroupName, MemberId, TopicPartition
from streamlog.groups.survey import GroupSurvey

ALARMS_PER_ROUND_MAX: Final = 100

_log = logging.getLogger(__name__)


class GroupAlarms:
    """Logs when members stall or partitions stay unowned, once at the start and once at the end."""

    def __init__(self, name_of: Callable[[TopicPartition], str]) -> None:
        """Create the alarms, with none raised yet.

        `name_of` is a function that returns a partition's name for log messages.
        """
        self._partition_name_of = name_of
        self._stalled_members: dict[tuple[GroupName, MemberId], None] = {}
        self._groups_with_unowned_partitions: dict[GroupName, None] = {}

    def update(self, survey: GroupSurvey) -> None:
        """Log the alarms that have begun or ended since the previous call.

        `survey` is a snapshot of the groups, with their stalled members and unowned partitions.
        """
        self._log_ended_alarms(survey)
        remaining_alarm_count = ALARMS_PER_ROUND_MAX
        for (group, member_id), idle_ms in survey.stalled.items():
            if remaining_alarm_count and (group, member_id) not in self._stalled_members:
                remaining_alarm_count -= 1
                self._stalled_members[group, member_id] = None
                _log.warning(
                    "group_member_stalled",
                    extra={"group": group, "member_id": member_id, "idle_ms": int(idle_ms)},
                )
        for group, partitions in survey.unowned.items():
            if remaining_alarm_count and group not in self._groups_with_unowned_partitions:
                remaining_alarm_count -= 1
                self._groups_with_unowned_partitions[group] = None
                self._log_unowned_partitions(group, partitions)

    def _log_unowned_partitions(
        self, group: GroupName, unowned_ms_by_partition: Mapping[TopicPartition, float]
    ) -> None:
        longest_unowned_partition = max(
            unowned_ms_by_partition,
            key=lambda partition: (unowned_ms_by_partition[partition], partition),
        )
        _log.warning(
            "group_partitions_unowned",
            extra={
                "group": group,
                "partitions": len(unowned_ms_by_partition),
                "longest": self._partition_name_of(longest_unowned_partition),
                "unowned_ms": int(unowned_ms_by_partition[longest_unowned_partition]),
            },
        )

    def _log_ended_alarms(self, survey: GroupSurvey) -> None:
        for group, member_id in [key for key in self._stalled_members if key not in survey.stalled]:
            del self._stalled_members[group, member_id]
            _log.info(
                "group_alarm_over",
                extra={"group": group, "what": "group_member_stalled", "member_id": member_id},
            )
        for group in [
            name for name in self._groups_with_unowned_partitions if name not in survey.unowned
        ]:
            del self._groups_with_unowned_partitions[group]
            _log.info(
                "group_alarm_over",
                extra={"group": group, "what": "group_partitions_unowned", "member_id": ""},
            )
