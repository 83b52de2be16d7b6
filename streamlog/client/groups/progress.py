"""Tracks which records were returned to the application, and which of them it has processed.

A record is done (processed) when the application asks for the next one, or commits it. Until then
it is "in hand". This needs no work per record: the records in hand are those that the last call
returned, or the last one taken from an iterator.

Invariants:
- The offset after the last done record is never beyond the records returned, and a record in hand
  is not done.
- An automatic commit never moves a committed offset back, except after a seek or a reset. An offset
  that the application committed itself stands until the application reads more records.
- The tracking of a partition that is lost and assigned again starts over. Only the fact that
  records were read before is kept (`was_read_before_loss`), until records are read again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from streamlog.client.consume.record_source import RecordSource
from streamlog.client.records import TopicPartition

READ_BEFORE_LOSS_MAX: Final = 100_000
"""The most partitions that the consumer remembers having read and then lost in a rebalance.

See `was_read_before_loss`.
"""
NO_OFFSET: Final = -1
"""The value for "no offset". It is below every real offset."""


@dataclass(slots=True, eq=False)
class _ProgressSinceSeek:
    """How far the application has processed and committed a partition since its position was last set.

    A start, a seek or a reset creates a new object. Until then, automatic commits only move forward.
    """

    done_offset: int
    """The offset after the last record that the application has finished."""
    committed: int = NO_OFFSET
    """The partition's last offset that the coordinator has confirmed as committed, or `NO_OFFSET`.

    It begins as `NO_OFFSET`, so that the offset at which reading starts is committed too.
    """
    pending_offset_max: int = NO_OFFSET
    """The highest offset that a pending commit may still store. Automatic commits must exceed it.
    """
    commits_in_flight: int = 0
    """The number of the partition's commits that are not answered yet."""
    finish_count: int = 0
    """How many times the partition's returned records have been marked as processed.

    A change during a commit shows that the application has read more records meanwhile.
    """
    declared_position: int | None = None
    """The partition's read position at the time of the application's last explicit, successful commit.

    While the position still equals it, that commit decides which records count as processed.
    """


class SentOffset(NamedTuple):
    """An offset whose commit is not answered yet, with the partition's progress when it was queued."""

    run: _ProgressSinceSeek
    offset: int
    finish_count: int
    returned_offset: int | None
    by_application: bool


