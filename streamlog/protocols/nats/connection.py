"""Runs the connection of a NATS client, and provides the service of the NATS listeners.

Invariant: a PONG is sent only when every node knows the earlier subscriptions, and every earlier
message is either stored in its bound topics and queues or was answered with an error.
"""

from __future__ import annotations

import asyncio
import json
import logging
from dataclasses import replace
from functools import partial
from typing import Final

from replication.ports import ByteStream, Service
from streamlog.messaging.session import MessagingSession
from streamlog.model.errors import UNAUTHENTICATED, Reason, StreamlogError
from streamlog.model.messaging.names import NAME_BYTES_MAX
from streamlog.model.settings.address import host_of
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.connection import BaseMessagingConnection
from streamlog.protocols.messaging.errors import HangUp, TooManyConnections
from streamlog.protocols.messaging.resources import MessagingResources
from streamlog.protocols.messaging.service import create_connection_service
from streamlog.protocols.nats import wire
from streamlog.protocols.nats.pubsub import NatsPubSub
from streamlog.protocols.nats.wire import NatsConnectOptions, NatsError, NatsOperation

SERVICE: Final = "Nats"
NATS_VERSION: Final = "2.9.10"
"""The version of nats-server that the node reports and imitates. Clients choose their features by it."""
PING_INTERVAL_MS: Final = 120_000
UNANSWERED_PINGS_MAX: Final = 2
"""A silent client gets a PING every PING_INTERVAL_MS, and is disconnected if it ignores this many."""
WORK_PER_TURN: Final = 64 << 10
"""How many bytes of input a connection handles before it yields to the event loop.

Each operation counts as OPERATION_COST_BYTES bytes, in addition to its size.
"""
OPERATION_COST_BYTES: Final = 256

_OK: Final = b"+OK\r\n"
_LOG = logging.getLogger(__name__)


def create_service(resources: MessagingResources, connections: ConnectionTracker) -> Service:
    """Return the service that handles each connection to a node's NATS listeners."""
    base_service = create_connection_service(
        SERVICE, partial(NatsConnection, resources), resources, connections
    )
    return replace(base_service, before_tls=partial(_encode_info, resources))


def _encode_info(
    resources: MessagingResources, listener_name: str, **extra_fields: object
) -> bytes:
    config = resources.settings.current
    listener = next(candidate for candidate in config.listeners if candidate.name == listener_name)
    protocol = PROTOCOLS[listener.protocol]
    name = f"streamlog-{config.node_id}"
    fields = {
        "server_id": name,
        "server_name": name,
        "version": NATS_VERSION,
        "proto": 1,
        "go": "",
        "host": host_of(listener.advertised),
        "port": int(listener.advertised.rpartition(":")[2]),
        "headers": True,
        "max_payload": wire.PAYLOAD_BYTES_MAX,
        # Without this, some clients do not send the credentials that they have.
        "auth_required": config.authentication in ("optional", "required"),
        "tls_required": protocol.has_tls,
        "tls_verify": protocol.is_mutual,
    }
    if (
        not fields["auth_required"]
        and len(urls := resources.sessions.listener_addresses(listener_name)) > 1
    ):
        fields["connect_urls"] = urls
    present_fields = {
        name: value for name, value in (fields | extra_fields).items() if value is not False
    }
    return f"INFO {json.dumps(present_fields, separators=(',', ':'))}\r\n".encode()


