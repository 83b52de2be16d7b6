"""The `streamlog messaging binding` commands."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.options import (
    AnyVhost,
    Arguments,
    Vhost,
    arguments_of,
    say_created,
    show_all,
)
from streamlog.cli.output import Output, OutputOption, note, say
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC
from streamlog.model.messaging.mqtt_topics import why_mistaken
from streamlog.model.messaging.names import TOPIC_EXCHANGE

if TYPE_CHECKING:
    from streamlog.client import Admin

_COLUMNS: Final = ("source_kind", "source", "destination_kind", "destination", "key", "arguments")


def _name(flag: str, meaning: str) -> Any:
    return typer.Option(flag, metavar="NAME", help=meaning)


Source = Annotated[
    str, typer.Argument(metavar="SOURCE", help="The exchange that the messages come from.")
]
FromTopic = Annotated[
    bool, typer.Option("--from-topic", help="SOURCE is a topic. This needs --to-exchange.")
]
ToQueue = Annotated[str | None, _name("--to-queue", "The queue that gets the messages.")]
ToExchange = Annotated[str | None, _name("--to-exchange", "The exchange that routes them further.")]
ToTopic = Annotated[str | None, _name("--to-topic", "The topic that stores them as records.")]
Key = Annotated[
    str,
    typer.Option(
        "--key",
        metavar="KEY",
        help="The binding key. In a topic exchange, * matches one word, and # matches any number of"
        " words. Default: the empty key.",
        show_default=False,
    ),
]


async def list_bindings(
    admin: Admin,
    vhost: AnyVhost = None,
    queue: Annotated[str | None, _name("--queue", "Only bindings to this queue.")] = None,
    exchange: Annotated[
        str | None, _name("--exchange", "Only bindings from or to this exchange.")
    ] = None,
    topic: Annotated[str | None, _name("--topic", "Only bindings from or to this topic.")] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """List the bindings, including those from and to topics."""
    is_filtered = (queue, exchange, topic) != (None, None, None)
    kind, name = _one_of("--", queue, exchange, topic) if is_filtered else (None, None)
    found = await admin.list_bindings(vhost=vhost, kind=kind, name=name)
    show_all(found, output, "such bindings" if is_filtered else "bindings", ("vhost", *_COLUMNS))


async def create(
    admin: Admin,
    source: Source,
    queue: ToQueue = None,
    exchange: ToExchange = None,
    topic: ToTopic = None,
    key: Key = "",
    from_topic: FromTopic = False,
    vhost: Vhost = "/",
    arguments: Arguments = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Bind a queue, an exchange or a topic to a source.

    With --from-topic, each new record of the topic is published to the exchange, with its key as the
    routing key. A binding from or to a topic works only while you keep your permissions on both ends.
    """
    what, ends = _ends(source, from_topic, _one_of("--to-", queue, exchange, topic), key)
    given = arguments_of(arguments)
    if why := why_mistaken(source, key):
        raise CommandFailed(
            why + ", and 'streamlog mqtt bind' takes filters" * bool(topic), EXIT_USAGE
        )

    async def owners() -> list[str]:
        if not (name := source if from_topic else topic):
            return []  # Only a binding from or to a topic depends on its owner.
        found = await admin.list_bindings(vhost=vhost, kind=TOPIC, name=name)
        return [
            e.owner for e in found if e.arguments == given and ends.items() <= asdict(e).items()
        ]

    before = await owners()
    created = await admin.declare_binding(**ends, vhost=vhost, arguments=given)
    say_created(f"the {what}", output, created=created, owners=before + await owners())
    if source == TOPIC_EXCHANGE and "/" in key:
        note("a slash in this key matches a dot in an MQTT topic; the topic a/b has the key a.b")
    if not (key or from_topic):
        for each in await admin.list_exchanges(vhost=vhost, name=source):
            if each.type in {"direct", "topic"}:
                note("without --key, this binding matches only messages with an empty routing key")


async def delete(
    admin: Admin,
    source: Source,
    queue: ToQueue = None,
    exchange: ToExchange = None,
    topic: ToTopic = None,
    key: Key = "",
    from_topic: FromTopic = False,
    vhost: Vhost = "/",
    arguments: Arguments = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a binding.

    Give the options with which it was created. The destination keeps the messages that it has.
    """
    what, ends = _ends(source, from_topic, _one_of("--to-", queue, exchange, topic), key)
    given = arguments_of(arguments)
    if not await admin.delete_binding(**ends, vhost=vhost, arguments=given):
        raise CommandFailed(
            f"the virtual host {vhost!r} has no {what}; the key and the arguments must be those that"
            " 'streamlog messaging binding list' shows"
        )
    say(f"deleted the {what}", {"deleted": True}, output)


def _one_of(prefix: str, *names: str | None) -> tuple[str, str]:
    """Return the kind and name of the one queue, exchange or topic given. Raises CommandFailed."""
    kinds = zip((QUEUE, EXCHANGE, TOPIC), names, strict=True)
    if len(given := [(kind, name) for kind, name in kinds if name is not None]) != 1:
        why = f"give exactly one of {prefix}queue, {prefix}exchange and {prefix}topic"
        raise CommandFailed(why, EXIT_USAGE)
    return given[0]


def _ends(
    source: str, from_topic: bool, to: tuple[str, str], key: str
) -> tuple[str, dict[str, str]]:
    """Return a description of a binding, and the keyword arguments that identify it to `Admin`."""
    kind, with_key = TOPIC if from_topic else EXCHANGE, f" with the key {key!r}" if key else ""
    ends = {"source_kind": kind, "source": source, "destination_kind": to[0], "destination": to[1]}
    return f"binding from {kind} {source!r} to {to[0]} {to[1]!r}{with_key}", ends | {"key": key}


COMMANDS = Group(
    "binding",
    "Connect exchanges to queues, exchanges and topics.",
    Command(
        "list",
        list_bindings,
        "streamlog messaging binding list",
        "streamlog messaging binding list --exchange events -o json",
    ),
    Command(
        "create",
        create,
        "streamlog messaging binding create events --to-queue mails --key 'order.*'",
        "streamlog messaging binding create events --to-topic orders --key '#'",
        "streamlog messaging binding create payments --from-topic --to-exchange events",
    ),
    Command(
        "delete",
        delete,
        "streamlog messaging binding delete events --to-queue mails --key 'order.*'",
        "streamlog messaging binding delete payments --from-topic --to-exchange events",
    ),
)
