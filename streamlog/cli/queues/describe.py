"""The `streamlog queue list`, `describe` and `watch` commands."""

from __future__ import annotations

import asyncio
import time
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import QueueArgument, complete_queues
from streamlog.cli.escaping import printable
from streamlog.cli.groups.screens import Rows, make_list_renderer
from streamlog.cli.names import NO_QUEUES_HINT
from streamlog.cli.options import number_option
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    format_table,
    format_utc_time,
    print_result,
    print_rows,
)
from streamlog.cli.queues.filters import format_filter_as_options
from streamlog.cli.transactions.holds import blocking_transactions_json, find_blocking_transactions
from streamlog.cli.watching import INTERVAL_S_MAX, watch
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import format_for_display
from streamlog.tools.doctor.checks.queues import RETENTION_PERCENT_MAX

if TYPE_CHECKING:
    from streamlog.client import Admin, QueueDescription
    from streamlog.client.queues.sqs_dead_letters import SqsDeadLetterQueue

_COUNT_COLUMNS: Final = ("backlog", "ready", "leased", "delayed", "unread", "oldest_age_ms")
DEAD_LETTERS_COUNTED_MAX: Final = 1_000
COUNT_TIMEOUT_S: Final = 10
_RATE_COLUMNS: Final = {
    "acks/s": "acknowledged",
    "retries/s": "redeliveries",
    "dead/s": "dead_letters",
}


