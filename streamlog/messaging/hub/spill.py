"""Moves waiting MQTT messages to the topic `__mailboxes` and back, in background tasks (ADR 75).

A record of that topic is in use only once the hub has committed a chunk that refers to it. Whatever
a failure leaves behind is therefore garbage, which a trim removes. An abandoned session would block
trimming forever, so its records are written again at the end of the log when most of the log is
garbage.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

from replication.ports import Clock
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.messaging.hub.chunk_index import ChunkEntry, decode_index, to_mailbox_record
from streamlog.messaging.hub.chunks import RECORD_OVERHEAD_BYTES
from streamlog.messaging.hub.rows import HubWork, MailboxChunk, ResultT
from streamlog.messaging.hub.sessions import HubState
from streamlog.messaging.transport.writers import ProducerEpochs
from streamlog.messaging.waiting import ChangeSignal
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.queues.core.state import MessageRange
from streamlog.queues.rows import enumerate_records
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.leader_service_pb2 import AppendRequest
from streamlog.v1.record_pb2 import Record

SPILL_THRESHOLD_BYTES: Final = 2 << 20
"""Waiting messages go to the disk when the mailboxes' memory has grown by this much."""
BATCH_BYTES: Final = 256 << 10
GARBAGE_ALLOWANCE_BYTES: Final = 64 << 20
"""The slack in the size of a hub's partition of `__mailboxes`, before its old messages are rewritten.

They are rewritten once the partition is larger than twice its live data, plus two segments, plus
this much.
"""
MOVED_OFFSETS_MAX: Final = 100_000
TRIM_INTERVAL_S: Final = 5.0
RETRY_S: Final = 0.5
FAILURES_BEFORE_FIRST_LOG = 20
LOG_EVERY_FAILURES = 120
BACK_PRESSURE_S_MAX: Final = 1.0
"""The longest time for which one batch of operations waits until the disk has caught up."""

_LOG = logging.getLogger(__name__)


class MailboxLog:
    """Writes and reads the partition of `__mailboxes` in which one hub keeps MQTT backlogs on disk.

    No method retries, and all raise StreamlogError.
    """

    def __init__(
        self,
        topic: InternalTopic,
        access: TopicAccess,
        epochs: ProducerEpochs,
        clock: Clock,
        number: int,
    ) -> None:
        self.topic = topic
        self.topic_access = access
        self._producer_epochs = epochs
        self._clock = clock
        self._partition_number = number
        self._write_lock = asyncio.Lock()
        self._failures_in_a_row = 0

    @property
    def exists(self) -> bool:
        """Whether this node's metadata has the hub's partition of `__mailboxes`."""
        return (topic := self.topic.known_topic) is not None and len(
            topic.partitions
        ) > self._partition_number

    async def partition(self) -> PartitionId:
        """Return the id of the hub's partition of `__mailboxes`, which is created on first use."""
        return (
            await self.topic.grow_to(self._partition_number + 1)
        ).topic_id, self._partition_number

    async def write(self, records: Iterable[Record]) -> list[int]:
        """Append records, and return their offsets."""
        offsets = list[int]()
        batch = list[Record]()
        size_bytes = 0
        for record in records:
            record.timestamp_delta_ms = self._clock.wall_ms()
            batch.append(record)
            if (size_bytes := size_bytes + len(record.value)) >= BATCH_BYTES:
                offsets += await self._append(batch)
                batch = []
                size_bytes = 0
        return [*offsets, *await self._append(batch)] if batch else offsets

    async def _append(self, batch: list[Record]) -> range:
        async with self._write_lock:  # A later epoch must not overtake this one.
            producer_id, epoch = await self._producer_epochs.allocate()
            request = AppendRequest(
                producer_id=producer_id, epoch=epoch, records={"records": batch}
            )
            response = await self.topic_access.append_with_offset(await self.partition(), request)
        self._failures_in_a_row = 0
        return range(response.base_offset, response.base_offset + len(batch))

    async def read(self, offsets: Iterable[int]) -> dict[int, Record]:
        """Return the records at these offsets, leaving out any that no longer exist."""
        partition_id = await self.partition()
        offset_runs = list[list[int]]()
        records_by_offset = dict[int, Record]()
        bounds = await self.topic_access.bounds(partition_id)
        for offset in sorted({offset for offset in offsets if bounds.start <= offset < bounds.end}):
            if offset_runs and sum(offset_runs[-1]) == offset:
                offset_runs[-1][1] += 1
            else:
                offset_runs.append([offset, 1])
        try:
            for first_offset, record_count in offset_runs:
                (parts,) = await self.topic_access.read_records(
                    [MessageRange(*partition_id, first_offset, 0, 0, 0, 0, 0, record_count)]
                )
                records_by_offset |= {
                    first_offset + index: record for index, (record, _) in enumerate_records(parts)
                }
                await asyncio.sleep(0)
        finally:
            self.topic_access.evict(
                partition_id
            )  # Each record is read once, and would only displace others.
        self._failures_in_a_row = 0
        return records_by_offset

    async def back_off(self, error: StreamlogError) -> None:
        """Wait before the next attempt. Failures that outlast an election are logged."""
        self._failures_in_a_row += 1
        if self._failures_in_a_row % LOG_EVERY_FAILURES == FAILURES_BEFORE_FIRST_LOG:
            _LOG.warning("mailbox_log_failed", extra={"reason": error.message})
        await asyncio.sleep(min(RETRY_S, self._failures_in_a_row * RETRY_S / 10))


