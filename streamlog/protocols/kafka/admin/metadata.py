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
    node_services: KafkaNodeServices, listener: str, *, with_dead: bool = False
) -> list[BrokerEndpoint]:
    """Return the nodes that have this listener. Without `with_dead`, only live ones are included."""
    live_node_ids = node_services.raft.live_nodes()
    return [
        BrokerEndpoint(node.node_id, host_of(address), port_of(address), node.rack or None)
        for node in node_services.cluster.view.nodes()
        if (with_dead or node.node_id in live_node_ids)
        and (address := dict(node.listeners).get(listener))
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
    live_node_ids = parts.raft.live_nodes()
    response = DescribeClusterResponse(
        cluster_id=cluster_id_text(view.cluster_id),
        controller_id=parts.settings.current.node_id,
        brokers=[
            DescribeClusterBroker(*broker, is_fenced=broker.node_id not in live_node_ids)
            for broker in list_brokers(
                parts, call.listener, with_dead=request.body.include_fenced_brokers
            )
        ],
    )
    if request.body.include_cluster_authorized_operations:
        operation_bits = authorized_operations(view, call, ResourceType.CLUSTER)
        response.cluster_authorized_operations = operation_bits
    return response


def topics_visible_to_user(view: ClusterView, permit: Permit) -> list[Topic]:
    """Return the topics that this user sees when a client asks for all topics.

    Internal topics are left out, because Kafka clients cannot fetch them, and a consumer's subscription
    pattern would match them.
    """
    return [
        topic
        for topic in view.topics()
        if not is_internal(topic.name) and permit.allows(topic.name)
    ]


async def handle_metadata(
    node_services: KafkaNodeServices,
    log_rate_limiter: LogRateLimiter,
    request: KafkaRequest[MetadataRequest],
) -> MetadataResponse:
    """Answer a Metadata request with the brokers and the requested topics, each listed only once."""
    topics_or_errors = await _TopicLookup(node_services, log_rate_limiter, request).find_topics()
    topics = (topic for topic in topics_or_errors if isinstance(topic, Topic))
    await await_elections(node_services, topics, ELECTION_WAIT_MS)
    view = node_services.cluster.view
    call = request.call
    describer = PartitionDescriber(node_services, request.call.listener)
    response = MetadataResponse(
        brokers=[MetadataResponseBroker(*broker) for broker in describer.brokers],
        cluster_id=cluster_id_text(view.cluster_id),
        controller_id=node_services.settings.current.node_id,
        topics=[
            await describer.describe_topic(topic_or_error, request)
            if isinstance(topic_or_error, Topic)
            else topic_or_error
            for topic_or_error in topics_or_errors
        ],
    )
    if request.body.include_cluster_authorized_operations:
        operation_bits = authorized_operations(view, call, ResourceType.CLUSTER)
        response.cluster_authorized_operations = operation_bits
    return response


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
        names_or_uuids = (
            topic.name or "" if topic.topic_id == NO_UUID else topic.topic_id
            for topic in body.topics
        )
        topics_or_errors = []
        for count, name_or_uuid in enumerate(dict.fromkeys(names_or_uuids), start=1):
            topics_or_errors.append(await self._topic_or_error(name_or_uuid))
            if count % ENTRIES_PER_TURN == 0:
                await asyncio.sleep(0)
        return topics_or_errors

    async def _topic_or_error(self, name_or_uuid: str | bytes) -> Topic | MetadataResponseTopic:
        permit = self._request.call.permit
        try:
            if isinstance(name_or_uuid, bytes):
                # After a null name, Java's consumer (4.1) never asks for metadata again.
                name = "" if self._request.client_software == "apache-kafka-java" else None
                error_entry = MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_ID, name, name_or_uuid)
                if topic := topic_by_uuid(self._view, name_or_uuid):
                    permit.require(topic.name)
            else:
                error_entry = MetadataResponseTopic(
                    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, name_or_uuid
                )
                permit.require(name_or_uuid)
                check_topic_name(name_or_uuid)
                is_missing = not (self._view.topic(name_or_uuid) or is_internal(name_or_uuid))
                if is_missing and self._request.body.allow_auto_topic_creation:
                    if self._may_auto_create:
                        error_entry.error_code = ErrorCode.LEADER_NOT_AVAILABLE
                        await self._auto_create_topic(name_or_uuid)
                    else:
                        self._log_topic_not_created(name_or_uuid)
                topic = self._view.topic(name_or_uuid)
        except StreamlogError as error:
            topic, error_entry.error_code = None, kafka_error_code(error)
        return topic or error_entry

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
            remaining_ms := self._request_started_ms
            + AUTO_CREATE_MS_MAX
            - self._clock.monotonic_ms()
        ) <= 0:
            return
        create_request = pb.CreateTopicRequest(name=name)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(remaining_ms / 1_000):
                    await self._request.call_native(
                        "CreateTopic", create_request, pb.CreateTopicResponse
                    )
        except StreamlogError as error:
            if not (error.reason is Reason.TOPIC_EXISTS or error.reason.info.retriable):
                raise


