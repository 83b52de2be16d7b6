"""The `streamlog queue dlq list`, `show`, `redrive` and `purge` commands."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import QueueName
from streamlog.cli.confirm import confirm
from streamlog.cli.escaping import printable
from streamlog.cli.option_groups import OptionGroup
from streamlog.cli.options import RATE_MAX, Yes, number_option
from streamlog.cli.output import (
    Output,
    OutputOption,
    aligned,
    counted,
    note,
    say,
    table,
    time_text,
)
from streamlog.cli.queues.filters import FilterOptions
from streamlog.cli.records.decoding import Decoding, NoDecode
from streamlog.cli.records.positions import parse_time
from streamlog.cli.records.printer import json_fields
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.places import TIMES

if TYPE_CHECKING:
    from streamlog.client import Admin, DeadLetter, DeadLetterFilter
    from streamlog.client.queues.sqs_dead_letters import SqsDeadLetterQueue

PREVIEW_LETTERS: Final = 10
CELL_CHARACTERS: Final = 40
_HISTORY: Final = "This command also shows dead letters that SQS clients have moved or deleted."

Limit = Annotated[
    int | None, number_option("-n", "--number", meaning="Only this many, starting with the oldest.")
]
Preview = Annotated[
    bool,
    typer.Option(
        "--dry-run",
        help="Count the dead letters and show the first few, without changing anything.",
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetterOptions(OptionGroup):
    """The options that select some of a queue's dead letters."""

    ids: Annotated[
        list[str] | None,
        typer.Option(
            "--id", metavar="ID", help="Only the dead letter with this id; may be repeated."
        ),
    ] = None
    error: Annotated[
        str | None,
        typer.Option("--error", metavar="TEXT", help="Only those whose error contains this text."),
    ] = None
    topic: Annotated[
        str | None,
        typer.Option("--topic", "-t", metavar="TOPIC", help="Only those from this topic."),
    ] = None
    since: Annotated[
        str | None,
        typer.Option(metavar="TIME", help=f"Only those dead-lettered since this time: {TIMES}."),
    ] = None
    until: Annotated[
        str | None, typer.Option(metavar="TIME", help="Only those dead-lettered before this time.")
    ] = None
    filters: FilterOptions = field(default_factory=FilterOptions)

    def to_filter(self) -> DeadLetterFilter:
        """Return the client's filter for these options. Raises CommandFailed."""
        from streamlog.client import DeadLetterFilter

        for flag, text in (
            ("--error", self.error),
            ("--topic", self.topic),
            ("--key", self.filters.key),
        ):
            if text == "":  # An unset variable in a script must not select everything.
                raise CommandFailed(f"{flag} is empty; leave it out to select all", EXIT_USAGE)
        return DeadLetterFilter(
            ids=self.ids or None,
            error=self.error or "",
            topic=self.topic or "",
            since=None if self.since is None else parse_time("--since", self.since),
            until=None if self.until is None else parse_time("--until", self.until),
            **self.filters.as_arguments(),
        )


async def list_letters(
    admin: Admin,
    queue: QueueName,
    limit: Limit = 100,
    output: OutputOption = Output.TABLE,
    no_decode: NoDecode = False,
    *,
    selection: DeadLetterOptions,
) -> None:
    """List a queue's dead letters, oldest first.

    Dead letters that were redriven or purged are left out. The table truncates long texts, but JSON
    output does not.
    """
    letters = await admin.list_dead_letters(queue, where=selection.to_filter(), limit=limit)
    decoding = await _decoding(admin, letters, no_decode=no_decode)
    text = _table(letters, decoding) if letters else "no dead letters found"
    say(text, [_content(each, decoding) for each in letters], output)
    if len(letters) == limit:
        note(f"stopped at {limit}; -n shows more")
    await _note_sqs(admin, queue, _HISTORY)


async def show(
    admin: Admin,
    queue: QueueName,
    id_: Annotated[
        str, typer.Argument(metavar="ID", help="The id, as shown by 'streamlog queue dlq list'.")
    ],
    output: OutputOption = Output.TABLE,
    no_decode: NoDecode = False,
) -> None:
    """Show one dead letter in full."""
    where = DeadLetterOptions(ids=[id_]).to_filter()
    if not (found := await admin.list_dead_letters(queue, where=where)):
        raise CommandFailed(
            f"{queue} has no dead letter {id_}; 'streamlog queue dlq list {queue}' shows those"
            " that are neither redriven nor purged"
        )
    decoding = await _decoding(admin, found, no_decode=no_decode)
    headers = [(f"header {name}", value) for name, value in found[0].headers]
    lines = [*_cells(found[0], decoding).items(), *headers]
    text = aligned([list(map(_text, column)) for column in zip(*lines, strict=True)])
    say(text, _content(found[0], decoding), output)
    await _note_sqs(admin, queue, _HISTORY)


