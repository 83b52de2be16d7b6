"""Reads a queue's topics, and adds their records to the queue as messages while it has room for them.

Each priority level reads each partition by itself, so an urgent message is found behind any
backlog. Within a level, the partitions take turns. Where the queue allows it, consecutive records
of similar size and age are added as one run. One more task rereads postponed messages
(`core.postponed`).
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final

from replication.tasks import TaskOwner
from replication.wakeup import Wakeup
from streamlog.model.cluster_version import (
    VERSION_WITH_POSTPONED_KEYS,
    VERSION_WITH_QUEUE_RECIPIENTS,
    VERSION_WITH_QUEUE_RUNS,
)
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.record_filter import passes_filter
from streamlog.model.settings.queue import PRIORITY_LEVELS_MAX
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.postponed import PartitionKey
from streamlog.queues.core.state import MessageRange, partition_map_key
from streamlog.queues.rows import (
    append_or_merge_range,
    message_from_record,
    messages_of_keys,
    priority_of,
    try_make_run,
)
from streamlog.queues.tails import PartitionTails, WaitingReader
from streamlog.queues.topic_access import DecodedBatch, TopicAccess
from streamlog.queues.v1.leader_service_pb2 import ReadResponse
from streamlog.v1.queue_service_pb2 import RecordFilter

TURN_RECORDS_MAX: Final = 500
CATCH_UP_S: Final = 2.0
"""The longest time for which a call waits until the queue has read what it needs."""
END_POLL_S: Final = 2.0
"""The interval at which a queue with a backlog fetches the start and end offsets of its partitions."""
POLLS_PER_SKIP: Final = 15
"""How often, in END_POLL_S intervals, an idle reader advances past records that its filters rejected."""
UNKNOWN_START: Final = -1
"""The placeholder for a log's start that is not known yet. It is below every real offset."""
FIRST_RETRY_S: Final = 0.05
RETRY_S_MAX: Final = 1.0
"""The longest pause between retries of a failed read. The pause starts at FIRST_RETRY_S and doubles."""

_LOG = logging.getLogger(__name__)


