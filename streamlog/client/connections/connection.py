"""The connections to nodes. There is one per address, and each begins with a handshake.

The handshake agrees on a protocol version and returns the node's limits. No other call is sent
until it succeeds. It is repeated after a lost connection, because another version of the node, or
another cluster, may have come back at that address.

Invariant: all connections of a client lead to the cluster whose id the first handshake returned.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

from google.protobuf.message import DecodeError, Message

from streamlog.client.arguments import check_text
from streamlog.client.connections.node_watch import FrozenNodeDetector
from streamlog.client.errors import (
    ClientError,
    ConnectionLost,
    DataCorrupt,
    error_from_transport,
    local_error,
)
from streamlog.client.transport import (
    Environment,
    TransportChannel,
    TransportError,
    TransportStream,
)
from streamlog.model.errors import DEADLINE_EXCEEDED, UNAVAILABLE, Reason
from streamlog.model.version import VERSION
from streamlog.v1.log_service_pb2 import HandshakeRequest, HandshakeResponse

PROTOCOL_VERSION_MIN: Final = 1
PROTOCOL_VERSION_MAX: Final = 1
CLIENT_SOFTWARE: Final = f"streamlog-python/{VERSION}"
LOG_SERVICE: Final = "/streamlog.v1.LogService/"
HANDSHAKE_TIMEOUT_MS: Final = 5_000
PING_TIMEOUT_MS: Final = 500
BATCH_BYTES_MAX_DEFAULT: Final = 1024 * 1024
MESSAGE_BYTES_MAX_DEFAULT: Final = 4 * 1024 * 1024

ResponseT = TypeVar("ResponseT", bound=Message)


@dataclass(frozen=True, slots=True)
class NodeHandshake:
    """The identity and the size limits that a node reported in its handshake."""

    node_id: int
    cluster_id: str
    batch_bytes_max: int
    message_bytes_max: int
    produce_inflight_bytes_max: int


class NodeConnection:
    """A client's connection to one node: the channel, and the result of the protocol handshake."""

    def __init__(self, address: str, channel: TransportChannel, pool: NodeConnectionPool) -> None:
        self.address = address
        self._channel = channel
        self._pool = pool
        self._handshake_result: NodeHandshake | None = None
        self._handshake_lock = asyncio.Lock()
        self.node_id = 0
        """The id that the node gave in its last handshake, or 0 before the first."""
        self.watch = FrozenNodeDetector(
            address, self._answers_ping, partial(pool.is_reported_down, self)
        )

    async def ready(self) -> NodeHandshake:
        """Return the node's handshake, and perform the handshake first if necessary.

        Raises ClientError with `indefinite` False, because the caller's own request has not been sent.
        """
        if self._handshake_result is None:
            async with self._handshake_lock:
                if self._handshake_result is None:
                    self._handshake_result = await self._perform_handshake()
        return self._handshake_result

    def forget_handshake(self) -> None:
        """Discard the cached handshake after the connection broke, so that the next call repeats it."""
        self._handshake_result = None

    async def unary(
        self,
        request: Message,
        response: type[ResponseT],
        timeout_ms: float,
        *,
        handshake: bool = True,
    ) -> ResponseT:
        """Send a unary request to the node, and return its response. Raises ClientError.

        The request's type selects the gRPC method. The timeout also applies to the handshake. Pass
        `handshake=False` for a node that has not joined its cluster, because it answers no handshake.
        """
        if self._handshake_result is None and handshake:
            try:
                async with asyncio.timeout(timeout_ms / 1000):
                    await self.ready()
            except TimeoutError:
                message = f"{self.address} did not answer within {timeout_ms:.0f} ms"
                raise ConnectionLost(message, code=DEADLINE_EXCEEDED, retriable=True) from None
        return await self._call(request, response, timeout_ms)

    async def stream(self, method: str) -> TransportStream:
        """Open a stream after the handshake. Raises ClientError."""
        await self.ready()
        return self._channel.stream(method)

    async def close(self) -> None:
        """Close the channel to the node, which ends all calls in progress."""
        await self.watch.close()
        await self._channel.close()

    async def _call(
        self, request: Message, response_class: type[ResponseT], timeout_ms: float
    ) -> ResponseT:
        method = grpc_method_path(request)
        request_bytes = request.SerializeToString(deterministic=True)
        try:
            response_bytes = await self._channel.unary(method, request_bytes, timeout_ms)
        except TransportError as failure:
            error = error_from_transport(failure, self.address)
            if isinstance(error, ConnectionLost):
                self.forget_handshake()
            raise error from None
        self.watch.has_responded = True
        try:
            return response_class.FromString(response_bytes)
        except DecodeError:
            message = f"{self.address} answered {method} with an invalid {response_class.__name__}"
            raise DataCorrupt(message, reason=Reason.MALFORMED_MESSAGE.name) from None

    def _handshake_request(self) -> HandshakeRequest:
        return HandshakeRequest(
            min_protocol_version=PROTOCOL_VERSION_MIN,
            max_protocol_version=PROTOCOL_VERSION_MAX,
            client_software=CLIENT_SOFTWARE,
            client_id=self._pool.client_id,
        )

    async def _answers_ping(self) -> bool:
        """Ping the node, and return whether it sent any response, even an error.

        The ping is a handshake request, because quotas never delay those.
        """
        try:
            await self._call(self._handshake_request(), HandshakeResponse, PING_TIMEOUT_MS)
        except ClientError as error:
            return not isinstance(error, ConnectionLost)
        return True

    async def _perform_handshake(self) -> NodeHandshake:
        try:
            response = await self.watch.wait(
                self._call(self._handshake_request(), HandshakeResponse, HANDSHAKE_TIMEOUT_MS)
            )
        except ClientError as error:
            error.indefinite = False  # The real request has not been sent yet.
            raise
        self._pool.check_same_cluster(response.cluster_id, self.address)
        self.node_id = response.node_id
        return NodeHandshake(
            node_id=response.node_id,
            cluster_id=response.cluster_id,
            batch_bytes_max=response.max_batch_bytes or BATCH_BYTES_MAX_DEFAULT,
            message_bytes_max=response.max_message_bytes or MESSAGE_BYTES_MAX_DEFAULT,
            produce_inflight_bytes_max=response.max_produce_inflight_bytes
            or MESSAGE_BYTES_MAX_DEFAULT,
        )


