"""Runs the connection of an AMQP client, and provides the service of the AMQP listeners."""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from replication.ports import ByteStream, Service
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.client import Client
from streamlog.protocols.amqp.dispatch import Dispatcher
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.handshake import shake_hands
from streamlog.protocols.amqp.methods import FRAME_START, HEARTBEAT, frame, method_frame
from streamlog.protocols.amqp.shared import Shared
from streamlog.protocols.amqp1.connection import Amqp1Connection
from streamlog.protocols.amqp1.frames import AMQP_HEADER, SASL_HEADER
from streamlog.protocols.connections import Connections
from streamlog.protocols.messaging.connection import Connection
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.resources import Holding, Resources
from streamlog.protocols.messaging.service import service_of

SERVICE: Final = "AMQP"
_HEARTBEAT: Final = frame(HEARTBEAT, 0, b"")
_CLOSE_OK: Final = method_frame(0, "connection.close-ok")

_LOG = logging.getLogger(__name__)


def service(resources: Resources, connections: Connections) -> Service:
    """Return the service for a node's AMQP listeners."""
    connect = partial(AmqpConnection, resources, Shared(resources.random, resources.refused))
    return service_of(SERVICE, connect, resources, connections)


class AmqpConnection(Connection[AmqpError]):
    """One AMQP 0-9-1 connection. It hands a client of AMQP 1.0 over to that adapter."""

    def __init__(self, resources: Resources, shared: Shared, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, resources)
        self._shared = shared
        self._dispatcher: Dispatcher | None = None

    async def _serve(self) -> None:
        stream, login = self._stream, self._login
        if await stream.fill(8) and stream.buffer.startswith((AMQP_HEADER, SASL_HEADER)):
            self.successor = partial(Amqp1Connection, self._resources)
            return
        terms = await shake_hands(stream, login)
        details = {"protocol": "AMQP 0-9-1", "name": terms.name, "client": terms.software}
        session = await self._open_session(terms.virtual_host, details)
        holding = Holding(self._resources.held, login.session.user)
        client = Client(self._shared, session, terms, self._output, holding, login.user)
        client.send(0, "connection.open-ok")
        self._dispatcher, wanted = Dispatcher(stream, client, login), FRAME_START.size
        while await self._fill(wanted):
            try:
                wanted = await self._dispatcher.take_all(bytes(stream.buffer))
            except HangUp:
                # Some clients report an error if the socket ends right after `close-ok`.
                self._lingers = True
                raise

    def _refusal_of(self, error: StreamlogError) -> AmqpError:
        return AmqpError.of(error)

    def close(self, why: StreamlogError) -> None:
        self.end(AmqpError(Code.CONNECTION_FORCED, why.message))

    def _send_refusal(self, refusal: AmqpError) -> None:
        method_id = self._dispatcher.failed_method_id if self._dispatcher else 0
        self._output.add(method_frame(0, "connection.close", *refusal.close_arguments(method_id)))

    def _release(self) -> None:
        dispatcher, self._dispatcher = self._dispatcher, None
        if dispatcher is not None:
            dispatcher.release()

    async def _discard_input(self) -> None:
        """Search for `close-ok`, because the boundaries of frames are unknown after a frame error."""
        buffer = self._stream.buffer
        while _CLOSE_OK not in buffer:
            del buffer[: -len(_CLOSE_OK)]
            if not await self._stream.fill(len(buffer) + 1):
                return

    def _check_silence(self, client_ms: float, node_ms: float) -> None:
        if (dispatcher := self._dispatcher) is None:
            if self._stream.is_closed:  # Its login would only delay those of other clients.
                self.end(HangUp())
            return
        dispatcher.tell_if_blocked()
        if timeout_s := dispatcher.client.terms.heartbeat_s:
            if node_ms >= 500 * timeout_s:
                self._output.add(_HEARTBEAT)
            if client_ms > 2_000 * timeout_s:
                why = f"missed heartbeats from client, timeout: {timeout_s}s"
                self.end(HangUp(why))  # Some clients reconnect only after a lost socket.

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "amqp_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
