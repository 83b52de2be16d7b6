"""The `streamlog schedule` commands."""

from __future__ import annotations

import secrets
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.completion import TopicName
from streamlog.cli.escaping import printable
from streamlog.cli.options import number_option
from streamlog.cli.output import Output, OutputOption, counted, note, say, table
from streamlog.cli.records.decoding import Decoding, NoDecode
from streamlog.cli.records.positions import parse_time
from streamlog.cli.records.produce import parse_header
from streamlog.cli.records.schema_options import SchemaOptions
from streamlog.cli.remote import ResultT, client_of, run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.schedule import DELAY_DAYS_MAX, DELAY_MS_MAX, PAGE_MESSAGES, PAGE_MESSAGES_MAX
from streamlog.model.settings.quantity import parse_quantity
from streamlog.model.text import text_of

if TYPE_CHECKING:
    from streamlog.client import Client, ScheduledMessage

SHOWN_BYTES: Final = 40
"""How many bytes of a key or value a table shows."""

Id = Annotated[
    str, typer.Argument(metavar="ID", help="The message id, as printed by 'add' and 'list'.")
]
Delay = Annotated[
    str | None,
    typer.Option(metavar="DURATION", help="Deliver after this delay, such as 30s, 1h30m or 90d."),
]
At = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Deliver at this time: 2030-01-31T12:00 (local time, or add Z or +02:00), or @ "
        "followed by Unix milliseconds.",
    ),
]


def add(
    target: Target,
    topic: TopicName,
    value: Annotated[str, typer.Argument(metavar="VALUE", help="The record's value.")],
    delay: Delay = None,
    at: At = None,
    key: Annotated[
        str | None, typer.Option("--key", "-k", metavar="KEY", help="The record's key.")
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option(
            "--header", "-H", metavar="NAME=VALUE", help="A header of the record; may be repeated."
        ),
    ] = None,
    message_id: Annotated[
        str | None,
        typer.Option(
            "--id",
            metavar="ID",
            help="The message id, which makes the command safe to repeat. Default: random.",
        ),
    ] = None,
    *,
    schema_options: SchemaOptions,
    output: OutputOption = Output.TABLE,
) -> None:
    """Schedule a record for later, and print its id."""
    of_key = schema_options.for_key()
    of_value = schema_options.for_value()
    options = _due(delay, at) | {"headers": [parse_header(text) for text in header or []]}
    id_ = secrets.token_hex(16) if message_id is None else message_id

    async def schedule(client: Client) -> bool:
        key_data = None if key is None else await of_key.encoded(target, key)
        data = await of_value.encoded(target, value)
        return await client.try_schedule(topic, data, key=key_data, message_id=id_, **options)

    is_new = _ask(target, schedule)
    say(id_, {"topic": topic, "id": id_}, output)
    if message_id is not None and not is_new:
        note(f"{id_!r} was scheduled before, so nothing was added")


def list_scheduled(
    target: Target,
    topic: TopicName,
    count: Annotated[
        int, number_option("-n", "--number", meaning="List at most this many messages.")
    ] = PAGE_MESSAGES,
    output: OutputOption = Output.TABLE,
    no_decode: NoDecode = False,
) -> None:
    """List a topic's scheduled messages, earliest first."""

    async def pages(client: Client) -> tuple[list[ScheduledMessage], int, str, Decoding]:
        found: list[ScheduledMessage] = []
        token = ""
        while True:
            limit = min(count - len(found), PAGE_MESSAGES_MAX)
            page = await client.list_scheduled(topic, limit=limit, page_token=token)
            found += page.messages
            if not (token := page.next_page_token) or len(found) == count:
                decoding = Decoding(None if no_decode else client.admin)
                await decoding.load(found)
                return found, page.total, page.problem, decoding

    found, total, problem, decoding = _ask(target, pages)
    text = f"nothing is scheduled for {topic}"
    if found:
        rows = [_row(each, decoding) for each in found]
        text = f"{table(rows)}\n{len(found):,} of {counted(total, 'message')}"
    messages = [_fields(each, decoding) for each in found]
    say(text, {"messages": messages, "total": total, "problem": problem}, output)
    if problem:
        note(f"due messages are waiting: {problem}")


