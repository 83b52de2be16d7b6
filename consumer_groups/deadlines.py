"""The timers that a leading coordinator keeps in memory. They are not stored in the log.

The caller creates a `MemberDeadlines` when it becomes the leader, which gives every member a full
session, and discards it when it stops leading. It passes in the time (milliseconds of any monotonic
clock), each heartbeat, and each changed group. In return it learns which members to expire and what
deserves an alarm. This module has no clock and runs nothing on its own.

| timer | starts | results in |
|---|---|---|
| session | at the member's last heartbeat | ExpireMember, SESSION |
| revocation, per partition | when the member was asked to release it | ExpireMember, REBALANCE |
| awaited, in a classic group | when the member had to join or to assign | ExpireMember, REBALANCE |
| progress, if the operator enabled it | when the member last processed a record | ExpireMember, NO_PROGRESS |
| partition without an owner | when it was first seen without one | an alarm |

A heartbeat costs one dictionary lookup. The deadlines are in a heap, and a deadline is compared
with the member's last heartbeat only when it becomes due.

Invariant: the heap holds at most two entries per member, plus DEADLINE_HEAP_EXTRA_ENTRIES_MAX.
"""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from consumer_groups.commands import ExpireMember, ExpiryCause
from consumer_groups.coordinator.queries import unowned_partitions
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.types import (
    GroupName,
    MemberId,
    TopicId,
    TopicPartition,
    TopicView,
)

EXPIRY_RETRY_MS: Final = 1_000.0
"""How long to wait before reporting an expired member again, if it is still in the group."""
DEADLINE_HEAP_EXTRA_ENTRIES_MAX: Final = 64

MemberKey = tuple[GroupName, MemberId]


class MemberInactivity(NamedTuple):
    """How long a member has sent no heartbeat, and how long it has made no progress."""

    silent_ms: float
    idle_ms: float
    """How long the member has not processed a record, in ms. It is 0 while it owns no partitions."""


class StalledMember(NamedTuple):
    """A member that owns partitions, but has made no progress for `idle_ms`."""

    group: GroupName
    member_id: MemberId
    idle_ms: float


class UnownedPartition(NamedTuple):
    """A partition that a group subscribes to, but that has had no owner for `unowned_ms`."""

    group: GroupName
    partition: TopicPartition
    unowned_ms: float


@dataclass(slots=True)
class _MemberTimers:
    """The timers of one member. All times are on the caller's monotonic clock."""

    member: Member
    last_contact_ms: float
    last_progress_ms: float
    revoked_at_ms: dict[TopicPartition, float]
    """When the member was asked to release each partition that is being revoked."""
    awaited_since_ms: float
    """When a rebalance of Kafka's classic protocol began to wait for this member's join or sync.

    The value matters only while the rebalance is waiting for the member.
    """
    expiry_reported_ms: float = float("-inf")
    """When `MemberDeadlines.take_due_expiries` last reported the member as expired."""
    scheduled_ms: float = float("inf")
    """The deadline under which the member is queued in the heap of deadlines, or infinity if it is not.

    The member's heap entries with any other time are stale.
    """

    def earliest_deadline(self, no_progress_timeout_ms: float | None) -> tuple[float, ExpiryCause]:
        """Return the member's earliest deadline and its cause."""
        member_info = self.member.info
        earliest_expiry = (
            self.last_contact_ms + member_info.session_timeout_ms,
            ExpiryCause.SESSION,
        )
        if self.revoked_at_ms or self.member.awaited:
            rebalance_deadline_ms = (
                min(self.revoked_at_ms.values(), default=self.awaited_since_ms)
                + member_info.rebalance_timeout_ms
            )
            earliest_expiry = min(
                earliest_expiry,
                (rebalance_deadline_ms, ExpiryCause.REBALANCE),
                key=lambda expiry: expiry[0],
            )
        if no_progress_timeout_ms is not None and self.member.owned:
            progress_deadline_ms = self.last_progress_ms + no_progress_timeout_ms
            earliest_expiry = min(
                earliest_expiry,
                (progress_deadline_ms, ExpiryCause.NO_PROGRESS),
                key=lambda expiry: expiry[0],
            )
        return max(earliest_expiry[0], self.expiry_reported_ms + EXPIRY_RETRY_MS), earliest_expiry[
            1
        ]


