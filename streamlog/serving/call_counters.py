"""Counts the calls of each method for a node's metrics."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from replication.ports import Clock
from streamlog.model.errors import StreamlogError


@dataclass(slots=True)
class MethodCounters:
    """The number and total duration of the calls to one API method, for the node's metrics."""

    begun_calls: int = 0
    open_calls: int = 0
    """The number of calls or streams that have not ended."""
    ended_calls: int = 0
    total_duration_ms: float = 0.0
    """The total duration of the calls that have ended."""


class CountedCall:
    """Records one API call in the metrics: as in progress when created, and as finished at `end`.

    As a context manager, it calls `end` on exit.
    """

    __slots__ = ("_began_ms", "_clock", "_count_refusal", "_counters", "_method_name")

    def __init__(
        self,
        name: str,
        counters: MethodCounters,
        clock: Clock,
        count_refusal: Callable[[str, str], None],
    ) -> None:
        self._method_name = name
        self._counters = counters
        self._clock = clock
        self._count_refusal = count_refusal
        counters.begun_calls += 1
        counters.open_calls += 1
        self._began_ms = clock.monotonic_ms()

    def end(self, error: BaseException | None = None) -> None:
        """Record the call's end and duration. A StreamlogError is also counted, by its reason."""
        counters = self._counters
        counters.open_calls -= 1
        counters.ended_calls += 1
        counters.total_duration_ms += self._clock.monotonic_ms() - self._began_ms
        if isinstance(error, StreamlogError):
            self._count_refusal(self._method_name, error.reason.name)

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, exception_type: object, error: BaseException | None, traceback: object
    ) -> None:
        self.end(error)
