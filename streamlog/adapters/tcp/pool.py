"""Divides a node's limit on connections among its listeners.

gRPC takes its limit once, at its start, so each gRPC listener gets a fixed share. All other
listeners draw on one pool, because typically one of them has nearly all the clients.
"""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from streamlog.adapters.tcp.streams import SocketStream
from streamlog.model.settings.address import GRPC, MQTT
from streamlog.model.settings.node import NodeConfig
from streamlog.model.shares import SharedLimit, limit_for_hard_maximum
from streamlog.serving.turns import PerAddressSemaphore

GRPC_CONNECTION_SHARE_DIVISOR: Final = 4
"""The divisor that limits gRPC's share of connections on a node that serves MQTT.

All gRPC listeners together get at most the node's connection limit divided by this number.
"""
RESERVE_DIVISOR: Final = 10
"""The divisor that determines how many of the shared pool's connections are reserved for listeners.

The pool's size divided by this number is split equally among the listeners that use the pool, so
that one busy listener cannot shut the others out.
"""
PENDING_HANDSHAKES_MAX: Final = 16_384
"""The most accepted sockets whose handshake has not ended. While it waits, each needs only a task."""
PENDING_HANDSHAKES_MIN: Final = 16
TLS_HANDSHAKES_MAX: Final = 512
TLS_HANDSHAKES_PER_ADDRESS_MAX: Final = 128
TLS_STARTS_PER_LOOP_ITERATION: Final = 4
"""The most TLS handshakes that begin in one iteration of the event loop, so Raft is not delayed."""
LARGE_BEFORE_LOGIN_MAX: Final = 1_000
"""The most connections at a time that have sent unusually many bytes without having logged in.

Unusually many means more than `streams.ORDINARY_LOGIN_BYTES_MAX`.
"""


class ListenerUsage(NamedTuple):
    """How many connections one listener has, and how many it may have now."""

    connections: int
    limit: int


class ConnectionLimitPool:
    """Holds the limits on connections and handshakes that all TCP listeners of a node share."""

    def __init__(self, config: NodeConfig, connections_max: int) -> None:
        """Divide the node's limit `connections_max` between its gRPC listeners and this shared pool."""
        apis = [listener.api for listener in config.client_listeners]
        share_count = max(
            len(apis), GRPC_CONNECTION_SHARE_DIVISOR * apis.count(GRPC) if MQTT in apis else 0
        )
        self.grpc_connections_max = max(1, connections_max // share_count)
        """The most connections of each gRPC listener."""
        self.size = connections_max - self.grpc_connections_max * apis.count(GRPC)
        self.connection_counts_by_listener = {
            listener.name: 0 for listener in config.listeners if listener.api != GRPC
        }
        """The number of connections of each listener."""
        self._reserved_per_listener = self.size // (
            RESERVE_DIVISOR * max(1, len(self.connection_counts_by_listener))
        )
        self.user_connection_limit = SharedLimit(limit_for_hard_maximum(self.size))
        self.pending_handshakes: dict[asyncio.Task[None], str] = {}
        """The client's host for each socket whose handshake has not ended, oldest first."""
        self.oversized_logins: dict[SocketStream, str] = {}
        """The client's host for each connection that sent unusually many bytes before its login, oldest first.

        Unusually many means more than `streams.ORDINARY_LOGIN_BYTES_MAX`.
        """
        self.tls_handshake_slots = PerAddressSemaphore(
            TLS_HANDSHAKES_MAX, TLS_HANDSHAKES_PER_ADDRESS_MAX
        )
        self.tls_start_semaphore = asyncio.Semaphore(TLS_STARTS_PER_LOOP_ITERATION)

    def has_room(self, listener_name: str) -> bool:
        """Return whether the listener may have one more connection."""
        return self.connection_counts_by_listener[listener_name] < self._connection_limit_of(
            listener_name
        )

    def busiest_listener_usage(self) -> ListenerUsage:
        """Return the usage of the listener that has the most connections."""
        if (
            name := max(
                self.connection_counts_by_listener,
                key=self.connection_counts_by_listener.__getitem__,
                default=None,
            )
        ) is None:
            return ListenerUsage(connections=0, limit=1)
        return ListenerUsage(
            self.connection_counts_by_listener[name], max(1, self._connection_limit_of(name))
        )

    def _connection_limit_of(self, listener_name: str) -> int:
        other_listener_counts = (
            max(count, self._reserved_per_listener)
            for name, count in self.connection_counts_by_listener.items()
            if name != listener_name
        )
        return self.size - sum(other_listener_counts)

    @property
    def pending_handshakes_max(self) -> int:
        """The most connections that may be in their handshake now.

        The number shrinks as the pool fills, because those connections need file descriptors too.
        """
        return min(
            PENDING_HANDSHAKES_MAX,
            max(
                PENDING_HANDSHAKES_MIN, self.size - sum(self.connection_counts_by_listener.values())
            ),
        )
