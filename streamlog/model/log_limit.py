"""Limits the rate of log lines, so that unknown clients and retrying nodes cannot flood the log."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

LOG_WINDOW_S: Final = 10.0
LOG_LINES_MAX: Final = 20


class LogRateLimiter:
    """Limits how often one kind of message is logged.

    Each time window allows one line per remote host and reason, and LOG_LINES_MAX lines in total.
    """

    def __init__(self, monotonic_s: Callable[[], float]) -> None:
        self._monotonic_s = monotonic_s
        self._logged_in_window: set[tuple[str, str]] = set()
        self._window_end_s = 0.0

    def allows(self, host: str, reason: str) -> bool:
        """Return whether a line about this host and reason may be logged now, and count it if so."""
        if (now_s := self._monotonic_s()) >= self._window_end_s:
            self._logged_in_window = set()
            self._window_end_s = now_s + LOG_WINDOW_S
        if (host, reason) in self._logged_in_window or len(self._logged_in_window) >= LOG_LINES_MAX:
            return False
        self._logged_in_window.add((host, reason))
        return True
