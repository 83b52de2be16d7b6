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


async def show_queue_list(page_request: PageVisit) -> Response:
    """Show the queues, each with its number of dead letters if the user may read them."""
    queues = page_request.paged(
        page_request.filter_by_search(
            await page_request.admin.list_queues(), lambda queue: queue.name
        )
    )
    queues_with_dead_letters = [queue.name for queue in queues.rows if queue.totals.dead_letters]

    async def count() -> dict[str, int]:
        counts = {}
        for name in queues_with_dead_letters:
            with suppress(ClientError):
                if (
                    sqs_dead_letter_queue := await find_sqs_dead_letter_queue(
                        page_request.admin, name
                    )
                ) is None:
                    counts[name] = await _count_dead_letters(page_request, name, DeadLetterFilter())
                elif sqs_dead_letter_queue.messages is not None:
                    counts[name] = sqs_dead_letter_queue.messages
        return counts

    dead_letter_counts = await page_request.read_in_background(
        ("dead", *queues_with_dead_letters), count
    )
    return page_request.page(
        "queues.html",
        queues=queues,
        dead=dead_letter_counts.value or {},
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


async def show_queue(page_request: PageVisit) -> Response:
    """Show one queue and its oldest dead letters.

    The URL's parameter "error" filters the dead letters by their error text.
    """
    name = page_request.query["queue"]
    error_text = page_request.query["error"]
    queue = await page_request.admin.describe_queue(name)
    dead_letter_topic = queue.settings.get(DEAD_LETTER_TOPIC_SETTING)
    sqs_dead_letter_queue = await find_sqs_dead_letter_queue(page_request.admin, queue)

    async def find() -> tuple[list[tuple[DeadLetter, KeyValuePreview]], int]:
        if sqs_dead_letter_queue or not dead_letter_topic:
            return [], 0
        dead_letter_filter = DeadLetterFilter(error=error_text)
        dead_letters = await page_request.admin.list_dead_letters(
            name, where=dead_letter_filter, limit=PAGE_ROWS
        )
        dead_letter_count = (
            len(dead_letters)
            if len(dead_letters) < PAGE_ROWS
            else await _count_dead_letters(page_request, name, dead_letter_filter)
        )
        previews = await page_request.new_decoder().previews(dead_letters)
        return list(
            zip(map(_without_contents, dead_letters), previews, strict=True)
        ), dead_letter_count

    dead_letters_query, history_query, scheduled_count_query = await asyncio.gather(
        page_request.read_in_background(("letters", name, error_text), find),
        page_request.survey(("queue", name), lambda: page_request.admin.queue_history(name)),
        page_request.read_in_background(
            ("scheduled", name), lambda: count_scheduled_messages(page_request.admin, queue)
        ),
    )
    return page_request.page(
        "queue_overview.html",
        queue=queue,
        dead=dead_letters_query,
        dead_letter_topic=dead_letter_topic,
        in_sqs=sqs_dead_letter_queue,
        most=DEAD_LETTERS_COUNTED_MAX,
        settings=_readable_settings(queue.settings),
        history=history_query,
        scheduled=scheduled_count_query.value,
        charts=_queue_charts(history_query.value or [], queue.created_at_ms),
    )


async def peek_messages(page_request: PageVisit) -> Response:
    """Show the oldest messages, which stay in the queue."""
    queue = await page_request.admin.describe_queue(page_request.query["queue"])
    async with page_request.acquire_read_slot():
        messages = await page_request.admin.peek_queue(queue.name, PAGE_ROWS)
        previews = await page_request.new_decoder().previews(messages)
    return page_request.page(
        "queue_messages.html", queue=queue, messages=messages, previews=previews
    )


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


async def purge(page_request: PageVisit) -> Response:
    """Drop all messages. The visitor must have typed the queue's name."""
    name = page_request.query["queue"]
    if page_request.form["confirm"].strip() != name:
        raise ValueError(f"type {name} to purge this queue; nothing was dropped")
    await page_request.admin.purge_queue(name)
    return page_request.redirect_with_message(
        f"Queue {name} was purged.", page_request.path, queue=name
    )


async def redrive(visit: PageVisit) -> Response:
    """Send dead letters back to their queue for another delivery.

    The form's field "id" names one dead letter. Otherwise its field "count" says how many to send,
    beginning with the oldest that match the URL's error filter.
    """
    name = visit.query["queue"]
    error_text = visit.query["error"]
    form = visit.form
    dead_letter_filter = DeadLetterFilter(
        ids=[form["id"]] if form["id"] else None, error=error_text
    )
    limit = form.number("count", 1, DEAD_LETTERS_COUNTED_MAX) or 1
    if sqs_dead_letter_queue := await find_sqs_dead_letter_queue(visit.admin, name):
        raise ValueError(sqs_dead_letter_queue.redrive_warning)
    try:
        async with asyncio.timeout(REDRIVE_TIMEOUT_S):
            redriven_count = await visit.admin.redrive_dead_letters(
                name, where=dead_letter_filter, limit=limit
            )
    except TimeoutError:
        raise TimeoutError(
            f"the redrive did not finish within {REDRIVE_TIMEOUT_S} s; the list shows the remaining dead letters"
        ) from None
    notice = f"Redrove {format_count(redriven_count, 'dead letter')}."
    return visit.redirect_with_message(notice, visit.path, queue=name, error=error_text)


async def _count_dead_letters(
    page_request: PageVisit, name: str, dead_letter_filter: DeadLetterFilter
) -> int:
    return await page_request.admin.redrive_dead_letters(
        name, where=dead_letter_filter, limit=DEAD_LETTERS_COUNTED_MAX, validate_only=True
    )


def _without_contents(letter: DeadLetter) -> DeadLetter:
    """Return a dead letter without its key, value and headers, so that caching it takes little memory."""
    return replace(letter, key=None, value=None, headers=())


def _readable_settings(overrides: Mapping[str, str]) -> dict[str, str]:
    """Return all settings of a queue, including the defaults, formatted with units for display."""
    defaults = {key: setting.format(setting.default) for key, setting in QUEUE_SETTINGS.items()}
    return {
        key: format_for_display(QUEUE_SETTINGS, key, text)
        for key, text in {**defaults, **overrides}.items()
    }


def _queue_charts(history: Sequence[Series], created_at_ms: int) -> dict[str, Chart | None]:
    def points(name: str) -> Points:
        """Return the time series of one metric of the queue, from the queue's creation on.

        Earlier points belong to a deleted queue of the same name.
        """
        all_points = combine_series(history, f"queue_{name}", max)
        return {
            at_ms: value for at_ms, value in all_points.items() if at_ms + STEP_MS > created_at_ms
        }

    depth_series = {"Backlog": points("backlog"), "Leased": points("leased")}
    rate_series = {"Acknowledged": points("acknowledged"), "Delivered": points("deliveries")}
    return {
        "Depth": build_chart(depth_series, COUNT_SCALE),
        "Messages per second": build_chart(rate_series, COUNT_SCALE),
    }


PAGES: Final = {
    "/queues": PageHandlers(show_queue_list, {"create": create_queue}),
    "/queue": PageHandlers(
        show_queue, {"redrive": redrive, "pause": pause, "resume": resume, "purge": purge}
    ),
    "/queue/messages": PageHandlers(peek_messages),
}
