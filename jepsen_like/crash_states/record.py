"""A record lists the operations on a disk in order, with the promises that held at each.

An operation has two events. After it began, a crash may leave all or part of its effect. After a
sync ended, everything that it covered is durable. Operations on different files overlap.

Each event has two promises: the one at the event, and the last one before the next event. A disk
that a crash leaves right after the event must fulfil the second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from jepsen_like.crash_states.promise import NOTHING_PROMISED, Promise


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation is one call of the Disk port that opens, changes or syncs something."""

    number: int
    """The operation's number, from 0, in the order in which operations began."""
    kind: str
    """One of open, create, mkdir, rename, remove, remove_tree, sync_directory, write,
    write_durable, sync and truncate.
    """
    path: str
    handle: int = 0
    """The number of the open file, for an operation on a file."""
    offset: int = 0
    """The offset of a write, or the new size in a truncation."""
    data: bytes = b""
    target: str = ""
    """The new path in a rename."""

    def __str__(self) -> str:
        match self.kind:
            case "write" | "write_durable":
                where = f"[{self.offset}, {self.offset + len(self.data)})"
            case "truncate":
                where = f"to {self.offset} bytes"
            case "rename":
                where = f"to {self.target}"
            case _:
                where = ""
        return f"#{self.number} {self.kind} {self.path} {where}".rstrip()


@dataclass(slots=True)
class Event:
    """An event is the beginning or the end of an operation."""

    operation: Operation
    ended: bool
    promised: Promise
    """The promise at the event."""
    kept: Promise
    """The promise just before the next event."""


class Record:
    """A record collects the operations and events of one disk."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.events: list[Event] = []
        self.promise = NOTHING_PROMISED
        self._handles = 0

    def until(self, point: int) -> Record:
        """Return a new record with the events up to and including `point`."""
        begun = Record()
        begun.events = [replace(event) for event in self.events[: point + 1]]
        begun.operations = [e.operation for e in begun.events if not e.ended]
        begun.promise = begun.events[-1].kept
        begun._handles = self._handles
        return begun

    def promised(self, promise: Promise) -> None:
        """Set the promise that holds from now on."""
        self.promise = promise
        if self.events:
            self.events[-1].kept = promise

    def new_handle(self) -> int:
        """Return a new number for an open file."""
        self._handles += 1
        return self._handles

    def began(
        self,
        kind: str,
        path: str,
        *,
        handle: int = 0,
        offset: int = 0,
        buffers: Sequence[bytes] = (),
        target: str = "",
    ) -> Operation:
        """Record the beginning of an operation, and return the operation."""
        operation = Operation(
            len(self.operations), kind, path, handle, offset, b"".join(buffers), target
        )
        self.operations.append(operation)
        self.events.append(Event(operation, ended=False, promised=self.promise, kept=self.promise))
        return operation

    def ended(self, operation: Operation) -> None:
        """Record the end of an operation."""
        self.events.append(Event(operation, ended=True, promised=self.promise, kept=self.promise))

    def refused(self, operation: Operation) -> None:
        """Remove the newest operation, which failed at once and changed nothing."""
        assert self.operations[-1] is operation
        assert self.events[-1].operation is operation
        self.operations.pop()
        self.events.pop()
        if self.events:
            self.events[-1].kept = self.promise
