"""The `streamlog group delete` and `delete-offsets` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from streamlog.cli.completion import GroupArgument
from streamlog.cli.confirm import confirm
from streamlog.cli.operators.waiting import with_error_advice
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_result
from streamlog.cli.places import TopicPartitionsOption, parse_topic_selections
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.records.selection import selected_partitions

if TYPE_CHECKING:
    from streamlog.client import Admin

STOP_MEMBERS_ADVICE: Final = "stop its members first ('streamlog group describe' names them)"


async def delete_group(
    admin: Admin,
    target: TargetCluster,
    group: GroupArgument,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a consumer group that has no members.

    Its committed offsets are deleted too. Consumers that later join a group of this name start at
    their own configured position.
    """
    description = await admin.describe_group(group, lag=False)
    if description.members:
        members_text = format_count(len(description.members), "member")
        raise CommandFailed(f"{group} has {members_text}; {STOP_MEMBERS_ADVICE}")
    offset_count = sum(partition.committed is not None for partition in description.partitions)
    if not dry_run:
        offsets_text = format_count(offset_count, "committed offset")
        await confirm(f"delete group {group} with {offsets_text} at {target.bootstrap}?", yes=yes)
        with (
            with_error_advice()
        ):  # GROUP_NOT_EMPTY says whether a new member or a transaction is the cause.
            offset_count = await admin.delete_group(group)
    print_result(
        f"{'would delete' if dry_run else 'deleted'} {group}: {format_count(offset_count, 'committed offset')}",
        {"group": group, "positions": offset_count, "dry_run": dry_run},
        output,
    )


async def delete_offsets(
    admin: Admin,
    target: TargetCluster,
    group: GroupArgument,
    topics: TopicPartitionsOption = None,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a group's offsets in topics it no longer reads.

    No member of the consumer group may be subscribed to these topics.
    """
    selections = parse_topic_selections(topics or [])
    if not selections:
        raise CommandFailed("name the topics with --topic", EXIT_USAGE)
    committed_offsets = await admin.group_offsets(group)
    partition_keys = [
        partition_key
        for partition_key in await selected_partitions(admin, selections)
        if partition_key in committed_offsets
    ]
    offset_count = len(partition_keys)
    if partition_keys and not dry_run:
        offsets_text = format_count(offset_count, "committed offset")
        await confirm(f"delete {offsets_text} of {group} at {target.bootstrap}?", yes=yes)
        with with_error_advice(
            GROUP_SUBSCRIBED="stop the members, or set the offsets with 'streamlog group reset'"
        ):
            offset_count = await admin.delete_group_offsets(group, partition_keys)
    print_result(
        f"{'would delete' if dry_run else 'deleted'} {format_count(offset_count, 'committed offset')} of {group}",
        {"group": group, "positions": offset_count, "dry_run": dry_run},
        output,
    )
