"""The `streamlog consume` command, which prints records."""

from __future__ import annotations

import os
import sys
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.completion import complete_groups, complete_topics
from streamlog.cli.options import PartitionsOption, number_option, template_fields_help
from streamlog.cli.output import format_partition_list, print_note
from streamlog.cli.records.decoding import DisplayDecoder, NoDecodeFlag
from streamlog.cli.records.denials import explaining_denials
from streamlog.cli.records.positions import group_reset_policy, parse_position_range
from streamlog.cli.records.printer import (
    TEMPLATE_FIELDS,
    Printer,
    StandardOutputSink,
    format_raw_value,
    format_record_as_json,
    make_template_printer,
    with_terminal_escaping,
)
from streamlog.cli.remote import command_call_policy, new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import Operation
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import (
    POSITION_FORMS_HELP,
    PartitionSelection,
    PositionRange,
    PositionSpec,
)

if TYPE_CHECKING:
    from streamlog.client import PositionReset, TopicPartition

DEFAULT_TEMPLATE = r"%v\n"


class ConsumeOutputFormat(StrEnum):
    """The output formats of `consume`."""

    TEXT = "text"
    JSON = "json"
    RAW = "raw"


def consume(
    topics: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC...", help="Topics to read.", autocompletion=complete_topics),
    ] = None,
    group: Annotated[
        str | None,
        typer.Option(
            "--group",
            "-g",
            metavar="NAME",
            help="Read as a member of this consumer group. Start at its committed offsets, "
            "and commit the records that were printed.",
            autocompletion=complete_groups,
        ),
    ] = None,
    pattern: Annotated[
        str,
        typer.Option(
            "--pattern",
            metavar="PATTERN",
            help="With --group, also read current and future topics whose whole name matches "
            "this pattern, such as 'orders-.*'.",
        ),
    ] = "",
    start: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="PLACE",
            help=f"Where to start: {POSITION_FORMS_HELP}. Add a colon and a second position to set where to "
            "stop, as in start:end, 100:200 or -2h:-1h. Default: end. With --group, it "
            "applies only to partitions without a committed offset, and the default is "
            "start.",
        ),
    ] = None,
    count: Annotated[
        int | None,
        number_option("-n", "--number", meaning="Stop after this many records."),
    ] = None,
    partitions: PartitionsOption = None,
    exit_at_end: Annotated[
        bool, typer.Option("--exit", "-e", help="Stop at the end instead of waiting for more.")
    ] = False,
    template: Annotated[
        str | None,
        typer.Option(
            "--format",
            "-f",
            metavar="TEMPLATE",
            help="The template for each record. Its fields are listed below. Default: "
            f"{DEFAULT_TEMPLATE}",
        ),
    ] = None,
    output: Annotated[
        ConsumeOutputFormat,
        typer.Option(
            "--output",
            "-o",
            help="text uses --format. json prints one object per line. raw prints the stored values "
            "without separators.",
        ),
    ] = ConsumeOutputFormat.TEXT,
    rack: Annotated[
        str,
        typer.Option(
            "--rack", metavar="NAME", help="Read from replicas in this rack, including followers."
        ),
    ] = "",
    *,
    no_decode: NoDecodeFlag = False,
    target: TargetCluster,
) -> None:
    """Print the records of topics.

    New records are printed as they arrive, until Ctrl-C. Use -n to stop after a number of records,
    or --exit to stop at the end.

    With --group, several of these commands share the partitions, and each starts at the consumer
    group's committed offsets. 'streamlog group describe' shows those offsets.

    Keys and values that have a registered schema are decoded, and their fields are printed as JSON.
    --no-decode, -o raw, %v{hex} and %v{base64} print their stored bytes.

    In JSON, bytes that are not UTF-8 are encoded as base64 and marked with "value_encoding":
    "base64". Control characters are escaped on a terminal. A pipe receives them unchanged.
    """
    topic_names = list(dict.fromkeys(topics or []))
    if not topic_names and not pattern:
        raise CommandFailed(
            "Missing argument 'TOPIC...'; see 'streamlog consume --help'", EXIT_USAGE
        )
    if pattern and group is None:
        raise CommandFailed("--pattern needs --group", EXIT_USAGE)
    if group is not None and partitions:
        raise CommandFailed(
            "--partition cannot be combined with --group, which assigns the partitions", EXIT_USAGE
        )
    position_range = parse_position_range("--from", start or ("end" if group is None else "start"))
    reset_policy = group_reset_policy(position_range) if group is not None else "earliest"
    if exit_at_end and position_range.until is None:
        position_range = PositionRange(position_range.start, PositionSpec("end"))
    decoder = DisplayDecoder(
        None
        if no_decode or output is ConsumeOutputFormat.RAW
        else partial(new_admin_client, target)
    )
    sink = StandardOutputSink(_choose_printer(output, template, decoder), decoder)
    partition_numbers = tuple(dict.fromkeys(partitions or ())) or None
    selections = [PartitionSelection(name, partition_numbers) for name in topic_names]

    @explaining_denials(Operation.READ, topic="consume from")
    async def read_range() -> int:
        from streamlog.client import Consumer
        from streamlog.tools.records.consuming import RangeConsumeRun

        async with (
            Consumer(
                **target.client_arguments(),
                # A bounded range must be read completely. An unbounded read skips deleted records.
                below_start="earliest" if position_range.until is None else "error",
                on_reset=note_deleted_records,
                rack=rack,
                policy=command_call_policy(),
            ) as consumer,
            new_admin_client(target) as admin,
            decoder,
        ):
            consume_run = RangeConsumeRun(consumer, admin, selections)
            await consume_run.assign_range(
                position_range,
                lambda: Consumer(**target.client_arguments(), policy=command_call_policy()),
            )
            if (
                position_range.until is None
                and position_range.start == PositionSpec("end")
                and sys.stdout.isatty()
            ):
                typer.echo(
                    "waiting for new records (--from start shows the existing ones)", err=True
                )
            return await consume_run.copy_to(sink, count)

    @explaining_denials(Operation.READ, topic="consume from", group="consume in")
    async def read_as_member() -> int:
        from streamlog.client import Consumer
        from streamlog.tools.records.group_consuming import GroupConsumeRun

        async with (
            decoder,
            Consumer(
                **target.client_arguments(),
                group=group,
                topics=topic_names,
                pattern=pattern,
                rack=rack,
                no_position=reset_policy,
                below_start="earliest",
                on_reset=note_deleted_records,
                on_assigned=partial(note_assignment_change, "reads"),
                on_revoked=partial(note_assignment_change, "gives up"),
                on_lost=partial(note_assignment_change, "gives up"),
                client_id=f"streamlog consume (pid {os.getpid()})",
                policy=command_call_policy(),
            ) as consumer,
        ):
            return await GroupConsumeRun(consumer, print_note, exit_at_end=exit_at_end).copy_to(
                sink, count
            )

    printed_count = run_command(read_range() if group is None else read_as_member(), target)
    if not printed_count and sys.stderr.isatty():
        empty_text = (
            "no records in that range"
            if group is None
            else "no records that the group has not read"
        )
        typer.echo(empty_text, err=True)


