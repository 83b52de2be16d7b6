"""A data source that lets Apache Spark read topics in batch and streaming queries.

It needs the `spark` extra. The driver plans splits, and each task reads one split from its
partition's leader. A stream's offsets are kept only in Spark's checkpoint.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping
from dataclasses import asdict, replace
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Final

from streamlog.client import micro_batches
from streamlog.client.arguments import OFFSET_MAX
from streamlog.client.errors import OffsetOutOfRange, TopicUnknown, local_error
from streamlog.client.extras import require_extra
from streamlog.client.reading import ReadBound, ReadSelection
from streamlog.client.security import Security, security_arguments
from streamlog.client.splits import Split, divide_split
from streamlog.client.sync import Client
from streamlog.model.errors import Reason

require_extra("spark", "pyspark", "pyarrow")

import pyarrow as pa
from pyspark.sql.datasource import (
    DataSource,
    DataSourceReader,
    DataSourceStreamReader,
    InputPartition,
)
from pyspark.sql.pandas.types import from_arrow_schema, to_arrow_schema
from pyspark.sql.streaming.datasource import (
    ReadAllAvailable,
    ReadLimit,
    ReadMaxRows,
    SupportsTriggerAvailableNow,
)
from pyspark.sql.types import StructType

from streamlog.client.arrow.batches import RECORD_SCHEMA
from streamlog.client.arrow.values import ArrowLayout, Values
from streamlog.client.arrow.widening import replace_leaf_types

RECORDS_PER_TASK: Final = 5_000_000
SCHEMA_SAMPLE_OFFSET_COUNT: Final = 1_000
"""A query that starts at "latest" infers its columns from this many last offsets of each partition."""
LOSSES_SHOWN_MAX: Final = 5
_OPTIONS: Final = (
    "bootstrap",
    "topics",
    "pattern",
    "start",
    "maxRecordsPerPartition",
    "failOnDataLoss",
    "values",
    "keepInvalid",
)
_SECURITY_OPTIONS: Final = {
    "caFile": "ca_file",
    "tls": "tls",
    "certFile": "cert_file",
    "keyFile": "key_file",
    "user": "user",
    "passwordFile": "password_file",
    "tokenFile": "token_file",
}
_DATA_LOSS_HINT: Final = "the option failOnDataLoss=false continues with the remaining records"

Offset = dict[str, Any]
"""How far a streaming query has read each partition, as the dict that Spark stores in checkpoints.

