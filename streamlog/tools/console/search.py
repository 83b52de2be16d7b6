"""Searches several partitions for one page of records that match a filter.

A search runs backwards from the newest records, or forwards from a position. It reads the
partitions in growing windows until the page is full or the time is up, and merges the matches by
timestamp. Offsets that were not read or not shown remain for the next page.

Invariant: across all its pages, a search shows each matching record once. It shows the records of
a partition in order, whatever their timestamps are.
"""

from __future__ import annotations

import asyncio
import heapq
import time
from collections import deque
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from itertools import compress, islice
from typing import Final, NamedTuple

from streamlog.client import Client, Consumer, ConsumerRecord, TopicPartition
from streamlog.client.scan import OffsetRange, OffsetRangeScan
from streamlog.tools.console.decoding import RecordDecoder

PAGE_RECORDS: Final = 50
SEARCH_TIME_LIMIT_S: Final = 2.0
"""The time after which a search for records reads no further offsets, and returns what it has found."""
WINDOW_OFFSETS_MAX: Final = 200_000
"""The most offsets that one step of a search for records reads from all partitions together.

Each partition still gets at least one page of records, however many partitions there are.
"""
WINDOW_GROWTH_FACTOR: Final = 4

RemainingOffsets = dict[TopicPartition, range]
"""The offsets that are still to be searched."""


@dataclass(frozen=True, slots=True)
class SearchFilter:
    """The substrings that a record's key, value and header must contain.

    `header` is NAME or NAME=SUBSTRING. An empty field matches every record.
    """

    key: bytes = b""
    value: bytes = b""
    header: str = ""

    def matches(self, decoder: RecordDecoder, record: ConsumerRecord) -> bool:
        """Return whether a record passes the filter, which is case-sensitive.

        The key and the value may match either in their raw bytes or in their decoded JSON.
        """
        return (
            self._has_header(record)
            and decoder.contains(record.key, self.key)
            and decoder.contains(record.value, self.value)
        )

    def _has_header(self, record: ConsumerRecord) -> bool:
        if not self.header:
            return True
        name, _, substring = self.header.partition("=")
        return any(
            header_name == name and substring.encode() in (header_value or b"")
            for header_name, header_value in record.headers
        )


class RecordPreview(NamedTuple):
    """The preview of a record in a list. Its size is bounded, however large the record is."""

    partition: int
    offset: int
    timestamp_ms: int
    key: str | None
    value: str | None


@dataclass(frozen=True, slots=True)
class SearchPage:
    """One page of search results."""

    rows: list[RecordPreview]
    searched: int
    """The number of offsets that this page has covered."""
    remaining: RemainingOffsets


def count_offsets(remaining_offsets: RemainingOffsets) -> int:
    """Return the total number of offsets in the ranges."""
    return sum(map(len, remaining_offsets.values()))


def low_prefetch_consumer(client: Client) -> Consumer:
    """Return a consumer that prefetches little, because a page needs only a few records."""
    return client.consumer(below_start="earliest", prefetch_bytes=1 << 20, response_bytes=1 << 17)


async def record_at(
    client: Client, partition: TopicPartition, offsets: range
) -> ConsumerRecord | None:
    """Return the first record within the offsets, or None. Raises ClientError."""
    async with low_prefetch_consumer(client) as consumer:
        scan = OffsetRangeScan(consumer, [OffsetRange(partition, offsets.start, offsets.stop)])
        async with aclosing(scan.records()) as batches:
            async for batch in batches:
                return batch.records[0]
    return None


