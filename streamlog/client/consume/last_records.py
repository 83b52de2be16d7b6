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
STEP_OFFSETS: Final = 1_000
"""How many offsets the search first goes further back, if gaps have left it short of records."""

Bounds = Mapping[TopicPartition, tuple[int, int]]
"""The start and the exclusive end of each partition."""


class BoundedReading:
    """Limits a consumer's reading to an end offset per partition.

    Invariant: no record at or after its partition's end passes, and a partition that has reached
    its end is not read further.
    """

    def __init__(self, consumer: Consumer, ends: Mapping[TopicPartition, int]) -> None:
        self._consumer = consumer
        self._transaction_watch = prepare_bounded_read(consumer)
        self._end_offsets = ends
        self._unreached_end_offsets = dict(ends)
        """The ends of the partitions that have not reached them yet."""

    async def check_finished(self) -> bool:
        """Pause the partitions that have reached their end, and return whether all have."""
        for pair, end in list(self._unreached_end_offsets.items()):
            if await self._consumer.position(pair) >= end:
                self._consumer.pause(pair)
                del self._unreached_end_offsets[pair]
        await self._transaction_watch.warn_if_blocked(self._unreached_end_offsets)
        return not self._unreached_end_offsets

    def records_before_end(
        self, pair: TopicPartition, records: list[ConsumerRecord]
    ) -> list[ConsumerRecord]:
        """Return the records that are before their partition's end."""
        end = self._end_offsets[pair]
        return [record for record in records if record.offset < end]


async def find_last_records_start(
    consumer: Consumer, bounds: Bounds, count: int
) -> dict[TopicPartition, int]:
    """Return the offset of each partition's last `count` records, or its start if it has fewer.

    This changes the consumer's assignment and positions. Raises ClientError.
    """
    places = {pair: end for pair, (_, end) in bounds.items()}
    missing = dict.fromkeys(bounds, count)
    step = 0
    while ranges := {
        pair: (max(bounds[pair][0], places[pair] - max(number, step)), places[pair])
        for pair, number in missing.items()
        if number and places[pair] > bounds[pair][0]
    }:
        for pair, (found, offsets) in (await _count_records(consumer, ranges, missing)).items():
            places[pair] = offsets[0] if found > missing[pair] else ranges[pair][0]
            missing[pair] = max(0, missing[pair] - found)
        step = step * 2 or STEP_OFFSETS
    return places


async def _count_records(
    consumer: Consumer, ranges: Bounds, wanted: Mapping[TopicPartition, int]
) -> dict[TopicPartition, tuple[int, deque[int]]]:
    """Read an offset range of each partition, and return how many records the range has.

    Each count comes with the offsets of the range's last `wanted[partition]` records. Those offsets are
    left out if the range is too short to hold more records than that.
    """
    found = {
        pair: (0, deque[int](maxlen=wanted[pair] if high - low > wanted[pair] else 0))
        for pair, (low, high) in ranges.items()
    }
    consumer.assign(ranges)
    for pair, (low, _) in ranges.items():
        await consumer.seek(pair, low)
    reading = BoundedReading(consumer, {pair: high for pair, (_, high) in ranges.items()})
    while not await reading.check_finished():
        polled = await consumer.getmany(max_records=RECORDS_PER_POLL, timeout_ms=POLL_MS)
        for pair, records in polled.items():
            number, last = found[pair]
            offsets = [record.offset for record in reading.records_before_end(pair, records)]
            last.extend(offsets)
            found[pair] = (number + len(offsets), last)
    consumer.resume(*ranges)
    return found
