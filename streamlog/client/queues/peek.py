"""Looks at the messages of a queue without taking them."""

from __future__ import annotations

from dataclasses import dataclass

from streamlog.client.arguments import check_text, whole_number
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.queues.calls import call_queues
from streamlog.client.queues.receipts import record_of
from streamlog.client.records import Headers
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.v1 import queue_service_pb2 as pb


@dataclass(frozen=True, slots=True)
class PeekedMessage:
    """A message that is still in its queue.

    Attributes:
        deliveries: How often it has been delivered so far, which may be 0.
        state: "ready", "leased", "delayed", or "dead" while it is on its way to the dead-letter topic.
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    deliveries: int
    state: str


class PeekOperations:
    """The part of `Admin` that looks into queues."""

    _metadata: ClusterMetadata

    async def peek_queue(self, name: str, limit: int = 10) -> list[PeekedMessage]:
        """Return the oldest messages of a queue, without delivering them or changing their order.

        It needs the same permissions as receiving, and also works while the queue is paused.

        Args:
            name: The queue's name.
            limit: The most messages to return, 1 to 1,000. Fewer are returned if they exceed 1 MiB.

        Raises QueueUnknown.
        """
        check_text(name=name)
        limit = whole_number("limit", limit, 1, RECEIVE_MESSAGES_MAX)
        request = pb.PeekRequest(queue=name, max_messages=limit)
        answer = await call_queues(self._metadata, request, pb.PeekResponse)
        return [
            PeekedMessage(*record_of(each.message), each.message.deliveries, each.state)
            for each in answer.messages
        ]
