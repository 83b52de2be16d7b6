"""Keeps a component's tasks, reports their failures, and cancels them in a fixed order.

The standard TaskGroup cancels tasks in the order of their memory addresses, which would make a
simulated run depend on the allocator. TaskOwner cancels them in the order in which they started.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine

from replication.background import is_defect, report_defect


class TaskOwner:
    """Starts background tasks for one component, reports their failures, and cancels them at `stop`.

    Invariant: a task is held until it has ended. Any exception other than cancellation is passed to
    `on_failure`. An exception that indicates a bug also stops the node (see `replication.background`).
    """

    def __init__(
        self, on_failure: Callable[[BaseException], None], *, handles_defects: bool = False
    ) -> None:
        """Create an owner without tasks.

        With `handles_defects`, a bug in a task is only passed to `on_failure`, and does not stop the
        node. Set it if `on_failure` stops the node itself, or if the tasks serve only a single client.
        """
        self._on_failure = on_failure
        self._handles_defects = handles_defects
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._stopped = False

    def __len__(self) -> int:
        return len(self._tasks)

    def start(self, work: Coroutine[object, object, None], name: str) -> asyncio.Task[None] | None:
        """Run `work` as a task. If the owner has stopped, run nothing and return None."""
        if self._stopped:
            work.close()
            return None
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.pop(task, None)
        if not task.cancelled():
            error = task.exception()
            if error is not None:
                self._on_failure(error)
                if is_defect(error) and not self._handles_defects:
                    report_defect(error, task.get_name())

    async def wait(self, timeout_s: float) -> None:
        """Wait until the tasks that are running have ended, or the time is over."""
        if self._tasks and timeout_s:
            await asyncio.wait(self._tasks, timeout=timeout_s)

    async def stop(self) -> None:
        """Cancel all tasks, oldest first, and wait until each has ended."""
        self._stopped = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        for task in tasks:
            await wait_until_ended(task)


async def wait_until_ended(task: asyncio.Task[None]) -> None:
    """Wait until a task has ended, without raising the task's exception, which its owner handles."""
    if not task.done():
        await asyncio.wait([task])


async def cancel_and_wait(task: asyncio.Task[None] | None) -> None:
    """Cancel a task and wait until it has ended."""
    if task is not None:
        task.cancel()
        await wait_until_ended(task)
