"""The pages for queues, which show depth, rates, messages and dead letters, and change queues."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from starlette.responses import Response

from streamlog.client import (
    ClientError,
    DeadLetter,
    DeadLetterFilter,
    Series,
)
from streamlog.client.queues.admin import DEAD_LETTER_TOPIC_SETTING
from streamlog.client.queues.scheduled_count import count_scheduled_messages
from streamlog.client.queues.sqs_dead_letters import find_sqs_dead_letter_queue
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import format_for_display
from streamlog.model.text import format_count
from streamlog.tools.console.charts import (
    COUNT_SCALE,
    STEP_MS,
    Chart,
    Points,
    build_chart,
    combine_series,
)
from streamlog.tools.console.decoding import KeyValuePreview
from streamlog.tools.console.visit import PAGE_ROWS, PageHandlers, PageVisit

DEAD_LETTERS_COUNTED_MAX: Final = 1_000
"""The most dead letters that are counted, because counting them means reading them."""
REDRIVE_TIMEOUT_S: Final = 30
FORM_SETTINGS: Final = ("lease.ms", "max.deliveries", "order")
"""The settings that the form for a new queue offers."""


async def show_queue_list(visit: PageVisit) -> Response:
    """Show the queues, each with its number of dead letters if the user may read them."""
    queues = visit.paged(
        visit.filter_by_search(await visit.admin.list_queues(), lambda queue: queue.name)
    )
    names = [queue.name for queue in queues.rows if queue.totals.dead_letters]

    async def count() -> dict[str, int]:
        counts = {}
        for name in names:
            with suppress(ClientError):
                if (in_sqs := await find_sqs_dead_letter_queue(visit.admin, name)) is None:
                    counts[name] = await _count_dead_letters(visit, name, DeadLetterFilter())
                elif in_sqs.messages is not None:
                    counts[name] = in_sqs.messages
        return counts

    dead = await visit.read_in_background(("dead", *names), count)
    return visit.page(
        "queues.html",
        queues=queues,
        dead=dead.value or {},
        most=DEAD_LETTERS_COUNTED_MAX,
        defaults=_readable_settings({}),
    )


async def create_queue(visit: PageVisit) -> Response:
    """Create a queue. If the form names no topic, also create a topic with the queue's name."""
    form = visit.form
    name = form["name"].strip()
    named_topic = form["topic"].strip()
    is_new = await visit.admin.create_queue(
        name,
        topic=named_topic or name,
        settings={key: form[key].strip() for key in FORM_SETTINGS if form[key].strip()},
        from_end=form["start"] == "end",
        create_topic=not named_topic,
    )
    notice = f"Queue {name} was created." if is_new else f"Queue {name} exists already."
    return visit.redirect_with_message(notice, "/queue", queue=name)


async def show_queue(visit: PageVisit) -> Response:
    """Show one queue and its oldest dead letters, which the URL's `error` filters by error text."""
    name = visit.query["queue"]
    error = visit.query["error"]
    queue = await visit.admin.describe_queue(name)
    topic = queue.settings.get(DEAD_LETTER_TOPIC_SETTING)
    in_sqs = await find_sqs_dead_letter_queue(visit.admin, queue)

    async def find() -> tuple[list[tuple[DeadLetter, KeyValuePreview]], int]:
        if in_sqs or not topic:
            return [], 0
        where = DeadLetterFilter(error=error)
        letters = await visit.admin.list_dead_letters(name, where=where, limit=PAGE_ROWS)
        count = (
            len(letters)
            if len(letters) < PAGE_ROWS
            else await _count_dead_letters(visit, name, where)
        )
        previews = await visit.new_decoder().previews(letters)
        return list(zip(map(_without_contents, letters), previews, strict=True)), count

    dead, history, scheduled = await asyncio.gather(
        visit.read_in_background(("letters", name, error), find),
        visit.survey(("queue", name), lambda: visit.admin.queue_history(name)),
        visit.read_in_background(
            ("scheduled", name), lambda: count_scheduled_messages(visit.admin, queue)
        ),
    )
    return visit.page(
        "queue_overview.html",
        queue=queue,
        dead=dead,
        dead_letter_topic=topic,
        in_sqs=in_sqs,
        most=DEAD_LETTERS_COUNTED_MAX,
        settings=_readable_settings(queue.settings),
        history=history,
        scheduled=scheduled.value,
        charts=_queue_charts(history.value or [], queue.created_at_ms),
    )