class NatsConnection(BaseMessagingConnection[NatsError]):
    """One NATS connection."""

    def __init__(self, resources: MessagingResources, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, resources)
        self.must_log_in = self._login.session.must_log_in
        self._options = NatsConnectOptions()
        self._unanswered_pings = 0
        self._announced_urls = list[str]()
        self._accepts_info_updates = False
        """Whether the client accepts further INFO messages. It does not before its first PONG."""
        self._pubsub: NatsPubSub | None = None

    async def _serve(self) -> None:
        buffer = self._stream.buffer
        bytes_since_yield = 0
        listener_name = self.call.listener
        listener = next(
            candidate
            for candidate in self._resources.settings.current.listeners
            if candidate.name == listener_name
        )
        if not PROTOCOLS[listener.protocol].has_tls:  # Otherwise it came before the handshake.
            self._output.add(_encode_info(self._resources, listener_name))
        while self._close_reason is None:
            while (operation := wire.peek_operation(buffer)) is None:
                if not await (
                    self._wait_for_bytes(len(buffer) + 1)
                    if buffer or self._pubsub is None
                    else self._handle_input_until_stuck(
                        partial(self._publish_at_once, self._pubsub)
                    )
                ):
                    return
            if self._pubsub is None:
                self._pubsub = await self._handle_connect(operation)
            elif operation.name == b"CONNECT":
                raise NatsError(wire.UNKNOWN_OPERATION, "CONNECT must be the first operation")
            if len(buffer) < operation.end:
                await self._wait_for_large_frame(operation.end)
            await self._handle_operation(self._pubsub, operation)
            del buffer[: operation.end]
            if (
                bytes_since_yield := bytes_since_yield + operation.end + OPERATION_COST_BYTES
            ) >= WORK_PER_TURN:
                bytes_since_yield = 0
                await asyncio.sleep(0)

    async def _handle_connect(self, first_operation: NatsOperation) -> NatsPubSub:
        if first_operation.name == b"CONNECT":
            self._options = NatsConnectOptions.from_json(*first_operation.arguments)
        options = self._options
        self.must_log_in = True
        connection_name = options.name[:NAME_BYTES_MAX]
        secret = options.password or options.auth_token or None
        vhost = await self._log_in_as(options.user, secret, connection_name)
        client_library = f"{options.lang} {options.version}".strip()[:NAME_BYTES_MAX]
        details = {"protocol": "NATS", "name": connection_name, "client": client_library}
        session = await self._open_session(vhost, details)
        if self._resources.sessions.is_stopping:
            raise HangUp
        if options.protocol:
            session.on_stopping = self._announce_lame_duck_mode
        return NatsPubSub(session, self._output, options, self.end)

    def _publish_at_once(self, pubsub: NatsPubSub) -> None:
        """Publish the PUB and HPUB operations at the start of the input buffer, until one would have to wait."""
        buffer = self._stream.buffer
        bytes_since_yield = 0
        while (
            buffer
            and bytes_since_yield < WORK_PER_TURN
            and self._close_reason is None
            and pubsub.may_publish
            and (publish := wire.peek_publish(buffer)) is not None
        ):
            self._publish(pubsub, publish)
            del buffer[: publish[-1]]
            bytes_since_yield += publish[-1] + OPERATION_COST_BYTES
        if not buffer:
            pubsub.send_now()

    def _publish(self, pubsub: NatsPubSub, publish: wire.NatsPublish) -> None:
        has_headers, subject, reply_subject, headers, body, _ = publish
        if has_headers and not self._options.headers:
            raise NatsError(wire.UNKNOWN_OPERATION, "HPUB needs the option headers in CONNECT")
        try:
            pubsub.publish(subject, reply_subject, headers, body)
        except NatsError as error:
            self._refuse_operation(error)
        else:
            if self._options.verbose:
                self._output.add(_OK)

    async def _handle_operation(self, pubsub: NatsPubSub, operation: NatsOperation) -> None:
        name = operation.name
        if name.endswith(b"PUB"):
            await pubsub.wait_until_may_publish(operation.arguments[0])
            self._require_session()
            self._publish(pubsub, operation.to_publish(self._stream.buffer))
            return
        try:
            if name == b"SUB":
                await pubsub.subscribe(*operation.arguments)
            elif name == b"UNSUB":
                await pubsub.unsubscribe(*operation.arguments)
            elif name == b"PING":
                await pubsub.flush()
                self._send_pong()
        except NatsError as error:
            self._refuse_operation(error)
        else:
            if self._options.verbose and name not in (b"PING", b"PONG", b"+OK"):
                self._output.add(_OK)

    def _refuse_operation(self, error: NatsError) -> None:
        """Send the client an error that does not end its connection."""
        self._resources.count_refusal(self.metrics_method_label, error.code.name)
        self._send_close_error(error)

    def _require_session(self) -> MessagingSession:
        """Return the messaging session. Raises HangUp if the connection has ended meanwhile."""
        if self._close_reason is not None or self._session is None:
            raise HangUp
        return self._session

    def _send_pong(self) -> None:
        self._require_session()
        self._output.add(b"PONG\r\n")
        self._accepts_info_updates = bool(self._options.protocol)
        self._announce_nodes_if_changed()

    def _announce_nodes_if_changed(self) -> None:
        """Send an INFO with the addresses of the cluster's nodes, if they differ from those last sent."""
        urls = self._resources.sessions.listener_addresses(listener := self.call.listener)
        if self._accepts_info_updates and len(urls) > 1 and urls != self._announced_urls:
            self._announced_urls = urls
            self._output.add(_encode_info(self._resources, listener, connect_urls=urls))

    def _announce_lame_duck_mode(self) -> None:
        """Tell the client that this node is stopping ("lame duck mode"), and list the other nodes."""
        self._announced_urls = urls = self._resources.sessions.listener_addresses(
            listener := self.call.listener
        )
        self._output.add(_encode_info(self._resources, listener, connect_urls=urls, ldm=True))

    # The base class calls these methods.

    def close(self, why: StreamlogError) -> None:
        if self.must_log_in and why.reason is Reason.AUTHENTICATION_REQUIRED:
            self.end(NatsError("Authentication Timeout", why.message, why.reason))
        else:
            super().close(why)

    def _release_protocol_state(self) -> None:
        self._pubsub = None

    def _to_protocol_error(self, error: StreamlogError) -> NatsError:
        text = ""
        if error.reason.info.code == UNAUTHENTICATED:
            text = "User Authentication Revoked" if self._pubsub else "Authorization Violation"
        elif isinstance(error, TooManyConnections):
            text = "maximum account active connections exceeded"
        elif error.reason is Reason.PERMISSION_DENIED:
            return NatsError(f"Permissions Violation: {error.message}", code=error.reason)
        elif self._pubsub is None or error.reason is Reason.RESOURCE_RESERVED:
            return NatsError(error.message, code=error.reason)
        return NatsError(text, error.message, error.reason)

    def _send_close_error(self, refusal: NatsError) -> None:
        self._output.add(refusal.line)

    def _check_heartbeats(self, client_silence_ms: float, node_ms: float) -> None:
        self._announce_nodes_if_changed()
        previous_ping_count = self._unanswered_pings
        self._unanswered_pings = int(client_silence_ms // PING_INTERVAL_MS)
        if self._unanswered_pings > UNANSWERED_PINGS_MAX:
            self.end(NatsError("Stale Connection"))
        elif self._unanswered_pings > previous_ping_count:
            self._output.add(b"PING\r\n")

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "nats_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