async def redrive(
    admin: Admin,
    target: Target,
    queue: QueueName,
    limit: Limit = None,
    rate: Annotated[
        int | None,
        number_option("--rate", high=RATE_MAX, meaning="Redrive at most this many per second."),
    ] = None,
    yes: Yes = False,
    dry_run: Preview = False,
    output: OutputOption = Output.TABLE,
    allow_duplicates: Annotated[
        bool,
        typer.Option(
            "--allow-duplicates",
            help="Redrive a queue that has an SQS dead-letter queue, although that repeats messages.",
        ),
    ] = False,
    *,
    selection: DeadLetterOptions,
) -> None:
    """Return dead letters to the queue's workers.

    Other readers of the topic do not receive them again. Each dead letter is redriven once, so you
    can run the same command to resume after an interruption.

    For a queue with an SQS dead-letter queue, use a message move task instead.
    """
    where = selection.to_filter()
    if in_sqs := await _in_sqs(admin, queue):
        if not (allow_duplicates or dry_run):
            raise CommandFailed(
                f"{in_sqs.redrive_warning} To redrive anyway, add --allow-duplicates."
            )
        typer.echo(f"warning: {in_sqs.redrive_warning}", err=True)
    act = partial(
        admin.redrive_dead_letters,
        queue,
        where=where,
        per_second=rate,
        allow_duplicates=allow_duplicates,
    )
    first = partial(_preview, admin, queue, where)
    await _resolve("redrive", queue, target, act, first, limit, output, yes=yes, dry_run=dry_run)


async def purge(
    admin: Admin,
    target: Target,
    queue: QueueName,
    limit: Limit = None,
    yes: Yes = False,
    dry_run: Preview = False,
    output: OutputOption = Output.TABLE,
    *,
    selection: DeadLetterOptions,
) -> None:
    """Discard dead letters permanently.

    They can no longer be listed or redriven. The dead-letter topic, which other queues may share,
    keeps its records until retention or 'streamlog topic trim' deletes them.
    """
    where = selection.to_filter()
    await _note_sqs(admin, queue, "This command does not remove them from there. PurgeQueue does.")
    act = partial(admin.purge_dead_letters, queue, where=where)
    first = partial(_preview, admin, queue, where)
    await _resolve("purge", queue, target, act, first, limit, output, yes=yes, dry_run=dry_run)


async def _in_sqs(admin: Admin, queue: str) -> SqsDeadLetterQueue | None:
    from streamlog.client.queues.sqs_dead_letters import sqs_dead_letter_queue

    return await sqs_dead_letter_queue(admin, queue)


async def _note_sqs(admin: Admin, queue: str, consequence: str) -> None:
    if in_sqs := await _in_sqs(admin, queue):
        typer.echo(f"note: {in_sqs.summary} {consequence}", err=True)


async def _resolve(
    verb: str,
    queue: str,
    target: Target,
    act: Callable[..., Awaitable[int]],
    first: Callable[[int], Awaitable[str]],
    limit: int | None,
    output: Output,
    *,
    yes: bool,
    dry_run: bool,
) -> None:
    """Redrive or purge dead letters, after a preview and a confirmation unless `yes` is set.

    `act` performs or validates the operation, and returns the number of dead letters. `first` returns
    a table of the oldest ones.
    """
    previews = dry_run or not yes
    count = await act(limit=limit, validate_only=previews)
    if previews and count:
        if output is Output.TABLE and (preview := await first(min(count, PREVIEW_LETTERS))):
            typer.echo(preview)
        if not dry_run:
            question = f"{verb} {counted(count, 'dead letter')} of {queue} at {target.bootstrap}?"
            await confirm(question, yes=False)
            count = await act(limit=count)  # The limit excludes newer dead letters.
    done = f"would {verb}" if dry_run else {"redrive": "redrove", "purge": "purged"}[verb]
    content = {"queue": queue, "dead_letters": count, "dry_run": dry_run}
    say(f"{done} {counted(count, 'dead letter')} of {queue}", content, output)


async def _preview(admin: Admin, queue: str, where: DeadLetterFilter, limit: int) -> str:
    letters = await admin.list_dead_letters(queue, where=where, limit=limit)
    return _table(letters, await _decoding(admin, letters)) if letters else ""


async def _decoding(
    admin: Admin, letters: list[DeadLetter], *, no_decode: bool = False
) -> Decoding:
    decoding = Decoding(None if no_decode else lambda: admin)
    await decoding.load(letters)
    return decoding


def _content(letter: Any, decoding: Decoding) -> dict[str, Any]:
    own = {name: getattr(letter, name) for name in ("id", "died_at_ms", "attempts", "error")}
    return own | json_fields(letter, decoding)


def _cells(letter: DeadLetter, decoding: Decoding) -> dict[str, str | bytes | None]:
    return {
        "id": letter.id,
        "died": time_text(letter.died_at_ms),
        "from": f"{letter.topic}/{letter.partition}/{letter.offset}",
        "attempts": str(letter.attempts),
        "error": letter.error,
        "key": decoding.text(letter.key),
        "value": decoding.text(letter.value),
    }


def _table(letters: list[DeadLetter], decoding: Decoding) -> str:
    def cut(name: str, value: str | bytes | None) -> str:
        if name == "from" or value is None or len(value) <= CELL_CHARACTERS:
            return _text(value)
        return f"{_text(value[:CELL_CHARACTERS])}…"

    return table([{k: cut(k, v) for k, v in _cells(each, decoding).items()} for each in letters])


def _text(value: str | bytes | None) -> str:
    return "-" if value is None else printable(value)
