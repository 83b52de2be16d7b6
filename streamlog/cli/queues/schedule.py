"""The `streamlog schedule` commands."""

from __future__ import annotations

import secrets
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.completion import TopicArgument
from streamlog.cli.escaping import printable
from streamlog.cli.options import number_option
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_table,
    print_note,
    print_result,
)
from streamlog.cli.records.decoding import DisplayDecoder, NoDecodeFlag
from streamlog.cli.records.positions import parse_time
from streamlog.cli.records.produce import parse_header
from streamlog.cli.records.schema_options import SchemaOptions
from streamlog.cli.remote import ResultT, new_command_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.schedule import DELAY_DAYS_MAX, DELAY_MS_MAX, PAGE_MESSAGES, PAGE_MESSAGES_MAX
from streamlog.model.settings.quantity import parse_quantity
from streamlog.model.text import bytes_as_json_field

if TYPE_CHECKING:
    from streamlog.client import Client, ScheduledMessage

SCHEDULED_PREVIEW_BYTES: Final = 40
"""How many bytes of a key or value a table shows."""

MessageIdArgument = Annotated[
    str, typer.Argument(metavar="ID", help="The message id, as printed by 'add' and 'list'.")
]
DelayOption = Annotated[
    str | None,
    typer.Option(metavar="DURATION", help="Deliver after this delay, such as 30s, 1h30m or 90d."),
]
DueTimeOption = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Deliver at this time: 2030-01-31T12:00 (local time, or add Z or +02:00), or @ "
        "followed by Unix milliseconds.",
    ),
]


