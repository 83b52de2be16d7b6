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
"""A search starts no further window after this time."""
WINDOW_OFFSETS_MAX: Final = 200_000
"""The most offsets in the windows of all partitions together.

Each partition still gets at least one page, however many partitions there are.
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
        name, _, part = self.header.partition("=")
        return any(n == name and part.encode() in (v or b"") for n, v in record.headers)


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


def count_offsets(remaining: RemainingOffsets) -> int:
    """Return the total number of offsets in the ranges."""
    return sum(map(len, remaining.values()))


def low_prefetch_consumer(client: Client) -> Consumer:
    """Return a consumer that prefetches little, because a page needs only a few records."""
    return client.consumer(below_start="earliest", prefetch_bytes=1 << 20, response_bytes=1 << 17)


async def record_at(client: Client, pair: TopicPartition, offsets: range) -> ConsumerRecord | None:
    """Return the first record within the offsets, or None. Raises ClientError."""
    async with low_prefetch_consumer(client) as consumer:
        scan = OffsetRangeScan(consumer, [OffsetRange(pair, offsets.start, offsets.stop)])
        async with aclosing(scan.records()) as batches:
            async for batch in batches:
                return batch.records[0]
    return None


async def search(
    client: Client,
    decoder: RecordDecoder,
    remaining: RemainingOffsets,
    wanted: SearchFilter,
    *,
    newest: bool,
) -> SearchPage:
    """Search the `remaining` offsets for the next page of matching records. Raises ClientError.

    With `newest`, the search runs backwards from the newest records.
    """
    step = -1 if newest else 1
    unread = {pair: offsets[::step] for pair, offsets in remaining.items()}
    hits: dict[TopicPartition, list[RecordPreview]] = {pair: [] for pair in unread}
    size = PAGE_RECORDS + 1
    deadline_s = time.monotonic() + SEARCH_TIME_LIMIT_S
    async with low_prefetch_consumer(client) as consumer:
        while windows := {pair: each[:size][::step] for pair, each in unread.items() if each}:
            begun_s = time.monotonic()
            read = await _search_windows(consumer, decoder, windows, wanted, newest=newest)
            for pair, rows in read.items():
                hits[pair] += rows
                is_cut = len(rows) == PAGE_RECORDS
                passed = unread[pair].index(rows[-1].offset) + 1 if is_cut else size
                unread[pair] = unread[pair][passed:]
            if sum(map(len, hits.values())) >= PAGE_RECORDS or time.monotonic() > deadline_s:
                break
            if (
                time.monotonic() - begun_s < SEARCH_TIME_LIMIT_S / WINDOW_GROWTH_FACTOR
            ):  # Decoding makes windows slow.
                size = max(
                    size, min(size * WINDOW_GROWTH_FACTOR, WINDOW_OFFSETS_MAX // len(windows))
                )
    merged = heapq.merge(*hits.values(), key=lambda row: row.timestamp_ms, reverse=newest)
    rows = list(islice(merged, PAGE_RECORDS))
    shown = set(rows)
    for pair, found in hits.items():
        if (left := next((row for row in found if row not in shown), None)) is not None:
            unread[pair] = range(left.offset, unread[pair].stop, step)
    rest = {pair: offsets[::step] for pair, offsets in unread.items() if offsets}
    return SearchPage(rows, count_offsets(remaining) - count_offsets(rest), rest)


async def _search_windows(
    consumer: Consumer,
    decoder: RecordDecoder,
    windows: RemainingOffsets,
    wanted: SearchFilter,
    *,
    newest: bool,
) -> dict[TopicPartition, list[RecordPreview]]:
    """Scan one offset range per partition, and return up to a page of matching records from each.

    With `newest`, return the last matches of each range, newest first.
    """
    found = {pair: deque[RecordPreview](maxlen=PAGE_RECORDS) for pair in windows}
    consumer.assign([])  # This clears the partitions that the last scan paused.
    scan = OffsetRangeScan(
        consumer, [OffsetRange(p, each.start, each.stop) for p, each in windows.items()]
    )
    async for topic, partition, records in scan.records():
        rows = found[TopicPartition(topic, partition)]
        match_flags = await decoder.each(records, partial(wanted.matches, decoder))
        passed = list(compress(records, match_flags))
        kept = passed[-PAGE_RECORDS:] if newest else passed[: PAGE_RECORDS - len(rows)]
        for record, shown in zip(kept, await decoder.previews(kept), strict=True):
            rows.append(RecordPreview(partition, record.offset, record.timestamp_ms, *shown))
        await asyncio.sleep(0)  # Let other visitors' requests run.
    return {pair: list(reversed(rows) if newest else rows) for pair, rows in found.items()}