class PartitionDescriber:
    """Builds the partition entries of Kafka's metadata responses from this node's view of the cluster."""

    def __init__(self, parts: KafkaNodeServices, listener: str) -> None:
        self._node_services = parts
        self.brokers = list_brokers(parts, listener)
        self._reachable_nodes = {broker.node_id for broker in self.brokers}
        self._live_nodes = parts.raft.live_nodes()
        self._visited_partition_count = 0
        self._encoded_partitions: dict[tuple[int, ...], bytes] = {}

    async def find_leaders(self, topic: Topic) -> tuple[ErrorCode, list[tuple[Partition, int]]]:
        """Return the topic's error code, and each partition with its leader's node id (-1 for none).

        A new topic that is electing its first leaders gets LEADER_NOT_AVAILABLE and no partitions.
        """
        group_host = self._node_services.raft
        node_id = self._node_services.settings.current.node_id
        partitions_with_leader_ids = []
        leaderless_partitions = []
        for partition in topic.partitions:
            await self._yield_to_event_loop_if_due()
            leader = known_leader(group_host, node_id, partition.group_id, self._live_nodes)
            if leader is None:
                leaderless_partitions.append(partition)
            leader_id = leader.node_id if leader and leader.node_id in self._reachable_nodes else -1
            partitions_with_leader_ids.append((partition, leader_id))
        if is_electing_first_leaders(self._node_services, topic, leaderless_partitions):
            return ErrorCode.LEADER_NOT_AVAILABLE, []
        return ErrorCode.NONE, partitions_with_leader_ids

    async def describe_topic(
        self, topic: Topic, request: KafkaRequest[MetadataRequest]
    ) -> MetadataResponseTopic:
        """Return the topic's part of a Metadata answer."""
        view, (error_code, partitions_with_leader_ids) = (
            self._node_services.cluster.view,
            await self.find_leaders(topic),
        )
        encoded_partitions: list[Any] = []
        for partition, leader_id in partitions_with_leader_ids:
            await self._yield_to_event_loop_if_due()
            encoded_partitions.append(self._encode_partition(partition, leader_id, request.version))
        uuid = kafka_topic_uuid(view, topic.topic_id)
        topic_response = MetadataResponseTopic(
            error_code, topic.name, uuid, is_internal(topic.name), encoded_partitions
        )
        if request.body.include_topic_authorized_operations:
            topic_response.topic_authorized_operations = authorized_operations(
                view, request.call, ResourceType.TOPIC, topic.name
            )
        return topic_response

    def _encode_partition(self, partition: Partition, leader_id: int, version: int) -> bytes:
        """Encode a partition's entry for a Metadata response.

        Partitions with the same leader and replicas reuse one encoding, with only the number replaced.
        """
        node_ids = [replica.node_id for replica in partition.replicas]
        cache_key = (leader_id, partition.group_id if partition.moving else 0, *node_ids)
        if (encoded_partition := self._encoded_partitions.get(cache_key)) is None:
            partition_response = self.describe_partition(partition, leader_id)
            encoded_partition = self._encoded_partitions[cache_key] = encode_array_element(
                partition_response, MetadataResponse, version
            )
        return encoded_partition[:2] + partition.number.to_bytes(4) + encoded_partition[6:]

    def describe_partition(self, partition: Partition, leader_id: int) -> MetadataResponsePartition:
        """Describe a partition. Replicas on live nodes are in sync, unless they are being added."""
        nodes = assigned_and_leaving_nodes(partition)
        nodes_to_add = nodes_being_added(partition)
        in_sync_nodes = (
            self._live_nodes.difference(nodes_to_add) | {leader_id}
            if nodes_to_add
            else self._live_nodes
        )
        return MetadataResponsePartition(
            ErrorCode.LEADER_NOT_AVAILABLE if leader_id < 0 else ErrorCode.NONE,
            partition.number,
            leader_id,
            replica_nodes=nodes,
            isr_nodes=[node for node in nodes if node in in_sync_nodes],
            offline_replicas=[node for node in nodes if node not in self._reachable_nodes],
        )

    async def _yield_to_event_loop_if_due(self) -> None:
        """Count one partition, and yield to the event loop after every ENTRIES_PER_TURN partitions."""
        self._visited_partition_count += 1
        if self._visited_partition_count % ENTRIES_PER_TURN == 0:
            await asyncio.sleep(0)