class TopicIntake:
    """Reads one queue's topics, and passes their records to the queue's dispatcher as messages.

    It runs one reader task for each partition and priority level.
    """

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        topic_access: TopicAccess,
        tails: PartitionTails,
        tasks: TaskOwner,
        now: Callable[[], ClockReading],
        on_read: Callable[[], None],
    ) -> None:
        self._dispatcher = dispatcher
        self._topic_access = topic_access
        self._tasks = tasks
        self._tails = tails
        self._now = now
        self._on_read = on_read
        self._waiting_readers: dict[WaitingReader, None] = {}
        self.run_ban_count = 0
        """The number of queue alterations in progress that need every run split into single messages.

        While it is not zero, newly read messages are not combined into runs.
        """
        self._readers: dict[tuple[PartitionId, range], asyncio.Task[None] | None] = {}
        """The reader tasks, keyed by partition and by the priorities of a level."""
        self._filters: dict[int, list[RecordFilter]] = {}
        """The filters of each topic id. An empty list accepts all records."""
        self._level_locks: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._room_signals: defaultdict[int, Wakeup] = defaultdict(Wakeup)
        """For each priority level, the signal that the queue has room for more of that level's messages.

        Only the reader that holds the level's lock waits for it.
        """
        self._is_polling_ends = self._is_reading_postponed = False
        self.ends: dict[PartitionId, int] = {}
        """The last known end offset of each partition."""
        self.problems: dict[PartitionId, str] = {}
        self._start_offsets: dict[PartitionId, int] = {}
        self._saw_control_entry = False
        """Whether a reader has passed a control entry since the partitions' offsets were last polled.

        A log's start may then have moved, because older leaders report a trim only by a control entry.
        """
        self._has_holes: dict[PartitionId, bool] = {}
        self._average_record_bytes: dict[PartitionId, float] = {}
        """The average size of a stored record."""
        self._read_position_times_ms: dict[PartitionId, dict[int, int]] = {}
        """For each partition and priority level, the timestamp of the record at which reading has stopped."""

    def sync_readers(self) -> None:
        """Update cursors and readers after the definition or the cluster's metadata has changed."""
        queue = self._dispatcher
        view = self._topic_access.view
        self.wake_readers()
        if not self._is_polling_ends:
            self._start_polling_ends()
        topic_names = queue.topics
        self._filters = {}
        for topic in filter(None, map(view.topic, topic_names)):
            filters = [
                binding.filter
                for binding in queue.definition.bindings
                if binding.topic == topic.name
            ]
            self._filters[topic.topic_id] = (
                filters if all(record_filter.ByteSize() for record_filter in filters) else []
            )
            for partition_number in () if queue.held_reason else range(len(topic.partitions)):
                if (partition := (topic.topic_id, partition_number)) not in queue.cursors:
                    queue.set_cursor(partition, (0,) * PRIORITY_LEVELS_MAX)
                    queue.head.unseen[partition_map_key(partition)] = True
        for topic_id in dict.fromkeys(
            partition[0] for partition in queue.cursors if partition[0] not in self._filters
        ):
            if view.topic_by_id(topic_id) or self._topic_access.is_deleted(topic_id):
                self._forget_topic(topic_id)
        for partition in queue.cursors:
            self.on_forced_recovery(partition)
        levels = self._priority_levels()
        old_readers = self._readers
        self._readers = {}
        partitions_to_read = (
            ()
            if queue.held_reason
            else [partition for partition in queue.cursors if partition[0] in self._filters]
        )
        for reader_key in (
            (partition, level) for partition in partitions_to_read for level in levels
        ):
            self._readers[reader_key] = old_readers.pop(reader_key, None) or self._tasks.start(
                self._run_reader(*reader_key), "read"
            )
        for task in filter(None, old_readers.values()):
            task.cancel()

    @property
    def cluster_supports_runs(self) -> bool:
        """Whether the cluster version lets queues store message ranges and deliver before a commit."""
        return self._topic_access.view.has_cluster_version(VERSION_WITH_QUEUE_RUNS)

    @property
    def cluster_supports_recipients(self) -> bool:
        """Whether the cluster version lets a queue store which nodes may have its unsettled messages."""
        return self._topic_access.view.has_cluster_version(VERSION_WITH_QUEUE_RECIPIENTS)

    def wake_readers(self) -> None:
        """Wake the readers that wait at the end of a partition.

        Each first moves past the records that arrived meanwhile and did not pass the queue's filters.
        """
        for waiting_reader in list(self._waiting_readers):
            self._tails.wake(waiting_reader)

    def stop_readers(self) -> None:
        """End the readers, which may be waiting at their old offsets. `sync_readers` restarts them."""
        self.wake_readers()
        for task in filter(None, self._readers.values()):
            task.cancel()
        self._readers = {}
        self._read_position_times_ms = {}

    def on_forced_recovery(self, partition: PartitionId) -> None:
        """Move a cursor back to where a forced recovery has cut the log, if there was one."""
        queue = self._dispatcher
        cut_offsets = self._topic_access.recovery_cut_offsets.get(partition, ())
        seen_recovery_count = queue.head.recovery_epochs.get(partition_map_key(partition), 0)
        if seen_recovery_count > len(cut_offsets):
            self._topic_access.evict(partition)
        elif seen_recovery_count < len(cut_offsets) and partition in queue.cursors:
            queue.head.recovery_epochs[partition_map_key(partition)] = len(cut_offsets)
            self._count_deleted(
                queue.truncate_partition(partition, cut_offsets[seen_recovery_count])
            )
            self.ends.pop(partition, None)
            self._on_read()

    @property
    def waits_for_room(self) -> bool:
        """Whether a reader may be waiting until the queue has room for more unfinished messages."""
        return any(map(asyncio.Lock.locked, self._level_locks.values())) or bool(
            self._dispatcher.postponed
        )

    def wake_readers_with_room(self) -> None:
        """Wake the readers of each priority level that has room for more unfinished messages again."""
        if not self._is_polling_ends:
            self._start_polling_ends()
        if (
            self._dispatcher.postponed
            and not self._is_reading_postponed
            and self._next_postponed_key()
        ):
            self._is_reading_postponed = True
            self._tasks.start(self._read_postponed_messages(), "postponed messages")
        for level in range(self._dispatcher.config.priority_levels):
            if level in self._room_signals and self._dispatcher.open_messages.room(level):
                self._room_signals[level].notify()

    async def read_from_partitions(self, partitions: frozenset[PartitionId]) -> bool:
        """Read from one of these partitions, ignoring the read-ahead limit.

        Messages of other partitions may fill that limit while their receivers are slow or gone.
        Return False if none of these partitions can be read. Raises StreamlogError.
        """
        readers_with_backlog = (
            (partition, level)
            for partition, level in self._readers
            if partition in partitions
            and self._cursor_of_level(partition, level) < self.ends.get(partition, 0)
            and self._dispatcher.open_messages.room(level[0], is_wanted=True)
        )
        if chosen_reader_key := max(
            readers_with_backlog, key=lambda reader_key: reader_key[1][0], default=None
        ):
            self._readers[chosen_reader_key] = self._readers.pop(
                chosen_reader_key
            )  # The others come first next time.
            await self._load_at_cursor(*chosen_reader_key)
            if chosen_reader_key in self._readers:
                self._admit_cached_records(
                    *chosen_reader_key,
                    self._dispatcher.open_messages.room(chosen_reader_key[1][0], is_wanted=True),
                )
                self._on_read()
        return chosen_reader_key is not None

    async def read_reserved_offsets(self, is_needed: Callable[[], bool] = lambda: True) -> None:
        """Read the offsets that were reserved for delivery before a commit, even if the queue is full.

        Stop at the end of each log, or when `is_needed` returns False. Raises StreamlogError.
        """
        reserved_by_partition = self._dispatcher.reservation.offsets
        for partition in list(reserved_by_partition):
            end = await self._topic_access.end_offset(partition)
            for level in self._priority_levels():
                while (
                    partition in reserved_by_partition
                    and partition[0] in self._filters
                    and is_needed()
                ):
                    last_range = reserved_by_partition[partition][-1]
                    remaining_count = min(
                        end, last_range.offset + last_range.offset_count
                    ) - self._cursor_of_level(partition, level)
                    if remaining_count <= 0:
                        break
                    if self._topic_access.cached_batch(
                        partition, self._cursor_of_level(partition, level)
                    ):
                        self._admit_cached_records(partition, level, remaining_count)
                        self._on_read()
                    else:
                        await self._load_at_cursor(partition, level)
            if partition in reserved_by_partition and partition[0] not in self._filters:
                raise leader_unavailable_error("this node does not know the queue's topics yet")

    def has_read_up_to(self, end_offsets: Mapping[PartitionId, int]) -> bool:
        """Return whether each reader has reached its partition's offset in `end_offsets`, or has no room."""
        return not self._next_postponed_key() and all(
            self._cursor_of_level(partition, level) >= end_offsets.get(partition, 0)
            or not self._dispatcher.open_messages.room(level[0])
            for partition, level in self._readers
        )

    def unread_count(self) -> int:
        """Return how many offsets of the topics the queue has not processed yet."""
        return sum(
            self._dispatcher.unread_count(partition, self.ends.get(partition, 0))
            for partition in self._dispatcher.cursors
        )

    def has_holes(self) -> bool:
        """Return whether `unread_count` may include offsets of aborted or removed records."""
        return any(self._has_holes.get(partition) for partition in self._dispatcher.cursors)

    def next_unread_positions(self, partition: PartitionId) -> list[tuple[int, int]]:
        """Return the offset and the rough timestamp of each record at which reading will continue.

        There is one for each priority level that is behind, and one for each range of postponed
        messages.
        """
        cursor = self._dispatcher.cursors[partition]
        end = self.ends.get(partition, 0)
        level_times_ms = self._read_position_times_ms.get(partition, {}).items()
        postponed_positions = [
            (postponed_range.start, postponed_range.timestamp_ms)
            for postponed_range in self._dispatcher.postponed.ranges_of(partition)
        ]
        return postponed_positions + [
            (cursor[level], timestamp_ms)
            for level, timestamp_ms in level_times_ms
            if cursor[level] < end
        ]

    def estimate_bytes_from(self, partition: PartitionId, offset: int) -> int:
        """Estimate how many bytes the partition stores from this offset on."""
        return int(
            (self.ends.get(partition, 0) - offset) * self._average_record_bytes.get(partition, 0)
        )

    def update_bounds(self, partition: PartitionId, bounds: ReadResponse) -> None:
        """Update the known start and end of a partition, and wake its readers if it has grown."""
        has_same_recovery_epoch = len(bounds.recoveries) == len(
            self._topic_access.recovery_cut_offsets.get(partition, ())
        )
        if partition in self._dispatcher.cursors and has_same_recovery_epoch:
            self._has_holes[partition] = bounds.has_holes
            self._average_record_bytes[partition] = bounds.size_bytes / max(
                1, bounds.end - bounds.start
            )
            for waiting_reader in [
                reader for reader in self._waiting_readers if reader.partition == partition
            ]:
                if waiting_reader.offset < bounds.end:
                    self._tails.wake(waiting_reader)
            self._apply_log_bounds(partition, bounds.start, bounds.end)

    def end(self) -> None:
        """Drop the reference to the queue, which has ended."""
        self._on_read = lambda: None
        self._readers = dict.fromkeys(self._readers)

    def _start_polling_ends(self) -> None:
        self._is_polling_ends = True
        self._tasks.start(self._poll_ends(), "ends of topics")

    async def _poll_ends(self) -> None:
        """Keep fetching the start and end offsets of the queue's partitions while the queue is behind.

        That is needed because only a reader at the end of a log learns of new records by itself. The
        task ends once a queue without filters has caught up. The queue's next read, round or change of
        definition starts it again.
        """
        for poll_number in count(
            self._dispatcher.head.queue_id
        ):  # The queues do not all skip at once.
            await asyncio.sleep(END_POLL_S)
            for waiting_reader in (
                () if poll_number % POLLS_PER_SKIP else list(self._waiting_readers)
            ):
                if self._tails.has_skipped_records(waiting_reader):
                    self._tails.wake(waiting_reader)
            if self._saw_control_entry or self._is_behind():
                self._saw_control_entry = False
                for partition in list(self._dispatcher.cursors):
                    with suppress(StreamlogError):
                        self.update_bounds(partition, await self._topic_access.bounds(partition))
                self._on_read()
            elif not any(self._filters.values()):
                self._is_polling_ends = False
                return

    def _is_behind(self) -> bool:
        queue = self._dispatcher
        topics = map(self._topic_access.view.topic_by_id, self._filters)
        has_room = all(map(queue.open_messages.room, range(queue.config.priority_levels)))
        has_size_retention = any(
            topic.config.effective_retention_bytes > 0 for topic in topics if topic
        )
        return bool(
            queue.held_reason
            or self.unread_count()
            or not has_room
            or (has_size_retention and queue.open_messages.messages)
        )

    def _forget_topic(self, topic_id: int) -> None:
        """Drop the messages of a topic that was unbound or deleted."""
        queue = self._dispatcher
        messages = self._dispatcher.open_messages.messages
        dropped_count = queue.drop_message_ranges(
            id_ for id_, message_range in messages.items() if message_range.topic_id == topic_id
        )
        for partition in [partition for partition in queue.cursors if partition[0] == topic_id]:
            dropped_count += queue.unread_count(partition, self.ends.get(partition, 0))
            queue.set_cursor(partition, ())
            queue.head.recovery_epochs.pop(partition_map_key(partition), None)
            queue.head.unseen.pop(partition_map_key(partition), None)
            for values_by_partition in (
                self.ends,
                self._start_offsets,
                self.problems,
                self._average_record_bytes,
                self._has_holes,
                self._read_position_times_ms,
            ):
                values_by_partition.pop(partition, None)
        if self._topic_access.is_deleted(topic_id):
            self._count_deleted(dropped_count)
        else:
            queue.uncommitted_counter_deltas["purged"] += dropped_count

    async def _run_reader(self, partition: PartitionId, level: range) -> None:
        """Keep reading one partition for one priority level, as far as there is room."""
        pause_s = FIRST_RETRY_S
        while True:
            try:
                # Slow loads happen outside the lock, so they do not block other partitions.
                is_at_end = self._cursor_of_level(partition, level) >= self.ends.get(partition, 0)
                if (
                    is_at_end
                    and partition in self.ends
                    and not await self._wait_for_record(partition, level)
                ):
                    continue
                if is_at_end or pause_s > FIRST_RETRY_S:
                    await self._load_at_cursor(partition, level)
                    if self._skip_control_entries(partition, level):
                        continue
                async with self._level_locks[level[0]]:
                    while not self._dispatcher.open_messages.room(level[0]):
                        await self._room_signals[level[0]].wait()
                    if self._cursor_of_level(partition, level) < self.ends.get(partition, 0):
                        await self._load_at_cursor(partition, level)
                    self._admit_cached_records(
                        partition, level, self._dispatcher.open_messages.room(level[0])
                    )
                    self._on_read()
                    await asyncio.sleep(0)
                pause_s = FIRST_RETRY_S
            except StreamlogError as error:
                error.__traceback__ = None  # Its frames refer to the error, which is a cycle.
                self.problems[partition] = error.message
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, RETRY_S_MAX)

    def _next_postponed_key(self) -> PartitionKey | None:
        """Return the next key whose skipped messages the queue now has room to read, if any."""
        keys_with_room = (
            () if self._dispatcher.held_reason else self._dispatcher.postponed.keys_with_room()
        )
        return next((key for key in keys_with_room if key[0][0] in self._filters), None)

    async def _read_postponed_messages(self) -> None:
        """Read the messages that were skipped because their keys were backed up, while there is room."""
        postponed_keys = self._dispatcher.postponed
        while key := self._next_postponed_key():
            postponed_keys.move_to_back(key)
            try:
                await self._load_records_from(
                    key[0], postponed_keys.first_postponed_offset(key) or 0
                )
            except StreamlogError as error:
                self.problems[key[0]] = error.message
                await asyncio.sleep(RETRY_S_MAX)
                continue
            if (
                start := postponed_keys.first_postponed_offset(key)
            ) is not None and not self._dispatcher.held_reason:
                self._read_postponed_from(key[0], start)
            self._on_read()
            await asyncio.sleep(0)
        self._is_reading_postponed = False

    def _read_postponed_from(self, partition: PartitionId, start: int) -> None:
        """Reread up to TURN_RECORDS_MAX offsets from `start`, to find the skipped messages of any keys.

        This covers each key whose postponed messages begin within those offsets.
        """
        queue = self._dispatcher
        filters = self._filters[partition[0]]
        offsets = range(start, start + TURN_RECORDS_MAX)
        key_hashes = dict.fromkeys(queue.postponed.key_hashes_starting_in(partition, offsets))
        stop_offset, messages = messages_of_keys(
            self._topic_access, partition, offsets, key_hashes, filters
        )
        admit = partial(queue.admit, now=self._now())
        missing_count = queue.postponed.resume(
            partition, range(start, stop_offset), messages, admit
        )
        if self._has_holes.get(partition):
            queue.uncommitted_counter_deltas.update(deleted=missing_count, cleaned=missing_count)
        elif filters:  # The filters have changed.
            queue.uncommitted_counter_deltas["filtered"] += missing_count
        else:
            self._count_deleted(missing_count)

    async def _wait_for_record(self, partition: PartitionId, level: range) -> bool:
        """Wait for a record that passes the queue's filters.

        Return False if the wait ended without one.
        """
        offset = self._cursor_of_level(partition, level)
        wake_future = asyncio.get_running_loop().create_future()
        skip_filtered = partial(self._skip_filtered, partition)
        read_cached = partial(self._read_for_waiting_reader, partition, level)
        known_start_offset = self._start_offsets.get(partition, UNKNOWN_START)
        filters = self._filters.get(partition[0], ())
        waiting_reader = WaitingReader(
            partition, offset, known_start_offset, filters, skip_filtered, read_cached, wake_future
        )
        if self._topic_access.cached_batch(partition, offset) or not self._tails.join(
            waiting_reader
        ):
            return True
        self.problems.pop(partition, None)
        self._waiting_readers[waiting_reader] = None
        try:
            bounds_or_error = await wake_future
        finally:
            del self._waiting_readers[waiting_reader]
            self._tails.leave(waiting_reader)
        if isinstance(bounds_or_error, StreamlogError):
            raise bounds_or_error
        if bounds_or_error is not None and partition in self._dispatcher.cursors:
            self._apply_log_bounds(partition, *bounds_or_error)
        return self._cursor_of_level(partition, level) < self.ends.get(partition, 0)

    def _read_for_waiting_reader(
        self, partition: PartitionId, level: range, offset: int, bounds: tuple[int, int]
    ) -> int:
        """Read cached records on behalf of a reader that waits at `offset`, and return its new offset.

        Nothing is read if it is another partition's turn, or if the queue's read position is no longer
        `offset`.
        """
        if (
            self._level_locks[level[0]].locked()
            or self._cursor_of_level(partition, level) != offset
        ):
            return offset
        self._apply_log_bounds(partition, *bounds)
        self._admit_cached_records(partition, level, self._dispatcher.open_messages.room(level[0]))
        self._on_read()
        return self._cursor_of_level(partition, level)

    def _skip_filtered(self, partition: PartitionId, start: int, end: int) -> None:
        """Advance a partition's read position past records that did not pass the queue's filters.

        The position stays if any priority level is at another offset than `start`.
        """
        if partition in self._dispatcher.cursors:
            self.ends[partition] = max(end, self.ends.get(partition, 0))
        if self._dispatcher.cursors.get(partition) == (start,) * PRIORITY_LEVELS_MAX:
            self._dispatcher.set_cursor(partition, (end,) * PRIORITY_LEVELS_MAX)
            self._dispatcher.uncommitted_counter_deltas["filtered"] += end - start
            self._on_read()

    async def _load_at_cursor(self, partition: PartitionId, level: range) -> None:
        await self._load_records_from(partition, self._cursor_of_level(partition, level))

    async def _load_records_from(self, partition: PartitionId, offset: int) -> None:
        self.problems.pop(partition, None)
        if self._topic_access.cached_batch(partition, offset):
            return
        known_start = self._start_offsets.get(partition, UNKNOWN_START)
        start, end = await self._topic_access.load(partition, offset, known_start)
        if partition in self._dispatcher.cursors:  # The topic may have been unbound meanwhile.
            self._apply_log_bounds(partition, start, end)

    def _apply_log_bounds(
        self, partition: PartitionId, log_start_offset: int, log_end_offset: int
    ) -> None:
        """Store a log's new bounds, and drop the messages that retention has deleted."""
        self.ends[partition] = log_end_offset
        if not self._is_polling_ends:
            self._start_polling_ends()
        # What was deleted before the queue first looked at the log was never its message.
        cursor = self._dispatcher.cursors[partition]
        unseen_partitions = self._dispatcher.head.unseen
        has_seen_log = True
        if unseen_partitions and unseen_partitions.pop(partition_map_key(partition), False):
            has_seen_log = any(cursor)  # The queue may have read from the node's cache.
            self._dispatcher.set_cursor(
                partition, cursor
            )  # The next commit stores that it has looked.
        deleted_count = self._dispatcher.skip_to(partition, log_start_offset)
        self._count_deleted(deleted_count if has_seen_log else 0)
        if log_start_offset > self._start_offsets.get(partition, 0):
            self._count_deleted(self._dispatcher.drop_waiting_below(partition, log_start_offset))
        self._start_offsets[partition] = log_start_offset

    def _skip_control_entries(self, partition: PartitionId, level: range) -> bool:
        """Advance a priority level's read position past offsets without records. Return if it moved.

        Such offsets are control entries and the holes of removed or aborted records.
        """
        old_offset = self._cursor_of_level(partition, level)
        self._admit_cached_records(partition, level, room=0)
        if has_moved := self._cursor_of_level(partition, level) > old_offset:
            self._on_read()
        return has_moved

    def _count_deleted(self, deleted_count: int) -> None:
        if deleted_count:
            self._dispatcher.uncommitted_counter_deltas["deleted"] += deleted_count
            _LOG.warning(
                "queue_records_deleted",
                extra={"queue": self._dispatcher.head.name, "count": deleted_count},
            )

    def _admit_cached_records(self, partition: PartitionId, level: range, room: int) -> None:
        """Add up to `room` cached records to the queue as messages, and advance the read position."""
        queue = self._dispatcher
        offset = self._cursor_of_level(partition, level)
        now = self._now()
        processed_count = 0
        stop_offset = offset + TURN_RECORDS_MAX
        cursor = queue.cursors[partition]
        if not self._is_polling_ends:
            self._start_polling_ends()
        message_ranges: list[MessageRange] = []
        last_batch = None
        while batch := self._topic_access.cached_batch(partition, offset):
            batch_end_offset = batch.header.end_offset
            if batch.records:
                offsets = range(offset, min(stop_offset, batch_end_offset))
                offset, batch_processed_count, room = self._collect_message_ranges(
                    partition, level, batch, offsets, message_ranges, room
                )
                processed_count = processed_count + batch_processed_count
                last_batch = batch
            else:  # The lowest priority accounts for control entries and holes.
                processed_count += (
                    max(0, batch_end_offset - max(offset, cursor[0])) if 0 in level else 0
                )
                self._saw_control_entry |= batch.header.control
                stop_offset += (
                    batch_end_offset - offset - 1
                )  # Any number of holes is one step of the turn.
                offset = batch_end_offset
            if offset < batch_end_offset or offset >= stop_offset:
                break
        if queue.postponed or (
            queue.config.order == "key"
            and self._topic_access.view.has_cluster_version(VERSION_WITH_POSTPONED_KEYS)
        ):
            queue.admit_or_postpone(message_ranges, now)
        else:
            for message_range in message_ranges:
                queue.admit(message_range, now)
        if last_batch is not None:
            record = last_batch.records[
                min(offset - last_batch.header.base_offset, len(last_batch.records) - 1)
            ]
            self._read_position_times_ms.setdefault(partition, {})[level[0]] = (
                last_batch.timestamp_ms(record)
            )
        new_cursor = tuple(
            [
                max(cursor_offset, offset) if priority in level else cursor_offset
                for priority, cursor_offset in enumerate(cursor)
            ]
        )
        if new_cursor != cursor:
            self._count_deleted(queue.advance_cursor(partition, new_cursor, processed_count))

    def _collect_message_ranges(
        self,
        partition: PartitionId,
        level: range,
        batch: DecodedBatch,
        offsets: range,
        message_ranges: list[MessageRange],
        free_count: int,
    ) -> tuple[int, int, int]:
        """Turn a batch's records at these offsets into message ranges, and append those to `message_ranges`.

        Only records of the priority level that pass the filters are taken. Return the next offset, the
        number of records that were taken or filtered out, and the room that is left.
        """
        queue = self._dispatcher
        filters = self._filters[partition[0]]
        base_offset = batch.header.base_offset
        cursor = queue.cursors[partition]
        processed_count = 0
        records = batch.records[offsets.start - base_offset : offsets.stop - base_offset]
        can_ignore_keys_and_priorities = queue.may_use_runs and max(cursor) <= offsets.start
        can_make_runs = (
            can_ignore_keys_and_priorities and self.cluster_supports_runs and not self.run_ban_count
        )
        can_take_all_as_run = can_make_runs and free_count > 0 and not filters
        if can_take_all_as_run and (
            run := try_make_run(partition, offsets.start, batch, records[:free_count])
        ):
            append_or_merge_range(message_ranges, run)
            return offsets.start + run.run, run.run, free_count - run.run
        for offset, record in enumerate(records, start=offsets.start):
            if free_count <= 0:
                return offset, processed_count, free_count
            priority = priority_of(record)
            if priority not in level or offset < cursor[priority]:
                continue
            processed_count += 1
            if filters and not any(
                passes_filter(record_filter, record) for record_filter in filters
            ):
                queue.uncommitted_counter_deltas["filtered"] += 1
                continue
            run = try_make_run(partition, offset, batch, [record]) if can_make_runs else None
            timestamp_ms = batch.timestamp_ms(record)
            append_or_merge_range(
                message_ranges,
                run or message_from_record(partition, offset, timestamp_ms, record, priority),
            )
            free_count -= 1
        return offsets.start + len(records), processed_count, free_count

    def _priority_levels(self) -> list[range]:
        """Return the range of message priorities that each of the queue's priority levels covers."""
        top_level = self._dispatcher.config.priority_levels - 1
        return [
            *(range(priority, priority + 1) for priority in range(top_level)),
            range(top_level, PRIORITY_LEVELS_MAX),
        ]

    def _cursor_of_level(self, partition: PartitionId, level: range) -> int:
        return min(self._dispatcher.cursors[partition][level.start : level.stop])
