"""Rare work that would block the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

ResultT = TypeVar("ResultT")


async def in_thread(work: Callable[[], ResultT]) -> ResultT:
    """Not in the loop's executor: that takes no work once the program exits, when producers still
    flush, and a function that hangs in it would keep the program from ending."""
    outcome: Future[ResultT] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(work())
        except StopIteration:  # which asyncio's futures refuse
            outcome.set_exception(RuntimeError("the function raised StopIteration"))
        except BaseException as error:
            outcome.set_exception(error)

    try:
        threading.Thread(target=run, name="streamlog credentials", daemon=True).start()
    except RuntimeError:  # Python 3.12 starts none at its exit
        run()
    return await asyncio.wrap_future(outcome)
