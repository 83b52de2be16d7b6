"""Reads ranges of offsets once with a consumer, as records or as stored batches.

Invariant: a partition's ranges are read one after another, and the partition is not fetched beyond
the end of its last range.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Sequence
from typing import Final, NamedTuple

from streamlog.client.consume.consumer import Consumer, StoredBatch, prepare_bounded_read
from streamlog.client.consume.decoding import checked_payload
from streamlog.client.consume.record_source import CORRUPT_RETRIES_MAX
from streamlog.client.errors import DataCorrupt
from streamlog.client.records import ConsumerBatch, TopicPartition
from streamlog.model.batch import CONTROL
from streamlog.v1.batch_pb2 import RecordBatch

POLL_MS: Final = 500


class OffsetRange(NamedTuple):
    """A range of offsets in one partition. The end is exclusive."""

    topic_partition: TopicPartition
    start: int
    end: int


class BatchSlice(NamedTuple):
    """An undecoded record batch, with the range of offsets that a reader wants from it."""

    topic: str
    batch: RecordBatch
    start: int
    end: int


class OffsetRangeScan:
    """Reads fixed offset ranges of partitions once, with a consumer.

    Iterate over either `records` for decoded records, or `batch_slices` for undecoded batches.
    """

    def __init__(self, consumer: Consumer, ranges: Sequence[OffsetRange]) -> None:
        self._consumer = consumer
        self._transaction_watch = prepare_bounded_read(consumer)
        self._remaining_ranges: dict[TopicPartition, deque[tuple[int, int]]] = {}
        for topic_partition, start, end in ranges:
            if start < end:
                self._remaining_ranges.setdefault(topic_partition, deque()).append((start, end))
        self._checksum_retries: dict[TopicPartition, int] = {}
        self.offsets_total = sum(end - start for _, start, end in ranges)
        self.offsets_passed = 0

    async def records(self) -> AsyncGenerator[ConsumerBatch, None]:
        """Yield the records of the offset ranges in batches. Raises ClientError.

        While the cluster is down, this keeps waiting, as a consumer does.
        """
        await self._assign_and_seek()
        while self._remaining_ranges:
            records_by_partition = await self._consumer.getmany(timeout_ms=POLL_MS)
            for topic_partition, records in records_by_partition.items():
                _, end = self._remaining_ranges[topic_partition][0]
                if records[-1].offset >= end:
                    records = [record for record in records if record.offset < end]
                if records:
                    yield ConsumerBatch(topic_partition.topic, topic_partition.partition, records)
                await self._advance_range(
                    topic_partition, await self._consumer.position(topic_partition)
                )
            if not records_by_partition:
                await self._advance_all_ranges()

    async def batch_slices(self) -> AsyncGenerator[BatchSlice, None]:
        """Yield the undecoded batches that cover the offset ranges.

        Raises ClientError, also if leaders do not answer within the policy's total timeout.
        """
        await self._assign_and_seek()
        batches = self._consumer.stored_batches()
        while self._remaining_ranges:
            try:
                async with asyncio.timeout(POLL_MS / 1_000):
                    stored_batch = await anext(batches)
            except TimeoutError:
                await self._advance_all_ranges()
                # A fetch retries forever, but this call raises if the leaders are unreachable.
                await self._consumer.end_offsets(self._remaining_ranges)
                batches = self._consumer.stored_batches()
                continue
            topic_partition = TopicPartition(stored_batch.topic, stored_batch.partition)
            start, end = self._remaining_ranges[topic_partition][0]
            if not stored_batch.batch.format_and_flags & CONTROL:
                if not self._has_valid_checksum(topic_partition, stored_batch):
                    await self._consumer.seek(topic_partition, stored_batch.from_offset)
                    continue
                yield BatchSlice(stored_batch.topic, stored_batch.batch, start, end)
            await self._advance_range(topic_partition, stored_batch.end_offset)

    def _has_valid_checksum(
        self, topic_partition: TopicPartition, stored_batch: StoredBatch
    ) -> bool:
        """Return whether a batch's checksum is correct. If not, the caller fetches the batch again.

        The check must come before later batches are read. Raises DataCorrupt after repeated failures,
        or if a retry cannot help.
        """
        retry_count = self._checksum_retries.pop(topic_partition, 0)
        try:
            checked_payload(stored_batch.batch, stored_batch.topic)
        except DataCorrupt as error:
            if not error.retriable or retry_count == CORRUPT_RETRIES_MAX:
                raise
            self._checksum_retries[topic_partition] = retry_count + 1
            return False
        return True

    async def _assign_and_seek(self) -> None:
        self._consumer.assign(list(self._remaining_ranges), start="earliest")
        for topic_partition, ranges in self._remaining_ranges.items():
            await self._consumer.seek(topic_partition, ranges[0][0])

    async def _advance_all_ranges(self) -> None:
        """Shorten every partition's remaining range to the consumer's position, after an empty poll.

        A position can move without any records, past an offset gap or records that retention deleted.
        """
        for topic_partition in list(self._remaining_ranges):
            await self._advance_range(
                topic_partition, await self._consumer.position(topic_partition)
            )
        await self._transaction_watch.warn_if_blocked(self._remaining_ranges)

    async def _advance_range(self, topic_partition: TopicPartition, position: int) -> None:
        ranges = self._remaining_ranges[topic_partition]
        start, end = ranges.popleft()
        self.offsets_passed += min(position, end) - start
        if position < end:
            ranges.appendleft((position, end))
        elif ranges:
            await self._consumer.seek(topic_partition, ranges[0][0])
        else:
            del self._remaining_ranges[topic_partition]
            self._consumer.pause(topic_partition)
