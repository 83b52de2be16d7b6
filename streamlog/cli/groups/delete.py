"""The `streamlog group delete` and `delete-offsets` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from streamlog.cli.completion import GroupName
from streamlog.cli.confirm import confirm
from streamlog.cli.operators.waiting import advised
from streamlog.cli.options import DryRun, Yes
from streamlog.cli.output import Output, OutputOption, counted, say
from streamlog.cli.places import Topics, parse_topics
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.records.selection import pairs_of

if TYPE_CHECKING:
    from streamlog.client import Admin

STOP_MEMBERS: Final = "stop its members first ('streamlog group describe' names them)"


async def delete(
    admin: Admin,
    target: Target,
    group: GroupName,
    dry_run: DryRun = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a consumer group that has no members.

    Its committed offsets are deleted too. Consumers that later join a group of this name start at
    their own configured position.
    """
    found = await admin.describe_group(group, lag=False)
    if found.members:
        members = counted(len(found.members), "member")
        raise CommandFailed(f"{group} has {members}; {STOP_MEMBERS}")
    count = sum(each.committed is not None for each in found.partitions)
    if not dry_run:
        offsets = counted(count, "committed offset")
        await confirm(f"delete group {group} with {offsets} at {target.bootstrap}?", yes=yes)
        with advised():  # GROUP_NOT_EMPTY says whether a new member or a transaction is the cause.
            count = await admin.delete_group(group)
    say(
        f"{'would delete' if dry_run else 'deleted'} {group}: {counted(count, 'committed offset')}",
        {"group": group, "positions": count, "dry_run": dry_run},
        output,
    )


async def delete_offsets(
    admin: Admin,
    target: Target,
    group: GroupName,
    topics: Topics = None,
    dry_run: DryRun = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a group's offsets in topics it no longer reads.

    No member of the consumer group may be subscribed to these topics.
    """
    choices = parse_topics(topics or [])
    if not choices:
        raise CommandFailed("name the topics with --topic", EXIT_USAGE)
    committed = await admin.group_offsets(group)
    pairs = [pair for pair in await pairs_of(admin, choices) if pair in committed]
    count = len(pairs)
    if pairs and not dry_run:
        offsets = counted(count, "committed offset")
        await confirm(f"delete {offsets} of {group} at {target.bootstrap}?", yes=yes)
        with advised(
            GROUP_SUBSCRIBED="stop the members, or set the offsets with 'streamlog group reset'"
        ):
            count = await admin.delete_group_offsets(group, pairs)
    say(
        f"{'would delete' if dry_run else 'deleted'} {counted(count, 'committed offset')} of {group}",
        {"group": group, "positions": count, "dry_run": dry_run},
        output,
    )
