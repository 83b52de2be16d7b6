"""Provides the service of a node's AMQP listeners."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from replication.ports import ByteStream, Service
from streamlog.access.access import Access
from streamlog.model.settings.live import LiveSettings
from streamlog.protocols.amqp.connection import SWEEP_MS, Connection
from streamlog.protocols.amqp.login import Login
from streamlog.protocols.amqp.shared import Shared
from streamlog.protocols.byte_streams import serve_bytes
from streamlog.protocols.connections import Connections
from streamlog.serving.call_counters import CountedCall

SERVICE: Final = "AMQP"
METHOD: Final = "Connection"

_LOG = logging.getLogger(__name__)


class AmqpService:
    """Serves the AMQP connections of a node."""

    def __init__(
        self,
        settings: LiveSettings,
        access: Access,
        connections: Connections,
        shared: Shared,
        counted: Callable[..., CountedCall],
    ) -> None:
        """Take `counted`, with which the node's gate counts each connection."""
        self._settings, self._access, self._connections = settings, access, connections
        self._shared, self._counted = shared, counted

    def service(self) -> Service:
        """Return the service for the listeners. Each of its streams is one connection."""
        return Service(SERVICE, {}, {METHOD: partial(serve_bytes, self._serve)})

    async def watch(self) -> None:
        """Send heartbeats and enforce time limits, until cancelled."""
        await self._connections.watch(SWEEP_MS)

    async def _serve(self, stream: ByteStream) -> None:
        call = stream.call
        connection = Connection(stream, Login(self._access, self._settings.now, call), self._shared)
        with (
            self._connections.tracking(connection),
            self._counted(f"{SERVICE}/{METHOD}", stream=True),
        ):
            reason = await connection.run()
        if reason and self._connections.may_log(call, reason):
            _LOG.warning(
                "amqp_connection_closed",
                extra={"listener": call.listener, "peer": call.peer, "reason": reason},
            )
        await connection.await_close_ok()
