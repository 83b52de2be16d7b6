"""Bounds the lines that refused connections leave in the log."""

from __future__ import annotations

import time
from typing import Final

LOG_WINDOW_S: Final = 10.0
LOG_LINES_MAX: Final = 20
"""About refused connections, in a window."""


class LogLimit:
    """Strangers, and nodes that try again and again, must not fill the log."""

    def __init__(self) -> None:
        self._told: set[tuple[str, str]] = set()
        self._until_s = 0.0

    def allows(self, host: str, reason: str) -> bool:
        """This is new in the window, and the window has room for it."""
        if time.monotonic() >= self._until_s:
            self._told, self._until_s = set(), time.monotonic() + LOG_WINDOW_S
        if (host, reason) in self._told or len(self._told) >= LOG_LINES_MAX:
            return False
        self._told.add((host, reason))
        return True
