"""Decides whether a consumer group is stuck, and which record, if any, is known to be the cause.

The doctor, the console and `streamlog group describe` all use this module, so they agree.

Lag does not say which record a consumer hangs on. A member that hangs in one partition leaves all
its other partitions waiting too, and its last commit may be many records old. The only evidence is
the member's own report of the records that it holds (`GroupMember.held`).

Invariant: skipping is offered only if it drops exactly one record, and the member holds that record.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from streamlog.model.text import format_duration
from streamlog.tools.doctor.finding import join_first_names

if TYPE_CHECKING:
    from streamlog.client import GroupDescription, GroupPartitionLag, HeldRecords

STUCK_MS: Final = 300_000
"""How long a record must wait, with no commit meanwhile, before its partition counts as stuck."""
RESTART_GRACE_MS: Final = 60_000
"""How long consumers may take to restart and make their first commit before the doctor warns."""
TRANSACTION_WAIT_SHOWN_MS: Final = 10_000
"""How long records must wait for an open transaction before the wait is mentioned."""
NO_PROGRESS: Final = "no_progress"
UNKNOWN_CAUSE_TEXT: Final = "it is not known which record, if any, is the cause"


@dataclass(frozen=True, slots=True)
class UnfinishedRecords:
    """Records that a member of a consumer group has received and reports as unfinished."""

    member_id: str
    records: HeldRecords
    starts_at_first_unread: bool
    """Whether the records begin with the first one that the group has not committed."""
    is_cause: bool
    """Whether the group is stuck because of these records."""

    @property
    def is_one_record(self) -> bool:
        """Whether the member took a single record, rather than a batch."""
        return self.records.end_offset - self.records.start_offset == 1

    @property
    def can_skip(self) -> bool:
        """Whether the group is stuck on one record, which a reset can skip without losing others."""
        return self.is_cause and self.is_one_record and self.starts_at_first_unread

    @property
    def text(self) -> str:
        """A clause that names the member, the records that it holds, and for how long."""
        held_records = self.records
        records_text = f"the record at offset {held_records.start_offset}"
        if not self.is_one_record:
            records_text = f"the records at offsets {held_records.start_offset} to {held_records.end_offset - 1}"
        duration_suffix = (
            f" for {format_duration(held_records.for_ms)}" if held_records.for_ms else ""
        )
        return f"member {self.member_id} has held {records_text} of {held_records.topic}/{held_records.partition}{duration_suffix}"

    @property
    def why_not_skip(self) -> str:
        """A sentence that says why the operator should not skip these records, or "" if `can_skip`."""
        if not self.is_one_record:
            return "The member received these records as a batch, so it is not known which one it is working on."
        if not self.is_cause:
            return "The member may only be slow."
        if not self.starts_at_first_unread:
            return "Skipping it could also drop earlier records, which the group has not committed."
        return ""


@dataclass(frozen=True, slots=True)
class GroupStall:
    """The partitions and members of a consumer group that make no progress.

    All fields are empty for a group that keeps up.
    """

    partitions: tuple[GroupPartitionLag, ...]
    """The stuck partitions, the one with the oldest unread record first."""
    member_ids: frozenset[str]
    """The members that are stuck."""
    holdings: tuple[UnfinishedRecords, ...]
    """The records that members have received and not finished.

    Those that the group is stuck on come first, and then those that have been held the longest.
    """

    @property
    def is_stuck(self) -> bool:
        """Whether any member is stuck, so that an operator has to act."""
        return bool(self.member_ids)

    @property
    def cause(self) -> UnfinishedRecords | None:
        """The records that the group is stuck on, or None if they are not known."""
        return next(
            (
                unfinished_records
                for unfinished_records in self.holdings
                if unfinished_records.is_cause
            ),
            None,
        )


def find_stall(group: GroupDescription, now_ms: int) -> GroupStall:
    """Return the partitions and members of a consumer group that make no progress.

    The group's description must include its lag. `now_ms` is the Unix time in milliseconds.
    """
    idle_member_ids = {
        finding.member_id for finding in group.findings if finding.kind == NO_PROGRESS
    }
    stuck_partitions = {
        (partition.topic, partition.partition): partition
        for partition in _stuck_partitions(group, idle_member_ids, now_ms)
    }
    lags_by_partition = {
        (partition.topic, partition.partition): partition for partition in group.partitions
    }
    unfinished_ranges = []
    for member in group.members:
        for reported_records in member.held:
            lag = lags_by_partition.get((reported_records.topic, reported_records.partition))
            if lag is None or lag.member_id != member.member_id:
                continue
            # A report is one heartbeat old, so a commit or a reset may have overtaken it.
            first_unread_offset = _first_unread_offset(lag)
            held_records = replace(
                reported_records,
                start_offset=max(reported_records.start_offset, first_unread_offset or 0),
            )
            if held_records.start_offset >= held_records.end_offset:
                continue
            starts_at_first_unread = first_unread_offset == held_records.start_offset
            is_cause = (
                member.member_id in idle_member_ids
                or held_records.for_ms >= STUCK_MS
                or (
                    starts_at_first_unread
                    and (held_records.topic, held_records.partition) in stuck_partitions
                )
            )
            unfinished_ranges.append(
                UnfinishedRecords(member.member_id, held_records, starts_at_first_unread, is_cause)
            )
    unfinished_ranges.sort(
        key=lambda unfinished_range: (
            not unfinished_range.is_cause,
            -unfinished_range.records.for_ms,
        )
    )
    stuck_owner_ids = {partition.member_id for partition in stuck_partitions.values()}
    return GroupStall(
        tuple(
            sorted(stuck_partitions.values(), key=lambda partition: -(partition.lag_seconds or 0))
        ),
        frozenset(
            idle_member_ids
            | stuck_owner_ids
            | {
                unfinished_range.member_id
                for unfinished_range in unfinished_ranges
                if unfinished_range.is_cause
            }
        ),
        tuple(unfinished_ranges),
    )


def describe_transaction_wait(
    group: GroupDescription, explained_partitions: Container[str] = ()
) -> str:
    """Return a clause that names the group's partitions that wait for an open transaction, or "".

    Short waits are left out. So are the partitions in `explained_partitions`, which are named like "orders/0".
    """
    waiting_partitions = [
        f"{partition.topic}/{partition.partition}"
        for partition in group.partitions
        if partition.held_by_transaction
        and (partition.lag_seconds or 0) * 1_000 >= TRANSACTION_WAIT_SHOWN_MS
    ]
    waiting_partitions = [
        partition_name
        for partition_name in waiting_partitions
        if partition_name not in explained_partitions
    ]
    return (
        f"the unread records of {join_first_names(waiting_partitions)} wait for an open transaction"
        if waiting_partitions
        else ""
    )


def _stuck_partitions(
    group: GroupDescription, idle_member_ids: set[str], now_ms: int
) -> list[GroupPartitionLag]:
    """Return the partitions whose owner hangs, or keeps restarting and failing."""
    joined_ms_by_member = {member.member_id: member.joined_at_ms for member in group.members}
    join_times_ms = [
        rebalance.at_ms for rebalance in group.rebalances if rebalance.cause == "member_joined"
    ]
    stuck_partitions = []
    for partition in group.partitions:
        if (
            not partition.lag_records
            or partition.committed is None
            or partition.member_id not in joined_ms_by_member
        ):
            continue
        if partition.held_by_transaction and partition.member_id not in idle_member_ids:
            continue
        committed_at_ms = partition.committed.committed_at_ms
        first_join_ms = min(
            [
                joined_ms_by_member[partition.member_id],
                *(join_ms for join_ms in join_times_ms if join_ms > committed_at_ms),
            ]
        )
        waited_ms = min((partition.lag_seconds or 0) * 1_000, now_ms - committed_at_ms)
        if partition.member_id in idle_member_ids or (
            waited_ms >= STUCK_MS and now_ms - first_join_ms >= RESTART_GRACE_MS
        ):
            stuck_partitions.append(partition)
    return stuck_partitions


def _first_unread_offset(lag: GroupPartitionLag) -> int | None:
    """Return the offset of the first uncommitted record, which may follow control batches."""
    if lag.end_offset is None or lag.lag_records is None:
        return None
    return lag.end_offset - lag.lag_records
