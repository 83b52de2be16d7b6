"""Finds the offset at which the last N records of a partition begin.

Offsets may have gaps, where control batches and removed records are. Counting offsets back from the end
would give too few records, so this module counts the records themselves.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from streamlog.client.consume.consumer import Consumer, prepare_bounded_read
from streamlog.client.records import ConsumerRecord, TopicPartition

POLL_MS: Final = 500
RECORDS_PER_POLL: Final = 5_000
FIRST_LOOKBACK_OFFSET_COUNT: Final = 1_000
"""How many offsets further back the search goes when its first range had too few records.

The number doubles with each further attempt.
"""

Bounds = Mapping[TopicPartition, tuple[int, int]]
"""The start offset and the exclusive end offset of each partition."""


class BoundedReading:
    """Stops a consumer at a given end offset in each partition.

    Invariant: no record at or after its partition's end offset is returned, and a partition that has
    reached its end offset is not read further.
    """

    def __init__(self, consumer: Consumer, ends: Mapping[TopicPartition, int]) -> None:
        self._consumer = consumer
        self._transaction_watch = prepare_bounded_read(consumer)
        self._end_offsets = ends
        self._unreached_end_offsets = dict(ends)
        """The ends of the partitions that have not reached them yet."""

    async def check_finished(self) -> bool:
        """Pause the partitions that have reached their end, and return whether all have."""
        for topic_partition, end_offset in list(self._unreached_end_offsets.items()):
            if await self._consumer.position(topic_partition) >= end_offset:
                self._consumer.pause(topic_partition)
                del self._unreached_end_offsets[topic_partition]
        await self._transaction_watch.warn_if_blocked(self._unreached_end_offsets)
        return not self._unreached_end_offsets

    def records_before_end(
        self, topic_partition: TopicPartition, records: list[ConsumerRecord]
    ) -> list[ConsumerRecord]:
        """Return the records that are before their partition's end."""
        end_offset = self._end_offsets[topic_partition]
        return [record for record in records if record.offset < end_offset]


async def find_last_records_start(
    consumer: Consumer, bounds: Bounds, count: int
) -> dict[TopicPartition, int]:
    """Return the offset at which the last `count` records of each partition begin.

    `bounds` gives the start and end offsets to search between. For a partition with fewer records, the
    result is its start offset. This changes the consumer's assignment and positions. Raises
    ClientError.
    """
    start_offsets = {
        topic_partition: end_offset for topic_partition, (_, end_offset) in bounds.items()
    }
    missing_counts = dict.fromkeys(bounds, count)
    lookback_offset_count = 0
    while ranges_to_scan := {
        topic_partition: (
            max(
                bounds[topic_partition][0],
                start_offsets[topic_partition] - max(missing_count, lookback_offset_count),
            ),
            start_offsets[topic_partition],
        )
        for topic_partition, missing_count in missing_counts.items()
        if missing_count and start_offsets[topic_partition] > bounds[topic_partition][0]
    }:
        for topic_partition, (record_count, offsets) in (
            await _count_records(consumer, ranges_to_scan, missing_counts)
        ).items():
            start_offsets[topic_partition] = (
                offsets[0]
                if record_count > missing_counts[topic_partition]
                else ranges_to_scan[topic_partition][0]
            )
            missing_counts[topic_partition] = max(0, missing_counts[topic_partition] - record_count)
        lookback_offset_count = lookback_offset_count * 2 or FIRST_LOOKBACK_OFFSET_COUNT
    return start_offsets


async def _count_records(
    consumer: Consumer, ranges: Bounds, wanted_counts: Mapping[TopicPartition, int]
) -> dict[TopicPartition, tuple[int, deque[int]]]:
    """Read an offset range of each partition, and return how many records the range has.

    Each count comes with the offsets of the range's last `wanted_counts[partition]` records. Those offsets are
    left out if the range is too short to hold more records than that.
    """
    counts_and_offsets = {
        topic_partition: (
            0,
            deque[int](
                maxlen=wanted_counts[topic_partition]
                if end_offset - start_offset > wanted_counts[topic_partition]
                else 0
            ),
        )
        for topic_partition, (start_offset, end_offset) in ranges.items()
    }
    consumer.assign(ranges)
    for topic_partition, (start_offset, _) in ranges.items():
        await consumer.seek(topic_partition, start_offset)
    bounded_reading = BoundedReading(
        consumer,
        {topic_partition: end_offset for topic_partition, (_, end_offset) in ranges.items()},
    )
    while not await bounded_reading.check_finished():
        records_by_partition = await consumer.getmany(
            max_records=RECORDS_PER_POLL, timeout_ms=POLL_MS
        )
        for topic_partition, records in records_by_partition.items():
            record_count, last_offsets = counts_and_offsets[topic_partition]
            offsets = [
                record.offset
                for record in bounded_reading.records_before_end(topic_partition, records)
            ]
            last_offsets.extend(offsets)
            counts_and_offsets[topic_partition] = (record_count + len(offsets), last_offsets)
    consumer.resume(*ranges)
    return counts_and_offsets
