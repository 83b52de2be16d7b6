"""Queues: what is open, and their dead letters, which can be redriven."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from starlette.responses import Response

from streamlog.client import (
    ClientError,
    DeadLetter,
    DeadLetterFilter,
)
from streamlog.client.queues.admin import DEAD_LETTER_TOPIC
from streamlog.console.values import PREVIEW_BYTES
from streamlog.console.visit import PAGE_ROWS, Page, Visit
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import readable
from streamlog.model.text import counted

COUNTED_MAX: Final = 1_000
"""Dead letters are counted by reading them."""
REDRIVE_S: Final = 30


async def queue_list(visit: Visit) -> Response:
    """With the number of dead letters that wait, where the user may read them."""
    queues = visit.paged(visit.matching(await visit.admin.list_queues(), lambda queue: queue.name))
    names = [queue.name for queue in queues.rows if queue.totals.dead_letters]

    async def count() -> dict[str, int]:
        counts = {}
        for name in names:
            with suppress(ClientError):
                counts[name] = await _count(visit, name, DeadLetterFilter())
        return counts

    dead = await visit.survey(("dead", *names), count)
    return visit.page("queues.html", queues=queues, dead=dead.value or {}, most=COUNTED_MAX)


async def one_queue(visit: Visit) -> Response:
    """With its oldest dead letters whose error contains `error`."""
    name, error = visit.query["queue"], visit.query["error"]
    queue = await visit.admin.describe_queue(name)
    topic = queue.settings.get(DEAD_LETTER_TOPIC)

    async def find() -> tuple[list[DeadLetter], int]:
        if not topic:
            return [], 0
        where = DeadLetterFilter(error=error)
        letters = await visit.admin.list_dead_letters(name, where=where, limit=PAGE_ROWS)
        count = len(letters) if len(letters) < PAGE_ROWS else await _count(visit, name, where)
        return list(map(_shortened, letters)), count

    defaults = {key: each.format(each.default) for key, each in QUEUE_SETTINGS.items()}
    settings = {**defaults, **queue.settings}
    return visit.page(
        "queue.html",
        queue=queue,
        dead=await visit.survey(("letters", name, error), find),
        dead_letter_topic=topic,
        most=COUNTED_MAX,
        settings={key: readable(QUEUE_SETTINGS, key, text) for key, text in settings.items()},
    )


async def redrive(visit: Visit) -> Response:
    """The one with an `id`, or the oldest `count` that the page's filter passes."""
    name, error, form = visit.query["queue"], visit.query["error"], visit.form
    where = DeadLetterFilter(ids=[form["id"]] if form["id"] else None, error=error)
    limit = form.number("count", 1, COUNTED_MAX) or 1
    try:
        async with asyncio.timeout(REDRIVE_S):
            count = await visit.admin.redrive_dead_letters(name, where=where, limit=limit)
    except TimeoutError:
        raise TimeoutError(f"not done within {REDRIVE_S} s; the list has those left") from None
    told = f"Redrove {counted(count, 'dead letter')}."
    return visit.done(told, visit.path, queue=name, error=error)


async def _count(visit: Visit, name: str, where: DeadLetterFilter) -> int:
    return await visit.admin.redrive_dead_letters(
        name, where=where, limit=COUNTED_MAX, validate_only=True
    )


def _shortened(letter: DeadLetter) -> DeadLetter:
    """A survey is kept for a while, and shows previews only."""
    key, value = (each and each[: PREVIEW_BYTES + 1] for each in (letter.key, letter.value))
    return replace(letter, key=key, value=value, headers=())


PAGES: Final = {"/queues": Page(queue_list), "/queue": Page(one_queue, {"redrive": redrive})}
