"""Shows the oldest messages of a queue without delivering them.

Invariant: this module only reads the dispatcher. It grants no lease, counts no delivery, and leaves
the order of messages as it is.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection
from typing import Final

from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.queues.core.definition import check_range
from streamlog.queues.core.dispatcher import RECEIVE_BYTES, Dispatcher
from streamlog.queues.core.state import DELAYED, LEASED, READY, Delivery, Message
from streamlog.queues.redrive import as_delivered
from streamlog.queues.rows import numbered
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1 import queue_service_pb2 as pb

_STATES: Final = {READY: "ready", LEASED: "leased", DELAYED: "delayed"}


async def oldest_messages(
    queue: Dispatcher, topic_access: TopicAccess, topics: Collection[str], count: int
) -> pb.PeekResponse:
    """Return up to `count` open messages that come from `topics`, which the caller may read.

    Messages whose records were deleted are left out. Raises StreamlogError.
    """
    check_range("max_messages", count, 0, RECEIVE_MESSAGES_MAX)
    messages, deliveries = list[Message](), list[Delivery]()
    left, room = count or 1, RECEIVE_BYTES
    for id_ in heapq.nsmallest(left, queue.open.messages):
        row = queue.open.messages[id_]
        fitting = max(room // max(1, row.size_bytes), 0 if messages else 1)
        length = min(left, row.length, fitting)
        if length <= 0:
            break
        messages.append(row.part(0, length))
        deliveries.append(queue.open.delivery(id_))
        left, room = left - length, room - length * row.size_bytes
    found, response = await topic_access.records(messages), pb.PeekResponse()
    for row, delivery, parts in zip(messages, deliveries, found, strict=True):
        if (topic := topic_access.view.topic_by_id(row.topic_id)) is None:
            continue
        for skipped, (record, timestamp_ms) in numbered(parts):
            message = row.part(skipped, 1)
            name, partition, offset, original = as_delivered(queue, topic.name, message, record)
            if name in topics:
                shown = pb.QueueMessage(
                    topic=name,
                    partition=partition,
                    offset=offset,
                    timestamp_ms=timestamp_ms,
                    record=original,
                    deliveries=delivery.attempts,
                    first_delivered_at_ms=delivery.first_at_ms,
                )
                response.messages.add(message=shown, state=_STATES.get(delivery.phase, "dead"))
    return response
