"""Runs the background tasks of a client object, such as a producer, and stops them when it closes.

If a bug ends a task, the client object is notified and fails its callers, so that none waits
forever.

Invariant: no task is running after `close` has returned.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine

OnDefect = Callable[[BaseException], None]
"""A callback that is called once for each task that raises."""


class Tasks:
    """The background tasks of one client object. A task that crashes is reported to `on_defect`."""

    def __init__(self, on_defect: OnDefect) -> None:
        self._on_defect = on_defect
        self._running_tasks: dict[asyncio.Task[None], None] = {}
        self._closed = False

    def start(self, coroutine: Coroutine[None, None, None]) -> None:
        """Run a coroutine in the background. Any exception that escapes it counts as a bug."""
        task = asyncio.get_running_loop().create_task(coroutine)
        self._running_tasks[task] = None
        task.add_done_callback(self._on_task_done)

    def cancel(self) -> None:
        """Cancel all tasks without waiting."""
        self._closed = True
        for task in self._running_tasks:
            task.cancel()

    async def close(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        self.cancel()
        await asyncio.gather(*self._running_tasks, return_exceptions=True)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._running_tasks.pop(task, None)
        if task.cancelled():
            # Only `cancel` may cancel a task. If a transport raised CancelledError for a cancelled
            # call, the task would otherwise end without a trace.
            error: BaseException | None = (
                None if self._closed else RuntimeError("a task of the client was cancelled")
            )
        else:
            error = task.exception()
        if error is not None:
            self._on_defect(error)
