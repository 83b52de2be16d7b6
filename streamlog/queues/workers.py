"""Serves the Receive calls and Consume streams of one queue's workers, and applies their settlements.

The methods of `QueueWorkers` raise StreamlogError.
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
from streamlog.model.shares import SharedLimit
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.commits import QueueCommitter
from streamlog.queues.core.definition import (
    check_range,
)
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher, RowLease
from streamlog.queues.core.open_messages import PartitionFilter
from streamlog.queues.core.reservation import CONSUMERS_MAX
from streamlog.queues.core.state import LEASED, READY
from streamlog.queues.deliveries import UNREADABLE_DELAY_MS, DeliveryBuilder, to_queue_messages
from streamlog.queues.inherited_leases import InheritedLeases
from streamlog.queues.intake import CATCH_UP_S, TopicIntake
from streamlog.queues.receipts import checked_settlements, decode_receipts
from streamlog.queues.receivers import QueueReceiver, WaitingReceivers
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1 import queue_service_pb2 as pb

RECEIVERS_MAX: Final = 10_000
"""The most calls and streams that may wait at one queue. Their users divide this limit."""


class _ReceiveCall(QueueReceiver):
    """A worker's Receive call that waits for messages, and then holds the leases that it got."""

    def __init__(self, request: pb.ReceiveRequest, only: PartitionFilter) -> None:
        self.credit = request.max_messages or 1
        self.partitions = only
        self.lease_ms = request.lease_ms if request.HasField("lease_ms") else None
        self.several_per_key = request.several_per_key
        self.served = asyncio.Event()
        self.leases: Sequence[RowLease] = ()
        self.leased_for_ms = 0
        self.leased_at_ms = 0.0

    def accept_leases(self, leases: Sequence[RowLease], lease_ms: int, now_ms: float) -> None:
        self.leases = leases
        self.leased_for_ms = lease_ms
        self.leased_at_ms = now_ms
        self.served.set()


