"""The queue of commits, which are sent one at a time in the order of their requests.

With two commits in flight, the first could fail and be retried after the second was stored, and the
committed offset would move backwards. So each commit waits for the answer to the previous one.
Meanwhile, commits that nobody awaits are merged, and the newest offset of a partition wins.

A commit is safe to retry, on this stream or the next. It names the epoch of its offsets, and is
refused once that epoch is over.

Invariants:
- At most `WAITING_COMMITS_MAX` commits wait. One more raises BufferFull.
- Every requester of a commit is notified of its outcome exactly once.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from streamlog.client.errors import (
    BufferFull,
    ClientClosed,
    ClientError,
    CommitRefused,
    copy_error,
    is_access_error,
)
from streamlog.client.groups.coordinator_calls import is_worth_retrying
from streamlog.client.groups.member import PartitionId
from streamlog.client.groups.options import OffsetAndMetadata
from streamlog.client.records import TopicPartition
from streamlog.model.errors import FAILED_PRECONDITION, RESOURCE_EXHAUSTED
from streamlog.v1 import group_service_pb2 as pb

WAITING_COMMITS_MAX: Final = 1_000
CALLBACKS_MAX: Final = 10_000
"""The most calls that can be merged into one queued offset commit, each with its own callback."""

OnOutcome = Callable[[ClientError | None], None]


@dataclass(slots=True, eq=False)
class PendingCommit:
    """An offset commit that is queued or in flight, with the callbacks that will receive its outcome."""

    epoch: int
    offsets: dict[PartitionId, OffsetAndMetadata]
    partitions_by_id: dict[PartitionId, TopicPartition]
    callbacks: list[OnOutcome]
    may_merge: bool
    """Whether newer offsets may be merged into this commit, because nobody awaits it."""
    sequence: int = 0
    """The sequence number under which the commit was last sent."""
    was_sent: bool = False

    def message(self) -> list[pb.GroupOffset]:
        """Return the offsets as protobuf messages."""
        return [
            pb.GroupOffset(
                topic_id=topic_id,
                partition=partition,
                offset=offset_and_metadata.offset,
                metadata=offset_and_metadata.metadata,
            )
            for (topic_id, partition), offset_and_metadata in self.offsets.items()
        ]

    def end(self, error: ClientError | None) -> None:
        """Call the commit's callbacks with its error, or with None if it succeeded."""
        callbacks = self.callbacks
        self.callbacks = []
        for callback in callbacks:
            callback(error)


