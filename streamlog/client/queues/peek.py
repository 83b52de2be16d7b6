"""The method of `Admin` that shows a queue's messages without receiving them."""

from __future__ import annotations

from dataclasses import dataclass

from streamlog.client.arguments import check_text, checked_int
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.receipts import record_from_queue_message
from streamlog.client.records import Headers
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.v1 import queue_service_pb2 as pb


@dataclass(frozen=True, slots=True)
class PeekedMessage:
    """A message that is still in its queue.

    Attributes:
        topic: The topic that stores the message.
        partition: The partition that stores the message.
        offset: The message's offset in that partition.
        timestamp_ms: The message's timestamp, in Unix milliseconds.
        key: The key, or None.
        value: The value, or None.
        headers: The headers, as (name, value) pairs.
        deliveries: The number of times that it has been delivered so far, which may be 0.
        state: "ready", "leased", "delayed", or "dead" while it is on its way to the dead-letter
            topic.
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


class QueuePeekMethods:
    """The method of `Admin` that shows a queue's messages without receiving them."""

    _metadata: ClusterMetadata

    async def peek_queue(self, name: str, limit: int = 10) -> list[PeekedMessage]:
        """Return the oldest messages of a queue, without delivering them or changing their order.

        It needs the same permissions as receiving, and also works while the queue is paused.

        Args:
            name: The name of the queue.
            limit: The most messages to return, 1 to 1,000 (default 10).

        Returns:
            The messages. There are fewer than `limit` if they would exceed 1 MiB.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        check_text(name=name)
        limit = checked_int("limit", limit, 1, RECEIVE_MESSAGES_MAX)
        request = pb.PeekRequest(queue=name, max_messages=limit)
        response = await call_queue_service(self._metadata, request, pb.PeekResponse)
        return [
            PeekedMessage(
                *record_from_queue_message(peeked_message.message),
                peeked_message.message.deliveries,
                peeked_message.state,
            )
            for peeked_message in response.messages
        ]
