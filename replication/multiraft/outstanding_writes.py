"""Tracks how long groups have waited for the disk, so that leaders step down when it stalls.

Writes become durable in batches that span all groups of a node, so the longest wait describes the
disk and not one group. Without this check, a leader that cannot write would still keep its
followers from campaigning (etcd issue 7617).
"""

from __future__ import annotations

from replication.types import GroupId


class OutstandingWrites:
    """Tracks how long each Raft group has waited for an fsync, in order to detect a stalled disk.

    Invariant: `_waiting_since_ms` is ordered by time, because every change moves the group to the end.
    """

    def __init__(self) -> None:
        self._waiting_since_ms: dict[GroupId, float] = {}

    def __len__(self) -> int:
        return len(self._waiting_since_ms)

    def on_write_started(self, group_id: GroupId, now_ms: float) -> None:
        """Start timing the group's wait for the disk, unless it already waits for an earlier write."""
        if group_id not in self._waiting_since_ms:
            self._waiting_since_ms[group_id] = now_ms

    def on_write_completed(self, group_id: GroupId, now_ms: float, *, all_durable: bool) -> None:
        """Record that some or all of the group's writes are durable."""
        self._waiting_since_ms.pop(group_id, None)
        if not all_durable:
            self._waiting_since_ms[group_id] = now_ms

    def forget(self, group_id: GroupId) -> None:
        """Stop tracking a group that has stopped."""
        self._waiting_since_ms.pop(group_id, None)

    def longest_wait_began_ms(self) -> float | None:
        """Return the time at which the longest wait began, or None if no write is pending."""
        return next(iter(self._waiting_since_ms.values()), None)

    def discount_pause(self, pause_ms: float) -> None:
        """Shorten all measured waits by `pause_ms`, the time for which the process was paused."""
        for group_id in self._waiting_since_ms:
            self._waiting_since_ms[group_id] += pause_ms
