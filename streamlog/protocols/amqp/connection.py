"""Runs the connection of an AMQP client, and provides the service of the AMQP listeners."""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from replication.ports import ByteStream, Service
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.client import AmqpConnectionContext
from streamlog.protocols.amqp.dispatch import AmqpFrameDispatcher
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.handshake import run_handshake
from streamlog.protocols.amqp.methods import (
    HEARTBEAT,
    encode_frame,
    encode_method_frame,
)
from streamlog.protocols.amqp.shared import AmqpNodeState
from streamlog.protocols.amqp1.connection import Amqp1Connection
from streamlog.protocols.amqp1.frames import AMQP_HEADER, SASL_HEADER
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.connection import BaseMessagingConnection
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.resources import ConnectionMemory, MessagingResources
from streamlog.protocols.messaging.service import create_connection_service

SERVICE: Final = "AMQP"
_HEARTBEAT: Final = encode_frame(HEARTBEAT, 0, b"")
_CLOSE_OK: Final = encode_method_frame(0, "connection.close-ok")

_LOG = logging.getLogger(__name__)


def create_service(resources: MessagingResources, connection_tracker: ConnectionTracker) -> Service:
    """Return the service that handles each connection to a node's AMQP listeners."""
    create_connection = partial(
        AmqpConnection, resources, AmqpNodeState(resources.random, resources.count_refusal)
    )
    return create_connection_service(SERVICE, create_connection, resources, connection_tracker)


class AmqpConnection(BaseMessagingConnection[AmqpError]):
    """One AMQP 0-9-1 connection. If the client speaks AMQP 1.0, an `Amqp1Connection` takes over."""

    def __init__(
        self, resources: MessagingResources, shared: AmqpNodeState, stream: ByteStream
    ) -> None:
        super().__init__(SERVICE, stream, resources)
        self._node_state = shared
        self._dispatcher: AmqpFrameDispatcher | None = None

    async def _serve(self) -> None:
        stream = self._stream
        login = self._login
        if await stream.fill(8) and stream.buffer.startswith((AMQP_HEADER, SASL_HEADER)):
            self.create_next_protocol_connection = partial(Amqp1Connection, self._resources)
            return
        negotiated_settings = await run_handshake(stream, login)
        connection_details = {
            "protocol": "AMQP 0-9-1",
            "name": negotiated_settings.connection_name,
            "client": negotiated_settings.client_software,
        }
        session = await self._open_session(negotiated_settings.virtual_host, connection_details)
        connection_memory = ConnectionMemory(self._resources.held_bytes_by_user, login.session.user)
        connection_context = AmqpConnectionContext(
            self._node_state,
            session,
            negotiated_settings,
            self._output,
            connection_memory,
            login.user,
        )
        connection_context.send_method(0, "connection.open-ok")
        dispatcher = self._dispatcher = AmqpFrameDispatcher(stream, connection_context, login)
        needed_bytes = 0
        while await (
            self._wait_for_bytes(needed_bytes)
            if needed_bytes
            else self._handle_input_until_stuck(dispatcher.handle_new_input)
        ):
            try:
                needed_bytes = await dispatcher.handle_frames()
            except HangUp:
                # Some clients report an error if the socket ends right after `close-ok`.
                self._should_drain_before_close = True
                raise

    def _to_protocol_error(self, error: StreamlogError) -> AmqpError:
        return AmqpError.from_error(error)

    def close(self, why: StreamlogError) -> None:
        self.end(AmqpError(AmqpReplyCode.CONNECTION_FORCED, why.message))

    def _send_close_error(self, refusal: AmqpError) -> None:
        method_id = self._dispatcher.failed_method_id if self._dispatcher else 0
        self._output.add(
            encode_method_frame(0, "connection.close", *refusal.to_close_arguments(method_id))
        )

    def _release_protocol_state(self) -> None:
        dispatcher = self._dispatcher
        self._dispatcher = None
        if dispatcher is not None:
            dispatcher.release_channels()

    async def _discard_input(self) -> None:
        """Discard the client's input until it contains `connection.close-ok`, or the client disconnects.

        This searches the raw bytes, because the boundaries of frames are unknown after a frame error.
        """
        buffer = self._stream.buffer
        while _CLOSE_OK not in buffer:
            del buffer[: -len(_CLOSE_OK)]
            if not await self._stream.fill(len(buffer) + 1):
                return

    def _check_heartbeats(self, client_silence_ms: float, node_silence_ms: float) -> None:
        if (dispatcher := self._dispatcher) is None:
            if self._stream.is_closed:  # Its login would only delay those of other clients.
                self.end(HangUp())
            return
        dispatcher.notify_if_blocked()
        if timeout_s := dispatcher.client.negotiated.heartbeat_s:
            if node_silence_ms >= 500 * timeout_s:
                self._output.add(_HEARTBEAT)
            if client_silence_ms > 2_000 * timeout_s:
                error_message = f"missed heartbeats from client, timeout: {timeout_s}s"
                self.end(HangUp(error_message))  # Some clients reconnect only after a lost socket.

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "amqp_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