Later releases must still be able to read it.
"""


class StreamlogDataSource(DataSource):
    """The Spark data source for the format "streamlog".

    By default its columns are `topic`, `partition`, `offset`, `timestamp`, `key`, `value` and
    `headers`. It takes these options:

    - `bootstrap` (required): The addresses of one or more nodes, as "host:port,host:port".
    - `topics`: Topic names, separated by commas. You can also pass them to `load`.
    - `pattern`: A regular expression. Topics whose whole name matches it are read too.
    - `start`: "earliest" (the default), "latest", an offset, or an ISO 8601 time with a time zone.
      A stream uses it only while it has no checkpoint.
    - `end`: The exclusive end of a batch query, in the same forms. The default is "latest".
    - `maxOffsetsPerTrigger`: The most records in one micro-batch of a stream, over all partitions.
      By default there is no limit.
    - `maxRecordsPerPartition`: The most records that one task reads (default 5,000,000).
    - `failOnDataLoss`: If "true" (the default), the query fails when records were deleted before it
      read them. If "false", it skips them with a warning.
    - `values`: "bytes" (the default) gives the column `value`. "schema" replaces it by the fields
      of the values' registered schemas and of plain JSON objects. The driver reads the existing
      records once to find these columns.
    - `keepInvalid`: If "true", a value that cannot be decoded goes into the column `invalid_value`.
      By default it fails the query.
    - `caFile`, `tls`, `certFile`, `keyFile`, `user`, `passwordFile`, `tokenFile`: The settings of
      `Security`. The driver and every executor read the files. Without any of these options, each
      process uses its own `STREAMLOG_*` variables.

    Example:
        ```python
        from streamlog.client.spark import StreamlogDataSource

        spark.dataSource.register(StreamlogDataSource)
        reader = spark.read.format("streamlog").option("bootstrap", "127.0.0.1:9092")
        reader.load("orders").show()
        ```
    """

    _values: Values = "bytes"
    """How record values become columns: "bytes", or the Arrow schema that `schema` has inferred.

    It reaches the readers because Spark pickles the data source after it has called `schema`.
    """

    @classmethod
    def name(cls) -> str:
        """Return "streamlog", the name to pass to `format`."""
        return "streamlog"

    def schema(self) -> StructType:
        """Return the columns of the data source.

        Raises:
            ValueError: An option is unknown, missing or invalid.
            ClientError: The option `values` is "schema", and the records cannot be read.
        """
        if self.options.get("values", "bytes") == "bytes":
            return from_arrow_schema(RECORD_SCHEMA)
        options = _DataSourceOptions(self.options, "end", "maxOffsetsPerTrigger")
        self._values = options.infer_value_schema()
        return from_arrow_schema(options.columns(self._values), prefer_timestamp_ntz=True)

    def reader(self, schema: StructType) -> DataSourceReader:
        """Create the reader for a batch query. Spark calls this.

        Args:
            schema: The query's columns, which must be those of the data source.

        Raises:
            ValueError: An option is unknown, missing or invalid, or the columns differ.
        """
        return _BatchReader(self.options, schema, self._values, "end")

    def streamReader(self, schema: StructType) -> DataSourceStreamReader:
        """Create the reader for a streaming query. Spark calls this.

        Args:
            schema: The query's columns, which must be those of the data source.

        Raises:
            ValueError: An option is unknown, missing or invalid, or the columns differ.
        """
        return _StreamReader(self.options, schema, self._values, "maxOffsetsPerTrigger")


class _DataSourceOptions:
    """The parsed options of the Spark data source, with the columns that follow from them.

    The constructor raises ValueError for a bad option.
    """

    def __init__(self, options: Mapping[str, str], *own_options: str) -> None:
        allowed_options = (*_OPTIONS, *own_options, *_SECURITY_OPTIONS)
        if unknown_options := {*map(str.lower, options)} - {
            *map(str.lower, allowed_options),
            "path",
        }:
            raise ValueError(
                f"there is no option {min(unknown_options)!r}; allowed are {', '.join(allowed_options)}"
            )
        if "bootstrap" not in options:
            raise ValueError("the option bootstrap is missing; give host:port of some nodes")
        if (value_format := options.get("values", "bytes")) not in ("bytes", "schema"):
            raise ValueError(f"values is {value_format!r}; allowed are bytes and schema")
        self._fail_on_data_loss = _bool_option(options, "failOnDataLoss", "true")
        self._keep_invalid = _bool_option(options, "keepInvalid", "false")
        security_options = {
            name: options[option] for option, name in _SECURITY_OPTIONS.items() if option in options
        }
        security = Security(**security_arguments(security_options)) if security_options else None
        self._connect = partial(Client, options["bootstrap"], client_id="spark", security=security)
        topic_names = f"{options.get('topics', '')},{options.get('path', '')}"
        self._selection = ReadSelection(
            tuple(topic_names.replace(",", " ").split()),
            options.get("pattern", ""),
            start=_parse_bound("start", options.get("start", "earliest")),
            end=_parse_bound("end", options.get("end", "latest")),
        )
        self._records_per_task = (
            _positive_int_option(options, "maxRecordsPerPartition") or RECORDS_PER_TASK
        )
        self._records_per_trigger = _positive_int_option(options, "maxOffsetsPerTrigger")

    def _look_up_splits(self, client: Client, start: ReadBound) -> list[Split]:
        selection = self._selection
        return client.read(
            selection.topics, pattern=selection.pattern, start=start, end=selection.end
        ).splits()

    def infer_value_schema(self) -> pa.Schema:
        """Read the topics' existing values, and return an Arrow schema of their fields for Spark."""
        with self._connect() as client:
            splits = self._look_up_splits(client, self._selection.start)
            if self._selection.start == "now":
                available_splits = self._look_up_splits(client, "earliest")
                splits = [
                    replace(split, start=max(split.start, split.end - SCHEMA_SAMPLE_OFFSET_COUNT))
                    for split in available_splits
                ]
            split_reading = client.read_splits(splits, below_start="earliest")
            value_schema = split_reading.value_schema(keep_invalid=self._keep_invalid)
        if not value_schema.names:
            raise ValueError(
                "values is schema, but the topics have no value with fields to take the columns"
                " from; write a record first, or use values=bytes"
            )
        return pa.schema(
            replace_leaf_types(pa.struct(value_schema), _spark_type), value_schema.metadata
        )

    def columns(self, values: Values) -> pa.Schema:
        return ArrowLayout(values, self._keep_invalid).schema


