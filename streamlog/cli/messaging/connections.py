"""The `streamlog messaging connection` and `streamlog messaging consumer` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.options import (
    AnyVhost,
    Preview,
    note_unreachable,
    proceeds,
    show_all,
)
from streamlog.cli.names import hint
from streamlog.cli.options import Yes
from streamlog.cli.output import Output, OutputOption, say
from streamlog.cli.target import Target
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin

CONSUMER_COLUMNS: Final = ("tag", "connection_id", "user", "prefetch", "unacknowledged", "flags")


async def list_connections(
    admin: Admin, vhost: AnyVhost = None, output: OutputOption = Output.TABLE
) -> None:
    """List the connections of messaging clients, oldest first."""
    listing = await admin.list_connections(vhost=vhost)
    found = sorted(listing.items, key=lambda each: each.opened_at_ms)
    columns = ["connection_id", "protocol", "vhost", "user", "address", "name", "client"]
    columns += ["opened_at_ms", "channels", "consumers", "unacknowledged"]
    if any(each.blocked_reason for each in found):
        columns += ["blocked_ms", "blocked_reason"]
    show_all(found, output, "connections", columns)
    note_unreachable(listing, "connections")


async def close(
    admin: Admin,
    target: Target,
    connection_id: Annotated[str, typer.Argument(metavar="ID", help="The id of the connection.")],
    reason: Annotated[
        str, typer.Option(metavar="TEXT", help="An explanation for the client.", show_default=False)
    ] = "",
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Close a connection.

    Its unacknowledged messages return to their queues, and its exclusive queues are deleted. Most
    clients connect again by themselves.
    """
    known = {each.connection_id: each.address for each in (await admin.list_connections()).items}
    action = f"close the connection {connection_id} ({known.get(connection_id, 'not listed')})"
    if not await proceeds(action, target, output, dry_run=dry_run, yes=yes):
        return
    if not await admin.close_connection(connection_id, reason=reason):
        advice = hint("messaging connection", connection_id, ())
        raise CommandFailed(f"there is no connection {connection_id}; {advice}")
    say(f"closed the connection {connection_id}", {"closed": True}, output)


async def list_consumers(
    admin: Admin,
    vhost: AnyVhost = None,
    queue: Annotated[
        str | None, typer.Option(metavar="NAME", help="Only the consumers of this queue.")
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """List the AMQP consumers of all nodes."""
    listing = await admin.list_consumers(vhost=vhost, queue=queue)
    found = sorted(listing.items, key=lambda each: (each.vhost, each.queue))
    noun = f"consumers of a queue named {queue!r}" if queue else "consumers"
    show_all(found, output, noun, ("vhost", "queue", *CONSUMER_COLUMNS))
    note_unreachable(listing, "consumers")


CONNECTION = Group(
    "connection",
    "List and close the connections of messaging clients.",
    Command(
        "list",
        list_connections,
        "streamlog messaging connection list",
        "streamlog messaging connection list --vhost shop -o json",
    ),
    Command(
        "close",
        close,
        "streamlog messaging connection close 2-5f0c19a7d3e8b641",
        "streamlog messaging connection close 2-5f0c19a7d3e8b641 --reason stuck -y",
    ),
)
CONSUMER = Group(
    "consumer",
    "List the consumers of AMQP clients.",
    Command(
        "list",
        list_consumers,
        "streamlog messaging consumer list",
        "streamlog messaging consumer list --queue mails -o json",
    ),
)