async def peek_messages(visit: PageVisit) -> Response:
    """Show the oldest messages, which stay in the queue."""
    queue = await visit.admin.describe_queue(visit.query["queue"])
    async with visit.acquire_read_slot():
        messages = await visit.admin.peek_queue(queue.name, PAGE_ROWS)
        previews = await visit.new_decoder().previews(messages)
    return visit.page("queue_messages.html", queue=queue, messages=messages, previews=previews)


async def pause(visit: PageVisit) -> Response:
    """Stop deliveries. Workers may finish the messages that they have."""
    name = visit.query["queue"]
    await visit.admin.alter_queue(name, settings={"paused": "true"})
    return visit.redirect_with_message(f"Queue {name} was paused.", visit.path, queue=name)


async def resume(visit: PageVisit) -> Response:
    """Resume deliveries, even if the queue's circuit breaker paused them."""
    name = visit.query["queue"]
    await visit.admin.alter_queue(name, reset=["paused"])
    return visit.redirect_with_message(f"Queue {name} was resumed.", visit.path, queue=name)


async def purge(visit: PageVisit) -> Response:
    """Drop all messages. The visitor must have typed the queue's name."""
    name = visit.query["queue"]
    if visit.form["confirm"].strip() != name:
        raise ValueError(f"type {name} to purge this queue; nothing was dropped")
    await visit.admin.purge_queue(name)
    return visit.redirect_with_message(f"Queue {name} was purged.", visit.path, queue=name)


async def redrive(visit: PageVisit) -> Response:
    """Retry the dead letter with the form's `id`, or the oldest `count` that match the error filter."""
    name = visit.query["queue"]
    error = visit.query["error"]
    form = visit.form
    where = DeadLetterFilter(ids=[form["id"]] if form["id"] else None, error=error)
    limit = form.number("count", 1, DEAD_LETTERS_COUNTED_MAX) or 1
    if in_sqs := await find_sqs_dead_letter_queue(visit.admin, name):
        raise ValueError(in_sqs.redrive_warning)
    try:
        async with asyncio.timeout(REDRIVE_TIMEOUT_S):
            count = await visit.admin.redrive_dead_letters(name, where=where, limit=limit)
    except TimeoutError:
        raise TimeoutError(
            f"the redrive did not finish within {REDRIVE_TIMEOUT_S} s; the list shows the remaining dead letters"
        ) from None
    notice = f"Redrove {format_count(count, 'dead letter')}."
    return visit.redirect_with_message(notice, visit.path, queue=name, error=error)


async def _count_dead_letters(visit: PageVisit, name: str, where: DeadLetterFilter) -> int:
    return await visit.admin.redrive_dead_letters(
        name, where=where, limit=DEAD_LETTERS_COUNTED_MAX, validate_only=True
    )


def _without_contents(letter: DeadLetter) -> DeadLetter:
    """Return a dead letter without its key, value and headers, so that caching it takes little memory."""
    return replace(letter, key=None, value=None, headers=())


def _readable_settings(changed: Mapping[str, str]) -> dict[str, str]:
    """Return all settings of a queue, including the defaults, formatted with units for display."""
    defaults = {key: each.format(each.default) for key, each in QUEUE_SETTINGS.items()}
    return {
        key: format_for_display(QUEUE_SETTINGS, key, text)
        for key, text in {**defaults, **changed}.items()
    }


def _queue_charts(history: Sequence[Series], created_at_ms: int) -> dict[str, Chart | None]:
    def points(name: str) -> Points:
        """Earlier points belong to a deleted queue of the same name."""
        found = combine_series(history, f"queue_{name}", max)
        return {at_ms: value for at_ms, value in found.items() if at_ms + STEP_MS > created_at_ms}

    depth = {"Backlog": points("backlog"), "Leased": points("leased")}
    rates = {"Acknowledged": points("acknowledged"), "Delivered": points("deliveries")}
    return {
        "Depth": build_chart(depth, COUNT_SCALE),
        "Messages per second": build_chart(rates, COUNT_SCALE),
    }


PAGES: Final = {
    "/queues": PageHandlers(show_queue_list, {"create": create_queue}),
    "/queue": PageHandlers(
        show_queue, {"redrive": redrive, "pause": pause, "resume": resume, "purge": purge}
    ),
    "/queue/messages": PageHandlers(peek_messages),
}
