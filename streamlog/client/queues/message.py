"""The message that a queue delivers to a worker, and the units of its durations."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final, Generic, Protocol, TypeVar

from streamlog.client.arguments import check_range
from streamlog.client.log import LOG
from streamlog.client.records import Headers
from streamlog.model.dead_letter import ERROR_CHARACTERS_MAX
from streamlog.model.settings.queue import DURATION_MS_MAX

Duration = float | timedelta
"""A number of seconds, or a timedelta."""
Result = TypeVar("Result", covariant=True)

ID_HEADER: Final = "streamlog.message_id"
"""The header that holds the id of a message that `Queue.send` has delayed."""


def duration_ms(name: str, duration: Duration | None, most_ms: int = DURATION_MS_MAX) -> int | None:
    """Convert seconds or a timedelta to milliseconds. Raises TypeError or ValueError."""
    if duration is None:
        return None
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    check_range(f"{name} in seconds", seconds, 0, most_ms // 1_000)
    return round(seconds * 1_000)


def error_text(error: object) -> str:
    """Return an error's type and message, shortened to fit into a header of a dead letter or a reply."""
    text = f"{type(error).__name__}: {error}" if isinstance(error, BaseException) else str(error)
    return text[:ERROR_CHARACTERS_MAX].encode(errors="replace").decode()


def message_id_from_position(topic: str, partition: int, offset: int) -> str:
    """Return "TOPIC/PARTITION/OFFSET", which is the id of the queue message that is stored there."""
    return f"{topic}/{partition}/{offset}"


class SettlingQueue(Protocol[Result]):
    """The methods with which a `Message` settles itself at its asyncio or blocking `Queue`."""

    name: str

    def ack(self, messages: Any) -> Result: ...
    def ack_nowait(self, messages: Any) -> None: ...
    def nack(self, messages: Any, *, delay: Duration | None = ..., error: object) -> Result: ...
    def reject(self, messages: Any, error: object) -> Result: ...
    def release(self, messages: Any) -> Result: ...
    def extend(self, messages: Any, duration: Duration | None = ...) -> Result: ...


@dataclass(slots=True, eq=False)
class Message(Generic[Result]):
    """A message that a queue has leased to this worker.

    Await its methods if it came from an asyncio `Queue`. If it came from a blocking one, they
    block.

    Attributes:
        topic: The topic that stores the message.
        partition: The partition that stores the message.
        offset: The message's offset in that partition.
        timestamp_ms: The message's timestamp, in Unix milliseconds.
        key: The key, or None.
        value: The value, or None.
        headers: The headers, as (name, value) pairs.
        deliveries: The number of times that the message was delivered, including this time.
        receipt: The opaque token that identifies this delivery to the cluster.
        lease_ms: The length of the current lease, in milliseconds.
        leased_at_s: The earliest time at which the lease can have begun or been extended, in
            seconds on the event loop's clock.
        queue: The `Queue` object that received the message.
        is_settled: Whether this worker has settled the message.
        is_last_delivery: Whether the message becomes a dead letter if this delivery fails.
        is_lease_watched: For the client's own use. It is False once a settlement was sent or the
            loss of the lease was logged.
        is_redelivered: Whether a worker may have seen the message before. Unlike `deliveries`,
            this includes deliveries that were released.
        may_be_acknowledged: For the client's own use. It is True once an acknowledgement was sent,
            unless that is known to have failed.

    Example:
        ```python
        for message in await queue.receive(timeout_ms=1_000):
            if message.value:
                await message.ack()
            else:
                await message.reject("the message is empty")
        ```
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    deliveries: int
    receipt: bytes = field(repr=False)
    lease_ms: int = field(repr=False)
    leased_at_s: float = field(repr=False)
    queue: SettlingQueue[Result] = field(repr=False)
    is_settled: bool = field(default=False, repr=False)
    is_last_delivery: bool = field(default=False, repr=False)
    is_lease_watched: bool = field(default=True, repr=False)
    is_redelivered: bool = field(default=False, repr=False)
    may_be_acknowledged: bool = field(default=False, repr=False)

    @property
    def id(self) -> str:
        """The id that `Queue.send` returned. It is the same in every delivery and after a redrive.

        It is "TOPIC/PARTITION/OFFSET", except for a message that `Queue.send` has delayed. Ids
        of that form repeat after the topic is deleted and recreated.
        """
        for name, value in self.headers:
            if name == ID_HEADER and value:
                return value.decode(errors="replace")
        return message_id_from_position(self.topic, self.partition, self.offset)

    def ack(self) -> Result:
        """Acknowledge the message, so that it is not delivered again.

        Returns:
            True, or False if the lease had ended or the queue no longer has the message.
        """
        return self.queue.ack(self)

    def ack_nowait(self) -> None:
        """Acknowledge the message without waiting for the cluster. Do not await this method.

        If the acknowledgement is lost, the message is delivered again.
        """
        self.queue.ack_nowait(self)

    def nack(self, *, delay: Duration | None = None, error: object = "") -> Result:
        """Report that the message failed, so that it is retried or becomes a dead letter.

        Args:
            delay: The time until the retry, as seconds or a timedelta. The default is the queue's
                backoff.
            error: An exception or a text to record in a dead letter.

        Returns:
            True, or False if the lease had ended or the queue no longer has the message.
        """
        return self.queue.nack(self, delay=delay, error=error)

    def reject(self, error: object = "") -> Result:
        """Make the message a dead letter without further attempts.

        Args:
            error: An exception or a text to record in the dead letter.

        Returns:
            True, or False if the lease had ended or the queue no longer has the message.
        """
        return self.queue.reject(self, error)

    def release(self) -> Result:
        """Return the message to the queue without counting this delivery.

        Returns:
            True, or False if the lease had ended or the queue no longer has the message.
        """
        return self.queue.release(self)

    def extend(self, duration: Duration | None = None) -> Result:
        """Renew the lease, because the message needs more time.

        Args:
            duration: The new length of the lease from now, as seconds or a timedelta. The default
                is its previous length.

        Returns:
            True, or False if the lease had ended or the queue no longer has the message.
        """
        return self.queue.extend(self, duration)


def message_log_fields(message: Message[Any]) -> dict[str, object]:
    """Return the fields that identify a message in a log event."""
    return {
        "queue": message.queue.name,
        "topic": message.topic,
        "partition": message.partition,
        "offset": message.offset,
        "deliveries": message.deliveries,
    }


def log_lost_lease(message: Message[Any], reason: str) -> None:
    """Warn that a message's lease is lost, so another worker may get it. Warns once per delivery."""
    if message.is_lease_watched:
        message.is_lease_watched = False
        LOG.warning("queue_lease_lost", extra={**message_log_fields(message), "reason": reason})
