"""The Produce stream to one leader, which sends batches and receives their results.

One task sends and another receives. A message carries the next batches of every ready partition, so
a busy producer needs few messages, and a quiet one sends at once.

Invariant: a request that was given to the transport ends exactly once, with its result or with the
loss of its stream. After a loss, it is unknown whether the leader stored it.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import Sequence
from functools import partial
from typing import Final, Protocol

from streamlog.client.connections.connection import LOG_SERVICE, Connection, NodeLimits, received
from streamlog.client.errors import ClientError, ConnectionLost, from_transport
from streamlog.client.produce.batch_builder import entry_parts
from streamlog.client.produce.partition_queue import Batch, PartitionQueue
from streamlog.client.tasks import Tasks
from streamlog.client.transport import ClientStream, Clock, TransportError
from streamlog.v1.log_service_pb2 import ProduceRequest, ProduceResponse, ProduceResult

UNANSWERED_BATCHES_MAX: Final = 64
"""The most batches in flight per leader.

More would only queue at the leader, while in the producer they can keep filling.
"""
MESSAGE_BYTES_WANTED: Final = 1024 * 1024
"""The target size of a message. It keeps the first batches from waiting for many later ones."""


class StreamOwner(Protocol):
    """The interface through which a `LeaderStream` gets batches and reports their outcomes."""

    def next_batch(
        self, queue: PartitionQueue, stream: LeaderStream, limits: NodeLimits
    ) -> Batch | None:
        """Put the partition's next batch in flight and return it, or None if it has none now."""
        ...

    def on_result(self, batch: Batch, result: ProduceResult) -> None:
        """Handle the result of a batch."""
        ...

    def on_throttled(self, address: str, throttled_ms: int) -> None:
        """Note that the leader at this address has delayed the producer because of a quota."""
        ...

    def on_lost(self, batches: Sequence[Batch], error: ClientError) -> None:
        """Handle batches whose stream ended before their results arrived."""
        ...

    def on_unreachable(self, queues: Sequence[PartitionQueue], error: ClientError) -> None:
        """Handle partitions for which no stream could be opened. Nothing was sent."""
        ...

    def on_defect(self, error: BaseException) -> None:
        """Handle an unexpected exception in a task of the stream."""
        ...


class _OpenStream:
    """One Produce call, with its unanswered requests."""

    def __init__(self, call: ClientStream, limits: NodeLimits) -> None:
        self.call = call
        self.limits = limits
        self.unanswered: dict[int, Batch] = {}
        self.unanswered_bytes = 0
        self.advanced_ms = -math.inf
        """When the oldest request was last answered, or the leader last reported throttling."""
        self.lost = False

    @property
    def has_room(self) -> bool:
        """Whether another batch may be sent."""
        return (
            len(self.unanswered) < UNANSWERED_BATCHES_MAX
            and self.unanswered_bytes < self.limits.produce_inflight_bytes_max
        )


