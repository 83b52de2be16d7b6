"""The real network: ports for clients, who speak gRPC, and one for the other nodes.

| port | who calls | what it answers |
|---|---|---|
| `bind` | clients | every service that is not for nodes only; `PeerEndpoint`: where the other port is |
| `listeners` | clients | the same without `PeerEndpoint`; or Kafka's protocol |
| `peer.port` | nodes | every service, by the protocol of docs/internals/peer-streams.md |

Bytes go in and come out, no serializer and no copy of a payload in between.
`docs/adr/0010-direct-streams-between-nodes.md` has the measurements that made the second protocol
worth its code.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final

from google.protobuf.message import DecodeError

from replication.ports import (
    Call,
    CallFailed,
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
from streamlog.adapters.peers.endpoints import ENDPOINT, SERVICE, Endpoints
from streamlog.adapters.peers.frames import VERSION
from streamlog.adapters.peers.server import NodeListener
from streamlog.adapters.peers.trust import PeerTrust
from streamlog.adapters.tcp.kafka_server import KafkaListener
from streamlog.adapters.tls.certificates import Certificates
from streamlog.model.settings.address import CLIENTS, GRPC
from streamlog.model.settings.node import NodeConfig

PORT_SETTING: Final = "peer.port"
MISSED_MS: Final = 30_000
"""A node that can not reach another one's port says so again long before."""


class NodeNetwork:
    """`replication.ports.Network`."""

    def __init__(
        self,
        config: NodeConfig | None = None,
        *,
        message_bytes_max: int = MESSAGE_BYTES_MAX,
        connections_max: int = CONNECTIONS_MAX,
    ) -> None:
        """Nothing is bound or connected yet. Reads the certificates: raises StreamlogError(INVALID_CONFIG).

        Args:
            config: For peer.port, TLS and the limits before login; None: the defaults.
            message_bytes_max: Largest message either way, 1 byte to 1 GiB.
            connections_max: Of clients at a time, at each listener; a further one is closed at once.
        """
        self._message_bytes_max = message_bytes_max
        self._config = config = config or NodeConfig()
        self._connections_max = connections_max
        self.certificates = Certificates(config)
        self.trust = PeerTrust(self.certificates, required=config.peer_tls == "required")
        self._endpoints = Endpoints(self.certificates, tls_first=config.bind_protocol != GRPC)
        self._kafka_addresses: dict[str, str] = {}
        self._missed: tuple[int, float] | None = None
        """The port that another node could not reach, and when it said so, by the loop's clock."""

    @property
    def unreachable_port(self) -> int | None:
        """The port for nodes, while one of them says that it can not reach it."""
        if self._missed is None:
            return None
        port, reported_s = self._missed
        lately = asyncio.get_running_loop().time() - reported_s < MISSED_MS / 1_000
        return port if lately else None

    async def listen(
        self, address: str, services: Sequence[Service], name: str = CLIENTS
    ) -> GrpcListener | NodeAndClientListener | KafkaListener:
        """As the port says; an OSError about the port for nodes names it and its setting."""
        if name == CLIENTS:
            return await self._listen_to_all(address, services)
        for each in self._config.listeners:
            if each.name == name and each.is_kafka:
                tls = self.certificates.for_listeners
                kafka = KafkaListener(each, services, self._config, self._connections_max, tls)
                await kafka.listen(address)
                self._kafka_addresses[name] = each.advertised or kafka.address
                return kafka
        return await self._listen_to_clients(address, services, name)

    async def _listen_to_clients(
        self, address: str, services: Sequence[Service], name: str
    ) -> GrpcListener:
        config = self._config
        protocols = {each.name: each.protocol for each in config.client_listeners}
        return await grpc_server.listen(
            address,
            [service for service in services if not service.nodes_only],
            self._message_bytes_max,
            self._connections_max,
            name,
            protocol=protocols.get(name, config.bind_protocol),
            tls=self.certificates.for_listeners,
            handshake_timeout_ms=config.handshake_timeout_ms,
            connections_per_address=config.open_connections_per_address,
            kafka_addresses=self._kafka_addresses.values,
        )

    async def _listen_to_all(
        self, address: str, services: Sequence[Service]
    ) -> NodeAndClientListener:
        bound: asyncio.Future[pb.PeerEndpointResponse]
        bound = asyncio.get_running_loop().create_future()
        # That for clients first: what the system chooses for the other must not be its port.
        endpoint_service = Service(SERVICE, {ENDPOINT: partial(self._answer_endpoint, bound)}, {})
        public = await self._listen_to_clients(address, [*services, endpoint_service], CLIENTS)
        nodes = NodeListener(
            _streams(services),
            self._message_bytes_max + MESSAGE_SLACK_BYTES,
            self.trust,
            self._config.handshake_timeout_ms,
        )
        try:
            port = await nodes.acceptor.bind(split_address(address)[0], self._config.peer_port)
        except BaseException as error:
            bound.cancel()
            await asyncio.gather(nodes.close(0), public.close(0))
            if isinstance(error, OSError):
                reason = f"{error.strerror} ({PORT_SETTING})"
                raise OSError(error.errno, reason, error.filename) from error
            raise
        endpoint = pb.PeerEndpointResponse(
            port=port,
            version=VERSION,
            listener_id=nodes.listener_id,
            tls=self.trust.tls is not None,
            tls_required=self.trust.required,
        )
        bound.set_result(endpoint)
        return NodeAndClientListener(public, nodes, endpoint)

    def connect(self, address: str, node_id: int | None = None) -> PeerChannel:
        return PeerChannel(address, self._message_bytes_max, self._endpoints, self.trust, node_id)

    async def _answer_endpoint(
        self, bound: asyncio.Future[pb.PeerEndpointResponse], _: Call, request: bytes
    ) -> bytes:
        """Answer `PeerEndpoint`, once there is one."""
        try:
            asked = pb.PeerEndpointRequest.FromString(request)
        except DecodeError as error:
            raise CallFailed(StatusCode.INVALID_ARGUMENT, str(error)) from error
        await asyncio.wait((bound,))
        if bound.cancelled():
            raise CallFailed(StatusCode.UNAVAILABLE, "the node is stopping")
        endpoint = bound.result()
        # Anybody may say so, and it makes the node unready: only an open node believes it.
        is_unsecured = not endpoint.tls and self._config.authentication == "off"
        if is_unsecured and asked.unreachable_port == endpoint.port:
            self._missed = endpoint.port, asyncio.get_running_loop().time()
        return endpoint.SerializeToString()


class NodeAndClientListener:
    """`replication.ports.Listener`."""

    def __init__(
        self, public: GrpcListener, nodes: NodeListener, bound: pb.PeerEndpointResponse
    ) -> None:
        self._public, self._nodes = public, nodes
        self.bound = bound
        """Where other nodes are told to call."""

    @property
    def address(self) -> str:
        return self._public.address

    async def close(self, grace_ms: float) -> None:
        await asyncio.gather(self._nodes.close(grace_ms), self._public.close(grace_ms))


def _streams(services: Sequence[Service]) -> dict[str, StreamHandler]:
    """By "/package.Service/Method"; a unary call is a stream of one message each way."""
    found: dict[str, StreamHandler] = {}
    for service in services:
        for name, unary in service.unary.items():
            found[f"/{service.name}/{name}"] = partial(_answer, unary)
        for name, stream in service.streams.items():
            found[f"/{service.name}/{name}"] = stream
    return found


async def _answer(handler: UnaryHandler, stream: ServerStream) -> None:
    await stream.send(await grpc_server.answer_of(handler, stream))
