"""This module lets a client that was never closed report what it has lost.

Such a client reports in `__del__`. That is not enough, because a pending gRPC call can keep the
client alive beyond the end of the program.
"""

from __future__ import annotations

import weakref
from asyncio import AbstractEventLoop
from collections.abc import Callable


def report_at_exit(report: Callable[[], None], loop: AbstractEventLoop) -> None:
    """Call the bound method `report` when the program exits, if its object still exists.

    Both arguments are held weakly. The event loop refers to its clients, so a strong reference to
    it would keep an abandoned loop and all of its clients in memory.
    """
    method = weakref.WeakMethod(report)
    weakref.finalize(report.__self__, _report, method, weakref.ref(loop))  # type: ignore[attr-defined]


def _report(
    method: weakref.WeakMethod[Callable[[], None]], loop: weakref.ref[AbstractEventLoop]
) -> None:
    # A loop that still runs belongs to the blocking client, whose exit handler closes its objects.
    if (report := method()) and (event_loop := loop()) and not event_loop.is_running():
        report()