def schedule_record(
    target: TargetCluster,
    topic: TopicArgument,
    value: Annotated[str, typer.Argument(metavar="VALUE", help="The record's value.")],
    delay: DelayOption = None,
    at: DueTimeOption = None,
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
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Schedule a record for later, and print its id."""
    key_schema_choice = schema_options.for_key()
    value_schema_choice = schema_options.for_value()
    schedule_arguments = _parse_delay_or_due_time(delay, at) | {
        "headers": [parse_header(text) for text in header or []]
    }
    effective_message_id = secrets.token_hex(16) if message_id is None else message_id

    async def schedule(client: Client) -> bool:
        encoded_key = None if key is None else await key_schema_choice.encode_argument(target, key)
        encoded_value = await value_schema_choice.encode_argument(target, value)
        return await client.try_schedule(
            topic,
            encoded_value,
            key=encoded_key,
            message_id=effective_message_id,
            **schedule_arguments,
        )

    is_new = _run_with_client(target, schedule)
    print_result(effective_message_id, {"topic": topic, "id": effective_message_id}, output)
    if message_id is not None and not is_new:
        print_note(f"{effective_message_id!r} was scheduled before, so nothing was added")


def list_scheduled(
    target: TargetCluster,
    topic: TopicArgument,
    count: Annotated[
        int, number_option("-n", "--number", meaning="List at most this many messages.")
    ] = PAGE_MESSAGES,
    output: OutputOption = OutputFormat.TABLE,
    no_decode: NoDecodeFlag = False,
) -> None:
    """List a topic's scheduled messages, earliest first."""

    async def fetch_pages(
        client: Client,
    ) -> tuple[list[ScheduledMessage], int, str, DisplayDecoder]:
        fetched_messages: list[ScheduledMessage] = []
        page_token = ""
        while True:
            limit = min(count - len(fetched_messages), PAGE_MESSAGES_MAX)
            page = await client.list_scheduled(topic, limit=limit, page_token=page_token)
            fetched_messages += page.messages
            if not (page_token := page.next_page_token) or len(fetched_messages) == count:
                decoder = DisplayDecoder(None if no_decode else client.admin)
                await decoder.load_schemas(fetched_messages)
                return fetched_messages, page.total, page.problem, decoder

    scheduled_messages, total_count, problem, decoder = _run_with_client(target, fetch_pages)
    text = f"nothing is scheduled for {topic}"
    if scheduled_messages:
        rows = [_scheduled_message_row(message, decoder) for message in scheduled_messages]
        text = f"{format_table(rows)}\n{len(scheduled_messages):,} of {format_count(total_count, 'message')}"
    messages = [_scheduled_message_json(message, decoder) for message in scheduled_messages]
    print_result(text, {"messages": messages, "total": total_count, "problem": problem}, output)
    if problem:
        print_note(f"due messages are waiting: {problem}")


def cancel_scheduled(
    target: TargetCluster,
    topic: TopicArgument,
    id_: MessageIdArgument,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Cancel a scheduled message, unless it is too late."""
    if not _run_with_client(target, lambda client: client.cancel_scheduled(topic, id_)):
        raise _not_pending_error(topic, id_)
    print_result(f"cancelled {id_}", {"topic": topic, "id": id_}, output)


def reschedule_message(
    target: TargetCluster,
    topic: TopicArgument,
    id_: MessageIdArgument,
    delay: DelayOption = None,
    at: DueTimeOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Change a message's due time, unless it is too late."""
    due_arguments = _parse_delay_or_due_time(delay, at)
    if not _run_with_client(target, lambda client: client.reschedule(topic, id_, **due_arguments)):
        raise _not_pending_error(topic, id_)
    print_result(f"moved {id_}", {"topic": topic, "id": id_}, output)


def _run_with_client(
    target: TargetCluster, client_operation: Callable[[Client], Awaitable[ResultT]]
) -> ResultT:
    async def work() -> ResultT:
        async with new_command_client(target) as client:
            return await client_operation(client)

    return run_command(work(), target)


def _parse_delay_or_due_time(delay: str | None, due_time: str | None) -> dict[str, Any]:
    if due_time is not None and delay is None:
        if (at_ms := parse_time("--at", due_time)) < time.time() * 1_000:
            raise CommandFailed(
                f"--at {due_time} has passed; --delay 0s is due at once", EXIT_USAGE
            )
        return {"at": at_ms}
    if delay is None or due_time is not None:
        raise CommandFailed("give one of --delay and --at", EXIT_USAGE)
    delay_ms = parse_quantity(delay, "ms")
    if delay_ms is None or delay.isdigit() or not 0 <= delay_ms <= DELAY_MS_MAX:
        error_message = (
            f"--delay is {delay!r}; give 0s to {DELAY_DAYS_MAX}d, with a unit: ms, s, m, h or d"
        )
        raise CommandFailed(error_message, EXIT_USAGE)
    return {"delay": delay_ms / 1_000}


def _not_pending_error(topic: str, message_id: str) -> CommandFailed:
    return CommandFailed(
        f"{message_id!r} is not pending: it was sent or cancelled, or never scheduled;"
        f" see 'streamlog schedule list {topic}'"
    )


def _id_due_time_and_state(message: ScheduledMessage) -> dict[str, Any]:
    state = "sending" if message.is_sending else "pending"
    return {"id": message.id, "due_at_ms": message.due_at_ms, "state": state}


def _scheduled_message_row(message: ScheduledMessage, decoder: DisplayDecoder) -> dict[str, Any]:
    leading_columns = _id_due_time_and_state(message) | {
        "owner": printable(message.owner.encode()) or None
    }
    if message.held_reason:
        leading_columns["state"] = "held"
    return leading_columns | {
        name: printable(data[:SCHEDULED_PREVIEW_BYTES])
        + "..." * (len(data) > SCHEDULED_PREVIEW_BYTES)
        if data
        else None
        for name, data in (
            ("key", decoder.as_text(message.key)),
            ("value", decoder.as_text(message.value)),
        )
    }


def _scheduled_message_json(message: ScheduledMessage, decoder: DisplayDecoder) -> dict[str, Any]:
    return {
        **_id_due_time_and_state(message),
        "owner": message.owner,
        "held_reason": message.held_reason,
        **decoder.as_json_fields("key", message.key),
        **decoder.as_json_fields("value", message.value),
        "headers": [
            {"name": name, **bytes_as_json_field("value", value)} for name, value in message.headers
        ],
    }


SCHEDULE = CommandGroup(
    "schedule",
    "Schedule records to be produced later.",
    CliCommand(
        "add",
        schedule_record,
        "streamlog schedule add mails 'your trial ends' --delay 30d --id trial-42",
        "streamlog schedule add mails 'happy new year' --key ada --at 2030-01-01T00:00Z",
    ),
    CliCommand("list", list_scheduled, "streamlog schedule list mails -n 10"),
    CliCommand("cancel", cancel_scheduled, "streamlog schedule cancel mails trial-42"),
    CliCommand("move", reschedule_message, "streamlog schedule move mails trial-42 --delay 2h"),
)
