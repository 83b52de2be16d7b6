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
from streamlog.access.audit import caller_host
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.metadata.state import Partition, Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.model.kafka_ids import cluster_id_text
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.settings.address import host_of, port_of
from streamlog.partitions.leaders import known_leader
from streamlog.protocols.kafka.admin.leaders import (
    ELECTION_WAIT_MS,
    ENTRIES_PER_TURN,
    await_elections,
    is_electing_first_leaders,
)
from streamlog.protocols.kafka.admin.replicas import assigned_and_leaving_nodes, nodes_being_added
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.authorized_operations import authorized_operations
from streamlog.protocols.kafka.codec import encode_array_element
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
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
from streamlog.protocols.kafka.topic_ids import NO_UUID, kafka_topic_uuid, topic_by_uuid
from streamlog.v1 import admin_service_pb2 as pb

AUTO_CREATE_MS_MAX: Final = 1_000
"""How long one request may spend creating topics. The client asks again for the rest."""
_BROKER_ENDPOINT_TYPE = 1
_CONTROLLER_ENDPOINT_TYPE = 2

_LOG = logging.getLogger(__name__)


class BrokerEndpoint(NamedTuple):
    """A node as a Kafka broker, with the address of one of its listeners."""

    node_id: NodeId
    host: str
    port: int
    rack: str | None


def list_brokers(
    parts: KafkaNodeServices, listener: str, *, with_dead: bool = False
) -> list[BrokerEndpoint]:
    """Return the nodes that have this listener. Without `with_dead`, only live ones are included."""
    live = parts.raft.live_nodes()
    return [
        BrokerEndpoint(node.node_id, host_of(at), port_of(at), node.rack or None)
        for node in parts.cluster.view.nodes()
        if (with_dead or node.node_id in live) and (at := dict(node.listeners).get(listener))
    ]


async def describe_cluster(
    parts: KafkaNodeServices, request: KafkaRequest[DescribeClusterRequest]
) -> DescribeClusterResponse:
    """Answer DescribeCluster. This needs no permission, because Metadata reveals the same information."""
    view = parts.cluster.view
    call = request.call
    if request.body.endpoint_type != _BROKER_ENDPOINT_TYPE:
        return DescribeClusterResponse(
            error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE
            if request.body.endpoint_type == _CONTROLLER_ENDPOINT_TYPE
            else ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
            error_message="every node is a broker: give it as bootstrap.servers",
        )
    live = parts.raft.live_nodes()
    answer = DescribeClusterResponse(
        cluster_id=cluster_id_text(view.cluster_id),
        controller_id=parts.settings.current.node_id,
        brokers=[
            DescribeClusterBroker(*each, is_fenced=each.node_id not in live)
            for each in list_brokers(
                parts, call.listener, with_dead=request.body.include_fenced_brokers
            )
        ],
    )
    if request.body.include_cluster_authorized_operations:
        allowed = authorized_operations(view, call, ResourceType.CLUSTER)
        answer.cluster_authorized_operations = allowed
    return answer


def topics_visible_to_user(view: ClusterView, permit: Permit) -> list[Topic]:
    """Return the topics that this user sees when a client asks for all topics.

    Internal topics are left out, because Kafka clients cannot fetch them, and a consumer's subscription
    pattern would match them.
    """
    return [
        each for each in view.topics() if not is_internal(each.name) and permit.allows(each.name)
    ]