def _choose_printer(
    output: ConsumeOutputFormat, template: str | None, decoder: DisplayDecoder
) -> Printer:
    """Return the printer that the options select. Raises CommandFailed."""
    if (
        template == "json" and output is not ConsumeOutputFormat.RAW
    ):  # `produce` spells it `-f json`.
        output = ConsumeOutputFormat.JSON
        template = None
    if template is not None and output is not ConsumeOutputFormat.TEXT:
        raise CommandFailed(f"--format works with -o text, not with -o {output}", EXIT_USAGE)
    match output:
        case ConsumeOutputFormat.JSON:
            return with_terminal_escaping(partial(format_record_as_json, decoding=decoder))
        case ConsumeOutputFormat.RAW:
            return with_terminal_escaping(format_raw_value)
        case ConsumeOutputFormat.TEXT:
            return make_template_printer(
                DEFAULT_TEMPLATE if template is None else template, decoder
            )


def note_deleted_records(reset: PositionReset) -> None:
    """Report that records were deleted before they could be printed."""
    print_note(
        f"{reset.topic}/{reset.partition} now begins at offset {reset.to_offset}; "
        f"the records from offset {reset.from_offset} up to there were deleted before "
        "they could be read"
    )


def note_assignment_change(what: str, partitions: list[TopicPartition]) -> None:
    """Tell a terminal's user which partitions this consumer gained or lost in a rebalance.

    This explains why the output pauses.
    """
    if partitions and sys.stderr.isatty():
        print_note(f"this member {what} {format_partition_list(sorted(partitions))}")


COMMAND = CliCommand(
    "consume",
    consume,
    "streamlog consume orders",
    "streamlog consume orders --from start --exit",
    "streamlog consume orders --from -10 -f '%p %o %k %v\\n'",
    "streamlog consume orders --from -1h:end -o json",
    "streamlog consume orders --from 2026-01-31T00:00Z:2026-02-01T00:00Z",
    "streamlog consume orders -p 0 -p 2 --from 100:200 -f '%T{iso} %h{%k=%v,} %v{hex}\\n'",
    "streamlog consume orders payments -n 5 -f '%t %v\\n'",
    "streamlog consume orders payments --group billing",
    "streamlog consume orders --group billing --exit -o json",
    "streamlog consume --group audit --pattern 'orders-.*' --from -1h",
    reference=template_fields_help(TEMPLATE_FIELDS),
)