async def search(
    client: Client,
    decoder: RecordDecoder,
    remaining_offsets: RemainingOffsets,
    search_filter: SearchFilter,
    *,
    newest: bool,
) -> SearchPage:
    """Search the `remaining_offsets` for the next page of matching records. Raises ClientError.

    With `newest`, the search runs backwards from the newest records.
    """
    direction = -1 if newest else 1
    unread_offsets = {
        partition: offsets[::direction] for partition, offsets in remaining_offsets.items()
    }
    matches_by_partition: dict[TopicPartition, list[RecordPreview]] = {
        partition: [] for partition in unread_offsets
    }
    window_offset_count = PAGE_RECORDS + 1
    deadline_s = time.monotonic() + SEARCH_TIME_LIMIT_S
    async with low_prefetch_consumer(client) as consumer:
        while windows := {
            partition: offsets[:window_offset_count][::direction]
            for partition, offsets in unread_offsets.items()
            if offsets
        }:
            started_at_s = time.monotonic()
            rows_by_partition = await _search_windows(
                consumer, decoder, windows, search_filter, newest=newest
            )
            for partition, rows in rows_by_partition.items():
                matches_by_partition[partition] += rows
                has_filled_page = len(rows) == PAGE_RECORDS
                searched_count = (
                    unread_offsets[partition].index(rows[-1].offset) + 1
                    if has_filled_page
                    else window_offset_count
                )
                unread_offsets[partition] = unread_offsets[partition][searched_count:]
            if (
                sum(map(len, matches_by_partition.values())) >= PAGE_RECORDS
                or time.monotonic() > deadline_s
            ):
                break
            if (
                time.monotonic() - started_at_s < SEARCH_TIME_LIMIT_S / WINDOW_GROWTH_FACTOR
            ):  # Decoding makes windows slow.
                window_offset_count = max(
                    window_offset_count,
                    min(
                        window_offset_count * WINDOW_GROWTH_FACTOR,
                        WINDOW_OFFSETS_MAX // len(windows),
                    ),
                )
    merged_rows = heapq.merge(
        *matches_by_partition.values(), key=lambda row: row.timestamp_ms, reverse=newest
    )
    rows = list(islice(merged_rows, PAGE_RECORDS))
    shown_rows = set(rows)
    for partition, partition_hits in matches_by_partition.items():
        if (
            first_unshown_row := next(
                (row for row in partition_hits if row not in shown_rows), None
            )
        ) is not None:
            unread_offsets[partition] = range(
                first_unshown_row.offset, unread_offsets[partition].stop, direction
            )
    next_page_offsets = {
        partition: offsets[::direction] for partition, offsets in unread_offsets.items() if offsets
    }
    return SearchPage(
        rows, count_offsets(remaining_offsets) - count_offsets(next_page_offsets), next_page_offsets
    )


async def _search_windows(
    consumer: Consumer,
    decoder: RecordDecoder,
    windows: RemainingOffsets,
    search_filter: SearchFilter,
    *,
    newest: bool,
) -> dict[TopicPartition, list[RecordPreview]]:
    """Scan one offset range per partition, and return up to a page of matching records from each.

    With `newest`, return the last matches of each range, newest first.
    """
    rows_by_partition = {
        topic_partition: deque[RecordPreview](maxlen=PAGE_RECORDS) for topic_partition in windows
    }
    consumer.assign([])  # This clears the partitions that the last scan paused.
    scan = OffsetRangeScan(
        consumer,
        [
            OffsetRange(topic_partition, window.start, window.stop)
            for topic_partition, window in windows.items()
        ],
    )
    async for topic, partition, records in scan.records():
        rows = rows_by_partition[TopicPartition(topic, partition)]
        match_flags = await decoder.each(records, partial(search_filter.matches, decoder))
        matching_records = list(compress(records, match_flags))
        page_records = (
            matching_records[-PAGE_RECORDS:]
            if newest
            else matching_records[: PAGE_RECORDS - len(rows)]
        )
        for record, preview in zip(page_records, await decoder.previews(page_records), strict=True):
            rows.append(RecordPreview(partition, record.offset, record.timestamp_ms, *preview))
        await asyncio.sleep(0)  # Let other visitors' requests run.
    return {
        topic_partition: list(reversed(rows) if newest else rows)
        for topic_partition, rows in rows_by_partition.items()
    }
