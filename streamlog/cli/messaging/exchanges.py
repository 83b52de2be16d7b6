"""The `streamlog messaging exchange` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.messaging.options import (
    AmqpArgumentsOption,
    DurableFlag,
    PreviewFlag,
    VhostFilterOption,
    VhostOption,
    confirm_or_preview,
    find_exchange_or_queue,
    format_total_count,
    parse_amqp_arguments,
    print_declaration_result,
    print_listing,
)
from streamlog.cli.options import YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_result
from streamlog.cli.target import TargetCluster
from streamlog.model.messaging.arguments import DELAYED_EXCHANGE_TYPE
from streamlog.model.messaging.entries import EXCHANGE
from streamlog.model.text import join_first_few

if TYPE_CHECKING:
    from streamlog.client import Admin

ExchangeArgument = Annotated[
    str, typer.Argument(metavar="EXCHANGE", help="The name of the exchange.")
]


async def list_exchanges(
    admin: Admin, vhost: VhostFilterOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """List the exchanges.

    Every virtual host has those that begin with 'amq.'. It also has the nameless default exchange,
    which sends a message to the queue that its routing key names.
    """
    exchanges = await admin.list_exchanges(vhost=vhost)
    delayed_columns = ["delayed"] * any(
        exchange.type == DELAYED_EXCHANGE_TYPE or exchange.delayed for exchange in exchanges
    )
    columns = ("vhost", "name", "type", "bindings", *delayed_columns, "flags", "arguments")
    print_listing(exchanges, output, "exchanges", columns)


async def create_exchange(
    admin: Admin,
    name: ExchangeArgument,
    exchange_type: Annotated[
        str,
        typer.Option(
            "--type", metavar="TYPE", help="direct, fanout, topic, headers or x-delayed-message."
        ),
    ] = "direct",
    vhost: VhostOption = "/",
    durable: DurableFlag = True,
    auto_delete: Annotated[
        bool, typer.Option("--auto-delete", help="Delete the exchange with its last binding.")
    ] = False,
    internal: Annotated[
        bool, typer.Option("--internal", help="Let only other exchanges publish to it.")
    ] = False,
    arguments: AmqpArgumentsOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create an exchange unless an equivalent one exists.

    The argument alternate-exchange names an exchange for the messages that match no binding. The
    type x-delayed-message needs the argument x-delayed-type.
    """
    parsed_arguments = parse_amqp_arguments(arguments, ("alternate-exchange", "x-delayed-type"))
    was_created = await admin.declare_exchange(
        name,
        exchange_type,
        vhost=vhost,
        durable=durable,
        auto_delete=auto_delete,
        internal=internal,
        arguments=parsed_arguments,
    )
    print_declaration_result(
        f"the {exchange_type} exchange {name!r} in {vhost!r}", output, created=was_created
    )


async def delete_exchange(
    admin: Admin,
    target: TargetCluster,
    name: ExchangeArgument,
    vhost: VhostOption = "/",
    if_unused: Annotated[
        bool, typer.Option("--if-unused", help="Refuse if the exchange has bindings.")
    ] = False,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete an exchange with its bindings.

    Its queues stay. A delayed exchange loses the messages that are not due yet.
    """
    exchange = await find_exchange_or_queue(EXCHANGE, admin.list_exchanges, vhost, name)
    description = (
        f"the exchange {name!r} in {vhost!r} with {format_count(exchange.bindings, 'binding')}"
    )
    if exchange.type == DELAYED_EXCHANGE_TYPE:
        description += f" and {format_total_count([exchange.delayed], 'delayed message')}"
    queues = await admin.list_messaging_queues(vhost=vhost)
    if dependent_queues := [
        repr(queue.name)
        for queue in queues
        if queue.arguments.get("x-dead-letter-exchange") == name
    ]:
        description += (
            f" (without it, the dead letters of {join_first_few(dependent_queues)} are dropped)"
        )
    action = f"delete {description}"
    if not await confirm_or_preview(action, target, output, dry_run=dry_run, yes=yes):
        return
    was_deleted = await admin.delete_exchange(name, vhost=vhost, if_unused=if_unused)
    print_result(f"deleted {description}", {"deleted": was_deleted}, output)


COMMANDS = CommandGroup(
    "exchange",
    "List, create and delete exchanges.",
    CliCommand(
        "list",
        list_exchanges,
        "streamlog messaging exchange list",
        "streamlog messaging exchange list --vhost shop -o json",
    ),
    CliCommand(
        "create",
        create_exchange,
        "streamlog messaging exchange create events --type topic",
        "streamlog messaging exchange create jobs -a alternate-exchange=events",
    ),
    CliCommand(
        "delete",
        delete_exchange,
        "streamlog messaging exchange delete events",
        "streamlog messaging exchange delete jobs --if-unused --yes",
    ),
)
