"""Runs SQL over topics. DuckDB runs in threads, and pulls record batches from the event loop.

A topic becomes a table when DuckDB reports that a table of its name is missing, so nothing here
parses SQL. Before a statement that reads the catalog, such as `show tables`, every topic gets a
table.

Invariant: every scan of a table reads the same splits again. So both sides of a self-join see the
same records, whatever is written meanwhile.
"""

from __future__ import annotations

import asyncio
import re
import tempfile
from collections.abc import AsyncGenerator, Callable, Generator, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, NoReturn

import duckdb
import pyarrow as pa

from streamlog.client import Client, ClientError
from streamlog.client.arrow.values import ArrowLayout, InvalidValue, Values
from streamlog.model.command_failure import EXIT_FAILED, EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import PartitionSelection
from streamlog.tools.analytics.source import AnalyticsSource
from streamlog.tools.analytics.threads import run_in_thread

_MISSING_TABLE: Final = re.compile(r'Table with name "?(.+?)"? does not exist')
_LISTS_TABLE_NAMES: Final = re.compile(
    r"\b(show|describe|desc)\s+tables\b|\bshow_tables\b|\binformation_schema\W+tables\b",
    re.IGNORECASE,
)
"""Matches the SQL statements that list only the names of tables."""
_LISTS_TABLE_COLUMNS: Final = re.compile(
    r"(^|\(|\*/|\n)\s*(show|describe|desc)(\s+all(\s+tables)?)?\s*(;|\)|--|\Z)"
    r"|\b(show_tables_expanded|information_schema(?!\W+tables\b)|duckdb_(tables|views|columns)"
    r"|sqlite_(master|schema)|pg_(catalog|tables|class|attribute))\b",
    re.IGNORECASE,
)
"""Matches the SQL statements that may also list the columns of tables."""
ROWS_AT_ONCE: Final = 10_000
"""The number of result rows that are printed at a time.

In table output, column widths are aligned only within each such group of rows.
"""
SAMPLE_RECORDS: Final = 1_000
"""How many of each partition's last records are sampled to list a topic's columns."""
_SILENT_STATEMENT_TYPES: Final = (duckdb.StatementType.SET, duckdb.StatementType.CREATE)
"""The statement types that only prepare a query, so that their "Success" is not printed."""
_DUCKDB_SETTINGS: Final = {
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "python_enable_replacements": False,  # Otherwise Python variables would pass for tables.
}

_BYTES_SCHEMA: Final = ArrowLayout("bytes", keep_invalid=False).schema
"""The columns of a topic whose values are read as bytes."""

Row = Sequence[str | None]
PrintRows = Callable[[Sequence[str], Sequence[Row], bool], None]
"""A callback that gets the column names, some rows, and whether these are the result's first rows."""
Batches = AsyncGenerator[pa.RecordBatch, None]


async def run_query(
    source: AnalyticsSource, sql: str, output_format: str, print_rows: PrintRows
) -> None:
    """Pass the result of each statement to `print_rows`. Raises CommandFailed and ClientError."""
    async with source.connect() as client:
        with (
            tempfile.TemporaryDirectory(prefix="streamlog-query-") as spill_directory,
            duckdb.connect(
                config={**_DUCKDB_SETTINGS, "temp_directory": spill_directory}
            ) as database,
        ):
            database.execute("set enable_progress_bar = false; set TimeZone = 'UTC'")
            await _Query(source, client, database, sql).run(output_format, print_rows)


class _RescannableTable:
    """A table that DuckDB can scan repeatedly, through Arrow's PyCapsule interface."""

    def __init__(self, schema: pa.Schema, scan: Callable[[], Iterator[pa.RecordBatch]]) -> None:
        self._schema = schema
        self._start_scan = scan

    def __arrow_c_schema__(self) -> object:
        return self._schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        reader = pa.RecordBatchReader.from_batches(self._schema, self._start_scan())
        return reader.__arrow_c_stream__(requested_schema)


