"""The `streamlog queue dlq list`, `show`, `redrive` and `purge` commands."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import QueueArgument
from streamlog.cli.confirm import confirm
from streamlog.cli.escaping import printable
from streamlog.cli.option_groups import OptionGroup
from streamlog.cli.options import RATE_MAX, YesFlag, number_option
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    align_columns,
    format_count,
    format_table,
    format_utc_time,
    print_note,
    print_result,
)
from streamlog.cli.queues.filters import FilterOptions
from streamlog.cli.records.decoding import DisplayDecoder, NoDecodeFlag
from streamlog.cli.records.positions import parse_time
from streamlog.cli.records.printer import record_json_fields
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import TIME_FORMS_HELP

if TYPE_CHECKING:
    from streamlog.client import Admin, DeadLetter, DeadLetterFilter
    from streamlog.client.queues.sqs_dead_letters import SqsDeadLetterQueue

PREVIEWED_DEAD_LETTERS_MAX: Final = 10
CELL_CHARACTERS_MAX: Final = 40
_SQS_HISTORY_NOTE: Final = (
    "This command also shows dead letters that SQS clients have moved or deleted."
)

LimitOption = Annotated[
    int | None, number_option("-n", "--number", meaning="Only this many, starting with the oldest.")
]
PreviewFlag = Annotated[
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
        typer.Option(
            metavar="TIME", help=f"Only those dead-lettered since this time: {TIME_FORMS_HELP}."
        ),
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


async def list_dead_letters(
    admin: Admin,
    queue: QueueArgument,
    limit: LimitOption = 100,
    output: OutputOption = OutputFormat.TABLE,
    no_decode: NoDecodeFlag = False,
    *,
    selection: DeadLetterOptions,
) -> None:
    """List a queue's dead letters, oldest first.

    Dead letters that were redriven or purged are left out. The table truncates long texts, but JSON
    output does not.
    """
    letters = await admin.list_dead_letters(queue, where=selection.to_filter(), limit=limit)
    decoder = await _load_decoder(admin, letters, no_decode=no_decode)
    text = _dead_letter_table(letters, decoder) if letters else "no dead letters found"
    print_result(text, [_dead_letter_json(letter, decoder) for letter in letters], output)
    if len(letters) == limit:
        print_note(f"stopped at {limit}; -n shows more")
    await _note_sqs_dead_letter_queue(admin, queue, _SQS_HISTORY_NOTE)


async def show_dead_letter(
    admin: Admin,
    queue: QueueArgument,
    id_: Annotated[
        str, typer.Argument(metavar="ID", help="The id, as shown by 'streamlog queue dlq list'.")
    ],
    output: OutputOption = OutputFormat.TABLE,
    no_decode: NoDecodeFlag = False,
) -> None:
    """Show one dead letter in full."""
    letter_filter = DeadLetterOptions(ids=[id_]).to_filter()
    if not (letters := await admin.list_dead_letters(queue, where=letter_filter)):
        raise CommandFailed(
            f"{queue} has no dead letter {id_}; 'streamlog queue dlq list {queue}' shows those"
            " that are neither redriven nor purged"
        )
    decoder = await _load_decoder(admin, letters, no_decode=no_decode)
    headers = [(f"header {name}", value) for name, value in letters[0].headers]
    name_and_value_pairs = [*_dead_letter_cells(letters[0], decoder).items(), *headers]
    text = align_columns(
        [
            list(map(_printable_or_dash, column))
            for column in zip(*name_and_value_pairs, strict=True)
        ]
    )
    print_result(text, _dead_letter_json(letters[0], decoder), output)
    await _note_sqs_dead_letter_queue(admin, queue, _SQS_HISTORY_NOTE)


async def redrive_dead_letters(
    admin: Admin,
    target: TargetCluster,
    queue: QueueArgument,
    limit: LimitOption = None,
    rate: Annotated[
        int | None,
        number_option("--rate", high=RATE_MAX, meaning="Redrive at most this many per second."),
    ] = None,
    yes: YesFlag = False,
    dry_run: PreviewFlag = False,
    output: OutputOption = OutputFormat.TABLE,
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
    letter_filter = selection.to_filter()
    if sqs_dead_letter_queue := await _find_sqs_dead_letter_queue(admin, queue):
        if not (allow_duplicates or dry_run):
            raise CommandFailed(
                f"{sqs_dead_letter_queue.redrive_warning} To redrive anyway, add --allow-duplicates."
            )
        typer.echo(f"warning: {sqs_dead_letter_queue.redrive_warning}", err=True)
    operation = partial(
        admin.redrive_dead_letters,
        queue,
        where=letter_filter,
        per_second=rate,
        allow_duplicates=allow_duplicates,
    )
    render_preview = partial(_preview_table, admin, queue, letter_filter)
    await _redrive_or_purge(
        "redrive", queue, target, operation, render_preview, limit, output, yes=yes, dry_run=dry_run
    )


async def purge_dead_letters(
    admin: Admin,
    target: TargetCluster,
    queue: QueueArgument,
    limit: LimitOption = None,
    yes: YesFlag = False,
    dry_run: PreviewFlag = False,
    output: OutputOption = OutputFormat.TABLE,
    *,
    selection: DeadLetterOptions,
) -> None:
    """Discard dead letters permanently.

    They can no longer be listed or redriven. The dead-letter topic, which other queues may share,
    keeps its records until retention or 'streamlog topic trim' deletes them.
    """
    letter_filter = selection.to_filter()
    await _note_sqs_dead_letter_queue(
        admin, queue, "This command does not remove them from there. PurgeQueue does."
    )
    operation = partial(admin.purge_dead_letters, queue, where=letter_filter)
    render_preview = partial(_preview_table, admin, queue, letter_filter)
    await _redrive_or_purge(
        "purge", queue, target, operation, render_preview, limit, output, yes=yes, dry_run=dry_run
    )


async def _find_sqs_dead_letter_queue(admin: Admin, queue: str) -> SqsDeadLetterQueue | None:
    from streamlog.client.queues.sqs_dead_letters import find_sqs_dead_letter_queue

    return await find_sqs_dead_letter_queue(admin, queue)


async def _note_sqs_dead_letter_queue(admin: Admin, queue: str, consequence: str) -> None:
    if sqs_dead_letter_queue := await _find_sqs_dead_letter_queue(admin, queue):
        typer.echo(f"note: {sqs_dead_letter_queue.summary} {consequence}", err=True)


async def _redrive_or_purge(
    verb: str,
    queue: str,
    target: TargetCluster,
    operation: Callable[..., Awaitable[int]],
    render_preview: Callable[[int], Awaitable[str]],
    limit: int | None,
    output: OutputFormat,
    *,
    yes: bool,
    dry_run: bool,
) -> None:
    """Redrive or purge dead letters. Unless `yes` is set, show a preview and ask for confirmation first.

    `operation` sends the request to the cluster, or only validates it, and returns the number of
    affected dead letters. `render_preview` returns a table of the oldest dead letters.
    """
    should_preview = dry_run or not yes
    letter_count = await operation(limit=limit, validate_only=should_preview)
    if should_preview and letter_count:
        if output is OutputFormat.TABLE and (
            preview := await render_preview(min(letter_count, PREVIEWED_DEAD_LETTERS_MAX))
        ):
            typer.echo(preview)
        if not dry_run:
            question = f"{verb} {format_count(letter_count, 'dead letter')} of {queue} at {target.bootstrap}?"
            await confirm(question, yes=False)
            letter_count = await operation(
                limit=letter_count
            )  # The limit excludes newer dead letters.
    result_verb = f"would {verb}" if dry_run else {"redrive": "redrove", "purge": "purged"}[verb]
    json_result = {"queue": queue, "dead_letters": letter_count, "dry_run": dry_run}
    print_result(
        f"{result_verb} {format_count(letter_count, 'dead letter')} of {queue}", json_result, output
    )


async def _preview_table(
    admin: Admin, queue: str, letter_filter: DeadLetterFilter, limit: int
) -> str:
    letters = await admin.list_dead_letters(queue, where=letter_filter, limit=limit)
    return _dead_letter_table(letters, await _load_decoder(admin, letters)) if letters else ""


async def _load_decoder(
    admin: Admin, letters: list[DeadLetter], *, no_decode: bool = False
) -> DisplayDecoder:
    decoder = DisplayDecoder(None if no_decode else lambda: admin)
    await decoder.load_schemas(letters)
    return decoder


def _dead_letter_json(letter: Any, decoder: DisplayDecoder) -> dict[str, Any]:
    letter_fields = {
        name: getattr(letter, name) for name in ("id", "died_at_ms", "attempts", "error")
    }
    return letter_fields | record_json_fields(letter, decoder)


def _dead_letter_cells(
    letter: DeadLetter, decoder: DisplayDecoder
) -> dict[str, str | bytes | None]:
    return {
        "id": letter.id,
        "died": format_utc_time(letter.died_at_ms),
        "from": f"{letter.topic}/{letter.partition}/{letter.offset}",
        "attempts": str(letter.attempts),
        "error": letter.error,
        "key": decoder.as_text(letter.key),
        "value": decoder.as_text(letter.value),
    }


def _dead_letter_table(letters: list[DeadLetter], decoder: DisplayDecoder) -> str:
    def cut(column_name: str, value: str | bytes | None) -> str:
        if column_name == "from" or value is None or len(value) <= CELL_CHARACTERS_MAX:
            return _printable_or_dash(value)
        return f"{_printable_or_dash(value[:CELL_CHARACTERS_MAX])}…"

    return format_table(
        [
            {
                column: cut(column, cell)
                for column, cell in _dead_letter_cells(letter, decoder).items()
            }
            for letter in letters
        ]
    )


def _printable_or_dash(value: str | bytes | None) -> str:
    return "-" if value is None else printable(value)
