"""Copies the records that a consumer returns to an output, and reads ranges of partitions."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol

from streamlog.client import Admin, ClientError, Consumer, ConsumerRecord, TopicPartition
from streamlog.client.consume.last_records import BoundedReading
from streamlog.client.operate.places import fetch_partition_bounds, resolve_position_to_offsets
from streamlog.model.position_specs import (
    PartitionSelection,
    PositionRange,
    PositionSpec,
    check_offset_in_range,
    clamp_offset,
)
from streamlog.tools.records.selection import selected_partitions

POLL_MS: Final = 500
RECORDS_AT_ONCE: Final = 5_000
PARTITION_CHECK_INTERVAL_S: Final = 3.0
"""How often an unbounded read checks for new partitions."""


class RecordSink(Protocol):
    """The output to which `consume` writes records. Its methods raise OSError if it fails."""

    async def prepare(self, records: Sequence[ConsumerRecord]) -> None:
        """Fetch whatever is needed to format these records, such as their schemas."""

    def write(self, records: Iterable[ConsumerRecord]) -> None:
        """Write or buffer some records of one partition."""

    def flush(self) -> None:
        """Write out any buffered records before returning."""

    def is_closed(self) -> bool:
        """Return whether nobody reads the output any more."""


class ConsumeRun(ABC):
    """One run of `streamlog consume`, which copies a consumer's records to an output.

    Subclasses decide when the run ends.
    """

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._are_polled_records_written = True
        """Whether every record that the consumer returned has been written."""

    @abstractmethod
    async def _is_at_end(self) -> bool:
        """Return whether the run has read all that it should, and can stop. Raises ClientError."""

    def _records_to_write(
        self, _partition: TopicPartition, records: list[ConsumerRecord]
    ) -> list[ConsumerRecord]:
        """Filter a partition's polled records before they are output. By default, all are kept."""
        return records

    async def copy_to(self, sink: RecordSink, count: int | None) -> int:
        """Write the consumer's records to `sink`, and return how many were written.

        It stops at the end of the run, or after `count` records unless that is None. Raises
        BrokenPipeError if the output is closed, or ClientError.
        """
        written_count = 0
        while (count is None or written_count < count) and not await self._is_at_end():
            max_records = (
                RECORDS_AT_ONCE if count is None else min(count - written_count, RECORDS_AT_ONCE)
            )
            records_by_partition = await self._consumer.getmany(
                max_records=max_records, timeout_ms=POLL_MS
            )
            if not records_by_partition and sink.is_closed():
                raise BrokenPipeError
            self._are_polled_records_written = False
            for partition, polled_records in records_by_partition.items():
                records = self._records_to_write(partition, polled_records)
                await sink.prepare(records)
                sink.write(records)
                written_count += len(records)
            sink.flush()
            self._are_polled_records_written = True
        return written_count


class RangeConsumeRun(ConsumeRun):
    """Reads partitions from a start position to an optional end position.

    Invariant: no record at or after the end is written, and reading stops when every partition has
    reached its end.
    """

    def __init__(
        self, consumer: Consumer, admin: Admin, choices: Sequence[PartitionSelection]
    ) -> None:
        """Prepare to read the partitions that `choices` selects.

        If a whole topic is read without an end position, partitions that are added later are read too.
        """
        super().__init__(consumer)
        self._admin = admin
        self._partition_selections = choices
        self._bounded_read: BoundedReading | None = None
        """The state of a read that has an end, or None for an unbounded read."""
        self._partitions_checked_at_s = asyncio.get_running_loop().time()
        """When the last check for new partitions happened."""

    async def assign_range(
        self, position_range: PositionRange, new_consumer: Callable[[], Consumer]
    ) -> None:
        """Assign the partitions, and seek to the start of `position_range`.

        If a position counts records back from the end, a second consumer from `new_consumer` finds it.
        Raises CommandFailed if a partition or offset does not exist, or ClientError.
        """
        bounds_by_partition = await fetch_partition_bounds(
            self._admin, await selected_partitions(self._admin, self._partition_selections)
        )
        check_offset_in_range(position_range.start, bounds_by_partition)

        async def offsets(place: PositionSpec) -> dict[TopicPartition, int]:
            offsets_by_partition = await resolve_position_to_offsets(
                self._admin, new_consumer, place, bounds_by_partition
            )
            return {
                TopicPartition(*partition): clamp_offset(offset, bounds_by_partition[partition])
                for partition, offset in offsets_by_partition.items()
            }

        start_offsets = await offsets(position_range.start)
        if position_range.until is not None:
            self._bounded_read = BoundedReading(self._consumer, await offsets(position_range.until))
        self._consumer.assign(list(start_offsets))
        for partition, offset in start_offsets.items():
            await self._consumer.seek(partition, offset)

    def _records_to_write(
        self, partition: TopicPartition, records: list[ConsumerRecord]
    ) -> list[ConsumerRecord]:
        return (
            records
            if self._bounded_read is None
            else self._bounded_read.records_before_end(partition, records)
        )

    async def _is_at_end(self) -> bool:
        if self._bounded_read is not None:
            return await self._bounded_read.check_finished()
        now_s = asyncio.get_running_loop().time()
        if now_s - self._partitions_checked_at_s > PARTITION_CHECK_INTERVAL_S:
            await self._assign_new_partitions()
            self._partitions_checked_at_s = now_s
        return False

    async def _assign_new_partitions(self) -> None:
        """Read partitions that were added, from their beginning. Raises ClientError."""
        try:
            # The consumer itself could take up to a minute to notice them.
            partitions = await selected_partitions(self._admin, self._partition_selections)
        except ClientError as error:
            if not error.retriable:
                raise
            return  # The next check tries again.
        if len(partitions) > len(self._consumer.assignment):
            self._consumer.assign(partitions, start="earliest")
