"""Sends a node's internal requests to the leader of a partition, on this node or another.

Features such as queues use `PartitionLeaderCalls.call`. All calls to one node share a stream,
because thousands may wait at a time, with no time limit. Pings distinguish an idle node from one
that is gone.

Two kinds of call concern many partitions at once, and keep the methods that older releases serve:
`list_offsets`, and the stream of watermarks, for which `connect` opens the channel.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, TypeVar

from google.protobuf.message import Message

from replication.group import GroupHost
from replication.ports import (
    CallFailed,
    ClientStream,
    Network,
    NetworkChannel,
    ServerStream,
    Service,
)
from replication.streams import StreamOutbox, receive_each
from replication.tasks import TaskOwner
from replication.types import NodeId
from streamlog.cluster.calls import PeerChannels
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leaders import known_leader
from streamlog.partitions.offsets import list_offsets
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.queues.v1.leader_service_pb2 import CallRequest, CallResponse
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import from_proto, parse, to_proto, to_streamlog_error
from streamlog.v1.log_service_pb2 import ListOffsetsRequest, ListOffsetsResponse

SERVICE: Final = "streamlog.queues.v1.LeaderService"
CALLS_MAX: Final = 200_000
"""The most calls that may be open to one other node. Queue readers alone cannot reach this limit."""
LEADER_PING_INTERVAL_S: Final = 0.5
SILENCE_S: Final = 3.0
LIST_OFFSETS_TIMEOUT_MS: Final = 5_000.0

RequestT = TypeVar("RequestT", bound=Message)
ResponseT = TypeVar("ResponseT", bound=Message)


def leader_unavailable_error(error_message: str) -> StreamlogError:
    """Return the retriable LEADER_NOT_AVAILABLE error, for a call that has had no effect."""
    return StreamlogError(Reason.LEADER_NOT_AVAILABLE, error_message, retry_after_ms=50)


class PartitionLeaderCalls:
    """Sends calls to the leaders of partitions, and serves such calls from other nodes."""

    def __init__(
        self,
        node_id: int,
        view: ClusterView,
        host: GroupHost,
        partitions: LocalPartitions,
        network: Network,
        on_defect: Callable[[BaseException], None],
    ) -> None:
        self._node_id = node_id
        self._view = view
        self._host = host
        self._partitions = partitions
        self._network = network
        self._on_defect = on_defect
        self._handlers: dict[str, tuple[type[Message], Callable[..., Any]]] = {}
        self._links: dict[NodeId, _CallLink] = {}
        self._log_service = PeerChannels(network, "streamlog.v1.LogService")
        self._tasks = TaskOwner(on_defect)

    def register(
        self,
        method: str,
        request_type: type[RequestT],
        handler: Callable[[LocalPartition, RequestT], Awaitable[Message]],
    ) -> None:
        """Register the function that handles calls of `method` for the partitions that this node leads.

        `request_type` is the protobuf type of the request. A running handler is cancelled if its caller is
        cancelled.
        """
        self.register_with_owner(
            method, request_type, lambda partition, request, _: handler(partition, request)
        )

    def register_with_owner(
        self,
        method: str,
        request_type: type[RequestT],
        handler: Callable[[LocalPartition, RequestT, Owner | None], Awaitable[Message]],
    ) -> None:
        """Register a handler like `register`, which also gets the `owner` argument of `call`."""
        self._handlers[method] = request_type, handler

    def service(self) -> Service:
        """Return the gRPC service through which other nodes call the partitions that this node leads."""
        return Service(SERVICE, {}, {"Call": self._serve_call_stream}, nodes_only=True)

    async def stop(self) -> None:
        """Stop, and fail the pending calls to other nodes."""
        await self._tasks.stop()
        await self._log_service.close()

    def leader_of(self, partition: PartitionId) -> NodeId | None:
        """Return the live node that leads the partition, or None if this node knows of none."""
        partition_metadata = self._view.partition(*partition)
        leader = (
            known_leader(self._host, self._node_id, partition_metadata.group_id)
            if partition_metadata
            else None
        )
        return None if leader is None else leader.node_id

    def connect(self, node_id: NodeId) -> NetworkChannel | None:
        """Open a channel to a node, or return None if its address is not known."""
        address = self._view.address_of(node_id)
        return None if address is None else self._network.connect(address, node_id)

    async def list_offsets(
        self, leader: NodeId, request: ListOffsetsRequest
    ) -> ListOffsetsResponse:
        """Send a ListOffsets request to the node that leads its partitions, and return the response.

        Raises StreamlogError or CallFailed.
        """
        if leader == self._node_id:
            return await list_offsets(self._partitions, request)
        if (address := self._view.address_of(leader)) is None:
            raise leader_unavailable_error(f"the address of node {leader} is not known")
        serialized_response = await self._log_service.call(
            address, "ListOffsets", request.SerializeToString(), LIST_OFFSETS_TIMEOUT_MS
        )
        return parse(ListOffsetsResponse, serialized_response)

    async def call(
        self,
        to: PartitionId,
        method: str,
        request: Message,
        answer: type[ResponseT],
        owner: Owner | None = None,
    ) -> ResponseT:
        """Call a method at the partition's leader, without retrying.

        Raises the handler's StreamlogError, LEADER_NOT_AVAILABLE, or LEADERSHIP_LOST if the outcome
        is unknown.
        """
        leader = self.leader_of(to)
        if leader == self._node_id:
            response: ResponseT = await self._handle_locally(to, method, request, owner)
            return response
        if leader is None or (link := self._link_to(leader)) is None:
            raise leader_unavailable_error(f"no leader of {self._partition_name(to)} is known")
        serialized_request = request.SerializeToString(deterministic=True)
        call_request = CallRequest(
            method=method, topic_id=to[0], partition=to[1], request=serialized_request, owner=owner
        )
        return parse(answer, await link.call(call_request))

    def _link_to(self, node_id: NodeId) -> _CallLink | None:
        link = self._links.get(node_id)
        if link is None or link.has_ended:
            if (channel := self.connect(node_id)) is None:
                return None
            link = _CallLink(node_id, channel)
            if self._tasks.start(link.run(), "calls to leaders") is None:
                raise leader_unavailable_error("the node is stopping")
            self._links[node_id] = link
        return link

    async def _handle_locally(
        self, partition_id: PartitionId, method: str, request: Message, owner: Owner | None
    ) -> Any:
        if self._view.partition(*partition_id) is None:
            raise leader_unavailable_error(
                f"node {self._node_id} does not know {self._partition_name(partition_id)}"
            )
        try:
            return await self._handlers[method][1](
                self._partitions.find_leader(*partition_id), request, owner
            )
        except Exception as failure:
            error = to_streamlog_error(failure)
        if error.reason is Reason.OFFSET_NOT_AVAILABLE:
            raise leader_unavailable_error(f"{self._partition_name(partition_id)}: {error.message}")
        if error.reason is Reason.NOT_LEADER:
            raise leader_unavailable_error(
                f"the leader of {self._partition_name(partition_id)} is changing"
            )
        raise error

    def _partition_name(self, partition: PartitionId) -> str:
        topic = self._view.topic_by_id(partition[0])
        return f"{topic.name if topic else partition[0]}/{partition[1]}"

    async def _serve_call_stream(self, stream: ServerStream) -> None:
        tasks = TaskOwner(self._on_defect)
        outbox = ProtobufOutbox()
        tasks_by_call_id: dict[int, asyncio.Task[None] | None] = {}

        async def answer(call: CallRequest) -> None:
            try:
                request = parse(self._handlers[call.method][0], call.request)
                owner = call.owner if call.HasField("owner") else None
                partition_id = call.topic_id, call.partition
                result = await self._handle_locally(partition_id, call.method, request, owner)
                data = result.SerializeToString(deterministic=True)
                response = CallResponse(id=call.id, response=data)
            except Exception as error:
                response = CallResponse(id=call.id, error=to_proto(to_streamlog_error(error)))
            tasks_by_call_id.pop(call.id, None)
            outbox.put(response)

        def take(serialized_call: bytes) -> None:
            call = parse(CallRequest, serialized_call)
            if call.method:
                tasks_by_call_id[call.id] = tasks.start(answer(call), call.method)
            elif not call.id:
                outbox.put(CallResponse())
            elif task := tasks_by_call_id.pop(call.id, None):
                task.cancel()

        try:
            await run_duplex(receive_until_silent(stream, take), outbox.drain(stream), drain=False)
        finally:
            await tasks.stop()


class ProtobufOutbox(StreamOutbox):
    """A queue of protobuf messages that wait to be serialized and sent on one stream."""

    def __init__(self) -> None:
        super().__init__()
        self.unsent: deque[Message] = deque()

    def put(self, message: Message) -> None:
        self.unsent.append(message)
        self._schedule_send(at_once=True)

    def take_next_message(self) -> bytes | None:
        return self.unsent.popleft().SerializeToString(deterministic=True) if self.unsent else None


class _CallLink:
    """Multiplexes all calls to one node on one stream, until that stream breaks."""

    def __init__(self, node_id: NodeId, channel: NetworkChannel) -> None:
        self._node_id = node_id
        self._channel = channel
        self._loop = asyncio.get_running_loop()
        self._requests = ProtobufOutbox()
        self._open_calls: dict[int, asyncio.Future[CallResponse | None]] = {}
        self._last_call_id = 0
        self._next_ping: asyncio.TimerHandle | None = None
        self.has_ended = False

    async def call(self, request: CallRequest) -> bytes:
        if max(len(self._open_calls), len(self._requests.unsent)) >= CALLS_MAX:
            error_message = f"{CALLS_MAX} calls to node {self._node_id} are open"
            raise StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=100)
        request.id = self._last_call_id = self._last_call_id + 1
        response_future = self._open_calls[request.id] = self._loop.create_future()
        self._requests.put(request)
        try:
            response: CallResponse | None = await response_future
        except asyncio.CancelledError:
            self._requests.put(CallRequest(id=request.id))
            raise
        finally:
            del self._open_calls[request.id]
        if response is None:
            raise StreamlogError(Reason.LEADERSHIP_LOST, f"node {self._node_id} does not answer")
        if response.error.reason:
            raise from_proto(response.error)
        return response.response

    async def run(self) -> None:
        try:
            with suppress(CallFailed):
                stream = self._channel.stream(f"/{SERVICE}/Call")
                self._ping()
                receive_coroutine = receive_until_silent(stream, self._handle_response)
                await run_duplex(receive_coroutine, self._requests.drain(stream), drain=False)
        finally:
            self.has_ended = True
            if self._next_ping is not None:
                self._next_ping.cancel()
            for response_future in self._open_calls.values():
                if not response_future.done():
                    response_future.set_result(None)
            await self._channel.close()

    def _handle_response(self, data: bytes) -> None:
        response = parse(CallResponse, data)
        if (
            response_future := self._open_calls.get(response.id)
        ) is not None and not response_future.done():
            response_future.set_result(response)

    def _ping(self) -> None:
        self._requests.put(CallRequest())
        self._next_ping = self._loop.call_later(LEADER_PING_INTERVAL_S, self._ping)


async def receive_until_silent(
    stream: ClientStream | ServerStream, on_message: Callable[[bytes], None]
) -> None:
    """Pass each received message to the callback `on_message`, until the stream ends or falls silent.

    The stream counts as silent after about SILENCE_S seconds without a message.
    """
    loop = asyncio.get_running_loop()
    last_contact_s = loop.time()

    def hear(data: bytes) -> None:
        nonlocal last_contact_s
        if (
            now_s := loop.time()
        ) > last_contact_s + LEADER_PING_INTERVAL_S / 2 and not silence_timeout.expired():
            last_contact_s = now_s
            silence_timeout.reschedule(now_s + SILENCE_S)
        on_message(data)

    with suppress(TimeoutError):
        async with asyncio.timeout(SILENCE_S) as silence_timeout:
            await receive_each(stream, hear)
