"""This module runs a function in a forked child process, which then exits.

A simulation leaves about a hundred thousand objects, and collecting them takes a tenth of a seed's
time. Exiting avoids that work, and also isolates each seed from the previous one.
"""

from __future__ import annotations

import gc
import os
import pickle
import signal
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class ChildDied(Exception):
    """The child process ended without returning a result."""


def call_apart(function: Callable[[], T]) -> tuple[T, float]:
    """Call `function` in a child process, and return its result and the child's CPU seconds.

    The result must be picklable, and the calling process must have only one thread. Raises what
    `function` raises, or ChildDied.
    """
    gc.freeze()
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        _be_the_child(function, writer)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        told = pipe.read()
    _, status, usage = os.wait4(child, 0)
    if not told:
        code = os.waitstatus_to_exitcode(status)
        why = signal.Signals(-code).name if code < 0 else f"exit code {code}"
        raise ChildDied(f"the process of a run died: {why}")
    result = pickle.loads(told)  # noqa: S301  # from our own child
    if isinstance(result, BaseException):
        raise result
    return result, usage.ru_utime + usage.ru_stime


def _be_the_child(function: Callable[[], T], writer: int) -> None:
    """Run the function, send its result, and exit without running the parent's exit handlers."""
    code = 1
    try:
        try:
            told = pickle.dumps(function())
        except BaseException as error:  # the parent raises it
            told = pickle.dumps(error)
        with os.fdopen(writer, "wb") as pipe:
            pipe.write(told)
        code = 0
    finally:
        os._exit(code)