class _SplitReader(_DataSourceOptions):
    """The base class of the batch and stream readers. It reads one offset range in each Spark task.

    The constructor raises ValueError for a bad option, or if the query's columns are not the source's.
    """

    def __init__(
        self, options: Mapping[str, str], schema: StructType, values: Values, own_option: str
    ) -> None:
        super().__init__(options, own_option)
        if schema.names != self.columns(values).names:
            raise ValueError("the columns are fixed; give your schema to from_json, for the value")
        self._value_format = values
        self._schema = to_arrow_schema(schema, timezone="UTC")

    def _input_partitions(self, splits: list[Split]) -> list[InputPartition]:
        return [
            InputPartition(part)
            for split in splits
            if split.start < split.end
            for part in divide_split(split, self._records_per_task)
        ]

    def read(self, partition: InputPartition | None) -> Iterator[pa.RecordBatch]:
        if partition is None or partition.value is None:  # Spark makes one if none was planned.
            return
        with self._connect() as client:
            below_start = "error" if self._fail_on_data_loss else "earliest"
            split_reading = client.read_splits(partition.value, below_start=below_start)
            try:
                for batch in split_reading.iter_arrow(
                    self._value_format, keep_invalid=self._keep_invalid, threads=1
                ):
                    yield batch.cast(self._schema)
            except (OffsetOutOfRange, TopicUnknown) as error:
                if self._fail_on_data_loss:
                    error.add_note(_DATA_LOSS_HINT)
                    raise
                warnings.warn(f"records are skipped: {error}", RuntimeWarning, stacklevel=1)


class _BatchReader(_SplitReader, DataSourceReader):
    def partitions(self) -> list[InputPartition]:
        with self._connect() as client:
            return self._input_partitions(self._look_up_splits(client, self._selection.start))


class _StreamReader(_SplitReader, DataSourceStreamReader, SupportsTriggerAvailableNow):
    _splits_available_at_start: list[Split] | None = None
    """The offsets that existed when a query with the trigger `availableNow` started."""

    @cached_property
    def _client(self) -> Client:
        """The client in Spark's driver. It stays open, because the driver polls many times per second."""
        return self._connect()

    def initialOffset(self) -> Offset:
        return {}

    def getDefaultReadLimit(self) -> ReadLimit:
        return (
            ReadMaxRows(self._records_per_trigger)
            if self._records_per_trigger
            else ReadAllAvailable()
        )

    def prepareForTriggerAvailableNow(self) -> None:
        self._splits_available_at_start = self._look_up_splits(self._client, "earliest")

    def latestOffset(self, start: Offset, limit: ReadLimit) -> Offset:
        read_splits = _splits_from_offset(start)
        available_splits = self._splits_available_at_start
        if not start:
            available_splits = self._look_up_splits(self._client, self._selection.start)
            if self._splits_available_at_start is not None:
                self._splits_available_at_start = available_splits
        elif available_splits is None:
            available_splits = self._look_up_splits(self._client, "earliest")
        if loss_description := "; ".join(
            micro_batches.describe_data_loss(read_splits, available_splits)[:LOSSES_SHOWN_MAX]
        ):
            if self._fail_on_data_loss:
                raise local_error(
                    Reason.OFFSET_OUT_OF_RANGE, f"{loss_description}; {_DATA_LOSS_HINT}"
                )
            warnings.warn(f"records are skipped: {loss_description}", RuntimeWarning, stacklevel=1)
        offsets_max = limit.max_rows if isinstance(limit, ReadMaxRows) else OFFSET_MAX
        return {
            "splits": list(
                map(
                    asdict,
                    micro_batches.plan_next_micro_batch(read_splits, available_splits, offsets_max),
                )
            )
        }

    def partitions(self, start: Offset, end: Offset) -> list[InputPartition]:
        return self._input_partitions(
            micro_batches.splits_between(_splits_from_offset(start), _splits_from_offset(end))
        )

    def stop(self) -> None:
        self._client.close()


def _splits_from_offset(offset: Offset) -> list[Split]:
    return [Split(**split) for split in offset.get("splits", ())]


def _spark_type(arrow_type: pa.DataType) -> pa.DataType:
    """Return an Arrow type that Spark supports in place of `arrow_type`.

    Spark lacks unsigned integers, times of day and nanosecond timestamps.
    """
    if pa.types.is_timestamp(arrow_type):
        return pa.int64() if arrow_type.unit == "ns" else pa.timestamp("us", arrow_type.tz)
    if pa.types.is_time(arrow_type):
        return pa.string()
    return {pa.uint32(): pa.int64(), pa.uint64(): pa.decimal128(20)}.get(arrow_type, arrow_type)


def _bool_option(options: Mapping[str, str], name: str, default: str) -> bool:
    text = options.get(name, default).lower()
    if text not in ("true", "false"):
        raise ValueError(f"{name} is {text!r}; allowed are true and false")
    return text == "true"


def _positive_int_option(options: Mapping[str, str], name: str) -> int | None:
    text = options.get(name)
    if text is None:
        return None
    if not text.isdecimal() or not int(text):
        raise ValueError(f"{name} is {text!r}; give a whole number, 1 or more")
    return int(text)


def _parse_bound(name: str, text: str) -> ReadBound:
    if text in ("earliest", "latest", "now"):
        return "earliest" if text == "earliest" else "now"
    try:
        return int(text) if text.isdecimal() else datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(
            f"{name} is {text!r}; allowed are earliest, latest, an offset and a time like"
            " 2026-01-31T12:00Z"
        ) from None
