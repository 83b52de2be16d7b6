"""Answers the workers of one queue: it takes their calls and streams, and applies their settlements.

Its methods raise StreamlogError.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from math import inf
from typing import Any, Final

from replication.tasks import TaskOwner
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings import queue as limits
from streamlog.model.shares import Shares
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.commits import Commits
from streamlog.queues.core.definition import (
    check_range,
)
from streamlog.queues.core.dispatcher import Dispatcher, Lease, Now
from streamlog.queues.core.open_messages import Only
from streamlog.queues.core.reservation import CONSUMERS_MAX
from streamlog.queues.core.state import LEASED, READY
from streamlog.queues.deliveries import UNREADABLE_MS, Deliveries, one_by_one
from streamlog.queues.inheritance import Inheritance
from streamlog.queues.intake import CATCH_UP_S, Intake
from streamlog.queues.receipts import checked_settlements, leases_in
from streamlog.queues.receivers import Receiver, Receivers
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1 import queue_service_pb2 as pb

RECEIVERS_MAX: Final = 10_000
"""The most calls and streams that may wait at one queue. Their users divide this limit."""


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


class Workers:
    """Serves the Receive calls, Consume streams and settlements of one queue's workers."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        commits: Commits,
        intake: Intake,
        topic_access: TopicAccess,
        tasks: TaskOwner,
        moment: Callable[[], Now],
        catch_up: Callable[[], Awaitable[None]],
    ) -> None:
        self._queue, self.commits, self._intake = dispatcher, commits, intake
        self._tasks, self.moment, self._catch_up = tasks, moment, catch_up
        self.inheritance = Inheritance(dispatcher, intake, moment, commits.soon)
        self.deliveries = Deliveries(dispatcher, topic_access, moment, commits.wake)
        self.receivers, self._shares = Receivers(dispatcher), Shares(RECEIVERS_MAX)
        self._attached: dict[Receiver, Callable[[], None]] = {}
        """All receivers, each with the function that wakes it when the queue ends."""
        self._consumers: dict[int, Receiver] = {}
        """The streams whose start is being committed or was committed, by id."""
        self._is_serving = False
        self._wake_local: Callable[[], None] | None = None

    @property
    def topics(self) -> list[str]:
        """The names of the topics that a worker must be allowed to read."""
        return self._queue.topics

    @property
    def may_have_inherited(self) -> bool:
        """Whether a former coordinator may have leased messages that are not settled."""
        return self.inheritance.is_open or bool(self._queue.open.counts[LEASED])

    @contextmanager
    def attached(self, receiver: Receiver, user: str, wake: Callable[[], None]) -> Iterator[None]:
        """Count a receiver against the queue's limit, and call `wake` if the queue ends."""
        if not (shares := self._shares).fits(user):
            name = self._queue.head.name
            why = f"{shares.used} receivers wait at queue {name}, and its limit is {shares.limit}"
            raise StreamlogError(
                Reason.OVERLOADED, why + shares.explain(user), retry_after_ms=1_000
            )
        self._attached[receiver] = wake
        try:
            with shares.holding(user):
                yield
        finally:
            del self._attached[receiver]
            self.receivers.leave(receiver)
            if self._consumers.pop(receiver.consumer_id, None) is not None:
                if receiver.has_session:
                    self._queue.end_session(receiver.consumer_id, self.moment())
                if self._queue.reservation.lapses_at_ms < inf or self._queue.open.has_changes:
                    self.commits.soon()

    @contextmanager
    def attached_locally(self, worker: Receiver, wake: Callable[[], None]) -> Iterator[None]:
        """Attach the queue's `LocalWorker`, and also call `wake` whenever messages are offered."""
        with self.attached(worker, "", wake):
            self._consumers[worker.consumer_id] = worker
            self._wake_local = self.inheritance.wake_worker = wake
            try:
                yield
            finally:
                self._wake_local = self.inheritance.wake_worker = None

    def join(self, receiver: Receiver, *, waits: bool = True) -> None:
        """Let a receiver wait for messages."""
        self.receivers.join(receiver, waits=waits)
        if self._queue.open.has_offers() or not waits:
            self.offer()
        if not waits:
            self.commits.wake()

    def leave(self, receiver: Receiver) -> None:
        """End a receiver's wait for messages."""
        self.receivers.leave(receiver)

    def is_waiting(self, receiver: Receiver) -> bool:
        """Return whether a receiver waits for messages."""
        return receiver in self.receivers.waiting

    async def decide_settlements(self, told: Sequence[pb.Settlement]) -> list[pb.SettleResult]:
        """Apply settlements, which the caller must then commit. A refused call changes nothing."""
        settlements = checked_settlements(told, self._queue)
        if self.inheritance.is_open:
            await self.inheritance.read_for(leased for leased, _ in settlements)
        results: list[pb.SettleResult] = []
        now = self.moment()
        for (ids, lease), how in settlements:
            results += self._queue.settle(ids, lease, how, now)
        return results

    def start_task(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None] | None:
        """Run a task that ends with the queue at the latest."""
        return self._tasks.start(work, name)

    async def take_over(self, consumer: Receiver, start: pb.ConsumeStart) -> list[pb.SettleResult]:
        """Start a stream with the leases that its worker holds, and return their results.

        The commit proves that this coordinator knows of all earlier streams of the worker.
        """
        check_range("the number of held receipts", len(start.held_receipts), 0, limits.CREDIT_MAX)
        held = leases_in(start.held_receipts[:], self._queue.head.queue_id)
        if self.inheritance.is_open:
            await self.inheritance.read_for(held)
        results: list[pb.SettleResult] = []
        lessee, now = consumer.lessee(self._queue), self.moment()
        for ids, lease in held:
            results += self._queue.take_over(ids, lease, lessee, now)
        self.inheritance.report(start.previous_consumer_id)
        if previous := self._consumers.get(start.previous_consumer_id):
            previous.abandon()  # It may take this node a while to notice that a stream is dead.
        self._consumers[consumer.consumer_id] = consumer
        await self.commits.wait()
        return results

    async def receive(self, request: pb.ReceiveRequest, user: str) -> pb.ReceiveResponse:
        """Lease messages to a worker. Waiting receivers are served in order of arrival."""
        check_range("max_messages", request.max_messages, 0, limits.RECEIVE_MESSAGES_MAX)
        check_range("wait_ms", request.wait_ms, 0, limits.RECEIVE_WAIT_MS_MAX)
        check_range("lease_ms", request.lease_ms, 0, limits.DURATION_MS_MAX)
        came_ms, topics, wait_ms = self.moment().monotonic_ms, self.topics, request.wait_ms
        while True:
            dropped = self.deliveries.dropped
            response = await self._lease_once(request, user, topics, came_ms, wait_ms)
            # Messages whose records were removed must not make the queue look empty.
            if response.messages or self.deliveries.dropped == dropped:
                return response
            wait_ms = max(0, int(came_ms + request.wait_ms - self.moment().monotonic_ms))

    async def _lease_once(
        self, request: pb.ReceiveRequest, user: str, topics: list[str], came_ms: float, wait_ms: int
    ) -> pb.ReceiveResponse:
        call = _Call(request, self._only(request))
        with self.attached(call, user, call.served.set):
            if not wait_ms and self._queue.open.counts[READY] <= request.max_messages:
                await self._catch_up()
            if call.only is not None:
                await self._read_for(call.only)
            self.commits.check_running()
            self.join(call, waits=wait_ms > 0)
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_ms / 1_000 or None):
                        await call.served.wait()
                if topics != self.topics:  # The retry checks the permissions again.
                    raise unavailable(f"the topics of queue {self._queue.head.name} have changed")
                if not call.leases:
                    self.commits.check_running()
                    return pb.ReceiveResponse(lease_ms=call.lessee(self._queue).lease_ms)
                await self.commits.wait(call.leases[0].delivery.lease)
                return pb.ReceiveResponse(
                    messages=one_by_one(await self.deliveries.of(call.leases, call.only)),
                    lease_ms=call.leased_for_ms,
                    waited_ms=int(call.leased_at_ms - came_ms),
                )
            except BaseException as error:
                delay_ms = UNREADABLE_MS if isinstance(error, Exception) else 0
                self.deliveries.release(call.leases, delay_ms)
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
        await self.commits.wait()
        return pb.SettleResponse(results=results)

    async def _read_for(self, only: frozenset[PartitionId]) -> None:
        """Read these partitions until one offers a message, for at most CATCH_UP_S."""
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(CATCH_UP_S):
                while not self._queue.open.has_offers(only) and await self._intake.read_for(only):
                    await asyncio.sleep(0)

    # Methods for the queue's rounds.

    def serve(self, now: Now) -> bool:
        """Lease messages to the waiting receivers.

        Return whether any were leased, which needs a commit.
        """
        self._is_serving = True
        has_leased, has_more = self.receivers.serve(now)
        self._is_serving = False
        if has_more:
            self.commits.wake()
        if self._wake_local and self._queue.open.has_offers():
            self._wake_local()
        return has_leased

    def offer(self) -> None:
        """Deliver the messages that need no commit, and leave the others to the next round."""
        if self._consumers and not (self.commits.has_ended or self._is_serving):
            self._is_serving = True  # A receiver that is served may wait again at once.
            self.receivers.serve_early(self.moment())
            self._is_serving = False
        if self._wake_local:
            self._wake_local()
        if self.needs_round():
            self.commits.wake()

    def needs_round(self) -> bool:
        """Return whether there is work that cannot wait for the round of an already planned commit."""
        held = self._queue.open
        return (
            (held.has_offers() and (bool(self.receivers.waiting) or not self._wake_local))
            or self._intake.waits_for_room
            or not self.commits.is_due_by(held.next_timer_ms())
        )

    def early_lessees(self) -> dict[int, int]:
        """Return the stored lease length of each stream that a reservation should name."""
        if not self._intake.stores_runs:
            return {}
        named = islice(self._consumers.values(), CONSUMERS_MAX)
        return {each.consumer_id: each.lessee(self._queue).stored_ms for each in named}

    def end(self) -> None:
        """Wake all receivers, and drop the reference to the queue, which has ended."""
        self._catch_up = lambda: asyncio.sleep(0)
        for wake in self._attached.values():
            wake()
