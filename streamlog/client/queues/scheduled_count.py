"""Counts the scheduled messages of a queue's topics, for the command line and the console."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from streamlog.client.errors import ClientError
from streamlog.client.queues.calls import call_queue_service
from streamlog.v1 import schedule_service_pb2 as pb

if TYPE_CHECKING:
    from streamlog.client import Admin, QueueDescription

TIMEOUT_S: Final = 3


async def count_scheduled_messages(admin: Admin, queue: QueueDescription) -> int | None:
    """Count the messages that are scheduled for a queue's topics. Return None on an error or timeout.

    The count includes messages that the queue's filters will leave out.
    """
    metadata, scheduled_count = admin._metadata, 0  # noqa: SLF001 - this is a part of the client
    try:
        async with asyncio.timeout(TIMEOUT_S):
            for topic in dict.fromkeys(binding.topic for binding in queue.bindings):
                request = pb.ListScheduledRequest(topic=topic, limit=0)
                scheduled_count += (
                    await call_queue_service(metadata, request, pb.ListScheduledResponse)
                ).total
    except (ClientError, TimeoutError):
        return None
    return scheduled_count
