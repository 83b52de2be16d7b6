"""Connects the node's internal client to other nodes by network, and to its own node in process.

The client library raises `TransportError` where the node's network raises `CallFailed`, so this
module translates between them. A local stream consists of two bounded queues and the handler's
task. As on a real connection, `send` waits for room.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, TypeVar

from replication import ports
from replication.ports import (
    CallFailed,
    IncomingCall,
    Network,
    Principal,
    PrincipalKind,
    Service,
    StatusCode,
)
from streamlog.client.transport import TransportChannel, TransportError, TransportStream

QUEUED_MESSAGES_MAX: Final = 4
"""The most messages that an in-process gRPC stream buffers in each direction."""

AnswerT = TypeVar("AnswerT")


class NodeConnector:
    """Opens connections for the client library that a node runs internally for Publish and Subscribe.

    It implements `streamlog.client.transport.Connector`. Calls to this node stay in the process.
    """

    def __init__(
        self,
        network: Network,
        services: Sequence[Service],
        is_local: Callable[[str], bool],
    ) -> None:
        """Create the connector. `is_local` returns whether an address belongs to this node."""
        self._network = network
        self._is_own_address = is_local
        self._local_handlers = _LocalHandlers(services)

    def connect(self, address: str) -> TransportChannel:
        """Return a channel to the address `host:port`. Nothing is sent until the first call."""
        if self._is_own_address(address):
            return _LocalChannel(self._local_handlers)
        return RemoteChannel(self._network.connect(address))


def _transport_error(failure: CallFailed) -> TransportError:
    return TransportError(int(failure.code), failure.message, failure.details)


async def _await_translating_errors(awaitable: Awaitable[AnswerT]) -> AnswerT:
    try:
        return await awaitable
    except CallFailed as failure:
        raise _transport_error(failure) from None


class _RemoteStream:
    def __init__(self, stream: ports.ClientStream) -> None:
        self._stream = stream

    async def send(self, message: bytes) -> None:
        await _await_translating_errors(self._stream.send(message))

    async def receive(self) -> bytes | None:
        return await _await_translating_errors(self._stream.receive())

    async def done_sending(self) -> None:
        await _await_translating_errors(self._stream.done_sending())

    def cancel(self) -> None:
        self._stream.cancel()


class RemoteChannel:
    """A channel from the node's internal client to another node.

    It wraps a `NetworkChannel` as the client library's `TransportChannel`, and translates its errors.
    """

    def __init__(self, channel: ports.NetworkChannel) -> None:
        self._channel = channel

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        return await _await_translating_errors(self._channel.unary(method, request, timeout_ms))

    def stream(self, method: str) -> TransportStream:
        try:
            return _RemoteStream(self._channel.stream(method))
        except CallFailed as failure:
            raise _transport_error(failure) from None

    async def close(self) -> None:
        await self._channel.close()


class _LocalHandlers:
    """This node's gRPC handlers by method path ("/package.Service/Method"), for in-process calls."""

    def __init__(self, services: Sequence[Service]) -> None:
        self.unary: Mapping[str, ports.UnaryHandler] = {
            f"/{service.name}/{name}": handler
            for service in services
            for name, handler in service.unary.items()
        }
        self.streams: Mapping[str, ports.StreamHandler] = {
            f"/{service.name}/{name}": handler
            for service in services
            for name, handler in service.streams.items()
        }


def _local_call(method: str) -> IncomingCall:
    """Return the `IncomingCall` for an in-process call. It has the node's own identity."""
    return IncomingCall(method, Principal(PrincipalKind.NODE), "local", "this node")


class _LocalChannel:
    def __init__(self, methods: _LocalHandlers) -> None:
        self._local_handlers = methods
        self._streams: dict[_LocalStream, None] = {}

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                return await _await_translating_errors(
                    self._local_handlers.unary[method](_local_call(method), request)
                )
        except TimeoutError:
            raise TransportError(StatusCode.DEADLINE_EXCEEDED, f"{method} took too long") from None

    def stream(self, method: str) -> TransportStream:
        stream = _LocalStream(self._local_handlers.streams[method], _local_call(method))
        self._streams[stream] = None
        stream.task.add_done_callback(lambda _: self._streams.pop(stream, None))
        return stream

    async def close(self) -> None:
        streams = list(self._streams)
        for stream in streams:
            stream.cancel()
        await asyncio.gather(*(stream.task for stream in streams), return_exceptions=True)


class _LocalStream:
    """The client's end of an in-process stream. `_LocalServerStream` is the handler's end.

    Invariant: after the handler has ended, `send` raises the reason, and `receive` first returns
    the messages that were already sent.
    """

    def __init__(self, handler: ports.StreamHandler, call: IncomingCall) -> None:
        self._requests: asyncio.Queue[bytes | None] = asyncio.Queue(QUEUED_MESSAGES_MAX)
        self._responses: asyncio.Queue[bytes | None] = asyncio.Queue(QUEUED_MESSAGES_MAX)
        self._handler_error: TransportError | None = None
        self._has_ended = False
        self.task = asyncio.get_running_loop().create_task(
            self._run_handler(handler, _LocalServerStream(call, self._requests, self._responses))
        )

    async def _run_handler(
        self, handler: ports.StreamHandler, server_stream: _LocalServerStream
    ) -> None:
        try:
            await handler(server_stream)
        except CallFailed as failure:
            self._handler_error = _transport_error(failure)
        except asyncio.CancelledError:
            self._handler_error = TransportError(StatusCode.CANCELLED, "the call was given up here")
        except Exception as error:
            self._handler_error = TransportError(
                StatusCode.INTERNAL, f"{type(error).__name__}: {error}"
            )
            raise
        finally:
            self._has_ended = True
            while not self._requests.empty():  # Wake blocked senders, which then raise.
                self._requests.get_nowait()
            if not self._responses.full():
                self._responses.put_nowait(None)

    async def send(self, message: bytes) -> None:
        if not self._has_ended:
            await self._requests.put(message)
        if self._has_ended:
            raise self._handler_error or TransportError(
                StatusCode.UNAVAILABLE, "the call has ended"
            )

    async def receive(self) -> bytes | None:
        if self._has_ended and self._responses.empty():
            message = None
        else:
            message = await self._responses.get()
        if message is None and self._handler_error is not None:
            raise self._handler_error
        return message

    async def done_sending(self) -> None:
        await self._requests.put(None)

    def cancel(self) -> None:
        self.task.cancel()


class _LocalServerStream:
    """Implements `replication.ports.ServerStream` for the handler of an in-process stream."""

    def __init__(
        self,
        call: IncomingCall,
        requests: asyncio.Queue[bytes | None],
        responses: asyncio.Queue[bytes | None],
    ) -> None:
        self.call = call
        self._requests = requests
        self._responses = responses

    async def receive(self) -> bytes | None:
        return await self._requests.get()

    async def send(self, message: bytes) -> None:
        await self._responses.put(message)
