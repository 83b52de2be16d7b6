"""Waits for conditions, and retries the work that a failover has interrupted."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar

from replication.tasks import TaskOwner
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leader_calls import leader_unavailable_error

OPERATION_TIMEOUT_S: Final = 60.0
"""How long a client's operation is retried. Clients of message brokers do not retry by themselves."""
FIRST_PAUSE_S: Final = 0.005
PAUSE_S_MAX: Final = 0.5
"""The longest pause between two attempts of a retried operation.

The first pause is FIRST_PAUSE_S, and each further one is twice as long.
"""

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")


class ChangeSignal:
    """Wakes each waiting task when its own condition has become true."""

    __slots__ = ("_is_notify_scheduled", "_waiting")

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Future[None], Callable[[], object]] = {}
        self._is_notify_scheduled = False

    def notify_soon(self) -> None:
        """Check the conditions once after this turn of the event loop, however often this is called."""
        if self._waiting and not self._is_notify_scheduled:
            self._is_notify_scheduled = True
            next(iter(self._waiting)).get_loop().call_soon(self.notify)

    def notify(self) -> None:
        """Check the condition of each waiting task, and wake the tasks whose condition is true."""
        self._is_notify_scheduled = False
        for waiter, condition in self._waiting.items():
            if not waiter.done() and condition():
                waiter.set_result(None)

    async def wait_until(
        self, condition: Callable[[], object], timeout_s: float | None = None
    ) -> bool:
        """Wait until the condition is true or the time is over, and return whether it is true."""
        if condition():
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._waiting[waiter := asyncio.get_running_loop().create_future()] = condition
                    try:
                        await waiter
                    finally:
                        del self._waiting[waiter]
        return bool(condition())


async def wait_for_first(
    task_owner: TaskOwner,
    watch: Callable[[ItemT], Coroutine[Any, Any, None]],
    targets: Sequence[ItemT],
) -> list[ItemT]:
    """Run `watch` for all `targets` concurrently, and return the targets for which it finishes first.

    The other calls are then cancelled. Raises StreamlogError.
    """
    started_tasks = [
        task_owner.start(watch(target), "wait for one of several") for target in targets
    ]
    if not (tasks := [task for task in started_tasks if task is not None]):
        raise leader_unavailable_error("the node is stopping")
    try:
        finished_tasks, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
    return [target for target, task in zip(targets, tasks, strict=True) if task in finished_tasks]


def is_temporary_error(error: StreamlogError) -> bool:
    """Return whether work that is safe to repeat should be repeated after this error."""
    return error.reason.info.retriable or error.reason.info.indefinite


async def retrying(
    attempt: Callable[[], Awaitable[ResultT]], timeout_s: float | None = OPERATION_TIMEOUT_S
) -> ResultT:
    """Repeat an attempt while it fails temporarily. Raises its other errors, or REQUEST_TIMED_OUT."""
    pause_s = FIRST_PAUSE_S
    last_error_message = "there was no answer"
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    return await attempt()
                except StreamlogError as error:
                    if not is_temporary_error(error):
                        raise
                    last_error_message = error.message
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
    raise StreamlogError(Reason.REQUEST_TIMED_OUT, f"the operation timed out: {last_error_message}")
