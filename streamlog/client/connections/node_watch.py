"""Fails the calls to a node that is frozen or cut off, soon after the cluster has noticed it.

Such a node breaks no connection, and gRPC's keepalive may need 70 s to notice it. Silence alone
proves nothing either, because a stream may be idle or throttled. So the client pings a node that is
silent while a call waits for it. It fails the calls only if the ping gets no answer, *and*
another node reports that it has lost contact too. A slow node therefore keeps its full timeouts.

All of this runs on a timer. A response only sets `has_responded`, and a busy node is never pinged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from streamlog.client.errors import ConnectionLost
from streamlog.model.errors import UNAVAILABLE

TICK_S: Final = 0.5
"""The interval in seconds between two checks (ticks) of whether a node has responded.

Silence is counted in ticks, so a blocked event loop counts as one tick however long it lasts.
"""
SILENT_TICKS_BEFORE_PING: Final = 2
"""A node is pinged after this many ticks without a response."""
PING_PAUSE_TICKS: Final = 6
"""The number of timer ticks for which a node is not pinged again after it has answered a ping.

This limits the load that idle clients cause.
"""

ResultT = TypeVar("ResultT")


class FrozenNodeDetector:
    """Detects that a node is frozen or cut off, and fails the calls and streams that wait for it.

    `ping` returns whether the node responds. `is_reported_down` returns whether another node has lost
    contact with it. Neither function may raise.
    """

    def __init__(
        self,
        address: str,
        ping: Callable[[], Awaitable[bool]],
        is_reported_down: Callable[[], Awaitable[bool]],
    ) -> None:
        self._address = address
        self._ping = ping
        self._is_reported_down = is_reported_down
        self.has_responded = False
        """Whether the node has responded since the last tick. The reader of a response sets it."""
        self._waiting_calls: dict[asyncio.Timeout, Callable[[], bool]] = {}
        self._silent_ticks = self._ping_pause_ticks = 0
        self._timer: asyncio.TimerHandle | None = None
        self._check_task: asyncio.Task[None] | None = None

    async def wait(
        self, work: Awaitable[ResultT], is_waiting: Callable[[], bool] = lambda: True
    ) -> ResultT:
        """Return the result of `work`, or cancel it and raise ConnectionLost if the node is down.

        The error is retriable and indefinite. The node is not pinged for this wait while
        `is_waiting` returns False.
        """
        cancel_scope = asyncio.timeout(None)
        try:
            async with cancel_scope:
                self._waiting_calls[cancel_scope] = is_waiting
                if self._timer is None:
                    self._timer = asyncio.get_running_loop().call_later(TICK_S, self._tick)
                return await work
        except TimeoutError:
            if not cancel_scope.expired():
                raise
            message = f"{self._address} does not answer, and another node has lost contact with it"
            raise ConnectionLost(
                message, code=UNAVAILABLE, retriable=True, indefinite=True
            ) from None
        finally:
            self._waiting_calls.pop(cancel_scope, None)
            if not self._waiting_calls and self._check_task is not None:
                self._check_task.cancel()

    async def close(self) -> None:
        """Stop the timer, and cancel any running check of whether the node is down."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._check_task is not None:
            self._check_task.cancel()
            await asyncio.wait([self._check_task])

    def _tick(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(TICK_S, self._tick) if self._waiting_calls else None
        is_silent = not self.has_responded and any(
            is_waiting() for is_waiting in self._waiting_calls.values()
        )
        self.has_responded = False
        self._silent_ticks = self._silent_ticks + 1 if is_silent else 0
        self._ping_pause_ticks = max(0, self._ping_pause_ticks - 1)
        if (
            self._silent_ticks >= SILENT_TICKS_BEFORE_PING
            and not self._ping_pause_ticks
            and self._check_task is None
        ):
            self._check_task = loop.create_task(self._fail_calls_if_node_down())
            self._check_task.add_done_callback(self._on_check_done)

    async def _fail_calls_if_node_down(self) -> None:
        if await self._ping():
            self._ping_pause_ticks = PING_PAUSE_TICKS
        elif await self._is_reported_down() and self._silent_ticks and not self.has_responded:
            now_s = asyncio.get_running_loop().time()
            for cancel_scope in self._waiting_calls:
                if not cancel_scope.expired():
                    cancel_scope.reschedule(now_s)

    def _on_check_done(self, _: asyncio.Task[None]) -> None:
        self._check_task = None
