"""A record under a lease."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Generic, Protocol, TypeVar

from streamlog.client.arguments import check_range
from streamlog.client.records import Headers
from streamlog.model.dead_letter import ERROR_CHARACTERS_MAX
from streamlog.model.settings.queue import DURATION_MS_MAX

Duration = float | timedelta
"""A number counts seconds."""
Result = TypeVar("Result", covariant=True)


def duration_ms(name: str, duration: Duration | None, most_ms: int = DURATION_MS_MAX) -> int | None:
    """Raises TypeError, ValueError."""
    if duration is None:
        return None
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    check_range(f"{name} in seconds", seconds, 0, most_ms // 1_000)
    return round(seconds * 1_000)


def error_text(error: object) -> str:
    """Short enough for a header."""
    text = f"{type(error).__name__}: {error}" if isinstance(error, BaseException) else str(error)
    return text[:ERROR_CHARACTERS_MAX].encode(errors="replace").decode()


class _Source(Protocol[Result]):
    def ack(self, messages: Any) -> Result: ...
    def nack(self, messages: Any, *, delay: Duration | None, error: object) -> Result: ...
    def reject(self, messages: Any, error: object) -> Result: ...
    def release(self, messages: Any) -> Result: ...
    def extend(self, messages: Any, duration: Duration | None) -> Result: ...


@dataclass(slots=True, eq=False)
class Message(Generic[Result]):
    """Its methods are those of its `queue`: awaited, or blocking."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    deliveries: int
    """This one included."""
    receipt: bytes = field(repr=False)
    lease_ms: int = field(repr=False)
    leased_at_s: float = field(repr=False)
    """By the event loop's clock; the lease began no sooner."""
    queue: _Source[Result] = field(repr=False)
    is_settled: bool = field(default=False, repr=False)

    def ack(self) -> Result:
        """It is done."""
        return self.queue.ack(self)

    def nack(self, *, delay: Duration | None = None, error: object = "") -> Result:
        """It failed with an `error`, and comes again after a `delay`."""
        return self.queue.nack(self, delay=delay, error=error)

    def reject(self, error: object = "") -> Result:
        """It becomes a dead letter that tells the `error`."""
        return self.queue.reject(self, error)

    def release(self) -> Result:
        """It was not begun."""
        return self.queue.release(self)

    def extend(self, duration: Duration | None = None) -> Result:
        """Its lease begins anew, for a `duration`."""
        return self.queue.extend(self, duration)