async def handle_metadata(
    parts: KafkaNodeServices, log_limit: LogRateLimiter, request: KafkaRequest[MetadataRequest]
) -> MetadataResponse:
    """Answer a Metadata request with the brokers and the requested topics, each listed only once."""
    found = await _TopicLookup(parts, log_limit, request).find_topics()
    topics = (each for each in found if isinstance(each, Topic))
    await await_elections(parts, topics, ELECTION_WAIT_MS)
    view = parts.cluster.view
    call = request.call
    describer = PartitionDescriber(parts, request.call.listener)
    answer = MetadataResponse(
        brokers=[MetadataResponseBroker(*each) for each in describer.brokers],
        cluster_id=cluster_id_text(view.cluster_id),
        controller_id=parts.settings.current.node_id,
        topics=[
            await describer.describe_topic(each, request) if isinstance(each, Topic) else each
            for each in found
        ],
    )
    if request.body.include_cluster_authorized_operations:
        allowed = authorized_operations(view, call, ResourceType.CLUSTER)
        answer.cluster_authorized_operations = allowed
    return answer


class _TopicLookup:
    """Finds the topics that a Metadata request names, and creates missing ones if auto-creation is on."""

    def __init__(
        self,
        parts: KafkaNodeServices,
        log_limit: LogRateLimiter,
        request: KafkaRequest[MetadataRequest],
    ) -> None:
        self._request = request
        self._view = parts.cluster.view
        self._log_rate_limiter = log_limit
        self._may_auto_create = parts.settings.current.auto_create_topics
        self._clock = parts.clock
        self._request_started_ms = parts.clock.monotonic_ms()

    async def find_topics(self) -> list[Topic | MetadataResponseTopic]:
        """Return each requested topic, or in its place a response entry with the topic's error code."""
        body = self._request.body
        permit = self._request.call.permit
        if body.topics is None or not (body.topics or self._request.version):
            return list(topics_visible_to_user(self._view, permit))
        wanted = (t.name or "" if t.topic_id == NO_UUID else t.topic_id for t in body.topics)
        found = []
        for count, each in enumerate(dict.fromkeys(wanted), start=1):
            found.append(await self._topic_or_error(each))
            if count % ENTRIES_PER_TURN == 0:
                await asyncio.sleep(0)
        return found

    async def _topic_or_error(self, wanted: str | bytes) -> Topic | MetadataResponseTopic:
        permit = self._request.call.permit
        try:
            if isinstance(wanted, bytes):
                # After a null name, Java's consumer (4.1) never asks for metadata again.
                name = "" if self._request.client_software == "apache-kafka-java" else None
                refusal = MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_ID, name, wanted)
                if topic := topic_by_uuid(self._view, wanted):
                    permit.require(topic.name)
            else:
                refusal = MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, wanted)
                permit.require(wanted)
                check_topic_name(wanted)
                is_missing = not (self._view.topic(wanted) or is_internal(wanted))
                if is_missing and self._request.body.allow_auto_topic_creation:
                    if self._may_auto_create:
                        refusal.error_code = ErrorCode.LEADER_NOT_AVAILABLE
                        await self._auto_create_topic(wanted)
                    else:
                        self._log_topic_not_created(wanted)
                topic = self._view.topic(wanted)
        except StreamlogError as error:
            topic, refusal.error_code = None, kafka_error_code(error)
        return topic or refusal

    def _log_topic_not_created(self, name: str) -> None:
        """Log that a missing topic was not auto-created, with a hint for the operator.

        Clients only report an unknown topic, and many of them wait for it forever.
        """
        call = self._request.call
        if self._log_rate_limiter.allows(caller_host(call), name):
            hint = "create the topic, or set auto.create.topics = true on every node"
            _LOG.warning(
                "kafka_topic_not_created", extra={"topic": name, "peer": call.peer, "hint": hint}
            )

    async def _auto_create_topic(self, name: str) -> None:
        if (
            left_ms := self._request_started_ms + AUTO_CREATE_MS_MAX - self._clock.monotonic_ms()
        ) <= 0:
            return
        wanted = pb.CreateTopicRequest(name=name)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(left_ms / 1_000):
                    await self._request.call_native("CreateTopic", wanted, pb.CreateTopicResponse)
        except StreamlogError as error:
            if not (error.reason is Reason.TOPIC_EXISTS or error.reason.info.retriable):
                raise


