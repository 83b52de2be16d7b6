"""The interfaces through which a tool reports its progress. The command line implements them."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

NoteCallback = Callable[[str], None]
"""A function that prints a remark for the operator."""


class ProgressMeter(Protocol):
    """A progress display that counts the records and bytes that a tool has processed."""

    records: int
    size_bytes: int
    share: float | None
    """The part of the work that is done, from 0.0 to 1.0."""

    @property
    def seconds(self) -> float:
        """The time since the work began."""


class StatusDisplay(Protocol):
    """A status line on the terminal, in which each text replaces the previous one."""

    def show(self, text: str) -> None:
        """Replace the text of the status line."""


@dataclass(frozen=True, slots=True)
class Reporter:
    """The callbacks through which a tool shows the user messages, status lines and progress meters."""

    note: NoteCallback
    status: Callable[[], AbstractContextManager[StatusDisplay]]
    meter: Callable[[], AbstractAsyncContextManager[ProgressMeter]]
