"""The one place that every call passes on its way to a handler, whoever makes it. Only `PeerEndpoint`,
which tells a port, is answered by the network itself. Behind it stands `streamlog.access.control`.

Here calls are counted (how many, how many are open, how they fail), and what clients send at once is
bounded by `message.bytes`. The transport has a bound of its own, above this one: whatever a node stores
must pass between nodes and to readers, however low an operator sets the limit for clients.

A call costs two looks at the clock; a message on a stream its length. Methods are those of the
services, so their number is fixed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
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
from streamlog.cluster.calls import reason_of
from streamlog.model.errors import Reason, StreamlogError
from streamlog.node.request_fields import UNCOUNTED_BYTES_MAX, check_fields
from streamlog.serving.error_mapping import to_call_failed

MESSAGE_SLACK_BYTES: Final = 64 << 10
"""On top of the limit, so that a sender need not count the headers of a batch."""


@dataclass(slots=True)
class MethodCounters:
    """Of one method."""

    begun: int = 0
    open: int = 0
    """Calls, or streams, that have not ended."""
    ended: int = 0
    ended_ms: float = 0.0
    """Sum of the durations of calls that ended."""


class CallCounters:
    """Of one node, by method: "LogService/Produce"."""

    def __init__(self, refused: Callable[[str, str], None]) -> None:
        """`refused` hears the method and the reason of every call that failed."""
        self.unary: dict[str, MethodCounters] = {}
        self.streams: dict[str, MethodCounters] = {}
        self.refused = refused


class CallGate:
    """Of one node."""

    def __init__(self, clock: Clock, counters: CallCounters, message_bytes_max: int) -> None:
        """`message_bytes_max`: largest message of a client."""
        self._clock, self._counters = clock, counters
        self._message_bytes_max = message_bytes_max

    def guarded(self, service: Service) -> Service:
        """The same service behind the gate."""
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

    @contextmanager
    def counting(self, name: str, *, stream: bool = False) -> Iterator[None]:
        """Count a call of Kafka's protocol, whose connection bounds it and finds its handler."""
        methods = self._counters.streams if stream else self._counters.unary
        counters = methods.get(name) or methods.setdefault(name, MethodCounters())
        began_ms = self._begin(counters)
        try:
            yield
        except StreamlogError as error:
            self._counters.refused(name, error.reason.name)
            raise
        finally:
            self._end(counters, began_ms)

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
        began_ms = self._begin(counted[1])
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
            self._end(counted[1], began_ms)

    async def _serve(
        self,
        handler: StreamHandler,
        counted: tuple[str, MethodCounters],
        limit: int | None,
        stream: ServerStream,
    ) -> None:
        began_ms = self._begin(counted[1])
        try:
            await handler(stream if limit is None else _LimitedStream(stream, limit))
        except Exception as error:
            self._counters.refused(counted[0], reason_of(error))
            raise
        finally:
            self._end(counted[1], began_ms)

    def _begin(self, counters: MethodCounters) -> float:
        counters.begun += 1
        counters.open += 1
        return self._clock.monotonic_ms()

    def _end(self, counters: MethodCounters, began_ms: float) -> None:
        counters.open -= 1
        counters.ended += 1
        counters.ended_ms += self._clock.monotonic_ms() - began_ms


class _LimitedStream:
    """`replication.ports.ServerStream`."""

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
