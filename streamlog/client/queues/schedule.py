"""Messages that the cluster produces later."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass

from streamlog.client.arguments import (
    TimeMs,
    any_milliseconds,
    check_text,
    topic_name,
    whole_number,
)
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.produce import record_encoder
from streamlog.client.queues.calls import call_queues
from streamlog.client.queues.message import Duration, duration_ms
from streamlog.client.records import Headers
from streamlog.model.schedule import DELAY_MS_MAX, PAGE_MESSAGES, PAGE_MESSAGES_MAX
from streamlog.v1 import schedule_service_pb2 as pb
from streamlog.v1.record_pb2 import Record


@dataclass(frozen=True, slots=True)
class ScheduledMessage:
    """One that waits for its topic."""

    id: str
    due_at_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    is_sending: bool
    """It is too late to cancel or reschedule it."""
    owner: str = ""
    """The user who scheduled it. It is empty if the message was scheduled without a login."""
    held_reason: str = ""
    """The permission that the owner lacks, if the message is due and is held for that reason."""


@dataclass(frozen=True, slots=True)
class SchedulePage:
    """Messages in the order in which they will be produced."""

    messages: list[ScheduledMessage]
    total: int
    """On all pages."""
    next_page_token: str
    """Empty on the last page."""
    problem: str
    """Why due messages are not produced, or empty."""


class ScheduleOperations(ABC):
    """The part of `Client` that is about scheduled messages."""

    @abstractmethod
    def _cluster(self) -> ClusterMetadata:
        """Raises ClientClosed."""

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
        """Have a record produced later, once. Returns its id, when it is committed.

        `topic`, `value`, `key` and `headers` are as of `Producer.send`. It is due after a `delay`
        (seconds or a timedelta), or `at` a datetime with a time zone or Unix milliseconds.
        With a `message_id` of your own (up to 128 bytes), the same call again does nothing, until
        five minutes after the record was produced. Use `try_schedule` to learn whether it did.

        Raises TypeError, ValueError, ClientError.
        """
        if message_id is None:
            message_id = self._cluster().environment.random_bytes(16).hex()
        request = schedule_request(topic, value, key, headers, delay, at, message_id)
        await call_queues(self._cluster(), request, pb.ScheduleResponse)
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

        `topic`, `value`, `message_id`, `key`, `headers`, `delay` and `at` are those of `schedule`.

        Returns:
            False if the same request had been made before, so that nothing was added. That includes
            an earlier attempt of this call whose answer was lost.

        Raises:
            ClientError: Its reason is SCHEDULE_ID_IN_USE if the id belongs to a different message.
        """
        request = schedule_request(topic, value, key, headers, delay, at, message_id)
        return (await call_queues(self._cluster(), request, pb.ScheduleResponse)).created

    async def list_scheduled(
        self, topic: str, *, limit: int = PAGE_MESSAGES, page_token: str = ""
    ) -> SchedulePage:
        """What waits for a `topic`: up to `limit` messages (0 to 1,000) or about 1 MiB.
        `page_token` is the `next_page_token` of the page before."""
        check_text(page_token=page_token)
        limit = whole_number("limit", limit, 0, PAGE_MESSAGES_MAX)
        request = pb.ListScheduledRequest(
            topic=topic_name(topic), limit=limit, page_token=page_token
        )
        page = await call_queues(self._cluster(), request, pb.ListScheduledResponse)
        messages = list(map(_message, page.messages))
        return SchedulePage(messages, page.total, page.next_page_token, page.problem)

    async def cancel_scheduled(self, topic: str, message_id: str) -> bool:
        """True: it will never be produced. False: too late, or the `topic` has no such `message_id`."""
        check_text(message_id=message_id)
        request = pb.CancelScheduledRequest(topic=topic_name(topic), id=message_id)
        answer = await call_queues(self._cluster(), request, pb.CancelScheduledResponse)
        return answer.state == pb.SCHEDULE_STATE_CANCELLED

    async def reschedule(
        self,
        topic: str,
        message_id: str,
        *,
        delay: Duration | None = None,
        at: TimeMs | None = None,
    ) -> bool:
        """Make it due after a `delay` from now, or `at` a time. False: it was sent or cancelled,
        or the `topic` has no such `message_id`."""
        check_text(message_id=message_id)
        request = pb.RescheduleRequest(topic=topic_name(topic), id=message_id, due=_due(delay, at))
        answer = await call_queues(self._cluster(), request, pb.RescheduleResponse)
        return answer.state == pb.SCHEDULE_STATE_PENDING


def schedule_request(
    topic: str,
    value: bytes | None,
    key: bytes | None,
    headers: record_encoder.Headers | None,
    delay: Duration | None,
    at: TimeMs | None,
    message_id: str,
) -> pb.ScheduleRequest:
    """Check the arguments of `schedule`, and return its request. Raises TypeError, ValueError."""
    check_text(message_id=message_id)
    return pb.ScheduleRequest(
        topic=topic_name(topic),
        id=message_id,
        key=checked_bytes("key", key),
        value=checked_bytes("value", value),
        headers=Record.FromString(record_encoder.headers_fields(headers or ())).headers,
        due=_due(delay, at),
    )


def _due(delay: Duration | None, at: TimeMs | None) -> pb.DueTime:
    if (delay is None) == (at is None):
        raise ValueError(f"delay is {delay!r} and at is {at!r}; give one of them")
    if at is None:
        return pb.DueTime(delay_ms=duration_ms("delay", delay, DELAY_MS_MAX))
    # The node refuses a time in the wrong unit, by its own clock.
    return pb.DueTime(at_ms=any_milliseconds("at", at))


def checked_bytes(name: str, data: bytes | None) -> bytes | None:
    """Return a key or a value as bytes. Raises TypeError."""
    if not isinstance(data, record_encoder.BYTES_LIKE | None):
        raise TypeError(f"the {name} is of type {type(data).__name__}; give bytes or None")
    return None if data is None else bytes(data)


def _message(told: pb.ScheduledMessage) -> ScheduledMessage:
    record = told.record
    return ScheduledMessage(
        told.id,
        told.due_at_ms,
        record.key if record.HasField("key") else None,
        record.value if record.HasField("value") else None,
        tuple((h.name, h.value if h.HasField("value") else None) for h in record.headers),
        told.state == pb.SCHEDULE_STATE_SENDING,
        told.owner,
        told.held_reason,
    )
