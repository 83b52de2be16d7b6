"""Runs one queue at its coordinator, in rounds that make decisions and then commit them.

A round commits at once if it has leased messages, or if a caller waits for it. Other decisions wait
up to LAZY_MS for the next such round.

Invariant: a caller learns of a decision only after the change that contains it is committed, except
for a lease that a committed reservation covers. If a change fails, the `Queue` ends, and a new one
starts from the committed state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from math import inf
from typing import Any, Final

from replication.ports import Clock, Random
from replication.tasks import TaskOwner
from replication.wakeup import Wakeup
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings import queue as limits
from streamlog.model.shares import Shares
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.allowance import Allowance, NodeLimits
from streamlog.queues.core.definition import (
    altered,
    bound_topics,
    changes_owner,
    check_range,
    named_topics,
)
from streamlog.queues.core.dispatcher import Dispatcher, Lease, Now, allows_runs
from streamlog.queues.core.open_messages import Only
from streamlog.queues.core.reservation import CONSUMERS_MAX
from streamlog.queues.core.state import READY, QueueState
from streamlog.queues.dead_letters import DeadLetters
from streamlog.queues.deliveries import UNREADABLE_MS, Deliveries, one_by_one
from streamlog.queues.inheritance import Inheritance
from streamlog.queues.intake import Intake
from streamlog.queues.peek import oldest_messages
from streamlog.queues.receipts import checked_settlements, leases_in
from streamlog.queues.receivers import Receiver, Receivers
from streamlog.queues.redrive import Redrive
from streamlog.queues.runs import describe_some
from streamlog.queues.status import Status
from streamlog.queues.tails import Tails
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import bounds_of, ends_of, require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.v1 import queue_service_pb2 as pb

RECEIVERS_MAX: Final = 10_000
"""The calls and streams that may wait at one queue. Their users divide this limit."""
LAZY_MS: Final = 50
"""The longest time for which a decision that holds nobody up stays uncommitted."""
CURSORS_MS: Final = 1_000
"""The interval between commits while only the cursors have moved."""
CATCH_UP_S: Final = 2.0

_LOG = logging.getLogger(__name__)


class _Call(Receiver):
    """A Receive call."""

    def __init__(self, request: pb.ReceiveRequest, only: Only) -> None:
        self.credit, self.only = request.max_messages or 1, only
        self.lease_ms = request.lease_ms if request.HasField("lease_ms") else None
        self.several_per_key = request.several_per_key
        self.served = asyncio.Event()
        self.leases: Sequence[Lease] = ()
        self.leased_for_ms, self.leased_at_ms = 0, 0.0

    def take(self, leases: Sequence[Lease], lease_ms: int, now_ms: float) -> None:
        self.leases, self.leased_for_ms, self.leased_at_ms = leases, lease_ms, now_ms
        self.served.set()


class Queue:
    """A queue that runs at its coordinator. Its methods answer calls, and raise StreamlogError."""

    def __init__(
        self,
        stored: QueueState,
        execute: Callable[[QueueChange], Awaitable[object]],
        topic_access: TopicAccess,
        tails: Tails,
        clock: Clock,
        random: Random,
        node_limits: NodeLimits,
    ) -> None:
        self._execute, self._topic_access, self._clock = execute, topic_access, clock
        queue = self._queue = Dispatcher(stored, self.moment(), random.random)
        self._tasks = TaskOwner(self._task_failed)
        self._wakeup, self._is_due, self._has_read = Wakeup(), False, asyncio.Event()
        self._intake = Intake(queue, topic_access, tails, self._tasks, self.moment, self._on_read)
        self._inheritance = Inheritance(queue, self._intake, self.moment, self.commit_soon)
        self.deliveries = Deliveries(queue, topic_access, self.moment, self._wake)
        self._dead_letters = DeadLetters(queue, topic_access, clock, self._commit)
        self._redrive = Redrive(queue, topic_access, self.moment)
        self._allowance = Allowance(queue, topic_access.view, node_limits)
        self._status = Status(queue, self._intake, self._dead_letters, topic_access.view)
        self._receivers, self._receiver_shares = Receivers(queue), Shares(RECEIVERS_MAX)
        self._attached: dict[Receiver, Callable[[], None]] = {}
        """All receivers, each with the function that wakes it when the queue ends."""
        self._consumers: dict[Receiver, None] = {}
        """The streams whose start is being committed or was committed."""
        self.committed, self._committed_at_ms = stored.head.revision, -inf
        """The last revision that is known to be committed."""
        self._commit_by_ms = inf
        self._at_commit: dict[int, dict[Callable[[], None], None]] = {}
        """The functions to call when a revision is committed or has failed."""
        self._topic_ids: list[int] = []
        self._followed: object = None
        """The part of the cluster's metadata that concerns the queue, as it was last followed."""
        self._defect: BaseException | None = None
        self._is_deleted = self._has_ended = self._is_serving = False
        self._told_trip_ms = -inf
        self.name = stored.head.name
        self.topics = bound_topics(queue.definition)
        """The names of the topics that the queue reads."""

    @property
    def definition(self) -> pb.QueueDefinition:
        """The bindings, settings and labels that are in force."""
        return self._queue.definition

    @property
    def open_count(self) -> int:
        """The number of messages that the queue has read and not finished with."""
        return self._queue.open.count

    @property
    def next_revision(self) -> int:
        """The revision that will contain the decisions that are made now."""
        return self._queue.head.revision + 1

    async def run(self) -> None:
        """Run until the queue is deleted or a change is refused. Raises the error of a failed
        commit.
        """
        try:
            self._topic_access.on_recovery[self._intake.follow_recovery] = None
            self._topic_access.on_recovery[self._redrive.follow_recovery] = None
            self.follow_topics()
            self._tasks.start(self._dead_letters.run(), "dead letters")
            self._tasks.start(self._intake.follow_ends(), "ends of topics")
            if self._inheritance.is_open:
                self._tasks.start(self._inheritance.run(), "leases of the former coordinator")
            while await self._round():
                await self._until_due()
        finally:
            del self._topic_access.on_recovery[self._intake.follow_recovery]
            del self._topic_access.on_recovery[self._redrive.follow_recovery]
            self._has_ended = True
            self._allowance.release()
            for waiting in (*self._at_commit.values(), self._attached.values()):
                for wake in waiting:
                    wake()
            await self._tasks.stop()

    def follow_metadata(self) -> None:
        """Follow a change of the cluster's metadata, if it concerns this queue."""
        if self._queue.held or self._followed != self._relevant_metadata():
            self.follow_topics()

    def follow_topics(self) -> None:
        """Follow a change of the definition, or of the cluster's topics or permissions."""
        if self._has_ended:
            return
        self._allowance.review()
        self._intake.follow_topics()
        self._redrive.follow_topics()
        self._topic_ids = list(
            {at[0]: None for at in (*self._queue.cursors, *self._queue.resolved)}
        )
        self._followed = self._relevant_metadata()
        self._wake()

    def _relevant_metadata(self) -> object:
        view, is_deleted = self._topic_access.view, self._topic_access.is_deleted
        return view.policy, *map(view.topic, self.topics), *map(is_deleted, self._topic_ids)

    # What calls and streams share.

    @contextmanager
    def attached(self, receiver: Receiver, user: str, wake: Callable[[], None]) -> Iterator[None]:
        """Count a receiver against the queue's limit, and call `wake` if the queue ends."""
        if not (shares := self._receiver_shares).fits(user):
            why = f"{shares.used} receivers wait at queue {self.name}, and its limit is {shares.limit}"
            raise StreamlogError(
                Reason.OVERLOADED, why + shares.explain(user), retry_after_ms=1_000
            )
        self._attached[receiver] = wake
        try:
            with shares.holding(user):
                yield
        finally:
            del self._attached[receiver]
            self._receivers.leave(receiver)
            if self._consumers.pop(receiver, False) is None:
                if receiver.has_session:
                    self._queue.end_session(receiver.consumer_id, self.moment())
                if self._queue.reservation.lapses_at_ms < inf or self._queue.open.has_changes:
                    self.commit_soon()

    def join(self, receiver: Receiver, *, waits: bool = True) -> None:
        """Let a receiver wait for messages."""
        self._receivers.join(receiver, waits=waits)
        if self._queue.open.has_offers() or not waits:
            self._offer()

    def leave(self, receiver: Receiver) -> None:
        """End a receiver's wait for messages."""
        self._receivers.leave(receiver)

    def is_waiting(self, receiver: Receiver) -> bool:
        """Return whether a receiver waits for messages."""
        return receiver in self._receivers.waiting

    async def decide_settlements(self, told: Sequence[pb.Settlement]) -> list[pb.SettleResult]:
        """Apply settlements, which the caller must then commit. A refused call changes nothing."""
        settlements = checked_settlements(told, self._queue)
        if self._inheritance.is_open:
            await self._inheritance.read_for(leased for leased, _ in settlements)
        results: list[pb.SettleResult] = []
        now = self.moment()
        for (ids, lease), how in settlements:
            results += self._queue.settle(ids, lease, how, now)
        return results

    def commit_soon(self, *, at_once: bool = False) -> None:
        """Have the decisions so far committed, either at once or within LAZY_MS."""
        if at_once or self._commit_by_ms == inf:
            self._commit_by_ms = -inf if at_once else self._clock.monotonic_ms() + LAZY_MS
        self._wake()

    def call_at_commit(self, revision: int, function: Callable[[], None]) -> None:
        """Call the function when this revision is committed, or when the queue ends."""
        self._at_commit.setdefault(revision, {})[function] = None

    def check_running(self) -> None:
        """Raise a retriable error if the queue has ended."""
        if self._has_ended:
            raise self._restarting()

    def start_task(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None] | None:
        """Run a task that ends with the queue at the latest."""
        return self._tasks.start(work, name)

    def moment(self) -> Now:
        """Return the time on the queue's clocks."""
        return Now(self._clock.monotonic_ms(), self._clock.wall_ms())

    # Calls of workers.

    async def take_over(self, consumer: Receiver, start: pb.ConsumeStart) -> list[pb.SettleResult]:
        """Start a stream with the leases that its worker holds, and return their results.

        The commit proves that this coordinator knows of all earlier streams of the worker.
        """
        check_range("the number of held receipts", len(start.held_receipts), 0, limits.CREDIT_MAX)
        held = leases_in(start.held_receipts[:], self._queue.head.queue_id)
        if self._inheritance.is_open:
            await self._inheritance.read_for(held)
        results: list[pb.SettleResult] = []
        lessee, now = consumer.lessee(self._queue), self.moment()
        for ids, lease in held:
            results += self._queue.take_over(ids, lease, lessee, now)
        self._inheritance.report(start.previous_consumer_id)
        previous = [
            each for each in self._consumers if each.consumer_id == start.previous_consumer_id
        ]
        for each in previous:  # It may take this node a while to notice that a stream is dead.
            each.abandon()
        self._consumers[consumer] = None
        await self._commit()
        return results

    async def receive(self, request: pb.ReceiveRequest, user: str) -> pb.ReceiveResponse:
        """Lease messages to a worker. Waiting receivers are served in order of arrival."""
        check_range("max_messages", request.max_messages, 0, limits.RECEIVE_MESSAGES_MAX)
        check_range("wait_ms", request.wait_ms, 0, limits.RECEIVE_WAIT_MS_MAX)
        check_range("lease_ms", request.lease_ms, 0, limits.DURATION_MS_MAX)
        came_ms, topics = self._clock.monotonic_ms(), self.topics
        call = _Call(request, self._only(request))
        with self.attached(call, user, call.served.set):
            if not request.wait_ms and self._queue.open.counts[READY] <= request.max_messages:
                await self._catch_up()
            if call.only is not None:
                await self._read_for(call.only)
            self.check_running()
            self.join(call, waits=request.wait_ms > 0)
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(request.wait_ms / 1_000 or None):
                        await call.served.wait()
                if topics != self.topics or (self._has_ended and not call.leases):
                    raise self._restarting()  # The retry checks the permissions again.
                if not call.leases:
                    return pb.ReceiveResponse(lease_ms=call.lessee(self._queue).lease_ms)
                await self._commit(call.leases[0].delivery.lease)
                return pb.ReceiveResponse(
                    messages=one_by_one(await self.deliveries.of(call.leases, call.only)),
                    lease_ms=call.leased_for_ms,
                    waited_ms=int(call.leased_at_ms - came_ms),
                )
            except BaseException as error:
                self.deliveries.release(call.leases, UNREADABLE_MS * isinstance(error, Exception))
                raise

    def _only(self, request: pb.ReceiveRequest) -> Only:
        """Return the partitions that the receiver accepts.

        They include the dead-letter partitions, because the origin of a redriven message is known
        only once its record is read.
        """
        if not request.partitions:
            return None
        if request.several_per_key:
            why = "partitions and several_per_key cannot be used together"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        named = ((each.topic_id, n) for each in request.partitions for n in each.partitions)
        return frozenset((*filter(self._queue.cursors.__contains__, named), *self._queue.resolved))

    async def settle(self, request: pb.SettleRequest) -> pb.SettleResponse:
        """Apply and commit a worker's settlements. A refused request changes nothing."""
        results = await self.decide_settlements(request.settlements)
        await self._commit()
        return pb.SettleResponse(results=results)

    # Calls of operators.

    async def alter(self, request: pb.AlterQueueRequest, caller: Owner) -> pb.AlterQueueResponse:
        """Change the definition. The caller has the permissions that the new one needs."""
        before = self._queue.definition
        after = altered(before, request)
        await require_topics(self._topic_access.view, named_topics(request.definition))
        added = [name for name in bound_topics(after) if name not in self.topics]
        ends = await ends_of(self._topic_access, added if request.from_end else ())
        self._intake.runs_forbidden += (
            needs_rows := not allows_runs(limits.QueueConfig.from_overrides(after.settings))
        )
        try:
            while needs_rows and self._queue.open.runs:
                await describe_some(self._queue, self._topic_access)
                await self._commit()
        finally:
            self._intake.runs_forbidden -= needs_rows
        if self._queue.definition is not before:
            raise unavailable(f"queue {self.name} was altered meanwhile")
        is_taken_over = request.take_ownership or changes_owner(before, after)
        self._queue.redefine(after, caller if is_taken_over else self._queue.owner)
        self.topics = bound_topics(after)
        self.follow_topics()
        for partition, end in ends.items():
            self._queue.move(partition, (end,) * limits.PRIORITIES)
        await self._commit()
        return pb.AlterQueueResponse(definition=after)

    async def peek(self, request: pb.PeekRequest) -> pb.PeekResponse:
        """Return the oldest messages without delivering them."""
        topics = self.topics  # The caller's permissions were checked for these.
        await self._catch_up()
        return await oldest_messages(self._queue, self._topic_access, topics, request.max_messages)

    async def purge(self, _: pb.PurgeQueueRequest) -> pb.PurgeQueueResponse:
        """Drop the open messages and skip to the current end of each topic."""
        queue, ends = self._queue, await ends_of(self._topic_access, self.topics)
        self._intake.wake()
        for partition in list(queue.cursors):
            queue.counted["purged"] += queue.skip_to(partition, ends.get(partition, 0))
        queue.counted["purged"] += queue.drop(queue.open.messages)
        await self._commit()
        return pb.PurgeQueueResponse()

    async def delete(self, _: pb.DeleteQueueRequest) -> pb.DeleteQueueResponse:
        """Delete the queue and wait for the commit."""
        self._is_deleted = True
        await self._commit()
        return pb.DeleteQueueResponse()

    async def resolve(self, request: pb.ResolveDeadLettersRequest) -> pb.ResolveDeadLettersResponse:
        """Redrive or purge dead letters and wait for the commit."""
        response = await self._redrive.resolve(request)
        self.follow_topics()
        await self._commit()
        return response

    async def describe(self, request: pb.DescribeQueueRequest) -> pb.DescribeQueueResponse:
        """Describe the queue. Unless it is asked from memory, catch up and commit first."""
        if not request.from_memory:
            await self._catch_up()
        resolved = await self._redrive.describe() if request.with_resolved else None
        if not request.from_memory:
            await self._commit()
        return pb.DescribeQueueResponse(queue=self.description(), resolved=resolved)

    def description(self) -> pb.QueueDescription:
        """Describe the queue as it is in memory."""
        return self._status.description(self.moment(), len(self._receivers.waiting))

    async def _catch_up(self) -> None:
        """Read to the topics' current ends, as far as there is room, for at most CATCH_UP_S."""
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(CATCH_UP_S):
                bounds = await bounds_of(self._topic_access, self.topics)
                for partition, each in bounds.items():
                    self._intake.follow_bounds(partition, each)
                ends = {partition: each.end for partition, each in bounds.items()}
                while not self._intake.has_reached(ends):
                    self._has_read.clear()
                    await self._has_read.wait()

    async def _read_for(self, only: frozenset[PartitionId]) -> None:
        """Read these partitions until one offers a message, for at most CATCH_UP_S."""
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(CATCH_UP_S):
                while not self._queue.open.has_offers(only) and await self._intake.read_for(only):
                    await asyncio.sleep(0)

    # Rounds.

    async def _round(self) -> bool:
        """Make the decisions that are due, and commit them if it is time. Return whether to go on."""
        if self._defect is not None:
            raise self._defect
        queue, now = self._queue, self.moment()
        if queue.held:  # Another queue may have made room, which changes no metadata.
            self.follow_topics()
        self._is_due = False
        queue.tick(now)
        self._is_serving = True
        has_leased, has_more = self._receivers.serve(now)
        self._is_serving = False
        self._is_due |= has_more
        self._allowance.count_open_messages()
        self._intake.look_for_room()
        self._dead_letters.look_for_work()
        if queue.throttle.tripped_until_ms > self._told_trip_ms:
            self._told_trip_ms = queue.throttle.tripped_until_ms
            why = queue.throttle.why_paused(now.monotonic_ms)
            _LOG.warning("queue_paused", extra={"queue": self.name, "reason": why})
        if queue.open.has_changes:
            self._commit_by_ms = min(self._commit_by_ms, now.monotonic_ms + LAZY_MS)
        if not has_leased and now.monotonic_ms < self._commit_due_ms():
            return True
        self._commit_by_ms = inf
        change = queue.next_change(now, self._early_lessees())
        change.deleted = self._is_deleted
        if not await self._execute(change):
            return False
        queue.reservation.confirm()
        self.committed, self._committed_at_ms = change.head.revision, now.monotonic_ms
        for function in self._at_commit.pop(self.committed, ()):
            function()
        return not change.deleted

    def _early_lessees(self) -> dict[int, int]:
        """Return the stored lease length of each stream that a reservation should name."""
        if not self._intake.stores_runs:
            return {}
        named = islice(self._consumers, CONSUMERS_MAX)
        return {each.consumer_id: each.lessee(self._queue).stored_ms for each in named}

    async def _until_due(self) -> None:
        queue = self._queue
        throttled_ms = queue.next_delivery_ms if self._receivers.could_take() else inf
        due_ms = min(queue.open.next_timer_ms(), throttled_ms, self._commit_due_ms())
        left_ms = due_ms - self._clock.monotonic_ms()
        if self._is_due or left_ms <= 0:
            await asyncio.sleep(0)
            return
        loop = asyncio.get_running_loop()
        timer = None if due_ms == inf else loop.call_later(max(1, left_ms) / 1_000, self._wake)
        try:
            await self._wakeup.wait()
        finally:
            if timer is not None:
                timer.cancel()

    def _commit_due_ms(self) -> float:
        cursors_ms = self._committed_at_ms + CURSORS_MS if self._queue.has_read else inf
        return min(self._commit_by_ms, cursors_ms, self._queue.reservation.lapses_at_ms)

    async def _commit(self, revision: int = 0) -> None:
        """Wait until a revision is committed, by default the one with all decisions so far."""
        if not revision:
            revision = self.next_revision
            self.commit_soon(at_once=True)
        if self.committed < revision and not self._has_ended:
            ended = asyncio.Event()
            self.call_at_commit(revision, ended.set)
            await ended.wait()
        if self.committed < revision:
            why = f"the coordinator of queue {self.name} could not commit"
            raise StreamlogError(Reason.LEADERSHIP_LOST, why)

    def _restarting(self) -> StreamlogError:
        return unavailable(f"queue {self.name} is changing")

    def _offer(self) -> None:
        """Deliver what needs no commit now, and leave the rest to the next round."""
        if self._consumers and not (self._has_ended or self._is_serving):
            self._is_serving = True  # A receiver that is served may join the line again.
            self._receivers.serve_early(self.moment())
            self._is_serving = False
        self._wake()

    def _wake(self) -> None:
        self._is_due = True
        self._wakeup.notify()

    def _on_read(self) -> None:
        self._offer()
        self._has_read.set()

    def _task_failed(self, error: BaseException) -> None:
        self._defect = error
        self._wake()
