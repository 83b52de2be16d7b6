"""Composes Kafka's APIs into the service of a node's Kafka listeners, and tracks its connections."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from replication.errors import invariant
from replication.ports import FramedStream, ServerStream, Service
from streamlog.access.access import Access
from streamlog.model.access.rules import KAFKA_RULES
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.kafka.admin.apis import apis as admin_apis
from streamlog.protocols.kafka.api import KafkaNodeServices
from streamlog.protocols.kafka.connection import SERVICE, KafkaNodeState, KafkaServerConnection
from streamlog.protocols.kafka.groups.apis import apis as group_apis
from streamlog.protocols.kafka.handshake import KafkaHandshake
from streamlog.protocols.kafka.records.apis import apis as record_apis
from streamlog.protocols.kafka.share.administration import ShareGroupAdmin
from streamlog.protocols.kafka.share.apis import apis as share_apis
from streamlog.protocols.kafka.transactions.apis import apis as transaction_apis
from streamlog.serving.budget import ByteBudget
from streamlog.serving.call_counters import CountedCall

METHOD: Final = "Connection"
UNREAD_RESPONSE_BYTES_MAX: Final = 256 << 20
SWEEP_INTERVAL_MS: Final = 1_000

_LOG = logging.getLogger(__name__)


class KafkaService:
    """Serves the Kafka connections of a node, and closes idle and revoked ones."""

    def __init__(
        self,
        parts: KafkaNodeServices,
        access: Access,
        counted: Callable[..., CountedCall],
    ) -> None:
        """Create the service. `counted` records each connection and request in the call metrics."""
        self._access_control = access
        self._count_call = counted
        self._view = parts.cluster.view
        share_groups = ShareGroupAdmin(parts)
        self._apis = [
            *record_apis(parts),
            *transaction_apis(parts),
            *group_apis(parts, share_groups),
            *share_apis(parts, share_groups),
            *admin_apis(parts, access),
        ]
        self._count_refusal = parts.counters.count_error
        for api in self._apis:
            invariant(api.name in KAFKA_RULES, "an API has no rule", api=api.name)
        native_methods = {
            name: (f"/{service.name}/{name}", handler)
            for service in parts.native.services
            for name, handler in access.control.wrap_service(service).unary.items()
        }
        settings = parts.settings
        request_budget = ByteBudget(settings.current.node_inflight_bytes)
        response_budget = ByteBudget(UNREAD_RESPONSE_BYTES_MAX)
        self._node_state = KafkaNodeState(
            settings, parts.clock, native_methods, counted, request_budget, response_budget
        )
        self._connections = ConnectionTracker(settings, parts.clock, access.logins.is_login_queued)
        settings.on_change(
            lambda new_config: request_budget.set_limit(new_config.node_inflight_bytes)
        )
        parts.cluster.view.on_policy_changed(self._connections.close_revoked_connections)

    def service(self) -> Service:
        """Return the `Service` to register with the node's Kafka listeners, one stream per connection."""
        return Service(SERVICE, {}, {METHOD: self._serve_connection})

    async def check_timeouts_periodically(self) -> None:
        """Periodically close connections that have exceeded a timeout. This runs until cancelled."""
        await self._connections.check_timeouts_periodically(SWEEP_INTERVAL_MS)

    def _cluster_version(self) -> int:
        return 0 if self._view.state is None else self._view.state.cluster_version

    async def _serve_connection(self, stream: ServerStream) -> None:
        call = stream.call
        access = self._access_control
        node_state = self._node_state
        session = access.create_session(call)
        handshake = KafkaHandshake(
            self._apis,
            session,
            access.logins,
            node_state.clock,
            self._count_refusal,
            takes_passwords=node_state.settings.current.accepts_plain_passwords(call.listener),
            cluster_version=self._cluster_version,
        )
        framed_stream = stream if isinstance(stream, FramedStream) else _MessageFramedStream(stream)
        connection = KafkaServerConnection(framed_stream, session, handshake, node_state)
        with (
            self._connections.tracking(connection),
            self._count_call(f"{SERVICE}/{METHOD}", stream=True),
        ):
            reason = await connection.run()
        if reason and self._connections.may_log(call, reason):
            _LOG.warning(
                "kafka_connection_closed",
                extra={"listener": call.listener, "peer": call.peer, "reason": reason},
            )


class _MessageFramedStream:
    """Implements `FramedStream` on a network that carries whole messages, such as the simulator's."""

    def __init__(self, stream: ServerStream) -> None:
        self._stream = stream
        self.call = stream.call
        self._next_message: bytes | None = None
        self.is_closed = False

    async def peek(self, count: int) -> tuple[int, bytes] | None:
        if self._next_message is None and not self.is_closed:
            self._next_message = await self._stream.receive()
            self.is_closed = self._next_message is None
        return (
            None
            if self._next_message is None
            else (len(self._next_message), self._next_message[:count])
        )

    async def send(self, *pieces: bytes) -> None:
        await self._stream.send(b"".join(pieces))

    def try_send(self, message: bytes) -> bool:
        del message  # Such a network does not tell whether a send would wait.
        return False

    def claim(self, user: str) -> bool:
        del user  # Such a network has no limit on connections.
        return True

    async def receive(self) -> bytes | None:
        message = self._next_message
        self._next_message = None
        return message
