"""Counts every call to a node and limits its size, before `streamlog.access.control` checks the call.

Only `PeerEndpoint`, which reports a port number, bypasses this, because the network adapter answers
that call itself.

`message.bytes` limits the messages of clients. The transport has a separate, higher limit, because
stored data must still reach other nodes and consumers if an operator lowers that setting.

The overhead is two clock reads per call and a length check per message. The set of methods is
fixed, so the number of counters is bounded.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

from replication.ports import (
    Clock,
    IncomingCall,
    ServerStream,
    Service,
    StreamHandler,
    UnaryHandler,
)
from streamlog.cluster.calls import failure_reason_of, to_call_failed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.node.request_fields import UNCOUNTED_BYTES_MAX, check_field_count
from streamlog.serving.call_counters import CountedCall, MethodCounters

MESSAGE_SLACK_BYTES: Final = 64 << 10
"""How far a message may exceed `message.bytes`, so that a sender need not count batch headers."""


class CallCounters:
    """A node's request metrics for each RPC method, keyed by names such as "LogService/Produce"."""

    def __init__(self, refused: Callable[[str, str], None]) -> None:
        """Create empty counters. `refused` gets the method and the error reason of every failed call."""
        self.unary: dict[str, MethodCounters] = {}
        self.streams: dict[str, MethodCounters] = {}
        self.count_error = refused


class CallMeterAndLimiter:
    """Wraps a node's services to count their calls and to refuse oversized messages."""

    def __init__(self, clock: Clock, counters: CallCounters, message_bytes_max: int) -> None:
        """Create the wrapper. `message_bytes_max` is the size limit for a client's message."""
        self._clock = clock
        self._counters = counters
        self._message_bytes_max = message_bytes_max

    def wrap_service(self, service: Service) -> Service:
        """Return a copy of the service whose handlers count their calls and refuse oversized messages."""
        message_bytes_max = None if service.nodes_only else self._message_bytes_max
        unary_counters = self._counters.unary
        stream_counters = self._counters.streams
        return replace(
            service,
            unary={
                name: partial(
                    self._handle_unary_call,
                    handler,
                    self._register_method_counters(unary_counters, service, name),
                    message_bytes_max,
                )
                for name, handler in service.unary.items()
            },
            streams={
                name: partial(
                    self._handle_stream,
                    handler,
                    self._register_method_counters(stream_counters, service, name),
                    message_bytes_max,
                )
                for name, handler in service.streams.items()
            },
            admit=None
            if service.admit is None
            else partial(self._authenticate_and_count_errors, service.admit),
        )

    def begin_counted_call(self, name: str, *, stream: bool = False) -> CountedCall:
        """Start measuring a request of Kafka's or a messaging protocol, for the request metrics.

        No size limit is applied here, because that protocol's connection applies its own.
        """
        counters_by_method = self._counters.streams if stream else self._counters.unary
        counters = counters_by_method.get(name) or counters_by_method.setdefault(
            name, MethodCounters()
        )
        return CountedCall(name, counters, self._clock, self._counters.count_error)

    async def _authenticate_and_count_errors(
        self, admit: Callable[[IncomingCall], Awaitable[str]], call: IncomingCall
    ) -> str:
        try:
            return await admit(call)
        except Exception as error:
            self._counters.count_error(call.method.rpartition(".")[2], failure_reason_of(error))
            raise

    def _register_method_counters(
        self, counters_by_method: dict[str, MethodCounters], service: Service, method: str
    ) -> tuple[str, MethodCounters]:
        name = f"{service.name.rpartition('.')[2]}/{method}"
        return name, counters_by_method.setdefault(name, MethodCounters())

    async def _handle_unary_call(
        self,
        handler: UnaryHandler,
        method_and_counters: tuple[str, MethodCounters],
        message_bytes_max: int | None,
        call: IncomingCall,
        request: bytes,
    ) -> bytes:
        counted_call = CountedCall(*method_and_counters, self._clock, self._counters.count_error)
        try:
            if message_bytes_max is not None:
                _check_message_size(request, message_bytes_max)
                if len(request) > UNCOUNTED_BYTES_MAX:
                    await check_field_count(call, request)
            return await handler(call, request)
        except Exception as error:
            self._counters.count_error(method_and_counters[0], failure_reason_of(error))
            raise
        finally:
            counted_call.end()

    async def _handle_stream(
        self,
        handler: StreamHandler,
        method_and_counters: tuple[str, MethodCounters],
        message_bytes_max: int | None,
        stream: ServerStream,
    ) -> None:
        counted_call = CountedCall(*method_and_counters, self._clock, self._counters.count_error)
        try:
            await handler(
                stream if message_bytes_max is None else _LimitedStream(stream, message_bytes_max)
            )
        except Exception as error:
            self._counters.count_error(method_and_counters[0], failure_reason_of(error))
            raise
        finally:
            counted_call.end()


class _LimitedStream:
    """A `ServerStream` that refuses messages that are too large or have too many fields."""

    def __init__(self, stream: ServerStream, message_bytes_max: int) -> None:
        self._stream = stream
        self._message_bytes_max = message_bytes_max
        self.call = stream.call
        self.send = stream.send

    async def receive(self) -> bytes | None:
        message = await self._stream.receive()
        if message is not None:
            _check_message_size(message, self._message_bytes_max)
            if len(message) > UNCOUNTED_BYTES_MAX:
                await check_field_count(self.call, message)
        return message


def _check_message_size(message: bytes, message_bytes_max: int) -> None:
    if len(message) > message_bytes_max + MESSAGE_SLACK_BYTES:
        raise to_call_failed(
            StreamlogError(
                Reason.MESSAGE_TOO_LARGE,
                f"a message of {len(message)} bytes; the node takes at most {message_bytes_max}"
                " (message.bytes)",
                {"message_bytes": str(len(message)), "max_message_bytes": str(message_bytes_max)},
            )
        )
