"""Carries links between nodes. One stream, a *transport*, has all links from one node to another.

A transport delivers in order until it breaks. Both ends then forget all its links.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from replication.ports import CallFailed, Channel, ServerStream, Service
from replication.tasks import TaskOwner
from replication.types import NodeId
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.partitions.leader_calls import (
    PING_S,
    LeaderCalls,
    Messages,
    receive_until_silent,
    unavailable,
)
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import parse, to_proto

SERVICE: Final = "streamlog.messaging.v1.LinkService"

Respond = Callable[[pb.CarryResponse], None]


class FarEnd(Protocol):
    """The end of a link transport at the node that hosts the queues."""

    def receive(self, request: pb.CarryRequest) -> None: ...

    def close(self) -> None: ...


class Wire:
    """The clients' end of the stream that carries all links from this node to another."""

    send: Callable[[pb.CarryRequest], object]

    def __init__(self) -> None:
        self.links: dict[int, Respond] = {}

    def receive(self, response: pb.CarryResponse) -> None:
        """Pass a response to its link, unless that has ended."""
        if respond := self.links.get(response.link):
            respond(response)


class Wires:
    """One node's link transports. `accept` creates the server end of each one that leads to this node."""

    def __init__(
        self,
        node_id: int,
        calls: LeaderCalls,
        accept: Callable[[Respond], FarEnd],
        tasks: TaskOwner,
    ) -> None:
        self._node_id, self._calls, self._accept, self._tasks = node_id, calls, accept, tasks
        self._wires: dict[int, Wire] = {}

    def service(self) -> Service:
        """Return the service that other nodes call."""
        return Service(SERVICE, {}, {"Carry": self._serve}, nodes_only=True)

    def to(self, node_id: int) -> Wire:
        """Return the transport to a node, which may be this one. Raises LEADER_NOT_AVAILABLE."""
        if node_id not in self._wires:
            wire = Wire()
            if node_id == self._node_id:
                soon = asyncio.get_running_loop().call_soon

                def respond(response: pb.CarryResponse) -> None:
                    soon(wire.receive, response)

                wire.send = self._accept(respond).receive
            elif channel := self._calls.connect(NodeId(node_id)):
                wire.send = (requests := Messages()).put
                self._tasks.start(self._run(node_id, wire, channel, requests), "wire")
            else:
                raise unavailable(f"the address of node {node_id} is not known")
            self._wires[node_id] = wire
        return self._wires[node_id]

    async def _run(self, node_id: int, wire: Wire, channel: Channel, requests: Messages) -> None:
        async def ping() -> None:
            while True:
                await asyncio.sleep(PING_S)
                requests.put(pb.CarryRequest())

        pinging, decode = self._tasks.start(ping(), "ping"), partial(parse, pb.CarryResponse)
        try:
            with suppress(CallFailed):
                stream = channel.stream(f"/{SERVICE}/Carry")
                reader = receive_until_silent(stream, lambda data: wire.receive(decode(data)))
                await run_duplex(reader, requests.drain(stream), drain=False)
        finally:
            del self._wires[node_id]
            if pinging is not None:
                pinging.cancel()
            error = to_proto(unavailable(f"node {node_id} does not answer"))
            for link in list(wire.links):
                wire.receive(pb.CarryResponse(link=link, error=error))
            await channel.close()

    async def _serve(self, stream: ServerStream) -> None:
        responses = Messages()
        far_end = self._accept(responses.put)

        def take(data: bytes) -> None:
            if (request := parse(pb.CarryRequest, data)).link:
                far_end.receive(request)
            else:
                responses.put(pb.CarryResponse())

        try:
            await run_duplex(
                receive_until_silent(stream, take), responses.drain(stream), drain=False
            )
        finally:
            far_end.close()
