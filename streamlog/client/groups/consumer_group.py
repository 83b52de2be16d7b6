"""Connects one consumer to its consumer group: membership, rebalances and offset commits.

A consumer with a `group` has one of two modes. As a member, it subscribes and the coordinator
assigns its partitions. Otherwise the application assigns them, and the consumer only stores its
offsets in the consumer group. The first `subscribe`, `assign` or `commit` decides the mode.

Invariant: while the member is fenced, which means that its session may have expired, no record is
returned and no commit is sent.
"""

from __future__ import annotations

import asyncio
from typing import Final

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.consume.fetcher import Fetcher
from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.errors import WrongUse
from streamlog.client.groups.commits import OffsetCommitQueue
from streamlog.client.groups.committed_offsets import CommittedOffsetsClient
from streamlog.client.groups.committing import ConsumerCommitter
from streamlog.client.groups.coordinator_calls import CoordinatorRouter
from streamlog.client.groups.member import LocalMemberState, SessionLease
from streamlog.client.groups.membership_stream import MembershipStream
from streamlog.client.groups.options import GroupOptions, MembershipView, MemberSubscription
from streamlog.client.groups.progress import ConsumerProgress
from streamlog.client.groups.rebalance import RebalanceListener, Rebalancer
from streamlog.client.groups.start_lookup import MemberStartLookup
from streamlog.client.log import LOG
from streamlog.client.records import ConsumerRecord, TopicPartition
from streamlog.client.tasks import Tasks
from streamlog.client.transport import ClientRandom

CLOSE_TIMEOUT_MS: Final = 10_000.0
"""The timeout for the last commits, and again for leaving the consumer group."""


