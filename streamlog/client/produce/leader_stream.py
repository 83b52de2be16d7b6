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

from streamlog.client.connections.connection import (
    LOG_SERVICE,
    NodeConnection,
    NodeHandshake,
    receive_until_closed,
)
from streamlog.client.errors import ClientError, ConnectionLost, error_from_transport
from streamlog.client.produce.batch_builder import encode_produce_entry
from streamlog.client.produce.partition_queue import OutgoingRecordBatch, PartitionQueue
from streamlog.client.tasks import Tasks
from streamlog.client.transport import ClientClock, TransportError, TransportStream
from streamlog.v1.log_service_pb2 import ProduceRequest, ProduceResponse, ProduceResult

UNANSWERED_BATCHES_MAX: Final = 64
"""The most batches in flight per leader.

More would only queue at the leader, while in the producer they can keep filling.
"""
MESSAGE_BYTES_TARGET: Final = 1024 * 1024
"""The size in bytes at which no more batches are added to a Produce request.

It keeps the request's first batches from waiting for many later ones.
"""


class LeaderStreamOwner(Protocol):
    """The interface through which a `LeaderStream` gets batches and reports their outcomes."""

    def next_batch(
        self, queue: PartitionQueue, stream: LeaderStream, limits: NodeHandshake
    ) -> OutgoingRecordBatch | None:
        """Mark the partition's next batch as in flight and return it, or None if none may be sent now."""
        ...

    def on_batch_result(self, batch: OutgoingRecordBatch, result: ProduceResult) -> None:
        """Handle a leader's acknowledgement or error for a batch."""
        ...

    def on_throttled(self, address: str, throttled_ms: int) -> None:
        """Note that the leader at this address has delayed the producer because of a quota."""
        ...

    def on_lost(self, batches: Sequence[OutgoingRecordBatch], error: ClientError) -> None:
        """Handle batches whose stream ended before their results arrived."""
        ...

    def on_leader_unreachable(self, queues: Sequence[PartitionQueue], error: ClientError) -> None:
        """Handle partitions for which no stream could be opened. Nothing was sent."""
        ...

    def on_defect(self, error: BaseException) -> None:
        """Handle an unexpected exception in a task of the stream."""
        ...


class _ProduceCall:
    """One open gRPC Produce call to a leader, with the batches that it has not answered yet."""

    def __init__(self, call: TransportStream, limits: NodeHandshake) -> None:
        self.call = call
        self.limits = limits
        self.unanswered: dict[int, OutgoingRecordBatch] = {}
        self.unanswered_bytes = 0
        self.last_progress_ms = -math.inf
        """When the oldest request was last answered, or the leader last reported throttling."""
        self.is_lost = False

    @property
    def has_room(self) -> bool:
        """Whether another batch may be sent, given the limits on unanswered batches and bytes."""
        return (
            len(self.unanswered) < UNANSWERED_BATCHES_MAX
            and self.unanswered_bytes < self.limits.produce_inflight_bytes_max
        )


