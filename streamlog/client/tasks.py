"""Background tasks with an owner, which watches them and awaits them when it closes.

If a bug ends a task, the owner is notified and fails its callers, so that none waits forever.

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
        self._running: dict[asyncio.Task[None], None] = {}
        self._closed = False

    def start(self, coroutine: Coroutine[None, None, None]) -> None:
        """Run a coroutine in the background. Any exception that escapes it counts as a bug."""
        task = asyncio.get_running_loop().create_task(coroutine)
        self._running[task] = None
        task.add_done_callback(self._on_task_done)

    def cancel(self) -> None:
        """Cancel all tasks without waiting."""
        self._closed = True
        for task in self._running:
            task.cancel()

    async def close(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        self.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._running.pop(task, None)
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
