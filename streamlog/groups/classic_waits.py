"""Holds a coordinator's in-memory state for the groups that use Kafka's classic group protocol.

The state is the waiting JoinGroup and SyncGroup requests, and the member ids that were issued but
not used yet. A new leader starts without any.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from consumer_groups.records import (
    AssignmentsSent,
    GenerationBegan,
    MemberJoined,
    MemberRemoved,
    RebalanceBegan,
    Record,
)
from consumer_groups.types import GroupName, MemberId

PENDING_IDS_MAX: Final = 10_000
"""The most member ids that are issued but not used yet.

Above this limit, the oldest one is forgotten, and its client asks for another.
"""


class ClassicGroupWaiters:
    """Lets Kafka's JoinGroup and SyncGroup requests wait for their group to change.

    It also remembers the member ids that were issued to new members but not used yet (KIP-394).
    """

    def __init__(self) -> None:
        self._pending_member_ids: dict[tuple[GroupName, MemberId], bool] = {}
        self._change_events: dict[GroupName, asyncio.Event] = {}

    def add_pending_member_id(self, name: GroupName, member_id: MemberId) -> None:
        """Remember a member id that was issued to a new member, so that its next JoinGroup may use it."""
        self._pending_member_ids[name, member_id] = True
        if len(self._pending_member_ids) > PENDING_IDS_MAX:
            del self._pending_member_ids[next(iter(self._pending_member_ids))]

    def take_pending_member_id(self, name: GroupName, member_id: MemberId) -> bool:
        """Return whether this member id was issued and is still unused, and mark it as used.

        An id works only once, so that an expired member learns that it lost its partitions.
        """
        return self._pending_member_ids.pop((name, member_id), False)

    async def wait_for_change(self, name: GroupName, timeout_ms: float) -> None:
        """Wait until the group changes phase or loses a member, or until the timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1_000):
                await self._change_events.setdefault(name, asyncio.Event()).wait()

    def wake_for_records(self, records: Iterable[Record]) -> None:
        """Wake the waiting JoinGroup and SyncGroup requests of the groups that these records change."""
        for record in records:
            if record.group in self._change_events and _should_wake_waiters(record):
                self._change_events.pop(record.group).set()

    def wake_all(self) -> None:
        """Wake all waiting JoinGroup and SyncGroup requests, as this node no longer coordinates."""
        for event in self._change_events.values():
            event.set()


def _should_wake_waiters(record: Record) -> bool:
    if isinstance(record, MemberJoined):
        return bool(record.replaces)
    return isinstance(record, RebalanceBegan | GenerationBegan | AssignmentsSent | MemberRemoved)
