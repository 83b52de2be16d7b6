"""Runs one queue at its coordinator, in rounds that make decisions and then commit them.

Invariant: a caller learns of a decision only after the change that contains it is committed. If a
change fails, the `Queue` ends, and a new one starts from the committed state.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import Final

from replication.ports import Clock, Random
from replication.tasks import TaskOwner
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
from streamlog.queues.core.dispatcher import Dispatcher, Lease, Now
from streamlog.queues.core.open_messages import Only
from streamlog.queues.core.state import READY, QueueState
from streamlog.queues.dead_letters import DeadLetters
from streamlog.queues.intake import Intake
from streamlog.queues.peek import oldest_messages
from streamlog.queues.redrive import Redrive, as_delivered
from streamlog.queues.status import Status
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import bounds_of, ends_of, require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

RECEIVERS_MAX: Final = 10_000
"""The calls that may wait at one queue. Their users divide this limit."""
ROUND_MESSAGES: Final = 2_000
"""A round serves no further receivers once it has leased this many messages."""
CURSORS_MS: Final = 1_000
"""The interval between commits while only the cursors have moved."""
CATCH_UP_S: Final = 2.0
UNREADABLE_MS: Final = 1_000
"""The redelivery delay of messages whose records cannot be read at the moment."""
_RECEIPT: Final = struct.Struct(">QQQ")
"""The layout of a receipt: queue id, message id and lease."""

_LOG = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _Receiver:
    request: pb.ReceiveRequest
    only: Only
    served: asyncio.Event = field(default_factory=asyncio.Event)
    leases: Sequence[Lease] = ()
    leased_at_ms: float = 0.0


class Queue:
    """A queue that runs at its coordinator. Its methods answer calls, and raise StreamlogError."""

    def __init__(
        self,
        stored: QueueState,
        execute: Callable[[QueueChange], Awaitable[object]],
        topic_access: TopicAccess,
        clock: Clock,
        random: Random,
        node_limits: NodeLimits,
    ) -> None:
        self._execute, self._topic_access, self._clock = execute, topic_access, clock
        self._queue = Dispatcher(stored, self._now(), random.random)
        self._tasks = TaskOwner(self._task_failed)
        self._due, self._has_read = asyncio.Event(), asyncio.Event()
        self._intake = Intake(self._queue, topic_access, self._tasks, self._now, self._on_read)
        self._dead_letters = DeadLetters(self._queue, topic_access, clock, self._commit)
        self._redrive = Redrive(self._queue, topic_access, self._now)
        self._allowance = Allowance(self._queue, topic_access.view, node_limits)
        self._status = Status(self._queue, self._intake, self._dead_letters, topic_access.view)
        self._receivers: dict[_Receiver, None] = {}
        self._receiver_shares = Shares(RECEIVERS_MAX)
        self._committed, self._committed_at_ms = stored.head.revision, -inf
        self._awaited: dict[int, asyncio.Event] = {}
        """The events on which callers wait for a commit, by revision."""
        self._defect: BaseException | None = None
        self._is_deleted = self._has_ended = False
        self._told_trip_ms = -inf
        self.name = stored.head.name

    @property
    def definition(self) -> pb.QueueDefinition:
        """The bindings, settings and labels that are in force."""
        return self._queue.definition

    @property
    def topics(self) -> list[str]:
        """The names of the topics that the queue reads."""
        return bound_topics(self._queue.definition)

    @property
    def open_count(self) -> int:
        """The number of messages that the queue has read and not finished with."""
        return len(self._queue.open.messages)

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
            while await self._round():
                await self._until_due()
        finally:
            del self._topic_access.on_recovery[self._intake.follow_recovery]
            del self._topic_access.on_recovery[self._redrive.follow_recovery]
            self._has_ended = True
            self._allowance.release()
            for event in (*self._awaited.values(), *(each.served for each in self._receivers)):
                event.set()
            await self._tasks.stop()

    def follow_topics(self) -> None:
        """Follow a change of the definition, or of the cluster's topics or permissions."""
        if self._has_ended:
            return
        self._allowance.review()
        self._intake.follow_topics()
        self._redrive.follow_topics()
        self._due.set()

    # Calls of workers.

    async def receive(self, request: pb.ReceiveRequest, user: str) -> pb.ReceiveResponse:
        """Lease messages to a worker. Waiting receivers are served in order of arrival."""
        check_range("max_messages", request.max_messages, 0, limits.RECEIVE_MESSAGES_MAX)
        check_range("wait_ms", request.wait_ms, 0, limits.RECEIVE_WAIT_MS_MAX)
        check_range("lease_ms", request.lease_ms, 0, limits.DURATION_MS_MAX)
        if not (shares := self._receiver_shares).fits(user):
            why = f"{shares.used} receivers wait at queue {self.name}, and its limit is {shares.limit}"
            raise StreamlogError(
                Reason.OVERLOADED, why + shares.explain(user), retry_after_ms=1_000
            )
        with shares.holding(user):
            return await self._receive(request)

    async def _receive(self, request: pb.ReceiveRequest) -> pb.ReceiveResponse:
        came_ms, topics, only = self._clock.monotonic_ms(), self.topics, self._only(request)
        if not request.wait_ms and len(self._queue.open.by_phase[READY]) <= request.max_messages:
            await self._catch_up()
        if only is not None:
            await self._read_for(only)
        if self._has_ended:
            raise self._restarting()
        receiver = _Receiver(request, only)
        self._receivers[receiver] = None
        self._due.set()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(request.wait_ms / 1_000 or None):
                    await receiver.served.wait()
            if topics != self.topics or (self._has_ended and not receiver.leases):
                raise self._restarting()  # The retry checks the permissions again.
            return await self._delivery(receiver, came_ms)
        except BaseException as error:
            self._release(receiver.leases, UNREADABLE_MS if isinstance(error, Exception) else 0)
            raise
        finally:
            self._receivers.pop(receiver, None)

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

    async def _delivery(self, receiver: _Receiver, came_ms: float) -> pb.ReceiveResponse:
        if not (leases := receiver.leases):
            return pb.ReceiveResponse(lease_ms=self._lease_ms(receiver.request))
        granted, queue_id = leases[0][2], self._queue.head.queue_id
        await self._commit(granted.lease)
        records = await self._records(leases)
        waited_ms = int(receiver.leased_at_ms - came_ms)
        response = pb.ReceiveResponse(lease_ms=granted.duration_ms, waited_ms=waited_ms)
        for id_, message, delivery in (each for each in leases if each[0] in records):
            record, topic = records[id_], self._topic_access.view.topic_by_id(message.topic_id)
            if record is None or topic is None:
                self._queue.counted["deleted"] += self._queue.drop([id_])
                self._due.set()
                continue
            name, partition, offset, original = as_delivered(
                self._queue, topic.name, message, record
            )
            if original is not record and name not in self.topics:  # Unbound since its redrive.
                self._queue.counted["purged"] += self._queue.drop([id_])
                self._due.set()
                continue
            if original is not record and receiver.only is not None:
                source = self._topic_access.view.topic(name)
                origin = source.topic_id if source else 0, partition
                if origin not in receiver.only:
                    self._queue.open.note_origin(id_, origin)
                    self._release([(id_, message, delivery)], 0)
                    continue
            response.messages.add(
                receipt=_RECEIPT.pack(queue_id, id_, delivery.lease),
                topic=name,
                partition=partition,
                offset=offset,
                timestamp_ms=message.timestamp_ms,
                record=original,
                deliveries=delivery.attempts,
                first_delivered_at_ms=delivery.first_at_ms,
                last_delivery=self._queue.is_last(delivery),
            )
        return response

    async def _records(self, leases: Iterable[Lease]) -> dict[int, Record | None]:
        """Return the records by message id. Leases in an unreadable partition are released, so they
        do not delay the others.
        """
        by_partition: dict[PartitionId, list[Lease]] = {}
        for each in leases:
            by_partition.setdefault(each[1][:2], []).append(each)
        records: dict[int, Record | None] = {}
        failure = None
        for part in by_partition.values():
            held = {id_: message for id_, message, _ in part if id_ in self._queue.open.messages}
            try:
                records.update(
                    zip(held, await self._topic_access.records([*held.values()]), strict=True)
                )
            except StreamlogError as error:
                failure = error
                self._release(part, UNREADABLE_MS)
        if failure and not records:
            raise failure
        return records

    def _release(self, leases: Iterable[Lease], delay_ms: int) -> None:
        how = pb.Settlement(disposition=pb.DISPOSITION_RELEASE, duration_ms=delay_ms)
        for id_, _, delivery in leases:
            self._queue.settle(id_, delivery.lease, how, self._now())
            self._due.set()

    async def settle(self, request: pb.SettleRequest) -> pb.SettleResponse:
        """Apply and commit a worker's settlements. A refused request changes nothing."""
        count = sum(len(each.receipts) or 1 for each in request.settlements)
        check_range("the number of receipts", count, 1, limits.SETTLE_RECEIPTS_MAX)
        for each in request.settlements:
            self._check_settlement(each)
        queue, own_id, now = self._queue, self._queue.head.queue_id, self._now()
        results = [
            queue.settle(id_, lease, each, now) if queue_id == own_id else pb.SETTLE_RESULT_GONE
            for each in request.settlements
            for queue_id, id_, lease in map(_RECEIPT.unpack, each.receipts)
        ]
        await self._commit()
        return pb.SettleResponse(results=results)

    def _check_settlement(self, each: pb.Settlement) -> None:
        check_range("disposition", each.disposition, pb.DISPOSITION_ACK, pb.DISPOSITION_EXTEND)
        check_range("duration_ms", each.duration_ms, 0, limits.DURATION_MS_MAX)
        if any(len(receipt) != _RECEIPT.size for receipt in each.receipts):
            raise StreamlogError(Reason.INVALID_REQUEST, "a receipt was not issued by Receive")
        if each.disposition == pb.DISPOSITION_REJECT and not self._queue.config.dead_letter_topic:
            why = f"queue {self.name} has no dead.letter.topic: set one, or ack or nack the message"
            raise StreamlogError(Reason.INVALID_REQUEST, why)

    # Calls of operators.

    async def alter(self, request: pb.AlterQueueRequest, caller: Owner) -> pb.AlterQueueResponse:
        """Change the definition. The caller has the permissions that the new one needs."""
        before = self._queue.definition
        after = altered(before, request)
        await require_topics(self._topic_access.view, named_topics(request.definition))
        added = [name for name in bound_topics(after) if name not in self.topics]
        ends = await ends_of(self._topic_access, added if request.from_end else ())
        if self._queue.definition is not before:
            raise unavailable(f"queue {self.name} was altered meanwhile")
        is_taken_over = request.take_ownership or changes_owner(before, after)
        self._queue.redefine(after, caller if is_taken_over else self._queue.owner)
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
        await self._commit()
        return response

    async def describe(self, request: pb.DescribeQueueRequest) -> pb.DescribeQueueResponse:
        """Catch up with the topics, commit, and describe the queue."""
        await self._catch_up()
        resolved = await self._redrive.describe() if request.with_resolved else None
        self._queue.tick(self._now())
        await self._commit()
        return pb.DescribeQueueResponse(queue=self.description(), resolved=resolved)

    def description(self) -> pb.QueueDescription:
        """Describe the queue as it is in memory."""
        return self._status.description(self._now(), len(self._receivers))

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
        """Make the decisions that are due and commit them. Return whether to continue."""
        if self._defect is not None:
            raise self._defect
        queue, now = self._queue, self._now()
        if queue.held:  # Another queue may have made room, which changes no metadata.
            self.follow_topics()
        self._due.clear()
        queue.tick(now)
        self._serve_receivers(now)
        self._allowance.count_open_messages()
        self._intake.look_for_room()
        self._dead_letters.look_for_work()
        if queue.throttle.tripped_until_ms > self._told_trip_ms:
            self._told_trip_ms = queue.throttle.tripped_until_ms
            why = queue.throttle.why_paused(now.monotonic_ms)
            _LOG.warning("queue_paused", extra={"queue": self.name, "reason": why})
        if not (queue.open.has_changes or self._awaited or now.monotonic_ms >= self._cursors_ms()):
            return True
        change = queue.next_change()
        change.deleted = self._is_deleted
        if not await self._execute(change):
            return False
        self._committed, self._committed_at_ms = change.head.revision, now.monotonic_ms
        if (awaited := self._awaited.pop(self._committed, None)) is not None:
            awaited.set()
        return not change.deleted

    def _serve_receivers(self, now: Now) -> None:
        queue, room = self._queue, ROUND_MESSAGES
        for receiver in list(self._receivers):
            asked = receiver.request
            if room <= 0:
                self._due.set()
                return
            if queue.open.has_offers(receiver.only) and queue.next_delivery_ms <= now.monotonic_ms:
                lease_ms = self._lease_ms(asked)
                receiver.leased_at_ms, count = now.monotonic_ms, asked.max_messages or 1
                several = asked.several_per_key
                receiver.leases = queue.lease(
                    count, lease_ms, now, receiver.only, several_per_key=several
                )
                room -= len(receiver.leases)
            elif asked.wait_ms:
                continue
            del self._receivers[receiver]
            receiver.served.set()

    def _lease_ms(self, asked: pb.ReceiveRequest) -> int:
        return asked.lease_ms if asked.HasField("lease_ms") else self._queue.config.lease_ms

    async def _until_due(self) -> None:
        queue = self._queue
        receivers = self._receivers if queue.open.has_offers() else ()
        could_deliver = any(queue.open.has_offers(each.only) for each in receivers)
        throttled_ms = queue.next_delivery_ms if could_deliver else inf
        due_ms = min(queue.open.next_timer_ms(), throttled_ms, self._cursors_ms())
        left_s = None if due_ms == inf else max(1, due_ms - self._clock.monotonic_ms()) / 1_000
        with suppress(TimeoutError):
            async with asyncio.timeout(left_s):
                await self._due.wait()

    def _cursors_ms(self) -> float:
        return self._committed_at_ms + CURSORS_MS if self._queue.has_read else inf

    async def _commit(self, revision: int = 0) -> None:
        """Wait until a revision is committed, by default the one with all decisions so far."""
        if not revision:
            revision = self._queue.head.revision + 1
            self._due.set()
        if self._committed < revision and not self._has_ended:
            await self._awaited.setdefault(revision, asyncio.Event()).wait()
        if self._committed < revision:
            why = f"the coordinator of queue {self.name} could not commit"
            raise StreamlogError(Reason.LEADERSHIP_LOST, why)

    def _restarting(self) -> StreamlogError:
        return unavailable(f"queue {self.name} is changing")

    def _on_read(self) -> None:
        self._due.set()
        self._has_read.set()

    def _task_failed(self, error: BaseException) -> None:
        self._defect = error
        self._due.set()

    def _now(self) -> Now:
        return Now(self._clock.monotonic_ms(), self._clock.wall_ms())
