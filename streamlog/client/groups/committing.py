"""Decides which offsets are committed, when, and under which epoch.

Invariants:
- An automatic commit covers no record that the application may still be working on. It is never
  below an offset that is committed or in flight (see `progress`).
- Offsets are committed under an epoch in which the member owned the partition when it read the
  records. Offsets from an earlier grant are refused here, before they are sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from streamlog.client.callbacks import call_and_log_errors
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.consume.starting import GroupStart
from streamlog.client.errors import (
    ClientError,
    CommitRefused,
    ConnectionLost,
    TopicUnknown,
    WrongUse,
)
from streamlog.client.groups.answer_timeouts import CommitTimeouts
from streamlog.client.groups.commits import OffsetCommitQueue, OnOutcome, PendingCommit
from streamlog.client.groups.committed_offsets import CommittedOffsetsClient
from streamlog.client.groups.coordinator_calls import is_worth_retrying
from streamlog.client.groups.member import LocalMemberState, PartitionId
from streamlog.client.groups.options import OffsetAndMetadata, OnCommit
from streamlog.client.groups.progress import ConsumerProgress, SentOffset
from streamlog.client.log import LOG
from streamlog.client.records import TopicPartition
from streamlog.client.tasks import Tasks
from streamlog.client.transport import ClientClock
from streamlog.model.errors import DEADLINE_EXCEEDED, Reason
from streamlog.v1.transaction_service_pb2 import StageOffsetsRequest

Offsets = Mapping[TopicPartition, OffsetAndMetadata]


@dataclass(frozen=True, slots=True)
class TransactionOffsets:
    """The offsets that a consumer commits as part of a transaction."""

    requests: list[StageOffsetsRequest]
    """The requests that add the offsets to the transaction, one for each member epoch.

    The transaction sets the fields that identify it before it sends them.
    """
    commit_callbacks: list[Callable[[], None]]
    """The functions that update the consumer's progress once the transaction has committed."""

    def note_committed(self) -> None:
        """Let the consumer know that the transaction has committed."""
        for callback in self.commit_callbacks:
            callback()


