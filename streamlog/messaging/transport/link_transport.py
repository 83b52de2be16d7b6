"""Carries links between nodes. One stream, a *transport*, has all links from one node to another.

A transport delivers in order until it breaks. Both ends then forget all its links.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from replication.ports import CallFailed, NetworkChannel, ServerStream, Service
from replication.tasks import TaskOwner
from replication.types import NodeId
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.partitions.leader_calls import (
    LEADER_PING_INTERVAL_S,
    PartitionLeaderCalls,
    ProtobufOutbox,
    leader_unavailable_error,
    receive_until_silent,
)
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import parse, to_proto

SERVICE: Final = "streamlog.messaging.v1.LinkService"

Respond = Callable[[pb.CarryResponse], None]


class TransportServerEnd(Protocol):
    """The receiver of one node's requests to queues, at the node that hosts those queues."""

    def receive(self, request: pb.CarryRequest) -> None: ...

    def close(self) -> None: ...


class LinkTransport:
    """One stream to another node, which carries this node's links to all the queues hosted there."""

    send: Callable[[pb.CarryRequest], object]

    def __init__(self) -> None:
        self.links: dict[int, Respond] = {}

    def receive(self, response: pb.CarryResponse) -> None:
        """Pass a response from the other node to the link that it is for, if that link still exists."""
        if respond := self.links.get(response.link):
            respond(response)


class LinkTransports:
    """Opens the streams from this node to the nodes that host queues, and serves theirs to this node.

    The callback `accept` creates the handler for each incoming stream.
    """

    def __init__(
        self,
        node_id: int,
        calls: PartitionLeaderCalls,
        accept: Callable[[Respond], TransportServerEnd],
        tasks: TaskOwner,
    ) -> None:
        self._node_id = node_id
        self._calls = calls
        self._make_server_end = accept
        self._tasks = tasks
        self._transports_by_node: dict[int, LinkTransport] = {}

    def service(self) -> Service:
        """Return the service that other nodes call."""
        return Service(SERVICE, {}, {"Carry": self._serve_stream}, nodes_only=True)

    def to_node(self, node_id: int) -> LinkTransport:
        """Return the transport to a node, which may be this one. Raises LEADER_NOT_AVAILABLE."""
        if node_id not in self._transports_by_node:
            transport = LinkTransport()
            if node_id == self._node_id:
                call_soon = asyncio.get_running_loop().call_soon

                def respond(response: pb.CarryResponse) -> None:
                    call_soon(transport.receive, response)

                transport.send = self._make_server_end(respond).receive
            elif channel := self._calls.connect(NodeId(node_id)):
                transport.send = (requests := ProtobufOutbox()).put
                self._tasks.start(
                    self._run_client_stream(node_id, transport, channel, requests), "wire"
                )
            else:
                raise leader_unavailable_error(f"the address of node {node_id} is not known")
            self._transports_by_node[node_id] = transport
        return self._transports_by_node[node_id]

    async def _run_client_stream(
        self,
        node_id: int,
        transport: LinkTransport,
        channel: NetworkChannel,
        requests: ProtobufOutbox,
    ) -> None:
        async def ping() -> None:
            while True:
                await asyncio.sleep(LEADER_PING_INTERVAL_S)
                requests.put(pb.CarryRequest())

        ping_task = self._tasks.start(ping(), "ping")
        decode = partial(parse, pb.CarryResponse)
        try:
            with suppress(CallFailed):
                stream = channel.stream(f"/{SERVICE}/Carry")
                reader = receive_until_silent(stream, lambda data: transport.receive(decode(data)))
                await run_duplex(reader, requests.drain(stream), drain=False)
        finally:
            del self._transports_by_node[node_id]
            if ping_task is not None:
                ping_task.cancel()
            error = to_proto(leader_unavailable_error(f"node {node_id} does not answer"))
            for link_id in list(transport.links):
                transport.receive(pb.CarryResponse(link=link_id, error=error))
            await channel.close()

    async def _serve_stream(self, stream: ServerStream) -> None:
        responses = ProtobufOutbox()
        server_end = self._make_server_end(responses.put)

        def take(data: bytes) -> None:
            if (request := parse(pb.CarryRequest, data)).link:
                server_end.receive(request)
            else:
                responses.put(pb.CarryResponse())

        try:
            await run_duplex(
                receive_until_silent(stream, take), responses.drain(stream), drain=False
            )
        finally:
            server_end.close()
