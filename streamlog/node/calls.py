"""Counts every call and limits its size, before `streamlog.access.control` checks it.

Only `PeerEndpoint`, which reports a port number, bypasses this, because the network adapter answers
it.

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
    Call,
    Clock,
    ServerStream,
    Service,
    StreamHandler,
    UnaryHandler,
)
from streamlog.cluster.calls import reason_of, to_call_failed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.node.request_fields import UNCOUNTED_BYTES_MAX, check_fields
from streamlog.serving.call_counters import CountedCall, MethodCounters

MESSAGE_SLACK_BYTES: Final = 64 << 10
"""How far a message may exceed `message.bytes`, so that a sender need not count batch headers."""


class CallCounters:
    """The counters of a node's methods, keyed by names such as "LogService/Produce"."""

    def __init__(self, refused: Callable[[str, str], None]) -> None:
        """Create empty counters. `refused` gets the method and the error reason of every failed call."""
        self.unary: dict[str, MethodCounters] = {}
        self.streams: dict[str, MethodCounters] = {}
        self.refused = refused


class CallGate:
    """Wraps a node's services to count their calls and to refuse oversized messages."""

    def __init__(self, clock: Clock, counters: CallCounters, message_bytes_max: int) -> None:
        """`message_bytes_max` is the size limit for a client's message."""
        self._clock, self._counters = clock, counters
        self._message_bytes_max = message_bytes_max

    def guarded(self, service: Service) -> Service:
        """Return the service with counting and size limits applied."""
        limit = None if service.nodes_only else self._message_bytes_max
        unary, streams = self._counters.unary, self._counters.streams
        return replace(
            service,
            unary={
                name: partial(self._call, handler, self._counted(unary, service, name), limit)
                for name, handler in service.unary.items()
            },
            streams={
                name: partial(self._serve, handler, self._counted(streams, service, name), limit)
                for name, handler in service.streams.items()
            },
            admit=None if service.admit is None else partial(self._admit, service.admit),
        )

    def counting(self, name: str, *, stream: bool = False) -> CountedCall:
        """Start counting a Kafka request. Its connection applies the limits and dispatches it."""
        methods = self._counters.streams if stream else self._counters.unary
        counters = methods.get(name) or methods.setdefault(name, MethodCounters())
        return CountedCall(name, counters, self._clock, self._counters.refused)

    async def _admit(self, admit: Callable[[Call], Awaitable[str]], call: Call) -> str:
        try:
            return await admit(call)
        except Exception as error:
            self._counters.refused(call.method.rpartition(".")[2], reason_of(error))
            raise

    def _counted(
        self, methods: dict[str, MethodCounters], service: Service, method: str
    ) -> tuple[str, MethodCounters]:
        name = f"{service.name.rpartition('.')[2]}/{method}"
        return name, methods.setdefault(name, MethodCounters())

    async def _call(
        self,
        handler: UnaryHandler,
        counted: tuple[str, MethodCounters],
        limit: int | None,
        call: Call,
        request: bytes,
    ) -> bytes:
        counting = CountedCall(*counted, self._clock, self._counters.refused)
        try:
            if limit is not None:
                _check(request, limit)
                if len(request) > UNCOUNTED_BYTES_MAX:
                    await check_fields(call, request)
            return await handler(call, request)
        except Exception as error:
            self._counters.refused(counted[0], reason_of(error))
            raise
        finally:
            counting.end()

    async def _serve(
        self,
        handler: StreamHandler,
        counted: tuple[str, MethodCounters],
        limit: int | None,
        stream: ServerStream,
    ) -> None:
        counting = CountedCall(*counted, self._clock, self._counters.refused)
        try:
            await handler(stream if limit is None else _LimitedStream(stream, limit))
        except Exception as error:
            self._counters.refused(counted[0], reason_of(error))
            raise
        finally:
            counting.end()


class _LimitedStream:
    """A `ServerStream` that refuses messages that are too large or have too many fields."""

    def __init__(self, stream: ServerStream, message_bytes_max: int) -> None:
        self._stream, self._message_bytes_max = stream, message_bytes_max
        self.call, self.send = stream.call, stream.send

    async def receive(self) -> bytes | None:
        message = await self._stream.receive()
        if message is not None:
            _check(message, self._message_bytes_max)
            if len(message) > UNCOUNTED_BYTES_MAX:
                await check_fields(self.call, message)
        return message


def _check(message: bytes, message_bytes_max: int) -> None:
    if len(message) > message_bytes_max + MESSAGE_SLACK_BYTES:
        raise to_call_failed(
            StreamlogError(
                Reason.MESSAGE_TOO_LARGE,
                f"a message of {len(message)} bytes; the node takes at most {message_bytes_max}"
                " (message.bytes)",
                {"message_bytes": str(len(message)), "max_message_bytes": str(message_bytes_max)},
            )
        )
