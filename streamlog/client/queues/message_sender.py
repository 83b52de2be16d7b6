"""Sends messages to a queue by its name: finds its topic, and produces or schedules the record."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from typing import Any, Final

from streamlog.client.arguments import TimeMs, checked_int, topic_name
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import ClientError, PermissionDenied, closed_error, copy_error
from streamlog.client.produce.producer import CLOSE_AFTER_ERROR_MS, Producer
from streamlog.client.produce.record_encoder import Headers, encode_headers
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.message import (
    ID_HEADER,
    Duration,
    duration_ms,
    message_id_from_position,
)
from streamlog.client.queues.schedule import checked_bytes, schedule_message
from streamlog.model import record_filter
from streamlog.model.schedule import DELAY_MS_MAX
from streamlog.model.settings.queue import PRIORITY_HEADER, PRIORITY_LEVELS_MAX
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

DEFINITION_CACHE_S: Final = 10.0
"""How long a queue's cached definition (its topics and settings) is used before it is refetched."""
CACHED_QUEUE_DEFINITIONS_MAX: Final = 1_000


class QueueMessageSender:
    """Sends messages to queues. All queues of one `Client` share one instance, and so one producer."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        self._metadata: ClusterMetadata | None = None
        self._producer: Producer | None = None
        self._cached_definitions: dict[str, tuple[float, pb.QueueDefinition | None]] = {}
        """The cache of queue definitions: for each queue name, the time of the fetch and the definition.

        The definition is None if the user may not describe the queue.
        """
        self._definition_fetches: dict[str, asyncio.Task[pb.QueueDefinition | ClientError]] = {}
        """The running calls that read a queue's definition. Concurrent sends share one call."""
        self._is_closed = False

    async def send(
        self,
        queue: str,
        value: bytes | None,
        *,
        key: bytes | None,
        headers: Headers | None,
        delay: Duration | None,
        at: TimeMs | None,
        priority: int | None,
        topic: str | None,
    ) -> str:
        """Send or schedule a message for a queue, and return its id. See `Queue.send`."""
        value = checked_bytes("value", value)
        key = checked_bytes("key", key)
        if priority is not None:
            priority = checked_int("priority", priority, 0, PRIORITY_LEVELS_MAX - 1)
        # The headers may come from another message, with that one's id.
        reserved_header_names = {ID_HEADER} if priority is None else {ID_HEADER, PRIORITY_HEADER}
        message_headers = headers_without(headers, without=reserved_header_names)
        if priority is not None:
            message_headers.append((PRIORITY_HEADER, b"%d" % priority))
        is_scheduled = bool(duration_ms("delay", delay, DELAY_MS_MAX)) or at is not None
        record = Record(
            key=key,
            headers=[
                {"name": name, "value": header_value} for name, header_value in message_headers
            ],
        )
        topic = await self._resolve_topic(
            queue, None if topic is None else topic_name(topic), record, priority
        )
        metadata = self._cluster_metadata()
        if not is_scheduled:
            self._producer = self._producer or Producer(**self._settings, linger_ms=0)
            record_metadata = await self._producer.send(
                topic, value, key=key, headers=message_headers
            )
            return message_id_from_position(
                topic, record_metadata.partition, record_metadata.offset
            )
        # Its offset is not known before it is due, so it carries its id.
        message_id = metadata.environment.random_bytes(16).hex()
        message_headers.append((ID_HEADER, message_id.encode()))
        await schedule_message(metadata, topic, value, key, message_headers, delay, at, message_id)
        return message_id

    async def close(self) -> None:
        """Close the producer and the connections. A pending `send` raises its own error if it fails."""
        self._is_closed = True
        if tasks := list(self._definition_fetches.values()):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        if self._producer is not None:
            await self._producer.close(CLOSE_AFTER_ERROR_MS)
        if self._metadata is not None:
            await self._metadata.connections.close()

    def _cluster_metadata(self) -> ClusterMetadata:
        if self._is_closed:
            raise closed_error("queue")
        self._metadata = self._metadata or ClusterMetadata(**self._settings)
        return self._metadata

    async def _resolve_topic(
        self, queue: str, topic: str | None, record: Record, priority: int | None
    ) -> str:
        """Return the topic to which a record must be sent to reach the queue.

        The queue's definition is fetched unless a recent one is cached.
        """
        read_at_s, definition = self._cached_definitions.get(queue, (-inf, None))
        if asyncio.get_running_loop().time() - read_at_s < DEFINITION_CACHE_S:
            with suppress(ValueError):  # The queue may have been altered since.
                return _choose_topic(queue, definition, topic, record, priority)
        if queue not in self._definition_fetches:
            self._definition_fetches[queue] = asyncio.ensure_future(self._fetch_definition(queue))
        await asyncio.wait([definition_fetch := self._definition_fetches[queue]])
        if definition_fetch.cancelled():
            raise closed_error("queue")
        if (
            isinstance(fetch_result := definition_fetch.result(), PermissionDenied)
            and topic is not None
        ):
            return topic
        if isinstance(fetch_result, ClientError):
            raise copy_error(fetch_result)
        return _choose_topic(queue, fetch_result, topic, record, priority)

    async def _fetch_definition(self, queue: str) -> pb.QueueDefinition | ClientError:
        """Read a queue's definition, and remember it."""
        if len(self._cached_definitions) >= CACHED_QUEUE_DEFINITIONS_MAX:
            self._cached_definitions.clear()
        read_clock_s = asyncio.get_running_loop().time
        request = pb.DescribeQueueRequest(queue=queue)
        try:
            response = await call_queue_service(
                self._cluster_metadata(), request, pb.DescribeQueueResponse
            )
        except ClientError as error:
            if isinstance(error, PermissionDenied):
                self._cached_definitions[queue] = read_clock_s(), None
            return error
        finally:
            del self._definition_fetches[queue]
        self._cached_definitions[queue] = read_clock_s(), response.queue.definition
        return response.queue.definition


