"""Implements the network port with TCP listeners for clients and for other nodes.

| setting | who connects | what it serves |
|---|---|---|
| `bind` | clients | gRPC: all client services, and `PeerEndpoint`, which reports the peer port |
| `listeners` | clients | the same without `PeerEndpoint`, Kafka's protocol, AMQP or MQTT |
| `peer.port` | nodes | every service, with the protocol of docs/internals/peer-streams.md |

Messages pass through as bytes, without serialization or a copy of the payload.
`docs/adr/0010-direct-streams-between-nodes.md` has the measurements that justify a separate
protocol between nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final

from google.protobuf.message import DecodeError

from replication.ports import (
    CallFailed,
    IncomingCall,
    ServerStream,
    Service,
    StatusCode,
    StreamHandler,
    UnaryHandler,
)
from replication.v1 import peer_service_pb2 as pb
from streamlog.adapters.grpc import server as grpc_server
from streamlog.adapters.grpc.options import CONNECTIONS_MAX, MESSAGE_BYTES_MAX, MESSAGE_SLACK_BYTES
from streamlog.adapters.grpc.server import GrpcListener, split_address
from streamlog.adapters.peers.client import PeerChannel
from streamlog.adapters.peers.endpoints import (
    PEER_ENDPOINT_METHOD,
    PEER_SERVICE_NAME,
    PeerEndpointCache,
)
from streamlog.adapters.peers.frames import VERSION
from streamlog.adapters.peers.server import PeerPortListener
from streamlog.adapters.peers.trust import PeerTrust
from streamlog.adapters.tcp.listener import TcpListener
from streamlog.adapters.tcp.pool import ConnectionLimitPool
from streamlog.adapters.tls.certificates import NodeCertificates
from streamlog.model.settings.address import CLIENTS_LISTENER, GRPC, KAFKA
from streamlog.model.settings.node import NodeConfig

PEER_PORT_SETTING_NAME: Final = "peer.port"
UNREACHABLE_REPORT_TTL_MS: Final = 30_000
"""How long another node's report that the peer port is unreachable stays valid.

