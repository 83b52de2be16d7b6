"""The `streamlog group reset` command, which moves a running or stopped consumer group."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.completion import GroupName
from streamlog.cli.groups.delete import STOP_MEMBERS
from streamlog.cli.groups.offsets_file import read_offsets
from streamlog.cli.operators.waiting import advised
from streamlog.cli.options import DryRun
from streamlog.cli.output import Output, OutputOption, counted, note, say, table
from streamlog.cli.places import (
    Bounds,
    Offsets,
    Pair,
    Topics,
    bounds_of,
    offsets_at,
    parse_topics,
)
from streamlog.cli.records.positions import parse_place
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.places import OFFSET_MAX, PLACES, clipped
from streamlog.model.text import first_of
from streamlog.tools.records.selection import pairs_of

if TYPE_CHECKING:
    from streamlog.client import Admin, GroupPartitionLag


async def reset(
    admin: Admin,
    target: Target,
    group: GroupName,
    topics: Topics = None,
    to: Annotated[
        str | None,
        typer.Option(
            "--to",
            metavar="PLACE",
            help=f"Move to this position: {PLACES}.",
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
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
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
    from streamlog.client.operate.places import planned

    execute = execute and not dry_run
    options = {"--to": to, "--shift": shift, "--from-file": from_file}
    given = [name for name, value in options.items() if value is not None]
    if len(given) != 1:
        problem = (
            f"{' and '.join(given)} cannot be combined" if given else "the new position is missing"
        )
        raise CommandFailed(f"{problem}: give one of --to, --shift and --from-file", EXIT_USAGE)
    if create and shift is not None:
        raise CommandFailed(
            "--create cannot be combined with --shift, because a new group has no offsets",
            EXIT_USAGE,
        )
    choices = parse_topics(topics or [])
    place = None if to is None else parse_place("--to", to)
    by = None if shift is None else parse_shift(shift)
    in_file = None if from_file is None else read_offsets(from_file)

    known = await _partitions_of(admin, group, create=create)
    pairs = await pairs_of(admin, choices) if choices else [(p.topic, p.partition) for p in known]
    if in_file is not None:
        pairs = [pair for pair in in_file if not choices or pair in pairs]
    if not pairs:
        raise CommandFailed(
            f"there is nothing to set: {group} has no committed offsets or subscriptions "
            "there; name topics with --topic"
        )
    bounds = await bounds_of(admin, pairs)
    wanted: Offsets
    if by is not None:
        wanted = shifted(known, pairs, by)
    elif place is not None:
        wanted = await offsets_at(admin, target, place, bounds)
    else:
        wanted = {pair: in_file[pair] for pair in pairs} if in_file else {}
    if by is None:
        refuse_outside(wanted, bounds)
    elif limited := sum(clipped(at, bounds[pair]) != at for pair, at in wanted.items()):
        note(
            "the shift is limited by the start or end of the log in "
            f"{counted(limited, 'partition')}"
        )

    rows = planned(known, bounds, wanted)
    changes = {
        (row["topic"], row["partition"]): row["new_offset"]
        for row in rows
        if row["offset"] != row["new_offset"]
    }
    epoch = None
    if changes and execute:
        epoch = await _apply(admin, group, changes, create=create)
    summary = f"{'set' if execute else 'would set'} {counted(len(changes), 'committed offset')} of {group}"
    if not changes:
        summary = f"{group} is there already"
    say(
        "\n".join([*([table(rows)] if rows else []), summary]),
        {
            "group": group,
            "dry_run": not execute,
            "epoch": epoch,
            "changed": len(changes),
            "partitions": rows,
        },
        output,
    )
    if changes and not execute:
        typer.echo("nothing was changed; add --yes to apply it", err=True)


def parse_shift(text: str) -> int:
    """Parse the value of `--shift`. Raises CommandFailed."""
    if not re.fullmatch(r"[+-][0-9]{1,19}", text) or abs(int(text)) > OFFSET_MAX:
        raise CommandFailed(
            f"--shift {text!r} is not a signed number of offsets, such as +100 or -100", EXIT_USAGE
        )
    return int(text)


async def _partitions_of(admin: Admin, group: str, *, create: bool) -> Iterable[GroupPartitionLag]:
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


def shifted(known: Iterable[GroupPartitionLag], pairs: Iterable[Pair], by: int) -> Offsets:
    """Return the committed offsets moved by `by`. Partitions without one are skipped."""
    from streamlog.client.operate.places import committed_offsets

    committed = committed_offsets(known)
    without = [pair for pair in pairs if pair not in committed]
    if without:
        note(
            f"skipped {counted(len(without), 'partition')} without a committed "
            f"offset, such as {without[0][0]}/{without[0][1]}"
        )
    return {pair: committed[pair] + by for pair in pairs if pair in committed}


def refuse_outside(wanted: Offsets, bounds: Bounds) -> None:
    """Raise CommandFailed if any offset is outside its log."""
    from streamlog.client.operate.places import outside

    if refused := outside(wanted, bounds):
        raise CommandFailed(f"out of range: offset {first_of(refused)}; nothing was changed")


async def _apply(
    admin: Admin, group: str, changes: dict[tuple[str, int], int], *, create: bool
) -> int:
    """Set the offsets, and return the group's epoch. Raises CommandFailed or ClientError."""
    from streamlog.client import ClientError

    with advised():
        try:
            return await admin.reset_group_offsets(group, changes, create=create)
        except ClientError as error:
            # Staged offsets have the same reason, with their own advice and no count of members.
            if error.reason == "GROUP_NOT_EMPTY" and "value" in error.metadata:
                raise CommandFailed(f"{error}; {STOP_MEMBERS}") from error
            raise
