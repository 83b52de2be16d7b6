"""This module provides a TaskGroup for runs that must be deterministic.

asyncio's own TaskGroup cancels its tasks in an order that depends on their memory addresses.
"""

import asyncio


class _OrderedSet(dict[object, None]):
    def add(self, task: object) -> None:
        self[task] = None

    def discard(self, task: object) -> None:
        self.pop(task, None)


class OrderedTaskGroup(asyncio.TaskGroup):
    """This task group cancels its tasks in the order of their creation."""

    def __init__(self) -> None:
        super().__init__()
        self._tasks = _OrderedSet()  # type: ignore[assignment]
