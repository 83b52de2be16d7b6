"""Metadata and DescribeCluster, as this node knows them. It names itself as the controller: every node
takes changes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from replication.types import NodeId
from streamlog.broker.leaders import known_leader
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.metadata.state import Partition, Topic
from streamlog.kafka.admin.replicas import adding_nodes, all_nodes
from streamlog.kafka.api import Parts, Request
from streamlog.kafka.authorized_operations import authorized_operations
from streamlog.kafka.codec import encode_item
from streamlog.kafka.errors import ErrorCode, code_of
from streamlog.kafka.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)
from streamlog.kafka.messages.metadata import (
    MetadataRequest,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from streamlog.kafka.topic_ids import NO_UUID, topic_of, uuid_of
from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.model.settings.address import host_of, port_of
from streamlog.v1 import admin_service_pb2 as pb

ENTRIES_AT_ONCE: Final = 500
"""After so many topics and partitions the event loop does other work first."""
CREATE_MS: Final = 1_000
"""For so long a request creates topics; the client asks again for the rest."""
_BROKERS, _CONTROLLERS = 1, 2


def brokers(parts: Parts, listener: str) -> list[tuple[NodeId, str, int, str | None]]:
    """Id, host, port and rack of the nodes that live and have that listener."""
    live = parts.group_host.live_nodes()
    return [
        (node.node_id, host_of(at), port_of(at), node.rack or None)
        for node in parts.cluster.view.nodes()
        if node.node_id in live and (at := dict(node.listeners).get(listener))
    ]


async def describe_cluster(
    parts: Parts, request: Request[DescribeClusterRequest]
) -> DescribeClusterResponse:
    """For every user, as Metadata tells the same."""
    view, call = parts.cluster.view, request.call
    if request.body.endpoint_type != _BROKERS:
        return DescribeClusterResponse(
            error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE
            if request.body.endpoint_type == _CONTROLLERS
            else ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
            error_message="every node is a broker: give it as bootstrap.servers",
        )
    answer = DescribeClusterResponse(
        cluster_id=format(view.cluster_id, "032x"),
        controller_id=parts.settings.now.node_id,
        brokers=[DescribeClusterBroker(*each) for each in brokers(parts, call.listener)],
    )
    if request.body.include_cluster_authorized_operations:
        allowed = authorized_operations(view, call, ResourceType.CLUSTER)
        answer.cluster_authorized_operations = allowed
    return answer


async def metadata(parts: Parts, request: Request[MetadataRequest]) -> MetadataResponse:
    """Each topic is told once, however often it is named."""
    return await _Answer(parts, request).make()


class _Answer:
    def __init__(self, parts: Parts, request: Request[MetadataRequest]) -> None:
        self._request, self._view, self._host = request, parts.cluster.view, parts.group_host
        self._node_id = parts.settings.now.node_id
        self._brokers = brokers(parts, request.call.listener)
        self._reachable = {node_id for node_id, *_ in self._brokers}
        self._live = self._host.live_nodes()
        self._entries = 0
        self._encoded: dict[tuple[int, ...], bytes] = {}
        self._creates = (
            parts.settings.now.auto_create_topics
            and request.body.allow_auto_topic_creation
            and bool(request.body.topics)
        )
        self._clock, self._begun_ms = parts.clock, parts.clock.monotonic_ms()

    async def make(self) -> MetadataResponse:
        view, body, call = self._view, self._request.body, self._request.call
        wanted: list[str | bytes]
        if body.topics is None or not (body.topics or self._request.version):
            wanted = [each.name for each in view.topics() if call.permit.allows(each.name)]
        else:
            wanted = [t.name or "" if t.topic_id == NO_UUID else t.topic_id for t in body.topics]
        answer = MetadataResponse(
            brokers=[MetadataResponseBroker(*each) for each in self._brokers],
            cluster_id=format(view.cluster_id, "032x"),
            controller_id=self._node_id,
            topics=[await self._topic_or_error(each) for each in dict.fromkeys(wanted)],
        )
        if body.include_cluster_authorized_operations:
            allowed = authorized_operations(view, call, ResourceType.CLUSTER)
            answer.cluster_authorized_operations = allowed
        return answer

    async def _topic_or_error(self, wanted: str | bytes) -> MetadataResponseTopic:
        await self._count_entry()
        permit = self._request.call.permit
        try:
            if isinstance(wanted, bytes):
                # After a null name, Java's consumer (4.1) never asks for metadata again.
                name = "" if self._request.software == "apache-kafka-java" else None
                refusal = MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_ID, name, wanted)
                if topic := topic_of(self._view, wanted):
                    permit.require(topic.name)
            else:
                refusal = MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, wanted)
                permit.require(wanted)
                check_topic_name(wanted)
                if self._creates and not (self._view.topic(wanted) or is_internal(wanted)):
                    refusal.error_code = ErrorCode.LEADER_NOT_AVAILABLE
                    await self._create(wanted)
                topic = self._view.topic(wanted)
        except StreamlogError as error:
            topic, refusal.error_code = None, code_of(error)
        return await self._topic(topic) if topic else refusal

    async def _create(self, name: str) -> None:
        if (left_ms := self._begun_ms + CREATE_MS - self._clock.monotonic_ms()) <= 0:
            return
        wanted = pb.CreateTopicRequest(name=name)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(left_ms / 1_000):
                    await self._request.native("CreateTopic", wanted, pb.CreateTopicResponse)
        except StreamlogError as error:
            if not (error.reason is Reason.TOPIC_EXISTS or error.reason.info.retriable):
                raise

    async def _topic(self, topic: Topic) -> MetadataResponseTopic:
        answer = MetadataResponseTopic(
            name=topic.name,
            topic_id=uuid_of(self._view, topic.topic_id),
            is_internal=is_internal(topic.name),
            partitions=await self._partitions(topic),
        )
        if self._request.body.include_topic_authorized_operations:
            answer.topic_authorized_operations = authorized_operations(
                self._view, self._request.call, ResourceType.TOPIC, topic.name
            )
        return answer

    async def _partitions(self, topic: Topic) -> list[Any]:
        """Encoded. Those of one leader and the same nodes differ only in their number."""
        encoded = []
        for partition in topic.partitions:
            await self._count_entry()
            leader = known_leader(self._host, self._node_id, partition.group_id, self._live)
            leader_id = leader.node_id if leader and leader.node_id in self._reachable else -1
            nodes = [each.node_id for each in partition.replicas]
            alike = (leader_id, partition.group_id if partition.moving else 0, *nodes)
            if (data := self._encoded.get(alike)) is None:
                item = self._partition(partition, leader_id)
                data = encode_item(item, MetadataResponse, self._request.version)
                self._encoded[alike] = data
            encoded.append(data[:2] + partition.number.to_bytes(4) + data[6:])
        return encoded

    def _partition(self, partition: Partition, leader_id: int) -> MetadataResponsePartition:
        nodes, adding = all_nodes(partition), adding_nodes(partition)
        in_sync = self._live.difference(adding) | {leader_id} if adding else self._live
        return MetadataResponsePartition(
            ErrorCode.LEADER_NOT_AVAILABLE if leader_id < 0 else ErrorCode.NONE,
            partition.number,
            leader_id,
            replica_nodes=nodes,
            isr_nodes=[node for node in nodes if node in in_sync],
            offline_replicas=[node for node in nodes if node not in self._reachable],
        )

    async def _count_entry(self) -> None:
        self._entries += 1
        if self._entries % ENTRIES_AT_ONCE == 0:
            await asyncio.sleep(0)
