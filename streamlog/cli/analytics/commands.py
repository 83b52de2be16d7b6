"""Declares the commands `streamlog export` and `streamlog query`, with their options."""

from __future__ import annotations

import functools
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.completion import complete_topics
from streamlog.cli.options import PartitionsOption
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_size,
    print_note,
    print_result,
)
from streamlog.cli.progress import ProgressDisplay, StatusLine
from streamlog.cli.records.positions import parse_position_range
from streamlog.cli.remote import new_command_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import POSITION_FORMS_HELP, PartitionSelection
from streamlog.tools.reporting import Reporter

if TYPE_CHECKING:
    from streamlog.tools.analytics.source import AnalyticsSource


class ExportFormat(StrEnum):
    """The file formats of an export."""

    PARQUET = "parquet"
    CSV = "csv"
    RAW_CSV = "raw-csv"
    JSONL = "jsonl"


class ResultFormat(StrEnum):
    """The output formats of a query."""

    TABLE = "table"
    CSV = "csv"
    RAW_CSV = "raw-csv"
    JSON = "json"


_FORMATS_BY_SUFFIX: Final = {
    ".parquet": ExportFormat.PARQUET,
    ".csv": ExportFormat.CSV,
    ".jsonl": ExportFormat.JSONL,
    ".ndjson": ExportFormat.JSONL,
}
_RAW_CSV_HELP: Final = (
    "csv puts a ' before text that a spreadsheet would treat as a formula, and raw-csv does not."
)

FromOption = Annotated[
    str,
    typer.Option(
        "--from",
        metavar="PLACE",
        help=f"Where to start: {POSITION_FORMS_HELP}. Add a colon and a second position to set where to "
        "stop, as in 100:200 or -2h:-1h. Otherwise reading stops at the current end.",
    ),
]
ValuesOption = Annotated[
    str,
    typer.Option(
        "--values",
        metavar="FORM",
        help="How values become columns. bytes: a single column, 'value'. json: one column "
        "per field, with types inferred in a first pass. schema: like json, and values that have "
        "a registered schema get its fields and types. json:id=int64,city=string: only "
        "these fields, in one pass. protobuf:FILE:MESSAGE: the fields of a message, from "
        "a file written by 'protoc --include_imports -o FILE'. Without this option, registered "
        "schemas are noticed and used.",
    ),
]
KeepInvalidFlag = Annotated[
    bool,
    typer.Option(
        "--keep-invalid",
        help="Put a value that does not match --values into the column 'invalid_value' "
        "instead of stopping.",
    ),
]