async def _never_reported_down(_: NodeConnection) -> bool:
    return False


class NodeConnectionPool:
    """A client's connections by address. Each is created on first use.

    `is_reported_down` returns whether another node has lost contact with a connection's node.
    """

    def __init__(
        self,
        environment: Environment,
        client_id: str = "",
        is_reported_down: Callable[[NodeConnection], Awaitable[bool]] = _never_reported_down,
    ) -> None:
        check_text(client_id=client_id)
        self.client_id = client_id
        self.is_reported_down = is_reported_down
        self._environment = environment
        self._by_address: dict[str, NodeConnection] = {}
        self.cluster_id = ""
        """The id of the cluster, or "" until a node has answered."""

    def to(self, address: str) -> NodeConnection:
        """Return the connection to "host:port"."""
        connection = self._by_address.get(address)
        if connection is None:
            channel = self._environment.connector.connect(address)
            connection = self._by_address[address] = NodeConnection(address, channel, self)
        return connection

    def check_same_cluster(self, cluster_id: str, address: str) -> None:
        """Refuse a node that belongs to a different cluster than the first one that answered."""
        if not self.cluster_id:
            self.cluster_id = cluster_id
        elif cluster_id != self.cluster_id:
            message = (
                f"{address} belongs to cluster {cluster_id}, "
                f"the other nodes to cluster {self.cluster_id}"
            )
            raise local_error(Reason.CLUSTER_MISMATCH, message)

    async def close(self) -> None:
        """Close every connection."""
        for connection in list(self._by_address.values()):
            await connection.watch.close()  # A check may open further connections.
        connections = list(self._by_address.values())
        self._by_address = {}
        for connection in connections:
            await connection.close()


def grpc_method_path(request: Message) -> str:
    """Return the path of the unary method that takes this request.

    Each proto file has one service, and the request of its method `X` is named `XRequest`.
    """
    (service,) = request.DESCRIPTOR.file.services_by_name.values()
    return f"/{service.full_name}/{request.DESCRIPTOR.name.removesuffix('Request')}"


async def fetch_all_pages(
    request: Any, call: Callable[[], Awaitable[ResponseT]]
) -> list[ResponseT]:
    """Fetch every page of a paginated listing, and return the responses.

    `call` must send `request`. This function sets the request's `page_token` between the calls.
    """
    pages: list[Any] = [await call()]
    while next_page_token := pages[-1].next_page_token:
        request.page_token = next_page_token
        pages.append(await call())
    return pages


async def receive_until_closed(
    stream: TransportStream,
    connection: NodeConnection,
    response: type[ResponseT],
    on_message: Callable[[ResponseT, int], None],
    is_waiting: Callable[[], bool] = lambda: True,
) -> ClientError:
    """Pass each message of a stream and its size in bytes to `on_message`, until the stream ends.

    Return the error that says why it ended. The stream also ends if its node is down. `is_waiting`
    says whether a message is expected, because only then does silence trigger a check of the node.
    """
    address = connection.address
    frozen_node_detector = connection.watch

    async def read() -> None:
        while (message_bytes := await stream.receive()) is not None:
            frozen_node_detector.has_responded = True
            on_message(response.FromString(message_bytes), len(message_bytes))

    try:
        await frozen_node_detector.wait(read(), is_waiting)
        end_reason = "ended the stream"
    except ConnectionLost as error:
        stream.cancel()
        return error
    except TransportError as failure:
        return error_from_transport(failure, address)
    except DecodeError:
        stream.cancel()
        end_reason = f"sent an invalid {response.__name__}"
    return ConnectionLost(f"{address} {end_reason}", code=UNAVAILABLE, retriable=True)
