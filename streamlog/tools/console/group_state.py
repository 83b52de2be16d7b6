"""Chooses the status badge of a consumer group. It is green only if the group is known to keep up."""

from __future__ import annotations

import time
from typing import Final, NamedTuple

from streamlog.client import GroupDescription, GroupPhase
from streamlog.tools.doctor.stalls import GroupStall, find_stall

BEHIND_S: Final = 60
"""The age of a consumer group's oldest unread record at which the console labels the group "behind"."""
SLOW_MS: Final = 30_000
"""How long a member may go without handling a record before the console labels its group "slow"."""
_BADGE_TONES: Final = {GroupPhase.STABLE: "good", GroupPhase.RECONCILING: "warning"}


class GroupBadge(NamedTuple):
    """The status label of a consumer group, such as "stuck", and the CSS class that colors it."""

    text: str
    tone: str


def current_stall(group: GroupDescription) -> GroupStall:
    """Find the group's stalled members and partitions, using the console's clock."""
    return find_stall(group, time.time_ns() // 1_000_000)


def group_badge(group: GroupDescription, stall: GroupStall) -> GroupBadge:
    """Return a consumer group's status label: a problem such as "stuck", or else its phase."""
    if stall.is_stuck:
        return GroupBadge("stuck", "critical")
    if group.phase is GroupPhase.STABLE:
        if stall.holdings or any(member.idle_ms >= SLOW_MS for member in group.members):
            return GroupBadge("slow", "warning")
        if lagging_partitions := [
            partition for partition in group.partitions if (partition.lag_seconds or 0) >= BEHIND_S
        ]:
            if all(partition.held_by_transaction for partition in lagging_partitions):
                return GroupBadge("held up", "warning")
            return GroupBadge("behind", "warning")
        if group.findings or not all(member.connected for member in group.members):
            return GroupBadge("degraded", "warning")
        if any(partition.end_offset is None for partition in group.partitions):
            return GroupBadge(
                group.phase.value, ""
            )  # A leader did not answer, so lag may be hidden.
    return GroupBadge(group.phase.value, _BADGE_TONES.get(group.phase, ""))
