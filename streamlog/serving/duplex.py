"""Runs the reader and the writer of a streaming call concurrently.

If either fails, the call ends at once. Otherwise a dead writer would leave the client waiting on a
stream that never sends anything again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from streamlog.cluster.calls import to_call_failed
from streamlog.model.errors import StreamlogError


async def run_duplex(
    reader: Coroutine[Any, Any, None], writer: Coroutine[Any, Any, None], *, drain: bool
) -> None:
    """Run a stream's reader and writer until either ends.

    With `drain`, also wait for the writer after the reader has ended. A StreamlogError from either is
    raised as CallFailed. Other exceptions pass through.
    """
    loop = asyncio.get_running_loop()
    reader_task = loop.create_task(reader)
    writer_task = loop.create_task(writer)
    tasks = (reader_task, writer_task)
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        if not writer_task.done():
            reader_task.result()
            if drain:
                await asyncio.wait((writer_task,))
        if writer_task.done():
            writer_task.result()
    except StreamlogError as error:
        raise to_call_failed(error) from error
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
