"""A TaskGroup for runs that must replay: asyncio's cancels its tasks in the order of their addresses."""

import asyncio


class _OrderedSet(dict[object, None]):
    def add(self, task: object) -> None:
        self[task] = None

    def discard(self, task: object) -> None:
        self.pop(task, None)


class OrderedTaskGroup(asyncio.TaskGroup):
    """Cancels the oldest first."""

    def __init__(self) -> None:
        super().__init__()
        self._tasks = _OrderedSet()  # type: ignore[assignment]
