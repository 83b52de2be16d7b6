"""Serves an ASGI application with uvicorn, with bounds on connections and on slow clients."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from operator import attrgetter
from pathlib import Path
from typing import Any, ClassVar, Final

import uvicorn
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

from replication.background import start_background
from replication.tasks import cancel_and_wait
from streamlog.adapters.http.certificate import HttpsCertificate
from streamlog.model.shares import SharedLimit

REQUEST_TIMEOUT_S: Final = 30.0
"""The time that a client has to send a request or to read a response."""
KEEP_ALIVE_S: Final = 65
"""How long an idle connection stays open. It exceeds the usual idle timeout of load balancers."""
STOP_GRACE_S: Final = 10


class _DeadlineConnection(H11Protocol):
    """An HTTP connection that disconnects slow clients. Uvicorn would wait forever for their requests."""

    shares: ClassVar[SharedLimit]
    """The limit on open connections, divided among IP addresses so that one caller cannot take them all."""
    _deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._address = self.client[0] if self.client else ""
        self._idle_since = self.loop.time()
        self._set_deadline(REQUEST_TIMEOUT_S)
        if not self.shares.may_take(self._address):
            self._close_longest_idle_connection()
        self.shares.take(self._address)

    def on_response_complete(self) -> None:
        self._idle_since = self.loop.time()
        self._set_deadline(KEEP_ALIVE_S + REQUEST_TIMEOUT_S)
        super().on_response_complete()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._deadline:
            self._deadline.cancel()
        self.shares.release(self._address)
        super().connection_lost(exc)

    def _set_deadline(self, seconds: float) -> None:
        if self._deadline:
            self._deadline.cancel()
        self._deadline = self.loop.call_later(seconds, self._on_deadline)

    def _close_longest_idle_connection(self) -> None:
        """Make room for this new connection by closing the longest idle one from the same IP address.

        If all the others are busy, close this one. Behind a proxy all users share one address, so one
        user's idle connections must not lock out the other users.
        """
        connections = (
            connection
            for connection in self.connections
            if isinstance(connection, _DeadlineConnection)
        )
        idle_connections = (
            connection
            for connection in connections
            if connection.is_idle_and_from_address(self._address)
        )
        min(idle_connections, key=attrgetter("_idle_since"), default=self).transport.abort()

    def is_idle_and_from_address(self, address: str) -> bool:
        """Return whether this is an open connection from `address` with no request being served."""
        is_open = self._address == address and not self.transport.is_closing()
        return is_open and not self._is_being_served()

    def _is_being_served(self) -> bool:
        request_cycle = self.cycle
        return bool(request_cycle) and not (
            request_cycle.more_body or request_cycle.response_complete or self.flow.write_paused
        )

    def _on_deadline(self) -> None:
        if self._is_being_served():
            self._set_deadline(REQUEST_TIMEOUT_S)  # It is the application's turn.
        else:
            self.transport.abort()


class _ServerWithoutSignals(uvicorn.Server):
    def capture_signals(self) -> Any:
        """Leave signals to the command that runs the server."""
        return nullcontext()


@asynccontextmanager
async def serving_asgi(
    application: ASGIApp,
    listening_socket: socket.socket,
    cert_and_key_paths: tuple[Path, Path] | None,
    connections_max: int,
) -> AsyncIterator[None]:
    """Serve an ASGI application while the block runs, and then let its open requests finish.

    Raises CommandFailed if the HTTPS certificate cannot be used.
    """
    config = uvicorn.Config(
        application,
        http=type("Connection", (_DeadlineConnection,), {"shares": SharedLimit(connections_max)}),
        ws="none",
        lifespan="off",
        log_config=None,
        log_level=logging.ERROR,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=STOP_GRACE_S,
    )
    config.load()
    reload_task = None
    if cert_and_key_paths is not None:
        certificate = HttpsCertificate(*cert_and_key_paths)
        config.ssl = certificate.context
        reload_task = start_background(certificate.reload_forever(), "reload of the certificate")
    server = _ServerWithoutSignals(config)
    server_task = asyncio.create_task(server.serve([listening_socket]))
    try:
        yield
    finally:
        server.should_exit = True
        await cancel_and_wait(reload_task)
        await server_task
