"""Passes records from any thread to a producer that runs in an event loop's thread.

Handing a record over costs one append to a queue. One task passes the records on in order, and
waits while the producer's buffer is full.

Invariant: each record either reaches the producer or is reported as failed, exactly once. At most
HANDOVER_RECORDS_MAX records wait.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from streamlog.client.callbacks import call_and_log_errors
from streamlog.client.errors import (
    BufferFull,
    ClientError,
    NotReady,
    RecordsLost,
    as_client_error,
    closed_error,
)
from streamlog.client.produce.partition_queue import DeliveryCallback, RecordMetadata
from streamlog.client.produce.producer import Producer
from streamlog.model.errors import RESOURCE_EXHAUSTED

HANDOVER_RECORDS_MAX: Final = 10_000
"""The most records that wait for the event loop's thread. Beyond this, the caller blocks."""

QueuedSend = tuple[Callable[[], None], DeliveryCallback | None]
"""A function that gives a record to the producer, and the record's delivery callback."""


class CrossThreadSendQueue:
    """Carries the blocking producer's `send_nowait` records to the event loop's thread, in order."""

    def __init__(
        self,
        producer: Producer,
        call_soon: Callable[[Callable[[], None]], None],
        max_block_ms: float | None,
    ) -> None:
        """Wrap a producer. `call_soon` schedules a function in its event loop's thread."""
        self._producer = producer
        self._call_soon = call_soon
        self._max_block_s = None if max_block_ms is None else max_block_ms / 1_000
        self._waiting: deque[QueuedSend] = deque()
        self._sends_in_progress: deque[QueuedSend] = deque()
        """The records that are being passed to the producer. Only the loop's thread accesses them."""
        self._failed_record_count = 0
        """The number of records without a delivery callback that failed before reaching the producer.

        The next `flush` or `close` reports them and resets the count.
        """
        self._first_error: ClientError | None = None
        self._room_condition = threading.Condition()
        self._is_task_running = False
        self._task: asyncio.Task[None] | None = None

    def put(self, send: Callable[[], None], on_delivery: DeliveryCallback | None) -> None:
        """Queue a function that sends one record. Any thread but the event loop's may call this.

        It blocks while the queue is full, and raises BufferFull after `max_block_ms`.
        """
        with self._room_condition:
            if len(self._waiting) >= HANDOVER_RECORDS_MAX and not self._room_condition.wait_for(
                lambda: len(self._waiting) < HANDOVER_RECORDS_MAX, self._max_block_s
            ):
                raise BufferFull(
                    f"{len(self._waiting)} records wait for room in the producer's buffer",
                    code=RESOURCE_EXHAUSTED,
                    retriable=True,
                )
            self._append(send, on_delivery)

    def put_serialization_error(
        self, error: Exception, on_delivery: DeliveryCallback | None
    ) -> None:
        """Queue a record's serialization error, so that it is reported like a failed delivery.

        Raises BufferFull if the queue stays full for `max_block_ms`.
        """
        self.put(lambda: self._report_failure(as_client_error(error), on_delivery), on_delivery)

    def _append(self, send: Callable[[], None], on_delivery: DeliveryCallback | None) -> None:
        self._waiting.append((send, on_delivery))
        if not self._is_task_running:
            self._is_task_running = True
            self._call_soon(self._start)

    # The following methods run in the loop's thread.

    async def flush(self) -> None:
        """Wait until all earlier records are acknowledged. Raises RecordsLost."""
        await self._wait_until_drained()
        await self._await_and_raise_if_records_lost(self._producer.flush())

    async def close(self, timeout_ms: float | None = None) -> None:
        """Pass the remaining records to the producer, and close it. Raises RecordsLost."""
        read_clock_s = asyncio.get_running_loop().time
        deadline_s = None if timeout_ms is None else read_clock_s() + timeout_ms / 1_000
        try:
            async with asyncio.timeout_at(deadline_s):
                await self._wait_until_drained()
        except TimeoutError:
            await self._fail_remaining()
        remaining_ms = None if deadline_s is None else max(deadline_s - read_clock_s(), 0.0) * 1_000
        await self._await_and_raise_if_records_lost(self._producer.close(remaining_ms))

    async def _wait_until_drained(self) -> None:
        """Wait until the producer has all records that are queued now."""
        drained_event = asyncio.Event()
        with self._room_condition:
            self._append(drained_event.set, _ignore_delivery)
        await drained_event.wait()

    async def _fail_remaining(self) -> None:
        """Fail the records that are still queued with ClientClosed, because `close` has timed out."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        for _, on_delivery in (*self._sends_in_progress, *self._waiting):
            self._report_failure(closed_error("producer"), on_delivery)

    async def _await_and_raise_if_records_lost(self, flush_or_close: Awaitable[None]) -> None:
        """Await the producer's `flush` or `close`, and raise RecordsLost if any records have failed.

        The error also counts the records that failed in this queue, before they reached the producer.
        """
        lost_record_count = self._failed_record_count
        self._failed_record_count = 0
        first_error = self._first_error
        self._first_error = None
        try:
            await flush_or_close
        except RecordsLost as producer_error:
            lost_record_count = lost_record_count + producer_error.records
            first_error = first_error or producer_error.first_error
        if first_error is not None:
            raise RecordsLost(lost_record_count, first_error)

    def _start(self) -> None:
        self._task = asyncio.ensure_future(self._hand_over())

    async def _hand_over(self) -> None:
        while True:
            with self._room_condition:
                if not self._waiting:
                    self._is_task_running = False
                    return
                self._sends_in_progress = self._waiting
                self._waiting = deque()
                self._room_condition.notify_all()
            while self._sends_in_progress:
                send, on_delivery = self._sends_in_progress[0]
                try:
                    await self._send_when_room(send)
                except Exception as error:  # For example, the record is too large.
                    self._report_failure(as_client_error(error), on_delivery)
                self._sends_in_progress.popleft()
            await asyncio.sleep(0)

    async def _send_when_room(self, send: Callable[[], None]) -> None:
        while True:
            try:
                send()
                return
            except NotReady:
                await self._producer.room()

    def _report_failure(self, error: ClientError, on_delivery: DeliveryCallback | None) -> None:
        if on_delivery is not None:
            call_and_log_errors(on_delivery, None, error)
        else:
            self._failed_record_count += 1
            self._first_error = self._first_error or error


def _ignore_delivery(record_metadata: RecordMetadata | None, error: ClientError | None) -> None:
    """Do nothing. This is the delivery callback of the placeholder that a flush or a close queues.

    It is called only after the wait for that placeholder has timed out.
    """
