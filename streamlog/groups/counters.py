"""Counts the commits and rebalances of the coordinators that a node leads, for its metrics."""

from __future__ import annotations

from collections.abc import Iterable

from consumer_groups.records import Cause, EpochBumped, OffsetsCommitted, Record
from consumer_groups.responses import BatchedCommitsResult


class GroupCounters:
    """Counts offset commits and rebalances that this node has coordinated since it started."""

    def __init__(self) -> None:
        self.commits = 0
        """The successful commits of members and non-members, including resets."""
        self.committed_offsets = 0
        self.rebalances: dict[Cause, int] = dict.fromkeys(Cause, 0)

    def count_applied_records(self, records: Iterable[Record]) -> None:
        """Count the offset commits and rebalances in records that this node committed as leader."""
        for record in records:
            if isinstance(record, OffsetsCommitted):
                self.commits += 1
                self.committed_offsets += len(record.offsets)
            elif isinstance(record, EpochBumped):
                self.rebalances[record.cause] += 1

    def count_merged_commits(self, batch_result: BatchedCommitsResult) -> None:
        """Count the offset commits that batching merged into the log record of another commit.

        `count_applied_records` sees only the merged record.
        """
        self.commits += batch_result.merged_commits
        self.committed_offsets += batch_result.merged_offsets