class LeaderStream:
    """Sends a producer's batches to one leader over a gRPC Produce call, which it opens on demand."""

    def __init__(
        self,
        connection: NodeConnection,
        owner: LeaderStreamOwner,
        clock: ClientClock,
        transactional_id: str = "",
    ) -> None:
        self.address = connection.address
        self._connection = connection
        self._owner = owner
        self._clock = clock
        self._ready_partitions: OrderedDict[PartitionQueue, None] = OrderedDict()
        self._sender_wakeup = asyncio.Event()
        self._open_produce_call: _ProduceCall | None = None
        self._next_request_id = 1
        self._encoded_request_options = ProduceRequest(
            report_throttling=True, transactional_id=transactional_id
        ).SerializeToString()
        """The serialized `ProduceRequest` fields other than the batches, which end every request."""
        self._tasks = Tasks(owner.on_defect)
        self._tasks.start(self._send_loop())

    def submit(self, queue: PartitionQueue) -> None:
        """Note that a partition has batches for this leader."""
        self._ready_partitions[queue] = None
        self._sender_wakeup.set()

    @property
    def has_backlog(self) -> bool:
        """Whether so many batches are unanswered or queued for this leader that a new one must wait."""
        unanswered_count = (
            0 if self._open_produce_call is None else len(self._open_produce_call.unanswered)
        )
        return unanswered_count + len(self._ready_partitions) >= UNANSWERED_BATCHES_MAX

    def take_partitions_to_reroute(self) -> list[PartitionQueue]:
        """Remove and return the partitions that wait for this leader, so that they can be rerouted.

        Return [] if a call to the leader is open.
        """
        if self._open_produce_call is not None:
            return []
        queues = list(self._ready_partitions)
        self._ready_partitions = OrderedDict()
        return queues

    def stalled_since_ms(self) -> float | None:
        """Return the time since which the leader has not answered its oldest unanswered batch.

        The time is in monotonic milliseconds, or None if no batch is unanswered. Time that the batch spent
        behind earlier ones does not count, because a quota can make it long.
        """
        if self._open_produce_call is None or not self._open_produce_call.unanswered:
            return None
        return max(
            self._open_produce_call.last_progress_ms,
            next(iter(self._open_produce_call.unanswered.values())).sent_ms,
        )

    def abort_call(self, error: ClientError) -> None:
        """Cancel the open call, because the leader does not answer."""
        if self._open_produce_call is not None:
            produce_call = self._open_produce_call
            produce_call.call.cancel()
            self._on_stream_lost(produce_call, error)

    async def close(self) -> None:
        """Cancel the call and the tasks."""
        self._tasks.cancel()
        if self._open_produce_call is not None:
            self._open_produce_call.call.cancel()
        await self._tasks.close()

    # Sending -------------------------------------------------------------------------------

    async def _send_loop(self) -> None:
        while True:
            await self._sender_wakeup.wait()
            self._sender_wakeup.clear()
            while self._ready_partitions:
                produce_call = await self._ensure_open()
                if produce_call is None:
                    break
                messages = self._build_requests(produce_call)
                if not messages:
                    break  # woken by the next result, or by a new batch
                try:
                    for message in messages:
                        await produce_call.call.send(message)
                except TransportError as error:
                    self._on_stream_lost(produce_call, error_from_transport(error, self.address))

    async def _ensure_open(self) -> _ProduceCall | None:
        if self._open_produce_call is not None:
            return self._open_produce_call
        try:
            handshake = await self._connection.ready()
            grpc_stream = await self._connection.stream(LOG_SERVICE + "Produce")
        except ClientError as error:
            self._owner.on_leader_unreachable(self.take_partitions_to_reroute(), error)
            return None
        produce_call = self._open_produce_call = _ProduceCall(grpc_stream, handshake)
        self._tasks.start(self._receive_loop(produce_call))
        return produce_call

    def _build_requests(self, produce_call: _ProduceCall) -> list[bytes]:
        """Build the next ProduceRequest, taking one batch from each partition in turn.

        The result has two messages if the last batch would make one too large for the node.
        """
        messages: list[bytes] = []
        parts: list[bytes] = []
        size_bytes = 0
        target_message_bytes = min(MESSAGE_BYTES_TARGET, produce_call.limits.message_bytes_max // 2)
        while (
            self._ready_partitions and produce_call.has_room and size_bytes < target_message_bytes
        ):
            partition_queue, _ = self._ready_partitions.popitem(last=False)
            batch = self._owner.next_batch(partition_queue, self, produce_call.limits)
            if batch is None:
                continue
            if partition_queue.waiting or partition_queue.overdue:
                self._ready_partitions[partition_queue] = None  # to the end of the line
            request_id = self._next_request_id
            self._next_request_id += 1
            entry_prefix, payload = encode_produce_entry(batch, request_id)
            if (
                parts
                and size_bytes + len(entry_prefix) + len(payload)
                > produce_call.limits.message_bytes_max
            ):
                messages.append(b"".join([*parts, self._encoded_request_options]))
                parts.clear()
            parts += (entry_prefix, payload)
            size_bytes += len(entry_prefix) + len(payload)
            produce_call.unanswered[request_id] = batch
            produce_call.unanswered_bytes += len(payload)
        return [*messages, b"".join([*parts, self._encoded_request_options])] if parts else []

    # Receiving -----------------------------------------------------------------------------

    async def _receive_loop(self, produce_call: _ProduceCall) -> None:
        on_response = partial(self._on_response, produce_call)
        end_error = await receive_until_closed(
            produce_call.call,
            self._connection,
            ProduceResponse,
            on_response,
            lambda: bool(produce_call.unanswered),
        )
        self._on_stream_lost(produce_call, end_error)

    def _on_response(self, produce_call: _ProduceCall, response: ProduceResponse, _: int) -> None:
        oldest_request_id = next(iter(produce_call.unanswered), None)
        for result in response.results:
            batch = produce_call.unanswered.pop(result.request_id, None)
            if batch is not None:
                produce_call.unanswered_bytes -= len(batch.payload or b"")
                self._owner.on_batch_result(batch, result)
        if response.throttled_ms:
            self._owner.on_throttled(self.address, response.throttled_ms)
        if response.throttled_ms or oldest_request_id not in produce_call.unanswered:
            produce_call.last_progress_ms = self._clock.monotonic_ms()
        if self._ready_partitions:
            self._sender_wakeup.set()

    def _on_stream_lost(self, produce_call: _ProduceCall, error: ClientError) -> None:
        if produce_call.is_lost:
            return
        produce_call.is_lost = True
        if self._open_produce_call is produce_call:
            self._open_produce_call = None
        self._connection.forget_handshake()
        batches = list(produce_call.unanswered.values())
        produce_call.unanswered.clear()
        if batches:
            connection_error = ConnectionLost(
                error.message,
                reason=error.reason,
                code=error.code,
                retriable=True,
                indefinite=True,
                retry_after_ms=error.retry_after_ms,
            )
            self._owner.on_lost(batches, connection_error)
        self._sender_wakeup.set()
