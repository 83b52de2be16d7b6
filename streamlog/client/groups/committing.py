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

from streamlog.client.callbacks import notify
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.consume.placement import Placement
from streamlog.client.consume.starting import GroupStart
from streamlog.client.errors import (
    ClientError,
    CommitRefused,
    ConnectionLost,
    TopicUnknown,
    WrongUse,
)
from streamlog.client.groups.answer_timeouts import AnswerTimeouts
from streamlog.client.groups.commits import Commit, Commits, OnOutcome
from streamlog.client.groups.committed_offsets import CommittedOffsets
from streamlog.client.groups.coordinator_calls import may_help
from streamlog.client.groups.member import Member, PartitionId
from streamlog.client.groups.options import OffsetAndMetadata, OnCommit
from streamlog.client.groups.progress import Progress, Sent
from streamlog.client.log import LOG
from streamlog.client.records import TopicPartition
from streamlog.client.tasks import Tasks
from streamlog.client.transport import Clock
from streamlog.model.errors import DEADLINE_EXCEEDED, Reason
from streamlog.v1.transaction_service_pb2 import StageOffsetsRequest

Offsets = Mapping[TopicPartition, OffsetAndMetadata]


@dataclass(frozen=True, slots=True)
class Staging:
    """The offsets that a consumer commits as part of a transaction."""

    requests: list[StageOffsetsRequest]
    """One request for each member epoch. The transaction fills in its own identity."""
    notes: list[Callable[[], None]]
    """The functions that update the consumer's progress once the transaction has committed."""

    def note_committed(self) -> None:
        """Let the consumer know that the transaction has committed."""
        for note in self.notes:
            note()


