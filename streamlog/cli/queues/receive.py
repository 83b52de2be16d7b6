"""The `streamlog queue receive` command, which prints a queue's messages.

Invariant: a message is acknowledged, rejected or otherwise settled only after it has been printed.
If printing fails, the message is released back to the queue.
"""

from __future__ import annotations

import asyncio
import sys
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.completion import QueueArgument
from streamlog.cli.options import number_option, timeout_option
from streamlog.cli.output import json_line, print_note
from streamlog.cli.records.decoding import DisplayDecoder, NoDecodeFlag
from streamlog.cli.records.printer import make_template_printer, record_json_fields
from streamlog.cli.remote import command_call_policy, new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX

if TYPE_CHECKING:
    from streamlog.cli.records.printer import Printer
    from streamlog.client import Queue


class SettleAction(StrEnum):
    """The action of `queue receive --then` on each message. Each value names a method of `Queue`."""

    RELEASE = "release"
    ACK = "ack"
    NACK = "nack"
    REJECT = "reject"


class ReceiveOutputFormat(StrEnum):
    """The output formats of `queue receive`."""

    TEXT = "text"
    JSON = "json"


def receive_messages(
    target: TargetCluster,
    queue: QueueArgument,
    count: Annotated[
        int, number_option("-n", "--number", meaning="Receive at most this many messages.")
    ] = 1,
    then: Annotated[
        SettleAction,
        typer.Option(
            help="What to do with a message after printing it. release returns it without "
            "counting the delivery, ack removes it, nack counts a failed delivery, and "
            "reject makes it a dead letter."
        ),
    ] = SettleAction.RELEASE,
    timeout: Annotated[int, timeout_option("Stop when no message has arrived for this long.")] = 0,
    template: Annotated[
        str | None,
        typer.Option(
            "--format",
            "-f",
            metavar="TEMPLATE",
            help="The template for each message, as in 'streamlog consume'. Default: %v\\n",
        ),
    ] = None,
    output: Annotated[
        ReceiveOutputFormat,
        typer.Option("--output", "-o", help="text uses --format. json prints one object per line."),
    ] = ReceiveOutputFormat.TEXT,
    no_decode: NoDecodeFlag = False,
) -> None:
    """Print a queue's messages without removing them.

    Add --then ack to remove them. With release and nack, the command receives only one batch of up
    to 1,000 messages or 1 MiB, because those messages would be delivered again. Keys and values
    that have a registered schema are decoded. Control characters are escaped on a terminal. A pipe
    receives them unchanged.
    """
    if template is not None and output is ReceiveOutputFormat.JSON:
        raise CommandFailed("--format works with -o text, not with -o json", EXIT_USAGE)
    decoder = DisplayDecoder(None if no_decode else partial(new_admin_client, target))
    printer: Printer = partial(_message_json_line, decoder)
    if output is ReceiveOutputFormat.TEXT:
        printer = make_template_printer(template or r"%v\n", decoder)

    async def work() -> int:
        from streamlog.client import Queue

        remaining_count = count
        async with (
            decoder,
            Queue(
                name=queue, **target.client_arguments(), policy=command_call_policy()
            ) as queue_client,
        ):
            while remaining_count and (
                received_count := await _print_and_settle_batch(
                    queue_client, remaining_count, timeout, printer, decoder, then
                )
            ):
                remaining_count -= received_count
                if then in (SettleAction.RELEASE, SettleAction.NACK):
                    break
        return count - remaining_count

    if not run_command(work(), target):
        typer.echo(f"no message is ready; see 'streamlog queue describe {queue}'", err=True)
    elif then is SettleAction.RELEASE and sys.stderr.isatty():
        print_note("the messages were left in the queue; --then ack removes them")


async def _print_and_settle_batch(
    queue_client: Queue,
    messages_max: int,
    timeout_s: int,
    printer: Printer,
    decoder: DisplayDecoder,
    settle_action: SettleAction,
) -> int:
    """Receive one batch of messages, print and settle them, and return how many there were."""
    messages_max = min(messages_max, RECEIVE_MESSAGES_MAX)
    messages: list[Any] = await queue_client.receive(messages_max, timeout_ms=timeout_s * 1_000)
    try:
        await decoder.load_schemas(messages)
        sys.stdout.buffer.write(b"".join(map(printer, messages)))
        sys.stdout.buffer.flush()
    except (OSError, asyncio.CancelledError):
        await queue_client.release(messages)
        raise
    if not await getattr(queue_client, settle_action)(messages):
        print_note("the leases had expired, so these messages may be delivered again")
    return len(messages)


def _message_json_line(decoder: DisplayDecoder, message: Any) -> bytes:
    return (
        json_line(
            {**record_json_fields(message, decoder), "deliveries": message.deliveries}
        ).encode()
        + b"\n"
    )
