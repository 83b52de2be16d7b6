"""Asks the cluster's nodes about their connections and queues, and reports the unreachable nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, TypeVar

from replication.group import GroupHost
from replication.ports import Call, CallFailed, Network
from replication.types import NodeId
from streamlog.access.owners import owner_of
from streamlog.cluster.calls import PeerChannels
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.internal_topic import partition_of
from streamlog.messaging.v1.inspection_pb2 import InspectRequest, InspectResponse
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import MESSAGING, QUEUES
from streamlog.model.messaging.entries import Queue
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.protocols.native.messaging.local import LocalInspector, node_key, parse_connection_id
from streamlog.protocols.native.messaging.pages import PAGE_SIZE_MAX, Paged, key_in, paced, token_of
from streamlog.serving.error_mapping import parse
from streamlog.serving.page_tokens import page_size
from streamlog.v1 import messaging_service_pb2 as pb

SERVICE: Final = "streamlog.messaging.v1.InspectionService"
ANSWER_MS: Final = 3_000
REASON_CHARACTERS_MAX: Final = 200

PageT = TypeVar("PageT", pb.ListConnectionsResponse, pb.ListConsumersResponse)


class Nodes:
    """Calls the `LocalInspector` of any node, to list its connections, consumers and queue states."""

    def __init__(
        self,
        local: LocalInspector,
        view: ClusterView,
        raft: GroupHost,
        calls: LeaderCalls,
        network: Network,
    ) -> None:
        self._local, self._view, self._raft, self._calls = local, view, raft, calls
        self._channels = PeerChannels(network, SERVICE)

    async def close(self) -> None:
        """Close the channels to the other nodes."""
        await self._channels.close()

    async def _ask(self, node_id: int, request: InspectRequest) -> InspectResponse | None:
        if node_id == self._local.node_id:
            return await self._local.inspect(request)
        address, data = self._view.address_of(NodeId(node_id)), request.SerializeToString()
        if address is None or node_id not in self._raft.live_nodes():
            return None
        try:
            answer = await self._channels.call(address, "Inspect", data, ANSWER_MS, node_id)
        except (CallFailed, StreamlogError):
            return None
        return parse(InspectResponse, answer)

    # Queues.

    async def states_of(self, queues: Sequence[Queue]) -> list[pb.MessagingQueueSummary]:
        """Return the node, the counts and the host's problems of each queue."""
        states: list[pb.MessagingQueueSummary] = []
        by_node: dict[int, dict[str, pb.MessagingQueueSummary]] = {}
        async for queue in paced(queues):
            name = queue.stored_name
            states.append(pb.MessagingQueueSummary(node_id=queue.node or self._coordinator(name)))
            by_node.setdefault(states[-1].node_id, {})[name] = states[-1]

        async def fill(node_id: int) -> None:
            answer = await self._ask(node_id, InspectRequest(queues=list(by_node[node_id])))
            why = f"node {node_id} does not answer" if node_id else "no node coordinates the queue"
            unknown = pb.MessagingQueueSummary(problems={"no_host": why})
            for index, state in enumerate(by_node[node_id].values()):
                state.MergeFrom(answer.queues[index] if answer else unknown)

        await asyncio.gather(*map(fill, by_node))
        return states

    def _coordinator(self, name: str) -> int:
        if (topic := self._view.topic(QUEUES)) is None:
            return 0
        partition = topic.topic_id, partition_of(name, len(topic.partitions))
        return self._calls.leader_of(partition) or 0

    # Connections.

    async def connections(self, request: pb.ListConnectionsRequest) -> pb.ListConnectionsResponse:
        """Implement ListConnections."""
        if not (nodes := self._nodes_left(request)):
            return pb.ListConnectionsResponse()
        answer = await self._ask(nodes[0], InspectRequest(connections=request))
        missing = pb.ListConnectionsResponse(unreachable_node_ids=nodes[:1])
        return _continued(answer.connections if answer else missing, nodes)

    async def consumers(
        self, call: Call, request: pb.ListConsumersRequest
    ) -> pb.ListConsumersResponse:
        """Implement ListConsumers."""
        if not (nodes := self._nodes_left(request)):
            return pb.ListConsumersResponse()
        answer = await self._ask(nodes[0], InspectRequest(consumers=request, caller=owner_of(call)))
        missing = pb.ListConsumersResponse(unreachable_node_ids=nodes[:1])
        return _continued(answer.consumers if answer else missing, nodes)

    def _nodes_left(self, request: Paged) -> list[int]:
        """Return the node of the requested page, and the nodes after it."""
        page_size(request.page_size, PAGE_SIZE_MAX)
        first = key_in(request.page_token)[:1]
        if self._view.topic(MESSAGING) is None:  # Some nodes may be too old to be asked.
            return []
        return [each.node_id for each in self._view.nodes() if (node_key(each.node_id),) >= first]

    async def close_connection(
        self, request: pb.CloseConnectionRequest
    ) -> pb.CloseConnectionResponse:
        """Implement CloseConnection."""
        node_id, _ = parse_connection_id(request.connection_id)
        if (length := len(request.reason)) > REASON_CHARACTERS_MAX:
            why = f"the reason has {length:,} characters, and the limit is {REASON_CHARACTERS_MAX}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        if self._view.node(NodeId(node_id)) is None:
            return pb.CloseConnectionResponse()
        if (answer := await self._ask(node_id, InspectRequest(close=request))) is None:
            why = f"node {node_id}, which has the connection, does not answer"
            raise StreamlogError(Reason.REQUEST_TIMED_OUT, why)
        return answer.close


def _continued(page: PageT, nodes: Sequence[int]) -> PageT:
    """Give the last page of one node a token that continues the list at the next node."""
    if not page.next_page_token and len(nodes) > 1:
        page.next_page_token = token_of((node_key(nodes[1]),))
    return page
