"""Runs rare blocking work in a thread, away from the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

ResultT = TypeVar("ResultT")


async def run_in_daemon_thread(work: Callable[[], ResultT]) -> ResultT:
    """Run a function in a new daemon thread, and return its result.

    The loop's executor does not fit. It refuses work while the program exits, when producers still
    flush, and a function that hangs in it would keep the program alive.
    """
    outcome: Future[ResultT] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(work())
        except StopIteration:  # The futures of asyncio refuse this exception.
            outcome.set_exception(RuntimeError("the function raised StopIteration"))
        except BaseException as error:
            outcome.set_exception(error)

    try:
        threading.Thread(target=run, name="streamlog credentials", daemon=True).start()
    except RuntimeError:  # Python 3.12 starts no threads while it exits.
        run()
    return await asyncio.wrap_future(outcome)
