"""The `streamlog group list` and `describe` commands."""

from __future__ import annotations

import asyncio
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import GroupArgument
from streamlog.cli.groups.rows import group_as_csv, group_as_json, group_as_text
from streamlog.cli.groups.screens import GroupWatchRenderer, make_list_renderer
from streamlog.cli.names import NO_GROUPS_HINT
from streamlog.cli.output import OutputFormat, OutputOption, echo, print_result, print_rows
from streamlog.cli.transactions.holds import blocking_transactions_json, find_blocking_transactions
from streamlog.cli.watching import IntervalOption, RefreshCountOption, WatchFlag, watch
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin, GroupDescription, GroupListing

CONCURRENT_DESCRIBES_MAX: Final = 8


class DescribeOutputFormat(StrEnum):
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
    watched: WatchFlag = False,
    interval: IntervalOption = 2,
    number: RefreshCountOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List consumer groups.

    A group is EMPTY when it has no members. Its committed offsets are then kept for a limited time.
    It is RECONCILING while partitions move between members, and STABLE otherwise.
    """
    _check_watch_options(watched, number)

    async def fetch_rows() -> list[dict[str, Any]]:
        group_listings = await admin.list_groups()
        if not lag:
            return [_group_listing_row(listing) for listing in group_listings]
        describe_semaphore = asyncio.Semaphore(CONCURRENT_DESCRIBES_MAX)
        descriptions = await asyncio.gather(
            *(
                _describe_if_available(admin, listing.name, describe_semaphore)
                for listing in group_listings
            )
        )
        return [
            _group_listing_row(listing)
            | {
                "lag_records": group and group.lag_records,
                "lag_seconds": group and group.lag_seconds,
                "findings": group and len(group.findings),
            }
            for listing, group in zip(group_listings, descriptions, strict=True)
        ]

    if watched:
        await watch(fetch_rows, make_list_renderer(output), interval, output, number=number)
    else:
        print_rows(await fetch_rows(), output, none=NO_GROUPS_HINT)


def _group_listing_row(listing: GroupListing) -> dict[str, Any]:
    return {
        "group": listing.name,
        "phase": listing.phase.value,
        "members": listing.member_count,
        "positions": listing.offset_count,
        "assignor": listing.assignor or None,
        "epoch": listing.epoch,
        "coordinator": listing.coordinator_node_id,
    }


async def _describe_if_available(
    admin: Admin, group_name: str, describe_semaphore: asyncio.Semaphore
) -> GroupDescription | None:
    """Describe a consumer group. Return None if it is gone or its coordinator does not answer."""
    from streamlog.client import ClientError, GroupUnknown

    async with describe_semaphore:
        try:
            return await admin.describe_group(group_name)
        except GroupUnknown:
            return None
        except ClientError as error:
            if error.retriable:
                return None
            raise


async def describe_group(
    admin: Admin,
    group: GroupArgument,
    watched: WatchFlag = False,
    interval: IntervalOption = 2,
    number: RefreshCountOption = None,
    output: Annotated[
        DescribeOutputFormat,
        typer.Option(
            "--output", "-o", help="Print a table, or JSON or CSV for programs and 'group reset'."
        ),
    ] = DescribeOutputFormat.TABLE,
) -> None:
    """Show a group's lag, members, offsets and rebalances.

    The lag is the number of offsets from the oldest unread record to the end, and the lag time is
    the age of that record. Problems are listed first, such as a member that makes no progress, a
    partition without an owner, or a missing topic. A record is named as the cause only when a
    member reports that it holds that record.

    With --watch, the command keeps showing the lag and its change per second, with the largest lag
    first.
    """
    _check_watch_options(watched, number)
    if output is DescribeOutputFormat.CSV:
        if watched:
            raise CommandFailed(
                "--watch works with -o table and -o json, not with -o csv", EXIT_USAGE
            )
        echo(group_as_csv(await admin.describe_group(group)), nl=False)
        return
    output_format = OutputFormat(output.value)
    if watched:
        renderer = GroupWatchRenderer(output_format)
        await watch(
            lambda: admin.describe_group(group),
            renderer.draw,
            interval,
            output_format,
            number=number,
        )
    else:
        description = await admin.describe_group(group)
        lagging_partitions = {
            (partition.topic, partition.partition)
            for partition in description.partitions
            if partition.lag_records != 0
        }
        blocking_transactions = await find_blocking_transactions(
            admin, lambda *partition_key: partition_key in lagging_partitions, group
        )
        print_result(
            group_as_text(description, blocking_transactions),
            group_as_json(description) | blocking_transactions_json(blocking_transactions),
            output_format,
        )


def _check_watch_options(should_watch: bool, refresh_count: int | None) -> None:
    if refresh_count is not None and not should_watch:
        raise CommandFailed("-n needs --watch", EXIT_USAGE)
