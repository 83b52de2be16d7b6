"""The gRPC Fetch stream to one node, which requests partitions and receives their batches.

Credit is the number of bytes that the client allows the node to send. The node pushes batches as
they commit, within the credit. Credit is returned as the application takes the batches. So at most
`credit_bytes` plus one response per leader wait in the client.

Invariant: the credit granted on a call, minus the bytes received on it, is what the node may still
send. A response returns its bytes once, when it is taken or dropped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, Protocol

from streamlog.client.connections.backoff import Backoff
from streamlog.client.connections.connection import (
    LOG_SERVICE,
    NodeConnection,
    receive_until_closed,
)
from streamlog.client.errors import ClientError, error_from_transport
from streamlog.client.tasks import Tasks
from streamlog.client.transport import TransportError, TransportStream
from streamlog.v1.log_service_pb2 import (
    FetchPartition,
    FetchRemoval,
    FetchRequest,
    FetchResponse,
)

CREDIT_RETURN_DIVISOR: Final = 4
"""Credit is returned to the node once 1/`CREDIT_RETURN_DIVISOR` of it has been used, not for every response."""


@dataclass(frozen=True, slots=True)
class FetchPolicy:
    """The consumer's options for fetch requests."""

    response_bytes: int
    credit_bytes: int
    min_bytes: int
    max_wait_ms: int
    rack: str = ""


class FetchRefusal(NamedTuple):
    """The time at which a leader began to refuse a partition's fetches, and its latest error."""

    since_ms: float
    error: ClientError


@dataclass(slots=True, eq=False)
class PartitionFetchState:
    """A consumer's fetch state for one partition: its position, its stream, and any errors.

    Invariant: no two requests on a stream have the same `session_epoch`. So a response to an older
    request is recognized, even if the partition was removed and added again. `generation` grows when the
    position is moved, so that responses that are already queued are dropped.
    """

    topic: str
    topic_id: int
    partition: int
    backoff: Backoff
    position: int | None = None
    """The next offset to deliver."""
    fetch_offset: int = 0
    """The next offset to fetch."""
    high_watermark: int | None = None
    generation: int = 0
    session_epoch: int = 0
    stream: FetchStream | None = None
    follower_address: str = ""
    """The address of the follower that the leader told the consumer to read from, or "".

    Any error from that follower clears it.
    """
    paused: bool = False
    blocked: asyncio.TimerHandle | None = None
    corrupt_count: int = 0
    refusal: FetchRefusal | None = None
    """The leader's ongoing refusal to serve the partition. A successful fetch clears it."""
    has_warned: bool = False
    damaged_since_ms: float | None = None
    """When the leader first reported corrupt data at this position, in monotonic milliseconds.

    It moves to the current time whenever the corruption is reported to the application.
    """


class FetchStreamListener(Protocol):
    """The callbacks through which a `FetchStream` reports responses and failures to the `Fetcher`."""

    def on_response(
        self, call: FetchCall, state: PartitionFetchState, response: FetchResponse, size_bytes: int
    ) -> None:
        """Handle batches, a redirect or an error for a partition on this stream."""
        ...

    def on_stream_lost(self, states: Sequence[PartitionFetchState], error: ClientError) -> None:
        """Handle partitions that have lost their stream."""
        ...

    def on_defect(self, error: BaseException) -> None:
        """Handle an unexpected exception in a task of the stream."""
        ...


class FetchCall:
    """One gRPC Fetch call, with the flow-control credit that the client has yet to grant to the node."""

    def __init__(self, call: TransportStream, wake: asyncio.Event, credit_bytes: int) -> None:
        self.call = call
        self.is_lost = False
        self._sender_wakeup = wake
        self._credit_window_bytes = credit_bytes
        self._credit_to_grant_bytes = credit_bytes

    def return_credit(self, size_bytes: int) -> None:
        """Note that a response has left the client's buffer, so the node may send as many bytes again."""
        self._credit_to_grant_bytes += size_bytes
        if (
            self._credit_to_grant_bytes * CREDIT_RETURN_DIVISOR >= self._credit_window_bytes
            and not self.is_lost
        ):
            self._sender_wakeup.set()

    def take_credit_to_grant(self) -> int:
        """Return the bytes of flow-control credit to send to the node now, and reset that count.

        Return 0 while the amount is too small to be worth a message.
        """
        if self._credit_to_grant_bytes * CREDIT_RETURN_DIVISOR < self._credit_window_bytes:
            return 0
        credit_bytes = self._credit_to_grant_bytes
        self._credit_to_grant_bytes = 0
        return credit_bytes


