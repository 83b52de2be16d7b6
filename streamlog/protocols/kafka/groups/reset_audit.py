"""Audits the offset resets that arrive as an OffsetCommit without a member.

Kafka's admin clients reset offsets that way. A consumer that assigns its own partitions sends the same
request every few seconds, and nothing in it tells the two apart. So a connection's commits are audited
until they have become a steady series that only moves forward.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Final

from replication.ports import Clock, IncomingCall

AUDITED_COMMITS_PER_SERIES: Final = 3
"""The number of commits at the start of a series that are audited."""
SERIES_GAP_MS: Final = 60_000
"""A commit after a longer pause begins a new series."""

Offsets = Mapping[tuple[str, int], int]
"""Offsets by topic name and partition."""


class OffsetResetAudit:
    """Writes an audit entry when an OffsetCommit on one connection looks like an offset reset.

    It sees only commits from outside the group, which both admin tools and standalone consumers send.
    """

    def __init__(
        self, write: Callable[[IncomingCall, Mapping[str, object], str], None], clock: Clock
    ) -> None:
        self._write_audit_entry = write
        self._clock = clock
        self._last_group_and_outcome = ("", "")
        """The group and the outcome that the commits of the present series share."""
        self._consecutive_commit_count = 0
        self._last_commit_ms = -math.inf
        self._last_committed_offsets: dict[tuple[str, int], int] = {}

    def record_commit(self, call: IncomingCall, group: str, offsets: Offsets, outcome: str) -> None:
        """Note a finished offset commit, and write it to the audit log if it may be an offset reset.

        That is the case if it moves an offset backward, or is among the first few commits of a series.
        `outcome` is "OK", the name of an error reason, or "UNKNOWN".
        """
        now_ms = self._clock.monotonic_ms()
        if (
            self._last_group_and_outcome != (group, outcome)
            or now_ms - self._last_commit_ms > SERIES_GAP_MS
        ):
            self._last_group_and_outcome = (group, outcome)
            self._consecutive_commit_count = 0
            self._last_committed_offsets = {}
        is_rewind = any(
            offset < max(0, self._last_committed_offsets.get(partition, 0))
            for partition, offset in offsets.items()
        )
        self._consecutive_commit_count = self._consecutive_commit_count + 1
        self._last_commit_ms = now_ms
        self._last_committed_offsets.update(offsets)
        if is_rewind or self._consecutive_commit_count <= AUDITED_COMMITS_PER_SERIES:
            offset_entries = [
                {"topic": topic, "partition": number, "offset": offset}
                for (topic, number), offset in offsets.items()
            ]
            self._write_audit_entry(call, {"group": group, "offsets": offset_entries}, outcome)
