"""Starts background work so that an unexpected exception in it cannot go unnoticed.

A node that has lost one of its background tasks looks healthy but no longer does its job. Such
exceptions are therefore passed to the event loop's exception handler, which also receives those of
timer callbacks. A real node ends when that handler is called (`streamlog.adapters.defects`), and the
simulator fails the run. See docs/adr/0047-exceptions-in-background-work.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from enum import Enum
from typing import Any, Final

from replication.errors import ReplicationError
from replication.ports import CallFailed

DEFECT_IN: Final = "defect_in"
"""The key in the exception handler's context that names the work which met a defect."""


def is_defect(error: BaseException) -> bool:
    """Return whether the exception is a programming error rather than an operating condition.

    Operating conditions are the errors of replication, failed calls, timeouts, and the errors of
    the layers above, which all carry a member of an enumeration as their `reason`.
    """
    expected = (ReplicationError, CallFailed, TimeoutError, asyncio.CancelledError)
    return not (isinstance(error, expected) or isinstance(getattr(error, "reason", None), Enum))


def report_defect(error: BaseException, work: str) -> None:
    """End the node because of an exception that the named background work did not expect."""
    asyncio.get_running_loop().call_exception_handler(
        {"message": f"a defect in {work}", "exception": error, DEFECT_IN: work}
    )


def start_background(work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
    """Run the coroutine as a task, and end the node if it raises any exception.

    The caller keeps the task, and cancels or awaits it when it stops.
    """
    task = asyncio.get_running_loop().create_task(work, name=name)
    task.add_done_callback(_report_failure)
    return task


def _report_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        report_defect(error, task.get_name())
