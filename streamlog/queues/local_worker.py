"""Lets code at a queue's coordinator work on the queue directly, without calls or a stream.

The messaging core is such a worker, on behalf of all its consumers. A queue has at most one. Its
methods raise StreamlogError.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from heapq import nsmallest
from itertools import islice
from typing import Final

from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import DURATION_MS_MAX
from streamlog.queues.core.dispatcher import RECEIVE_BYTES, Dispatcher, Lease
from streamlog.queues.core.open_messages import NEW, Lessee
from streamlog.queues.core.reservation import LOCAL_ID
from streamlog.queues.core.sessions import StoredSessions
from streamlog.queues.core.state import DELAYED, LEASED, READY, Delivery, Message
from streamlog.queues.deliveries import Delivered
from streamlog.queues.intake import Intake
from streamlog.queues.receipts import leases_in
from streamlog.queues.receivers import Receiver
from streamlog.queues.recipients import GRACE_MS, Recipients
from streamlog.queues.session_index import SessionIndex
from streamlog.queues.topic_access import Stored, TopicAccess
from streamlog.queues.workers import Workers
from streamlog.v1 import queue_service_pb2 as pb

_LESSEE: Final = Lessee(DURATION_MS_MAX, session=LOCAL_ID, grace_ms=GRACE_MS)


class LocalWorker(Receiver):
    """A worker at the queue's coordinator. It pulls messages, and never waits among the receivers."""

    consumer_id, has_session = LOCAL_ID, True

    def __init__(
        self,
        queue: Dispatcher,
        workers: Workers,
        intake: Intake,
        topic_access: TopicAccess,
        wake: Callable[[], None],
    ) -> None:
        """Attach to the queue, which calls `wake` when it offers messages and when it ends."""
        self._queue, self._workers, self._intake = queue, workers, intake
        self._topic_access, self.commits = topic_access, workers.commits
        self._attached = ExitStack()
        self._attached.enter_context(workers.attached_locally(self, wake))
        self.recipients = Recipients(queue, workers, intake)
        self._ends: dict[PartitionId, int] = {}

    def lessee(self, queue: Dispatcher) -> Lessee:
        return _LESSEE

    def take(self, leases: Sequence[Lease], lease_ms: int, now_ms: float) -> None:
        raise AssertionError("a local worker never joins the line")

    def close(self) -> None:
        """Detach from the queue, which ends the worker's leases."""
        self.recipients.close()
        self._attached.close()

    @property
    def may_have_inherited(self) -> bool:
        """Whether a former coordinator may have leased messages that are not settled."""
        return self._workers.may_have_inherited

    @property
    def ready(self) -> int:
        """The number of messages that wait for a worker, whether they have been read or not."""
        queue, counts = self._queue, self._queue.open.counts
        unread = sum([queue.unread(at, self._end(at)) for at in queue.cursors])
        return counts[READY] + counts[DELAYED] + unread

    @property
    def has_offers(self) -> bool:
        """Whether a message has been read and waits for a worker."""
        return self._queue.open.has_offers()

    def appended(self, partition: PartitionId, end: int) -> None:
        """Record a partition's new end, which the queue's readers might learn only later."""
        self._ends[partition] = max(end, self._ends.get(partition, 0))

    def _end(self, partition: PartitionId) -> int:
        return max(self._ends.get(partition, 0), self._intake.ends.get(partition, 0))

    async def lease(self, count: int) -> list[Delivered]:
        """Lease up to `count` of the next messages, skipping any whose records were erased."""
        deliveries = self._workers.deliveries
        while True:
            dropped = deliveries.dropped
            if (found := await self._lease(count)) or deliveries.dropped == dropped:
                return found

    async def _lease(self, count: int) -> list[Delivered]:
        self.commits.check_running()
        queue, workers, now = self._queue, self._workers, self._workers.moment()
        if not queue.open.has_offers() or queue.next_delivery_ms > now.monotonic_ms:
            return []
        may_be_early = self.recipients.are_committed
        if may_be_early and (leases := queue.lease_early(count, _LESSEE, LOCAL_ID, now)):
            self._changed()
        else:
            queue.tick(now)
            if leases := queue.lease(count, _LESSEE, now):
                await self.commits.wait()
        return await workers.deliveries.of(leases)

    async def peek(self, count: int) -> list[Stored]:
        """Return the records of up to `count` messages that `lease` would take next."""
        while rows := self._next_rows(count):
            if found := [
                each for parts in await self._topic_access.records(rows) for each in parts
            ]:
                return found
            dropped = self._workers.deliveries.dropped  # The records were erased or trimmed.
            await self._workers.deliveries.drop_removed([each.partition_id for each in rows])
            if self._workers.deliveries.dropped == dropped:
                break
            await asyncio.sleep(0)
        return []

    def _next_rows(self, count: int) -> list[Message]:
        rows, room = [], RECEIVE_BYTES
        for row in islice(self._queue.open.next_offers(), count):
            length = min(count, row.length, max(1, room // max(1, row.size_bytes)))
            rows.append(row.part(0, length))
            count, room = count - length, room - length * row.size_bytes
            if count <= 0 or room <= 0:
                break
        return rows

    def unfinished(
        self, at: PartitionId, start: int, count: int
    ) -> list[tuple[Message, Delivery, tuple[int, ...]]]:
        """Return the first `count` open or unread offsets from `start` on, in a queue of one partition.

        An unread offset comes with the offset that each priority has reached.
        """
        held, cursor = self._queue.open, self._queue.cursors.get(at, (0,))
        unread = range(max(start, min(cursor)), self._end(at))[:count]
        found = {offset: (Message(*at, offset, 0, 0, 0, 0, 0, 1), NEW, cursor) for offset in unread}
        rows = ((m.offset, id_) for id_, m in held.messages.items() if m.offset + m.length > start)
        left = count
        for offset, id_ in nsmallest(count, rows):
            row = held.messages[id_]
            for index in range(max(0, start - offset), row.length)[:left]:
                found[offset + index] = row.part(index, 1), held.delivery(id_), ()
                left -= 1
        return [found[offset] for offset in sorted(found)[:count]]

    def lease_of(self, receipt: bytes) -> Lease | None:
        """Return the lease of one message, unless it has ended."""
        ((ids, number),), held = leases_in([receipt], self._queue.head.queue_id), self._queue.open
        if (row := held.row_of(ids.start)) is None:
            return None
        if (delivery := held.delivery(row)).phase != LEASED or delivery.lease != number:
            return None
        return Lease(ids.start, held.messages[row].part(ids.start - row, 1), delivery, True)

    async def leased(self, receipt: bytes) -> Delivered | None:
        """Read a leased message again. Return None if its lease has ended."""
        if (lease := self.lease_of(receipt)) is None:
            return None
        await self._topic_access.records([lease.message])  # A failure here keeps the lease.
        found = await self._workers.deliveries.of([lease])
        return found[0] if found else None

    def session_index(self, stored: StoredSessions, wake: Callable[[], None]) -> SessionIndex:
        """Begin to index the messages by session. The index calls `wake` when one becomes ready."""
        self.commits.wake()  # The readers get more room.
        return SessionIndex(self._queue, stored, self._topic_access, wake)

    @property
    def is_paused(self) -> bool:
        """Whether the queue is held, or has messages that wait for another attempt to read them."""
        is_held = self._queue.next_delivery_ms > self._workers.moment().monotonic_ms
        return is_held or bool(self._queue.open.counts[DELAYED])

    async def lease_these(self, ids: Sequence[int]) -> list[Delivered]:
        """Lease the ready messages among these ids, up to about 1 MiB."""
        self.commits.check_running()
        if self.is_paused:  # A delayed message must not be overtaken.
            return []
        if leases := self._queue.lease(len(ids), _LESSEE._replace(ids=ids), self._workers.moment()):
            await self.commits.wait()
        return await self._workers.deliveries.of(leases)

    async def claim(self, receipts: Sequence[bytes]) -> None:
        """Take over leases that were granted before this worker was attached."""
        leases = leases_in(receipts, self._queue.head.queue_id)
        if self._workers.inheritance.is_open:
            await self._workers.inheritance.read_for(leases)
        for ids, number in leases:
            self._queue.take_over(ids, number, _LESSEE, self._workers.moment())

    def settle(
        self, receipts: Sequence[bytes], disposition: pb.Disposition, delay_ms: int = 0
    ) -> None:
        """Settle messages. An acknowledgement counts even after another delivery."""
        queue, now = self._queue, self._workers.moment()
        if disposition == pb.DISPOSITION_REJECT and not queue.config.dead_letter_topic:
            disposition = pb.DISPOSITION_ACK
        how = pb.Settlement(disposition=disposition, duration_ms=delay_ms)
        for ids, number in leases_in(receipts, queue.head.queue_id):
            results = queue.settle(ids, number, how, now)
            if disposition == pb.DISPOSITION_ACK and pb.SETTLE_RESULT_LEASE_ENDED in results:
                queue.counted["acknowledged"] += queue.drop_messages(ids)
        if disposition != pb.DISPOSITION_ACK:
            queue.tick(now)
            self.commits.wake()
        self._changed()

    def _changed(self) -> None:
        if self._workers.needs_round():
            self.commits.soon()

    def purge(self) -> None:
        """Drop the messages that wait for a worker."""
        queue, by_phase = self._queue, self._queue.open.by_phase
        self._intake.wake()
        for at in list(queue.cursors):
            queue.counted["purged"] += queue.skip_to(at, self._end(at))
        queue.counted["purged"] += queue.drop([*by_phase[READY], *by_phase[DELAYED]])

    def first_unfinished(self, partition: PartitionId) -> int:
        """Return the offset below which the queue has finished with every record."""
        offsets = [
            row.offset
            for row in self._queue.open.messages.values()
            if (row.topic_id, row.partition) == partition
        ]
        offsets += (each.start for each in self._queue.postponed.of(partition))
        return min([*offsets, *self._queue.cursors.get(partition, (0,))])

    def waiting_rows(self) -> list[tuple[Message, tuple[int, ...]]]:
        """Return the ready and delayed rows, and one row for each partition's unread offsets.

        A row of unread offsets comes with the offset that each priority has reached.
        """
        queue, by_phase = self._queue, self._queue.open.by_phase
        rows: list[tuple[Message, tuple[int, ...]]]
        rows = [(queue.open.messages[id_], ()) for id_ in (*by_phase[READY], *by_phase[DELAYED])]
        for at, cursor in queue.cursors.items():
            if (length := self._end(at) - min(cursor)) > 0:
                rows.append((Message(*at, min(cursor), 0, 0, 0, 0, 0, length), cursor))
        return rows
