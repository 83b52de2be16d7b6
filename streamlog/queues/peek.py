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

_STATE_NAME_BY_PHASE: Final = {READY: "ready", LEASED: "leased", DELAYED: "delayed"}


async def peek_oldest(
    queue: QueueDispatcher, topic_access: TopicAccess, topics: Collection[str], count: int
) -> pb.PeekResponse:
    """Return up to `count` of a queue's oldest unfinished messages, without delivering them.

    Only messages from `topics`, the topics that the caller may read, are returned. Messages whose
    records were deleted are left out. Raises StreamlogError.
    """
    check_range("max_messages", count, 0, RECEIVE_MESSAGES_MAX)
    messages = list[MessageRange]()
    deliveries = list[DeliveryState]()
    remaining_count = count or 1
    remaining_bytes = RECEIVE_BYTES_MAX
    for id_ in heapq.nsmallest(remaining_count, queue.open_messages.messages):
        message_range = queue.open_messages.messages[id_]
        fitting_count = max(
            remaining_bytes // max(1, message_range.size_bytes), 0 if messages else 1
        )
        taken_count = min(remaining_count, message_range.length, fitting_count)
        if taken_count <= 0:
            break
        messages.append(message_range.subrange(0, taken_count))
        deliveries.append(queue.open_messages.delivery_of(id_))
        remaining_count = remaining_count - taken_count
        remaining_bytes = remaining_bytes - taken_count * message_range.size_bytes
    records_per_range = await topic_access.read_records(messages)
    response = pb.PeekResponse()
    for message_range, delivery, record_runs in zip(
        messages, deliveries, records_per_range, strict=True
    ):
        if (topic := topic_access.view.topic_by_id(message_range.topic_id)) is None:
            continue
        for index, (record, timestamp_ms) in enumerate_records(record_runs):
            message = message_range.subrange(index, 1)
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
                    message=queue_message, state=_STATE_NAME_BY_PHASE.get(delivery.phase, "dead")
                )
    return response
