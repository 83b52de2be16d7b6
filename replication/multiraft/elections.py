"""Schedules the election timeouts of all Raft groups of a node on a single timer.

A group is in the schedule only while it has no known leader, or while the heartbeats of its
leader's node do not yet list the group (see `heartbeat_sets`). A healthy group is not in the
schedule and costs nothing.

When a node fails, hundreds of elections become due at once. They start in small batches, at the
rate `elections_per_second`, so that heartbeats and votes are handled between the batches.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable

from replication.ports import Clock
from replication.types import GroupId

_BATCH_INTERVAL_MS = 10.0


class ElectionSchedule:
    """Keeps the election deadlines of all Raft groups of a node, and starts the elections that are due.

    Invariant: every group in `_deadlines_ms` has a heap entry at or before its deadline, and
    `_heap_deadlines_ms` records that entry. Heap entries that differ from `_heap_deadlines_ms` are
    stale.
    """

    def __init__(
        self, clock: Clock, elections_per_second: float, begin: Callable[[GroupId], None]
    ) -> None:
        self._clock = clock
        self._elections_per_batch = max(1, int(elections_per_second * _BATCH_INTERVAL_MS / 1_000))
        self._begin_election = begin
        self._deadlines_ms: dict[GroupId, float] = {}
        self._heap_deadlines_ms: dict[GroupId, float] = {}
        self._heap: list[tuple[float, GroupId]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at_ms = 0.0
        self._stopped = False

    def __len__(self) -> int:
        return len(self._deadlines_ms)

    def __contains__(self, group_id: GroupId) -> bool:
        return group_id in self._deadlines_ms

    def set_deadline(self, group_id: GroupId, due_ms: float) -> None:
        """Set the group's deadline to `due_ms` on the monotonic clock, replacing any other."""
        if self._stopped:
            return
        self._deadlines_ms[group_id] = due_ms
        queued_due_ms = self._heap_deadlines_ms.get(group_id)
        if queued_due_ms is None or due_ms < queued_due_ms:
            self._heap_deadlines_ms[group_id] = due_ms
            heapq.heappush(self._heap, (due_ms, group_id))
            self._arm_timer(due_ms)

    def postpone(self, group_id: GroupId, due_ms: float) -> None:
        """Move a group's election deadline to a later time, if it has one. This is a cheap operation."""
        if self._deadlines_ms.get(group_id, due_ms) < due_ms:
            self._deadlines_ms[group_id] = due_ms

    def cancel(self, group_id: GroupId) -> None:
        """Remove the group's deadline."""
        self._deadlines_ms.pop(group_id, None)

    def stop(self) -> None:
        """Cancel all deadlines and accept no new ones."""
        self._stopped = True
        self._deadlines_ms.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _arm_timer(self, at_ms: float) -> None:
        if self._timer is not None:
            if self._timer_at_ms <= at_ms:
                return
            self._timer.cancel()
        # uvloop rounds to milliseconds: less than one would spin until the deadline.
        delay_s = max(1.0, at_ms - self._clock.monotonic_ms()) / 1_000
        self._timer_at_ms = at_ms
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._start_due_elections)

    def _start_due_elections(self) -> None:
        self._timer = None
        now_ms = self._clock.monotonic_ms()
        started_count = 0
        while self._heap and started_count < self._elections_per_batch:
            queued_due_ms, group_id = self._heap[0]
            if queued_due_ms > now_ms:
                break
            heapq.heappop(self._heap)
            if self._heap_deadlines_ms.get(group_id) != queued_due_ms:
                continue
            del self._heap_deadlines_ms[group_id]
            due_ms = self._deadlines_ms.get(group_id)
            if due_ms is None:
                continue
            if due_ms > now_ms:
                self._heap_deadlines_ms[group_id] = due_ms
                heapq.heappush(self._heap, (due_ms, group_id))
                continue
            del self._deadlines_ms[group_id]
            started_count += 1
            self._begin_election(group_id)
        if self._heap and not self._stopped:
            self._arm_timer(
                max(self._heap[0][0], now_ms + _BATCH_INTERVAL_MS if started_count else now_ms)
            )