class FetchStream:
    """Fetches partitions from one node over a gRPC Fetch call, which it opens or reopens on demand."""

    def __init__(
        self, connection: NodeConnection, owner: FetchStreamListener, policy: FetchPolicy
    ) -> None:
        self.address = connection.address
        self._connection = connection
        self._listener = owner
        self._policy = policy
        self._states: dict[tuple[int, int], PartitionFetchState] = {}
        self._unsent_additions: dict[tuple[int, int], None] = {}
        self._unsent_removals: dict[tuple[int, int], None] = {}
        self._last_session_epoch = 0
        self._sender_wakeup = asyncio.Event()
        self._call: FetchCall | None = None
        self._tasks = Tasks(owner.on_defect)
        self._tasks.start(self._send_loop())

    def add(self, state: PartitionFetchState) -> None:
        """Ask the node for a partition from its `fetch_offset`, replacing any earlier request for it."""
        partition_id = (state.topic_id, state.partition)
        self._last_session_epoch += 1
        state.session_epoch = self._last_session_epoch
        state.stream = self
        self._states[partition_id] = state
        self._unsent_additions[partition_id] = None
        self._unsent_removals.pop(partition_id, None)
        self._sender_wakeup.set()

    def remove(self, state: PartitionFetchState) -> None:
        """Stop fetching a partition."""
        partition_id = (state.topic_id, state.partition)
        if self._states.get(partition_id) is state:
            del self._states[partition_id]
            state.stream = None
            self._unsent_additions.pop(partition_id, None)
            self._unsent_removals[partition_id] = None
            self._sender_wakeup.set()

    async def close(self) -> None:
        """Cancel the call and the tasks."""
        self._tasks.cancel()
        if self._call is not None:
            self._call.call.cancel()
        await self._tasks.close()

    async def _send_loop(self) -> None:
        while True:
            await self._sender_wakeup.wait()
            self._sender_wakeup.clear()
            if self._call is None and not self._states:
                continue
            call = await self._ensure_call()
            if call is None:
                continue
            request = self._build_request(call)
            if request is None:
                continue
            try:
                await call.call.send(request.SerializeToString())
            except TransportError as error:
                self._on_call_lost(call, error_from_transport(error, self.address))

    async def _ensure_call(self) -> FetchCall | None:
        if self._call is not None:
            return self._call
        try:
            stream = await self._connection.stream(LOG_SERVICE + "Fetch")
        except ClientError as error:
            self._drop_all_partitions(error)
            return None
        call = self._call = FetchCall(stream, self._sender_wakeup, self._policy.credit_bytes)
        self._unsent_removals.clear()
        self._unsent_additions = dict.fromkeys(self._states)
        self._tasks.start(self._receive_loop(call))
        return call

    def _build_request(self, call: FetchCall) -> FetchRequest | None:
        added_partitions = self._unsent_additions
        self._unsent_additions = {}
        removed_partitions = self._unsent_removals
        self._unsent_removals = {}
        credit_bytes = call.take_credit_to_grant()
        if not (added_partitions or removed_partitions or credit_bytes):
            return None
        request = FetchRequest(credit_bytes=credit_bytes)
        for topic_id, partition in removed_partitions:
            request.removals.append(FetchRemoval(topic_id=topic_id, partition=partition))
        for partition_id in added_partitions:
            state = self._states[partition_id]
            request.partitions.append(
                FetchPartition(
                    topic_id=state.topic_id,
                    partition=state.partition,
                    offset=state.fetch_offset,
                    session_epoch=state.session_epoch,
                    max_bytes=self._policy.response_bytes,
                )
            )
        if added_partitions:
            request.rack = self._policy.rack
            request.min_bytes = self._policy.min_bytes
            request.max_wait_ms = self._policy.max_wait_ms
        return request

    async def _receive_loop(self, call: FetchCall) -> None:
        on_response = partial(self._on_response, call)
        end_error = await receive_until_closed(
            call.call, self._connection, FetchResponse, on_response, lambda: bool(self._states)
        )
        self._on_call_lost(call, end_error)

    def _on_response(self, call: FetchCall, response: FetchResponse, size_bytes: int) -> None:
        partition_id = (response.topic_id, response.partition)
        state = self._states.get(partition_id)
        is_redirect = bool(response.follower_address)  # A redirect applies to any position.
        if (
            call.is_lost
            or not state
            or not (is_redirect or state.session_epoch == response.session_epoch)
        ):
            call.return_credit(size_bytes)
            return
        if response.HasField("error"):
            del self._states[partition_id]  # the node dropped it
            self._unsent_additions.pop(partition_id, None)
            state.stream = None
        self._listener.on_response(call, state, response, size_bytes)

    def _on_call_lost(self, call: FetchCall, error: ClientError) -> None:
        if call.is_lost:
            return
        call.is_lost = True
        if self._call is call:
            self._call = None
        self._connection.forget_handshake()
        self._drop_all_partitions(error)

    def _drop_all_partitions(self, error: ClientError) -> None:
        states = list(self._states.values())
        self._states = {}
        self._unsent_additions.clear()
        self._unsent_removals.clear()
        for state in states:
            state.stream = None
        if states:
            self._listener.on_stream_lost(states, error)