class ConsumerCommitter:
    """Chooses and queues a consumer's offset commits, whether or not it is a group member."""

    member: LocalMemberState | None = None
    """The member's state, once the consumer has joined. The membership stream then sends the commits."""
    is_standalone = False
    """Whether the consumer will never join, and so sends its commits with unary calls."""
    in_callback = False
    """Whether a rebalance callback such as `on_revoked` is running.

    A commit without explicit offsets then leaves out the records that are still being processed.
    """

    def __init__(
        self,
        group: str,
        commits: OffsetCommitQueue,
        progress: ConsumerProgress,
        placement: StartOffsetResolver,
        committed: CommittedOffsetsClient,
        metadata: ClusterMetadata,
        clock: ClientClock,
        tasks: Tasks,
        *,
        automatic: bool,
    ) -> None:
        self._group = group
        self._commits = commits
        self._progress = progress
        self._start_resolver = placement
        self._offsets_client = committed
        self._metadata = metadata
        self._clock = clock
        self._tasks = tasks
        self._is_auto_commit = automatic
        self.timeouts = CommitTimeouts(metadata.policy.total_timeout_ms)
        self._commit_answered = asyncio.Event()
        self._refused_partitions: dict[TopicPartition, None] = {}
        """The partitions whose offsets the coordinator has refused since the last automatic commit began.

        Only background commits without a callback are counted, including those of start offsets.
        """

    # Commits by the application.

    async def commit(self, offsets: Offsets | None) -> None:
        """Commit these offsets, or by default the consumer's progress, and wait for the coordinator.

        Raises CommitRefused, ConnectionLost or BufferFull, or ClientClosed if the consumer closes.
        """
        offsets_to_commit = self._offsets_to_commit(offsets)
        if not offsets_to_commit:
            return
        if self.member is None:
            await self._metadata.partition_ids(offsets_to_commit)
        outcome_future: asyncio.Future[ClientError | None] = (
            asyncio.get_running_loop().create_future()
        )

        def on_outcome(error: ClientError | None) -> None:
            if not outcome_future.done():
                outcome_future.set_result(error)

        queued_commits = self._enqueue(
            offsets_to_commit,
            on_outcome,
            merges=False,
            by_application=self._sets_processed_offset(offsets),
        )
        try:
            error = await self.timeouts.wait(outcome_future)
        except TimeoutError:
            raise ConnectionLost(
                f"the coordinator of group {self._group} did not answer the commit within"
                f" {self.timeouts.timeout_ms:.0f} ms",
                code=DEADLINE_EXCEEDED,
                retriable=True,
                indefinite=any(commit.was_sent for commit in queued_commits),
            ) from None
        finally:
            for commit in queued_commits:
                self._commits.abandon(commit)
        if error is not None:
            raise error

    def commit_nowait(self, offsets: Offsets | None, on_commit: OnCommit | None) -> None:
        """Queue a commit of these offsets, or by default the consumer's progress, without waiting.

        Raises BufferFull, or CommitRefused if the refusal is immediate and there is no `on_commit`.
        """
        requested_offsets: dict[TopicPartition, OffsetAndMetadata] = dict(offsets or {})
        try:
            offsets_to_commit = self._offsets_to_commit(offsets)
        except CommitRefused as error:
            if on_commit is None:
                raise
            call_and_log_errors(on_commit, error, requested_offsets)
            return
        if not offsets_to_commit:
            if on_commit is not None:
                call_and_log_errors(on_commit, None, {})
            return
        on_outcome = self._outcome_callback(offsets_to_commit, on_commit)
        self._enqueue(
            offsets_to_commit,
            on_outcome,
            merges=True,
            by_application=self._sets_processed_offset(offsets),
        )

    def _sets_processed_offset(self, offsets: Offsets | None) -> bool:
        """Return whether a commit overrides the consumer's own record of what has been processed.

        The committed offset then says which records the application has finished. That is so for every
        commit by the application, except one in a rebalance callback with `offsets` None.
        """
        return offsets is not None or not self.in_callback

    def _offsets_to_commit(
        self, offsets: Offsets | None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the given offsets, or by default the consumer's uncommitted progress.

        Raises CommitRefused if the member does not own a partition, or has lost it since it was read.
        """
        if offsets is None:
            lost_partitions = self._progress.partitions_lost_while_processing
            if lost_partitions and not self.in_callback:
                raise _not_owned_error(
                    lost_partitions, "they were lost after their records were read"
                )
            uncommitted_offsets = self._progress.uncommitted_offsets(
                self.partitions, handed=not self.in_callback
            )
            return {
                topic_partition: OffsetAndMetadata(offset)
                for topic_partition, offset in uncommitted_offsets.items()
            }
        if self.member is not None:
            owned_partitions = self.member.owned_by_name
            unowned_partitions = [
                topic_partition
                for topic_partition in offsets
                if topic_partition not in owned_partitions
            ]
            if unowned_partitions:
                raise _not_owned_error(unowned_partitions, "the consumer does not own them now")
            stale_partitions = [
                topic_partition
                for topic_partition in offsets
                if self._progress.was_read_before_loss(topic_partition)
            ]
            if stale_partitions:
                raise _not_owned_error(
                    stale_partitions,
                    "they were lost and assigned again after their records were"
                    " read; to set a position, seek there first",
                )
        return dict(offsets)

    # Commits in a transaction.

    async def offsets_for_transaction(self, offsets: Offsets | None) -> TransactionOffsets:
        """Build the requests that add these offsets, or the consumer's progress, to a transaction.

        Raises CommitRefused, or WrongUse if the consumer commits automatically.
        """
        if self._is_auto_commit:
            raise WrongUse(
                "automatic commits would cover records whose transaction is aborted; make the"
                " consumer with auto_commit_ms=None"
            )
        if offsets is None:
            # The transaction may hold results of these records, which the next owner reads again.
            if (lost_partition := self._progress.partition_lost_uncommitted) is not None:
                reason = (
                    "it was lost with uncommitted records; close this consumer, and make another"
                )
                raise _not_owned_error([lost_partition], reason)
            progress_offsets = self._offsets_to_commit(None).items()
            offsets_to_commit = {
                topic_partition: offset_and_metadata
                for topic_partition, offset_and_metadata in progress_offsets
                if self._progress.has_uncommitted_reads(topic_partition)
            }
        else:
            offsets_to_commit = self._offsets_to_commit(offsets)
        commit_callbacks = [
            self._progress.transaction_commit_callback(topic_partition, commit_entry.offset)
            for topic_partition, commit_entry in offsets_to_commit.items()
        ]
        if (member := self.member) is None:
            partition_ids = await self._metadata.partition_ids(offsets_to_commit)
        else:
            partition_ids = {
                topic_partition: member.owned_by_name[topic_partition].partition
                for topic_partition in offsets_to_commit
            }
        requests_by_epoch: dict[int, StageOffsetsRequest] = {}
        for topic_partition, commit_entry in offsets_to_commit.items():
            epoch = member.owned_by_name[topic_partition].epoch if member else 0
            if epoch not in requests_by_epoch:
                requests_by_epoch[epoch] = StageOffsetsRequest(
                    group=self._group,
                    member_id=member.member_id if member else "",
                    member_epoch=epoch,
                )
            requests_by_epoch[epoch].offsets.add(
                topic_id=partition_ids[topic_partition][0],
                partition=topic_partition.partition,
                **commit_entry._asdict(),
            )
        return TransactionOffsets(list(requests_by_epoch.values()), commit_callbacks)

    # Automatic commits.

    async def keep(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit the start offsets that a reset policy such as "latest" chose for these partitions.

        A later owner then resumes there instead of applying the policy again. Wait for the coordinator's
        answer, and ignore errors.
        """
        offsets_to_commit = {
            topic_partition: OffsetAndMetadata(offset)
            for topic_partition, offset in offsets.items()
            if self._partition_id_of(topic_partition) is not None
        }
        if not offsets_to_commit:
            return  # The partitions were revoked meanwhile.
        log_outcome = self._outcome_callback(offsets_to_commit, None)
        answered_event = asyncio.Event()

        def on_outcome(error: ClientError | None) -> None:
            log_outcome(error)
            answered_event.set()

        try:
            self._enqueue(offsets_to_commit, on_outcome, merges=True, by_application=False)
            async with asyncio.timeout(self._metadata.policy.total_timeout_ms / 1_000):
                await answered_event.wait()
        except (ClientError, TimeoutError):
            pass  # Read them anyway. The next commit covers them.

    async def commit_periodically(self, interval_ms: int) -> None:
        """Commit the offsets of processed records at every interval, until cancelled."""
        while True:
            await asyncio.sleep(interval_ms / 1_000)
            self._refused_partitions.clear()
            self.commit_processed(self.partitions)

    def commit_processed(self, partitions: Sequence[TopicPartition]) -> None:
        """Queue a commit of the processed records of these partitions."""
        offsets = self._progress.unsent_offsets(partitions)
        if not offsets:
            return
        offsets_to_commit = {
            topic_partition: OffsetAndMetadata(offset)
            for topic_partition, offset in offsets.items()
        }
        try:
            self._enqueue(
                offsets_to_commit,
                self._outcome_callback(offsets_to_commit, None),
                merges=True,
                by_application=False,
            )
        except ClientError:
            return  # Too many commits are pending. The next round has newer offsets.

    async def flush_commits(self, partitions: Sequence[TopicPartition], until_ms: float) -> None:
        """Make a last automatic commit of these partitions, if automatic commits are on.

        Then wait until none of their commits is pending, or until `until_ms`.
        """
        remaining_s = max(until_ms - self._clock.monotonic_ms(), 0.0) / 1_000
        try:
            async with asyncio.timeout(remaining_s):
                await self.wait_for_pending_commits(partitions)
                while True:
                    self._refused_partitions.clear()
                    if self._is_auto_commit:
                        self.commit_processed(partitions)
                    await self.wait_for_pending_commits(partitions)
                    if self._refused_partitions.keys().isdisjoint(partitions):
                        break
                    # Retry without the lost partitions, so that the others are committed.
                    partitions = [
                        topic_partition
                        for topic_partition in partitions
                        if topic_partition not in self._refused_partitions
                    ]
        except TimeoutError:
            pass  # The next owner reads the uncommitted records again.

    async def wait_for_pending_commits(self, partitions: Sequence[TopicPartition]) -> None:
        """Wait until these partitions have no pending commit."""
        partition_ids = [
            partition_id
            for topic_partition in partitions
            if (partition_id := self._partition_id_of(topic_partition)) is not None
        ]
        while self._commits.has_pending_for(partition_ids):
            self._commit_answered.clear()
            await self._commit_answered.wait()

    # Commits of a non-member.

    def switch_to_non_member(self) -> None:
        """Switch to committing offsets without ever joining the consumer group.

        This happens when the application assigns partitions itself, or commits before it subscribes.
        """
        if not self.is_standalone:
            self.is_standalone = True
            self._start_resolver.fetch_committed = self._fetch_start_positions
            self._tasks.start(self._send_commits_as_non_member())

    async def _fetch_start_positions(
        self, partitions: Sequence[TopicPartition]
    ) -> dict[TopicPartition, GroupStart]:
        """Wait for these partitions' pending commits, and then fetch where the group resumes them."""
        await self.wait_for_pending_commits(partitions)
        return await self._offsets_client.fetch_start_positions(partitions)

    async def _send_commits_as_non_member(self) -> None:
        """Send the queued commits of a consumer that is not a group member, until cancelled."""
        while True:
            await self._commits.send_needed.wait()
            self._commits.send_needed.clear()
            while (commit := self._commits.next()) is not None:
                try:
                    await self._offsets_client.store(commit)
                    self._commits.on_response(commit.sequence, None)
                except ClientError as error:
                    if is_worth_retrying(error):
                        self._commits.on_retries_exhausted(commit.sequence, error)
                    else:
                        self._commits.on_response(commit.sequence, error)

    # Queueing commits.

    def _enqueue(
        self,
        offsets: Mapping[TopicPartition, OffsetAndMetadata],
        on_outcome: OnOutcome,
        *,
        merges: bool,
        by_application: bool,
    ) -> list[PendingCommit]:
        """Queue the offsets for sending, as one commit for each member epoch among their partitions.

        Usually there is only one epoch. Partitions that are being revoked keep an older one.
        """
        partitions_by_epoch: dict[int, dict[PartitionId, TopicPartition]] = {}
        for topic_partition in offsets:
            partition_id = self._partition_id_of(topic_partition)
            if partition_id is None:
                raise TopicUnknown(
                    f"topic {topic_partition.topic} is not known; commit after reading it, or wait with"
                    " `commit`",
                    reason=Reason.UNKNOWN_TOPIC.name,
                )
            epoch = 0 if self.member is None else self.member.owned_by_name[topic_partition].epoch
            partitions_by_epoch.setdefault(epoch, {})[partition_id] = topic_partition
        pending_commit_count = len(partitions_by_epoch)
        first_error = None
        sent_offsets: dict[TopicPartition, SentOffset | None] = {}

        def on_epoch_outcome(error: ClientError | None, partitions: list[TopicPartition]) -> None:
            nonlocal pending_commit_count, first_error
            for topic_partition in partitions:
                is_indefinite = error is not None and error.indefinite
                self._progress.on_commit_ended(
                    topic_partition,
                    sent_offsets[topic_partition],
                    stored=error is None,
                    maybe=is_indefinite,
                )
            pending_commit_count -= 1
            first_error = first_error or error
            if not pending_commit_count:
                on_outcome(first_error)
            self._commit_answered.set()

        if self.member is None:
            self.switch_to_non_member()
        queued_commits: list[PendingCommit] = []
        for epoch, partitions_by_id in partitions_by_epoch.items():
            epoch_partitions = list(partitions_by_id.values())
            queued_commits.append(
                self._commits.add(
                    epoch,
                    {
                        partition_id: offsets[topic_partition]
                        for partition_id, topic_partition in partitions_by_id.items()
                    },
                    partitions_by_id,
                    partial(on_epoch_outcome, partitions=epoch_partitions),
                    merges=merges,
                )
            )
            for topic_partition in epoch_partitions:
                sent_offsets[topic_partition] = self._progress.on_commit_sent(
                    topic_partition, offsets[topic_partition].offset, by_application=by_application
                )
        return queued_commits

    def _outcome_callback(
        self, offsets_to_commit: dict[TopicPartition, OffsetAndMetadata], on_commit: OnCommit | None
    ) -> OnOutcome:
        def on_outcome(error: ClientError | None) -> None:
            if on_commit is not None:
                call_and_log_errors(on_commit, error, offsets_to_commit)
            elif error is not None:
                if isinstance(error, CommitRefused):
                    self._refused_partitions.update(dict.fromkeys(error.partitions))
                LOG.warning(
                    "group_commit_failed",
                    extra={"group": self._group, "reason": error.reason, "error": error.message},
                )

        return on_outcome

    @property
    def partitions(self) -> list[TopicPartition]:
        """The partitions that the consumer reads."""
        return (
            self._start_resolver.assignment
            if self.member is None
            else list(self.member.owned_by_name)
        )

    def _partition_id_of(self, topic_partition: TopicPartition) -> PartitionId | None:
        if self.member is not None:
            owned_partition = self.member.owned_by_name.get(topic_partition)
            return None if owned_partition is None else owned_partition.partition
        topic = self._metadata.known_topic(topic_partition.topic)
        return None if topic is None else (topic.topic_id, topic_partition.partition)


def _not_owned_error(partitions: Sequence[TopicPartition], reason: str) -> CommitRefused:
    partition_names = ", ".join(
        f"{topic_partition.topic}/{topic_partition.partition}"
        for topic_partition in partitions[:10]
    )
    return CommitRefused(
        f"nothing was committed, because of {partition_names}: {reason}",
        reason=Reason.STALE_MEMBER_EPOCH.name,
        code=Reason.STALE_MEMBER_EPOCH.info.code,
        partitions=partitions,
    )
