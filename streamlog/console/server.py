"""The console on a socket, as a part of somebody's event loop."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final

import uvicorn

from streamlog.client import Security
from streamlog.console.application import Console
from streamlog.console.guard import Guard
from streamlog.console.rendering import TEMPLATES
from streamlog.console.sessions import Sessions

CONNECTIONS_MAX: Final = 500
"""Further ones are answered with 503."""
STOP_S: Final = 5


class _Server(uvicorn.Server):
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """They belong to the command."""
        yield


@asynccontextmanager
async def serving(
    listener: socket.socket,
    bootstrap: str,
    security: Security,
    *,
    host_names: Iterable[str] = (),
    read_only: bool = False,
    https: tuple[Path, Path] | None = None,
) -> AsyncIterator[None]:
    """Answer browsers until the block is left.

    Args:
        listener: Bound and listening; it is closed at the end.
        bootstrap: "host:port,host:port" of some nodes, which need not run yet.
        security: Whom to trust; a login in it is not used.
        host_names: Under which the console is reached, besides localhost and IP addresses.
        read_only: Refuse every change, whoever asks.
        https: Files of a certificate and its key.

    Raises ValueError for a bad CA file, OSError for a bad certificate.
    """
    sessions = Sessions(bootstrap, security)
    name = f"streamlog-{listener.getsockname()[1]}"
    console = Console(sessions, Guard(host_names), cookie_name=name, read_only=read_only)
    config = uvicorn.Config(
        console.application,
        ws="none",
        lifespan="off",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        limit_concurrency=CONNECTIONS_MAX,
        timeout_graceful_shutdown=STOP_S,
        ssl_certfile=https and https[0],
        ssl_keyfile=https and https[1],
    )
    config.load()
    for template in TEMPLATES.list_templates():  # No visitor waits for the compiler.
        TEMPLATES.get_template(template)
    # Else the body of an answer waits 40 ms for the acknowledgement of its head.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    server = _Server(config)
    running = asyncio.create_task(server.serve([listener]))
    try:
        yield
    finally:
        server.should_exit = True
        await running
        await sessions.close()
