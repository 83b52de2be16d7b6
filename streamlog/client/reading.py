"""Reading what there is, and stopping: history from here to there, without a group.

    async for record in client.read("orders"):                       # everything there is now
    async for record in client.read("orders", start=timedelta(days=1)):
    async for record in client.read(pattern="orders-.*", end=datetime(2026, 1, 1, tzinfo=UTC)):

Where each partition begins and ends is asked once, when the reading begins. What is written
meanwhile is not read, so it ends, however fast others write.

Invariant: each record that was in the range when the reading began, and is still kept, is handed out
once; those of a partition in order.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, Literal

from streamlog.client.arguments import (
    OFFSET_MAX,
    check_range,
    check_text,
    partition_number,
    several,
    topic_name,
    whole_number,
)
from streamlog.client.consume.consumer import Consumer
from streamlog.client.consume.starting import as_milliseconds, check_time
from streamlog.client.operate.admin import Admin
from streamlog.client.records import ConsumerBatch, ConsumerRecord, TopicPartition
from streamlog.client.scan import OffsetRange, Scan
from streamlog.client.splits import Split, check_same_topic, divided
from streamlog.client.transport import Clock

if TYPE_CHECKING:
    import pyarrow as pa

    from streamlog.client.arrow.values import Values

INTERNAL: Final = "__"
"""Begins the names of the platform's own topics: a pattern leaves them out."""

Place = Literal["earliest", "latest", "now"] | int | datetime | timedelta
"""The log's start; its end when the reading begins, by either name; an offset; a time, or so long
ago, by the records' timestamps."""


@dataclass(frozen=True, slots=True)
class ReadingProgress:
    """How far a reading is."""

    records: int
    """Handed out."""
    offsets: int
    """Passed, of `offsets_total`: there are a few more than records."""
    offsets_total: int

    @property
    def share(self) -> float:
        """From 0 to 1."""
        return self.offsets / self.offsets_total if self.offsets_total else 1.0


@dataclass(frozen=True, slots=True)
class Range:
    """What to read. Raises TypeError, ValueError."""

    topics: tuple[str, ...]
    pattern: str = ""
    partitions: tuple[int, ...] | None = None
    start: Place = "earliest"
    end: Place = "now"

    def __post_init__(self) -> None:
        if not self.topics and not self.pattern:
            raise ValueError("neither topics nor a pattern are named")
        check_text(pattern=self.pattern)
        try:
            re.compile(self.pattern)
        except re.error as error:
            raise ValueError(
                f"pattern {self.pattern!r} is no regular expression: {error}"
            ) from None
        for name in ("start", "end"):
            place = getattr(self, name)
            if isinstance(place, datetime | timedelta):
                check_time(name, place)
            elif isinstance(place, int):
                check_range(name, place, 0, 2**63 - 1)
            elif place not in ("earliest", "latest", "now"):
                raise ValueError(
                    f"{name} is {place!r}; allowed are 'earliest', 'now', an offset, a datetime with"
                    " a time zone and a timedelta (so long ago)"
                )


def what_to_read(
    topics: str | Iterable[str],
    pattern: str,
    partitions: Iterable[int] | None,
    start: Place,
    end: Place,
) -> Range:
    """From the arguments of `Client.read`. Raises TypeError, ValueError."""
    names = [topics] if isinstance(topics, str | bytes) else several("topics", topics)
    numbers = None
    if partitions is not None:
        numbers = tuple(map(partition_number, several("partitions", partitions)))
    return Range(tuple(map(topic_name, names)), pattern, numbers, start, end)


