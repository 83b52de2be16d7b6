"""This module records one history for all real clients of a process.

One event loop records everything, so the order of the lines is the order of the events. An
invocation is recorded before its request is sent, and a completion after the response arrived.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from jepsen_like.checkers.history import Operation, What


class Recording:
    """A recording appends operations to a history as they happen.

    Invariant: operation numbers are unique, and an invocation shares one with its completion.
    """

    def __init__(self, now_ms: Callable[[], float]) -> None:
        self.history: list[Operation] = []
        self._now_ms = now_ms
        self._ops = 0

    def invoke(
        self,
        process: str,
        what: What,
        partition: int,
        *,
        value: str = "",
        idempotent: bool = False,
        expected: int = -1,
        node: int = -1,
    ) -> Operation:
        """Record the start of an operation, and return its invocation."""
        self._ops += 1
        return self._add(
            Operation(
                index=0,
                time_ms=0.0,
                process=process,
                kind="invoke",
                what=what,
                op=self._ops,
                partition=partition,
                value=value,
                idempotent=idempotent,
                expected=expected,
                node=node,
            )
        )

    def ok(
        self,
        invoked: Operation,
        *,
        offset: int = -1,
        records: tuple[tuple[int, str], ...] = (),
        end: int = -1,
    ) -> None:
        """Record that the operation succeeded."""
        self._add(replace(invoked, kind="ok", offset=offset, records=records, end=end))

    def happened(self, process: str, what: What, partition: int, **told: Any) -> None:
        """Record an event that has no invocation, as a single `ok` line."""
        self._ops += 1
        self._add(Operation(0, 0.0, process, "ok", what, self._ops, partition, **told))

    def fail(self, invoked: Operation, error: str, *, end: int = -1) -> None:
        """Record a definite failure. `end` is the log's end that made a condition fail."""
        self._add(replace(invoked, kind="fail", error=error, end=end))

    def info(self, invoked: Operation, error: str) -> None:
        """Record that the operation's outcome is unknown."""
        self._add(replace(invoked, kind="info", error=error))

    def _add(self, operation: Operation) -> Operation:
        numbered = replace(operation, index=len(self.history), time_ms=round(self._now_ms(), 3))
        self.history.append(numbered)
        return numbered
