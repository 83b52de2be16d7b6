"""The `streamlog produce` command, which writes lines, CSV rows or JSON objects as records."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.completion import complete_topics
from streamlog.cli.options import ID_MAX, RATE_MAX, number_option, template_fields_help
from streamlog.cli.output import OutputFormat, OutputOption, echo, format_size, print_note
from streamlog.cli.progress import ProgressDisplay
from streamlog.cli.records.denials import explaining_denials
from streamlog.cli.records.input_options import (
    ColumnsOption,
    ColumnTypesOption,
    DecimalMarkOption,
    DelimiterOption,
    InputOptions,
    KeyFieldOption,
    SkipLinesOption,
    TimestampFieldOption,
    TimestampFormatOption,
    TimeZoneOption,
)
from streamlog.cli.records.positions import parse_time
from streamlog.cli.records.report import ProduceReport
from streamlog.cli.records.schema_options import SchemaOptions
from streamlog.cli.remote import command_call_policy, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import Operation
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import TIME_FORMS_HELP
from streamlog.tools.client_events import EventNoteHandler
from streamlog.tools.pacing import Pacer
from streamlog.tools.record_formats import parser
from streamlog.tools.record_formats.input_lines import open_input, read_lines

TIMEOUT_S_MAX = 86_400


class CompressionChoice(StrEnum):
    """The values of `--compression`."""

    ZSTD = "zstd"
    NONE = "none"


CompressionOption = Annotated[CompressionChoice, typer.Option(help="How batches are compressed.")]


def produce(
    topic: Annotated[
        str,
        typer.Argument(metavar="TOPIC", help="Topic to write to.", autocompletion=complete_topics),
    ],
    key: Annotated[
        str | None, typer.Option("--key", "-k", help="Use this key for every record.")
    ] = None,
    key_separator: Annotated[
        str | None,
        typer.Option(
            metavar="TEXT",
            help="The text between key and value, such as : or '\\t'. A line without it has "
            "no key.",
        ),
    ] = None,
    template: Annotated[
        str | None,
        typer.Option(
            "--format",
            "-f",
            metavar="FORMAT",
            help="csv or tsv: each row becomes a JSON object. json: objects, one per line or in an"
            " array. They are stored whole, unless they are records as 'consume -o json' or"
            " 'kcat -J' prints them; json-values and json-records choose one of the two."
            r" Or a template for each line, such as '%k\t%v\n'; its fields are listed below.",
        ),
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option(
            "--header",
            "-H",
            metavar="NAME=VALUE",
            help="Add this header to every record; may be repeated.",
        ),
    ] = None,
    null: Annotated[
        str | None,
        typer.Option(
            metavar="TEXT",
            help=r"A key, value or CSV cell with this text is null. It takes no escapes: \N is \N.",
        ),
    ] = None,
    partition: Annotated[
        int | None,
        number_option(
            "--partition",
            "-p",
            low=0,
            high=ID_MAX,
            meaning="The partition to write to. Default: chosen by the key. Records without a "
            "key are spread over the partitions.",
        ),
    ] = None,
    timestamp: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help=f"The timestamp of every record: {TIME_FORMS_HELP}. Default: now.",
        ),
    ] = None,
    file: Annotated[
        Path | None,
        typer.Option("--file", metavar="FILE", help="Read this file instead of standard input."),
    ] = None,
    encoding: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="The input's encoding, such as utf-8, utf-16 or windows-1252. It is "
            "converted to UTF-8. Default: follow the byte-order mark, or keep the bytes "
            "unchanged if there is none.",
        ),
    ] = None,
    raw: Annotated[
        bool,
        typer.Option(
            "--raw",
            help="Store the exact bytes of each line up to its newline. This keeps byte-order "
            "marks, carriage returns and blank lines.",
        ),
    ] = False,
    from_line: Annotated[
        int,
        number_option(
            meaning="Start at this line, to resume where an earlier run reported that it stopped."
        ),
    ] = 1,
    rate: Annotated[
        int | None,
        number_option(
            high=RATE_MAX, meaning="Send at most this many records per second, evenly spaced."
        ),
    ] = None,
    compression: CompressionOption = CompressionChoice.ZSTD,
    timeout: Annotated[
        int,
        number_option(
            high=TIMEOUT_S_MAX,
            metavar="SECONDS",
            meaning="How long to try to store a record before giving up.",
        ),
    ] = 30,
    report: Annotated[
        bool,
        typer.Option(
            "--report",
            help="Print the partition and offset of each record when it is acknowledged.",
        ),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
    *,
    key_field: KeyFieldOption = None,
    timestamp_field: TimestampFieldOption = None,
    timestamp_format: TimestampFormatOption = None,
    time_zone: TimeZoneOption = None,
    delimiter: DelimiterOption = None,
    columns: ColumnsOption = None,
    skip_lines: SkipLinesOption = None,
    decimal_mark: DecimalMarkOption = None,
    column_type: ColumnTypesOption = None,
    from_object: Annotated[
        int,
        number_option(
            meaning="Start at this object of a JSON array, as --from-line does for lines."
        ),
    ] = 1,
    schema_options: SchemaOptions,
    target: TargetCluster,
) -> None:
    r"""Write lines, CSV rows or JSON objects as records.

    Lines are sent as they are read. Exit code 0 means that the input has ended and a majority of
    the replicas has every record on disk. After Ctrl-C, the command waits for the records that it
    has sent, and exits with code 130. Whenever it ends early, it reports how many records are
    stored and the line to resume from.

    If the first line ends with \r\n, as in files saved on Windows, any line may. Trailing blank
    lines are skipped. Piped input that is read with a --format template is taken exactly: only \n
    ends a line, and a \r before it belongs to the value.

    -o json prints a summary. With --report, it prints one line of JSON per record instead.
    """
    headers = [parse_header(text) for text in header or []]
    timestamp_ms = None if timestamp is None else parse_time("--timestamp", timestamp)
    if from_line > 1 and from_object > 1:
        raise CommandFailed("--from-line and --from-object exclude each other", EXIT_USAGE)
    schema_choices = (schema_options.for_key(), schema_options.for_value())
    input_options = InputOptions(
        template=template,
        key=key,
        key_separator=key_separator,
        null=null,
        encoding=encoding,
        raw=raw,
        key_field=key_field,
        timestamp_field=timestamp_field,
        timestamp_format=timestamp_format,
        time_zone=time_zone,
        timestamp=timestamp,
        delimiter=delimiter,
        columns=columns,
        skip_lines=skip_lines,
        decimal_mark=decimal_mark,
        column_type=column_type or None,
        encoded=[
            schema_choice.part
            for schema_choice in schema_choices
            if schema_choice.subject is not None
        ],
    )
    input_descriptor = open_input(file)
    splitter, parse = input_options.build_splitter_and_parser(input_descriptor, file, print_note)
    if headers or partition is not None or timestamp_ms is not None:
        parse = parser.with_defaults(parse, headers, partition, timestamp_ms)
    if os.isatty(input_descriptor):
        echo(
            "reading from the terminal: each line becomes a record; Ctrl-D ends the input", err=True
        )

    should_show_progress = (
        sys.stderr.isatty() and not sys.stdin.isatty() and not (report and sys.stdout.isatty())
    )

    @explaining_denials(Operation.WRITE, topic="produce to")
    async def work() -> None:
        from streamlog.client import Producer
        from streamlog.tools.records.producing import ProduceInterrupted, ProduceRun

        logging.getLogger("streamlog.client").addHandler(
            EventNoteHandler(print_note, "timestamps_look_like_seconds", "records_expired_already")
        )
        progress = ProgressDisplay(shown=should_show_progress)
        pacer = None if rate is None else Pacer(rate, asyncio.get_running_loop().time)
        async with (
            Producer(
                **target.client_arguments(),
                compression=compression,
                delivery_timeout_ms=timeout * 1_000,
                policy=command_call_policy(),
            ) as producer,
            progress,
        ):
            progress.trouble = lambda: producer.last_error
            writer = await producer.writer(topic)  # Fail on an unknown topic before reading.
            if partition is not None:
                writer.queue_of(partition)
            parse_and_encode = parse
            if input_options.encoded:
                from streamlog.tools.record_formats.schema_input import with_schema_encoding

                key_serializer, value_serializer = [
                    await schema_choice.fetch_serializer(target) for schema_choice in schema_choices
                ]
                parse_and_encode = with_schema_encoding(
                    parse, key_serializer, value_serializer, is_table=input_options.is_csv_or_tsv
                )
            produce_run = ProduceRun(
                producer,
                writer,
                splitter,
                parse_and_encode,
                progress,
                separator=input_options.separator,
                start=("object", from_object) if from_object > 1 else ("line", from_line),
                pacer=pacer,
                report=ProduceReport(topic, output, each=report),
                note=print_note,
            )
            try:
                await produce_run.send_all(read_lines(input_descriptor, splitter))
            except ProduceInterrupted as interruption:
                echo(interruption.message, err=True)
                raise typer.Exit(interruption.exit_code) from None
        echo(produce_run.describe_outcome() + _throughput_text(progress), err=True)

    run_command(work(), target, missing_topic=f"'streamlog topic create {topic}' creates it")


def parse_header(text: str) -> tuple[str, bytes | None]:
    """Parse a value of `--header`. Raises CommandFailed."""
    name, equals_sign, value = text.partition("=")
    if not equals_sign or not name:
        raise CommandFailed(f"--header {text!r} is not NAME=VALUE", EXIT_USAGE)
    return name, os.fsencode(value)


def _throughput_text(progress: ProgressDisplay) -> str:
    """Describe the throughput, but only on a terminal, because it differs from run to run."""
    if not sys.stderr.isatty() or not progress.records:
        return ""
    return (
        f": {format_size(progress.size_bytes)} in {progress.seconds:.1f} s, "
        f"{progress.records / progress.seconds:,.0f} records/s"
    )


COMMAND = CliCommand(
    "produce",
    produce,
    "echo hello | streamlog produce greetings",
    "streamlog produce orders --key-separator : < orders.txt",
    "streamlog produce orders --file orders.txt -H source=import --null NULL",
    "streamlog produce orders --file orders.tsv -f '%k\\t%h{kind}\\t%v\\n' --rate 500",
    "streamlog produce rides --file rides.csv -f csv --key-field bike --timestamp-field start",
    "streamlog produce readings --file readings.json -f json --key-field sensor",
    "streamlog produce orders --file orders.json -f json --value-subject orders-value",
    "streamlog consume orders --from start:end -o json | streamlog produce copy -f json",
    "echo hello | streamlog produce greetings --report -o json",
    reference=template_fields_help(parser.TEMPLATE_LETTERS),
)
