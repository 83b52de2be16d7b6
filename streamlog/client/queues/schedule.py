"""The methods of `Client` for scheduled messages, which the cluster produces at a later time."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import nullcontext
from dataclasses import dataclass

from streamlog.client.arguments import (
    TimeMs,
    check_text,
    checked_int,
    to_unix_ms,
    topic_name,
)
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.produce import record_encoder
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.message import Duration, duration_ms
from streamlog.client.records import Headers
from streamlog.client.tracing_option import tracing_of
from streamlog.model.schedule import DELAY_MS_MAX, PAGE_MESSAGES, PAGE_MESSAGES_MAX
from streamlog.v1 import schedule_service_pb2 as pb
from streamlog.v1.record_pb2 import Record


@dataclass(frozen=True, slots=True)
class ScheduledMessage:
    """A scheduled message that has not been produced to its topic yet.

    Attributes:
        id: The id for `Client.cancel_scheduled` and `Client.reschedule`.
        due_at_ms: The time at which it is due, in Unix milliseconds.
        key: The key, or None.
        value: The value, or None.
        headers: The headers, as (name, value) pairs.
        is_sending: Whether it is being produced, so that it is too late to cancel or reschedule it.
        owner: The user who scheduled it, or "" if it was scheduled without a login.
        held_reason: The permission that the owner lacks, if the message is due and is held for that
            reason.
    """

    id: str
    due_at_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    is_sending: bool
    owner: str = ""
    held_reason: str = ""


@dataclass(frozen=True, slots=True)
class SchedulePage:
    """One page of the result of `Client.list_scheduled`.

    Attributes:
        messages: The messages, in the order in which they will be produced.
        total: The number of messages on all pages.
        next_page_token: The token for the next page, or "" on the last page.
        problem: Why due messages are not being produced, or "".
    """

    messages: list[ScheduledMessage]
    total: int
    next_page_token: str
    problem: str


class ScheduledMessageMethods(ABC):
    """The methods of `Client` that schedule, list, cancel and reschedule delayed messages."""

    @abstractmethod
    def _cluster_metadata(self) -> ClusterMetadata:
        """Return the client's view of the cluster. Raises ClientClosed."""

    async def schedule(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        headers: record_encoder.Headers | None = None,
        delay: Duration | None = None,
        at: TimeMs | None = None,
        message_id: str | None = None,
    ) -> str:
        """Have the cluster produce a record once, at a later time.

        The call returns when the cluster has committed the schedule.

        Args:
            topic: The topic that will receive the record.
            value: The value, as bytes or None.
            key: The key, as bytes or None.
            headers: Up to 255 headers, as a dict or as (name, value) pairs. Each value is bytes or
                None.
            delay: The time until the record is due, as seconds or a timedelta, up to 3,650 days.
            at: The time at which the record is due, as a datetime with a time zone or Unix
                milliseconds. Give exactly one of `delay` and `at`.
            message_id: An id of your own, up to 128 bytes. Repeating the call with the same id does
                nothing, until five minutes after the record was produced. The default is a random
                id.

        Returns:
            The message id, for `cancel_scheduled` and `reschedule`.

        Raises:
            TopicUnknown: The topic does not exist.
            ClientError: The reason is SCHEDULE_ID_IN_USE if the id belongs to a different message.
            TypeError: The key, the value or a header is not bytes.
            ValueError: Both or neither of `delay` and `at` are given, or `delay` is out of range.

        Example:
            ```python
            from datetime import timedelta

            reminder = await client.schedule("orders", b"still unpaid?", delay=timedelta(days=3))
            await client.cancel_scheduled("orders", reminder)
            ```
        """
        if message_id is None:
            message_id = self._cluster_metadata().environment.random_bytes(16).hex()
        await schedule_message(
            self._cluster_metadata(), topic, value, key, headers, delay, at, message_id
        )
        return message_id

    async def try_schedule(
        self,
        topic: str,
        value: bytes | None,
        *,
        message_id: str,
        key: bytes | None = None,
        headers: record_encoder.Headers | None = None,
        delay: Duration | None = None,
        at: TimeMs | None = None,
    ) -> bool:
        """Schedule a record as `schedule` does, and return whether this call added it.

        Args:
            topic: The topic that will receive the record.
            value: The value, as bytes or None.
            message_id: An id of your own, up to 128 bytes.
            key: The key, as bytes or None.
            headers: Up to 255 headers, as a dict or as (name, value) pairs. Each value is bytes or
                None.
            delay: The time until the record is due, as seconds or a timedelta, up to 3,650 days.
            at: The time at which the record is due, as a datetime with a time zone or Unix
                milliseconds. Give exactly one of `delay` and `at`.

        Returns:
            False if the same request had been made before, so that nothing was added. That includes
                an earlier attempt of this call whose response was lost.

        Raises:
            ClientError: The reason is SCHEDULE_ID_IN_USE if the id belongs to a different message.
        """
        return await schedule_message(
            self._cluster_metadata(), topic, value, key, headers, delay, at, message_id
        )

    async def list_scheduled(
        self, topic: str, *, limit: int = PAGE_MESSAGES, page_token: str = ""
    ) -> SchedulePage:
        """Return one page of the messages that are scheduled for a topic.

        Args:
            topic: The name of the topic.
            limit: The most messages on the page, 0 to 1,000 (default 100). A page also ends at
                about 1 MiB.
            page_token: The `next_page_token` of the previous page. Leave it out for the first page.

        Returns:
            The page, with the earliest messages first.
        """
        check_text(page_token=page_token)
        limit = checked_int("limit", limit, 0, PAGE_MESSAGES_MAX)
        request = pb.ListScheduledRequest(
            topic=topic_name(topic), limit=limit, page_token=page_token
        )
        page = await call_queue_service(self._cluster_metadata(), request, pb.ListScheduledResponse)
        messages = list(map(_message_from_proto, page.messages))
        return SchedulePage(messages, page.total, page.next_page_token, page.problem)

    async def cancel_scheduled(self, topic: str, message_id: str) -> bool:
        """Cancel a scheduled message.

        Args:
            topic: The topic that the message was scheduled for.
            message_id: The id that `schedule` returned.

        Returns:
            True if the message will never be produced. False if it is too late, or if the topic has
                no such message.
        """
        check_text(message_id=message_id)
        request = pb.CancelScheduledRequest(topic=topic_name(topic), id=message_id)
        response = await call_queue_service(
            self._cluster_metadata(), request, pb.CancelScheduledResponse
        )
        return response.state == pb.SCHEDULE_STATE_CANCELLED

    async def reschedule(
        self,
        topic: str,
        message_id: str,
        *,
        delay: Duration | None = None,
        at: TimeMs | None = None,
    ) -> bool:
        """Change the time at which a scheduled message is due.

        Args:
            topic: The topic that the message was scheduled for.
            message_id: The id that `schedule` returned.
            delay: The time until the record is due, as seconds or a timedelta, up to 3,650 days.
            at: The time at which the record is due, as a datetime with a time zone or Unix
                milliseconds. Give exactly one of `delay` and `at`.

        Returns:
            True if the time was changed. False if the message has been produced or cancelled, or if
                the topic has no such message.
        """
        check_text(message_id=message_id)
        request = pb.RescheduleRequest(
            topic=topic_name(topic), id=message_id, due=_due_time(delay, at)
        )
        response = await call_queue_service(
            self._cluster_metadata(), request, pb.RescheduleResponse
        )
        return response.state == pb.SCHEDULE_STATE_PENDING


