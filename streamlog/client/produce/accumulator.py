"""Manages the batches that a producer is filling, and limits the memory of unacknowledged records.

A batch reserves memory from `buffer_bytes` in steps as it grows, and returns it when it is resolved
(acknowledged or failed). A record therefore costs only one comparison, and the limit still holds.
The steps start small and double, so that thousands of partitions can each have an open batch.

A batch costs the nodes about as much as a thousand records. So a batch whose linger time has ended,
or whose memory is needed, is not sealed (closed to further records) at once. It becomes overdue,
and keeps filling until the sender can send it.

Invariant: `reserved_bytes` is the sum of `reserved_bytes` over all unresolved batches, plus the
memory from `reserve_bytes`. It exceeds `buffer_bytes` only by what batches reserve ahead for
records that were moved into them after waiting for their topic's metadata.

Invariant: the records of a batch fit into it uncompressed, by the topic's limit at the time of the
reservation. No record is refused because of the size of the other records in its batch.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from streamlog.client.errors import BufferFull
from streamlog.client.produce.partition_queue import OutgoingRecordBatch, PartitionQueue
from streamlog.client.produce.record_encoder import timestamp_field
from streamlog.client.transport import ClientClock
from streamlog.model.errors import RESOURCE_EXHAUSTED
from streamlog.model.time_units import check_timestamp_unit

RESERVATION_BYTES_MIN: Final = 1024
"""The buffer memory that a new batch reserves at first.

