"""Turns the methods of a node's services into handlers that take and return bytes.

Every such handler parses its request, refuses calls while the node does not serve, and reports an
exception as a gRPC status with a stable reason.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from google.protobuf.message import Message

from replication.ports import IncomingCall, ServerStream, StreamHandler, UnaryHandler
from streamlog.cluster.calls import to_call_failed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.serving.error_mapping import parse, to_streamlog_error

RequestT = TypeVar("RequestT", bound=Message)


class HandlerFactory:
    """Wraps a node's service methods as gRPC handlers, and decides when they all accept calls.

    The listener is up before the node has joined its cluster, because nodes find each other through
    it. Until `start_accepting`, calls end with METADATA_UNAVAILABLE, which clients retry.
    """

    def __init__(self) -> None:
        self._is_open = False

    def start_accepting(self) -> None:
        """Accept calls from now on."""
        self._is_open = True

    def stop_accepting(self) -> None:
        """Refuse new calls. Streams that are open end with the listener."""
        self._is_open = False

    def unary(
        self, kind: type[RequestT], method: Callable[[RequestT], Awaitable[Message]]
    ) -> UnaryHandler:
        """Wrap a method whose answer does not depend on the caller."""
        return self.unary_with_call(kind, lambda _, request: method(request))

    def unary_with_call(
        self,
        kind: type[RequestT],
        method: Callable[[IncomingCall, RequestT], Awaitable[Message]],
        *,
        early: bool = False,
    ) -> UnaryHandler:
        """Wrap a method that also takes the call. With `early`, it is served before `start_accepting`, too."""

        async def handle(call: IncomingCall, data: bytes) -> bytes:
            return (await method(call, parse(kind, data))).SerializeToString()

        return self.unary_of_bytes(handle, early=early)

    def unary_of_bytes(self, method: UnaryHandler, *, early: bool = False) -> UnaryHandler:
        """Wrap a method that parses its request and serializes its answer itself."""

        async def handle(call: IncomingCall, data: bytes) -> bytes:
            try:
                if not early:
                    self._check_open()
                return await method(call, data)
            except Exception as error:
                raise to_call_failed(to_streamlog_error(error)) from error

        return handle

    def stream(self, method: StreamHandler) -> StreamHandler:
        """Wrap a method that serves a stream."""

        async def handle(stream: ServerStream) -> None:
            try:
                self._check_open()
                await method(stream)
            except StreamlogError as error:
                raise to_call_failed(error) from error

        return handle

    def _check_open(self) -> None:
        if not self._is_open:
            raise StreamlogError(
                Reason.METADATA_UNAVAILABLE,
                "the node has not joined its cluster yet, or is stopping",
                retry_after_ms=200,
            )
