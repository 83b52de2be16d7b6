"""Lets a queue worker run a non-async handler, by wrapping it in a coroutine that uses a thread.

The blocking `Queue` needs this because `QueueHandlerRun` awaits its handler.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import wraps
from typing import Any, Final

from streamlog.client.callbacks import call_and_log_errors
from streamlog.client.errors import ClientError, TimeLimitExceeded
from streamlog.client.handler_threads import HandlerCall, HandlerThreads
from streamlog.client.log import LOG
from streamlog.client.queues.handlers import CURRENT_HANDLER_RUN, HandlerAbandoned
from streamlog.client.queues.message import Message, message_log_fields

STUCK_HANDLERS_MAX: Final = 100
"""The number of stuck handlers at which `Queue.run` ends with an error.

A handler is stuck if it keeps running after it was interrupted for its time limit. Each one
occupies a thread.
"""


def threaded_handler(
    threads: HandlerThreads,
    handler: Callable[[Message[Any]], object],
    *,
    queue: Any = None,
    time_limit_s: float | None = None,
    on_stuck: Callable[[Message[Any]], object] | None = None,
) -> Callable[[Message[Any]], Any]:
    """Wrap a blocking message handler in a coroutine function that runs it in one of `threads`.

    If the blocking `queue` is given, each message is bound to it, so that calls such as `message.ack()`
    block too.
    """
    stuck_calls: list[HandlerCall] = []

    @wraps(handler)
    async def handle(message: Message[Any]) -> object:
        message.queue = queue or message.queue
        started_call = threads.start(handler, message)
        try:
            return await started_call.result(time_limit_s)
        except asyncio.CancelledError:
            if started_call.has_ended:
                raise
            raise HandlerAbandoned from None
        except TimeLimitExceeded:
            if not started_call.has_ended:
                LOG.error("queue_handler_stuck", extra={**message_log_fields(message)})
                stuck_calls[:] = [
                    handler_call
                    for handler_call in (*stuck_calls, started_call)
                    if not handler_call.has_ended
                ]
                if on_stuck is not None:
                    call_and_log_errors(on_stuck, message)
                if (
                    len(stuck_calls) >= STUCK_HANDLERS_MAX
                    and (handler_run := CURRENT_HANDLER_RUN.get()) is not None
                ):
                    problem = f"{len(stuck_calls)} handlers are stuck past their time limit"
                    handler_run.stop(
                        ClientError(f"{problem}; give the calls that they make a timeout")
                    )
            raise

    return handle
