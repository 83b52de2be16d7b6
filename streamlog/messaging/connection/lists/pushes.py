"""Stores the pushes of one session, and works out the length of the list after each.

The pushes that wait for one list are sent together, and the next ones follow after the answer. If the
queue has been deleted meanwhile, they can therefore be repeated on a new one in the same order.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.lists.queues import ListEnd, ListQueues
from streamlog.messaging.transport.writers import (
    BATCH_BYTES,
    BATCH_RECORDS,
    MESSAGE_OVERHEAD_BYTES,
    Refusals,
)
from streamlog.messaging.waiting import retrying
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.partitions.leader_calls import leader_unavailable_error


class _Push(NamedTuple):
    records: list[bytes]
    memory_bytes: int
    length: asyncio.Future[int]


class ListPushes:
    """Stores one connection's pushes onto Redis lists, in order, even if the connection closes."""

    def __init__(self, queues: ListQueues, flow: FlowControl) -> None:
        self._queues = queues
        self._flow = flow
        self._destinations = queues.core.destinations
        self._waiting: dict[str, deque[_Push]] = {}
        self._envelope = Envelope()

    def add(self, name: str, end: ListEnd, elements: Sequence[bytes]) -> asyncio.Future[int]:
        """Store elements after all earlier ones of this list. The future gives the list's new length."""
        if self._envelope.routing_key != name:
            self._envelope = Envelope("", name)
        records = list(map(self._envelope.serialize_record, elements))
        self._queues.guard.charge_quota(QuotaKind.PRODUCE, size_bytes := sum(map(len, records)))
        memory_bytes = size_bytes + MESSAGE_OVERHEAD_BYTES * len(records)
        self._flow.hold_unstored_bytes(memory_bytes)
        self._destinations.counters["published"] += len(records)
        if name not in self._waiting:
            self._waiting[name] = deque()
            self._queues.core.tasks.start(self._send_batches(name, end), "push to a list")
        length_future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiting[name].append(_Push(records, memory_bytes, length_future))
        return length_future

    async def wait_until_stored(self, name: str) -> None:
        """Wait until all pushes to a list are stored or refused."""
        await self._destinations.changes.wait_until(lambda: name not in self._waiting)

    async def _send_batches(self, name: str, end: ListEnd) -> None:
        while waiting_pushes := self._waiting[name]:
            pushes = list[_Push]()
            records = list[bytes]()
            memory_bytes = 0
            while waiting_pushes and len(records) < BATCH_RECORDS and memory_bytes < BATCH_BYTES:
                pushes.append(push := waiting_pushes.popleft())
                records += push.records
                memory_bytes += push.memory_bytes
            try:
                list_length, refusals = await retrying(
                    partial(self._store_batch, name, end, records), None
                )
            except StreamlogError as error:
                list_length, refusals = 0, dict.fromkeys(range(len(records)), error)
            _complete_pushes(pushes, list_length, len(records) - len(refusals), refusals)
            self._flow.hold_unstored_bytes(-memory_bytes)
            self._destinations.counters["refused"] += len(refusals)
        del self._waiting[name]

    async def _store_batch(
        self, name: str, end: ListEnd, records: list[bytes]
    ) -> tuple[int, Refusals]:
        link = self._destinations.link_to(await self._queues.get_or_create(name, end))
        store_results: asyncio.Queue[tuple[int, Refusals]] = asyncio.Queue()
        link.put(
            records,
            lambda refusals: store_results.put_nowait(
                (link.queue_length - link.later_records_stored, refusals)
            ),
        )
        list_length, refusals = await store_results.get()
        if 0 in refusals and refusals[0].reason is Reason.UNKNOWN_QUEUE:
            raise leader_unavailable_error(f"the list {name!r} was deleted during a push")
        return list_length, refusals


def _complete_pushes(
    pushes: list[_Push], list_length: int, stored_count: int, refusals: Refusals
) -> None:
    """Resolve the future of each push in a batch, with the list's length after that push or an error.

    The queue stored the first `stored_count` records of the batch, and then held `list_length` elements.
    """
    initial_length = max(0, list_length - stored_count)
    sent_count = 0
    for push in pushes:
        first_record_index = sent_count
        sent_count = sent_count + len(push.records)
        if push.length.cancelled():
            continue
        if (error := refusals.get(sent_count - 1)) is None:
            push.length.set_result(initial_length + sent_count)
            continue
        note = ""
        if stored_count > first_record_index:
            note = f"; it took only the first {stored_count - first_record_index:,} of the elements"
        push.length.set_exception(StreamlogError(error.reason, error.message + note))
        push.length.exception()  # It is not a defect if the client has left without the error.
