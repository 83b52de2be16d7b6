"""A client's gRPC channel in the shape of a node's, so that one test asks both ports."""

from __future__ import annotations

from replication.ports import CallFailed, StatusCode
from streamlog.client.connections.grpc_transport import GrpcConnector
from streamlog.client.transport import TransportError, TransportStream


def _failure(error: TransportError) -> CallFailed:
    return CallFailed(StatusCode(error.code), error.message, error.details)


class GrpcChannel:
    """`replication.ports.NetworkChannel`."""

    def __init__(self, address: str) -> None:
        self._channel = GrpcConnector("orders, Öl").connect(address)

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        try:
            return await self._channel.unary(method, request, timeout_ms)
        except TransportError as error:
            raise _failure(error) from None

    def stream(self, method: str) -> GrpcStream:
        try:
            return GrpcStream(self._channel.stream(method))
        except TransportError as error:
            raise _failure(error) from None

    async def close(self) -> None:
        await self._channel.close()


class GrpcStream:
    """`replication.ports.ClientStream`."""

    def __init__(self, stream: TransportStream) -> None:
        self._stream = stream

    async def send(self, message: bytes) -> None:
        try:
            await self._stream.send(message)
        except TransportError as error:
            raise _failure(error) from None

    async def receive(self) -> bytes | None:
        try:
            return await self._stream.receive()
        except TransportError as error:
            raise _failure(error) from None

    async def done_sending(self) -> None:
        try:
            await self._stream.done_sending()
        except TransportError as error:
            raise _failure(error) from None

    def cancel(self) -> None:
        self._stream.cancel()