async def schedule_message(
    metadata: ClusterMetadata,
    topic: str,
    value: bytes | None,
    key: bytes | None,
    headers: record_encoder.Headers | None,
    delay: Duration | None,
    at: TimeMs | None,
    message_id: str,
) -> bool:
    """Ask the cluster to produce a record later. Return False if it was already scheduled.

    `message_id` identifies repeated requests. Raises TypeError, ValueError or ClientError.
    """
    check_text(message_id=message_id)
    tracer = tracing_of(metadata.environment)
    headers = headers or ()
    with tracer.send_span(topic, headers, "schedule") if tracer else nullcontext() as span:
        encoded_headers = record_encoder.encode_headers(span.headers if span else headers)
        request = pb.ScheduleRequest(
            topic=topic_name(topic),
            id=message_id,
            key=checked_bytes("key", key),
            value=checked_bytes("value", value),
            headers=Record.FromString(encoded_headers).headers,
            due=_due_time(delay, at),
        )
        return (await call_queue_service(metadata, request, pb.ScheduleResponse)).created


def _due_time(delay: Duration | None, due_at: TimeMs | None) -> pb.DueTime:
    if (delay is None) == (due_at is None):
        raise ValueError(f"delay is {delay!r} and at is {due_at!r}; give one of them")
    if due_at is None:
        return pb.DueTime(delay_ms=duration_ms("delay", delay, DELAY_MS_MAX))
    # The node refuses a time in the wrong unit, by its own clock.
    return pb.DueTime(at_ms=to_unix_ms("at", due_at))


def checked_bytes(name: str, data: bytes | None) -> bytes | None:
    """Return a key or a value as bytes. Raises TypeError."""
    if not isinstance(data, record_encoder.BYTES_LIKE | None):
        raise TypeError(f"the {name} is of type {type(data).__name__}; give bytes or None")
    return None if data is None else bytes(data)


def _message_from_proto(message: pb.ScheduledMessage) -> ScheduledMessage:
    record = message.record
    return ScheduledMessage(
        message.id,
        message.due_at_ms,
        record.key if record.HasField("key") else None,
        record.value if record.HasField("value") else None,
        tuple(
            (header.name, header.value if header.HasField("value") else None)
            for header in record.headers
        ),
        message.state == pb.SCHEDULE_STATE_SENDING,
        message.owner,
        message.held_reason,
    )
