"""The `streamlog group reset` command, which sets a consumer group's committed offsets.

The group may be running or stopped.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.completion import GroupArgument
from streamlog.cli.groups.delete import STOP_MEMBERS_ADVICE
from streamlog.cli.groups.offsets_file import read_offsets
from streamlog.cli.operators.waiting import with_error_advice
from streamlog.cli.options import DryRunFlag
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_table,
    print_note,
    print_result,
)
from streamlog.cli.places import (
    BoundsByPartition,
    OffsetsByPartition,
    PartitionKey,
    TopicPartitionsOption,
    fetch_log_bounds,
    parse_topic_selections,
    resolve_position_to_offsets,
)
from streamlog.cli.records.positions import parse_position_option
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import OFFSET_MAX, POSITION_FORMS_HELP, clamp_offset
from streamlog.model.text import join_first_few
from streamlog.tools.records.selection import selected_partitions

if TYPE_CHECKING:
    from streamlog.client import Admin, GroupPartitionLag


async def reset_offsets(
    admin: Admin,
    target: TargetCluster,
    group: GroupArgument,
    topics: TopicPartitionsOption = None,
    to: Annotated[
        str | None,
        typer.Option(
            "--to",
            metavar="PLACE",
            help=f"Move to this position: {POSITION_FORMS_HELP}.",
        ),
    ] = None,
    shift: Annotated[
        str | None,
        typer.Option(
            "--shift",
            metavar="±N",
            help="Move by this many offsets from the committed offset, within the bounds of "
            "the log: -100 rereads, and +100 skips. In a topic that is compacted or has no dense "
            "offsets, not every offset is a record. --to -100 counts records in any topic.",
        ),
    ] = None,
    from_file: Annotated[
        str | None,
        typer.Option(
            "--from-file",
            metavar="FILE",
            help="Move to the offsets in a file. It holds the output of 'group describe -o "
            "json' or '-o csv', or lines of topic,partition,offset. '-' reads standard "
            "input.",
        ),
    ] = None,
    create: Annotated[
        bool,
        typer.Option("--create", help="Create the consumer group if it does not exist."),
    ] = False,
    execute: Annotated[
        bool,
        typer.Option(
            "--yes",
            "--execute",
            "-y",
            help="Apply the change. Without this option it is only shown.",
        ),
    ] = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Set committed offsets, to reread or skip records.

    Without --yes, the command only shows what would change. Without --topic, it applies to every
    partition that the consumer group subscribes to or has a committed offset for. An offset outside
    the log is refused.

    Members can keep running. The owner of an affected partition loses it and gets it back at the
    new offset, and its pending commit is refused. Members that use Kafka's classic protocol must be
    stopped first.

    To undo a reset, save its -o json output and pass that to --from-file.
    """
    from streamlog.client.operate.places import plan_offset_reset

    execute = execute and not dry_run
    position_options = {"--to": to, "--shift": shift, "--from-file": from_file}
    given_options = [name for name, value in position_options.items() if value is not None]
    if len(given_options) != 1:
        problem = (
            f"{' and '.join(given_options)} cannot be combined"
            if given_options
            else "the new position is missing"
        )
        raise CommandFailed(f"{problem}: give one of --to, --shift and --from-file", EXIT_USAGE)
    if create and shift is not None:
        raise CommandFailed(
            "--create cannot be combined with --shift, because a new group has no offsets",
            EXIT_USAGE,
        )
    selections = parse_topic_selections(topics or [])
    position = None if to is None else parse_position_option("--to", to)
    shift_amount = None if shift is None else parse_shift(shift)
    file_offsets = None if from_file is None else read_offsets(from_file)

    group_partitions = await _fetch_group_partitions(admin, group, create=create)
    partition_keys = (
        await selected_partitions(admin, selections)
        if selections
        else [(partition.topic, partition.partition) for partition in group_partitions]
    )
    if file_offsets is not None:
        partition_keys = [
            partition_key
            for partition_key in file_offsets
            if not selections or partition_key in partition_keys
        ]
    if not partition_keys:
        raise CommandFailed(
            f"there is nothing to set: {group} has no committed offsets or subscriptions "
            "there; name topics with --topic"
        )
    log_bounds = await fetch_log_bounds(admin, partition_keys)
    new_offsets: OffsetsByPartition
    if shift_amount is not None:
        new_offsets = shifted_offsets(group_partitions, partition_keys, shift_amount)
    elif position is not None:
        new_offsets = await resolve_position_to_offsets(admin, target, position, log_bounds)
    else:
        new_offsets = (
            {partition_key: file_offsets[partition_key] for partition_key in partition_keys}
            if file_offsets
            else {}
        )
    if shift_amount is None:
        check_offsets_in_range(new_offsets, log_bounds)
    elif clamped_count := sum(
        clamp_offset(offset, log_bounds[partition_key]) != offset
        for partition_key, offset in new_offsets.items()
    ):
        print_note(
            "the shift is limited by the start or end of the log in "
            f"{format_count(clamped_count, 'partition')}"
        )

    rows = plan_offset_reset(group_partitions, log_bounds, new_offsets)
    changed_offsets = {
        (row["topic"], row["partition"]): row["new_offset"]
        for row in rows
        if row["offset"] != row["new_offset"]
    }
    epoch = None
    if changed_offsets and execute:
        epoch = await _reset_committed_offsets(admin, group, changed_offsets, create=create)
    summary = f"{'set' if execute else 'would set'} {format_count(len(changed_offsets), 'committed offset')} of {group}"
    if not changed_offsets:
        summary = f"{group} is there already"
    print_result(
        "\n".join([*([format_table(rows)] if rows else []), summary]),
        {
            "group": group,
            "dry_run": not execute,
            "epoch": epoch,
            "changed": len(changed_offsets),
            "partitions": rows,
        },
        output,
    )
    if changed_offsets and not execute:
        typer.echo("nothing was changed; add --yes to apply it", err=True)


