"""The `streamlog messaging queue` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.messaging.connections import CONSUMER_COLUMNS
from streamlog.cli.messaging.options import (
    AmqpArgumentsOption,
    DurableFlag,
    PreviewFlag,
    VhostFilterOption,
    VhostOption,
    confirm_or_preview,
    description_to_row,
    find_exchange_or_queue,
    note_unreachable_nodes,
    parse_amqp_arguments,
    print_declaration_result,
    print_listing,
)
from streamlog.cli.options import YesFlag
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_table,
    print_note,
    print_result,
)
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.arguments import QueueOptions
from streamlog.model.messaging.entries import QUEUE

if TYPE_CHECKING:
    from streamlog.client import Admin

QueueNameArgument = Annotated[str, typer.Argument(metavar="QUEUE", help="The name of the queue.")]
_COLUMNS: Final = ("vhost", "name", "ready", "unacknowledged", "consumers", "flags")


async def list_queues(
    admin: Admin, vhost: VhostFilterOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """List the queues with their messages and consumers."""
    queues = await admin.list_messaging_queues(vhost=vhost)
    print_listing(queues, output, "queues", (*_COLUMNS, "arguments"))


async def describe_queue(
    admin: Admin,
    name: QueueNameArgument,
    vhost: VhostOption = "/",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show a queue with its bindings and consumers."""
    row = description_to_row(
        queue := await find_exchange_or_queue(QUEUE, admin.list_messaging_queues, vhost, name)
    )
    binding_rows = list(
        map(description_to_row, await admin.list_bindings(vhost=vhost, kind=QUEUE, name=name))
    )
    listing = await admin.list_consumers(vhost=vhost, queue=name)
    consumer_rows = list(map(description_to_row, listing.items))
    sections = [
        format_table([row], _COLUMNS),
        format_table([row], ("node_id", "topic", "owner", "exclusive_to", "arguments")),
        format_table(binding_rows, ("source", "key", "arguments"))
        if binding_rows
        else "it has no bindings",
        *([format_table(consumer_rows, CONSUMER_COLUMNS)] if consumer_rows else []),
        *(f"problem: {problem}" for problem in queue.problems.values()),
    ]
    print_result(
        "\n\n".join(sections),
        {"queue": row, "bindings": binding_rows, "consumers": consumer_rows},
        output,
    )
    note_unreachable_nodes(listing, "consumers")


async def create_queue(
    admin: Admin,
    name: QueueNameArgument,
    vhost: VhostOption = "/",
    durable: DurableFlag = True,
    auto_delete: Annotated[
        bool,
        typer.Option("--auto-delete", help="Delete the queue when its last consumer has gone."),
    ] = False,
    arguments: AmqpArgumentsOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a queue unless an equivalent one exists.

    The arguments have RabbitMQ's names, and times are in milliseconds. They cannot be changed later.
    An application that declares the queue must give the same ones, or it gets the error 406.
    """
    parsed_arguments = parse_amqp_arguments(arguments, list(QueueOptions().by_argument_name()))
    queues_before = await admin.list_messaging_queues(vhost=vhost, name=name)
    was_created = await admin.declare_messaging_queue(
        name, vhost=vhost, durable=durable, auto_delete=auto_delete, arguments=parsed_arguments
    )
    queues_after = await admin.list_messaging_queues(vhost=vhost, name=name)
    owners = [queue.owner for queue in queues_before + queues_after]
    print_declaration_result(
        f"the queue {name!r} in {vhost!r}", output, created=was_created, owners=owners
    )
    for queue in queues_after:
        if problem := queue.problems.get("missing_exchange"):
            print_note(f"{problem}, so dead letters are dropped until you create it")


async def purge_queue(
    admin: Admin,
    target: TargetCluster,
    name: QueueNameArgument,
    vhost: VhostOption = "/",
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Drop a queue's ready messages.

    Messages that consumers have not acknowledged yet stay in the queue.
    """
    action = f"purge {await _queue_confirmation_text(admin, vhost, name)}"
    if not await confirm_or_preview(action, target, output, dry_run=dry_run, yes=yes):
        return
    message_count = await admin.purge_messaging_queue(name, vhost=vhost)
    print_result(
        f"dropped {format_count(message_count, 'message')} from {name!r}",
        {"messages": message_count},
        output,
    )


async def delete_queue(
    admin: Admin,
    target: TargetCluster,
    name: QueueNameArgument,
    vhost: VhostOption = "/",
    if_unused: Annotated[
        bool, typer.Option("--if-unused", help="Refuse if the queue has consumers.")
    ] = False,
    if_empty: Annotated[
        bool, typer.Option("--if-empty", help="Refuse if the queue has ready messages.")
    ] = False,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a queue with its messages and bindings."""
    action = f"delete {await _queue_confirmation_text(admin, vhost, name)}"
    if not await confirm_or_preview(action, target, output, dry_run=dry_run, yes=yes):
        return
    message_count = await admin.delete_messaging_queue(
        name, vhost=vhost, if_unused=if_unused, if_empty=if_empty
    )
    text = f"deleted the queue {name!r} in {vhost!r} with {format_count(message_count, 'ready message')}"
    print_result(text, {"messages": message_count}, output)


async def _queue_confirmation_text(admin: Admin, vhost: str, name: str) -> str:
    """Return the queue's name and counts, for the prompt that confirms a purge or a deletion.

    Raises CommandFailed if the queue does not exist, or is exclusive to a connection.
    """
    queue = await find_exchange_or_queue(QUEUE, admin.list_messaging_queues, vhost, name)
    if queue.exclusive_to:
        raise CommandFailed(
            f"the queue {name!r} is exclusive to one connection, and is deleted with it:"
            f" 'streamlog messaging connection close {queue.exclusive_to}'"
        )
    counts_text = "whose messages cannot be counted now"
    if queue.ready is not None and queue.consumers is not None:
        counts_text = f"{format_count(queue.ready, 'ready message')}, {format_count(queue.consumers, 'consumer')}"
    return f"the queue {name!r} in {vhost!r} ({counts_text})"


COMMANDS = CommandGroup(
    "queue",
    "Manage the queues of AMQP clients.",
    CliCommand(
        "list",
        list_queues,
        "streamlog messaging queue list",
        "streamlog messaging queue list --vhost shop -o json",
    ),
    CliCommand(
        "describe",
        describe_queue,
        "streamlog messaging queue describe mails",
        "streamlog messaging queue describe mails -o json",
    ),
    CliCommand(
        "create",
        create_queue,
        "streamlog messaging queue create mails",
        "streamlog messaging queue create offers -a x-message-ttl=60000",
    ),
    CliCommand(
        "purge",
        purge_queue,
        "streamlog messaging queue purge mails",
        "streamlog messaging queue purge mails --yes",
    ),
    CliCommand(
        "delete",
        delete_queue,
        "streamlog messaging queue delete mails",
        "streamlog messaging queue delete offers --if-empty --yes",
    ),
)