class LeaderStream:
    """Sends batches to one leader, and opens a call whenever one is needed."""

    def __init__(
        self, connection: Connection, owner: StreamOwner, clock: Clock, transactional_id: str = ""
    ) -> None:
        self.address = connection.address
        self._connection = connection
        self._owner, self._clock = owner, clock
        self._ready: OrderedDict[PartitionQueue, None] = OrderedDict()
        self._wake = asyncio.Event()
        self._open: _OpenStream | None = None
        self._next_request_id = 1
        self._tail = ProduceRequest(
            report_throttling=True, transactional_id=transactional_id
        ).SerializeToString()
        """The fields of a request that follow its entries."""
        self._tasks = Tasks(owner.on_defect)
        self._tasks.start(self._send_loop())

    def submit(self, queue: PartitionQueue) -> None:
        """Note that a partition has batches for this leader."""
        self._ready[queue] = None
        self._wake.set()

    @property
    def has_backlog(self) -> bool:
        """Whether another batch would have to wait for earlier results."""
        unanswered = 0 if self._open is None else len(self._open.unanswered)
        return unanswered + len(self._ready) >= UNANSWERED_BATCHES_MAX

    def take_unsent(self) -> list[PartitionQueue]:
        """Remove and return the waiting partitions, unless the stream is open."""
        if self._open is not None:
            return []
        queues, self._ready = list(self._ready), OrderedDict()
        return queues

    def stalled_since_ms(self) -> float | None:
        """Return the time since which the oldest unanswered request has been first in line, or None.

        Time spent behind other requests does not count, because a quota can make it long.
        """
        if self._open is None or not self._open.unanswered:
            return None
        return max(self._open.advanced_ms, next(iter(self._open.unanswered.values())).sent_ms)

    def break_off(self, error: ClientError) -> None:
        """Cancel the open call, because the leader does not answer."""
        if self._open is not None:
            stream = self._open
            stream.call.cancel()
            self._lose(stream, error)

    async def close(self) -> None:
        """Cancel the call and the tasks."""
        self._tasks.cancel()
        if self._open is not None:
            self._open.call.cancel()
        await self._tasks.close()

    # Sending -------------------------------------------------------------------------------

    async def _send_loop(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._ready:
                stream = await self._opened()
                if stream is None:
                    break
                messages = self._collect(stream)
                if not messages:
                    break  # woken by the next result, or by a new batch
                try:
                    for message in messages:
                        await stream.call.send(message)
                except TransportError as error:
                    self._lose(stream, from_transport(error, self.address))

    async def _opened(self) -> _OpenStream | None:
        if self._open is not None:
            return self._open
        try:
            limits = await self._connection.ready()
            call = await self._connection.stream(LOG_SERVICE + "Produce")
        except ClientError as error:
            self._owner.on_unreachable(self.take_unsent(), error)
            return None
        stream = self._open = _OpenStream(call, limits)
        self._tasks.start(self._receive_loop(stream))
        return stream

    def _collect(self, stream: _OpenStream) -> list[bytes]:
        """Build the next ProduceRequest, taking one batch from each partition in turn.

        The result has two messages if the last batch would make one too large for the node.
        """
        messages: list[bytes] = []
        parts: list[bytes] = []
        size_bytes = 0
        wanted_bytes = min(MESSAGE_BYTES_WANTED, stream.limits.message_bytes_max // 2)
        while self._ready and stream.has_room and size_bytes < wanted_bytes:
            queue, _ = self._ready.popitem(last=False)
            batch = self._owner.next_batch(queue, self, stream.limits)
            if batch is None:
                continue
            if queue.waiting or queue.overdue:
                self._ready[queue] = None  # to the end of the line
            request_id = self._next_request_id
            self._next_request_id += 1
            head, payload = entry_parts(batch, request_id)
            if parts and size_bytes + len(head) + len(payload) > stream.limits.message_bytes_max:
                messages.append(b"".join([*parts, self._tail]))
                parts.clear()
            parts += (head, payload)
            size_bytes += len(head) + len(payload)
            stream.unanswered[request_id] = batch
            stream.unanswered_bytes += len(payload)
        return [*messages, b"".join([*parts, self._tail])] if parts else []

    # Receiving -----------------------------------------------------------------------------

    async def _receive_loop(self, stream: _OpenStream) -> None:
        take = partial(self._take, stream)
        why = await received(
            stream.call, self._connection, ProduceResponse, take, lambda: bool(stream.unanswered)
        )
        self._lose(stream, why)

    def _take(self, stream: _OpenStream, response: ProduceResponse, _: int) -> None:
        oldest = next(iter(stream.unanswered), None)
        for result in response.results:
            batch = stream.unanswered.pop(result.request_id, None)
            if batch is not None:
                stream.unanswered_bytes -= len(batch.payload or b"")
                self._owner.on_result(batch, result)
        if response.throttled_ms:
            self._owner.on_throttled(self.address, response.throttled_ms)
        if response.throttled_ms or oldest not in stream.unanswered:
            stream.advanced_ms = self._clock.monotonic_ms()
        if self._ready:
            self._wake.set()

    def _lose(self, stream: _OpenStream, error: ClientError) -> None:
        if stream.lost:
            return
        stream.lost = True
        if self._open is stream:
            self._open = None
        self._connection.forget_handshake()
        batches = list(stream.unanswered.values())
        stream.unanswered.clear()
        if batches:
            lost = ConnectionLost(
                error.message,
                reason=error.reason,
                code=error.code,
                retriable=True,
                indefinite=True,
                retry_after_ms=error.retry_after_ms,
            )
            self._owner.on_lost(batches, lost)
        self._wake.set()
