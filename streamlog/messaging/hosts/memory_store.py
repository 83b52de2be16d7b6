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
"""The layout of a receipt: the message's negated priority, its id, and how often it was requeued.

As in a native queue's receipt, only the last eight bytes differ between deliveries of a message.
"""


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
        self._last_batch_by_producer: dict[int, tuple[int, int]] = {}
        """The epoch and the number of records of each producer's last batch."""
        self._last_message_id = self.size_bytes = 0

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
        last_epoch, last_record_count = self._last_batch_by_producer.get(producer_id, (0, 0))
        if epoch <= last_epoch or not records:
            return last_record_count if epoch == last_epoch else len(records)
        encoded_records = [record.SerializeToString() for record in records]
        size_bytes = sum(map(len, encoded_records)) + OVERHEAD_BYTES * len(encoded_records)
        if self.size_bytes + size_bytes > QUEUE_BYTES_MAX or not self._memory.may_take(
            self._owner, size_bytes
        ):
            raise StreamlogError(
                Reason.QUEUE_FULL,
                f"a transient queue holds at most {QUEUE_BYTES_MAX >> 20} MiB, and those of one node"
                f" hold {NODE_BYTES_MAX >> 20} MiB together",
            )
        self._add_size_bytes(size_bytes)
        self._last_batch_by_producer.pop(producer_id, None)
        self._last_batch_by_producer[producer_id] = epoch, len(records)
        if len(self._last_batch_by_producer) > PRODUCERS_MAX:
            del self._last_batch_by_producer[next(iter(self._last_batch_by_producer))]
        for record, encoded_record in zip(records, encoded_records, strict=True):
            priority = 0
            if self._max_priority:
                priority = Envelope.from_record(record).properties.get("priority", 0)
            self._last_message_id += 1
            self._ready.add(
                _Message(-min(priority, self._max_priority), self._last_message_id, encoded_record)
            )
        return len(records)

    async def take(self, count: int) -> list[TakenMessage]:
        taken_messages = []
        for message in self._next_ready(count):
            del self._ready[0]
            self._taken[message.id] = message
            taken_messages.append(_to_taken_message(message))
        return taken_messages

    async def peek(self, count: int) -> list[tuple[Record, int]]:
        return [
            (message.record, message.stored_at_ms)
            for message in map(_to_taken_message, self._next_ready(count))
        ]

    def _next_ready(self, count: int) -> list[_Message]:
        messages = []
        remaining_bytes = RECEIVE_BYTES_MAX
        for message in islice(self._ready, count):
            messages.append(message)
            if (remaining_bytes := remaining_bytes - len(message.data)) <= 0:
                break
        return messages

    async def browse(self, first_sequence_number: int, count: int) -> tuple[list[Browsed], int]:
        ready_messages = (
            self._ready
            if self._max_priority
            else islice(self._ready.irange(_Message(0, first_sequence_number, b"")), count)
        )
        candidates = (
            message
            for message in chain(self._taken.values(), ready_messages)
            if message.id >= first_sequence_number
        )
        browsed_messages = list[Browsed]()
        remaining_bytes = RECEIVE_BYTES_MAX
        for message in nsmallest(count, candidates, attrgetter("id")):
            taken_message = _to_taken_message(message)
            browsed_message = Browsed(
                record=taken_message.record,
                sequence_number=message.id,
                enqueued_at_ms=taken_message.stored_at_ms,
            )
            browsed_message.failures, browsed_message.is_taken = (
                message.deliveries,
                message.id in self._taken,
            )
            browsed_messages.append(browsed_message)
            if (remaining_bytes := remaining_bytes - len(message.data)) <= 0:
                break
        return browsed_messages, browsed_messages[-1].sequence_number + 1 if browsed_messages else 0

    def is_taken(self, receipt: bytes) -> bool:
        _, message_id, requeue_count = _RECEIPT.unpack(receipt)
        return message_id in self._taken and self._taken[message_id].requeue_count == requeue_count

    async def get_taken(self, receipt: bytes) -> TakenMessage | None:
        _, message_id, _ = _RECEIPT.unpack(receipt)
        return _to_taken_message(self._taken[message_id]) if self.is_taken(receipt) else None

    def settle(self, receipts: Sequence[bytes], how: pb.Disposition) -> None:
        is_ack = how == pb.DISPOSITION_ACK
        removed_messages = []
        for negated_priority, message_id, requeue_count in map(_RECEIPT.unpack, receipts):
            if (message := self._taken.get(message_id)) and (
                is_ack or message.requeue_count == requeue_count
            ):
                del self._taken[message_id]
                if is_ack or how == pb.DISPOSITION_REJECT:
                    removed_messages.append(message)
                else:
                    deliveries = message.deliveries + (1 if how == pb.DISPOSITION_NACK else 0)
                    self._ready.add(
                        message._replace(deliveries=deliveries, requeue_count=requeue_count + 1)
                    )
            elif is_ack:  # The message may have returned when its link broke.
                ready_index = self._ready.bisect_left(_Message(negated_priority, message_id, b""))
                if ready_index < len(self._ready) and self._ready[ready_index].id == message_id:
                    removed_messages.append(self._ready.pop(ready_index))
        self._add_size_bytes(
            -sum([len(message.data) + OVERHEAD_BYTES for message in removed_messages])
        )

    def purge(self) -> None:
        self._add_size_bytes(-sum([len(message.data) + OVERHEAD_BYTES for message in self._ready]))
        self._ready.clear()

    async def ready_bytes(self) -> int:
        return sum(len(Record.FromString(message.data).value) for message in self._ready)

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
