"""The `streamlog messaging vhost` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.options import (
    Preview,
    proceeds,
    row_of,
    say_created,
    total_of,
)
from streamlog.cli.names import hint
from streamlog.cli.options import Yes
from streamlog.cli.output import Output, OutputOption, counted, say, show
from streamlog.cli.target import Target
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.names import BUILT_IN, exchange_resource, stored_name

if TYPE_CHECKING:
    from streamlog.client import Admin, VirtualHost

Name = Annotated[str, typer.Argument(metavar="VHOST", help="The name of the virtual host.")]


async def list_vhosts(admin: Admin, output: OutputOption = Output.TABLE) -> None:
    """List the virtual hosts.

    The two prefixes begin the names that ACLs have for a virtual host's queues and exchanges.
    """
    rows = [
        {
            **row_of(each),
            "topic_prefix": stored_name(each.name, ""),
            "exchange_prefix": exchange_resource(each.name, ""),
        }
        for each in await admin.list_virtual_hosts()
    ]
    show(rows, output, none="")


async def create(admin: Admin, name: Name, output: OutputOption = Output.TABLE) -> None:
    """Create a virtual host.

    A virtual host is a namespace for exchanges and queues. The URL amqp://HOST/shop connects to the
    one named 'shop'. The virtual host '/' always exists.
    """
    say_created(f"the virtual host {name!r}", output, created=await admin.create_virtual_host(name))


async def delete(
    admin: Admin,
    target: Target,
    name: Name,
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a virtual host with everything in it.

    Its queues lose their messages, and its connections are closed.
    """
    known = {each.name: each for each in await admin.list_virtual_hosts()}
    if (found := known.get(name)) is None:
        advice = hint("messaging vhost", name, list(known))
        raise CommandFailed(f"there is no virtual host {name!r}; {advice}")
    contents = f"{counted(found.exchanges, 'exchange')}, {counted(found.queues, 'queue')}"
    what = f"the virtual host {name!r} with {contents} and {await _messages_in(admin, found)}"
    action = f"delete {what}"
    if not await proceeds(action, target, output, dry_run=dry_run, yes=yes):
        return
    say(f"deleted {what}", {"deleted": await admin.delete_virtual_host(name)}, output)


async def _messages_in(admin: Admin, vhost: VirtualHost) -> str:
    """Return a phrase that counts a virtual host's ready, unacknowledged and delayed messages."""
    queues = await admin.list_messaging_queues(vhost=vhost.name)
    exchanges = [e for e in await admin.list_exchanges(vhost=vhost.name) if e.name not in BUILT_IN]
    counts = [count for each in queues for count in (each.ready, each.unacknowledged)]
    counts += [each.delayed for each in exchanges]
    if len(queues) < vhost.queues or len(exchanges) < vhost.exchanges:
        counts.append(None)  # The user may not describe all of them.
    return total_of(counts, "message")


COMMANDS = Group(
    "vhost",
    "List, create and delete virtual hosts.",
    Command(
        "list",
        list_vhosts,
        "streamlog messaging vhost list",
        "streamlog messaging vhost list -o json",
    ),
    Command(
        "create",
        create,
        "streamlog messaging vhost create shop",
        "streamlog messaging vhost create staging -o json",
    ),
    Command(
        "delete",
        delete,
        "streamlog messaging vhost delete shop",
        "streamlog messaging vhost delete staging --yes",
    ),
)
