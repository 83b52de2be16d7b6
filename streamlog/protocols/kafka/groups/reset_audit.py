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
"""How many of a connection's consecutive offset commits from outside a group are always audited.

They may be offset resets. Later commits of the series are audited only if they move an offset back.
"""
SERIES_GAP_MS: Final = 60_000
"""The longest pause between two offset commits on a connection that count as one series.

After a longer pause, the next commits are written to the audit log again as possible offset resets.
"""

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
        """The consumer group and the outcome, such as "OK", of the connection's last offset commit.

        A commit with another group or outcome begins a new series, whose first commits are audited.
        """
        self._consecutive_commit_count = 0
        self._last_commit_ms = -math.inf
        self._last_committed_offsets: dict[tuple[str, int], int] = {}

    def record_commit(
        self, call: IncomingCall, group_name: str, offsets: Offsets, outcome: str
    ) -> None:
        """Note a finished offset commit, and write it to the audit log if it may be an offset reset.

        That is the case if it moves an offset backward, or is among the first few commits of a series.
        `outcome` is "OK", the name of an error reason, or "UNKNOWN".
        """
        now_ms = self._clock.monotonic_ms()
        if (
            self._last_group_and_outcome != (group_name, outcome)
            or now_ms - self._last_commit_ms > SERIES_GAP_MS
        ):
            self._last_group_and_outcome = (group_name, outcome)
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
                {"topic": topic, "partition": partition_number, "offset": offset}
                for (topic, partition_number), offset in offsets.items()
            ]
            self._write_audit_entry(call, {"group": group_name, "offsets": offset_entries}, outcome)
