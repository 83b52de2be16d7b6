"""The `streamlog messaging connection` and `streamlog messaging consumer` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.messaging.options import (
    PreviewFlag,
    VhostFilterOption,
    confirm_or_preview,
    note_unreachable_nodes,
    print_listing,
)
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.options import YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, print_result
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin

CONSUMER_COLUMNS: Final = ("tag", "connection_id", "user", "prefetch", "unacknowledged", "flags")


async def list_connections(
    admin: Admin, vhost: VhostFilterOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """List the connections of messaging clients, oldest first."""
    listing = await admin.list_connections(vhost=vhost)
    connections = sorted(listing.items, key=lambda connection: connection.opened_at_ms)
    columns = ["connection_id", "protocol", "vhost", "user", "address", "name", "client"]
    columns += ["opened_at_ms", "channels", "consumers", "unacknowledged"]
    if any(connection.blocked_reason for connection in connections):
        columns += ["blocked_ms", "blocked_reason"]
    print_listing(connections, output, "connections", columns)
    note_unreachable_nodes(listing, "connections")


async def close_connection(
    admin: Admin,
    target: TargetCluster,
    connection_id: Annotated[str, typer.Argument(metavar="ID", help="The id of the connection.")],
    reason: Annotated[
        str, typer.Option(metavar="TEXT", help="An explanation for the client.", show_default=False)
    ] = "",
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Close a connection.

    Its unacknowledged messages return to their queues, and its exclusive queues are deleted. Most
    clients connect again by themselves.
    """
    addresses_by_id = {
        connection.connection_id: connection.address
        for connection in (await admin.list_connections()).items
    }
    action = (
        f"close the connection {connection_id} ({addresses_by_id.get(connection_id, 'not listed')})"
    )
    if not await confirm_or_preview(action, target, output, dry_run=dry_run, yes=yes):
        return
    if not await admin.close_connection(connection_id, reason=reason):
        advice = unknown_name_hint("messaging connection", connection_id, ())
        raise CommandFailed(f"there is no connection {connection_id}; {advice}")
    print_result(f"closed the connection {connection_id}", {"closed": True}, output)


async def list_consumers(
    admin: Admin,
    vhost: VhostFilterOption = None,
    queue: Annotated[
        str | None, typer.Option(metavar="NAME", help="Only the consumers of this queue.")
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the AMQP consumers of all nodes."""
    listing = await admin.list_consumers(vhost=vhost, queue=queue)
    consumers = sorted(listing.items, key=lambda consumer: (consumer.vhost, consumer.queue))
    noun = f"consumers of a queue named {queue!r}" if queue else "consumers"
    print_listing(consumers, output, noun, ("vhost", "queue", *CONSUMER_COLUMNS))
    note_unreachable_nodes(listing, "consumers")


CONNECTION = CommandGroup(
    "connection",
    "List and close the connections of messaging clients.",
    CliCommand(
        "list",
        list_connections,
        "streamlog messaging connection list",
        "streamlog messaging connection list --vhost shop -o json",
    ),
    CliCommand(
        "close",
        close_connection,
        "streamlog messaging connection close 2-5f0c19a7d3e8b641",
        "streamlog messaging connection close 2-5f0c19a7d3e8b641 --reason stuck -y",
    ),
)
CONSUMER = CommandGroup(
    "consumer",
    "List the consumers of AMQP clients.",
    CliCommand(
        "list",
        list_consumers,
        "streamlog messaging consumer list",
        "streamlog messaging consumer list --queue mails -o json",
    ),
)
