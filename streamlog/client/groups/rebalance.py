"""Applies assignment changes: it starts and drops partitions, and runs the callbacks in order.

A lost partition is dropped at once, and a revoked one stops returning records. One task then
notifies the application, one callback at a time. A revocation waits until the application has
processed the records that it has received, but only until shortly before the rebalance timeout.
Records that are still unprocessed then are not committed, and the next owner gets them again.

Invariants:
- No two callbacks run at the same time.
- A partition that was announced as assigned is announced as revoked or lost before it is announced
  again.
- A revocation is acknowledged only after every commit of the partition was answered or timed out.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Iterable, Sequence
from typing import Any, Final, Protocol

from streamlog.client.callbacks import as_application_error
from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.errors import ClientError, PositionUnknown, WrongUse
from streamlog.client.groups.commits import OffsetCommitQueue
from streamlog.client.groups.committing import ConsumerCommitter
from streamlog.client.groups.member import (
    AssignmentChange,
    LocalMemberState,
    OwnedPartition,
    PartitionId,
)
from streamlog.client.groups.options import GroupOptions, OnPartitions
from streamlog.client.groups.progress import ConsumerProgress
from streamlog.client.records import TopicPartition
from streamlog.client.transport import ClientClock

IN_PROCESS_MARGINS: Final = 3.0
"""How early a revocation stops waiting for unprocessed records, in safety margins.

The wait ends this many margins before the rebalance timeout. A margin is a tenth of that timeout,
but from 100 ms to 5 s. See `LocalMemberState.revocation_deadline_ms`.
"""
CALLBACK_MARGINS: Final = 2.0
"""How many safety margins before the rebalance timeout the `on_revoked` callback must end.

A margin is a tenth of that timeout, but from 100 ms to 5 s.
"""
COMMIT_MARGINS: Final = 1.0
"""How many safety margins before the rebalance timeout a revocation's last commit must end.

