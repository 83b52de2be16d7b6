"""Asks the cluster's nodes about their connections and queues, and reports the unreachable nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, TypeVar

from replication.group import GroupHost
from replication.ports import CallFailed, IncomingCall, Network
from replication.types import NodeId
from streamlog.access.owners import owner_of
from streamlog.cluster.calls import PeerChannels
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.internal_topic import partition_of
from streamlog.messaging.v1.inspection_pb2 import InspectRequest, InspectResponse
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import MESSAGING_TOPIC, QUEUES_TOPIC
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.protocols.native.messaging.local import (
    LocalInspector,
    node_sort_key,
    parse_connection_id,
)
from streamlog.protocols.native.messaging.pages import (
    PAGE_SIZE_MAX,
    PageRequest,
    parse_page_token,
    to_page_token,
)
from streamlog.serving.error_mapping import parse
from streamlog.serving.page_tokens import effective_page_size
from streamlog.serving.pauses import iterate_with_pauses
from streamlog.v1 import messaging_service_pb2 as pb

SERVICE: Final = "streamlog.messaging.v1.InspectionService"
ANSWER_TIMEOUT_MS: Final = 3_000
REASON_CHARACTERS_MAX: Final = 200

PageT = TypeVar("PageT", pb.ListConnectionsResponse, pb.ListConsumersResponse)


class ClusterInspector:
    """Calls the `LocalInspector` of any node, to list its connections, consumers and queue states."""

    def __init__(
        self,
        local: LocalInspector,
        view: ClusterView,
        raft: GroupHost,
        calls: PartitionLeaderCalls,
        network: Network,
    ) -> None:
        self._local_inspector = local
        self._view = view
        self._raft = raft
        self._calls = calls
        self._peer_channels = PeerChannels(network, SERVICE)

    async def close(self) -> None:
        """Close the gRPC channels to the other nodes."""
        await self._peer_channels.close()

    async def _inspect_node(self, node_id: int, request: InspectRequest) -> InspectResponse | None:
        if node_id == self._local_inspector.node_id:
            return await self._local_inspector.inspect(request)
        address = self._view.address_of(NodeId(node_id))
        serialized_request = request.SerializeToString()
        if address is None or node_id not in self._raft.live_nodes():
            return None
        try:
            serialized_response = await self._peer_channels.call(
                address, "Inspect", serialized_request, ANSWER_TIMEOUT_MS, node_id
            )
        except (CallFailed, StreamlogError):
            return None
        return parse(InspectResponse, serialized_response)

    # Queues.

    async def queue_states(self, queues: Sequence[CatalogQueue]) -> list[pb.MessagingQueueSummary]:
        """Ask each queue's node for the queue's message counts, consumer count and problems.

        Return one summary per queue, in order. An unreachable node is reported as a problem.
        """
        states: list[pb.MessagingQueueSummary] = []
        states_by_node: dict[int, dict[str, pb.MessagingQueueSummary]] = {}
        async for queue in iterate_with_pauses(queues):
            name = queue.stored_name
            states.append(
                pb.MessagingQueueSummary(node_id=queue.node or self._coordinator_node_id(name))
            )
            states_by_node.setdefault(states[-1].node_id, {})[name] = states[-1]

        async def fetch_summaries_from_node(node_id: int) -> None:
            response = await self._inspect_node(
                node_id, InspectRequest(queues=list(states_by_node[node_id]))
            )
            reason = (
                f"node {node_id} does not answer" if node_id else "no node coordinates the queue"
            )
            no_host_summary = pb.MessagingQueueSummary(problems={"no_host": reason})
            for index, state in enumerate(states_by_node[node_id].values()):
                state.MergeFrom(response.queues[index] if response else no_host_summary)

        await asyncio.gather(*map(fetch_summaries_from_node, states_by_node))
        return states

    def _coordinator_node_id(self, stored_queue_name: str) -> int:
        if (topic := self._view.topic(QUEUES_TOPIC)) is None:
            return 0
        partition = topic.topic_id, partition_of(stored_queue_name, len(topic.partitions))
        return self._calls.leader_of(partition) or 0

    # Connections.

    async def list_connections(
        self, request: pb.ListConnectionsRequest
    ) -> pb.ListConnectionsResponse:
        """Return one page of the cluster's messaging connections. Each page comes from one node."""
        if not (node_ids := self._nodes_left_to_list(request)):
            return pb.ListConnectionsResponse()
        response = await self._inspect_node(node_ids[0], InspectRequest(connections=request))
        unreachable_response = pb.ListConnectionsResponse(unreachable_node_ids=node_ids[:1])
        return _continue_paging_at_next_node(
            response.connections if response else unreachable_response, node_ids
        )

    async def list_consumers(
        self, call: IncomingCall, request: pb.ListConsumersRequest
    ) -> pb.ListConsumersResponse:
        """Return one page of the queue consumers that the caller may see, all from one node."""
        if not (node_ids := self._nodes_left_to_list(request)):
            return pb.ListConsumersResponse()
        response = await self._inspect_node(
            node_ids[0], InspectRequest(consumers=request, caller=owner_of(call))
        )
        unreachable_response = pb.ListConsumersResponse(unreachable_node_ids=node_ids[:1])
        return _continue_paging_at_next_node(
            response.consumers if response else unreachable_response, node_ids
        )

    def _nodes_left_to_list(self, request: PageRequest) -> list[int]:
        """Return the ids of the nodes that a paged listing has yet to cover, starting at its token."""
        effective_page_size(request.page_size, PAGE_SIZE_MAX)
        first_node_key = parse_page_token(request.page_token)[:1]
        if self._view.topic(MESSAGING_TOPIC) is None:  # Some nodes may be too old to be asked.
            return []
        return [
            node.node_id
            for node in self._view.nodes()
            if (node_sort_key(node.node_id),) >= first_node_key
        ]

    async def close_connection(
        self, request: pb.CloseConnectionRequest
    ) -> pb.CloseConnectionResponse:
        """Close a client's connection at an operator's request, on whichever node has it."""
        node_id, _ = parse_connection_id(request.connection_id)
        if (length := len(request.reason)) > REASON_CHARACTERS_MAX:
            error_message = (
                f"the reason has {length:,} characters, and the limit is {REASON_CHARACTERS_MAX}"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        if self._view.node(NodeId(node_id)) is None:
            return pb.CloseConnectionResponse()
        if (response := await self._inspect_node(node_id, InspectRequest(close=request))) is None:
            error_message = f"node {node_id}, which has the connection, does not answer"
            raise StreamlogError(Reason.REQUEST_TIMED_OUT, error_message)
        return response.close


def _continue_paging_at_next_node(page: PageT, remaining_node_ids: Sequence[int]) -> PageT:
    """If this is a node's last page and more nodes follow, point its page token at the next node."""
    if not page.next_page_token and len(remaining_node_ids) > 1:
        page.next_page_token = to_page_token((node_sort_key(remaining_node_ids[1]),))
    return page
