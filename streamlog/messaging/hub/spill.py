"""Moves waiting messages to the topic `__mailboxes` and back, outside the hub's rounds (ADR 75).

A record counts only once a committed chunk refers to it. Whatever a failure leaves is therefore
garbage, which a trim removes. An abandoned session would block trimming forever, so its records are
written again at the end of the log when most of the log is garbage.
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
from streamlog.messaging.hub.chunk_index import Entry, decode_index, record_of
from streamlog.messaging.hub.chunks import RECORD_BYTES
from streamlog.messaging.hub.rows import Chunk, ResultT, Work
from streamlog.messaging.hub.sessions import Sessions
from streamlog.messaging.outlets import Epochs
from streamlog.messaging.waiting import Changes
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.queues.core.state import Message
from streamlog.queues.rows import numbered
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.leader_service_pb2 import AppendRequest
from streamlog.v1.record_pb2 import Record

SPILL_BYTES: Final = 2 << 20
"""Waiting messages go to the disk when the mailboxes' memory has grown by this much."""
BATCH_BYTES: Final = 256 << 10
GARBAGE_BYTES: Final = 64 << 20
"""The log is rewritten once it exceeds twice its live data by this much plus two segments."""
MOVED_MAX: Final = 100_000
TIDY_S: Final = 5.0
RETRY_S: Final = 0.5
LOGGED_FIRST, LOGGED_EVERY = 20, 120
BEHIND_S: Final = 1.0
"""The longest time for which one batch of operations waits until the disk has caught up."""

_LOG = logging.getLogger(__name__)


class MailboxLog:
    """One hub's partition of `__mailboxes`. No method retries, and all raise StreamlogError."""

    def __init__(
        self, topic: InternalTopic, access: TopicAccess, epochs: Epochs, clock: Clock, number: int
    ) -> None:
        self.topic, self.access, self._epochs, self._clock = topic, access, epochs, clock
        self._number, self._writing, self._failures = number, asyncio.Lock(), 0

    @property
    def exists(self) -> bool:
        """Whether this node knows of the partition."""
        return (topic := self.topic.known) is not None and len(topic.partitions) > self._number

    async def partition(self) -> PartitionId:
        """Return the partition, which is created on first use."""
        return (await self.topic.grown_to(self._number + 1)).topic_id, self._number

    async def write(self, records: Iterable[Record]) -> list[int]:
        """Append records, and return their offsets."""
        offsets, batch, size_bytes = list[int](), list[Record](), 0
        for record in records:
            record.timestamp_delta_ms = self._clock.wall_ms()
            batch.append(record)
            if (size_bytes := size_bytes + len(record.value)) >= BATCH_BYTES:
                offsets += await self._append(batch)
                batch, size_bytes = [], 0
        return [*offsets, *await self._append(batch)] if batch else offsets

    async def _append(self, batch: list[Record]) -> range:
        async with self._writing:  # A later epoch must not overtake this one.
            producer_id, epoch = await self._epochs.next()
            request = AppendRequest(
                producer_id=producer_id, epoch=epoch, records={"records": batch}
            )
            stored = await self.access.place(await self.partition(), request)
        self._failures = 0
        return range(stored.base_offset, stored.base_offset + len(batch))

    async def read(self, offsets: Iterable[int]) -> dict[int, Record]:
        """Return the records at these offsets, leaving out any that no longer exist."""
        at, runs, found = await self.partition(), list[list[int]](), dict[int, Record]()
        bounds = await self.access.bounds(at)
        for offset in sorted({each for each in offsets if bounds.start <= each < bounds.end}):
            if runs and sum(runs[-1]) == offset:
                runs[-1][1] += 1
            else:
                runs.append([offset, 1])
        try:
            for first, length in runs:
                (parts,) = await self.access.records([Message(*at, first, 0, 0, 0, 0, 0, length)])
                found |= {first + index: record for index, (record, _) in numbered(parts)}
                await asyncio.sleep(0)
        finally:
            self.access.evict(at)  # Each record is read once, and would only displace others.
        self._failures = 0
        return found

    async def pause_after(self, error: StreamlogError) -> None:
        """Wait before the next attempt. Failures that outlast an election are logged."""
        self._failures += 1
        if self._failures % LOGGED_EVERY == LOGGED_FIRST:
            _LOG.warning("mailbox_log_failed", extra={"reason": error.message})
        await asyncio.sleep(min(RETRY_S, self._failures * RETRY_S / 10))


class Rounds(Protocol):
    """The part of `Hub` that `Spill` needs: its state, and a way to run work in a round."""

    state: Sessions
    changes: Changes

    async def do(self, work: Work[ResultT], *, confirms: bool = False) -> ResultT: ...