class RoundRunner(Protocol):
    """The part of `Hub` that `MailboxSpiller` needs: its state, and a way to commit changes to it."""

    state: HubState
    changes: ChangeSignal

    async def run_in_round(self, work: HubWork[ResultT], *, confirms: bool = False) -> ResultT: ...


class MailboxSpiller:
    """The background tasks that write one hub's waiting messages to disk, read them back, and trim."""

    def __init__(self, hub: RoundRunner, log: MailboxLog, check_disk: Callable[[], None]) -> None:
        self._hub = hub
        self._log = log
        self._check_disk = check_disk
        self._mailboxes = hub.state.mailboxes
        self._chunk_packer = hub.state.chunks
        self.is_enabled = self._is_writing = False
        self._trimmed_to_offset = self._lowest_used_bytes = 0
        """The least memory that the mailboxes have used since they were last written to disk."""
        self._write_counter = 1
        """A counter that rises before and after each write to `__mailboxes`.

        The trim task uses it to notice writes. It is 0 while the partition is known to be empty.
        """

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        """Return the tasks that run for as long as the hub does."""
        return self._write_loop(), self._read_loop(), self._trim_loop()

    async def apply_back_pressure(self) -> None:
        """Delay new work while messages arrive faster than they are written to disk."""
        if self._is_writing:
            await self._hub.changes.wait_until(
                lambda: not self._is_writing or self._memory_growth_ratio() < 2, BACK_PRESSURE_S_MAX
            )

    def _memory_growth_ratio(self) -> float:
        """Return the growth of the backlogs' memory use, as a ratio. At 1, a write to disk is due."""
        memory = self._mailboxes.memory
        self._lowest_used_bytes = lowest_used_bytes = min(self._lowest_used_bytes, memory.used)
        threshold_bytes = min(
            SPILL_THRESHOLD_BYTES,
            max((memory.limit - lowest_used_bytes) // 4, SPILL_THRESHOLD_BYTES // 32),
        )
        return (memory.used - lowest_used_bytes) / threshold_bytes

    async def _write_loop(self) -> None:
        while True:
            await self._hub.changes.wait_until(
                lambda: self.is_enabled and self._memory_growth_ratio() >= 1
            )
            self._is_writing = True
            try:
                await self._write_all()
            except StreamlogError as error:
                self._is_writing = False
                await self._log.back_off(error)
            self._is_writing = False
            self._hub.changes.notify()

    async def _write_all(self) -> None:
        remaining_mailboxes = deque(self._mailboxes.non_empty_mailboxes)
        memory = self._mailboxes.memory
        while remaining_mailboxes:
            self._check_disk()
            mailboxes, messages = await self._hub.run_in_round(
                self._chunk_packer.take_unwritten_messages(remaining_mailboxes)
            )
            self._write_counter += 1
            records = (
                to_mailbox_record(message.number, message.record, message.expires_at_ms)
                for message in messages
            )
            for message, offset in zip(messages, await self._log.write(records), strict=True):
                message.offset = offset
                message.is_counted_on_disk = False
            self._write_counter += 1
            await self._hub.run_in_round(self._chunk_packer.pack(mailboxes))
        self._lowest_used_bytes = memory.used

    async def _read_loop(self) -> None:
        while True:
            await self._hub.changes.wait_until(lambda: self._mailboxes.chunks_to_read)
            if not (chunks := self._chunk_packer.next_chunks_to_read()):
                await asyncio.sleep(RETRY_S if self._mailboxes.chunks_to_read else 0)
                continue
            try:
                records = await self._log.read(
                    entry.offset for entries in chunks.values() for entry in entries
                )
                await self._hub.run_in_round(self._chunk_packer.unpack(chunks, records))
            except StreamlogError as error:
                await self._log.back_off(error)

    async def _trim_loop(self) -> None:
        """Keep deleting the records of `__mailboxes` that no waiting delivery needs.

        Records from the last TRIM_INTERVAL_S are kept, because the chunks that refer to them may not be
        committed yet.
        """
        end_offset = 0
        last_write_counter = 0
        log = self._log
        while True:
            await self._hub.changes.wait_until(lambda: self._write_counter and log.exists)
            await asyncio.sleep(TRIM_INTERVAL_S)
            with suppress(StreamlogError):
                await self._trim(end_offset)
                if (
                    last_write_counter == self._write_counter
                    and not self._mailboxes.chunks
                    and self._trimmed_to_offset >= end_offset
                ):
                    self._write_counter = 0
                last_write_counter = self._write_counter
                bounds = await log.topic_access.bounds(await log.partition())
                end_offset = bounds.end
                new_offsets_by_old = dict[int, int]()
                while self._has_too_much_garbage(bounds.size_bytes) and (
                    chunks := self._chunk_packer.oldest_chunks(end_offset)
                ):
                    self._check_disk()
                    await self._rewrite_chunks(chunks, new_offsets_by_old, end_offset)
                    await self._trim(end_offset)
                    bounds = await log.topic_access.bounds(await log.partition())

    def _has_too_much_garbage(self, size_bytes: int) -> bool:
        topic = self._log.topic.known_topic
        assert topic is not None
        allowed_bytes = GARBAGE_ALLOWANCE_BYTES + 2 * (
            topic.config.segment_bytes + self._mailboxes.disk_bytes
        )
        return size_bytes > allowed_bytes

    async def _trim(self, end_offset: int) -> None:
        if self._chunk_packer.first_needed_offset(end_offset) > self._trimmed_to_offset:
            # A deposed hub would not know the chunks of its successor.
            trim_offset = await self._hub.run_in_round(
                self._chunk_packer.release_unneeded_records(end_offset), confirms=True
            )
            await self._log.topic_access.trim(await self._log.partition(), trim_offset)
            self._trimmed_to_offset = trim_offset

    async def _rewrite_chunks(
        self, chunks: list[MailboxChunk], new_offsets_by_old: dict[int, int], end_offset: int
    ) -> None:
        """Copy the messages of old chunks to the end of `__mailboxes`, so that its start can be trimmed.

        `new_offsets_by_old` maps the old offsets of the messages that were already copied to their new ones.
        """
        if len(new_offsets_by_old) > MOVED_OFFSETS_MAX:
            new_offsets_by_old.clear()
        entries_per_chunk = [decode_index(chunk.index) for chunk in chunks]
        records = await self._log.read(
            entry.offset
            for entries in entries_per_chunk
            for entry in entries
            if entry.offset not in new_offsets_by_old
        )
        new_offsets_by_old |= zip(records, await self._log.write(records.values()), strict=True)
        await self._hub.run_in_round(
            self._relocate_chunks(
                chunks, entries_per_chunk, records, new_offsets_by_old, end_offset
            )
        )

    def _relocate_chunks(
        self,
        chunks: list[MailboxChunk],
        entries_per_chunk: list[list[ChunkEntry]],
        records_by_old_offset: dict[int, Record],
        new_offsets_by_old: dict[int, int],
        end_offset: int,
    ) -> HubWork[None]:
        for chunk, entries in zip(chunks, entries_per_chunk, strict=True):
            chunk_records = filter(
                None, [records_by_old_offset.pop(entry.offset, None) for entry in entries]
            )
            disk_bytes = sum(
                [len(record.value) + RECORD_OVERHEAD_BYTES for record in chunk_records]
            )
            # A lost record gets the offset of another one, whose key shows the loss.
            relocated_entries = [
                entry._replace(offset=new_offsets_by_old.get(entry.offset, end_offset))
                for entry in entries
            ]
            yield from self._chunk_packer.update_chunk_offsets(chunk, relocated_entries, disk_bytes)
