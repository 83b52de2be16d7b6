"""Runs one queue at its coordinator, in a main loop that changes its state and commits the changes.

Each pass of that loop is called a "round". It processes timers, leases messages to waiting workers,
and commits if a commit is due.

Invariant: a caller learns of a change only after it is committed, except for a lease that a
committed reservation covers. If a commit fails, the `RunningQueue` ends, and a new one starts from
the committed state.
Invariant: a queue that has ended is in no reference cycle. The garbage collector would free it only
once the heap has doubled (`streamlog.adapters.garbage_collection`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from math import inf

from replication.ports import Clock, Random
from replication.tasks import TaskOwner
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings import queue as limits
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.allowance import NodeQueueLimits, QueueAllowance
from streamlog.queues.commits import QueueCommitter
from streamlog.queues.core.definition import (
    altered_definition,
    bound_topics,
    changes_owner,
    referenced_topics,
)
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher, allows_message_runs
from streamlog.queues.core.sessions import SessionStateBudget, StoredSessions
from streamlog.queues.core.staging import StagedAcknowledgements
from streamlog.queues.core.state import QueueState
from streamlog.queues.dead_letters import DeadLetterSender
from streamlog.queues.intake import CATCH_UP_S, TopicIntake
from streamlog.queues.local_worker import LocalWorker
from streamlog.queues.metadata_watch import MetadataWatch, WatchedSubject
from streamlog.queues.peek import peek_oldest
from streamlog.queues.receipts import FOREIGN_MESSAGE_ID, decode_receipts
from streamlog.queues.redrive import DeadLetterResolver
from streamlog.queues.rows import split_some_runs
from streamlog.queues.status import QueueStatusReporter
from streamlog.queues.stream_groups.group import RunningStreamGroup
from streamlog.queues.tails import PartitionTails
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import partition_bounds, partition_ends, require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.queues.workers import QueueWorkers
from streamlog.v1 import queue_service_pb2 as pb

_LOG = logging.getLogger(__name__)


class RunningQueue:
    """A queue that runs at its coordinator. Its methods answer calls, and raise StreamlogError."""

    def __init__(
        self,
        stored: QueueState,
        execute: Callable[[QueueChange], Awaitable[object]],
        topic_access: TopicAccess,
        tails: PartitionTails,
        metadata: MetadataWatch,
        clock: Clock,
        random: Random,
        node_limits: NodeQueueLimits,
        state_budget: SessionStateBudget,
    ) -> None:
        self._topic_access = topic_access
        self._metadata = metadata
        self._now: Callable[[], ClockReading] = lambda: ClockReading(
            clock.monotonic_ms(), clock.wall_ms()
        )
        queue = self._dispatcher = QueueDispatcher(stored, self._now(), random.random)
        commits = self._commits = QueueCommitter(queue, execute, clock)
        tasks = self._tasks = TaskOwner(commits.fail)
        intake = self._intake = TopicIntake(
            queue, topic_access, tails, tasks, self._now, self._on_read
        )
        self.workers = QueueWorkers(
            queue, commits, intake, topic_access, tasks, self._now, self.catch_up
        )
        self._dead_letters = DeadLetterSender(
            queue, topic_access, clock, tasks, commits.wait_for_commit
        )
        self._dead_letter_resolver = DeadLetterResolver(queue, topic_access, self._now)
        self._allowance = QueueAllowance(queue, topic_access.view, node_limits)
        self._status_reporter = QueueStatusReporter(
            queue, intake, self._dead_letters, topic_access.view
        )
        self._read_event: asyncio.Event | None = None
        """An event that is set when the queue next reads from its topics, or None if no call waits for that.
        """
        self._is_deleted = False
        self._logged_breaker_until_ms = -inf
        self.name = stored.head.name
        self.sessions = StoredSessions(stored, state_budget)
        self.staging = StagedAcknowledgements(queue, stored)
        self.stream_group: RunningStreamGroup | None = None
        """The queue's role as a Redis stream's consumer group, or None for an ordinary queue."""
        if queue.head.HasField("group"):
            self.stream_group = RunningStreamGroup(
                stored, queue, self.workers, intake, topic_access, self.staging
            )

    @property
    def definition(self) -> pb.QueueDefinition:
        """The bindings, settings and labels that are in force."""
        return self._dispatcher.definition

    @property
    def topics(self) -> list[str]:
        """The names of the topics that the queue reads."""
        return self._dispatcher.topics

    @property
    def open_count(self) -> int:
        """The number of messages that the queue has read and not finished with."""
        return self._dispatcher.open_messages.count

    async def run(self) -> None:
        """Run the queue's main loop, until the queue is deleted or the log rejects one of its changes.

        Raises the error of a failed commit.
        """
        try:
            self._topic_access.recovery_callbacks[self._intake.on_forced_recovery] = None
            self._topic_access.recovery_callbacks[self._dead_letter_resolver.on_forced_recovery] = (
                None
            )
            self.sync_with_metadata()
            if self.workers.inherited_leases.is_unresolved:
                self._tasks.start(
                    self.workers.resolve_inherited_leases(), "leases of the former coordinator"
                )
            while await self._run_round():
                await self._commits.wait_for_next_round(self._next_timer_ms())
        finally:
            del self._topic_access.recovery_callbacks[self._intake.on_forced_recovery]
            del self._topic_access.recovery_callbacks[self._dead_letter_resolver.on_forced_recovery]
            self._metadata.unwatch(self.sync_with_metadata)
            self._commits.end()
            self.workers.end()
            self._intake.end()
            self._allowance.release()
            await self._tasks.stop()

    def sync_with_metadata(self) -> None:
        """Update the queue after its definition, or the cluster's topics or ACLs, have changed."""
        if self._commits.has_ended:
            return
        if self.stream_group and self._topic_access.is_deleted(self.stream_group.topic_id):
            self._is_deleted = True
            self._commits.request_commit(at_once=True)
            return
        self._allowance.update_suspension()
        self._intake.sync_readers()
        self._dead_letter_resolver.forget_invalid_offsets()
        topic_ids = (
            partition_id[0]
            for partition_id in (*self._dispatcher.cursors, *self._dispatcher.resolved)
        )
        cluster_subject = (
            WatchedSubject.EVERYTHING if self._dispatcher.held_reason else WatchedSubject.POLICY
        )
        self._metadata.watch(self.sync_with_metadata, [*self.topics, *topic_ids, cluster_subject])
        self._commits.wake()

    def attach_local_worker(self, wake: Callable[[], None]) -> LocalWorker:
        """Attach a worker that runs on this node."""
        return LocalWorker(self._dispatcher, self.workers, self._intake, self._topic_access, wake)

    async def message_ids_of(self, receipts: Sequence[bytes]) -> list[range]:
        """Return the ids of the messages with these receipts, ignoring the receipts of a former queue."""
        leases = decode_receipts(receipts, self._dispatcher.head.queue_id)
        if self.workers.inherited_leases.is_unresolved:
            await self.workers.inherited_leases.read_claimed_messages(leases)
        return [ids for ids, _ in leases if ids.start != FOREIGN_MESSAGE_ID]

    def acknowledge(self, ids: Iterable[range]) -> None:
        """Acknowledge messages by id, whichever worker has them now. The caller commits the change."""
        self._dispatcher.uncommitted_counter_deltas["acknowledged"] += sum(
            map(self._dispatcher.drop_messages, ids)
        )

    # Calls of operators.

    async def alter(self, request: pb.AlterQueueRequest, caller: Owner) -> pb.AlterQueueResponse:
        """Change the definition. The caller's permissions for the new one must have been checked."""
        old_definition = self._dispatcher.definition
        new_definition = altered_definition(old_definition, request)
        if self.stream_group:
            self.stream_group.check_definition(new_definition)
        await require_topics(self._topic_access.view, referenced_topics(request.definition))
        added_topics = [name for name in bound_topics(new_definition) if name not in self.topics]
        end_offsets = await partition_ends(
            self._topic_access, added_topics if request.from_end else ()
        )
        if not allows_message_runs(limits.QueueConfig.from_overrides(new_definition.settings)):
            self._intake.run_ban_count += 1
            try:
                while self._dispatcher.open_messages.runs:
                    await split_some_runs(self._dispatcher, self._topic_access)
                    await self._commits.wait_for_commit()
            finally:
                self._intake.run_ban_count -= 1
        if self._dispatcher.definition is not old_definition:
            raise leader_unavailable_error(f"queue {self.name} was altered meanwhile")
        caller_becomes_owner = request.take_ownership or changes_owner(
            old_definition, new_definition
        )
        self._dispatcher.redefine(
            new_definition, caller if caller_becomes_owner else self._dispatcher.owner
        )
        self.sync_with_metadata()
        for partition, end_offset in end_offsets.items():
            self._dispatcher.set_cursor(partition, (end_offset,) * limits.PRIORITY_LEVELS_MAX)
        await self._commits.wait_for_commit()
        return pb.AlterQueueResponse(definition=new_definition)

    async def peek(self, request: pb.PeekRequest) -> pb.PeekResponse:
        """Return the oldest messages without delivering them."""
        topics = self.topics  # The caller's permissions were checked for these.
        await self.catch_up()
        return await peek_oldest(self._dispatcher, self._topic_access, topics, request.max_messages)

    async def purge(self, _: pb.PurgeQueueRequest) -> pb.PurgeQueueResponse:
        """Drop all of the queue's unfinished messages, and skip to the current end of each of its topics."""
        queue = self._dispatcher
        end_offsets = await partition_ends(self._topic_access, self.topics)
        self._intake.wake_readers()
        for partition in list(queue.cursors):
            queue.uncommitted_counter_deltas["purged"] += queue.skip_to(
                partition, end_offsets.get(partition, 0)
            )
        queue.uncommitted_counter_deltas["purged"] += queue.drop_message_ranges(
            queue.open_messages.messages
        )
        await self._commits.wait_for_commit()
        return pb.PurgeQueueResponse()

    async def seek(self, request: pb.SeekQueueRequest) -> pb.SeekQueueResponse:
        """Move the queue's read positions to the offsets at the request's timestamp, and wait for the commit."""
        topics = self.topics
        bounds_by_partition = await partition_bounds(
            self._topic_access, topics, request.timestamp_ms
        )
        if topics != self.topics:  # The retry checks the permissions again.
            raise leader_unavailable_error(f"the topics of queue {self.name} have changed")
        if self.stream_group:
            self.stream_group.set_start_id((0, 0))
        await self.restart_at(
            {
                partition_id: bounds.offset_at_time
                for partition_id, bounds in bounds_by_partition.items()
            }
        )
        return pb.SeekQueueResponse()

    async def restart_at(self, offsets: Mapping[PartitionId, int]) -> None:
        """Read these partitions again from offsets within their logs, and wait for the commit."""
        self._intake.stop_readers()
        self._dispatcher.restart_at(offsets)
        self.sync_with_metadata()
        await self._commits.wait_for_commit()

    async def delete(self, _: pb.DeleteQueueRequest) -> pb.DeleteQueueResponse:
        """Delete the queue and wait for the commit."""
        self._is_deleted = True
        await self._commits.wait_for_commit()
        return pb.DeleteQueueResponse()

    async def resolve_dead_letters(
        self, request: pb.ResolveDeadLettersRequest
    ) -> pb.ResolveDeadLettersResponse:
        """Redrive or purge dead letters and wait for the commit."""
        response = await self._dead_letter_resolver.resolve(request)
        self.sync_with_metadata()
        await self._commits.wait_for_commit()
        return response

    async def describe(self, request: pb.DescribeQueueRequest) -> pb.DescribeQueueResponse:
        """Describe the queue. Unless the request has `from_memory`, catch up and commit first."""
        if not request.from_memory:
            await self.catch_up()
        resolved_dead_letters = (
            await self._dead_letter_resolver.describe() if request.with_resolved else None
        )
        if not request.from_memory:
            await self._commits.wait_for_commit()
        return pb.DescribeQueueResponse(queue=self.description(), resolved=resolved_dead_letters)

    def description(self) -> pb.QueueDescription:
        """Describe the queue as it is in memory."""
        description = self._status_reporter.description(
            self._now(), len(self.workers.receivers.waiting)
        )
        if self.stream_group:
            description.status.waiting_receivers += self.stream_group.new_entries.waiting_count
            description.status.problems.extend(self.stream_group.problems())
        return description

    async def catch_up(self) -> None:
        """Read the topics up to their current ends, as far as there is room, for at most CATCH_UP_S."""
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(CATCH_UP_S):
                bounds_by_partition = await partition_bounds(self._topic_access, self.topics)
                for partition, bounds in bounds_by_partition.items():
                    self._intake.update_bounds(partition, bounds)
                end_offsets = {
                    partition: min(bounds.held_at, bounds.end)
                    if bounds.HasField("held_at")
                    else bounds.end
                    for partition, bounds in bounds_by_partition.items()
                }
                while not self._intake.has_read_up_to(end_offsets):
                    self._read_event = self._read_event or asyncio.Event()
                    await self._read_event.wait()

    # Rounds.

    async def _run_round(self) -> bool:
        """Process timers, lease messages to waiting workers, and commit the changes if that is due.

        Return whether the queue keeps running.
        """
        if self._commits.task_failure is not None:
            raise self._commits.task_failure
        queue = self._dispatcher
        now = self._now()
        if queue.held_reason:  # Another queue may have made room, which changes no metadata.
            self.sync_with_metadata()
        self._commits.begin_round()
        queue.process_timers(now)
        has_leased = self.workers.serve_round(now)
        if self.stream_group:
            self.stream_group.new_entries.notify()
        self._allowance.charge_open_messages()
        self._intake.wake_readers_with_room()
        self._dead_letters.start_if_needed()
        if queue.throttle.breaker_open_until_ms > self._logged_breaker_until_ms:
            self._logged_breaker_until_ms = queue.throttle.breaker_open_until_ms
            pause_reason = queue.throttle.why_paused(now.monotonic_ms)
            _LOG.warning("queue_paused", extra={"queue": self.name, "reason": pause_reason})
        if not (self._commits.is_commit_due(now.monotonic_ms) or has_leased):
            return True
        change = queue.next_change(now, self.workers.streams_for_reservation())
        change.deleted = self._is_deleted
        self.sessions.add_changes(change)
        self.staging.add_changes(change)
        if self.stream_group:
            self.stream_group.pending.add_changes(change)
        return await self._commits.commit(change, now.monotonic_ms) and not change.deleted

    def _next_timer_ms(self) -> float:
        queue = self._dispatcher
        next_allowed_delivery_ms = (
            queue.next_delivery_ms if self.workers.receivers.can_serve_any() else inf
        )
        return min(queue.open_messages.next_timer_ms(), next_allowed_delivery_ms)

    def _on_read(self) -> None:
        self.workers.offer_messages()
        if self._read_event is not None:
            self._read_event.set()
            self._read_event = None