class ConsumerGroup:
    """The consumer group support of one `Consumer`: its membership, rebalances and offset commits."""

    def __init__(
        self,
        options: GroupOptions,
        metadata: ClusterMetadata,
        fetcher: Fetcher,
        placement: StartOffsetResolver,
        source: RecordSource,
    ) -> None:
        self._options = options
        self._fetcher = fetcher
        self._start_resolver = placement
        random = metadata.environment.random
        self._clock = clock = metadata.environment.session_clock
        self._tasks = tasks = Tasks(self._on_defect)
        self._is_started = False
        self._has_task_crashed = False
        self._shutdown_timeout: asyncio.Timeout | None = None
        self._member = member = LocalMemberState(
            lambda: _random_member_id(random),
            options.session_timeout_ms,
            options.rebalance_timeout_ms,
        )
        coordinator_router = CoordinatorRouter(metadata)
        self._commits = commit_queue = OffsetCommitQueue()
        self.progress = progress = source.gate = ConsumerProgress(source, self._may_return_records)
        self.committed = CommittedOffsetsClient(options.group, coordinator_router, metadata)
        self.committer = ConsumerCommitter(
            options.group,
            commit_queue,
            progress,
            placement,
            self.committed,
            metadata,
            clock,
            tasks,
            automatic=options.auto_commit_ms is not None,
        )
        self._start_lookup = MemberStartLookup(placement, metadata, member)
        self._rebalancer = Rebalancer(
            options, member, placement, source, progress, commit_queue, self.committer, clock
        )
        self._stream = MembershipStream(
            options,
            member,
            commit_queue,
            coordinator_router,
            metadata,
            tasks,
            self._rebalancer,
            progress,
            fetcher,
        )
        placement.keep = self.committer.keep
        placement.on_start_resolved = self._on_start_resolved
        placement.on_partition_removed = progress.drop_partition

    def start(self) -> None:
        """Join the group if the consumer has a subscription, and start automatic commits.

        Calling this again does nothing.
        """
        if self._is_started:
            return
        self._is_started = True
        if self._options.subscription and not self.is_member:
            self._join()
        if self._options.auto_commit_ms is not None:
            self._tasks.start(self.committer.commit_periodically(self._options.auto_commit_ms))

    def _join(self) -> None:
        self._fetcher.is_assigned_by_group = True
        self.committer.member = self._member
        self._tasks.start(self._start_lookup.run())
        self._tasks.start(self._rebalancer.run())
        self._stream.start()

    def before_manual_assign(self) -> None:
        """Prepare for `Consumer.assign`, after which offsets are committed without joining the group.

        Raises WrongUse if the consumer has already joined.
        """
        if self.is_member:
            raise WrongUse(
                "the group assigns what this consumer reads; to assign partitions and commit their"
                " positions, make one with a group, and without topics and pattern"
            )
        if self.committer.is_standalone and self._options.auto_commit_ms is not None:
            self.committer.commit_processed(
                self.committer.partitions
            )  # The new assignment may drop some.
        self.committer.switch_to_non_member()

    async def subscribe(self, subscription: MemberSubscription) -> None:
        """Join the consumer group with this subscription, or replace the current subscription.

        Raises WrongUse, or the ClientError with which the coordinator refuses.
        """
        if self.committer.is_standalone:
            raise WrongUse(
                "the consumer is not a group member: it was assigned partitions, or committed"
                " without any; make another to subscribe"
            )
        if not subscription:
            raise ValueError("neither topics nor a pattern are named; close the consumer to leave")
        if self._rebalancer.failure is not None:
            raise self._rebalancer.failure
        if not self.is_member:
            self._join()
        await self._stream.subscribe(subscription)

    async def close(self, *, leave: bool, finished: bool) -> None:
        """Give up all partitions, make a last automatic commit, and leave the consumer group.

        With `finished`, the records that were returned last count as processed. With `leave=False`, the
        member stays until its session expires, which suits a static member that will return.
        """
        if finished:
            self.progress.mark_processed_on_close()
        try:
            if not self._has_task_crashed:
                async with asyncio.timeout(None) as self._shutdown_timeout:
                    await self._release_partitions_and_leave(leave=leave)
        except TimeoutError:
            pass  # A task has died, so the shutdown cannot finish.
        finally:
            self._stream.stop()
            await self._tasks.close()
            self._commits.close()
            self.committer.timeouts.close()
            # No read is left that could raise the errors of the last callbacks.
            for callback_error in self._rebalancer.callback_errors:
                LOG.error("callback_failed", exc_info=callback_error)

    async def _release_partitions_and_leave(self, *, leave: bool) -> None:
        if self.is_member:
            await self._rebalancer.close()
        if (self.is_member or self.committer.is_standalone) and self._may_return_records():
            deadline_ms = self._clock.monotonic_ms() + CLOSE_TIMEOUT_MS
            # A non-member may commit partitions that it does not read.
            partitions = dict.fromkeys(
                [*self.committer.partitions, *self._commits.pending_partitions]
            )
            await self.committer.flush_commits(list(partitions), deadline_ms)
        if self.is_member and leave:
            await self._stream.leave(CLOSE_TIMEOUT_MS)

    def _on_defect(self, error: BaseException) -> None:
        """Fail all reads and cut short a running `close`, because a background task has crashed.

        The cause is a bug, or the end of the whole event loop, as after `sys.exit` in a callback.
        """
        self._fetcher.on_defect(error)
        if not self._has_task_crashed and self._shutdown_timeout is not None:
            self._shutdown_timeout.reschedule(asyncio.get_running_loop().time())
        self._has_task_crashed = True

    # Reading.

    @property
    def lease(self) -> SessionLease | None:
        """The time until which the member's session is confirmed, or None if the consumer is no member.

        The consumer checks it before it returns each record.
        """
        return self._member.lease if self.is_member else None

    @property
    def is_member(self) -> bool:
        """Whether the consumer is a group member, whose partitions the coordinator assigns."""
        return self.committer.member is not None

    def listen(self, listener: RebalanceListener | None) -> None:
        """Set the object to notify of revoked and lost partitions, such as a `Worker`, or remove it.

        Raises WrongUse if automatic commits are on, because they would cover records that the listener is
        still processing.
        """
        if listener is not None and self._options.auto_commit_ms is not None:
            raise WrongUse(
                "a worker commits what its handlers have done; make its consumer with"
                " auto_commit_ms=None"
            )
        self._rebalancer.listener = listener

    def before_read(self) -> None:
        """Mark the records returned so far as processed, because the application asks for more.

        Raises a callback's pending exception, or the error that keeps the consumer from joining.
        """
        self.progress.on_read_requested()
        if self._rebalancer.callback_errors:
            raise self._rebalancer.callback_errors.pop(0)
        if self._rebalancer.failure is not None:
            raise self._rebalancer.failure
        unreachable_error = self._rebalancer.unreachable_error
        self._rebalancer.unreachable_error = None
        if unreachable_error is not None:
            raise unreachable_error
        if self.is_member and self._start_resolver.unresolved_partitions:
            self._start_resolver.start_lookup_needed.set()

    async def ensure_start_offset(self, topic_partition: TopicPartition) -> None:
        """Find the start offset of a partition now, if it has none."""
        owned_partition = self._member.owned_by_name.get(topic_partition)
        if owned_partition is not None and self._fetcher.state_of(topic_partition) is None:
            await self._start_resolver.place({topic_partition: owned_partition.partition[0]})

    def take_back(self, record: ConsumerRecord) -> None:
        """Seek back to a record that was taken from an iterator but not processed, to read it again."""
        topic_partition = TopicPartition(record.topic, record.partition)
        state = self._fetcher.state_of(topic_partition)
        if state is not None:
            self._fetcher.seek(state, record.offset)

    @property
    def membership(self) -> MembershipView:
        """The member's id, epoch, partitions and phase.

        Raises WrongUse if the consumer commits offsets without being a member.
        """
        if self.committer.is_standalone:
            raise WrongUse("the consumer is not a group member: it only commits positions")
        owned_partitions = self._member.owned_by_id.values()
        return MembershipView(
            self._member.member_id,
            self._member.epoch,
            tuple(
                owned_partition.topic_partition
                for owned_partition in owned_partitions
                if not owned_partition.is_revoking
            ),
            self._member.phase(self._clock.monotonic_ms()),
        )

    def _may_return_records(self) -> bool:
        return not self.is_member or not self._member.is_fenced(self._clock.monotonic_ms())

    def _on_start_resolved(self, topic_partition: TopicPartition, offset: int) -> None:
        owned_partition = self._member.owned_by_name.get(topic_partition)
        self.progress.start_partition(
            topic_partition, offset, None if owned_partition is None else owned_partition.committed
        )


def _random_member_id(random: ClientRandom) -> str:
    """Return a member id of 104 random bits."""
    return "".join(f"{int(random.random() * 2**52):013x}" for _ in range(2))
