"""What a leading coordinator keeps of classic groups beside the log. Its successor needs none of it."""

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
"""Beyond it the oldest is forgotten; its client asks for another."""


class ClassicWaits:
    """Member ids that wait to be used (KIP-394), and requests that wait for their group."""

    def __init__(self) -> None:
        self._pending: dict[tuple[GroupName, MemberId], bool] = {}
        self._changed: dict[GroupName, asyncio.Event] = {}

    def add_pending(self, name: GroupName, member_id: MemberId) -> None:
        """A new member may join with this id."""
        self._pending[name, member_id] = True
        if len(self._pending) > PENDING_IDS_MAX:
            del self._pending[next(iter(self._pending))]

    def take_pending(self, name: GroupName, member_id: MemberId) -> bool:
        """True only once: a member that was expired must learn that it lost its partitions."""
        return self._pending.pop((name, member_id), False)

    async def changed(self, name: GroupName, timeout_ms: float) -> None:
        """Until the group has another phase or loses a member, or the time is over."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1_000):
                await self._changed.setdefault(name, asyncio.Event()).wait()

    def follow(self, records: Iterable[Record]) -> None:
        """These were committed."""
        for record in records:
            if record.group in self._changed and _ends_waits(record):
                self._changed.pop(record.group).set()

    def end(self) -> None:
        """This node leads no more."""
        for event in self._changed.values():
            event.set()


def _ends_waits(record: Record) -> bool:
    if isinstance(record, MemberJoined):
        return bool(record.replaces)
    return isinstance(record, RebalanceBegan | GenerationBegan | AssignmentsSent | MemberRemoved)