class Spill:
    """The background tasks that write one hub's waiting messages to disk, read them back, and trim."""

    def __init__(self, hub: Rounds, log: MailboxLog, check_disk: Callable[[], None]) -> None:
        self._hub, self._log, self._check_disk = hub, log, check_disk
        self._mailboxes, self._chunks = hub.state.mailboxes, hub.state.chunks
        self.is_enabled = self._is_writing = False
        self._trimmed_to = self._floor_bytes = 0
        """The least memory that the mailboxes have used since they were last written to disk."""
        self._writes = 1
        """A counter that rises with each write. It is 0 while the log is known to be empty."""

    def duties(self) -> Sequence[Coroutine[Any, Any, None]]:
        """Return the tasks that run for as long as the hub does."""
        return self._write(), self._read(), self._tidy()

    async def keep_up(self) -> None:
        """Delay new work while messages arrive faster than they are written to disk."""
        if self._is_writing:
            await self._hub.changes.until(
                lambda: not self._is_writing or self._growth() < 2, BEHIND_S
            )

    def _growth(self) -> float:
        """Return how much the mailboxes' memory has grown, where 1 is enough to write to disk."""
        memory = self._mailboxes.memory
        self._floor_bytes = floor = min(self._floor_bytes, memory.used)
        step_bytes = min(SPILL_BYTES, max((memory.limit - floor) // 4, SPILL_BYTES // 32))
        return (memory.used - floor) / step_bytes

    async def _write(self) -> None:
        while True:
            await self._hub.changes.until(lambda: self.is_enabled and self._growth() >= 1)
            self._is_writing = True
            try:
                await self._write_all()
            except StreamlogError as error:
                self._is_writing = False
                await self._log.pause_after(error)
            self._is_writing = False
            self._hub.changes.notify()

    async def _write_all(self) -> None:
        remaining, memory = deque(self._mailboxes.with_messages), self._mailboxes.memory
        while remaining:
            self._check_disk()
            mailboxes, messages = await self._hub.do(self._chunks.unwritten(remaining))
            self._writes += 1
            records = (record_of(m.number, m.record, m.expires_at_ms) for m in messages)
            for message, offset in zip(messages, await self._log.write(records), strict=True):
                message.offset, message.is_counted = offset, False
            self._writes += 1
            await self._hub.do(self._chunks.pack(mailboxes))
        self._floor_bytes = memory.used

    async def _read(self) -> None:
        while True:
            await self._hub.changes.until(lambda: self._mailboxes.wanted)
            if not (chunks := self._chunks.next_wanted()):
                await asyncio.sleep(RETRY_S if self._mailboxes.wanted else 0)
                continue
            try:
                records = await self._log.read(e.offset for each in chunks.values() for e in each)
                await self._hub.do(self._chunks.unpack(chunks, records))
            except StreamlogError as error:
                await self._log.pause_after(error)

    async def _tidy(self) -> None:
        """Keep trimming the log.

        Records from the last TIDY_S are kept, as chunks may yet refer to them.
        """
        end, writes, log = 0, 0, self._log
        while True:
            await self._hub.changes.until(lambda: self._writes and log.exists)
            await asyncio.sleep(TIDY_S)
            with suppress(StreamlogError):
                await self._trim(end)
                if (
                    writes == self._writes
                    and not self._mailboxes.chunks
                    and self._trimmed_to >= end
                ):
                    self._writes = 0
                writes = self._writes
                bounds = await log.access.bounds(await log.partition())
                end, moved = bounds.end, dict[int, int]()
                while self._is_wasteful(bounds.size_bytes) and (chunks := self._chunks.oldest(end)):
                    self._check_disk()
                    await self._move(chunks, moved, end)
                    await self._trim(end)
                    bounds = await log.access.bounds(await log.partition())

    def _is_wasteful(self, size_bytes: int) -> bool:
        topic = self._log.topic.known
        assert topic is not None
        allowed_bytes = GARBAGE_BYTES + 2 * (
            topic.config.segment_bytes + self._mailboxes.disk_bytes
        )
        return size_bytes > allowed_bytes

    async def _trim(self, end: int) -> None:
        if self._chunks.first_needed(end) > self._trimmed_to:
            # A deposed hub would not know the chunks of its successor.
            start = await self._hub.do(self._chunks.give_up_below(end), confirms=True)
            await self._log.access.trim(await self._log.partition(), start)
            self._trimmed_to = start

    async def _move(self, chunks: list[Chunk], moved: dict[int, int], end: int) -> None:
        """Write the messages of chunks again at the log's end. `moved` maps old offsets to new ones."""
        if len(moved) > MOVED_MAX:
            moved.clear()
        indexes = [decode_index(each.index) for each in chunks]
        records = await self._log.read(
            e.offset for each in indexes for e in each if e.offset not in moved
        )
        moved |= zip(records, await self._log.write(records.values()), strict=True)
        await self._hub.do(self._moves(chunks, indexes, records, moved, end))

    def _moves(
        self,
        chunks: list[Chunk],
        indexes: list[list[Entry]],
        written: dict[int, Record],
        moved: dict[int, int],
        end: int,
    ) -> Work[None]:
        for chunk, entries in zip(chunks, indexes, strict=True):
            own = filter(None, [written.pop(each.offset, None) for each in entries])
            disk_bytes = sum([len(each.value) + RECORD_BYTES for each in own])
            # A lost record gets the offset of another one, whose key shows the loss.
            renewed = [each._replace(offset=moved.get(each.offset, end)) for each in entries]
            yield from self._chunks.move(chunk, renewed, disk_bytes)