class Committing:
    """Chooses and queues a consumer's offset commits, whether or not it is a group member."""

    member: Member | None = None
    """The member's state, once the consumer has joined. The membership stream then sends the commits."""
    is_alone = False
    """Whether the consumer will never join, and so sends its commits with unary calls."""
    in_callback = False
    """Whether a rebalance callback is running. Its commits leave out the records still in process."""

    def __init__(
        self,
        group: str,
        commits: Commits,
        progress: Progress,
        placement: Placement,
        committed: CommittedOffsets,
        metadata: ClusterMetadata,
        clock: Clock,
        tasks: Tasks,
        *,
        automatic: bool,
    ) -> None:
        self._group, self._commits, self._progress = group, commits, progress
        self._placement, self._committed, self._metadata = placement, committed, metadata
        self._clock, self._tasks, self._automatic = clock, tasks, automatic
        self.timeouts = AnswerTimeouts(metadata.policy.total_timeout_ms)
        self._answered = asyncio.Event()
        self._refused: dict[TopicPartition, None] = {}
        """The partitions whose background commits were refused in the current round of commits."""

    # Commits by the application.

    async def commit(self, offsets: Offsets | None) -> None:
        """Commit, and wait for the answer.

        Raises CommitRefused, ConnectionLost or BufferFull, or ClientClosed if the consumer closes.
        """
        chosen = self._chosen(offsets)
        if not chosen:
            return
        if self.member is None:
            await self._metadata.partition_ids(chosen)
        ended: asyncio.Future[ClientError | None] = asyncio.get_running_loop().create_future()

        def on_outcome(error: ClientError | None) -> None:
            if not ended.done():
                ended.set_result(error)

        added = self._add(
            chosen, on_outcome, merges=False, by_application=self._states_progress(offsets)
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
        asked: dict[TopicPartition, OffsetAndMetadata] = dict(offsets or {})
        try:
            chosen = self._chosen(offsets)
        except CommitRefused as error:
            if on_commit is None:
                raise
            notify(on_commit, error, asked)
            return
        if not chosen:
            if on_commit is not None:
                notify(on_commit, None, {})
            return
        on_outcome = self._reporter(chosen, on_commit)
        self._add(chosen, on_outcome, merges=True, by_application=self._states_progress(offsets))

    def _states_progress(self, offsets: Offsets | None) -> bool:
        """Return whether a commit declares how far the application has processed its records.

        Every commit does, except one without explicit offsets inside a rebalance callback.
        """
        return offsets is not None or not self.in_callback

    def _chosen(self, offsets: Offsets | None) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the offsets to commit. Raises CommitRefused."""
        if offsets is None:
            lost = self._progress.lost_in_hand
            if lost and not self.in_callback:
                raise _not_held(lost, "they were lost after their records were read")
            found = self._progress.uncommitted(self.pairs, handed=not self.in_callback)
            return {pair: OffsetAndMetadata(offset) for pair, offset in found.items()}
        if self.member is not None:
            by_pair = self.member.by_pair
            strange = [pair for pair in offsets if pair not in by_pair]
            if strange:
                raise _not_held(strange, "the consumer does not own them now")
            stale = [pair for pair in offsets if self._progress.was_taken_before(pair)]
            if stale:
                raise _not_held(
                    stale,
                    "they were lost and assigned again after their records were"
                    " read; to set a position, seek there first",
                )
        return dict(offsets)

    # Commits in a transaction.

    async def staging(self, offsets: Offsets | None) -> Staging:
        """Return the offsets that a transaction must stage. Raises CommitRefused or WrongUse."""
        if self._automatic:
            raise WrongUse(
                "automatic commits would cover records whose transaction is aborted; make the"
                " consumer with auto_commit_ms=None"
            )
        if offsets is None:
            # The transaction may hold results of these records, which the next owner reads again.
            if (dropped := self._progress.dropped_uncommitted) is not None:
                why = "it was lost with uncommitted records; close this consumer, and make another"
                raise _not_held([dropped], why)
            found = self._chosen(None).items()
            chosen = {pair: at for pair, at in found if self._progress.is_read_ahead(pair)}
        else:
            chosen = self._chosen(offsets)
        notes = [self._progress.committed_elsewhere(pair, at.offset) for pair, at in chosen.items()]
        if (member := self.member) is None:
            ids = await self._metadata.partition_ids(chosen)
        else:
            ids = {pair: member.by_pair[pair].partition for pair in chosen}
        requests: dict[int, StageOffsetsRequest] = {}
        for pair, at in chosen.items():
            epoch = member.by_pair[pair].epoch if member else 0
            if epoch not in requests:
                requests[epoch] = StageOffsetsRequest(
                    group=self._group,
                    member_id=member.member_id if member else "",
                    member_epoch=epoch,
                )
            requests[epoch].offsets.add(
                topic_id=ids[pair][0], partition=pair.partition, **at._asdict()
            )
        return Staging(list(requests.values()), notes)

    # Automatic commits.

    async def keep(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit the start offsets of partitions, and wait for the answer, ignoring errors."""
        chosen = {
            pair: OffsetAndMetadata(offset)
            for pair, offset in offsets.items()
            if self._id_of(pair) is not None
        }
        if not chosen:
            return  # The partitions were revoked meanwhile.
        report, answered = self._reporter(chosen, None), asyncio.Event()

        def on_outcome(error: ClientError | None) -> None:
            report(error)
            answered.set()

        try:
            self._add(chosen, on_outcome, merges=True, by_application=False)
            async with asyncio.timeout(self._metadata.policy.total_timeout_ms / 1_000):
                await answered.wait()
        except (ClientError, TimeoutError):
            pass  # Read them anyway. The next commit covers them.

    async def now_and_then(self, interval_ms: int) -> None:
        """Commit the offsets of processed records at every interval, until cancelled."""
        while True:
            await asyncio.sleep(interval_ms / 1_000)
            self._refused.clear()
            self.commit_done(self.pairs)

    def commit_done(self, pairs: Sequence[TopicPartition]) -> None:
        """Queue a commit of the processed records of these partitions."""
        offsets = self._progress.unsent(pairs)
        if not offsets:
            return
        chosen = {pair: OffsetAndMetadata(offset) for pair, offset in offsets.items()}
        try:
            self._add(chosen, self._reporter(chosen, None), merges=True, by_application=False)
        except ClientError:
            return  # Too many commits are pending. The next round has newer offsets.

    async def finish(self, pairs: Sequence[TopicPartition], until_ms: float) -> None:
        """Make a last automatic commit of these partitions, if automatic commits are on.

        Then wait until none of their commits is pending, or until `until_ms`.
        """
        left_s = max(until_ms - self._clock.monotonic_ms(), 0.0) / 1_000
        try:
            async with asyncio.timeout(left_s):
                await self.no_commit_of(pairs)
                while True:
                    self._refused.clear()
                    if self._automatic:
                        self.commit_done(pairs)
                    await self.no_commit_of(pairs)
                    if self._refused.keys().isdisjoint(pairs):
                        break
                    # Retry without the lost partitions, so that the others are committed.
                    pairs = [pair for pair in pairs if pair not in self._refused]
        except TimeoutError:
            pass  # The next owner reads the uncommitted records again.

    async def no_commit_of(self, pairs: Sequence[TopicPartition]) -> None:
        """Wait until these partitions have no pending commit."""
        ids = [key for pair in pairs if (key := self._id_of(pair)) is not None]
        while self._commits.mentions(ids):
            self._answered.clear()
            await self._answered.wait()

    # Commits of a non-member.

    def stay_alone(self) -> None:
        """Become a non-member, because the application assigned or committed without joining."""
        if not self.is_alone:
            self.is_alone = True
            self._placement.recall = self._starts_of
            self._tasks.start(self._store())

    async def _starts_of(self, pairs: Sequence[TopicPartition]) -> dict[TopicPartition, GroupStart]:
        """Return the consumer group's starts, after waiting for pending commits."""
        await self.no_commit_of(pairs)
        return await self._committed.starts_of(pairs)

    async def _store(self) -> None:
        """Send the queued commits with unary calls, until cancelled."""
        while True:
            await self._commits.due.wait()
            self._commits.due.clear()
            while (commit := self._commits.next()) is not None:
                try:
                    await self._committed.store(commit)
                    self._commits.answered(commit.sequence, None)
                except ClientError as error:
                    if may_help(error):
                        self._commits.failed(commit.sequence, error)
                    else:
                        self._commits.answered(commit.sequence, error)

    # Queueing commits.

    def _add(
        self,
        offsets: Mapping[TopicPartition, OffsetAndMetadata],
        on_outcome: OnOutcome,
        *,
        merges: bool,
        by_application: bool,
    ) -> list[Commit]:
        """Queue one commit per epoch. Only partitions that are being revoked have an older one."""
        by_epoch: dict[int, dict[PartitionId, TopicPartition]] = {}
        for pair in offsets:
            key = self._id_of(pair)
            if key is None:
                raise TopicUnknown(
                    f"topic {pair.topic} is not known; commit after reading it, or wait with"
                    " `commit`",
                    reason=Reason.UNKNOWN_TOPIC.name,
                )
            epoch = 0 if self.member is None else self.member.by_pair[pair].epoch
            by_epoch.setdefault(epoch, {})[key] = pair
        left, first = len(by_epoch), None
        sent: dict[TopicPartition, Sent | None] = {}

        def on_epoch_outcome(error: ClientError | None, pairs: list[TopicPartition]) -> None:
            nonlocal left, first
            for pair in pairs:
                maybe = error is not None and error.indefinite
                self._progress.ended(pair, sent[pair], stored=error is None, maybe=maybe)
            left -= 1
            first = first or error
            if not left:
                on_outcome(first)
            self._answered.set()

        if self.member is None:
            self.stay_alone()
        added: list[Commit] = []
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
                sent[pair] = self._progress.sent(
                    pair, offsets[pair].offset, by_application=by_application
                )
        return added

    def _reporter(
        self, chosen: dict[TopicPartition, OffsetAndMetadata], on_commit: OnCommit | None
    ) -> OnOutcome:
        def on_outcome(error: ClientError | None) -> None:
            if on_commit is not None:
                notify(on_commit, error, chosen)
            elif error is not None:
                if isinstance(error, CommitRefused):
                    self._refused.update(dict.fromkeys(error.partitions))
                LOG.warning(
                    "group_commit_failed",
                    extra={"group": self._group, "reason": error.reason, "error": error.message},
                )

        return on_outcome

    @property
    def pairs(self) -> list[TopicPartition]:
        """The partitions that the consumer reads."""
        return self._placement.assignment if self.member is None else list(self.member.by_pair)

    def _id_of(self, pair: TopicPartition) -> PartitionId | None:
        if self.member is not None:
            hold = self.member.by_pair.get(pair)
            return None if hold is None else hold.partition
        topic = self._metadata.known_topic(pair.topic)
        return None if topic is None else (topic.topic_id, pair.partition)


def _not_held(pairs: Sequence[TopicPartition], why: str) -> CommitRefused:
    named = ", ".join(f"{pair.topic}/{pair.partition}" for pair in pairs[:10])
    return CommitRefused(
        f"nothing was committed, because of {named}: {why}",
        reason=Reason.STALE_MEMBER_EPOCH.name,
        code=Reason.STALE_MEMBER_EPOCH.info.code,
        partitions=pairs,
    )
