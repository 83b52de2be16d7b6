"""The `streamlog group list` and `describe` commands."""

from __future__ import annotations

import asyncio
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import GroupName
from streamlog.cli.groups.rows import as_csv, as_text, row_of
from streamlog.cli.groups.screens import GroupScreen, draw_list
from streamlog.cli.names import NO_GROUPS
from streamlog.cli.output import Output, OutputOption, echo, say, show
from streamlog.cli.transactions.holds import find_holds, holds_field
from streamlog.cli.watching import Interval, Number, Watch, watch
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin, GroupDescription, GroupListing

DESCRIBED_AT_ONCE: Final = 8


class DescribeOutput(StrEnum):
    """The output formats of `group describe`."""

    TABLE = "table"
    JSON = "json"
    CSV = "csv"


async def list_groups(
    admin: Admin,
    lag: Annotated[
        bool,
        typer.Option("--lag", help="Also show the lag. This needs an extra request per group."),
    ] = False,
    watched: Watch = False,
    interval: Interval = 2,
    number: Number = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """List consumer groups.

    A group is EMPTY when it has no members. Its committed offsets are then kept for a limited time.
    It is RECONCILING while partitions move between members, and STABLE otherwise.
    """
    _check_watch(watched, number)

    async def look() -> list[dict[str, Any]]:
        listed = await admin.list_groups()
        if not lag:
            return [_row(each) for each in listed]
        limit = asyncio.Semaphore(DESCRIBED_AT_ONCE)
        found = await asyncio.gather(*(_described(admin, each.name, limit) for each in listed))
        return [
            _row(each)
            | {
                "lag_records": group and group.lag_records,
                "lag_seconds": group and group.lag_seconds,
                "findings": group and len(group.findings),
            }
            for each, group in zip(listed, found, strict=True)
        ]

    if watched:
        await watch(look, draw_list(output), interval, output, number=number)
    else:
        show(await look(), output, none=NO_GROUPS)


def _row(each: GroupListing) -> dict[str, Any]:
    return {
        "group": each.name,
        "phase": each.phase.value,
        "members": each.member_count,
        "positions": each.offset_count,
        "assignor": each.assignor or None,
        "epoch": each.epoch,
        "coordinator": each.coordinator_node_id,
    }


async def _described(admin: Admin, name: str, limit: asyncio.Semaphore) -> GroupDescription | None:
    """Describe a consumer group. Return None if it is gone or its coordinator does not answer."""
    from streamlog.client import ClientError, GroupUnknown

    async with limit:
        try:
            return await admin.describe_group(name)
        except GroupUnknown:
            return None
        except ClientError as error:
            if error.retriable:
                return None
            raise


async def describe(
    admin: Admin,
    group: GroupName,
    watched: Watch = False,
    interval: Interval = 2,
    number: Number = None,
    output: Annotated[
        DescribeOutput,
        typer.Option(
            "--output", "-o", help="Print a table, or JSON or CSV for programs and 'group reset'."
        ),
    ] = DescribeOutput.TABLE,
) -> None:
    """Show a group's lag, members, offsets and rebalances.

    The lag is the number of offsets from the oldest unread record to the end, and the lag time is
    the age of that record. Problems are listed first, such as a member that makes no progress, a
    partition without an owner, or a missing topic. A record is named as the cause only when a
    member reports that it holds that record.

    With --watch, the command keeps showing the lag and its change per second, with the largest lag
    first.
    """
    _check_watch(watched, number)
    if output is DescribeOutput.CSV:
        if watched:
            raise CommandFailed(
                "--watch works with -o table and -o json, not with -o csv", EXIT_USAGE
            )
        echo(as_csv(await admin.describe_group(group)), nl=False)
        return
    form = Output(output.value)
    if watched:
        screen = GroupScreen(form)
        await watch(lambda: admin.describe_group(group), screen.draw, interval, form, number=number)
    else:
        described = await admin.describe_group(group)
        behind = {(p.topic, p.partition) for p in described.partitions if p.lag_records != 0}
        holds = await find_holds(admin, lambda *pair: pair in behind, group)
        say(as_text(described, holds), row_of(described) | holds_field(holds), form)


def _check_watch(watched: bool, number: int | None) -> None:
    if number is not None and not watched:
        raise CommandFailed("-n needs --watch", EXIT_USAGE)