class Reading:
    """One reading; iterate over it once. Get one with `client.read(…)`.

    What the methods for Apache Arrow take; they need the extra `arrow`:
        values: "bytes": the column `value`. Else a typed column for each field of the values:
            "json": of JSON objects, with the types that a first pass finds; a `pyarrow.Schema`:
            these fields of JSON objects; the class of a protobuf message: its fields.
        keep_invalid: A value that does not fit goes into the column `invalid_value`, and its fields
            are null; else it raises RecordUndecodable.
        threads: That decode, 1 to 256; None: one for each core, at most 8.
    """

    def __init__(
        self,
        wanted: Range | list[Split],
        make_consumer: Callable[[], Consumer],
        make_admin: Callable[[], Admin],
        clock: Clock,
        *,
        deserializes: bool = False,
    ) -> None:
        self._wanted = wanted
        self._make_consumer, self._make_admin = make_consumer, make_admin
        self._clock = clock
        self._deserializes = deserializes
        self._scan: Scan | None = None
        self._records = 0

    @property
    def progress(self) -> ReadingProgress:
        """Now; from any thread."""
        scan = self._scan
        if scan is None:
            return ReadingProgress(0, 0, 0)
        return ReadingProgress(self._records, scan.offsets_passed, scan.offsets_total)

    async def __aiter__(self) -> AsyncIterator[ConsumerRecord]:
        """Records one by one. Raises ClientError, ValueError for a partition that is not there."""
        async for batch in self.batches():
            for record in batch.records:
                yield record

    async def batches(self) -> AsyncGenerator[ConsumerBatch, None]:
        """Runs of records of one partition: the fastest way to Python objects."""
        async with self._make_consumer() as consumer:
            async for batch in self._begin(consumer, await self._ranges(consumer)).records():
                self._records += len(batch.records)
                yield batch

    async def to_arrow(
        self, values: Values = "bytes", *, keep_invalid: bool = False, threads: int | None = None
    ) -> pa.Table:
        """All records as one `pyarrow.Table`, a row each. Raises as `iter_arrow` does."""
        from streamlog.client.arrow.batches import table_of

        batches = self.iter_arrow(values, keep_invalid=keep_invalid, threads=threads)
        return table_of([batch async for batch in batches])

    async def iter_arrow(
        self, values: Values = "bytes", *, keep_invalid: bool = False, threads: int | None = None
    ) -> AsyncGenerator[pa.RecordBatch, None]:
        """The records as `pyarrow.RecordBatch`es of one schema, in bounded memory. Without records
        there is one empty batch.

        Raises ClientError, TypeError, ValueError; ModuleNotFoundError without pyarrow.
        """
        from streamlog.client.arrow.pipeline import infer_schema, record_batches
        from streamlog.client.arrow.values import Layout

        if self._deserializes:
            raise ValueError(
                "columns are made without deserializers; leave them out, and give values='json' or"
                " the class of a protobuf message"
            )
        infers = isinstance(values, str) and values == "json"
        layout = None if infers else Layout(values, keep_invalid)
        async with self._make_consumer() as consumer:
            ranges = await self._ranges(consumer)
            if layout is None:
                fields = await infer_schema(self._begin(consumer, ranges), keep_invalid, threads)
                layout = Layout(fields, keep_invalid)
                consumer.assign([])  # forgets what the first pass has paused
            scan = self._begin(consumer, ranges)
            async with aclosing(record_batches(scan, layout, threads)) as batches:
                async for batch in batches:
                    self._records += len(batch)
                    yield batch

    async def json_schema(
        self, *, keep_invalid: bool = False, threads: int | None = None
    ) -> pa.Schema:
        """The fields of all JSON values: `values` for readings that must have the same columns.
        Raises as `iter_arrow` does."""
        from streamlog.client.arrow.pipeline import infer_schema

        async with self._make_consumer() as consumer:
            scan = self._begin(consumer, await self._ranges(consumer))
            return await infer_schema(scan, keep_invalid, threads)

    async def splits(self, max_records: int | None = None) -> list[Split]:
        """The reading in parts for `Client.read_splits`: one for each partition, also an empty one,
        or as many that none has more than `max_records`. Raises ClientError, ValueError."""
        most = OFFSET_MAX if max_records is None else max_records
        most = whole_number("max_records", most, 1, OFFSET_MAX)
        async with self._make_consumer() as consumer:
            ranges = await self._ranges(consumer)
            ids = await self._ids(consumer, [each.pair.topic for each in ranges])
        whole = [Split(*pair, start, end, *ids[pair.topic]) for pair, start, end in ranges]
        return [part for split in whole for part in divided(split, most)]

    def _begin(self, consumer: Consumer, ranges: list[OffsetRange]) -> Scan:
        self._records = 0
        self._scan = Scan(consumer, ranges)
        return self._scan

    async def _ranges(self, consumer: Consumer) -> list[OffsetRange]:
        wanted = self._wanted
        if not isinstance(wanted, Range):
            ids = await self._ids(consumer, [split.topic for split in wanted])
            for split in wanted:
                check_same_topic(split, *ids[split.topic])
            return [
                OffsetRange(TopicPartition(split.topic, split.partition), split.start, split.end)
                for split in wanted
            ]
        pairs = await self._pairs(consumer, wanted)
        first = await consumer.beginning_offsets(pairs)
        last = await consumer.end_offsets(pairs)
        starts = await self._offsets(consumer, wanted.start, first, last)
        ends = await self._offsets(consumer, wanted.end, first, last)
        return [OffsetRange(pair, start, max(start, ends[pair])) for pair, start in starts.items()]

    async def _ids(self, consumer: Consumer, topics: list[str]) -> dict[str, tuple[int, str]]:
        """Of each topic and of its cluster."""
        metadata = consumer._metadata  # noqa: SLF001  # these are the ids that it fetches by
        ids = {name: (await metadata.topic(name)).topic_id for name in topics}
        return {name: (ids[name], metadata.connections.cluster_id) for name in ids}

    async def _pairs(self, consumer: Consumer, wanted: Range) -> list[TopicPartition]:
        topics = dict.fromkeys(wanted.topics)
        if wanted.pattern:
            matches = re.compile(wanted.pattern).fullmatch
            async with self._make_admin() as admin:
                names = [topic.name for topic in await admin.list_topics()]
            topics |= {n: None for n in names if matches(n) and not n.startswith(INTERNAL)}
        pairs: list[TopicPartition] = []
        for topic in topics:
            there = await consumer.partitions_for(topic)
            for number in there if wanted.partitions is None else wanted.partitions:
                if number >= len(there):
                    raise ValueError(f"{topic} has partitions 0 to {len(there) - 1}, not {number}")
                pairs.append(TopicPartition(topic, number))
        return pairs

    async def _offsets(
        self,
        consumer: Consumer,
        place: Place,
        first: dict[TopicPartition, int],
        last: dict[TopicPartition, int],
    ) -> dict[TopicPartition, int]:
        """The place in each partition, within what is there now."""
        if place == "earliest":
            return first
        if place in ("latest", "now"):
            return last
        if isinstance(place, int):
            return {pair: min(max(place, first[pair]), last[pair]) for pair in first}
        assert isinstance(place, datetime | timedelta)
        now_ms = self._clock.wall_ms()
        time = as_milliseconds(place, now_ms) if isinstance(place, timedelta) else place
        found = await consumer.offsets_for_times(dict.fromkeys(first, time))
        return {pair: min(at.offset, last[pair]) for pair, at in found.items()}
