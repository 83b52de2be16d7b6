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
"""A partition is stuck when a record has waited this long, and nothing was committed meanwhile."""
RESTART_GRACE_MS: Final = 60_000
"""Consumers get this much time to come back and to make their first commit."""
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
        held = self.records
        what = f"the record at offset {held.start_offset}"
        if not self.is_one_record:
            what = f"the records at offsets {held.start_offset} to {held.end_offset - 1}"
        lasting = f" for {format_duration(held.for_ms)}" if held.for_ms else ""
        return f"member {self.member_id} has held {what} of {held.topic}/{held.partition}{lasting}"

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
    """The records that members hold. The causes come first, then those held longest."""

    @property
    def is_stuck(self) -> bool:
        """Whether any member is stuck, so that an operator has to act."""
        return bool(self.member_ids)

    @property
    def cause(self) -> UnfinishedRecords | None:
        """The records that the group is stuck on, or None if they are not known."""
        return next((each for each in self.holdings if each.is_cause), None)


def find_stall(group: GroupDescription, now_ms: int) -> GroupStall:
    """Return the partitions and members of a consumer group that make no progress.

    The group's description must include its lag. `now_ms` is the Unix time in milliseconds.
    """
    idle = {each.member_id for each in group.findings if each.kind == NO_PROGRESS}
    stuck = {(e.topic, e.partition): e for e in _stuck_partitions(group, idle, now_ms)}
    lags = {(each.topic, each.partition): each for each in group.partitions}
    holdings = []
    for member in group.members:
        for reported in member.held:
            lag = lags.get((reported.topic, reported.partition))
            if lag is None or lag.member_id != member.member_id:
                continue
            # A report is one heartbeat old, so a commit or a reset may have overtaken it.
            first = _first_unread_offset(lag)
            held = replace(reported, start_offset=max(reported.start_offset, first or 0))
            if held.start_offset >= held.end_offset:
                continue
            is_next = first == held.start_offset
            is_cause = (
                member.member_id in idle
                or held.for_ms >= STUCK_MS
                or (is_next and (held.topic, held.partition) in stuck)
            )
            holdings.append(UnfinishedRecords(member.member_id, held, is_next, is_cause))
    holdings.sort(key=lambda each: (not each.is_cause, -each.records.for_ms))
    owners = {each.member_id for each in stuck.values()}
    return GroupStall(
        tuple(sorted(stuck.values(), key=lambda each: -(each.lag_seconds or 0))),
        frozenset(idle | owners | {each.member_id for each in holdings if each.is_cause}),
        tuple(holdings),
    )


def describe_transaction_wait(group: GroupDescription, explained: Container[str] = ()) -> str:
    """Return a clause that names the group's partitions that wait for an open transaction, or "".

    Short waits are left out. So are the partitions in `explained`, which are named like "orders/0".
    """
    held = [
        f"{each.topic}/{each.partition}"
        for each in group.partitions
        if each.held_by_transaction and (each.lag_seconds or 0) * 1_000 >= TRANSACTION_WAIT_SHOWN_MS
    ]
    held = [each for each in held if each not in explained]
    return (
        f"the unread records of {join_first_names(held)} wait for an open transaction"
        if held
        else ""
    )


def _stuck_partitions(
    group: GroupDescription, idle: set[str], now_ms: int
) -> list[GroupPartitionLag]:
    """Return the partitions whose owner hangs, or keeps restarting and failing."""
    joined = {each.member_id: each.joined_at_ms for each in group.members}
    joins = [each.at_ms for each in group.rebalances if each.cause == "member_joined"]
    stuck = []
    for each in group.partitions:
        if not each.lag_records or each.committed is None or each.member_id not in joined:
            continue
        if each.held_by_transaction and each.member_id not in idle:
            continue
        committed_ms = each.committed.committed_at_ms
        tried_ms = min([joined[each.member_id], *(at for at in joins if at > committed_ms)])
        waited_ms = min((each.lag_seconds or 0) * 1_000, now_ms - committed_ms)
        if each.member_id in idle or (
            waited_ms >= STUCK_MS and now_ms - tried_ms >= RESTART_GRACE_MS
        ):
            stuck.append(each)
    return stuck


def _first_unread_offset(lag: GroupPartitionLag) -> int | None:
    """Return the offset of the first uncommitted record, which may follow control batches."""
    if lag.end_offset is None or lag.lag_records is None:
        return None
    return lag.end_offset - lag.lag_records
