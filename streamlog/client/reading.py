"""`Reading`, which reads a bounded range of existing records without a consumer group.

The start and end of each partition are looked up once, when the reading begins. Later records are
not read, so the reading ends however fast others write.

Invariant: each record that was in the range at the start, and has not been deleted since, is
returned once. The records of a partition are returned in order.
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
    checked_int,
    checked_list,
    checked_partition_number,
    topic_name,
)
from streamlog.client.consume.consumer import Consumer
from streamlog.client.consume.starting import check_start_time, start_time_to_unix_ms
from streamlog.client.operate.admin import Admin
from streamlog.client.records import ConsumerBatch, ConsumerRecord, TopicPartition
from streamlog.client.scan import OffsetRange, OffsetRangeScan
from streamlog.client.splits import Split, check_same_topic, divide_split
from streamlog.client.transport import ClientClock

if TYPE_CHECKING:
    import pyarrow as pa

    from streamlog.client.arrow.values import Values

INTERNAL_TOPIC_PREFIX: Final = "__"
"""The prefix of internal topics' names. Patterns never match these topics."""

ReadBound = Literal["earliest", "latest", "now"] | int | datetime | timedelta
"""Where `Client.read` starts or stops in each partition.

It is "earliest" for the start of the log, "latest" or "now" for its current end, an offset, or a
time that refers to the records' timestamps. A timedelta means this long ago.
"""


@dataclass(frozen=True, slots=True)
class ReadingProgress:
    """A snapshot of how far a `Reading`, the result of `Client.read`, has got through its records.

    Attributes:
        records: The number of records returned so far.
        offsets: The number of offsets passed so far. It can exceed `records`, because offsets
            may have gaps, as in a compacted topic.
        offsets_total: The number of offsets to read in total, or 0 before the iteration has begun.
    """

    records: int
    offsets: int
    offsets_total: int

    @property
    def share(self) -> float:
        """The fraction of all offsets to read that have been read so far, from 0.0 to 1.0."""
        return self.offsets / self.offsets_total if self.offsets_total else 1.0


@dataclass(frozen=True, slots=True)
class ReadSelection:
    """The selection that was passed to `Client.read`: topics, partitions, start and end.

    The constructor raises TypeError or ValueError.
    """

    topics: tuple[str, ...]
    pattern: str = ""
    partitions: tuple[int, ...] | None = None
    start: ReadBound = "earliest"
    end: ReadBound = "now"

    def __post_init__(self) -> None:
        if not self.topics and not self.pattern:
            raise ValueError("neither topics nor a pattern are named")
        check_text(pattern=self.pattern)
        try:
            re.compile(self.pattern)
        except re.error as error:
            raise ValueError(
                f"pattern {self.pattern!r} is not a regular expression: {error}"
            ) from None
        for name in ("start", "end"):
            read_bound = getattr(self, name)
            if isinstance(read_bound, datetime | timedelta):
                check_start_time(name, read_bound)
            elif isinstance(read_bound, int):
                check_range(name, read_bound, 0, 2**63 - 1)
            elif read_bound not in ("earliest", "latest", "now"):
                raise ValueError(
                    f"{name} is {read_bound!r}; allowed are 'earliest', 'now', an offset, a datetime with"
                    " a time zone and a timedelta (time before now)"
                )


def checked_read_selection(
    topics: str | Iterable[str],
    pattern: str,
    partitions: Iterable[int] | None,
    start: ReadBound,
    end: ReadBound,
) -> ReadSelection:
    """Validate the arguments of `Client.read`. Raises TypeError or ValueError."""
    names = [topics] if isinstance(topics, str | bytes) else checked_list("topics", topics)
    partition_numbers = None
    if partitions is not None:
        partition_numbers = tuple(
            map(checked_partition_number, checked_list("partitions", partitions))
        )
    return ReadSelection(tuple(map(topic_name, names)), pattern, partition_numbers, start, end)