async def list_queues(
    admin: Admin,
    prefix: Annotated[
        str, typer.Option(metavar="TEXT", help="List only queues whose names begin with this text.")
    ] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List queues.

    'streamlog queue describe' explains the columns, and says why a queue is PAUSED or DEGRADED.
    """
    rows = [
        {**_queue_row(queue, output), "topics": [binding.topic for binding in queue.bindings]}
        for queue in await admin.list_queues(prefix)
    ]
    empty_text = (
        f"no queue's name begins with {prefix!r}" if prefix else NO_QUEUES_HINT.format("NAME")
    )
    print_rows(rows, output, none=empty_text)


async def describe_queue(
    admin: Admin, queue: QueueArgument, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Show a queue: messages, totals, topics and settings.

    The backlog is the sum of four counts. Ready messages wait for a worker, leased ones are with a
    worker, delayed ones wait for their retry, and unread ones have not been read from the topics yet.
    A count that begins with <= is an upper bound, because of a filter, compaction or aborted records.
    Dead letters are counted up to 1,000: 'waiting' have been neither redriven nor purged, and
    'not stored yet' are on their way to the dead-letter topic. Totals count from the queue's creation.
    """
    from streamlog.client.queues.scheduled_count import count_scheduled_messages

    queue_description = await admin.describe_queue(queue)
    scheduled_count = await count_scheduled_messages(admin, queue_description)
    dead_letter_count, sqs_dead_letter_queue = await _count_dead_letters(admin, queue_description)
    topics = {binding.topic for binding in queue_description.bindings}
    blocking_transactions = (
        await find_blocking_transactions(admin, lambda topic, _: topic in topics)
        if queue_description.backlog
        else []
    )
    json_result = {
        **asdict(queue_description),
        **_queue_row(queue_description, output),
        **queue_definition(queue_description),
        "dead_letters_waiting": dead_letter_count,
        "scheduled": scheduled_count,
        **blocking_transactions_json(blocking_transactions),
    }
    del json_result["name"]
    findings = [
        *([f"paused {queue_description.paused}"] if queue_description.paused else []),
        *queue_description.problems,
    ]
    if (
        queue_description.retention_used_percent > RETENTION_PERCENT_MAX
        and not queue_description.holds_retention
    ):
        findings.append(
            f"the oldest message has used up {queue_description.retention_used_percent}% of its retention"
        )
    owner_note = (
        f", owned by {printable(queue_description.owner)}" if queue_description.owner else ""
    )
    creation_time = format_utc_time(queue_description.created_at_ms)
    header_lines = [
        f"{queue}: {json_result['state']} on node {queue_description.coordinator}, created {creation_time}{owner_note}",
        *(f"! {printable(finding)}" for finding in findings),
        *(transaction.warning_line for transaction in blocking_transactions),
    ]
    counts_text = format_table([json_result], [*_COUNT_COLUMNS, "waiting_receivers"])
    if queue_description.backlog_is_upper_bound:
        counts_text += "\nThe counts with <= are upper bounds, because of a filter, compaction or aborted records."
    if scheduled_count:
        counts_text += (
            f"\nscheduled: {scheduled_count:,} for its topics, which are not in the backlog yet"
        )
    lower_bound_prefix = (
        "at least "
        if dead_letter_count == DEAD_LETTERS_COUNTED_MAX and not sqs_dead_letter_queue
        else ""
    )
    waiting_text = (
        "an unknown number"
        if dead_letter_count is None
        else f"{lower_bound_prefix}{dead_letter_count:,}"
    )
    dead_letters_text = (
        f"dead letters: {waiting_text} waiting, {queue_description.dead:,} not stored yet"
    )
    if sqs_dead_letter_queue:
        dead_letters_text += f"\n{sqs_dead_letter_queue.summary} {sqs_dead_letter_queue.advice}"
    sections = [
        "\n".join(header_lines),
        counts_text,
        dead_letters_text,
        format_table([json_result["totals"]]),
        format_queue_definition(json_result),
    ]
    print_result("\n\n".join(sections), json_result, output)


async def _count_dead_letters(
    admin: Admin, queue: QueueDescription
) -> tuple[int | None, SqsDeadLetterQueue | None]:
    """Count a queue's dead letters that have been neither redriven nor purged.

    Return the count, and the SQS dead-letter queue if the queue has one. The count is None if counting
    fails or times out.
    """
    from streamlog.client import ClientError
    from streamlog.client.queues.sqs_dead_letters import find_sqs_dead_letter_queue

    if "dead.letter.topic" not in queue.settings:
        return 0, None
    try:
        async with asyncio.timeout(COUNT_TIMEOUT_S):
            if sqs_dead_letter_queue := await find_sqs_dead_letter_queue(admin, queue):
                return sqs_dead_letter_queue.messages, sqs_dead_letter_queue
            return await admin.purge_dead_letters(
                queue.name, limit=DEAD_LETTERS_COUNTED_MAX, validate_only=True
            ), None
    except (ClientError, TimeoutError):
        return None, None


async def watch_queues(
    admin: Admin,
    queues: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[QUEUE]...",
            help="The queues to watch. Default: all.",
            autocompletion=complete_queues,
        ),
    ] = None,
    interval: Annotated[
        int,
        number_option(
            "--interval",
            high=INTERVAL_S_MAX,
            metavar="SECONDS",
            meaning="Seconds between refreshes.",
        ),
    ] = 2,
    number: Annotated[
        int | None, number_option("-n", "--number", meaning="Stop after this many refreshes.")
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Watch queues and their rates, largest backlog first.

    The command runs until Ctrl-C. It refreshes the screen on a terminal, and prints new lines
    otherwise.
    """
    previous_queues: dict[tuple[str, int], QueueDescription] = {}
    previous_at_s = 0.0

    async def fetch_rows() -> Rows:
        nonlocal previous_queues, previous_at_s
        named_queues = [await admin.describe_queue(name) for name in queues or ()]
        current_queues = {
            (queue.name, queue.created_at_ms): queue
            for queue in named_queues or await admin.list_queues()
        }
        now_s = time.monotonic()
        rows = [
            _queue_row(queue, output)
            | _message_rate_columns(previous_queues.get(key), queue, now_s - previous_at_s)
            for key, queue in sorted(
                current_queues.items(), key=lambda key_and_queue: -key_and_queue[1].backlog
            )
        ]
        previous_queues = current_queues
        previous_at_s = now_s
        return rows

    await watch(fetch_rows, make_list_renderer(output, "queue"), interval, output, number=number)


def queue_definition(queue: QueueDescription) -> dict[str, Any]:
    """Return a queue's bindings, labels and settings, for JSON and for `format_queue_definition`."""
    defaults = {key: setting.format(setting.default) for key, setting in QUEUE_SETTINGS.items()}
    return {
        "bindings": [
            {"topic": binding.topic, "filter": format_filter_as_options(binding) or None}
            for binding in queue.bindings
        ],
        "labels": queue.labels,
        "settings": [
            {
                "setting": key,
                "value": Cell(value, format_for_display(QUEUE_SETTINGS, key, value) or None),
                "from": "queue" if key in queue.settings else "default",
            }
            for key, value in sorted({**defaults, **queue.settings}.items())
        ],
    }


def format_queue_definition(definition: dict[str, Any]) -> str:
    """Format a queue's bindings, labels and settings as tables. `definition` is from `queue_definition`."""
    labels = [{"label": name, "value": value} for name, value in definition["labels"].items()]
    tables = definition["bindings"], labels, definition["settings"]
    return "\n\n".join(format_table(rows) for rows in tables if rows)


def _queue_row(queue: QueueDescription, output: OutputFormat) -> dict[str, Any]:
    """Return the queue's state and counts.

    Upper bounds are marked with `<=` in a table, and with `backlog_is_upper_bound` in JSON.
    """
    state = "PAUSED" if queue.paused else "DEGRADED" if queue.problems else "RUNNING"
    row = {
        "queue": queue.name,
        "state": state,
        **{name: getattr(queue, name) for name in _COUNT_COLUMNS},
    }
    if output is OutputFormat.JSON:
        return row | {"backlog_is_upper_bound": queue.backlog_is_upper_bound}
    is_upper_bound_by_column = {
        "backlog": queue.backlog_is_upper_bound,
        "ready": queue.ready_is_upper_bound,
        "delayed": queue.ready_is_upper_bound,
        "unread": queue.unread_is_upper_bound,
    }
    return row | {
        name: f"<={row[name]}"
        for name, is_upper_bound in is_upper_bound_by_column.items()
        if is_upper_bound and row[name]
    }


def _message_rate_columns(
    previous_description: QueueDescription | None,
    current_description: QueueDescription,
    elapsed_s: float,
) -> dict[str, Any]:
    if previous_description is None:
        return dict.fromkeys(_RATE_COLUMNS)
    return {
        column: round(
            max(
                0,
                getattr(current_description.totals, counter_name)
                - getattr(previous_description.totals, counter_name),
            )
            / elapsed_s,
            1,
        )
        for column, counter_name in _RATE_COLUMNS.items()
    }
