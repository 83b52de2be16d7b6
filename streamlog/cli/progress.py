"""Status lines and progress displays that update in place on a terminal.

Without a terminal they print nothing, except for an occasional note on why a command is stalled.
"""

from __future__ import annotations

import asyncio
import math
import sys
import time
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Final, Self

from streamlog.cli.escaping import escape_multiline_text
from streamlog.cli.output import format_size, print_note

if TYPE_CHECKING:
    from rich.live import Live

REFRESH_INTERVAL_S: Final = 1.0
STALL_REPORT_DELAY_S: Final = 5.0
"""How long a command's work must stay stalled before the progress display reports the cause."""
REPORT_INTERVAL_S: Final = 30.0
"""How often a stalled command prints the cause of the stall when there is no terminal."""


class StatusLine:
    """A context manager for a line on the terminal that each call of `show` overwrites."""

    def __init__(self, *, shown: bool | None = None, is_result: bool = False) -> None:
        """Create a status line.

        Args:
            shown: Whether to show anything. The default is true if standard error is a terminal.
            is_result: Whether the text is the command's output. It then goes to standard output, may
                have as many lines as fit, and stays there at the end. Otherwise one line appears on
                standard error and is erased at the end.
        """
        self._is_visible = sys.stderr.isatty() if shown is None else shown
        self._is_command_output = is_result
        self._live_display: Live | None = None

    def __enter__(self) -> Self:
        if self._is_visible:
            from rich.console import Console
            from rich.live import Live

            self._live_display = Live(
                console=Console(stderr=not self._is_command_output, force_terminal=True),
                auto_refresh=False,
                transient=not self._is_command_output,
                redirect_stdout=self._is_command_output,
                redirect_stderr=self._is_command_output,
                vertical_overflow="crop",
            )
            self._live_display.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._live_display is not None:
            self._live_display.stop()

    def show(self, text: str) -> None:
        """Replace the displayed text. This does nothing if the status line is not shown."""
        if self._live_display is not None:
            from rich.text import Text

            self._live_display.update(
                Text(escape_multiline_text(text), no_wrap=True, overflow="ellipsis"), refresh=True
            )


class ProgressDisplay:
    """Shows a command's record count, byte count and throughput while an `async with` block runs."""

    def __init__(self, total: int | None = None, *, shown: bool | None = None) -> None:
        """Create a progress display. `total` is the expected number of records, if it is known.

        `shown` says whether to show anything. The default is true if standard error is a terminal.
        """
        self.records = 0
        self.size_bytes = 0
        self.share: float | None = None
        """The completed fraction of the work, from 0 to 1. It is shown if the total is not known."""
        self.trouble: Callable[[], object] = lambda: None
        """A callback that returns why the work is stalled, or None.

        It is called once per second, and its result is reported even without a terminal.
        """
        self._total_records = total
        self._is_visible = sys.stderr.isatty() if shown is None else shown
        self._status_line = StatusLine(shown=self._is_visible)
        self._started_at_s = time.monotonic()
        self._previous_sample = (self._started_at_s, 0, 0)
        """The time, record count and byte count of the previous progress line, for computing rates."""
        self._refresh_task: asyncio.Task[None] | None = None

    @property
    def seconds(self) -> float:
        """The seconds that have passed since the progress display started."""
        return time.monotonic() - self._started_at_s

    async def __aenter__(self) -> Self:
        self._started_at_s = time.monotonic()
        self._previous_sample = (self._started_at_s, 0, 0)
        self._status_line.__enter__()
        self._refresh_task = asyncio.create_task(self._refresh_forever())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._refresh_task is not None:
            self._refresh_task.cancel()
            await asyncio.wait([self._refresh_task])
        self._status_line.__exit__(kind, error, traceback)

    async def _refresh_forever(self) -> None:
        """Redraw the progress line every second. If the work stays stalled, show the reason instead."""
        stalled_since_s: float | None = None
        last_reported_at_s = -math.inf
        while True:
            await asyncio.sleep(REFRESH_INTERVAL_S)
            now_s = time.monotonic()
            line = self.render_line(now_s)
            stall_cause = self.trouble()
            if stall_cause is None:
                stalled_since_s = None
            elif stalled_since_s is None:
                stalled_since_s = now_s
            if stalled_since_s is not None and now_s - stalled_since_s >= STALL_REPORT_DELAY_S:
                line = f"waiting for {now_s - stalled_since_s:.0f} s: {stall_cause}"
                if not self._is_visible and now_s - last_reported_at_s >= REPORT_INTERVAL_S:
                    print_note(line)
                    last_reported_at_s = now_s
            self._status_line.show(line)

    def render_line(self, now_s: float) -> str:
        """Return the progress line, with the rates since the previous call."""
        previous_sample_at_s, previous_record_count, previous_size_bytes = self._previous_sample
        self._previous_sample = (now_s, self.records, self.size_bytes)
        elapsed_s = max(now_s - previous_sample_at_s, 1e-9)
        completed_fraction = (
            self.records / self._total_records if self._total_records else self.share
        )
        percentage_text = "" if completed_fraction is None else f" ({completed_fraction:.0%})"
        return (
            f"{self.records:,} records{percentage_text}, {format_size(self.size_bytes)};"
            f" {(self.records - previous_record_count) / elapsed_s:,.0f} records/s,"
            f" {format_size((self.size_bytes - previous_size_bytes) / elapsed_s)}/s"
        )