@dataclass(slots=True)
class OffsetCommitQueue:
    """The queue of a consumer's unsent offset commits, and the one commit that is in flight."""

    send_needed: asyncio.Event = field(default_factory=asyncio.Event)
    """An event that is set when there may be something to send to the coordinator."""
    _waiting: deque[PendingCommit] = field(default_factory=deque)
    _in_flight: PendingCommit | None = None
    _sequence: int = 0

    def add(
        self,
        epoch: int,
        offsets: Mapping[PartitionId, OffsetAndMetadata],
        names: Mapping[PartitionId, TopicPartition],
        on_outcome: OnOutcome,
        *,
        merges: bool,
    ) -> PendingCommit:
        """Queue an atomic commit of these offsets under the member epoch `epoch`, and return it.

        With `merges`, the offsets are added to the last queued commit, if that commit allows merging and
        has the same epoch. `on_outcome` receives the commit's error, or None. Raises BufferFull.
        """
        last_commit = self._waiting[-1] if self._waiting else None
        if (
            merges
            and last_commit is not None
            and last_commit.may_merge
            and last_commit.epoch == epoch
        ):
            if len(last_commit.callbacks) >= CALLBACKS_MAX:
                raise _queue_full_error(len(last_commit.callbacks), CALLBACKS_MAX)
            last_commit.offsets.update(offsets)
            last_commit.partitions_by_id.update(names)
            last_commit.callbacks.append(on_outcome)
            return last_commit
        if len(self._waiting) >= WAITING_COMMITS_MAX:
            raise _queue_full_error(len(self._waiting), WAITING_COMMITS_MAX)
        commit = PendingCommit(epoch, dict(offsets), dict(names), [on_outcome], merges)
        self._waiting.append(commit)
        self.send_needed.set()
        return commit

    def next(self) -> PendingCommit | None:
        """Take the oldest queued commit for sending. Return None if none waits or one is in flight."""
        if self._in_flight is not None or not self._waiting:
            return None
        self._sequence += 1
        commit = self._in_flight = self._waiting.popleft()
        commit.sequence = self._sequence
        commit.was_sent = True
        commit.may_merge = False
        return commit

    def on_response(self, sequence: int, error: ClientError | None) -> bool:
        """Handle the coordinator's answer to the commit in flight.

        Return False if the commit failed temporarily, and is queued to be sent again after a pause.
        """
        commit = self._in_flight
        if commit is None or commit.sequence != sequence:
            return True
        self._in_flight = None
        if error is not None and is_worth_retrying(error):
            self._waiting.appendleft(commit)
            return False
        commit.end(None if error is None else commit_refused_error(error, commit.partitions_by_id))
        if self._waiting:
            self.send_needed.set()
        return True

    def on_retries_exhausted(self, sequence: int, error: ClientError) -> None:
        """End the commit in flight with an error, because its retries are used up."""
        commit = self._in_flight
        if commit is not None and commit.sequence == sequence:
            self._in_flight = None
            commit.end(error)
            self.send_needed.set()

    def on_stream_lost(self) -> None:
        """Put the commit in flight back at the front of the queue."""
        commit = self._in_flight
        self._in_flight = None
        if commit is not None:
            self._waiting.appendleft(commit)

    def abandon(self, commit: PendingCommit) -> None:
        """Remove a commit whose caller has stopped waiting, unless it was already sent."""
        if commit in self._waiting and not commit.was_sent:
            self._waiting.remove(commit)
            commit.end(ClientError("the commit was abandoned before it was sent"))

    def refuse_all(self, error: ClientError) -> None:
        """Fail all queued and in-flight commits, because `error` has ended the group membership."""
        for commit in self._take_all():
            refusal = commit_refused_error(error, commit.partitions_by_id)
            refusal.indefinite |= commit.was_sent and is_access_error(error)
            commit.end(refusal)

    def close(self) -> None:
        """Fail all commits, because the consumer is closed."""
        for commit in self._take_all():
            commit.end(
                ClientClosed(
                    "the consumer was closed before its commit was answered",
                    code=FAILED_PRECONDITION,
                    indefinite=commit.was_sent,
                )
            )

    @property
    def pending_partitions(self) -> list[TopicPartition]:
        """The partitions that have unanswered commits."""
        return [
            topic_partition
            for commit in self._unanswered_commits
            for topic_partition in commit.partitions_by_id.values()
        ]

    def has_pending_for(self, partitions: Iterable[PartitionId]) -> bool:
        """Return whether any of these partitions has an unanswered commit."""
        partition_ids = dict.fromkeys(partitions)
        return any(
            not partition_ids.keys().isdisjoint(commit.offsets)
            for commit in self._unanswered_commits
        )

    @property
    def _unanswered_commits(self) -> list[PendingCommit]:
        """The unanswered commits, oldest first."""
        in_flight_commits = [] if self._in_flight is None else [self._in_flight]
        return [*in_flight_commits, *self._waiting]

    def _take_all(self) -> list[PendingCommit]:
        commits = self._unanswered_commits
        self._in_flight = None
        self._waiting.clear()
        return commits


def commit_refused_error(
    error: ClientError, names: Mapping[PartitionId, TopicPartition]
) -> ClientError:
    """Convert the coordinator's error for an offset commit to a CommitRefused.

    The result lists the partitions that the error names, or else all partitions of the commit. A login or
    permission error is only copied, because the application cannot recover from it by reading on.
    """
    if is_access_error(error):
        return copy_error(error)
    partitions_by_id_text = {
        f"{topic_id}/{partition}": topic_partition
        for (topic_id, partition), topic_partition in names.items()
    }
    refused_partitions = [
        partitions_by_id_text[partition_id_text]
        for partition_id_text in error.metadata.get("partitions", "").split(",")
        if partition_id_text in partitions_by_id_text
    ]
    return CommitRefused(
        error.message,
        reason=error.reason,
        code=error.code,
        metadata=error.metadata,
        retriable=error.retriable,
        indefinite=error.indefinite,
        partitions=refused_partitions or list(names.values()),
    )


def _queue_full_error(count: int, count_max: int) -> BufferFull:
    return BufferFull(
        f"{count} of at most {count_max} commits wait for the coordinator",
        code=RESOURCE_EXHAUSTED,
        retriable=True,
    )
