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
    """One request for each member epoch. The transaction fills in its own identity."""
    commit_callbacks: list[Callable[[], None]]
    """The functions that update the consumer's progress once the transaction has committed."""

    def note_committed(self) -> None:
        """Let the consumer know that the transaction has committed."""
        for note in self.commit_callbacks:
            note()


class ConsumerCommitter:
    """Chooses and queues a consumer's offset commits, whether or not it is a group member."""

    member: LocalMemberState | None = None
    """The member's state, once the consumer has joined. The membership stream then sends the commits."""
    is_standalone = False
    """Whether the consumer will never join, and so sends its commits with unary calls."""
    in_callback = False
    """Whether a rebalance callback is running. Its commits leave out the records still in process."""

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
        """The partitions whose background commits were refused in the current round of commits."""

    # Commits by the application.

    async def commit(self, offsets: Offsets | None) -> None:
        """Commit these offsets, or by default the consumer's progress, and wait for the coordinator.

        Raises CommitRefused, ConnectionLost or BufferFull, or ClientClosed if the consumer closes.
        """
        chosen = self._offsets_to_commit(offsets)
        if not chosen:
            return
        if self.member is None:
            await self._metadata.partition_ids(chosen)
        ended: asyncio.Future[ClientError | None] = asyncio.get_running_loop().create_future()

        def on_outcome(error: ClientError | None) -> None:
            if not ended.done():
                ended.set_result(error)

        added = self._enqueue(
            chosen, on_outcome, merges=False, by_application=self._sets_processed_offset(offsets)
        )
        try:
            error = await self.timeouts.wait(ended)
        except TimeoutError:
            raise ConnectionLost(
                f"the coordinator of group {self._group} did not answer the commit within"
                f" {self.timeouts.timeout_ms:.0f} ms",
                code=DEADLINE_EXCEEDED,
                retriable=True,
                indefinite=any(commit.was_sent for commit in added),
            ) from None
        finally:
            for commit in added:
                self._commits.abandon(commit)
        if error is not None:
            raise error

    def commit_nowait(self, offsets: Offsets | None, on_commit: OnCommit | None) -> None:
        """Queue a commit.

        Raises BufferFull, or CommitRefused if the refusal is immediate and there is no `on_commit`.
        """
        requested_offsets: dict[TopicPartition, OffsetAndMetadata] = dict(offsets or {})
        try:
            chosen = self._offsets_to_commit(offsets)
        except CommitRefused as error:
            if on_commit is None:
                raise
            call_and_log_errors(on_commit, error, requested_offsets)
            return
        if not chosen:
            if on_commit is not None:
                call_and_log_errors(on_commit, None, {})
            return
        on_outcome = self._outcome_callback(chosen, on_commit)
        self._enqueue(
            chosen, on_outcome, merges=True, by_application=self._sets_processed_offset(offsets)
        )

    def _sets_processed_offset(self, offsets: Offsets | None) -> bool:
        """Return whether a commit of `offsets` decides which returned records count as processed.

        Every commit by the application does, except one without explicit offsets in a rebalance callback.
        """
        return offsets is not None or not self.in_callback

    def _offsets_to_commit(
        self, offsets: Offsets | None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the given offsets, or by default the consumer's uncommitted progress.

        Raises CommitRefused if the member does not own a partition, or has lost it since it was read.
        """
        if offsets is None:
            lost = self._progress.partitions_lost_while_processing
            if lost and not self.in_callback:
                raise _not_owned_error(lost, "they were lost after their records were read")
            found = self._progress.uncommitted_offsets(self.partitions, handed=not self.in_callback)
            return {pair: OffsetAndMetadata(offset) for pair, offset in found.items()}
        if self.member is not None:
            by_pair = self.member.owned_by_name
            not_owned = [pair for pair in offsets if pair not in by_pair]
            if not_owned:
                raise _not_owned_error(not_owned, "the consumer does not own them now")
            stale = [pair for pair in offsets if self._progress.was_read_before_loss(pair)]
            if stale:
                raise _not_owned_error(
                    stale,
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
            if (dropped := self._progress.partition_lost_uncommitted) is not None:
                why = "it was lost with uncommitted records; close this consumer, and make another"
                raise _not_owned_error([dropped], why)
            found = self._offsets_to_commit(None).items()
            chosen = {pair: at for pair, at in found if self._progress.has_uncommitted_reads(pair)}
        else:
            chosen = self._offsets_to_commit(offsets)
        notes = [
            self._progress.transaction_commit_callback(pair, at.offset)
            for pair, at in chosen.items()
        ]
        if (member := self.member) is None:
            ids = await self._metadata.partition_ids(chosen)
        else:
            ids = {pair: member.owned_by_name[pair].partition for pair in chosen}
        requests: dict[int, StageOffsetsRequest] = {}
        for pair, at in chosen.items():
            epoch = member.owned_by_name[pair].epoch if member else 0
            if epoch not in requests:
                requests[epoch] = StageOffsetsRequest(
                    group=self._group,
                    member_id=member.member_id if member else "",
                    member_epoch=epoch,
                )
            requests[epoch].offsets.add(
                topic_id=ids[pair][0], partition=pair.partition, **at._asdict()
            )
        return TransactionOffsets(list(requests.values()), notes)

    # Automatic commits.

    async def keep(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit the start offsets of partitions, and wait for the answer, ignoring errors."""
        chosen = {
            pair: OffsetAndMetadata(offset)
            for pair, offset in offsets.items()
            if self._partition_id_of(pair) is not None
        }
        if not chosen:
            return  # The partitions were revoked meanwhile.
        report = self._outcome_callback(chosen, None)
        answered = asyncio.Event()

        def on_outcome(error: ClientError | None) -> None:
            report(error)
            answered.set()

        try:
            self._enqueue(chosen, on_outcome, merges=True, by_application=False)
            async with asyncio.timeout(self._metadata.policy.total_timeout_ms / 1_000):
                await answered.wait()
        except (ClientError, TimeoutError):
            pass  # Read them anyway. The next commit covers them.

    async def commit_periodically(self, interval_ms: int) -> None:
        """Commit the offsets of processed records at every interval, until cancelled."""
        while True:
            await asyncio.sleep(interval_ms / 1_000)
            self._refused_partitions.clear()
            self.commit_processed(self.partitions)

    def commit_processed(self, pairs: Sequence[TopicPartition]) -> None:
        """Queue a commit of the processed records of these partitions."""
        offsets = self._progress.unsent_offsets(pairs)
        if not offsets:
            return
        chosen = {pair: OffsetAndMetadata(offset) for pair, offset in offsets.items()}
        try:
            self._enqueue(
                chosen, self._outcome_callback(chosen, None), merges=True, by_application=False
            )
        except ClientError:
            return  # Too many commits are pending. The next round has newer offsets.

    async def flush_commits(self, pairs: Sequence[TopicPartition], until_ms: float) -> None:
        """Make a last automatic commit of these partitions, if automatic commits are on.

        Then wait until none of their commits is pending, or until `until_ms`.
        """
        left_s = max(until_ms - self._clock.monotonic_ms(), 0.0) / 1_000
        try:
            async with asyncio.timeout(left_s):
                await self.wait_for_pending_commits(pairs)
                while True:
                    self._refused_partitions.clear()
                    if self._is_auto_commit:
                        self.commit_processed(pairs)
                    await self.wait_for_pending_commits(pairs)
                    if self._refused_partitions.keys().isdisjoint(pairs):
                        break
                    # Retry without the lost partitions, so that the others are committed.
                    pairs = [pair for pair in pairs if pair not in self._refused_partitions]
        except TimeoutError:
            pass  # The next owner reads the uncommitted records again.

    async def wait_for_pending_commits(self, pairs: Sequence[TopicPartition]) -> None:
        """Wait until these partitions have no pending commit."""
        ids = [key for pair in pairs if (key := self._partition_id_of(pair)) is not None]
        while self._commits.has_pending_for(ids):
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
        self, pairs: Sequence[TopicPartition]
    ) -> dict[TopicPartition, GroupStart]:
        """Wait for these partitions' pending commits, and then fetch where the group resumes them."""
        await self.wait_for_pending_commits(pairs)
        return await self._offsets_client.fetch_start_positions(pairs)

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
        by_epoch: dict[int, dict[PartitionId, TopicPartition]] = {}
        for pair in offsets:
            key = self._partition_id_of(pair)
            if key is None:
                raise TopicUnknown(
                    f"topic {pair.topic} is not known; commit after reading it, or wait with"
                    " `commit`",
                    reason=Reason.UNKNOWN_TOPIC.name,
                )
            epoch = 0 if self.member is None else self.member.owned_by_name[pair].epoch
            by_epoch.setdefault(epoch, {})[key] = pair
        left = len(by_epoch)
        first = None
        sent: dict[TopicPartition, SentOffset | None] = {}

        def on_epoch_outcome(error: ClientError | None, pairs: list[TopicPartition]) -> None:
            nonlocal left, first
            for pair in pairs:
                maybe = error is not None and error.indefinite
                self._progress.on_commit_ended(pair, sent[pair], stored=error is None, maybe=maybe)
            left -= 1
            first = first or error
            if not left:
                on_outcome(first)
            self._commit_answered.set()

        if self.member is None:
            self.switch_to_non_member()
        added: list[PendingCommit] = []
        for epoch, names in by_epoch.items():
            pairs = list(names.values())
            added.append(
                self._commits.add(
                    epoch,
                    {key: offsets[pair] for key, pair in names.items()},
                    names,
                    partial(on_epoch_outcome, pairs=pairs),
                    merges=merges,
                )
            )
            for pair in pairs:
                sent[pair] = self._progress.on_commit_sent(
                    pair, offsets[pair].offset, by_application=by_application
                )
        return added

    def _outcome_callback(
        self, chosen: dict[TopicPartition, OffsetAndMetadata], on_commit: OnCommit | None
    ) -> OnOutcome:
        def on_outcome(error: ClientError | None) -> None:
            if on_commit is not None:
                call_and_log_errors(on_commit, error, chosen)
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

    def _partition_id_of(self, pair: TopicPartition) -> PartitionId | None:
        if self.member is not None:
            hold = self.member.owned_by_name.get(pair)
            return None if hold is None else hold.partition
        topic = self._metadata.known_topic(pair.topic)
        return None if topic is None else (topic.topic_id, pair.partition)


def _not_owned_error(pairs: Sequence[TopicPartition], why: str) -> CommitRefused:
    named = ", ".join(f"{pair.topic}/{pair.partition}" for pair in pairs[:10])
    return CommitRefused(
        f"nothing was committed, because of {named}: {why}",
        reason=Reason.STALE_MEMBER_EPOCH.name,
        code=Reason.STALE_MEMBER_EPOCH.info.code,
        partitions=pairs,
    )
