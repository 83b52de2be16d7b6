"""Catches the exceptions that escape from a node's background tasks, callbacks and threads.

The event loop and `threading` would only print them, and the node would continue without the work
that failed. `replication.background` sends the exceptions of tasks here.

A failure that concerns a single connection is logged and not passed on, because a client must not
be able to end the node.
"""

from __future__ import annotations

import asyncio
import re
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from replication.background import FAILED_TASK_CONTEXT_KEY

_CALLBACK_RUNNER_FILES: Final = ("asyncio/events.py", "uvloop/cbhandles.pyx")
_CONNECTION_HANDLER_FILES: Final = re.compile(
    r"(^|/)(grpc/|uvloop/(handles/|sslproto)|asyncio/(sslproto|selector_events))"
)
"""Matches the source files in which the libraries handle the events of a connection."""


class BackgroundDefect(Exception):
    """Wraps an unexpected exception from a background task, callback or thread as its `__cause__`."""

    def __init__(self, work: str, error: BaseException) -> None:
        super().__init__(f"a defect in {work}: {error!r}")
        self.__cause__ = error


@contextmanager
def defects_reported_to(on_defect: Callable[[BackgroundDefect], None]) -> Iterator[None]:
    """Call `on_defect` on the running loop for each unexpected background exception in the block."""
    loop = asyncio.get_running_loop()
    previous_exception_handler = loop.get_exception_handler()
    previous_thread_hook = threading.excepthook

    def on_loop_error(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if failed_work_description := _failed_task_or_callback_name(context):
            on_defect(BackgroundDefect(failed_work_description, context["exception"]))
        elif not _is_abandoned_handshake(context):
            loop.default_exception_handler(context)

    def on_thread_error(failure: threading.ExceptHookArgs) -> None:
        work = f"the thread {failure.thread.name}" if failure.thread else "a thread"
        defect = BackgroundDefect(work, failure.exc_value or failure.exc_type())
        loop.call_soon_threadsafe(on_defect, defect)

    loop.set_exception_handler(on_loop_error)
    threading.excepthook = on_thread_error
    try:
        yield
    finally:
        loop.set_exception_handler(previous_exception_handler)
        threading.excepthook = previous_thread_hook


def _is_abandoned_handshake(context: dict[str, Any]) -> bool:
    """Return whether the error is uvloop's harmless report of a TLS handshake that was cancelled."""
    error = context.get("exception")
    return "future" in context and isinstance(error, ConnectionError) and not error.__traceback__


def _failed_task_or_callback_name(context: dict[str, Any]) -> str:
    """Return the name of the task or callback that raised the exception in an event loop's error report.

    Return "" if the report is about something else, such as a single connection.
    """
    if FAILED_TASK_CONTEXT_KEY in context:
        return f"the task {context[FAILED_TASK_CONTEXT_KEY]!r}"
    # The other reports are about connections, and about results that nobody waited for any more.
    if not context["message"].startswith("Exception in callback") or "exception" not in context:
        return ""
    for frame, _ in traceback.walk_tb(context["exception"].__traceback__):
        code = frame.f_code
        if not code.co_filename.endswith(_CALLBACK_RUNNER_FILES):
            is_connection = _CONNECTION_HANDLER_FILES.search(code.co_filename)
            return "" if is_connection else f"the callback {code.co_qualname}"
    return "a callback"
