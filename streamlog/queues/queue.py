"""Runs one queue at its coordinator, in rounds that make decisions and then commit them.

Invariant: a caller learns of a decision only after the change that contains it is committed, except
for a lease that a committed reservation covers. If a change fails, the `Queue` ends, and a new one
starts from the committed state.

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
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.allowance import Allowance, NodeLimits
from streamlog.queues.commits import Commits
from streamlog.queues.core.definition import (
    altered,
    bound_topics,
    changes_owner,
    named_topics,
)
from streamlog.queues.core.dispatcher import Dispatcher, Now, allows_runs
from streamlog.queues.core.sessions import StateBudget, StoredSessions
from streamlog.queues.core.staging import Staging
from streamlog.queues.core.state import QueueState
from streamlog.queues.dead_letters import DeadLetters
from streamlog.queues.intake import CATCH_UP_S, Intake
from streamlog.queues.local_worker import LocalWorker
from streamlog.queues.metadata_watch import MetadataWatch, Watched
from streamlog.queues.peek import oldest_messages
from streamlog.queues.receipts import NO_ID, leases_in
from streamlog.queues.redrive import Redrive
from streamlog.queues.rows import describe_some
from streamlog.queues.status import Status
from streamlog.queues.stream_groups.group import Group
from streamlog.queues.tails import Tails
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import bounds_of, ends_of, require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.queues.workers import Workers
from streamlog.v1 import queue_service_pb2 as pb

_LOG = logging.getLogger(__name__)


class Queue:
    """A queue that runs at its coordinator. Its methods answer calls, and raise StreamlogError."""

    def __init__(
        self,
        stored: QueueState,
        execute: Callable[[QueueChange], Awaitable[object]],
        topic_access: TopicAccess,
        tails: Tails,
        metadata: MetadataWatch,
        clock: Clock,
        random: Random,
        node_limits: NodeLimits,
        state_budget: StateBudget,
    ) -> None:
        self._topic_access, self._metadata = topic_access, metadata
        self._now: Callable[[], Now] = lambda: Now(clock.monotonic_ms(), clock.wall_ms())
        queue = self._queue = Dispatcher(stored, self._now(), random.random)
        commits = self._commits = Commits(queue, execute, clock)
        tasks = self._tasks = TaskOwner(commits.fail)
        intake = self._intake = Intake(queue, topic_access, tails, tasks, self._now, self._on_read)
        self.workers = Workers(
            queue, commits, intake, topic_access, tasks, self._now, self.catch_up
        )
        self._dead_letters = DeadLetters(queue, topic_access, clock, tasks, commits.wait)
        self._redrive = Redrive(queue, topic_access, self._now)
        self._allowance = Allowance(queue, topic_access.view, node_limits)
        self._status = Status(queue, intake, self._dead_letters, topic_access.view)
        self._has_read: asyncio.Event | None = None
        """An event that is set by the next read. It exists only while a call may be waiting for that."""
        self._is_deleted = False
        self._told_trip_ms = -inf
        self.name = stored.head.name
        self.sessions = StoredSessions(stored, state_budget)
        self.staging = Staging(queue, stored)
        self.group: Group | None = None
        """The queue's role as a Redis stream's consumer group, or None for an ordinary queue."""
        if queue.head.HasField("group"):
            self.group = Group(stored, queue, self.workers, intake, topic_access, self.staging)

    @property
    def definition(self) -> pb.QueueDefinition:
        """The bindings, settings and labels that are in force."""
        return self._queue.definition

    @property
    def topics(self) -> list[str]:
        """The names of the topics that the queue reads."""
        return self._queue.topics

    @property
    def open_count(self) -> int:
        """The number of messages that the queue has read and not finished with."""
        return self._queue.open.count

    async def run(self) -> None:
        """Run until the queue is deleted or a change is refused. Raises the error of a failed
        commit.
        """
        try:
            self._topic_access.on_recovery[self._intake.follow_recovery] = None
            self._topic_access.on_recovery[self._redrive.follow_recovery] = None
            self.follow_topics()
            if self.workers.inheritance.is_open:
                self._tasks.start(
                    self.workers.inheritance.run(), "leases of the former coordinator"
                )
            while await self._round():
                await self._commits.until_next_round(self._next_timer_ms())
        finally:
            del self._topic_access.on_recovery[self._intake.follow_recovery]
            del self._topic_access.on_recovery[self._redrive.follow_recovery]
            self._metadata.forget(self.follow_topics)
            self._commits.end()
            self.workers.end()
            self._intake.end()
            self._allowance.release()
            await self._tasks.stop()

    def follow_topics(self) -> None:
        """Update the queue after its definition, or the cluster's topics or ACLs, have changed."""
        if self._commits.has_ended:
            return
        if self.group and self._topic_access.is_deleted(self.group.topic_id):
            self._is_deleted = True
            self._commits.soon(at_once=True)
            return
        self._allowance.review()
        self._intake.follow_topics()
        self._redrive.follow_topics()
        topic_ids = (at[0] for at in (*self._queue.cursors, *self._queue.resolved))
        other = Watched.EVERYTHING if self._queue.held else Watched.POLICY
        self._metadata.watch(self.follow_topics, [*self.topics, *topic_ids, other])
        self._commits.wake()

    def local_worker(self, wake: Callable[[], None]) -> LocalWorker:
        """Attach a worker that runs on this node."""
        return LocalWorker(self._queue, self.workers, self._intake, self._topic_access, wake)

    async def messages_of(self, receipts: Sequence[bytes]) -> list[range]:
        """Return the ids of the messages with these receipts, ignoring the receipts of a former queue."""
        leases = leases_in(receipts, self._queue.head.queue_id)
        if self.workers.inheritance.is_open:
            await self.workers.inheritance.read_for(leases)
        return [ids for ids, _ in leases if ids.start != NO_ID]

    def acknowledge(self, ids: Iterable[range]) -> None:
        """Close messages, whichever worker has them now. The caller commits the change."""
        self._queue.counted["acknowledged"] += sum(map(self._queue.drop_messages, ids))

    # Calls of operators.

    async def alter(self, request: pb.AlterQueueRequest, caller: Owner) -> pb.AlterQueueResponse:
        """Change the definition. The caller's permissions for the new one must have been checked."""
        before = self._queue.definition
        after = altered(before, request)
        if self.group:
            self.group.check_definition(after)
        await require_topics(self._topic_access.view, named_topics(request.definition))
        added = [name for name in bound_topics(after) if name not in self.topics]
        ends = await ends_of(self._topic_access, added if request.from_end else ())
        if not allows_runs(limits.QueueConfig.from_overrides(after.settings)):
            self._intake.runs_forbidden += 1
            try:
                while self._queue.open.runs:
                    await describe_some(self._queue, self._topic_access)
                    await self._commits.wait()
            finally:
                self._intake.runs_forbidden -= 1
        if self._queue.definition is not before:
            raise unavailable(f"queue {self.name} was altered meanwhile")
        is_taken_over = request.take_ownership or changes_owner(before, after)
        self._queue.redefine(after, caller if is_taken_over else self._queue.owner)
        self.follow_topics()
        for partition, end in ends.items():
            self._queue.move(partition, (end,) * limits.PRIORITIES)
        await self._commits.wait()
        return pb.AlterQueueResponse(definition=after)

    async def peek(self, request: pb.PeekRequest) -> pb.PeekResponse:
        """Return the oldest messages without delivering them."""
        topics = self.topics  # The caller's permissions were checked for these.
        await self.catch_up()
        return await oldest_messages(self._queue, self._topic_access, topics, request.max_messages)

    async def purge(self, _: pb.PurgeQueueRequest) -> pb.PurgeQueueResponse:
        """Drop the open messages and skip to the current end of each topic."""
        queue, ends = self._queue, await ends_of(self._topic_access, self.topics)
        self._intake.wake()
        for partition in list(queue.cursors):
            queue.counted["purged"] += queue.skip_to(partition, ends.get(partition, 0))
        queue.counted["purged"] += queue.drop(queue.open.messages)
        await self._commits.wait()
        return pb.PurgeQueueResponse()

    async def seek(self, request: pb.SeekQueueRequest) -> pb.SeekQueueResponse:
        """Restart the queue at a time, and wait for the commit."""
        topics = self.topics
        bounds = await bounds_of(self._topic_access, topics, request.timestamp_ms)
        if topics != self.topics:  # The retry checks the permissions again.
            raise unavailable(f"the topics of queue {self.name} have changed")
        if self.group:
            self.group.start_after((0, 0))
        await self.restart_at({at: each.offset_at_time for at, each in bounds.items()})
        return pb.SeekQueueResponse()

    async def restart_at(self, offsets: Mapping[PartitionId, int]) -> None:
        """Read these partitions again from offsets within their logs, and wait for the commit."""
        self._intake.stop_readers()
        self._queue.restart_at(offsets)
        self.follow_topics()
        await self._commits.wait()

    async def delete(self, _: pb.DeleteQueueRequest) -> pb.DeleteQueueResponse:
        """Delete the queue and wait for the commit."""
        self._is_deleted = True
        await self._commits.wait()
        return pb.DeleteQueueResponse()

    async def resolve(self, request: pb.ResolveDeadLettersRequest) -> pb.ResolveDeadLettersResponse:
        """Redrive or purge dead letters and wait for the commit."""
        response = await self._redrive.resolve(request)
        self.follow_topics()
        await self._commits.wait()
        return response

    async def describe(self, request: pb.DescribeQueueRequest) -> pb.DescribeQueueResponse:
        """Describe the queue. Unless the request has `from_memory`, catch up and commit first."""
        if not request.from_memory:
            await self.catch_up()
        resolved = await self._redrive.describe() if request.with_resolved else None
        if not request.from_memory:
            await self._commits.wait()
        return pb.DescribeQueueResponse(queue=self.description(), resolved=resolved)

    def description(self) -> pb.QueueDescription:
        """Describe the queue as it is in memory."""
        described = self._status.description(self._now(), len(self.workers.receivers.waiting))
        if self.group:
            described.status.waiting_receivers += self.group.new.waiting
            described.status.problems.extend(self.group.problems())
        return described

    async def catch_up(self) -> None:
        """Read the topics up to their current ends, as far as there is room, for at most CATCH_UP_S."""
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(CATCH_UP_S):
                bounds = await bounds_of(self._topic_access, self.topics)
                for partition, each in bounds.items():
                    self._intake.follow_bounds(partition, each)
                ends = {
                    partition: min(each.held_at, each.end) if each.HasField("held_at") else each.end
                    for partition, each in bounds.items()
                }
                while not self._intake.has_reached(ends):
                    self._has_read = self._has_read or asyncio.Event()
                    await self._has_read.wait()

    # Rounds.

    async def _round(self) -> bool:
        """Make the decisions that are due, and commit them if it is time. Return whether to continue."""
        if self._commits.defect is not None:
            raise self._commits.defect
        queue, now = self._queue, self._now()
        if queue.held:  # Another queue may have made room, which changes no metadata.
            self.follow_topics()
        self._commits.begin_round()
        queue.tick(now)
        has_leased = self.workers.serve(now)
        if self.group:
            self.group.new.notify()
        self._allowance.count_open_messages()
        self._intake.look_for_room()
        self._dead_letters.look_for_work()
        if queue.throttle.tripped_until_ms > self._told_trip_ms:
            self._told_trip_ms = queue.throttle.tripped_until_ms
            why = queue.throttle.why_paused(now.monotonic_ms)
            _LOG.warning("queue_paused", extra={"queue": self.name, "reason": why})
        if not (self._commits.is_due(now.monotonic_ms) or has_leased):
            return True
        change = queue.next_change(now, self.workers.early_lessees())
        change.deleted = self._is_deleted
        self.sessions.add_changes(change)
        self.staging.add_changes(change)
        if self.group:
            self.group.pending.add_changes(change)
        return await self._commits.commit(change, now.monotonic_ms) and not change.deleted

    def _next_timer_ms(self) -> float:
        queue = self._queue
        throttled_ms = queue.next_delivery_ms if self.workers.receivers.could_take() else inf
        return min(queue.open.next_timer_ms(), throttled_ms)

    def _on_read(self) -> None:
        self.workers.offer()
        if self._has_read is not None:
            self._has_read.set()
            self._has_read = None
