"""Where the last N records of a partition begin.

Offsets have holes: control batches take some, and so does what was cleaned away. Whoever counts
offsets back from the end gets fewer records than were asked for; here the records are counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from streamlog.client.consume.consumer import Consumer
from streamlog.client.records import ConsumerRecord, TopicPartition

POLL_MS: Final = 500
RECORDS_AT_ONCE: Final = 5_000
STEP_OFFSETS: Final = 1_000
"""How far to look further back at first, for the few records that holes stood for."""

Bounds = Mapping[TopicPartition, tuple[int, int]]
"""Start and end, exclusive, of each partition."""


class BoundedReading:
    """Partitions that a consumer reads from somewhere to an end each.

    Invariant: no record at or behind its partition's end is let through, and a partition that has
    reached it is read no further.
    """

    def __init__(self, consumer: Consumer, ends: Mapping[TopicPartition, int]) -> None:
        self._consumer = consumer
        self._ends = ends
        self._open = dict(ends)
        """Of the partitions that have not reached theirs."""

    async def is_read(self) -> bool:
        """Whether every partition has reached its end."""
        for pair, end in list(self._open.items()):
            if await self._consumer.position(pair) >= end:
                self._consumer.pause(pair)
                del self._open[pair]
        return not self._open

    def within(self, pair: TopicPartition, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        """Those before the end."""
        end = self._ends[pair]
        return [record for record in records if record.offset < end]


async def last_records(consumer: Consumer, bounds: Bounds, count: int) -> dict[TopicPartition, int]:
    """The offset at which the last `count` records of each partition begin; its start when it
    holds fewer.

    The consumer is assigned the partitions, and is to be placed anew. Raises ClientError.
    """
    places = {pair: end for pair, (_, end) in bounds.items()}
    missing = dict.fromkeys(bounds, count)
    step = 0
    while stretches := {
        pair: (max(bounds[pair][0], places[pair] - max(number, step)), places[pair])
        for pair, number in missing.items()
        if number and places[pair] > bounds[pair][0]
    }:
        for pair, (found, offsets) in (await _read(consumer, stretches, missing)).items():
            places[pair] = offsets[0] if found > missing[pair] else stretches[pair][0]
            missing[pair] = max(0, missing[pair] - found)
        step = step * 2 or STEP_OFFSETS
    return places


async def _read(
    consumer: Consumer, stretches: Bounds, wanted: Mapping[TopicPartition, int]
) -> dict[TopicPartition, tuple[int, deque[int]]]:
    """How many records each stretch holds; where they may be more than are wanted, also the
    offsets of the last ones, so many."""
    found = {
        pair: (0, deque[int](maxlen=wanted[pair] if high - low > wanted[pair] else 0))
        for pair, (low, high) in stretches.items()
    }
    consumer.assign(stretches)
    for pair, (low, _) in stretches.items():
        await consumer.seek(pair, low)
    reading = BoundedReading(consumer, {pair: high for pair, (_, high) in stretches.items()})
    while not await reading.is_read():
        polled = await consumer.getmany(max_records=RECORDS_AT_ONCE, timeout_ms=POLL_MS)
        for pair, records in polled.items():
            number, last = found[pair]
            offsets = [record.offset for record in reading.within(pair, records)]
            last.extend(offsets)
            found[pair] = (number + len(offsets), last)
    consumer.resume(*stretches)
    return found