class ConsumerProgress:
    """Tracks which records of each partition the application has received, processed and committed.

    It implements `DeliveryGate`, through which a `RecordSource` reports the records that it returns.
    """

    def __init__(self, source: RecordSource, is_open: Callable[[], bool]) -> None:
        """Track the records that `source` returns. It returns none while `is_open` gives False."""
        self._source = source
        self._may_return_records = is_open
        self._by_partition: dict[TopicPartition, _ProgressSinceSeek] = {}
        self._partitions_in_process: dict[TopicPartition, None] = {}
        """The partitions that were read or moved since the application last asked for records."""
        self._repositioned_partitions: dict[TopicPartition, None] = {}
        """The partitions whose position was moved since the application last asked for records."""
        self._lost_while_processing: dict[TopicPartition, None] = {}
        self._read_partitions: dict[TopicPartition, None] = {}
        self._partitions_read_before_loss: dict[TopicPartition, None] = {}
        self._reads_awaiting_transaction: dict[TopicPartition, int] = {}
        """The partitions with returned records that no transaction has committed.

        Each value is the number of the read call that last returned records of the partition.
        """
        self.partition_lost_uncommitted: TopicPartition | None = None
        """A partition that the consumer lost or gave up while it had read records that were uncommitted.

        It is None if that has never happened. Once set, it stays set.
        """
        self._reading_task: asyncio.Task[Any] | None = None
        self._read_count = 0
        self._last_activity: tuple[int, int] = (0, 0)
        self._activity_count = 0
        self._waiting_readers = 0
        self.records_finished = asyncio.Event()
        """An event that is set when the application may have finished its current records."""

    # The `DeliveryGate` interface, which `RecordSource` calls.

    def is_open(self) -> bool:
        """Return whether the consumer may return records to the application now."""
        return self._may_return_records()

    def on_records_returned(self, topic_partition: TopicPartition) -> None:
        """Note that the application has received records of this partition, or an iterator over them."""
        self._partitions_in_process[topic_partition] = self._read_partitions[topic_partition] = None
        self._reads_awaiting_transaction[topic_partition] = self._read_count
        if self._partitions_read_before_loss:
            self._partitions_read_before_loss.pop(topic_partition, None)

    def on_iteration_ended(self, topic_partition: TopicPartition, in_hand_from: int) -> None:
        """Mark a batch's records before `in_hand_from` as processed, when the iteration over it ends.

        `in_hand_from` is the offset of the last record that the application took.
        """
        progress = self._by_partition.get(topic_partition)
        if (
            progress is not None
            and topic_partition in self._partitions_in_process
            and not self._is_committed_since_last_read(topic_partition)
        ):
            progress.done_offset = in_hand_from

    # Events from the consumer.

    def start_partition(
        self, topic_partition: TopicPartition, offset: int, committed: int | None
    ) -> None:
        """Begin to track a partition that is read from `offset`. `committed` is its committed offset.

        If the application is still processing records of the partition, the new start takes effect when
        the application asks for more records.
        """
        progress = self._by_partition.get(topic_partition)
        if progress is not None and topic_partition in self._partitions_in_process:
            self._repositioned_partitions[topic_partition] = None
            return
        if progress is not None:
            committed = progress.committed
        self._by_partition[topic_partition] = _ProgressSinceSeek(
            offset, offset if committed == offset else NO_OFFSET
        )

    def on_seek(self, topic_partition: TopicPartition) -> None:
        """Note that a seek has moved a partition's position.

        Automatic commits use the new position only after the application's next read.
        """
        if topic_partition in self._by_partition:
            self._partitions_in_process[topic_partition] = self._repositioned_partitions[
                topic_partition
            ] = None
        self._partitions_read_before_loss.pop(topic_partition, None)

    def drop_partition(self, topic_partition: TopicPartition) -> None:
        """Stop tracking a partition. Call this while its position is still known."""
        if self.has_records_in_process(topic_partition):
            self._lost_while_processing[topic_partition] = None
        if self.has_uncommitted_reads(topic_partition):
            self.partition_lost_uncommitted = topic_partition
        for partition_map in (
            self._by_partition,
            self._partitions_in_process,
            self._repositioned_partitions,
            self._reads_awaiting_transaction,
        ):
            partition_map.pop(topic_partition, None)
        if topic_partition in self._read_partitions:
            del self._read_partitions[topic_partition]
            if len(self._partitions_read_before_loss) >= READ_BEFORE_LOSS_MAX:
                del self._partitions_read_before_loss[next(iter(self._partitions_read_before_loss))]
            self._partitions_read_before_loss[topic_partition] = None

    def on_read_requested(self) -> None:
        """Mark the records returned so far as processed, because the application asks for more."""
        self._read_count += 1
        self._reading_task = asyncio.current_task()
        self._lost_while_processing.clear()
        if self._partitions_in_process:
            self._mark_processed(self._partitions_in_process)
            self.records_finished.set()

    def mark_processed_on_close(self) -> None:
        """Mark the records returned so far as processed, because the application closes the consumer.

        Nothing is marked if another task read the records and is still running. A partition is also left
        alone if the application has committed an offset for it since the last read.
        """
        reading_task = self._reading_task
        if reading_task is None or reading_task.done() or reading_task is asyncio.current_task():
            self._mark_processed(
                [
                    topic_partition
                    for topic_partition in self._partitions_in_process
                    if not self._is_committed_since_last_read(topic_partition)
                ]
            )

    def _mark_processed(self, partitions: Iterable[TopicPartition]) -> None:
        for topic_partition in partitions:
            position = self._source.position_of(topic_partition)
            progress = self._by_partition.get(topic_partition)
            if position is None or progress is None:
                continue
            if topic_partition in self._repositioned_partitions:
                self._by_partition[topic_partition] = _ProgressSinceSeek(position)
            else:
                progress.done_offset = position
                progress.finish_count = progress.finish_count + 1
        self._partitions_in_process.clear()
        self._repositioned_partitions.clear()

    def add_waiting_readers(self, more: int) -> None:
        """Add `more`, which may be negative, to the number of callers that wait for records."""
        self._waiting_readers += more

    def handled_count(self) -> int:
        """Return the counter with which heartbeats show the coordinator that the application is alive.

        The counter grows if the application has read records since the last call, or is waiting for some.
        """
        current_activity = (self._read_count, self._source.left_to_iterate)
        if current_activity != self._last_activity or self._waiting_readers:
            self._last_activity = current_activity
            self._activity_count += 1
        return self._activity_count

    # Queries.

    def has_records_in_process(self, topic_partition: TopicPartition) -> bool:
        """Return whether the application may be working on records of this partition."""
        return topic_partition in self._partitions_in_process and self.processed_offset(
            topic_partition
        ) != self.returned_offset(topic_partition)

    def has_uncommitted_reads(self, topic_partition: TopicPartition) -> bool:
        """Return whether the application has read records of this partition that no commit covers yet."""
        progress = self._by_partition.get(topic_partition)
        return (
            progress is not None
            and topic_partition in self._reads_awaiting_transaction
            and self.returned_offset(topic_partition) != progress.committed
        )

    def unfinished(self) -> dict[TopicPartition, range]:
        """Return the offsets that the application is still processing, by partition.

        Return {} if they span several partitions, because it is then unknown which partition the
        application is working on.
        """
        unfinished_ranges = {
            topic_partition: range(processed_offset, returned_offset)
            for topic_partition in self._partitions_in_process
            if topic_partition not in self._repositioned_partitions
            and (processed_offset := self.processed_offset(topic_partition)) is not None
            and (returned_offset := self.returned_offset(topic_partition)) is not None
            and processed_offset < returned_offset
        }
        return (
            unfinished_ranges
            if len(unfinished_ranges) == 1 and not self._lost_while_processing
            else {}
        )

    @property
    def partitions_lost_while_processing(self) -> list[TopicPartition]:
        """The partitions lost since the last read while the application was processing their records."""
        return list(self._lost_while_processing)

    def was_read_before_loss(self, topic_partition: TopicPartition) -> bool:
        """Return whether the application last read this partition before the member lost the partition.

        If so, any offset that the application has for the partition is from the earlier assignment.
        """
        return topic_partition in self._partitions_read_before_loss

    def processed_offset(self, topic_partition: TopicPartition) -> int | None:
        """Return the offset after the last record that the application has finished."""
        progress = self._by_partition.get(topic_partition)
        if progress is None:
            return None
        if topic_partition not in self._partitions_in_process or self._is_committed_since_last_read(
            topic_partition
        ):
            return progress.done_offset
        last_taken_offset = self._source.last_iterated_offset(topic_partition)
        return progress.done_offset if last_taken_offset is None else last_taken_offset

    def returned_offset(self, topic_partition: TopicPartition) -> int | None:
        """Return the offset after the last record that was returned to the application."""
        progress = self._by_partition.get(topic_partition)
        if progress is None:
            return None
        return (
            self._source.position_of(topic_partition)
            if topic_partition in self._partitions_in_process
            else progress.done_offset
        )

    def _is_committed_since_last_read(self, topic_partition: TopicPartition) -> bool:
        """Return whether the application has itself committed this partition, and not read it since."""
        progress = self._by_partition.get(topic_partition)
        if (
            progress is None
            or progress.declared_position is None
            or topic_partition in self._repositioned_partitions
        ):
            return False
        return progress.declared_position == self._source.position_of(topic_partition)

    # Commits.

    def transaction_commit_callback(
        self, topic_partition: TopicPartition, offset: int
    ) -> Callable[[], None]:
        """Return a function to call once a transaction has committed this offset."""
        progress = self._by_partition.get(topic_partition)
        last_read_number = self._reads_awaiting_transaction.get(topic_partition)
        covers_returned_records = (
            offset == self.returned_offset(topic_partition)
            and self._source.last_iterated_offset(topic_partition) is None
        )

        def note() -> None:
            if progress is not None:
                progress.committed = offset
            # The position may still pass aborted records, which does not make it read ahead.
            if (
                covers_returned_records
                and self._reads_awaiting_transaction.get(topic_partition) == last_read_number
            ):
                self._reads_awaiting_transaction.pop(topic_partition, None)

        return note

    def uncommitted_offsets(
        self, partitions: Iterable[TopicPartition], *, handed: bool
    ) -> dict[TopicPartition, int]:
        """Return the offset to commit for each partition whose progress is not confirmed as committed.

        With `handed`, an offset covers all records that were returned to the application. Otherwise it
        covers only the processed records, and is included only if it is beyond the committed offset.
        """
        offsets: dict[TopicPartition, int] = {}
        for topic_partition in partitions:
            offset = (
                self.returned_offset(topic_partition)
                if handed
                else self.processed_offset(topic_partition)
            )
            if offset is None:
                continue
            progress = self._by_partition[topic_partition]
            if handed:
                should_commit = offset != progress.committed or progress.commits_in_flight > 0
            else:
                should_commit = (
                    offset > progress.committed and offset >= progress.pending_offset_max
                )
            if should_commit:
                offsets[topic_partition] = offset
        return offsets

    def unsent_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return each partition's processed offset, unless a stored or pending commit covers it."""
        uncommitted_offsets = self.uncommitted_offsets(partitions, handed=False)
        return {
            topic_partition: offset
            for topic_partition, offset in uncommitted_offsets.items()
            if offset > self._by_partition[topic_partition].pending_offset_max
        }

    def on_commit_sent(
        self, topic_partition: TopicPartition, offset: int, *, by_application: bool
    ) -> SentOffset | None:
        """Note a pending commit of this offset. The caller must report its outcome to `on_commit_ended`."""
        progress = self._by_partition.get(topic_partition)
        if progress is None:
            return None
        progress.commits_in_flight += 1
        progress.pending_offset_max = max(
            progress.pending_offset_max, offset, self.processed_offset(topic_partition) or 0
        )
        return SentOffset(
            progress,
            offset,
            progress.finish_count,
            self.returned_offset(topic_partition),
            by_application,
        )

    def on_commit_ended(
        self,
        topic_partition: TopicPartition,
        sent: SentOffset | None,
        *,
        stored: bool,
        maybe: bool = False,
    ) -> None:
        """Update a partition's progress after the commit of the offset `sent` has succeeded or failed.

        `stored` means success. `maybe` means that the commit failed, but may have been stored anyway.
        """
        if sent is None:
            return
        progress = sent.run
        returned_offset = sent.returned_offset
        progress.commits_in_flight -= 1
        if not progress.commits_in_flight:
            progress.pending_offset_max = NO_OFFSET
        if maybe and returned_offset is not None:
            # The commit may have been stored. Block automatic commits below it, but allow one that
            # covers the records returned so far.
            progress.pending_offset_max = max(
                progress.pending_offset_max, min(sent.offset, returned_offset) - 1
            )
        if not stored:
            return
        progress.committed = sent.offset
        if (
            not sent.by_application
            or returned_offset is None
            or self._by_partition.get(topic_partition) is not progress
        ):
            return
        if (progress.finish_count, self.returned_offset(topic_partition)) != (
            sent.finish_count,
            returned_offset,
        ):
            return  # The application has read on meanwhile.
        progress.done_offset = min(sent.offset, returned_offset)
        progress.declared_position = returned_offset
        self._repositioned_partitions.pop(topic_partition, None)
        if topic_partition in self._partitions_in_process:
            self.records_finished.set()