It is also about the size of a batch's own objects.
"""
RESERVATION_BYTES_MAX: Final = 16 * 1024


class BatchAccumulator:
    """Manages a producer's record batches: their memory, their linger time, and when they are complete.

    All batches together reserve at most `buffer_bytes`. Sealing a batch queues it for sending.
    """

    def __init__(
        self,
        *,
        clock: ClientClock,
        linger_ms: float,
        batch_bytes: int,
        buffer_bytes: int,
        on_sealed: Callable[[PartitionQueue], None],
        on_overdue: Callable[[PartitionQueue], None],
    ) -> None:
        self.batch_bytes = batch_bytes
        self.buffer_bytes = buffer_bytes
        self.reserved_bytes = 0
        self.replayed_record_accepted_ms: float | None = None
        """When the producer accepted the record that is now being moved into a batch, or None.

        It is set only while records that waited for their topic's metadata are added to batches. Such
        records are never refused for lack of memory.
        """
        self.clock = clock
        self._linger_ms = linger_ms
        self._on_batch_sealed = on_sealed
        self._on_linger_expired = on_overdue
        self._lingering_partitions: OrderedDict[PartitionQueue, None] = OrderedDict()
        """The partitions whose open batch is within its linger time, oldest first."""
        self._unacknowledged_batches: dict[OutgoingRecordBatch, None] = {}
        self._linger_timer: asyncio.Handle | None = None
        self._room_available: asyncio.Future[None] | None = None
        self._next_reservation_bytes = RESERVATION_BYTES_MAX
        """The free buffer memory that `has_room` requires for the next record.

        It is larger after a large record did not fit.
        """

    def open(self, queue: PartitionQueue, timestamp_ms: int | None) -> OutgoingRecordBatch:
        """Start a new batch for a partition. Raises BufferFull.

        `timestamp_ms` is the timestamp of the batch's first record, or None for the current time.
        """
        now_ms = self.clock.wall_ms()
        if timestamp_ms is not None:
            check_timestamp_unit(timestamp_ms, now_ms)
        first_timestamp_ms = now_ms if timestamp_ms is None else timestamp_ms
        created_ms = (
            self.clock.monotonic_ms()
            if self.replayed_record_accepted_ms is None
            else self.replayed_record_accepted_ms
        )
        batch = OutgoingRecordBatch(queue, created_ms, first_timestamp_ms)
        batch.default_timestamp_ms = now_ms
        batch.default_timestamp_field = timestamp_field(now_ms - first_timestamp_ms)
        self._reserve_for_batch(batch, min(RESERVATION_BYTES_MIN, self._full_batch_bytes(queue)))
        queue.open_batch = batch
        self._lingering_partitions[queue] = None
        self._unacknowledged_batches[batch] = None
        if self._linger_timer is None:
            self._start_linger_timer(self._linger_ms)
        return batch

    def grow_batch(self, batch: OutgoingRecordBatch, size_bytes: int) -> bool:
        """Reserve memory for a batch to grow to `size_bytes`, or return False if the batch is full.

        An empty batch accepts any record. A record that is larger than a full batch is therefore sent
        alone, and if it is too large even when compressed, it fails alone. Raises BufferFull.
        """
        full_batch_bytes = self._full_batch_bytes(batch.queue)
        needed_bytes = reservation_step_bytes = size_bytes - batch.reserved_bytes
        if size_bytes <= full_batch_bytes:
            reservation_step_bytes = max(
                min(batch.reserved_bytes, RESERVATION_BYTES_MAX), needed_bytes
            )
            reservation_step_bytes = min(
                reservation_step_bytes, full_batch_bytes - batch.reserved_bytes
            )
        elif batch.count:
            return False
        reservation_step_bytes = max(
            needed_bytes, min(reservation_step_bytes, self.buffer_bytes - batch.reserved_bytes)
        )
        self._reserve_for_batch(batch, reservation_step_bytes)
        return True

    def seal(self, queue: PartitionQueue) -> None:
        """Close a partition's open batch to further records, and queue it for sending."""
        batch = queue.open_batch
        queue.open_batch = None
        queue.overdue = False
        self._lingering_partitions.pop(queue, None)
        if batch is None:
            return
        if not batch.count:  # The batch was opened, but its record was refused.
            self.release(batch)
            return
        queue.waiting.append(batch)
        self._on_batch_sealed(queue)

    def add_complete_batch(self, batch: OutgoingRecordBatch, size_bytes: int) -> None:
        """Reserve memory for a complete batch built elsewhere, and queue it. Raises BufferFull."""
        self._reserve_for_batch(batch, size_bytes)
        self._unacknowledged_batches[batch] = None
        self.seal(batch.queue)  # Earlier records must be sent first.
        batch.queue.waiting.append(batch)
        self._on_batch_sealed(batch.queue)

    def seal_all(self) -> None:
        """Close every partition's open batch to further records, and queue it for sending."""
        for batch in self.unacknowledged_batches():
            if batch is batch.queue.open_batch:
                self.seal(batch.queue)

    def unacknowledged_batches(self) -> list[OutgoingRecordBatch]:
        """Return the batches that are neither acknowledged nor failed, oldest first."""
        return list(self._unacknowledged_batches)

    def release(self, batch: OutgoingRecordBatch) -> None:
        """Free the buffer memory of a batch that was acknowledged, has failed, or stayed empty."""
        if self._unacknowledged_batches.pop(batch, batch) is None:
            self.give(batch.reserved_bytes)

    def reserve_bytes(self, size_bytes: int) -> None:
        """Reserve memory for a record that is not in a batch yet. Raises BufferFull."""
        self._check_room(size_bytes, size_bytes)
        self.reserved_bytes += size_bytes

    def give(self, size_bytes: int) -> None:
        """Free reserved buffer memory, and wake the callers of `wait_for_room` if enough is free now."""
        self.reserved_bytes -= size_bytes
        if self._room_available is not None and self.has_room():
            self._room_available.set_result(None)
            self._room_available = None

    def has_room(self) -> bool:
        """Return whether the producer's buffer has enough free memory for the next record."""
        return self.reserved_bytes + self._next_reservation_bytes <= self.buffer_bytes

    async def wait_for_room(self) -> None:
        """Wait until the producer's buffer has enough free memory for the next record."""
        while not self.has_room():
            if self._room_available is None:
                self._room_available = asyncio.get_running_loop().create_future()
            await asyncio.shield(self._room_available)

    def close(self) -> None:
        """Stop the linger timer."""
        if self._linger_timer is not None:
            self._linger_timer.cancel()
            self._linger_timer = None

    def _full_batch_bytes(self, partition_queue: PartitionQueue) -> int:
        """Return the content size at which a batch of this partition is full."""
        return min(self.batch_bytes, partition_queue.content_bytes_max)

    def _reserve_for_batch(self, batch: OutgoingRecordBatch, additional_bytes: int) -> None:
        # Sealing an empty batch returns its memory, so the next attempt needs that again.
        retry_needs_bytes = (
            additional_bytes if batch.count else additional_bytes + batch.reserved_bytes
        )
        self._check_room(additional_bytes, retry_needs_bytes)
        self.reserved_bytes += additional_bytes
        batch.reserved_bytes += additional_bytes

    def _check_room(self, additional_bytes: int, retry_needs_bytes: int) -> None:
        """Raise BufferFull if the producer's buffer has no room for `additional_bytes` more.

        In that case, the open batches stop lingering so that they free their memory. `retry_needs_bytes` is
        the memory that the caller will need when it tries again, and `wait_for_room` waits for that
        much.
        """
        if (
            self.reserved_bytes + additional_bytes > self.buffer_bytes
            and self.replayed_record_accepted_ms is None
        ):
            if retry_needs_bytes > self.buffer_bytes:
                message = f"a record needs {retry_needs_bytes} bytes, but buffer_bytes is {self.buffer_bytes}"
                raise ValueError(message)
            while self._lingering_partitions:  # Open batches must be sent to free their memory.
                self._end_linger(next(iter(self._lingering_partitions)))
            self._next_reservation_bytes = max(retry_needs_bytes, RESERVATION_BYTES_MAX)
            raise BufferFull(
                f"{self.reserved_bytes} bytes of records are not acknowledged yet; "
                f"buffer_bytes is {self.buffer_bytes}",
                code=RESOURCE_EXHAUSTED,
                retriable=True,
            )
        self._next_reservation_bytes = RESERVATION_BYTES_MAX

    def _start_linger_timer(self, delay_ms: float) -> None:
        loop = asyncio.get_running_loop()
        if delay_ms <= 0:
            self._linger_timer = loop.call_soon(self._on_linger_timer)
        else:
            self._linger_timer = loop.call_later(delay_ms / 1000, self._on_linger_timer)

    def _on_linger_timer(self) -> None:
        """Pass the open batches whose `linger_ms` is over, or ends within 1 ms, to the sender."""
        self._linger_timer = None
        created_cutoff_ms = self.clock.monotonic_ms() - self._linger_ms + 1.0
        while self._lingering_partitions:
            partition_queue = next(iter(self._lingering_partitions))
            batch = partition_queue.open_batch
            if batch is not None and batch.created_ms > created_cutoff_ms:
                self._start_linger_timer(batch.created_ms - created_cutoff_ms + 1.0)
                return
            self._end_linger(partition_queue)

    def _end_linger(self, partition_queue: PartitionQueue) -> None:
        if partition_queue.open_batch is None or not partition_queue.open_batch.count:
            self.seal(partition_queue)
            return
        del self._lingering_partitions[partition_queue]
        partition_queue.overdue = True
        self._on_linger_expired(partition_queue)
