"""The `streamlog messaging queue` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.connections import CONSUMER_COLUMNS
from streamlog.cli.messaging.options import (
    AnyVhost,
    Arguments,
    Durable,
    Preview,
    Vhost,
    arguments_of,
    find,
    note_unreachable,
    proceeds,
    row_of,
    say_created,
    show_all,
)
from streamlog.cli.options import Yes
from streamlog.cli.output import Output, OutputOption, counted, note, say, table
from streamlog.cli.target import Target
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.arguments import QueueOptions
from streamlog.model.messaging.entries import QUEUE

if TYPE_CHECKING:
    from streamlog.client import Admin

Name = Annotated[str, typer.Argument(metavar="QUEUE", help="The name of the queue.")]
_COLUMNS: Final = ("vhost", "name", "ready", "unacknowledged", "consumers", "flags")


async def list_queues(
    admin: Admin, vhost: AnyVhost = None, output: OutputOption = Output.TABLE
) -> None:
    """List the queues with their messages and consumers."""
    found = await admin.list_messaging_queues(vhost=vhost)
    show_all(found, output, "queues", (*_COLUMNS, "arguments"))


async def describe(
    admin: Admin, name: Name, vhost: Vhost = "/", output: OutputOption = Output.TABLE
) -> None:
    """Show a queue with its bindings and consumers."""
    row = row_of(queue := await find(QUEUE, admin.list_messaging_queues, vhost, name))
    bound = list(map(row_of, await admin.list_bindings(vhost=vhost, kind=QUEUE, name=name)))
    listing = await admin.list_consumers(vhost=vhost, queue=name)
    consumers = list(map(row_of, listing.items))
    parts = [
        table([row], _COLUMNS),
        table([row], ("node_id", "topic", "owner", "exclusive_to", "arguments")),
        table(bound, ("source", "key", "arguments")) if bound else "it has no bindings",
        *([table(consumers, CONSUMER_COLUMNS)] if consumers else []),
        *(f"problem: {each}" for each in queue.problems.values()),
    ]
    say("\n\n".join(parts), {"queue": row, "bindings": bound, "consumers": consumers}, output)
    note_unreachable(listing, "consumers")


async def create(
    admin: Admin,
    name: Name,
    vhost: Vhost = "/",
    durable: Durable = True,
    auto_delete: Annotated[
        bool,
        typer.Option("--auto-delete", help="Delete the queue when its last consumer has gone."),
    ] = False,
    arguments: Arguments = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Create a queue unless an equivalent one exists.

    The arguments have RabbitMQ's names, and times are in milliseconds. They cannot be changed later.
    An application that declares the queue must give the same ones, or it gets the error 406.
    """
    given = arguments_of(arguments, list(QueueOptions().by_argument()))
    before = await admin.list_messaging_queues(vhost=vhost, name=name)
    created = await admin.declare_messaging_queue(
        name, vhost=vhost, durable=durable, auto_delete=auto_delete, arguments=given
    )
    after = await admin.list_messaging_queues(vhost=vhost, name=name)
    owners = [each.owner for each in before + after]
    say_created(f"the queue {name!r} in {vhost!r}", output, created=created, owners=owners)
    for each in after:
        if problem := each.problems.get("missing_exchange"):
            note(f"{problem}, so dead letters are dropped until you create it")


async def purge(
    admin: Admin,
    target: Target,
    name: Name,
    vhost: Vhost = "/",
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Drop a queue's ready messages.

    Messages that consumers have not acknowledged yet stay in the queue.
    """
    action = f"purge {await _in_words(admin, vhost, name)}"
    if not await proceeds(action, target, output, dry_run=dry_run, yes=yes):
        return
    messages = await admin.purge_messaging_queue(name, vhost=vhost)
    say(f"dropped {counted(messages, 'message')} from {name!r}", {"messages": messages}, output)


async def delete(
    admin: Admin,
    target: Target,
    name: Name,
    vhost: Vhost = "/",
    if_unused: Annotated[
        bool, typer.Option("--if-unused", help="Refuse if the queue has consumers.")
    ] = False,
    if_empty: Annotated[
        bool, typer.Option("--if-empty", help="Refuse if the queue has ready messages.")
    ] = False,
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a queue with its messages and bindings."""
    action = f"delete {await _in_words(admin, vhost, name)}"
    if not await proceeds(action, target, output, dry_run=dry_run, yes=yes):
        return
    messages = await admin.delete_messaging_queue(
        name, vhost=vhost, if_unused=if_unused, if_empty=if_empty
    )
    text = f"deleted the queue {name!r} in {vhost!r} with {counted(messages, 'ready message')}"
    say(text, {"messages": messages}, output)


async def _in_words(admin: Admin, vhost: str, name: str) -> str:
    """Describe a queue for a confirmation. Raises CommandFailed if an operator cannot change it."""
    queue = await find(QUEUE, admin.list_messaging_queues, vhost, name)
    if queue.exclusive_to:
        raise CommandFailed(
            f"the queue {name!r} is exclusive to one connection, and is deleted with it:"
            f" 'streamlog messaging connection close {queue.exclusive_to}'"
        )
    counts = "whose messages cannot be counted now"
    if queue.ready is not None and queue.consumers is not None:
        counts = f"{counted(queue.ready, 'ready message')}, {counted(queue.consumers, 'consumer')}"
    return f"the queue {name!r} in {vhost!r} ({counts})"


COMMANDS = Group(
    "queue",
    "Manage the queues of AMQP clients.",
    Command(
        "list",
        list_queues,
        "streamlog messaging queue list",
        "streamlog messaging queue list --vhost shop -o json",
    ),
    Command(
        "describe",
        describe,
        "streamlog messaging queue describe mails",
        "streamlog messaging queue describe mails -o json",
    ),
    Command(
        "create",
        create,
        "streamlog messaging queue create mails",
        "streamlog messaging queue create offers -a x-message-ttl=60000",
    ),
    Command(
        "purge",
        purge,
        "streamlog messaging queue purge mails",
        "streamlog messaging queue purge mails --yes",
    ),
    Command(
        "delete",
        delete,
        "streamlog messaging queue delete mails",
        "streamlog messaging queue delete offers --if-empty --yes",
    ),
)
