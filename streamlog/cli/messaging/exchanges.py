"""The `streamlog messaging exchange` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.options import (
    AnyVhost,
    Arguments,
    Durable,
    Preview,
    Vhost,
    arguments_of,
    find,
    proceeds,
    say_created,
    show_all,
    total_of,
)
from streamlog.cli.options import Yes
from streamlog.cli.output import Output, OutputOption, counted, say
from streamlog.cli.target import Target
from streamlog.model.messaging.arguments import DELAYED_TYPE
from streamlog.model.messaging.entries import EXCHANGE
from streamlog.model.text import first_of

if TYPE_CHECKING:
    from streamlog.client import Admin

Name = Annotated[str, typer.Argument(metavar="EXCHANGE", help="The name of the exchange.")]


async def list_exchanges(
    admin: Admin, vhost: AnyVhost = None, output: OutputOption = Output.TABLE
) -> None:
    """List the exchanges.

    Every virtual host has those that begin with 'amq.'. It also has the nameless default exchange,
    which sends a message to the queue that its routing key names.
    """
    found = await admin.list_exchanges(vhost=vhost)
    delayed = ["delayed"] * any(each.type == DELAYED_TYPE or each.delayed for each in found)
    columns = ("vhost", "name", "type", "bindings", *delayed, "flags", "arguments")
    show_all(found, output, "exchanges", columns)


async def create(
    admin: Admin,
    name: Name,
    exchange_type: Annotated[
        str,
        typer.Option(
            "--type", metavar="TYPE", help="direct, fanout, topic, headers or x-delayed-message."
        ),
    ] = "direct",
    vhost: Vhost = "/",
    durable: Durable = True,
    auto_delete: Annotated[
        bool, typer.Option("--auto-delete", help="Delete the exchange with its last binding.")
    ] = False,
    internal: Annotated[
        bool, typer.Option("--internal", help="Let only other exchanges publish to it.")
    ] = False,
    arguments: Arguments = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Create an exchange unless an equivalent one exists.

    The argument alternate-exchange names an exchange for the messages that match no binding. The
    type x-delayed-message needs the argument x-delayed-type.
    """
    given = arguments_of(arguments, ("alternate-exchange", "x-delayed-type"))
    created = await admin.declare_exchange(
        name,
        exchange_type,
        vhost=vhost,
        durable=durable,
        auto_delete=auto_delete,
        internal=internal,
        arguments=given,
    )
    say_created(f"the {exchange_type} exchange {name!r} in {vhost!r}", output, created=created)


async def delete(
    admin: Admin,
    target: Target,
    name: Name,
    vhost: Vhost = "/",
    if_unused: Annotated[
        bool, typer.Option("--if-unused", help="Refuse if the exchange has bindings.")
    ] = False,
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete an exchange with its bindings.

    Its queues stay. A delayed exchange loses the messages that are not due yet.
    """
    found = await find(EXCHANGE, admin.list_exchanges, vhost, name)
    what = f"the exchange {name!r} in {vhost!r} with {counted(found.bindings, 'binding')}"
    if found.type == DELAYED_TYPE:
        what += f" and {total_of([found.delayed], 'delayed message')}"
    queues = await admin.list_messaging_queues(vhost=vhost)
    if users := [repr(e.name) for e in queues if e.arguments.get("x-dead-letter-exchange") == name]:
        what += f" (without it, the dead letters of {first_of(users)} are dropped)"
    action = f"delete {what}"
    if not await proceeds(action, target, output, dry_run=dry_run, yes=yes):
        return
    deleted = await admin.delete_exchange(name, vhost=vhost, if_unused=if_unused)
    say(f"deleted {what}", {"deleted": deleted}, output)


COMMANDS = Group(
    "exchange",
    "List, create and delete exchanges.",
    Command(
        "list",
        list_exchanges,
        "streamlog messaging exchange list",
        "streamlog messaging exchange list --vhost shop -o json",
    ),
    Command(
        "create",
        create,
        "streamlog messaging exchange create events --type topic",
        "streamlog messaging exchange create jobs -a alternate-exchange=events",
    ),
    Command(
        "delete",
        delete,
        "streamlog messaging exchange delete events",
        "streamlog messaging exchange delete jobs --if-unused --yes",
    ),
)
