"""Serves the application with uvicorn, with bounds on connections and on slow clients."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any, ClassVar, Final

import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol

from streamlog.client.tasks import Tasks
from streamlog.sqs.application import Application
from streamlog.sqs.keys import Keys

CONNECTIONS_MAX: Final = 4_096
REQUEST_S: Final = 30.0
"""For a client to send a request, or to read an answer."""
KEEP_ALIVE_S: Final = 65
"""Longer than load balancers keep an idle connection."""
STOP_S: Final = 10


class _Connection(H11Protocol):
    """uvicorn's own would wait for ever for the end of a request."""

    connections_max: ClassVar[int]
    _deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._allow(REQUEST_S if len(self.connections) <= self.connections_max else 0)

    def on_response_complete(self) -> None:
        self._allow(KEEP_ALIVE_S + REQUEST_S)
        super().on_response_complete()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._deadline:
            self._deadline.cancel()
        super().connection_lost(exc)

    def _allow(self, seconds: float) -> None:
        if self._deadline:
            self._deadline.cancel()
        self._deadline = self.loop.call_later(seconds, self._overdue)

    def _overdue(self) -> None:
        cycle = self.cycle
        if cycle and not (cycle.more_body or cycle.response_complete or self.flow.write_paused):
            self._allow(REQUEST_S)  # It is the gateway's turn.
        else:
            self.transport.abort()


class _Server(uvicorn.Server):
    def capture_signals(self) -> Any:
        """Whoever runs it cancels it instead."""
        return nullcontext()


async def serve(
    listener: socket.socket,
    keys: Keys,
    tls: tuple[Path, Path] | None,
    connections_max: int,
    on_ready: Callable[[], None],
) -> None:
    """Until it is cancelled; open requests are answered first. `tls`: certificate and key.

    Raises ValueError when those are unfit.
    """
    loop = asyncio.get_running_loop()
    tasks = Tasks(
        lambda error: loop.call_exception_handler({"message": "a task failed", "exception": error})
    )
    application = Application(keys, tasks)
    config = uvicorn.Config(
        application,
        http=type("Connection", (_Connection,), {"connections_max": connections_max}),
        ws="none",
        lifespan="off",
        log_config=None,
        log_level=logging.ERROR,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=STOP_S,
        ssl_certfile=tls[0] if tls else None,
        ssl_keyfile=tls[1] if tls else None,
    )
    try:
        config.load()
    except OSError as error:
        raise ValueError(f"the certificate and its key can not be used: {error}") from None
    server = _Server(config)
    tasks.start(keys.follow())
    serving = asyncio.create_task(server.serve([listener]))
    try:
        on_ready()
        await asyncio.shield(serving)
    finally:
        application.stopping.set()
        server.should_exit = True
        await serving
        await tasks.close()