@dataclass(slots=True)
class _LastSeenGroupState:
    """A group's members, owners and topics as last seen, and since when each partition has no owner."""

    members: Mapping[MemberId, Member] = field(default_factory=dict)
    owners: Mapping[TopicPartition, MemberId] = field(default_factory=dict)
    topics: Mapping[TopicId, TopicView] = field(default_factory=dict)
    unowned_since_ms: dict[TopicPartition, float] = field(default_factory=dict)


class MemberDeadlines:
    """Tracks the session, rebalance and progress timeouts of all group members of one coordinator."""

    def __init__(
        self, state: CoordinatorState, now_ms: float, no_progress_ms: float | None = None
    ) -> None:
        """Give every member a full session, starting at `now_ms`.

        Args:
            state: The committed state as of the first commit of the leader's term.
            now_ms: The current monotonic time.
            no_progress_ms: How long a member may own partitions without processing a record before
                it expires, or None for no limit.
        """
        self._no_progress_timeout_ms = no_progress_ms
        self._timers_by_member: dict[MemberKey, _MemberTimers] = {}
        self._groups: dict[GroupName, _LastSeenGroupState] = {}
        self._deadline_heap: list[tuple[float, MemberKey]] = []
        for name, group in sorted(state.groups.items()):
            self.update_group(name, group, now_ms)

    def record_contact(self, group_name: GroupName, member_id: MemberId, now_ms: float) -> None:
        """Renew a member's session. An unknown member is ignored."""
        timers = self._timers_by_member.get((group_name, member_id))
        if timers is not None:
            timers.last_contact_ms = now_ms

    def record_progress(self, group_name: GroupName, member_id: MemberId, now_ms: float) -> None:
        """Record that the member processed records, or that it had none to process."""
        timers = self._timers_by_member.get((group_name, member_id))
        if timers is not None:
            timers.last_progress_ms = now_ms

    def update_group(self, name: GroupName, group: Group | None, now_ms: float) -> bool:
        """Start and stop timers to match a group's new state. Return whether its members changed.

        `group` is None if the group was deleted.
        """
        last_seen_state = self._groups.get(name)
        if group is None:
            for member_id in last_seen_state.members if last_seen_state is not None else ():
                self._timers_by_member.pop((name, member_id), None)
            self._groups.pop(name, None)
            return True
        if last_seen_state is None:
            last_seen_state = self._groups[name] = _LastSeenGroupState()
        members_changed = group.members is not last_seen_state.members
        if members_changed:
            self._update_members(name, group, last_seen_state.members, now_ms)
        if group.owners is not last_seen_state.owners or group.topics is not last_seen_state.topics:
            unowned_since_ms = last_seen_state.unowned_since_ms
            last_seen_state.unowned_since_ms = {
                partition: unowned_since_ms.get(partition, now_ms)
                for partition in unowned_partitions(group)
            }
        last_seen_state.members, last_seen_state.owners, last_seen_state.topics = (
            group.members,
            group.owners,
            group.topics,
        )
        return members_changed

    def take_due_expiries(self, now_ms: float, wall_ms: int) -> list[ExpireMember]:
        """Return an ExpireMember command for each member that has timed out.

        A member that is still in its group after EXPIRY_RETRY_MS is returned again.
        """
        expire_commands = []
        while self._deadline_heap and self._deadline_heap[0][0] <= now_ms:
            scheduled_ms, member_key = heapq.heappop(self._deadline_heap)
            timers = self._timers_by_member.get(member_key)
            if timers is None or timers.scheduled_ms != scheduled_ms:
                continue
            timers.scheduled_ms = float("inf")
            due_ms, cause = timers.earliest_deadline(self._no_progress_timeout_ms)
            if due_ms <= now_ms:
                epoch = timers.member.epoch
                expire_commands.append(
                    ExpireMember(member_key[0], member_key[1], epoch, cause, wall_ms)
                )
                timers.expiry_reported_ms = now_ms
            self._schedule_deadline(member_key, timers)
        return expire_commands

    def next_deadline_ms(self) -> float | None:
        """Return when to call `take_due_expiries` next, or None if no timer is running.

        That call may find nothing, because heartbeats extend the sessions.
        """
        return self._deadline_heap[0][0] if self._deadline_heap else None

    def stalled_members(self, now_ms: float, threshold_ms: float) -> list[StalledMember]:
        """Return the members that own partitions but have made no progress for at least `threshold_ms`."""
        return [
            StalledMember(*member_key, now_ms - timers.last_progress_ms)
            for member_key, timers in self._timers_by_member.items()
            if timers.member.owned and now_ms - timers.last_progress_ms >= threshold_ms
        ]

    def inactivity_of(
        self, group_name: GroupName, member_id: MemberId, now_ms: float
    ) -> MemberInactivity | None:
        """Return the time since the member's last heartbeat and progress, or None if it is unknown."""
        timers = self._timers_by_member.get((group_name, member_id))
        if timers is None:
            return None
        idle_ms = now_ms - timers.last_progress_ms if timers.member.owned else 0.0
        return MemberInactivity(now_ms - timers.last_contact_ms, idle_ms)

    def unowned_durations_ms(
        self, group_name: GroupName, now_ms: float
    ) -> dict[TopicPartition, float]:
        """Return how long each unowned partition of the group has had no owner, in ms."""
        last_seen_state = self._groups.get(group_name)
        unowned_since_ms = last_seen_state.unowned_since_ms if last_seen_state is not None else {}
        return {partition: now_ms - since_ms for partition, since_ms in unowned_since_ms.items()}

    def unowned_partitions(self, now_ms: float, threshold_ms: float) -> list[UnownedPartition]:
        """Return the subscribed partitions that have had no owner for at least `threshold_ms`."""
        return [
            UnownedPartition(group_name, partition, now_ms - since_ms)
            for group_name, last_seen_state in self._groups.items()
            for partition, since_ms in last_seen_state.unowned_since_ms.items()
            if now_ms - since_ms >= threshold_ms
        ]

    def _update_members(
        self,
        group_name: GroupName,
        group: Group,
        previous_members: Mapping[MemberId, Member],
        now_ms: float,
    ) -> None:
        for member_id in previous_members:
            if member_id not in group.members:
                self._timers_by_member.pop((group_name, member_id), None)
        for member_id, member in group.members.items():
            if previous_members.get(member_id) is member:
                continue
            member_key = (group_name, member_id)
            timers = self._timers_by_member.get(member_key)
            if timers is None:
                revoked_ms = dict.fromkeys(member.revoking, now_ms)
                timers = self._timers_by_member[member_key] = _MemberTimers(
                    member, now_ms, now_ms, revoked_ms, now_ms
                )
            else:
                if not timers.member.owned:
                    timers.last_progress_ms = now_ms
                if not timers.member.awaited or timers.member.epoch != member.epoch:
                    timers.awaited_since_ms = now_ms
                # A new epoch means that the member has completed all earlier revocations.
                revoked_at_ms = timers.revoked_at_ms if timers.member.epoch == member.epoch else {}
                timers.revoked_at_ms = {
                    partition: revoked_at_ms.get(partition, now_ms) for partition in member.revoking
                }
                timers.member = member
            self._schedule_deadline(member_key, timers)

    def _schedule_deadline(self, member_key: MemberKey, timers: _MemberTimers) -> None:
        """Push the member's deadline onto the heap, unless it already has an earlier entry."""
        due_ms, _ = timers.earliest_deadline(self._no_progress_timeout_ms)
        if due_ms >= timers.scheduled_ms:
            return
        timers.scheduled_ms = due_ms
        heapq.heappush(self._deadline_heap, (due_ms, member_key))
        if (
            len(self._deadline_heap)
            > 2 * len(self._timers_by_member) + DEADLINE_HEAP_EXTRA_ENTRIES_MAX
        ):
            self._deadline_heap = [
                (member_timers.scheduled_ms, member_key)
                for member_key, member_timers in self._timers_by_member.items()
            ]
            heapq.heapify(self._deadline_heap)