class Reading:
    """A bounded range of records, which you can iterate over or convert to Apache Arrow.

    Get one from `Client.read` or `Client.read_splits`, and iterate over it once. The records of
    each partition come in order. The methods for Arrow need the `arrow` extra.

    Example:
        ```python
        reading = client.read("orders")
        async for record in reading:
            print(record.value)
        print(reading.progress.records, "records")
        ```
    """

    def __init__(
        self,
        wanted: ReadSelection | list[Split],
        make_consumer: Callable[[], Consumer],
        make_admin: Callable[[], Admin],
        clock: ClientClock,
        *,
        deserializes: bool = False,
    ) -> None:
        self._selection = wanted
        self._make_consumer = make_consumer
        self._make_admin = make_admin
        self._clock = clock
        self._has_deserializer = deserializes
        self._scan: OffsetRangeScan | None = None
        self._record_count = 0

    @property
    def progress(self) -> ReadingProgress:
        """How many records and offsets have been read so far. Any thread may access this."""
        scan = self._scan
        if scan is None:
            return ReadingProgress(0, 0, 0)
        return ReadingProgress(self._record_count, scan.offsets_passed, scan.offsets_total)

    async def __aiter__(self) -> AsyncIterator[ConsumerRecord]:
        """Yield the records one by one. This raises the same errors as `batches`."""
        async for batch in self.batches():
            for record in batch.records:
                yield record

    async def batches(self) -> AsyncGenerator[ConsumerBatch, None]:
        """Yield the records in batches, which is faster than one by one.

        Yields:
            Consecutive records of one partition.

        Raises:
            ClientError: The records cannot be read, for example because a topic does not exist.
            ValueError: A requested partition does not exist.
        """
        async with self._make_consumer() as consumer:
            async for batch in self._start_scan(
                consumer, await self._resolve_ranges(consumer)
            ).records():
                self._record_count += len(batch.records)
                yield batch

    async def to_arrow(
        self, values: Values = "bytes", *, keep_invalid: bool = False, threads: int | None = None
    ) -> pa.Table:
        """Read all records into one Arrow table in memory.

        Args:
            values: How to turn the values into columns. "bytes" (the default) gives one binary
                column named `value`. "json" gives a typed column for each field of the JSON
                objects, and reads the records twice to find the types. "schema" does the same, and
                also decodes values that have a registered schema, with the types of that schema.
                A `pyarrow.Schema` selects these fields of JSON objects, or is the result of
                `value_schema`. The class of a protobuf message gives a column for each of its
                fields.
            keep_invalid: If True, a value that cannot be decoded goes into the column
                `invalid_value`, and its fields are null. By default it raises RecordUndecodable.
            threads: The number of decoding threads, 1 to 256. The default is one per core, and at
                most 8.

        Returns:
            A `pyarrow.Table` with one row per record. By default its columns are `topic`,
                `partition`, `offset`, `timestamp`, `key`, `value` and `headers`.

        Raises:
            RecordUndecodable: A value cannot be decoded, and `keep_invalid` is False.
            ClientError: The records cannot be read.
            ValueError: An argument is invalid, or the reading has deserializers.
            ModuleNotFoundError: The extra `arrow` is not installed, or `schemas` if it is needed.

        Example:
            ```python
            table = await client.read("orders").to_arrow()
            print(table.num_rows, table.column_names)
            ```
        """
        from streamlog.client.arrow.batches import table_of

        batches = self.iter_arrow(values, keep_invalid=keep_invalid, threads=threads)
        return table_of([batch async for batch in batches])

    async def iter_arrow(
        self, values: Values = "bytes", *, keep_invalid: bool = False, threads: int | None = None
    ) -> AsyncGenerator[pa.RecordBatch, None]:
        """Yield the records as Arrow batches, using a bounded amount of memory.

        Args:
            values: How to turn the values into columns. "bytes" (the default) gives one binary
                column named `value`. "json" gives a typed column for each field of the JSON
                objects, and reads the records twice to find the types. "schema" does the same, and
                also decodes values that have a registered schema, with the types of that schema.
                A `pyarrow.Schema` selects these fields of JSON objects, or is the result of
                `value_schema`. The class of a protobuf message gives a column for each of its
                fields.
            keep_invalid: If True, a value that cannot be decoded goes into the column
                `invalid_value`, and its fields are null. By default it raises RecordUndecodable.
            threads: The number of decoding threads, 1 to 256. The default is one per core, and at
                most 8.

        Yields:
            `pyarrow.RecordBatch` objects that all have the same schema. If there are no records,
                there is one empty batch.

        Raises:
            RecordUndecodable: A value cannot be decoded, and `keep_invalid` is False.
            ClientError: The records cannot be read.
            ValueError: An argument is invalid, or the reading has deserializers.
            ModuleNotFoundError: The extra `arrow` is not installed, or `schemas` if it is needed.
        """
        from streamlog.client.arrow.pipeline import (
            infer_registered_schema,
            infer_schema,
            read_record_batches,
        )
        from streamlog.client.arrow.values import ArrowLayout
        from streamlog.client.schemas.cache import SchemaCache

        if self._has_deserializer:
            raise ValueError(
                "columns are made without deserializers; leave them out, and give values='json',"
                " values='schema' or the class of a protobuf message"
            )
        should_infer_schema = isinstance(values, str) and values in ("json", "schema")
        layout = None if should_infer_schema else ArrowLayout(values, keep_invalid)
        async with self._make_consumer() as consumer, self._make_admin() as admin:
            ranges = await self._resolve_ranges(consumer)
            schema_cache = SchemaCache(admin)
            if layout is None:
                inference_scan = self._start_scan(consumer, ranges)
                if values == "json":
                    inferred_schema = await infer_schema(inference_scan, keep_invalid, threads)
                else:
                    inferred_schema = await infer_registered_schema(
                        inference_scan, schema_cache, keep_invalid, threads
                    )
                layout = ArrowLayout(inferred_schema, keep_invalid)
                consumer.assign([])  # This clears the pauses of the first pass.
            scan = self._start_scan(consumer, ranges)
            async with aclosing(
                read_record_batches(scan, layout, schema_cache, threads)
            ) as batches:
                async for batch in batches:
                    self._record_count += len(batch)
                    yield batch

    async def json_schema(
        self, *, keep_invalid: bool = False, threads: int | None = None
    ) -> pa.Schema:
        """Read all values as JSON objects, and infer their fields and types.

        Pass the result as `values` to several readings that must have the same columns.

        Args:
            keep_invalid: If True, ignore values that are not JSON objects instead of raising.
            threads: The number of decoding threads, 1 to 256. The default is one per core, and at
                most 8.

        Returns:
            A `pyarrow.Schema` with the fields of the values.

        Raises:
            RecordUndecodable: A value cannot be decoded, and `keep_invalid` is False.
            ClientError: The records cannot be read.
            ModuleNotFoundError: The `arrow` extra is not installed.
        """
        from streamlog.client.arrow.pipeline import infer_schema

        async with self._make_consumer() as consumer:
            scan = self._start_scan(consumer, await self._resolve_ranges(consumer))
            return await infer_schema(scan, keep_invalid, threads)

    async def value_schema(
        self, *, keep_invalid: bool = False, threads: int | None = None
    ) -> pa.Schema:
        """Read all values, and return the fields that `values="schema"` would give.

        They cover every registered schema that the values have, and any plain JSON objects. Pass
        the result as `values` to several readings that must have the same columns. Keep its
        metadata, which tells those readings to use the registry.

        Args:
            keep_invalid: If True, ignore values that have no usable schema and are not JSON objects.
            threads: The number of decoding threads, 1 to 256. The default is one per core, and at
                most 8.

        Returns:
            A `pyarrow.Schema` with the fields of the values.

        Raises:
            RecordUndecodable: A value cannot be decoded, and `keep_invalid` is False.
            ClientError: The records cannot be read, or the schema registry does not answer.
            ValueError: The values have too many fields.
            ModuleNotFoundError: The extra `arrow` is not installed, or `schemas` if it is needed.
        """
        from streamlog.client.arrow.pipeline import infer_registered_schema
        from streamlog.client.schemas.cache import SchemaCache

        async with self._make_consumer() as consumer, self._make_admin() as admin:
            scan = self._start_scan(consumer, await self._resolve_ranges(consumer))
            return await infer_registered_schema(scan, SchemaCache(admin), keep_invalid, threads)

    async def splits(self, max_records: int | None = None) -> list[Split]:
        """Divide the reading into parts that other processes can read in parallel.

        Args:
            max_records: The most records per split, at least 1. By default each partition is one
                split. The splits are cut by offsets, so those of a compacted topic have fewer.

        Returns:
            The splits, for `Client.read_splits`. Every partition has at least one, even if it is
                empty.

        Raises:
            ClientError: The offsets cannot be looked up.
            ValueError: A requested partition does not exist, or `max_records` is less than 1.

        Example:
            ```python
            for split in await client.read("orders").splits(max_records=100_000):
                async for record in client.read_splits(split):
                    print(record.offset)
            ```
        """
        split_records_max = OFFSET_MAX if max_records is None else max_records
        split_records_max = checked_int("max_records", split_records_max, 1, OFFSET_MAX)
        async with self._make_consumer() as consumer:
            ranges = await self._resolve_ranges(consumer)
            topic_and_cluster_ids = await self._topic_and_cluster_ids(
                consumer, [offset_range.topic_partition.topic for offset_range in ranges]
            )
        undivided_splits = [
            Split(*topic_partition, start, end, *topic_and_cluster_ids[topic_partition.topic])
            for topic_partition, start, end in ranges
        ]
        return [
            part for split in undivided_splits for part in divide_split(split, split_records_max)
        ]

    def _start_scan(self, consumer: Consumer, ranges: list[OffsetRange]) -> OffsetRangeScan:
        self._record_count = 0
        self._scan = OffsetRangeScan(consumer, ranges)
        return self._scan

    async def _resolve_ranges(self, consumer: Consumer) -> list[OffsetRange]:
        selection = self._selection
        if not isinstance(selection, ReadSelection):
            topic_and_cluster_ids = await self._topic_and_cluster_ids(
                consumer, [split.topic for split in selection]
            )
            for split in selection:
                check_same_topic(split, *topic_and_cluster_ids[split.topic])
            return [
                OffsetRange(TopicPartition(split.topic, split.partition), split.start, split.end)
                for split in selection
            ]
        partitions = await self._selected_partitions(consumer, selection)
        beginning_offsets = await consumer.beginning_offsets(partitions)
        end_offsets = await consumer.end_offsets(partitions)
        range_starts = await self._resolve_start_or_end(
            consumer, selection.start, beginning_offsets, end_offsets
        )
        range_ends = await self._resolve_start_or_end(
            consumer, selection.end, beginning_offsets, end_offsets
        )
        return [
            OffsetRange(topic_partition, start, max(start, range_ends[topic_partition]))
            for topic_partition, start in range_starts.items()
        ]

    async def _topic_and_cluster_ids(
        self, consumer: Consumer, topics: list[str]
    ) -> dict[str, tuple[int, str]]:
        """Return the topic id and the cluster id of each topic."""
        metadata = consumer._metadata  # noqa: SLF001  # these are the ids that it fetches by
        topic_ids_by_name = {name: (await metadata.topic(name)).topic_id for name in topics}
        return {
            name: (topic_ids_by_name[name], metadata.connections.cluster_id)
            for name in topic_ids_by_name
        }

    async def _selected_partitions(
        self, consumer: Consumer, selection: ReadSelection
    ) -> list[TopicPartition]:
        topics = dict.fromkeys(selection.topics)
        if selection.pattern:
            matches_pattern = re.compile(selection.pattern).fullmatch
            async with self._make_admin() as admin:
                names = [topic.name for topic in await admin.list_topics()]
            topics |= {
                name: None
                for name in names
                if matches_pattern(name) and not name.startswith(INTERNAL_TOPIC_PREFIX)
            }
        partitions: list[TopicPartition] = []
        for topic in topics:
            existing_partitions = await consumer.partitions_for(topic)
            for partition in (
                existing_partitions if selection.partitions is None else selection.partitions
            ):
                if partition >= len(existing_partitions):
                    raise ValueError(
                        f"{topic} has partitions 0 to {len(existing_partitions) - 1}, not {partition}"
                    )
                partitions.append(TopicPartition(topic, partition))
        return partitions

    async def _resolve_start_or_end(
        self,
        consumer: Consumer,
        read_bound: ReadBound,
        beginning_offsets: dict[TopicPartition, int],
        end_offsets: dict[TopicPartition, int],
    ) -> dict[TopicPartition, int]:
        """Convert the `start` or `end` argument of `Client.read` to an offset in each partition.

        The offsets stay between the partitions' `beginning_offsets` and `end_offsets`.
        """
        if read_bound == "earliest":
            return beginning_offsets
        if read_bound in ("latest", "now"):
            return end_offsets
        if isinstance(read_bound, int):
            return {
                topic_partition: min(
                    max(read_bound, beginning_offsets[topic_partition]),
                    end_offsets[topic_partition],
                )
                for topic_partition in beginning_offsets
            }
        assert isinstance(read_bound, datetime | timedelta)
        now_ms = self._clock.wall_ms()
        time = (
            start_time_to_unix_ms(read_bound, now_ms)
            if isinstance(read_bound, timedelta)
            else read_bound
        )
        lookup_results = await consumer.offsets_for_times(dict.fromkeys(beginning_offsets, time))
        return {
            topic_partition: min(lookup_result.offset, end_offsets[topic_partition])
            for topic_partition, lookup_result in lookup_results.items()
        }
