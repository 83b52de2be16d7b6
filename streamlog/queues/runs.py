"""Turns runs back into single messages, before a queue gets order per key or priority levels."""

from __future__ import annotations

from typing import Final

from streamlog.queues.core.dispatcher import Dispatcher
from streamlog.queues.intake import message_of, priority_of
from streamlog.queues.topic_access import TopicAccess

STEP_MESSAGES: Final = 2_000


async def describe_some(queue: Dispatcher, topic_access: TopicAccess) -> None:
    """Read the keys and priorities of some of the queue's runs. Raises StreamlogError."""
    rows, left = {}, STEP_MESSAGES
    for id_ in queue.open.runs:
        rows[id_] = queue.open.messages[id_]
        if (left := left - rows[id_].length) <= 0:
            break
    found = await topic_access.records(list(rows.values()))
    for (first, run), stored in zip(rows.items(), found, strict=True):
        deleted = run.length - len(stored.records)
        for index in range(run.length):
            id_ = first + index
            if (row := queue.open.row_of(id_)) is None or not queue.open.messages[row].run:
                continue
            queue.open.isolate(row, id_, 1)
            message = queue.open.messages[id_]._replace(run=0)
            if index >= deleted:
                record, at_ms = (
                    stored.records[index - deleted],
                    stored.timestamps_ms[index - deleted],
                )
                message = message_of(run[:2], message.offset, at_ms, record, priority_of(record))
            queue.open.describe(id_, message)