class _Query:
    """One run of SQL text, which registers topics as DuckDB tables when its statements need them."""

    def __init__(
        self, source: AnalyticsSource, client: Client, database: duckdb.DuckDBPyConnection, sql: str
    ) -> None:
        self._source = source
        self._client = client
        self._database = database
        self._sql = sql
        self._loop = asyncio.get_running_loop()
        self._registered_topics: set[str] = set()
        self._has_added_all_topics = False
        self._open_scans: dict[Batches, asyncio.Future[pa.RecordBatch | None]] = {}
        """Maps each open read of a topic for DuckDB to the future of its latest request for an Arrow batch.
        """
        self._scan_error: Exception | None = None
        """The exception of a failed scan. DuckDB passes on only its text."""

    async def run(self, output: str, print_rows: PrintRows) -> None:
        try:
            for statement in self._parse_statements():
                if any(
                    pattern.search(statement.query)
                    for pattern in (_LISTS_TABLE_NAMES, _LISTS_TABLE_COLUMNS)
                ):
                    await self._add_all_topics()
                result = await self._bind_statement(statement)
                if result is not None and statement.type not in _SILENT_STATEMENT_TYPES:
                    await self._print_result(result, output, print_rows)
        except duckdb.Error as error:
            raise self._scan_error or _to_command_failure(error) from None
        finally:
            # Closing waits for DuckDB's threads, which may wait for this loop.
            self._interrupt()
            await run_in_thread(self._database.close)
            await asyncio.gather(*self._open_scans.values(), return_exceptions=True)
            for batches in list(self._open_scans):
                await batches.aclose()

    def _parse_statements(self) -> list[duckdb.Statement]:
        statements = self._database.extract_statements(self._sql)
        if not statements:
            raise CommandFailed("the SQL is empty; try 'select * from TOPIC limit 5'", EXIT_USAGE)
        if any(statement.type == duckdb.StatementType.LOAD for statement in statements):
            raise CommandFailed(
                "extensions of DuckDB are neither installed nor loaded here; 'streamlog export' makes"
                " a file for a DuckDB of your own",
                EXIT_USAGE,
            )
        return statements

    async def _bind_statement(self, statement: duckdb.Statement) -> duckdb.DuckDBPyRelation | None:
        """Register the topics that a statement names as tables, and return its DuckDB relation.

        A statement that is not a query is executed immediately.
        """
        while True:
            try:
                return await run_in_thread(partial(self._database.sql, statement), self._interrupt)
            except duckdb.CatalogException as error:
                missing_table_match = _MISSING_TABLE.search(str(error))
                if missing_table_match is None or missing_table_match[1] in self._registered_topics:
                    raise
            await self._register_topic(missing_table_match[1])

    async def _register_topic(self, topic: str) -> None:
        await self._refuse_ambiguous_name(topic)
        keep_invalid = self._source.keep_invalid
        splits = await self._source.plan_splits(self._client, [PartitionSelection(topic, None)])
        values = await self._source.resolve_value_columns(self._client, splits)

        def scan() -> Iterator[pa.RecordBatch]:
            batches = self._client.read_splits(splits).iter_arrow(values, keep_invalid=keep_invalid)
            while True:
                batch = asyncio.run_coroutine_threadsafe(
                    self._next_batch(batches), self._loop
                ).result()
                if batch is None:
                    return
                yield batch

        layout = ArrowLayout(values, keep_invalid)
        self._database.register(topic, _RescannableTable(layout.schema, scan))
        self._registered_topics.add(topic)
        for field, column in layout.renamed_fields.items():
            if self._sql_mentions(field) and not self._sql_mentions(column):
                self._source.reporter.note(
                    f"{field} means the record's own {field.lower()}; the field {field} of the"
                    f" values of {topic} is the column {column}"
                )

    def _sql_mentions(self, name: str) -> bool:
        pattern = rf"(?<![\w-]){re.escape(name)}(?![\w-])"
        return re.search(pattern, self._sql, re.IGNORECASE) is not None

    async def _add_all_topics(self) -> None:
        """Add a table to DuckDB's catalog for each topic that the user may see.

        A topic that the SQL does not mention cannot be scanned, so it becomes an empty table.
        """
        if self._has_added_all_topics:
            return
        self._has_added_all_topics = True
        async with self._client.admin() as admin:
            topics = [topic.name for topic in await admin.list_topics()]
        if not topics:
            self._source.reporter.note("there is no topic that you may see, so there is no table")
        tables_by_lower_name = {
            name.lower(): name for (name,) in self._database.sql("show tables").fetchall()
        }
        should_list_fields = _LISTS_TABLE_COLUMNS.search(self._sql) is not None
        for topic in topics:
            if topic.lower() in tables_by_lower_name:
                if tables_by_lower_name[topic.lower()] != topic:
                    conflicting_table = tables_by_lower_name[topic.lower()]
                    self._source.reporter.note(
                        f"{topic} is not listed: SQL cannot tell it from {conflicting_table}"
                    )
                continue
            tables_by_lower_name[topic.lower()] = topic
            if self._sql_mentions(topic):
                await self._register_even_if_unreadable(topic)
            else:
                schema = await self._sampled_schema(topic) if should_list_fields else _BYTES_SCHEMA
                self._database.from_arrow(schema.empty_table()).create(f'"{topic}"')

    async def _register_even_if_unreadable(self, topic: str) -> None:
        """Register a topic as a table. An unreadable topic fails only when it is scanned."""
        try:
            await self._register_topic(topic)
        except (ClientError, CommandFailed, ModuleNotFoundError, ValueError) as error:
            failure = error

            def scan() -> NoReturn:
                self._scan_error = failure
                raise failure

            self._database.register(topic, _RescannableTable(_BYTES_SCHEMA, scan))
            self._registered_topics.add(topic)

    async def _sampled_schema(self, topic: str) -> pa.Schema:
        """Return a topic's columns, inferred if necessary from the last records of each partition."""
        values: Values = self._source.values
        try:
            if self._source.needs_first_pass:
                splits = await self._source.plan_splits(
                    self._client, [PartitionSelection(topic, None)]
                )
                tail_splits = [
                    replace(split, start=max(split.start, split.end - SAMPLE_RECORDS))
                    for split in splits
                ]
                values = await self._source.resolve_value_columns(self._client, tail_splits)
        except InvalidValue:
            return _BYTES_SCHEMA
        except (ClientError, CommandFailed, ModuleNotFoundError, ValueError) as error:
            self._source.reporter.note(f"the fields of {topic} are not listed: {error}")
            return _BYTES_SCHEMA
        return ArrowLayout(values, self._source.keep_invalid).schema

    async def _refuse_ambiguous_name(self, topic: str) -> None:
        """Raise CommandFailed if the SQL also names a topic that differs from `topic` only in letter case.

        DuckDB ignores case, so it would read one topic for both "orders" and "Orders".
        """
        async with self._client.admin() as admin:
            other_topic_names = {
                listed_topic.name for listed_topic in await admin.list_topics()
            } - {topic}
        for name in re.findall(re.escape(topic), self._sql, re.IGNORECASE):
            if name in other_topic_names:
                raise CommandFailed(
                    f"SQL cannot tell {topic} from the topic {name}; name one of them only",
                    EXIT_USAGE,
                )

    async def _next_batch(self, batches: Batches) -> pa.RecordBatch | None:
        self._open_scans[batches] = asyncio.ensure_future(anext(batches, None))
        try:
            return await self._open_scans[batches]
        except Exception as error:
            self._scan_error = error
            raise

    def _interrupt(self) -> None:
        self._database.interrupt()
        for batch_future in self._open_scans.values():
            batch_future.cancel()

    async def _print_result(
        self, result: duckdb.DuckDBPyRelation, output_format: str, print_rows: PrintRows
    ) -> None:
        batches = result_rows_as_text(result, output_format)
        is_first = True
        try:
            while (
                rows := await run_in_thread(lambda: next(batches, []), self._interrupt)
            ) or is_first:
                print_rows(result.columns, rows, is_first)
                is_first = False
        finally:
            await run_in_thread(batches.close, self._interrupt)


