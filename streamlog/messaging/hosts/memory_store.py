"""Keeps the messages of a transient queue in its host's memory."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from heapq import nsmallest
from itertools import chain, islice
from operator import attrgetter
from typing import Final, NamedTuple

from sortedcontainers import SortedList

from streamlog.messaging.hosts.store import MessageStore, TakenMessage
from streamlog.messaging.v1.links_pb2 import Browsed, Publish
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.shares import SharedLimit
from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

QUEUE_BYTES_MAX: Final = 64 << 20
NODE_BYTES_MAX: Final = 256 << 20
OVERHEAD_BYTES: Final = 300
PRODUCERS_MAX: Final = 1_000
_RECEIPT: Final = struct.Struct(">hQQ")
"""As in a native queue's receipt, only the last eight bytes differ between deliveries."""


class _Message(NamedTuple):
    """A message of an in-memory queue. Instances sort by priority and id, which is the delivery order."""

    negated_priority: int
    id: int
    data: bytes
    deliveries: int = 0
    requeue_count: int = 0


class MemoryStore(MessageStore):
    """The store of a transient queue. Its messages count against their owner's share of memory."""

    def __init__(self, max_priority: int, memory: SharedLimit, owner: str) -> None:
        self._max_priority = max_priority
        self._memory = memory
        self._owner = owner
        self._ready: SortedList[_Message] = SortedList()
        self._taken: dict[int, _Message] = {}
        self._last_batches: dict[int, tuple[int, int]] = {}
        """The epoch and the number of records of each producer's last batch."""
        self._last_id = self.size_bytes = 0

    @property
    def used_percent(self) -> int:
        """The size of the messages, as a percentage of QUEUE_BYTES_MAX."""
        return 100 * self.size_bytes // QUEUE_BYTES_MAX

    @property
    def ready_count(self) -> int:
        return len(self._ready)

    async def append(self, records: Sequence[Record], batch: Publish) -> int:
        producer_id = batch.producer_id
        epoch = batch.epoch
        last_epoch, count = self._last_batches.get(producer_id, (0, 0))
        if epoch <= last_epoch or not records:
            return count if epoch == last_epoch else len(records)
        encoded = [each.SerializeToString() for each in records]
        size = sum(map(len, encoded)) + OVERHEAD_BYTES * len(encoded)
        if self.size_bytes + size > QUEUE_BYTES_MAX or not self._memory.may_take(self._owner, size):
            raise StreamlogError(
                Reason.QUEUE_FULL,
                f"a transient queue holds at most {QUEUE_BYTES_MAX >> 20} MiB, and those of one node"
                f" hold {NODE_BYTES_MAX >> 20} MiB together",
            )
        self._add_size_bytes(size)
        self._last_batches.pop(producer_id, None)
        self._last_batches[producer_id] = epoch, len(records)
        if len(self._last_batches) > PRODUCERS_MAX:
            del self._last_batches[next(iter(self._last_batches))]
        for record, data in zip(records, encoded, strict=True):
            priority = 0
            if self._max_priority:
                priority = Envelope.from_record(record).properties.get("priority", 0)
            self._last_id += 1
            self._ready.add(_Message(-min(priority, self._max_priority), self._last_id, data))
        return len(records)

    async def take(self, count: int) -> list[TakenMessage]:
        taken = []
        for each in self._next_ready(count):
            del self._ready[0]
            self._taken[each.id] = each
            taken.append(_to_taken_message(each))
        return taken

    async def peek(self, count: int) -> list[tuple[Record, int]]:
        return [
            (each.record, each.stored_at_ms)
            for each in map(_to_taken_message, self._next_ready(count))
        ]

    def _next_ready(self, count: int) -> list[_Message]:
        found = []
        room = RECEIVE_BYTES_MAX
        for each in islice(self._ready, count):
            found.append(each)
            if (room := room - len(each.data)) <= 0:
                break
        return found

    async def browse(self, first: int, count: int) -> tuple[list[Browsed], int]:
        ready = (
            self._ready
            if self._max_priority
            else islice(self._ready.irange(_Message(0, first, b"")), count)
        )
        later = (each for each in chain(self._taken.values(), ready) if each.id >= first)
        found = list[Browsed]()
        room = RECEIVE_BYTES_MAX
        for each in nsmallest(count, later, attrgetter("id")):
            taken = _to_taken_message(each)
            shown = Browsed(
                record=taken.record, sequence_number=each.id, enqueued_at_ms=taken.stored_at_ms
            )
            shown.failures, shown.is_taken = each.deliveries, each.id in self._taken
            found.append(shown)
            if (room := room - len(each.data)) <= 0:
                break
        return found, found[-1].sequence_number + 1 if found else 0

    def is_taken(self, receipt: bytes) -> bool:
        _, id_, takes = _RECEIPT.unpack(receipt)
        return id_ in self._taken and self._taken[id_].requeue_count == takes

    async def get_taken(self, receipt: bytes) -> TakenMessage | None:
        _, id_, _ = _RECEIPT.unpack(receipt)
        return _to_taken_message(self._taken[id_]) if self.is_taken(receipt) else None

    def settle(self, receipts: Sequence[bytes], how: pb.Disposition) -> None:
        is_ack = how == pb.DISPOSITION_ACK
        gone = []
        for rank, id_, takes in map(_RECEIPT.unpack, receipts):
            if (each := self._taken.get(id_)) and (is_ack or each.requeue_count == takes):
                del self._taken[id_]
                if is_ack or how == pb.DISPOSITION_REJECT:
                    gone.append(each)
                else:
                    deliveries = each.deliveries + (1 if how == pb.DISPOSITION_NACK else 0)
                    self._ready.add(each._replace(deliveries=deliveries, requeue_count=takes + 1))
            elif is_ack:  # The message may have returned when its link broke.
                at = self._ready.bisect_left(_Message(rank, id_, b""))
                if at < len(self._ready) and self._ready[at].id == id_:
                    gone.append(self._ready.pop(at))
        self._add_size_bytes(-sum([len(each.data) + OVERHEAD_BYTES for each in gone]))

    def purge(self) -> None:
        self._add_size_bytes(-sum([len(each.data) + OVERHEAD_BYTES for each in self._ready]))
        self._ready.clear()

    async def ready_bytes(self) -> int:
        return sum(len(Record.FromString(each.data).value) for each in self._ready)

    def close(self) -> None:
        self._add_size_bytes(-self.size_bytes)
        self._ready.clear()
        self._taken.clear()

    def _add_size_bytes(self, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        self._memory.take(self._owner, size_bytes)


def _to_taken_message(message: _Message) -> TakenMessage:
    record = Record.FromString(message.data)
    stored_at_ms = record.timestamp_delta_ms
    receipt = _RECEIPT.pack(message.negated_priority, message.id, message.requeue_count)
    return TakenMessage(
        receipt, record, stored_at_ms, message.deliveries + 1, message.deliveries > 0, message.id
    )
