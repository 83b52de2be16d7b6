"""Reads a queue's topics and opens their records as messages, as far as there is room.

Each priority level reads each partition by itself, so an urgent message is found behind any backlog.
The partitions of a level take turns.
"""

from __future__ import annotations

import asyncio
import logging
import zlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from replication.transport.tasks import TaskOwner
from streamlog.model.errors import StreamlogError
from streamlog.model.record_filter import passes
from streamlog.model.settings.queue import PRIORITIES, PRIORITY_HEADER
from streamlog.queues.core.definition import bound_topics
from streamlog.queues.core.dispatcher import Dispatcher, Now
from streamlog.queues.core.state import Message, PartitionId, key_of
from streamlog.queues.logs import Batch, Logs
from streamlog.v1.queue_service_pb2 import RecordFilter
from streamlog.v1.record_pb2 import Record

TURN_RECORDS: Final = 500
ENDS_S: Final = 2.0
RETRY_S: Final = (0.05, 1.0)
"""First and longest pause."""

_LOG = logging.getLogger(__name__)


class Intake:
    """Of one dispatcher."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        logs: Logs,
        tasks: TaskOwner,
        now: Callable[[], Now],
        on_read: Callable[[], None],
    ) -> None:
        self._queue, self._logs, self._tasks = dispatcher, logs, tasks
        self._now, self._on_read = now, on_read
        self._readers: dict[tuple[PartitionId, range], asyncio.Task[None] | None] = {}
        """By partition and the priorities of a level."""
        self._filters: dict[int, list[RecordFilter]] = {}
        """By topic id; none: all records."""
        self._turns = [asyncio.Lock() for _ in range(PRIORITIES)]
        self._room = [asyncio.Event() for _ in range(PRIORITIES)]
        self.ends: dict[PartitionId, int] = {}
        """As they were last heard of."""
        self.problems: dict[PartitionId, str] = {}

    def follow_topics(self) -> None:
        """After a change of the definition or of the cluster's metadata."""
        queue, view = self._queue, self._logs.view
        names, self._filters = bound_topics(queue.definition), {}
        for topic in filter(None, map(view.topic, names)):
            filters = [
                each.filter for each in queue.definition.bindings if each.topic == topic.name
            ]
            self._filters[topic.topic_id] = filters if all(f.ByteSize() for f in filters) else []
            for number in range(len(topic.partitions)):
                if (topic.topic_id, number) not in queue.cursors:
                    queue.move((topic.topic_id, number), (0,) * PRIORITIES)
        for topic_id in dict.fromkeys(at[0] for at in queue.cursors if at[0] not in self._filters):
            if view.topic_by_id(topic_id) or self._logs.is_deleted(topic_id):
                self._forget(topic_id)
        for partition in queue.cursors:
            self.follow_recovery(partition)
        top = queue.config.priority_levels - 1
        levels = [*(range(n, n + 1) for n in range(top)), range(top, PRIORITIES)]
        before, self._readers = self._readers, {}
        for key in (
            (at, each) for at in queue.cursors if at[0] in self._filters for each in levels
        ):
            self._readers[key] = before.pop(key, None) or self._tasks.start(
                self._read(*key), "read"
            )
        for task in filter(None, before.values()):
            task.cancel()

    def follow_recovery(self, partition: PartitionId) -> None:
        """Go back to where a forced recovery has cut the log, if there was one."""
        queue, recoveries = self._queue, self._logs.recoveries.get(partition, ())
        epoch = queue.head.recovery_epochs.get(key_of(partition), 0)
        if epoch > len(recoveries):
            self._logs.evict(partition)
        elif epoch < len(recoveries) and partition in queue.cursors:
            queue.head.recovery_epochs[key_of(partition)] = len(recoveries)
            self._count_deleted(queue.rewind(partition, recoveries[epoch]))
            self.ends.pop(partition, None)
            self._on_read()

    def look_for_room(self) -> None:
        """After messages were leased or closed."""
        for level in range(self._queue.config.priority_levels):
            if self._queue.open.has_room(level):
                self._room[level].set()

    async def read_for(self, partitions: frozenset[PartitionId]) -> bool:
        """A turn for one of these, however much of others was read ahead: the receivers of those may be
        slow, or gone. False: none can have one. Raises StreamlogError."""
        unread = (
            (at, level)
            for at, level in self._readers
            if at in partitions
            and self._position(at, level) < self.ends.get(at, 0)
            and self._queue.open.has_room(level[0], is_wanted=True)
        )
        if key := max(unread, key=lambda each: each[1][0], default=None):
            self._readers[key] = self._readers.pop(key)  # The others come first next time.
            await self._load(*key)
            if key in self._readers:
                self._take_turn(*key, is_wanted=True)
                self._on_read()
        return key is not None

    def has_reached(self, ends: Mapping[PartitionId, int]) -> bool:
        """Or has no room to."""
        return all(
            self._position(at, level) >= ends.get(at, 0) or not self._queue.open.has_room(level[0])
            for at, level in self._readers
        )

    def unread(self) -> int:
        """Offsets."""
        cursors = self._queue.cursors
        return sum(max(0, self.ends.get(at, 0) - min(each)) for at, each in cursors.items())

    async def follow_ends(self) -> None:
        """Until it is cancelled. Only readers that wait at the ends hear of new records."""
        queue = self._queue
        while True:
            await asyncio.sleep(ENDS_S)
            has_room = all(map(queue.open.has_room, range(queue.config.priority_levels)))
            for partition in list(queue.cursors) if self.unread() or not has_room else ():
                with suppress(StreamlogError):
                    end = await self._logs.end(partition)
                    if partition in queue.cursors:
                        self.ends[partition] = end

    def _forget(self, topic_id: int) -> None:
        queue = self._queue
        queue.drop(id_ for id_, each in queue.open.messages.items() if each.topic_id == topic_id)
        for partition in [each for each in queue.cursors if each[0] == topic_id]:
            queue.move(partition, ())
            queue.head.recovery_epochs.pop(key_of(partition), None)
            self.ends.pop(partition, None)
            self.problems.pop(partition, None)

    async def _read(self, partition: PartitionId, level: range) -> None:
        pause_s, room = RETRY_S[0], self._room[level[0]]
        while True:
            try:
                # What may take long is done out of turn.
                is_at_end = self._position(partition, level) >= self.ends.get(partition, 0)
                if is_at_end or pause_s > RETRY_S[0]:
                    await self._load(partition, level)
                async with self._turns[level[0]]:
                    while not self._queue.open.has_room(level[0]):
                        room.clear()
                        await room.wait()
                    if self._position(partition, level) < self.ends.get(partition, 0):
                        await self._load(partition, level)
                    self._take_turn(partition, level)
                    self._on_read()
                    await asyncio.sleep(0)
                pause_s = RETRY_S[0]
            except StreamlogError as error:
                self.problems[partition] = error.message
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, RETRY_S[1])

    async def _load(self, partition: PartitionId, level: range) -> None:
        offset = self._position(partition, level)
        self.problems.pop(partition, None)
        if self._logs.cached(partition, offset):
            return
        start, end = await self._logs.load(partition, offset)
        if partition not in self._queue.cursors:  # Unbound meanwhile.
            return
        self.ends[partition] = end
        if (lowest := min(self._queue.cursors[partition])) < start:
            self._count_deleted(start - lowest if lowest else 0)
            self._advance(partition, range(PRIORITIES), start)

    def _count_deleted(self, deleted: int) -> None:
        if deleted:
            self._queue.counted["deleted"] += deleted
            _LOG.warning(
                "queue_records_deleted", extra={"queue": self._queue.head.name, "count": deleted}
            )

    def _take_turn(self, partition: PartitionId, level: range, *, is_wanted: bool = False) -> None:
        offset, now = self._position(partition, level), self._now()
        stop = offset + TURN_RECORDS
        has_room = partial(self._queue.open.has_room, level[0], is_wanted=is_wanted)
        while batch := self._logs.cached(partition, offset):
            end = batch.header.end_offset
            offsets = range(offset, min(stop, end))
            offset = self._admit(partition, level, batch, offsets, now, has_room)
            if offset < end:
                break
        self._advance(partition, level, offset)

    def _admit(
        self,
        partition: PartitionId,
        level: range,
        batch: Batch,
        offsets: range,
        now: Now,
        has_room: Callable[[], bool],
    ) -> int:
        """Returns how far it came."""
        queue, filters, base = self._queue, self._filters[partition[0]], batch.header.base_offset
        cursor = queue.cursors[partition]
        records = batch.records[offsets.start - base : offsets.stop - base]
        for offset, record in enumerate(records, start=offsets.start):
            priority = priority_of(record)
            if priority not in level or offset < cursor[priority]:
                continue
            if filters and not any(passes(each, record) for each in filters):
                continue
            if not has_room():
                return offset
            queue.admit(message_of(partition, offset, batch, record, priority), now)
        return offsets.stop

    def _position(self, partition: PartitionId, level: range) -> int:
        return min(self._queue.cursors[partition][level.start : level.stop])

    def _advance(self, partition: PartitionId, priorities: range, offset: int) -> None:
        cursor = enumerate(self._queue.cursors[partition])
        self._queue.move(partition, tuple(max(at, offset * (n in priorities)) for n, at in cursor))


def message_of(
    at: PartitionId, offset: int, batch: Batch, record: Record, priority: int
) -> Message:
    """Keys with the same hash only wait for each other."""
    return Message(
        *at,
        offset,
        record.ByteSize(),
        zlib.crc32(record.key) + 1 if record.HasField("key") else 0,
        priority,
        batch.timestamp_ms(record),
        max(1, record.expires_at_ms) if record.HasField("expires_at_ms") else 0,
    )


def priority_of(record: Record) -> int:
    """By its header; 0 without one."""
    for header in record.headers:
        if header.name == PRIORITY_HEADER and (digits := header.value[:9]).isdigit():
            return min(int(digits), PRIORITIES - 1)
    return 0
