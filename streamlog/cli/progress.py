"""Texts on the terminal that replace each other: how far a long command is, what somebody watches.

Only on a terminal: what is piped or logged holds nothing that moves, but now and then why nothing
does.
"""

from __future__ import annotations

import asyncio
import math
import sys
import time
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Final, Self

from streamlog.cli.escaping import printable_lines
from streamlog.cli.output import echo, size_text

if TYPE_CHECKING:
    from rich.live import Live

PAUSE_S: Final = 1.0
TROUBLE_AFTER_S: Final = 5.0
"""Hiccups that pass sooner are not told."""
TOLD_EVERY_S: Final = 30.0
"""Where there is no terminal."""


class StatusLine:
    """A text that the next one replaces; a context manager."""

    def __init__(self, *, shown: bool | None = None, is_result: bool = False) -> None:
        """Args:
        shown: default: on a terminal.
        is_result: it goes to standard output, as many lines as fit, and the last text stays;
            default: a line on standard error that is gone in the end.
        """
        self._shown = sys.stderr.isatty() if shown is None else shown
        self._is_result = is_result
        self._live: Live | None = None

    def __enter__(self) -> Self:
        if self._shown:
            from rich.console import Console
            from rich.live import Live

            self._live = Live(
                console=Console(stderr=not self._is_result, force_terminal=True),
                auto_refresh=False,
                transient=not self._is_result,
                redirect_stdout=self._is_result,
                redirect_stderr=self._is_result,
                vertical_overflow="crop",
            )
            self._live.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._live is not None:
            self._live.stop()

    def show(self, text: str) -> None:
        """Show it instead of what was there; nothing where there is no terminal."""
        if self._live is not None:
            from rich.text import Text

            self._live.update(
                Text(printable_lines(text), no_wrap=True, overflow="ellipsis"), refresh=True
            )


class Progress:
    """Counts records and bytes; an asynchronous context manager around the work."""

    def __init__(self, total: int | None = None, *, shown: bool | None = None) -> None:
        """`total`: records, when that is known. `shown`: default: on a terminal."""
        self.records = 0
        self.size_bytes = 0
        self.trouble: Callable[[], object] = lambda: None
        """Why nothing goes on, asked once a second; None: it does. Told without a terminal, too."""
        self._total = total
        self._shown = sys.stderr.isatty() if shown is None else shown
        self._status = StatusLine(shown=self._shown)
        self._began_s = time.monotonic()
        self._last = (self._began_s, 0, 0)
        self._ticking: asyncio.Task[None] | None = None

    @property
    def seconds(self) -> float:
        """Since the beginning."""
        return time.monotonic() - self._began_s

    async def __aenter__(self) -> Self:
        self._began_s = time.monotonic()
        self._last = (self._began_s, 0, 0)
        self._status.__enter__()
        self._ticking = asyncio.create_task(self._tick())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._ticking is not None:
            self._ticking.cancel()
            await asyncio.wait([self._ticking])
        self._status.__exit__(kind, error, traceback)

    async def _tick(self) -> None:
        since_s: float | None = None
        told_s = -math.inf
        while True:
            await asyncio.sleep(PAUSE_S)
            now_s = time.monotonic()
            line, trouble = self.line(now_s), self.trouble()
            if trouble is None:
                since_s = None
            elif since_s is None:
                since_s = now_s
            if since_s is not None and now_s - since_s >= TROUBLE_AFTER_S:
                line = f"waiting for {now_s - since_s:.0f} s: {trouble}"
                if not self._shown and now_s - told_s >= TOLD_EVERY_S:
                    echo(f"note: {line}", err=True)
                    told_s = now_s
            self._status.show(line)

    def line(self, now_s: float) -> str:
        """What is shown, with the rates since it was shown last."""
        before_s, records, size_bytes = self._last
        self._last = (now_s, self.records, self.size_bytes)
        passed_s = max(now_s - before_s, 1e-9)
        part = f" ({self.records / self._total:.0%})" if self._total else ""
        return (
            f"{self.records:,} records{part}, {size_text(self.size_bytes)};"
            f" {(self.records - records) / passed_s:,.0f} records/s,"
            f" {size_text((self.size_bytes - size_bytes) / passed_s)}/s"
        )
