"""Serves Metadata and DescribeCluster from this node's view of the cluster.

The node names itself as the controller, because every node accepts changes.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import Any, Final, NamedTuple

from replication.ports import Permit
from replication.types import NodeId
from streamlog.access.audit import address_of
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.metadata.state import Partition, Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.model.kafka_ids import cluster_id_text
from streamlog.model.log_limit import LogLimit
from streamlog.model.settings.address import host_of, port_of
from streamlog.partitions.leaders import known_leader
from streamlog.protocols.kafka.admin.leaders import (
    ELECTION_WAIT_MS,
    ENTRIES_AT_ONCE,
    await_elections,
    is_starting,
)
from streamlog.protocols.kafka.admin.replicas import adding_nodes, all_nodes
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.authorized_operations import authorized_operations
from streamlog.protocols.kafka.codec import encode_item
from streamlog.protocols.kafka.errors import ErrorCode, code_of
from streamlog.protocols.kafka.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)
from streamlog.protocols.kafka.messages.metadata import (
    MetadataRequest,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from streamlog.protocols.kafka.topic_ids import NO_UUID, topic_of, uuid_of
from streamlog.v1 import admin_service_pb2 as pb

CREATE_MS: Final = 1_000
"""How long one request may spend creating topics. The client asks again for the rest."""
_BROKERS, _CONTROLLERS = 1, 2

_LOG = logging.getLogger(__name__)


class BrokerEndpoint(NamedTuple):
    """A node as a Kafka broker, with the address of one of its listeners."""

    node_id: NodeId
    host: str
    port: int
    rack: str | None


def brokers(parts: Parts, listener: str, *, with_dead: bool = False) -> list[BrokerEndpoint]:
    """Return the nodes that have this listener. Without `with_dead`, only live ones are included."""
    live = parts.raft.live_nodes()
    return [
        BrokerEndpoint(node.node_id, host_of(at), port_of(at), node.rack or None)
        for node in parts.cluster.view.nodes()
        if (with_dead or node.node_id in live) and (at := dict(node.listeners).get(listener))
    ]


async def describe_cluster(
    parts: Parts, request: Request[DescribeClusterRequest]
) -> DescribeClusterResponse:
    """Describe the cluster to any user, because Metadata reveals the same."""
    view, call = parts.cluster.view, request.call
    if request.body.endpoint_type != _BROKERS:
        return DescribeClusterResponse(
            error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE
            if request.body.endpoint_type == _CONTROLLERS
            else ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
            error_message="every node is a broker: give it as bootstrap.servers",
        )
    live = parts.raft.live_nodes()
    answer = DescribeClusterResponse(
        cluster_id=cluster_id_text(view.cluster_id),
        controller_id=parts.settings.now.node_id,
        brokers=[
            DescribeClusterBroker(*each, is_fenced=each.node_id not in live)
            for each in brokers(parts, call.listener, with_dead=request.body.include_fenced_brokers)
        ],
    )
    if request.body.include_cluster_authorized_operations:
        allowed = authorized_operations(view, call, ResourceType.CLUSTER)
        answer.cluster_authorized_operations = allowed
    return answer


def listed_topics(view: ClusterView, permit: Permit) -> list[Topic]:
    """Return the topics that a request for all topics lists for this user.

    Internal topics are left out: they cannot be fetched here, and a consumer's pattern would match them.
    """
    return [
        each for each in view.topics() if not is_internal(each.name) and permit.allows(each.name)
    ]


async def metadata(
    parts: Parts, log_limit: LogLimit, request: Request[MetadataRequest]
) -> MetadataResponse:
    """Describe each topic once, however often the request names it."""
    found = await _Lookup(parts, log_limit, request).topics()
    topics = (each for each in found if isinstance(each, Topic))
    await await_elections(parts, topics, ELECTION_WAIT_MS)
    view, call, describer = (
        parts.cluster.view,
        request.call,
        Describer(parts, request.call.listener),
    )
    answer = MetadataResponse(
        brokers=[MetadataResponseBroker(*each) for each in describer.brokers],
        cluster_id=cluster_id_text(view.cluster_id),
        controller_id=parts.settings.now.node_id,
        topics=[
            await describer.topic(each, request) if isinstance(each, Topic) else each
            for each in found
        ],
    )
    if request.body.include_cluster_authorized_operations:
        allowed = authorized_operations(view, call, ResourceType.CLUSTER)
        answer.cluster_authorized_operations = allowed
    return answer


class _Lookup:
    """Finds the topics that a Metadata request names, and creates missing ones if it may."""

    def __init__(
        self, parts: Parts, log_limit: LogLimit, request: Request[MetadataRequest]
    ) -> None:
        self._request, self._view, self._log_limit = request, parts.cluster.view, log_limit
        self._creates = parts.settings.now.auto_create_topics
        self._clock, self._begun_ms = parts.clock, parts.clock.monotonic_ms()

    async def topics(self) -> list[Topic | MetadataResponseTopic]:
        """Return each topic, or the answer that says why it cannot be described."""
        body, permit = self._request.body, self._request.call.permit
        if body.topics is None or not (body.topics or self._request.version):
            return list(listed_topics(self._view, permit))
        wanted = (t.name or "" if t.topic_id == NO_UUID else t.topic_id for t in body.topics)
        found = []
        for count, each in enumerate(dict.fromkeys(wanted), start=1):
            found.append(await self._topic_or_error(each))
            if count % ENTRIES_AT_ONCE == 0:
                await asyncio.sleep(0)
        return found

    async def _topic_or_error(self, wanted: str | bytes) -> Topic | MetadataResponseTopic:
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
                is_missing = not (self._view.topic(wanted) or is_internal(wanted))
                if is_missing and self._request.body.allow_auto_topic_creation:
                    if self._creates:
                        refusal.error_code = ErrorCode.LEADER_NOT_AVAILABLE
                        await self._create(wanted)
                    else:
                        self._log_not_created(wanted)
                topic = self._view.topic(wanted)
        except StreamlogError as error:
            topic, refusal.error_code = None, code_of(error)
        return topic or refusal

    def _log_not_created(self, name: str) -> None:
        """Log a hint, because clients only report an unknown topic, and many wait forever."""
        call = self._request.call
        if self._log_limit.allows(address_of(call), name):
            hint = "create the topic, or set auto.create.topics = true on every node"
            _LOG.warning(
                "kafka_topic_not_created", extra={"topic": name, "peer": call.peer, "hint": hint}
            )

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


class Describer:
    """Describes partitions with the leaders and live nodes that this node knows now."""

    def __init__(self, parts: Parts, listener: str) -> None:
        self._parts = parts
        self.brokers = brokers(parts, listener)
        self._reachable = {each.node_id for each in self.brokers}
        self._live = parts.raft.live_nodes()
        self._entries = 0
        self._encoded: dict[tuple[int, ...], bytes] = {}

    async def leaders(self, topic: Topic) -> tuple[ErrorCode, list[tuple[Partition, int]]]:
        """Return the topic's error code, and each partition with its leader or -1.

        A topic that awaits its first leaders has an error and no partitions.
        """
        host, node_id = self._parts.raft, self._parts.settings.now.node_id
        leaders, leaderless = [], []
        for partition in topic.partitions:
            await self._count_entry()
            leader = known_leader(host, node_id, partition.group_id, self._live)
            if leader is None:
                leaderless.append(partition)
            leader_id = leader.node_id if leader and leader.node_id in self._reachable else -1
            leaders.append((partition, leader_id))
        if is_starting(self._parts, topic, leaderless):
            return ErrorCode.LEADER_NOT_AVAILABLE, []
        return ErrorCode.NONE, leaders

    async def topic(self, topic: Topic, request: Request[MetadataRequest]) -> MetadataResponseTopic:
        """Return the topic's part of a Metadata answer."""
        view, (error_code, leaders) = self._parts.cluster.view, await self.leaders(topic)
        encoded: list[Any] = []
        for partition, leader_id in leaders:
            await self._count_entry()
            encoded.append(self._encoded_partition(partition, leader_id, request.version))
        uuid = uuid_of(view, topic.topic_id)
        answer = MetadataResponseTopic(
            error_code, topic.name, uuid, is_internal(topic.name), encoded
        )
        if request.body.include_topic_authorized_operations:
            answer.topic_authorized_operations = authorized_operations(
                view, request.call, ResourceType.TOPIC, topic.name
            )
        return answer

    def _encoded_partition(self, partition: Partition, leader_id: int, version: int) -> bytes:
        """Encode a partition, reusing the bytes of one that differs only in its number."""
        nodes = [each.node_id for each in partition.replicas]
        alike = (leader_id, partition.group_id if partition.moving else 0, *nodes)
        if (data := self._encoded.get(alike)) is None:
            item = self.partition(partition, leader_id)
            data = self._encoded[alike] = encode_item(item, MetadataResponse, version)
        return data[:2] + partition.number.to_bytes(4) + data[6:]

    def partition(self, partition: Partition, leader_id: int) -> MetadataResponsePartition:
        """Describe a partition. Replicas on live nodes are in sync, unless they are being added."""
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
        """Count one partition, and yield to the event loop after every ENTRIES_AT_ONCE."""
        self._entries += 1
        if self._entries % ENTRIES_AT_ONCE == 0:
            await asyncio.sleep(0)