A node that still cannot connect repeats its report much sooner.
"""


class NodeNetwork:
    """Implements `replication.ports.Network` with real sockets."""

    def __init__(
        self,
        config: NodeConfig | None = None,
        *,
        message_bytes_max: int = MESSAGE_BYTES_MAX,
        connections_max: int = CONNECTIONS_MAX,
    ) -> None:
        """Read the certificates, without binding or connecting yet.

        Args:
            config: The settings for peer.port, TLS and the limits before a login. None means the
                defaults.
            message_bytes_max: The largest message in either direction, from 1 byte to 1 GiB.
            connections_max: The most client connections of all listeners together. Further ones are
                closed immediately.

        Raises:
            StreamlogError: INVALID_CONFIG, if a certificate cannot be used.
        """
        self._message_bytes_max = message_bytes_max
        self._config = config = config or NodeConfig()
        self.pool = ConnectionLimitPool(config, connections_max)
        self.certificates = NodeCertificates(config)
        self.trust = PeerTrust(self.certificates, required=config.peer_tls == "required")
        self._peer_endpoint_cache = PeerEndpointCache(
            self.certificates, tls_first=config.bind_protocol != GRPC
        )
        self._kafka_addresses: dict[str, str] = {}
        self._unreachable_port_report: tuple[int, float] | None = None
        """The port that another node could not reach, and the loop's time when it reported that."""

    @property
    def unreachable_port(self) -> int | None:
        """This node's peer port if another node has recently failed to connect to it, or else None."""
        if self._unreachable_port_report is None:
            return None
        port, reported_at_s = self._unreachable_port_report
        is_report_recent = (
            asyncio.get_running_loop().time() - reported_at_s < UNREACHABLE_REPORT_TTL_MS / 1_000
        )
        return port if is_report_recent else None

    async def listen(
        self, address: str, services: Sequence[Service], name: str = CLIENTS_LISTENER
    ) -> GrpcListener | ClientAndPeerListener | TcpListener:
        """Start the configured listener called `name`. The main listener also opens the peer port.

        If the peer port cannot be bound, the OSError's message mentions the setting `peer.port`.
        """
        if name == CLIENTS_LISTENER:
            return await self._open_client_and_peer_ports(address, services)
        for listener_config in self._config.listeners:
            if listener_config.name == name and listener_config.api != GRPC:
                tls = self.certificates.listener_tls
                listener = TcpListener(listener_config, services, self._config, self.pool, tls)
                await listener.listen(address)
                if listener_config.api == KAFKA:
                    self._kafka_addresses[name] = listener_config.advertised or listener.address
                return listener
        return await self._open_grpc_listener(address, services, name)

    async def _open_grpc_listener(
        self, address: str, services: Sequence[Service], name: str
    ) -> GrpcListener:
        config = self._config
        protocols = {listener.name: listener.protocol for listener in config.client_listeners}
        return await grpc_server.listen(
            address,
            [service for service in services if not service.nodes_only],
            self._message_bytes_max,
            self.pool.grpc_connections_max,
            name,
            protocol=protocols.get(name, config.bind_protocol),
            tls=self.certificates.listener_tls,
            handshake_timeout_ms=config.handshake_timeout_ms,
            connections_per_address=config.open_connections_per_address,
            kafka_addresses=self._kafka_addresses.values,
        )

    async def _open_client_and_peer_ports(
        self, address: str, services: Sequence[Service]
    ) -> ClientAndPeerListener:
        """Start the main gRPC listener at `address`, and the listener for other nodes at `peer.port`."""
        peer_endpoint_future: asyncio.Future[pb.PeerEndpointResponse]
        peer_endpoint_future = asyncio.get_running_loop().create_future()
        # Bind the client port first, so that the system cannot choose it as the peer port.
        endpoint_service = Service(
            PEER_SERVICE_NAME,
            {PEER_ENDPOINT_METHOD: partial(self._handle_peer_endpoint, peer_endpoint_future)},
            {},
        )
        client_listener = await self._open_grpc_listener(
            address, [*services, endpoint_service], CLIENTS_LISTENER
        )
        peer_listener = PeerPortListener(
            _stream_handlers(services),
            _unary_handlers(services),
            self._message_bytes_max + MESSAGE_SLACK_BYTES,
            self.trust,
            self._config.handshake_timeout_ms,
        )
        try:
            port = await peer_listener.acceptor.bind(
                split_address(address)[0], self._config.peer_port
            )
        except BaseException as error:
            peer_endpoint_future.cancel()
            await asyncio.gather(peer_listener.close(0), client_listener.close(0))
            if isinstance(error, OSError):
                reason = f"{error.strerror} ({PEER_PORT_SETTING_NAME})"
                raise OSError(error.errno, reason, error.filename) from error
            raise
        endpoint = pb.PeerEndpointResponse(
            port=port,
            version=VERSION,
            listener_id=peer_listener.listener_id,
            tls=self.trust.tls is not None,
            tls_required=self.trust.is_tls_required,
        )
        peer_endpoint_future.set_result(endpoint)
        return ClientAndPeerListener(client_listener, peer_listener, endpoint)

    def connect(self, address: str, node_id: int | None = None) -> PeerChannel:
        return PeerChannel(
            address, self._message_bytes_max, self._peer_endpoint_cache, self.trust, node_id
        )

    async def _handle_peer_endpoint(
        self,
        peer_endpoint_future: asyncio.Future[pb.PeerEndpointResponse],
        _: IncomingCall,
        request: bytes,
    ) -> bytes:
        """Tell another node this node's peer port (the call `PeerEndpoint`), once that port is bound."""
        try:
            parsed_request = pb.PeerEndpointRequest.FromString(request)
        except DecodeError as error:
            raise CallFailed(StatusCode.INVALID_ARGUMENT, str(error)) from error
        await asyncio.wait((peer_endpoint_future,))
        if peer_endpoint_future.cancelled():
            raise CallFailed(StatusCode.UNAVAILABLE, "the node is stopping")
        endpoint = peer_endpoint_future.result()
        # Anybody can send this report, and it makes the node unready, so a secured node ignores it.
        is_unsecured = not endpoint.tls and self._config.authentication == "off"
        if is_unsecured and parsed_request.unreachable_port == endpoint.port:
            self._unreachable_port_report = endpoint.port, asyncio.get_running_loop().time()
        return endpoint.SerializeToString()


class ClientAndPeerListener:
    """Combines a node's main listener for clients and its listener for other nodes.

    It implements `replication.ports.NetworkListener`, so that both are closed together.
    """

    def __init__(
        self, public: GrpcListener, nodes: PeerPortListener, bound: pb.PeerEndpointResponse
    ) -> None:
        self._client_listener = public
        self._peer_listener = nodes
        self.peer_endpoint = bound
        """The answer that other nodes get from the call `PeerEndpoint`: the peer port and how it uses TLS."""

    @property
    def address(self) -> str:
        return self._client_listener.address

    async def close(self, grace_ms: float) -> None:
        await asyncio.gather(
            self._peer_listener.close(grace_ms), self._client_listener.close(grace_ms)
        )


def _unary_handlers(services: Sequence[Service]) -> dict[str, UnaryHandler]:
    """Return the unary handlers by "/package.Service/Method"."""
    return {
        f"/{service.name}/{name}": handler
        for service in services
        for name, handler in service.unary.items()
    }


def _stream_handlers(services: Sequence[Service]) -> dict[str, StreamHandler]:
    """Return the handlers by "/package.Service/Method", with unary methods wrapped as streams."""
    handlers_by_method: dict[str, StreamHandler] = {
        method: partial(_serve_unary_as_stream, unary_handler)
        for method, unary_handler in _unary_handlers(services).items()
    }
    for service in services:
        for name, stream_handler in service.streams.items():
            handlers_by_method[f"/{service.name}/{name}"] = stream_handler
    return handlers_by_method


async def _serve_unary_as_stream(handler: UnaryHandler, stream: ServerStream) -> None:
    await stream.send(await grpc_server.run_unary_on_stream(handler, stream))