def headers_without(headers: Headers | None, without: set[str]) -> list[tuple[str, bytes | None]]:
    """Validate headers, and return them as pairs, leaving out the names in `without`.

    Raises TypeError or ValueError.
    """
    return [
        (header.name, header.value if header.HasField("value") else None)
        for header in Record.FromString(encode_headers(headers or ())).headers
        if header.name not in without
    ]


def _choose_topic(
    queue: str,
    definition: pb.QueueDefinition | None,
    topic: str | None,
    record: Record,
    priority: int | None,
) -> str:
    """Choose the topic through which a record enters a queue.

    Raises ValueError if the topic is ambiguous, the queue lacks the priority, or its filters would
    drop the record.
    """
    if definition is None:
        if topic is None:
            raise ValueError(f"the topic of queue {queue!r} is not known; name it with topic=")
        return topic
    priority_level_count = int(definition.settings.get("priority.levels", 1))
    if priority is not None and priority >= priority_level_count:
        raise ValueError(
            f"priority is {priority}, but queue {queue!r} has priority.levels={priority_level_count}, so the"
            f" highest is {priority_level_count - 1}; set priority.levels to {priority + 1} or more"
        )
    topics = sorted({binding.topic for binding in definition.bindings})
    if topic is None and len(topics) == 1:
        topic = topics[0]
    if topic is None or topic not in topics:
        raise ValueError(
            f"topic is {topic!r}, but queue {queue!r} reads {', '.join(topics)};"
            " name one of them with topic="
        )
    filters = (binding.filter for binding in definition.bindings if binding.topic == topic)
    if not any(record_filter.passes_filter(binding_filter, record) for binding_filter in filters):
        raise ValueError(
            f"queue {queue!r} would never deliver this message: its key and headers match none of"
            f" the queue's filters for topic {topic!r}"
        )
    return topic
