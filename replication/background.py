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

FAILED_TASK_CONTEXT_KEY: Final = "defect_in"
"""The key in the asyncio exception handler's context that names the background task that failed."""


def is_defect(error: BaseException) -> bool:
    """Return whether the exception indicates a bug, rather than a failure that can normally occur.

    Normal failures are replication errors, failed calls, timeouts, cancellations, and the errors of
    higher layers, which all have an enum member as their `reason` attribute.
    """
    expected_errors = (ReplicationError, CallFailed, TimeoutError, asyncio.CancelledError)
    return not (
        isinstance(error, expected_errors) or isinstance(getattr(error, "reason", None), Enum)
    )


def report_defect(error: BaseException, task_name: str) -> None:
    """Report an unexpected exception to the event loop's exception handler, which stops the node.

    `task_name` names the background task that raised the exception.
    """
    asyncio.get_running_loop().call_exception_handler(
        {
            "message": f"a defect in {task_name}",
            "exception": error,
            FAILED_TASK_CONTEXT_KEY: task_name,
        }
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