def _to_command_failure(error: duckdb.Error) -> CommandFailed:
    """Return DuckDB's error on one line, without its copy of the statement."""
    message = " ".join(str(error).partition("\nLINE ")[0].split())
    if isinstance(error, duckdb.ParserException):
        message += '; "offset", and names with a hyphen or a dot, need double quotes'
    return CommandFailed(
        message, EXIT_USAGE if isinstance(error, duckdb.ProgrammingError) else EXIT_FAILED
    )


def result_rows_as_text(
    result: duckdb.DuckDBPyRelation, output_format: str
) -> Generator[list[Row], None, None]:
    """Run the query, and yield its rows with each cell as text or JSON text. Raises duckdb.Error."""
    column_expressions = []
    for column_number, column_type in enumerate(map(str, result.types), 1):
        column_expression = (
            f"#{column_number}"  # Columns are selected by position, because names may repeat.
        )
        if column_type == "BLOB":
            column_expression = (
                f"coalesce(try(decode({column_expression})), {column_expression}::varchar)"
            )
        elif column_type in ("FLOAT", "DOUBLE") and output_format == "json":  # JSON has no NaN.
            column_expression = f"if(isfinite({column_expression}), to_json({column_expression}), to_json({column_expression}::varchar))"
        column_expressions.append(
            f"to_json({column_expression})"
            if output_format == "json"
            else f"{column_expression}::varchar"
        )
    try:
        with result.project(", ".join(column_expressions)).to_arrow_reader(ROWS_AT_ONCE) as batches:
            for batch in filter(len, batches):
                yield list(zip(*(column.to_pylist() for column in batch.columns), strict=True))
    except (OSError, pa.ArrowException) as error:  # Arrow wraps DuckDB's errors in these.
        raise duckdb.Error(str(error)) from None