def parse_shift(text: str) -> int:
    """Parse the value of `--shift`. Raises CommandFailed."""
    if not re.fullmatch(r"[+-][0-9]{1,19}", text) or abs(int(text)) > OFFSET_MAX:
        raise CommandFailed(
            f"--shift {text!r} is not a signed number of offsets, such as +100 or -100", EXIT_USAGE
        )
    return int(text)


async def _fetch_group_partitions(
    admin: Admin, group: str, *, create: bool
) -> Iterable[GroupPartitionLag]:
    """Return the partitions that the consumer group subscribes to or has offsets for.

    With `create`, a missing group has no partitions instead of being an error.
    """
    from streamlog.client import GroupUnknown

    try:
        return (await admin.describe_group(group, lag=False)).partitions
    except GroupUnknown:
        if create:
            return ()
        raise


def shifted_offsets(
    group_partitions: Iterable[GroupPartitionLag],
    partition_keys: Iterable[PartitionKey],
    shift_amount: int,
) -> OffsetsByPartition:
    """Add `shift_amount` to each partition's committed offset. Skip partitions that have no committed offset."""
    from streamlog.client.operate.places import committed_offsets

    offsets_by_partition = committed_offsets(group_partitions)
    skipped_partitions = [
        partition_key
        for partition_key in partition_keys
        if partition_key not in offsets_by_partition
    ]
    if skipped_partitions:
        print_note(
            f"skipped {format_count(len(skipped_partitions), 'partition')} without a committed "
            f"offset, such as {skipped_partitions[0][0]}/{skipped_partitions[0][1]}"
        )
    return {
        partition_key: offsets_by_partition[partition_key] + shift_amount
        for partition_key in partition_keys
        if partition_key in offsets_by_partition
    }


def check_offsets_in_range(wanted: OffsetsByPartition, bounds: BoundsByPartition) -> None:
    """Raise CommandFailed if a requested offset is before the start or after the end of its partition."""
    from streamlog.client.operate.places import describe_out_of_range

    if out_of_range_texts := describe_out_of_range(wanted, bounds):
        raise CommandFailed(
            f"out of range: offset {join_first_few(out_of_range_texts)}; nothing was changed"
        )


async def _reset_committed_offsets(
    admin: Admin, group: str, changed_offsets: dict[tuple[str, int], int], *, create: bool
) -> int:
    """Reset the group's committed offsets, and return its epoch. Raises CommandFailed or ClientError."""
    from streamlog.client import ClientError

    with with_error_advice():
        try:
            return await admin.reset_group_offsets(group, changed_offsets, create=create)
        except ClientError as error:
            # Staged offsets have the same reason, with their own advice and no count of members.
            if error.reason == "GROUP_NOT_EMPTY" and "value" in error.metadata:
                raise CommandFailed(f"{error}; {STOP_MEMBERS_ADVICE}") from error
            raise
