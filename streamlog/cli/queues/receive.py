"""The `streamlog queue receive` command.

Invariant: a message is settled only after it has been written. If the write fails, it is released.
"""

from __future__ import annotations

import asyncio
import sys
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.completion import QueueName
from streamlog.cli.options import number_option, timeout_option
from streamlog.cli.output import json_line, note
from streamlog.cli.records.decoding import Decoding, NoDecode
from streamlog.cli.records.printer import json_fields, template_printer
from streamlog.cli.remote import admin_of, policy, run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX

if TYPE_CHECKING:
    from streamlog.cli.records.printer import Printer
    from streamlog.client import Queue


class Then(StrEnum):
    """The values of `--then`. Each is the name of a method of `Queue`."""

    RELEASE = "release"
    ACK = "ack"
    NACK = "nack"
    REJECT = "reject"


class Form(StrEnum):
    """The output formats of `queue receive`."""

    TEXT = "text"
    JSON = "json"


def receive(
    target: Target,
    queue: QueueName,
    count: Annotated[
        int, number_option("-n", "--number", meaning="Receive at most this many messages.")
    ] = 1,
    then: Annotated[
        Then,
        typer.Option(
            help="What to do with a message after printing it. release returns it without "
            "counting the delivery, ack removes it, nack counts a failed delivery, and "
            "reject makes it a dead letter."
        ),
    ] = Then.RELEASE,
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
        Form,
        typer.Option("--output", "-o", help="text uses --format. json prints one object per line."),
    ] = Form.TEXT,
    no_decode: NoDecode = False,
) -> None:
    """Print a queue's messages without removing them.

    Add --then ack to remove them. With release and nack, the command receives only one batch of up
    to 1,000 messages or 1 MiB, because those messages would be delivered again. Keys and values
    that have a registered schema are decoded. Control characters are escaped on a terminal. A pipe
    receives them unchanged.
    """
    if template is not None and output is Form.JSON:
        raise CommandFailed("--format works with -o text, not with -o json", EXIT_USAGE)
    decoding = Decoding(None if no_decode else partial(admin_of, target))
    printer: Printer = partial(_as_json, decoding)
    if output is Form.TEXT:
        printer = template_printer(template or r"%v\n", decoding)

    async def work() -> int:
        from streamlog.client import Queue

        left = count
        async with decoding, Queue(name=queue, **target.connection(), policy=policy()) as source:
            while left and (taken := await _take(source, left, timeout, printer, decoding, then)):
                left -= taken
                if then in (Then.RELEASE, Then.NACK):
                    break
        return count - left

    if not run(work(), target):
        typer.echo(f"no message is ready; see 'streamlog queue describe {queue}'", err=True)
    elif then is Then.RELEASE and sys.stderr.isatty():
        note("the messages were left in the queue; --then ack removes them")


async def _take(
    source: Queue, count: int, timeout_s: int, printer: Printer, decoding: Decoding, then: Then
) -> int:
    """Receive one batch of messages, print and settle them, and return how many there were."""
    count = min(count, RECEIVE_MESSAGES_MAX)
    messages: list[Any] = await source.receive(count, timeout_ms=timeout_s * 1_000)
    try:
        await decoding.load(messages)
        sys.stdout.buffer.write(b"".join(map(printer, messages)))
        sys.stdout.buffer.flush()
    except (OSError, asyncio.CancelledError):
        await source.release(messages)
        raise
    if not await getattr(source, then)(messages):
        note("the leases had expired, so these messages may be delivered again")
    return len(messages)


def _as_json(decoding: Decoding, message: Any) -> bytes:
    return (
        json_line({**json_fields(message, decoding), "deliveries": message.deliveries}).encode()
        + b"\n"
    )