class PartitionDescriber:
    """Builds the partition entries of Kafka's metadata responses from this node's view of the cluster."""

    def __init__(self, parts: KafkaNodeServices, listener: str) -> None:
        self._node_services = parts
        self.brokers = list_brokers(parts, listener)
        self._reachable_nodes = {each.node_id for each in self.brokers}
        self._live_nodes = parts.raft.live_nodes()
        self._visited_partition_count = 0
        self._encoded_partitions: dict[tuple[int, ...], bytes] = {}

    async def find_leaders(self, topic: Topic) -> tuple[ErrorCode, list[tuple[Partition, int]]]:
        """Return the topic's error code, and each partition with its leader's node id (-1 for none).

        A new topic that is electing its first leaders gets LEADER_NOT_AVAILABLE and no partitions.
        """
        host = self._node_services.raft
        node_id = self._node_services.settings.current.node_id
        leaders = []
        leaderless = []
        for partition in topic.partitions:
            await self._yield_to_event_loop_if_due()
            leader = known_leader(host, node_id, partition.group_id, self._live_nodes)
            if leader is None:
                leaderless.append(partition)
            leader_id = leader.node_id if leader and leader.node_id in self._reachable_nodes else -1
            leaders.append((partition, leader_id))
        if is_electing_first_leaders(self._node_services, topic, leaderless):
            return ErrorCode.LEADER_NOT_AVAILABLE, []
        return ErrorCode.NONE, leaders

    async def describe_topic(
        self, topic: Topic, request: KafkaRequest[MetadataRequest]
    ) -> MetadataResponseTopic:
        """Return the topic's part of a Metadata answer."""
        view, (error_code, leaders) = (
            self._node_services.cluster.view,
            await self.find_leaders(topic),
        )
        encoded: list[Any] = []
        for partition, leader_id in leaders:
            await self._yield_to_event_loop_if_due()
            encoded.append(self._encode_partition(partition, leader_id, request.version))
        uuid = kafka_topic_uuid(view, topic.topic_id)
        answer = MetadataResponseTopic(
            error_code, topic.name, uuid, is_internal(topic.name), encoded
        )
        if request.body.include_topic_authorized_operations:
            answer.topic_authorized_operations = authorized_operations(
                view, request.call, ResourceType.TOPIC, topic.name
            )
        return answer

    def _encode_partition(self, partition: Partition, leader_id: int, version: int) -> bytes:
        """Encode a partition's entry for a Metadata response.

        Partitions with the same leader and replicas reuse one encoding, with only the number replaced.
        """
        nodes = [each.node_id for each in partition.replicas]
        alike = (leader_id, partition.group_id if partition.moving else 0, *nodes)
        if (data := self._encoded_partitions.get(alike)) is None:
            item = self.describe_partition(partition, leader_id)
            data = self._encoded_partitions[alike] = encode_array_element(
                item, MetadataResponse, version
            )
        return data[:2] + partition.number.to_bytes(4) + data[6:]

    def describe_partition(self, partition: Partition, leader_id: int) -> MetadataResponsePartition:
        """Describe a partition. Replicas on live nodes are in sync, unless they are being added."""
        nodes = assigned_and_leaving_nodes(partition)
        adding = nodes_being_added(partition)
        in_sync = self._live_nodes.difference(adding) | {leader_id} if adding else self._live_nodes
        return MetadataResponsePartition(
            ErrorCode.LEADER_NOT_AVAILABLE if leader_id < 0 else ErrorCode.NONE,
            partition.number,
            leader_id,
            replica_nodes=nodes,
            isr_nodes=[node for node in nodes if node in in_sync],
            offline_replicas=[node for node in nodes if node not in self._reachable_nodes],
        )

    async def _yield_to_event_loop_if_due(self) -> None:
        """Count one partition, and yield to the event loop after every ENTRIES_PER_TURN partitions."""
        self._visited_partition_count += 1
        if self._visited_partition_count % ENTRIES_PER_TURN == 0:
            await asyncio.sleep(0)