class QueueWorkers:
    """Serves the Receive calls, Consume streams and settlements of one queue's workers."""

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        commits: QueueCommitter,
        intake: TopicIntake,
        topic_access: TopicAccess,
        tasks: TaskOwner,
        moment: Callable[[], ClockReading],
        catch_up: Callable[[], Awaitable[None]],
    ) -> None:
        self._dispatcher = dispatcher
        self.commits = commits
        self._intake = intake
        self._tasks = tasks
        self.current_time = moment
        self._catch_up_with_topics = catch_up
        self.inherited_leases = InheritedLeases(dispatcher, intake, moment, commits.request_commit)
        self.deliveries = DeliveryBuilder(dispatcher, topic_access, moment, commits.wake)
        self.receivers = WaitingReceivers(dispatcher)
        self._receiver_limit = SharedLimit(RECEIVERS_MAX)
        self._attached_receivers: dict[QueueReceiver, Callable[[], None]] = {}
        """All receivers, each with the function that wakes it when the queue ends."""
        self._streams: dict[int, QueueReceiver] = {}
        """The queue's registered Consume streams and its local worker, by consumer id.

        A stream is added just before the commit that confirms its start.
        """
        self._is_serving = False
        self._wake_local_worker: Callable[[], None] | None = None

    @property
    def topics(self) -> list[str]:
        """The names of the topics that a worker must be allowed to read."""
        return self._dispatcher.topics

    @property
    def may_have_inherited_leases(self) -> bool:
        """Whether a former coordinator may have leased messages that are not settled."""
        return self.inherited_leases.is_unresolved or bool(
            self._dispatcher.open_messages.counts[LEASED]
        )

    @contextmanager
    def attach_receiver(
        self, receiver: QueueReceiver, user: str, wake: Callable[[], None]
    ) -> Iterator[None]:
        """Count a receiver against the queue's limit on receivers for the length of a `with` block.

        `wake` is called if the queue stops running meanwhile.
        """
        if not (receiver_limit := self._receiver_limit).may_take(user):
            queue_name = self._dispatcher.head.name
            error_message = f"{receiver_limit.used} receivers wait at queue {queue_name}, and its limit is {receiver_limit.limit}"
            raise StreamlogError(
                Reason.OVERLOADED,
                error_message + receiver_limit.describe_user_share(user),
                retry_after_ms=1_000,
            )
        self._attached_receivers[receiver] = wake
        try:
            with receiver_limit.holding(user):
                yield
        finally:
            del self._attached_receivers[receiver]
            self.receivers.leave(receiver)
            if self._streams.pop(receiver.consumer_id, None) is not None:
                if receiver.has_session_leases:
                    self._dispatcher.end_stream_leases(receiver.consumer_id, self.current_time())
                if (
                    self._dispatcher.reservation.lapses_at_ms < inf
                    or self._dispatcher.open_messages.has_changes
                ):
                    self.commits.request_commit()

    @contextmanager
    def attach_local_worker(
        self, worker: QueueReceiver, wake: Callable[[], None]
    ) -> Iterator[None]:
        """Register the queue's `LocalWorker` for the length of a `with` block.

        `wake` is called whenever messages become deliverable, and if the queue stops running.
        """
        with self.attach_receiver(worker, "", wake):
            self._streams[worker.consumer_id] = worker
            self._wake_local_worker = wake
            try:
                yield
            finally:
                self._wake_local_worker = None

    async def resolve_inherited_leases(self) -> None:
        """Account for the former coordinator's leases, and then wake the queue's `LocalWorker`."""
        await self.inherited_leases.run()
        if self._wake_local_worker:
            self._wake_local_worker()

    def join(self, receiver: QueueReceiver, *, waits: bool = True) -> None:
        """Let a receiver wait for messages."""
        self.receivers.join(receiver, waits=waits)
        if self._dispatcher.open_messages.has_deliverable() or not waits:
            self.offer_messages()
        if not waits:
            self.commits.wake()

    def leave(self, receiver: QueueReceiver) -> None:
        """End a receiver's wait for messages."""
        self.receivers.leave(receiver)

    def is_waiting(self, receiver: QueueReceiver) -> bool:
        """Return whether a receiver waits for messages."""
        return receiver in self.receivers.waiting

    async def apply_settlements(
        self, requested_settlements: Sequence[pb.Settlement]
    ) -> list[pb.SettleResult]:
        """Apply settlements, which the caller must then commit. A refused call changes nothing."""
        settlements = checked_settlements(requested_settlements, self._dispatcher)
        if self.inherited_leases.is_unresolved:
            await self.inherited_leases.read_claimed_messages(
                leased_range for leased_range, _ in settlements
            )
        results: list[pb.SettleResult] = []
        now = self.current_time()
        for (ids, lease_number), settlement in settlements:
            results += self._dispatcher.settle(ids, lease_number, settlement, now)
        return results

    def start_task(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None] | None:
        """Run a task that ends with the queue at the latest."""
        return self._tasks.start(work, name)

    async def start_stream(
        self, consumer: QueueReceiver, start: pb.ConsumeStart
    ) -> list[pb.SettleResult]:
        """Register a Consume stream, and let it take over the leases that its worker still holds.

        Return for each of those receipts whether it is still valid. The call waits for a commit, which
        proves that this coordinator knows of all earlier streams of the worker.
        """
        check_range("the number of held receipts", len(start.held_receipts), 0, limits.CREDIT_MAX)
        leased_ranges = decode_receipts(start.held_receipts[:], self._dispatcher.head.queue_id)
        if self.inherited_leases.is_unresolved:
            await self.inherited_leases.read_claimed_messages(leased_ranges)
        results: list[pb.SettleResult] = []
        lease_options = consumer.lease_options(self._dispatcher)
        now = self.current_time()
        for ids, lease_number in leased_ranges:
            results += self._dispatcher.take_over_leases(ids, lease_number, lease_options, now)
        self.inherited_leases.on_worker_reported(start.previous_consumer_id)
        if previous_stream := self._streams.get(start.previous_consumer_id):
            previous_stream.abandon()  # It may take this node a while to notice that a stream is dead.
        self._streams[consumer.consumer_id] = consumer
        await self.commits.wait_for_commit()
        return results

    async def receive(self, request: pb.ReceiveRequest, user: str) -> pb.ReceiveResponse:
        """Lease messages to a worker. Waiting receivers are served in order of arrival."""
        check_range("max_messages", request.max_messages, 0, limits.RECEIVE_MESSAGES_MAX)
        check_range("wait_ms", request.wait_ms, 0, limits.RECEIVE_WAIT_MS_MAX)
        check_range("lease_ms", request.lease_ms, 0, limits.DURATION_MS_MAX)
        arrived_ms = self.current_time().monotonic_ms
        topics = self.topics
        wait_ms = request.wait_ms
        while True:
            earlier_dropped_count = self.deliveries.dropped_count
            response = await self._lease_once(request, user, topics, arrived_ms, wait_ms)
            # Messages whose records were removed must not make the queue look empty.
            if response.messages or self.deliveries.dropped_count == earlier_dropped_count:
                return response
            wait_ms = max(0, int(arrived_ms + request.wait_ms - self.current_time().monotonic_ms))

    async def _lease_once(
        self,
        request: pb.ReceiveRequest,
        user: str,
        topics: list[str],
        arrived_ms: float,
        wait_ms: int,
    ) -> pb.ReceiveResponse:
        receive_call = _ReceiveCall(request, self._accepted_partitions(request))
        with self.attach_receiver(receive_call, user, receive_call.served.set):
            if not wait_ms and self._dispatcher.open_messages.counts[READY] <= request.max_messages:
                await self._catch_up_with_topics()
            if receive_call.partitions is not None:
                await self._read_until_deliverable(receive_call.partitions)
            self.commits.check_running()
            self.join(receive_call, waits=wait_ms > 0)
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_ms / 1_000 or None):
                        await receive_call.served.wait()
                if topics != self.topics:  # The retry checks the permissions again.
                    raise leader_unavailable_error(
                        f"the topics of queue {self._dispatcher.head.name} have changed"
                    )
                if not receive_call.leases:
                    self.commits.check_running()
                    return pb.ReceiveResponse(
                        lease_ms=receive_call.lease_options(self._dispatcher).lease_ms
                    )
                await self.commits.wait_for_commit(receive_call.leases[0].delivery.lease)
                return pb.ReceiveResponse(
                    messages=to_queue_messages(
                        await self.deliveries.load_messages(
                            receive_call.leases, receive_call.partitions
                        )
                    ),
                    lease_ms=receive_call.leased_for_ms,
                    waited_ms=int(receive_call.leased_at_ms - arrived_ms),
                )
            except BaseException as error:
                delay_ms = UNREADABLE_DELAY_MS if isinstance(error, Exception) else 0
                self.deliveries.release(receive_call.leases, delay_ms)
                raise

    def _accepted_partitions(self, request: pb.ReceiveRequest) -> PartitionFilter:
        """Return the partitions that the receiver accepts.

        They include the dead-letter partitions, because the origin of a redriven message is known
        only once its record is read.
        """
        if not request.partitions:
            return None
        if request.several_per_key:
            error_message = "partitions and several_per_key cannot be used together"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        requested_partitions = (
            (topic.topic_id, partition_index)
            for topic in request.partitions
            for partition_index in topic.partitions
        )
        return frozenset(
            (
                *filter(self._dispatcher.cursors.__contains__, requested_partitions),
                *self._dispatcher.resolved,
            )
        )

    async def settle(self, request: pb.SettleRequest) -> pb.SettleResponse:
        """Apply and commit a worker's settlements. A refused request changes nothing."""
        results = await self.apply_settlements(request.settlements)
        await self.commits.wait_for_commit()
        return pb.SettleResponse(results=results)

    async def _read_until_deliverable(self, partitions: frozenset[PartitionId]) -> None:
        """Read these partitions until one has a deliverable message, for at most CATCH_UP_S."""
        with suppress(TimeoutError, StreamlogError):
            async with asyncio.timeout(CATCH_UP_S):
                while not self._dispatcher.open_messages.has_deliverable(
                    partitions
                ) and await self._intake.read_from_partitions(partitions):
                    await asyncio.sleep(0)

    # Methods for the queue's rounds.

    def serve_round(self, now: ClockReading) -> bool:
        """Lease messages to the waiting receivers.

        Return whether any were leased, which needs a commit.
        """
        self._is_serving = True
        has_leased, has_more = self.receivers.serve(now)
        self._is_serving = False
        if has_more:
            self.commits.wake()
        if self._wake_local_worker and self._dispatcher.open_messages.has_deliverable():
            self._wake_local_worker()
        return has_leased

    def offer_messages(self) -> None:
        """Deliver the messages that need no commit first, and wake the queue's loop for the others."""
        if self._streams and not (self.commits.has_ended or self._is_serving):
            self._is_serving = True  # A receiver that is served may wait again at once.
            self.receivers.serve_before_commit(self.current_time())
            self._is_serving = False
        if self._wake_local_worker:
            self._wake_local_worker()
        if self.needs_round():
            self.commits.wake()

    def needs_round(self) -> bool:
        """Return whether the queue's main loop has work that cannot wait for the next planned commit."""
        open_messages = self._dispatcher.open_messages
        return (
            (
                open_messages.has_deliverable()
                and (bool(self.receivers.waiting) or not self._wake_local_worker)
            )
            or self._intake.waits_for_room
            or not self.commits.is_commit_planned_before(open_messages.next_timer_ms())
        )

    def streams_for_reservation(self) -> dict[int, int]:
        """Return the Consume streams that may get messages before a commit, with their lease lengths."""
        if not self._intake.cluster_supports_runs:
            return {}
        streams = islice(self._streams.values(), CONSUMERS_MAX)
        return {
            stream.consumer_id: stream.lease_options(self._dispatcher).stored_lease_ms
            for stream in streams
        }

    def end(self) -> None:
        """Wake all receivers, and drop the reference to the queue, which has ended."""
        self._catch_up_with_topics = lambda: asyncio.sleep(0)
        for wake in self._attached_receivers.values():
            wake()
