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
from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX, QueueDispatcher
from streamlog.queues.core.state import DELAYED, LEASED, READY, DeliveryState, MessageRange
from streamlog.queues.redrive import original_record_of
from streamlog.queues.rows import enumerate_records
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1 import queue_service_pb2 as pb

_STATES: Final = {READY: "ready", LEASED: "leased", DELAYED: "delayed"}


async def peek_oldest(
    queue: QueueDispatcher, topic_access: TopicAccess, topics: Collection[str], count: int
) -> pb.PeekResponse:
    """Return up to `count` open messages that come from `topics`, which the caller may read.

    Messages whose records were deleted are left out. Raises StreamlogError.
    """
    check_range("max_messages", count, 0, RECEIVE_MESSAGES_MAX)
    messages = list[MessageRange]()
    deliveries = list[DeliveryState]()
    remaining_count = count or 1
    remaining_bytes = RECEIVE_BYTES_MAX
    for id_ in heapq.nsmallest(remaining_count, queue.open_messages.messages):
        row = queue.open_messages.messages[id_]
        fitting_count = max(remaining_bytes // max(1, row.size_bytes), 0 if messages else 1)
        length = min(remaining_count, row.length, fitting_count)
        if length <= 0:
            break
        messages.append(row.subrange(0, length))
        deliveries.append(queue.open_messages.delivery_of(id_))
        remaining_count = remaining_count - length
        remaining_bytes = remaining_bytes - length * row.size_bytes
    records_per_range = await topic_access.read_records(messages)
    response = pb.PeekResponse()
    for row, delivery, record_runs in zip(messages, deliveries, records_per_range, strict=True):
        if (topic := topic_access.view.topic_by_id(row.topic_id)) is None:
            continue
        for index, (record, timestamp_ms) in enumerate_records(record_runs):
            message = row.subrange(index, 1)
            topic_name, partition, offset, original_record = original_record_of(
                queue, topic.name, message, record
            )
            if topic_name in topics:
                queue_message = pb.QueueMessage(
                    topic=topic_name,
                    partition=partition,
                    offset=offset,
                    timestamp_ms=timestamp_ms,
                    record=original_record,
                    deliveries=delivery.attempts,
                    first_delivered_at_ms=delivery.first_at_ms,
                )
                response.messages.add(
                    message=queue_message, state=_STATES.get(delivery.phase, "dead")
                )
    return response
