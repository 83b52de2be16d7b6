"""The `streamlog messaging vhost` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.messaging.options import (
    PreviewFlag,
    confirm_or_preview,
    description_to_row,
    format_total_count,
    print_declaration_result,
)
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.options import YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_result, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.names import BUILT_IN_EXCHANGES, exchange_resource, stored_name

if TYPE_CHECKING:
    from streamlog.client import Admin, VirtualHost

VhostArgument = Annotated[
    str, typer.Argument(metavar="VHOST", help="The name of the virtual host.")
]


async def list_vhosts(admin: Admin, output: OutputOption = OutputFormat.TABLE) -> None:
    """List the virtual hosts.

    The two prefixes begin the names that ACLs have for a virtual host's queues and exchanges.
    """
    rows = [
        {
            **description_to_row(vhost),
            "topic_prefix": stored_name(vhost.name, ""),
            "exchange_prefix": exchange_resource(vhost.name, ""),
        }
        for vhost in await admin.list_virtual_hosts()
    ]
    print_rows(rows, output, none="")


async def create_vhost(
    admin: Admin, name: VhostArgument, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Create a virtual host.

    A virtual host is a namespace for exchanges and queues. The URL amqp://HOST/shop connects to the
    one named 'shop'. The virtual host '/' always exists.
    """
    print_declaration_result(
        f"the virtual host {name!r}", output, created=await admin.create_virtual_host(name)
    )


async def delete_vhost(
    admin: Admin,
    target: TargetCluster,
    name: VhostArgument,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a virtual host with everything in it.

    Its queues lose their messages, and its connections are closed.
    """
    vhosts_by_name = {vhost.name: vhost for vhost in await admin.list_virtual_hosts()}
    if (vhost := vhosts_by_name.get(name)) is None:
        advice = unknown_name_hint("messaging vhost", name, list(vhosts_by_name))
        raise CommandFailed(f"there is no virtual host {name!r}; {advice}")
    contents_text = (
        f"{format_count(vhost.exchanges, 'exchange')}, {format_count(vhost.queues, 'queue')}"
    )
    description = f"the virtual host {name!r} with {contents_text} and {await _message_count_text(admin, vhost)}"
    action = f"delete {description}"
    if not await confirm_or_preview(action, target, output, dry_run=dry_run, yes=yes):
        return
    print_result(
        f"deleted {description}", {"deleted": await admin.delete_virtual_host(name)}, output
    )


async def _message_count_text(admin: Admin, vhost: VirtualHost) -> str:
    """Return a phrase that counts a virtual host's ready, unacknowledged and delayed messages."""
    queues = await admin.list_messaging_queues(vhost=vhost.name)
    exchanges = [
        exchange
        for exchange in await admin.list_exchanges(vhost=vhost.name)
        if exchange.name not in BUILT_IN_EXCHANGES
    ]
    message_counts = [count for queue in queues for count in (queue.ready, queue.unacknowledged)]
    message_counts += [exchange.delayed for exchange in exchanges]
    if len(queues) < vhost.queues or len(exchanges) < vhost.exchanges:
        message_counts.append(None)  # The user may not describe all of them.
    return format_total_count(message_counts, "message")


COMMANDS = CommandGroup(
    "vhost",
    "List, create and delete virtual hosts.",
    CliCommand(
        "list",
        list_vhosts,
        "streamlog messaging vhost list",
        "streamlog messaging vhost list -o json",
    ),
    CliCommand(
        "create",
        create_vhost,
        "streamlog messaging vhost create shop",
        "streamlog messaging vhost create staging -o json",
    ),
    CliCommand(
        "delete",
        delete_vhost,
        "streamlog messaging vhost delete shop",
        "streamlog messaging vhost delete staging --yes",
    ),
)