A margin is a tenth of that timeout, but from 100 ms to 5 s.
"""


class RebalanceListener(Protocol):
    """A part of the client, such as `Worker`, that is notified of revoked and lost partitions.

    Without a listener, a revocation waits for the application's next read, which shows that the earlier
    records are finished. With one, it waits for `revoked` instead, because a listener processes records
    in the background and knows best which are unfinished.
    """

    async def revoked(self, partitions: Sequence[TopicPartition]) -> None:
        """Finish work on these partitions. The consumer drops them when this returns."""
        ...

    def lost(self, partitions: Sequence[TopicPartition]) -> None:
        """Abandon these partitions, which another member may already own."""
        ...


class Rebalancer:
    """Starts and stops reading partitions as the member's assignment changes, and runs the callbacks."""

    def __init__(
        self,
        options: GroupOptions,
        member: LocalMemberState,
        placement: StartOffsetResolver,
        source: RecordSource,
        progress: ConsumerProgress,
        commits: OffsetCommitQueue,
        committing: ConsumerCommitter,
        clock: ClientClock,
    ) -> None:
        self._options = options
        self._member = member
        self._start_resolver = placement
        self._source = source
        self._progress = progress
        self._commits = commits
        self._committer = committing
        self._clock = clock
        self._pending_on_lost: list[TopicPartition] = []
        self._pending_on_assigned: dict[PartitionId, OwnedPartition] = {}
        self._wake = progress.records_finished  # Revocations also wait for this event.
        self._step_lock = asyncio.Lock()
        self._task: asyncio.Task[Any] | None = None
        self._closing = False
        self.listener: RebalanceListener | None = None
        self.failure: ClientError | None = None
        """The error that keeps the consumer out of its consumer group. Every read raises it."""
        self.callback_errors: list[BaseException] = []
        """The exceptions of callbacks, which the next reads raise."""
        self.unreachable_error: ClientError | None = None
        """The error of an unreachable coordinator, which the next read raises."""

    def changed(self, change: AssignmentChange) -> None:
        """Apply a change of the member's assignment."""
        for owned_partition in change.lost:
            self._drop_partition(owned_partition)
        self._report_lost(change.lost)
        for owned_partition in change.revoking:
            self._stop_reading(owned_partition)
        for owned_partition in change.assigned:
            self._pending_on_assigned[owned_partition.partition] = owned_partition
        self._wake.set()
        self._start_resolver.fetcher.wake()

    def on_member_refused(self, error: ClientError) -> None:
        """Make every read raise `error`, because the coordinator has refused the member for good."""
        self.failure = error
        self._interrupt_reader()

    def unreachable(self, error: ClientError) -> None:
        """Make the next read raise `error`, because no coordinator has been reached for a long time.

        The consumer keeps looking for the coordinator.
        """
        self.unreachable_error = error
        self._interrupt_reader()

    def _report_error(self, error: BaseException) -> None:
        """Queue an exception, usually from a rebalance callback, so that the next read raises it."""
        self.callback_errors.append(error)
        self._interrupt_reader()

    def _interrupt_reader(self) -> None:
        """Interrupt the application's record iterator or its wait, so that it sees a queued error."""
        self._source.end_iteration()
        self._start_resolver.fetcher.wake()

    def _report_lost(self, owned_partitions: Sequence[OwnedPartition]) -> None:
        """Notify the listener of lost partitions at once, and queue the application's callback.

        A slow callback must not let the listener start work on a lost partition.
        """
        self._pending_on_lost += [
            owned_partition.topic_partition
            for owned_partition in owned_partitions
            if owned_partition.is_announced
        ]
        if self.listener is not None and owned_partitions:
            self.listener.lost(_topic_partitions(owned_partitions))

    async def run(self) -> None:
        """Run the callbacks and revocations for each assignment change, until the consumer closes."""
        self._task = asyncio.current_task()
        while not self._closing:
            self._wake.clear()
            async with self._step_lock:
                has_run_step = not self._closing and await self._run_next_step()
            if not has_run_step and not self._closing:
                await self._wait_for_work()

    async def close(self) -> None:
        """Give up all partitions, and notify the listener and the application."""
        if asyncio.current_task() is self._task:
            raise WrongUse("a consumer cannot be closed from one of its own callbacks")
        self._closing = True
        self._wake.set()
        async with self._step_lock:
            await self._notify_lost()
            announced_partitions = [
                owned_partition
                for owned_partition in self._member.owned_by_id.values()
                if owned_partition.is_announced
            ]
            now_ms = self._clock.monotonic_ms()
            for owned_partition in announced_partitions:
                self._stop_reading(owned_partition)
            if self._member.is_fenced(now_ms):
                self._report_lost(announced_partitions)
                await self._notify_lost()
            elif announced_partitions:
                await self._notify_revoked(_topic_partitions(announced_partitions), None)

    # The steps, which run one at a time.

    async def _run_next_step(self) -> bool:
        """Handle the lost partitions, or else the new ones, or else those that are ready to be revoked.

        Return False if there was nothing to do.
        """
        if self._pending_on_lost:
            await self._notify_lost()
            return True
        if self._pending_on_assigned:
            await self._start_assigned_partitions()
            return True
        revocable_partitions = self._partitions_ready_to_revoke()
        if revocable_partitions:
            await self._revoke(revocable_partitions)
        return bool(revocable_partitions)

    async def _wait_for_work(self) -> None:
        """Wait for a new assignment, for the application's progress, or for a revocation's deadline."""
        revoking_partitions = [
            owned_partition
            for owned_partition in self._member.owned_by_id.values()
            if owned_partition.is_revoking
        ]
        deadline_ms = min(
            (
                self._member.revocation_deadline_ms(owned_partition, IN_PROCESS_MARGINS)
                for owned_partition in revoking_partitions
            ),
            default=None,
        )
        now_ms = self._clock.monotonic_ms()
        wait_s = None if deadline_ms is None else max(deadline_ms - now_ms, 1.0) / 1_000
        try:
            async with asyncio.timeout(wait_s):
                await self._wake.wait()
        except TimeoutError:
            pass

    async def _notify_lost(self) -> None:
        lost_partitions = self._pending_on_lost
        self._pending_on_lost = []
        await self._run_callback(self._options.on_lost, lost_partitions)

    async def _notify_revoked(
        self, partitions: Sequence[TopicPartition], deadline_ms: float | None
    ) -> None:
        if self.listener is not None:
            await self._run_callback(self.listener.revoked, partitions, deadline_ms)
        await self._run_callback(self._options.on_revoked, partitions, deadline_ms)

    async def _start_assigned_partitions(self) -> None:
        """Call `on_assigned` for new partitions before reading them, so that the callback can seek."""
        new_partitions = self._pending_on_assigned
        self._pending_on_assigned = {}
        owned_partitions = [
            owned_partition
            for owned_partition in new_partitions.values()
            if self._member.has(owned_partition) and not owned_partition.is_revoking
        ]
        for owned_partition in owned_partitions:
            owned_partition.is_announced = True
            self._start_resolver.add_paused_partition(
                owned_partition.topic_partition,
                "earliest" if owned_partition.from_start else owned_partition.committed,
            )
        await self._run_callback(self._options.on_assigned, _topic_partitions(owned_partitions))
        for owned_partition in owned_partitions:
            if self._member.has(owned_partition) and not owned_partition.is_revoking:
                try:
                    self._start_resolver.release(owned_partition.topic_partition)
                except PositionUnknown as error:
                    self._report_error(error)

    def _partitions_ready_to_revoke(self) -> list[OwnedPartition]:
        """Return the revoked partitions that can be given up now.

        A partition waits while the application is processing its records, but only until its deadline.
        """
        now_ms = self._clock.monotonic_ms()
        return [
            owned_partition
            for owned_partition in self._member.owned_by_id.values()
            if owned_partition.is_revoking
            and not (
                self.listener is None
                and self._progress.has_records_in_process(owned_partition.topic_partition)
                and now_ms
                < self._member.revocation_deadline_ms(owned_partition, IN_PROCESS_MARGINS)
            )
        ]

    async def _revoke(self, owned_partitions: Sequence[OwnedPartition]) -> None:
        announced_partitions = [
            owned_partition for owned_partition in owned_partitions if owned_partition.is_announced
        ]
        if announced_partitions:
            await self._notify_revoked(
                _topic_partitions(announced_partitions),
                self._earliest_deadline_ms(announced_partitions, CALLBACK_MARGINS),
            )
            still_owned_partitions = [
                owned_partition
                for owned_partition in announced_partitions
                if self._member.has(owned_partition)
            ]
            await self._committer.flush_commits(
                _topic_partitions(still_owned_partitions),
                self._earliest_deadline_ms(announced_partitions, COMMIT_MARGINS),
            )
        for owned_partition in owned_partitions:
            if self._member.has(owned_partition):
                self._drop_partition(owned_partition)
        self._member.unacknowledged_releases.update(
            dict.fromkeys(self._member.give_up(owned_partitions))
        )
        self._commits.send_needed.set()

    def _earliest_deadline_ms(
        self, owned_partitions: Iterable[OwnedPartition], safety_margin_count: float
    ) -> float:
        return min(
            self._member.revocation_deadline_ms(owned_partition, safety_margin_count)
            for owned_partition in owned_partitions
        )

    # Positions.

    def _stop_reading(self, owned_partition: OwnedPartition) -> None:
        """Stop returning records of a partition, but keep its progress."""
        self._source.end_iteration()
        self._start_resolver.hold(owned_partition.topic_partition)

    def _drop_partition(self, owned_partition: OwnedPartition) -> None:
        self._pending_on_assigned.pop(owned_partition.partition, None)
        if not owned_partition.is_announced:
            return
        self._source.end_iteration()
        self._source.drop_unreturned_records(owned_partition.topic_partition)
        self._start_resolver.remove(owned_partition.topic_partition)

    # Callbacks.

    async def _run_callback(
        self,
        callback: OnPartitions | None,
        partitions: Sequence[TopicPartition],
        deadline_ms: float | None = None,
    ) -> None:
        if callback is None or not partitions:
            return
        self._committer.in_callback = True
        try:
            result = callback(list(partitions))
            if inspect.isawaitable(result):
                await self._await_with_deadline(result, deadline_ms)
        except BaseException as raised_error:
            error = as_application_error(raised_error)
            if error is None:
                raise
            self._report_error(error)
        finally:
            self._committer.in_callback = False

    async def _await_with_deadline(
        self, callback_awaitable: Awaitable[None], deadline_ms: float | None
    ) -> None:
        if deadline_ms is None:
            await callback_awaitable
            return
        remaining_s = max(deadline_ms - self._clock.monotonic_ms(), 0.0) / 1_000
        try:
            async with asyncio.timeout(remaining_s):
                await callback_awaitable
        except TimeoutError:
            raise ClientError(
                "on_revoked took longer than the rebalance timeout allows; it was cancelled, and"
                " the partitions were given up"
            ) from None


def _topic_partitions(owned_partitions: Iterable[OwnedPartition]) -> list[TopicPartition]:
    return [owned_partition.topic_partition for owned_partition in owned_partitions]