def cancel(target: Target, topic: TopicName, id_: Id, output: OutputOption = Output.TABLE) -> None:
    """Cancel a scheduled message, unless it is too late."""
    if not _ask(target, lambda client: client.cancel_scheduled(topic, id_)):
        raise _not_pending(topic, id_)
    say(f"cancelled {id_}", {"topic": topic, "id": id_}, output)


def move(
    target: Target,
    topic: TopicName,
    id_: Id,
    delay: Delay = None,
    at: At = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Change a message's due time, unless it is too late."""
    due = _due(delay, at)
    if not _ask(target, lambda client: client.reschedule(topic, id_, **due)):
        raise _not_pending(topic, id_)
    say(f"moved {id_}", {"topic": topic, "id": id_}, output)


def _ask(target: Target, call: Callable[[Client], Awaitable[ResultT]]) -> ResultT:
    async def work() -> ResultT:
        async with client_of(target) as client:
            return await call(client)

    return run(work(), target)


def _due(delay: str | None, at: str | None) -> dict[str, Any]:
    if at is not None and delay is None:
        if (at_ms := parse_time("--at", at)) < time.time() * 1_000:
            raise CommandFailed(f"--at {at} has passed; --delay 0s is due at once", EXIT_USAGE)
        return {"at": at_ms}
    if delay is None or at is not None:
        raise CommandFailed("give one of --delay and --at", EXIT_USAGE)
    delay_ms = parse_quantity(delay, "ms")
    if delay_ms is None or delay.isdigit() or not 0 <= delay_ms <= DELAY_MS_MAX:
        why = f"--delay is {delay!r}; give 0s to {DELAY_DAYS_MAX}d, with a unit: ms, s, m, h or d"
        raise CommandFailed(why, EXIT_USAGE)
    return {"delay": delay_ms / 1_000}


def _not_pending(topic: str, id_: str) -> CommandFailed:
    return CommandFailed(
        f"{id_!r} is not pending: it was sent or cancelled, or never scheduled;"
        f" see 'streamlog schedule list {topic}'"
    )


def _head(message: ScheduledMessage) -> dict[str, Any]:
    state = "sending" if message.is_sending else "pending"
    return {"id": message.id, "due_at_ms": message.due_at_ms, "state": state}


def _row(message: ScheduledMessage, decoding: Decoding) -> dict[str, Any]:
    head = _head(message) | {"owner": printable(message.owner.encode()) or None}
    if message.held_reason:
        head["state"] = "held"
    return head | {
        name: printable(data[:SHOWN_BYTES]) + "..." * (len(data) > SHOWN_BYTES) if data else None
        for name, data in (
            ("key", decoding.text(message.key)),
            ("value", decoding.text(message.value)),
        )
    }


def _fields(message: ScheduledMessage, decoding: Decoding) -> dict[str, Any]:
    return {
        **_head(message),
        "owner": message.owner,
        "held_reason": message.held_reason,
        **decoding.fields("key", message.key),
        **decoding.fields("value", message.value),
        "headers": [{"name": name, **text_of("value", value)} for name, value in message.headers],
    }


SCHEDULE = Group(
    "schedule",
    "Schedule records to be produced later.",
    Command(
        "add",
        add,
        "streamlog schedule add mails 'your trial ends' --delay 30d --id trial-42",
        "streamlog schedule add mails 'happy new year' --key ada --at 2030-01-01T00:00Z",
    ),
    Command("list", list_scheduled, "streamlog schedule list mails -n 10"),
    Command("cancel", cancel, "streamlog schedule cancel mails trial-42"),
    Command("move", move, "streamlog schedule move mails trial-42 --delay 2h"),
)
