"""Strangers, and nodes that try again and again, must not fill the log."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

LOG_WINDOW_S: Final = 10.0
LOG_LINES_MAX: Final = 20


class LogLimit:
    """Of one kind of line."""

    def __init__(self, monotonic_s: Callable[[], float]) -> None:
        self._monotonic_s = monotonic_s
        self._told: set[tuple[str, str]] = set()
        self._until_s = 0.0

    def allows(self, host: str, reason: str) -> bool:
        """This is new in the window, and the window has room for it."""
        if (now_s := self._monotonic_s()) >= self._until_s:
            self._told, self._until_s = set(), now_s + LOG_WINDOW_S
        if (host, reason) in self._told or len(self._told) >= LOG_LINES_MAX:
            return False
        self._told.add((host, reason))
        return True