def export(
    context: typer.Context,
    topics: Annotated[
        list[str],
        typer.Argument(metavar="TOPIC...", help="Topics to read.", autocompletion=complete_topics),
    ],
    to: Annotated[Path, typer.Option("--to", metavar="FILE", help="The file to write.")],
    file_format: Annotated[
        ExportFormat | None,
        typer.Option(
            "--format",
            help=f"The file format. Default: chosen by the file's extension. {_RAW_CSV_HELP}",
        ),
    ] = None,
    start: FromOption = "start",
    partitions: PartitionsOption = None,
    value_form: ValuesOption = "bytes",
    keep_invalid: KeepInvalidFlag = False,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Replace the file if it exists.")
    ] = False,
    start_over: Annotated[
        bool, typer.Option("--start-over", help="Discard an unfinished export to this file.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
    *,
    target: TargetCluster,
) -> None:
    """Export topics to a Parquet, CSV or JSON Lines file.

    The file appears only when it is complete. Until then the data is kept in
    FILE.streamlog-partial. If the export is interrupted, run the same command to resume it. The
    file contains each record once.
    """
    file_format = file_format or _FORMATS_BY_SUFFIX.get(to.suffix.lower())
    if file_format is None:
        raise CommandFailed(
            f"--to {to} has no known extension ({', '.join(_FORMATS_BY_SUFFIX)}); give --format",
            EXIT_USAGE,
        )
    _require_packages("arrow", "pyarrow")
    from streamlog.tools.analytics.export import export_topics
    from streamlog.tools.analytics.partial_export import partial_export

    source = _build_analytics_source(target, start, value_form, keep_invalid)
    partition_numbers = tuple(sorted(set(partitions or ()))) or None
    partition_selections = [
        PartitionSelection(name, partition_numbers) for name in sorted(set(topics))
    ]
    export_arguments_text = " ".join(
        [
            *(selection.topic for selection in partition_selections),
            *(f"-p {partition_number}" for partition_number in partition_numbers or ()),
            f"--format {file_format} --from {start} --values {value_form}",
            *(["--keep-invalid"] if keep_invalid else []),
        ]
    )
    with partial_export(
        to, export_arguments_text, print_note, overwrite=overwrite, start_over=start_over
    ) as unfinished_export:
        export_coroutine = export_topics(
            source,
            partition_selections,
            file_format,
            unfinished_export,
            chooses_form=_is_values_option_omitted(context),
        )
        record_count = run_command(export_coroutine, target)
    size_bytes = to.stat().st_size
    print_result(
        f"exported {format_count(record_count, 'record')} to {to} ({format_size(size_bytes)})",
        {"file": str(to), "records": record_count, "size_bytes": size_bytes},
        output,
    )


def query(
    context: typer.Context,
    sql: Annotated[str, typer.Argument(metavar="SQL", help="The query, in DuckDB's dialect.")],
    start: FromOption = "start",
    value_form: ValuesOption = "json",
    keep_invalid: KeepInvalidFlag = False,
    output: Annotated[
        ResultFormat,
        typer.Option(
            "--output",
            "-o",
            help=f"Print a table, CSV, or one JSON object per line. {_RAW_CSV_HELP}",
        ),
    ] = ResultFormat.TABLE,
    *,
    target: TargetCluster,
) -> None:
    """Run SQL over topics.

    Each topic is a table with the columns topic, partition, "offset", timestamp, key and headers,
    plus the fields of its values. 'show tables' lists the topics, and 'describe TOPIC' lists the
    columns of one. Names with a hyphen or a dot need double quotes.

    Records are streamed through DuckDB on this machine. A WHERE clause does not reduce how much is
    read, so use --from for that.
    """
    _require_packages("query", "pyarrow", "duckdb")
    from streamlog.cli.analytics.results import print_rows
    from streamlog.tools.analytics.query import run_query

    source = _build_analytics_source(
        target, start, "schema" if _is_values_option_omitted(context) else value_form, keep_invalid
    )
    run_command(
        run_query(source, sql, output, functools.partial(print_rows, output=output)), target
    )


def _is_values_option_omitted(context: typer.Context) -> bool:
    """Return whether the user left out `--values`."""
    parameter_source = context.get_parameter_source("value_form")
    return parameter_source is not None and parameter_source.name == "DEFAULT"


def _build_analytics_source(
    target: TargetCluster, from_option: str, values_option: str, keep_invalid: bool
) -> AnalyticsSource:
    """Return the `AnalyticsSource` that reads the records which `--from` and `--values` select."""
    from streamlog.cli.analytics.value_forms import parse_values_option
    from streamlog.tools.analytics.source import AnalyticsSource

    position_range = parse_position_range("--from", from_option)
    value_decoding = parse_values_option(values_option)
    reporter = Reporter(print_note, StatusLine, ProgressDisplay)
    return AnalyticsSource(
        lambda: new_command_client(target), position_range, value_decoding, keep_invalid, reporter
    )


def _require_packages(extra_name: str, *packages: str) -> None:
    """Raise CommandFailed with the install command if a package of an optional extra is missing."""
    from streamlog.client.extras import require_extra

    try:
        require_extra(extra_name, *packages)
    except ModuleNotFoundError as error:
        raise CommandFailed(str(error)) from None


EXPORT: Final = CliCommand(
    "export",
    export,
    "streamlog export orders --to orders.parquet",
    "streamlog export orders --to today.csv --from -1d --values json",
    "streamlog export orders payments --to january.jsonl --from 2026-01-01:2026-02-01",
    "streamlog export orders --to orders.parquet --values protobuf:shop.binpb:shop.Order",
)
QUERY: Final = CliCommand(
    "query",
    query,
    "streamlog query 'show tables'",
    "streamlog query 'describe orders'",
    "streamlog query 'select city, sum(cents) from orders group by city' --from -1h",
    "streamlog query 'select * from orders join payments using (id)' -o csv",
    "streamlog query 'select decode(value) from \"app-logs\" limit 5' --values bytes",
)
