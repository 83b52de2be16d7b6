"""Calls the application's functions, and keeps their errors from affecting the client.

An exception from a callback is logged with its traceback, and the client continues. Later records,
other callers and the client's tasks are unaffected. SystemExit and KeyboardInterrupt propagate, or
go to the function in `ON_EXIT`. The blocking clients set it, because their shared event loop must
survive a request to exit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from inspect import iscoroutine
from typing import Final, ParamSpec, TypeVar

from streamlog.client.errors import ClientError
from streamlog.client.log import LOG

ParamsT = ParamSpec("ParamsT")
ResultT = TypeVar("ResultT")

ON_EXIT: Final[ContextVar[Callable[[BaseException], None] | None]] = ContextVar(
    "streamlog.client.on_exit", default=None
)


def call_non_async(
    function: Callable[ParamsT, ResultT], /, *args: ParamsT.args, **kwargs: ParamsT.kwargs
) -> ResultT:
    """Call a function and return its result. Raises TypeError if it returns a coroutine."""
    result = function(*args, **kwargs)
    if result is not None and iscoroutine(result):
        result.close()
        raise TypeError(f"{function_name(function)} returned a coroutine, which nobody awaits here")
    return result


def call_and_log_errors(
    callback: Callable[ParamsT, object], /, *args: ParamsT.args, **kwargs: ParamsT.kwargs
) -> None:
    """Call a callback, and log its exception instead of raising it."""
    try:
        call_non_async(callback, *args, **kwargs)
    except (SystemExit, KeyboardInterrupt) as error:
        on_exit = ON_EXIT.get()
        if on_exit is None:
            raise
        on_exit(error)
    except BaseException:  # Even a callback's CancelledError must not cancel the client.
        log_callback_failure(callback)


def log_callback_failure(callback: Callable[..., object], **fields: object) -> None:
    """Log the current exception as a failure of this callback. Call it in an `except` block."""
    LOG.exception("callback_failed", extra={"callback": function_name(callback), **fields})


def as_application_error(error: BaseException) -> Exception | None:
    """Decide whether an exception from an application's callback or handler counts as its failure.

    If so, return an Exception to report. Return None if the exception must propagate, because the
    current task is being cancelled or the program is exiting.
    """
    if isinstance(error, Exception):
        return error
    task = asyncio.current_task()
    if not isinstance(error, asyncio.CancelledError) or (task is not None and task.cancelling()):
        return None
    failure = ClientError("a callback or handler raised CancelledError by itself")
    failure.__cause__ = error
    return failure


def function_name(callback: Callable[..., object]) -> str:
    """Return a function's name for logs and errors, looking through a `functools.partial`."""
    function = getattr(callback, "func", callback)
    return getattr(function, "__qualname__", type(function).__name__)
