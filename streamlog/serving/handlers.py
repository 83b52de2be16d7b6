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
    """Wraps service methods as gRPC handlers that reject calls until the node is ready.

    A node listens before it has joined its cluster, because nodes find each other through the same
    listener. Until `start_accepting`, calls fail with METADATA_UNAVAILABLE, which clients retry.
    """

    def __init__(self) -> None:
        self._is_accepting_calls = False

    def start_accepting(self) -> None:
        """Let all handlers from this factory accept calls, because the node is ready."""
        self._is_accepting_calls = True

    def stop_accepting(self) -> None:
        """Make all handlers reject new calls. Open streams continue until the listener closes."""
        self._is_accepting_calls = False

    def unary(
        self, kind: type[RequestT], method: Callable[[RequestT], Awaitable[Message]]
    ) -> UnaryHandler:
        """Wrap a method that takes only a request of the protobuf class `kind` as a gRPC handler."""
        return self.unary_with_call(kind, lambda _, request: method(request))

    def unary_with_call(
        self,
        request_class: type[RequestT],
        method: Callable[[IncomingCall, RequestT], Awaitable[Message]],
        *,
        early: bool = False,
    ) -> UnaryHandler:
        """Wrap a method that takes the `IncomingCall` and a request of class `request_class` as a gRPC handler.

        With `early`, the handler accepts calls even before `start_accepting`.
        """

        async def handle(call: IncomingCall, data: bytes) -> bytes:
            return (await method(call, parse(request_class, data))).SerializeToString()

        return self.unary_of_bytes(handle, early=early)

    def unary_of_bytes(self, method: UnaryHandler, *, early: bool = False) -> UnaryHandler:
        """Wrap a method that takes and returns raw bytes, adding a readiness check and error mapping."""

        async def handle(call: IncomingCall, data: bytes) -> bytes:
            try:
                if not early:
                    self._check_accepting_calls()
                return await method(call, data)
            except Exception as error:
                raise to_call_failed(to_streamlog_error(error)) from error

        return handle

    def stream(self, method: StreamHandler) -> StreamHandler:
        """Wrap a streaming method as a gRPC handler, adding the readiness check and error mapping."""

        async def handle(stream: ServerStream) -> None:
            try:
                self._check_accepting_calls()
                await method(stream)
            except StreamlogError as error:
                raise to_call_failed(error) from error

        return handle

    def _check_accepting_calls(self) -> None:
        if not self._is_accepting_calls:
            raise StreamlogError(
                Reason.METADATA_UNAVAILABLE,
                "the node has not joined its cluster yet, or is stopping",
                retry_after_ms=200,
            )
