"""Describes the cluster to clients: its protocol version, nodes, topics, partitions and leaders."""

from __future__ import annotations

from replication.group import GroupHost
from replication.types import METADATA_GROUP
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.metadata.state import NodeCondition, Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.topic import BATCH_BYTES_MAX, UNLIMITED, TopicConfig
from streamlog.model.version import SOFTWARE
from streamlog.partitions.leaders import known_leader
from streamlog.serving.caller_bound import CallerBoundService
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import admin_service_pb2, log_service_pb2

PROTOCOL_VERSION = 1
FEATURES: tuple[str, ...] = ("conditional-append", "idempotence")
TOPICS_PER_REQUEST_MAX = 10_000
NODE_CONDITION_TO_PROTO = {
    NodeCondition.ACTIVE: log_service_pb2.NODE_CONDITION_UNSPECIFIED,
    NodeCondition.MAINTENANCE: log_service_pb2.NODE_CONDITION_MAINTENANCE,
    NodeCondition.DRAINING: log_service_pb2.NODE_CONDITION_DRAINING,
}


class MetadataService(CallerBoundService):
    """Describes the cluster, its topics and their leaders from this node's copy of the metadata."""

    def __init__(self, settings: LiveSettings, view: ClusterView, host: GroupHost) -> None:
        self._settings = settings
        self._node_id = settings.current.node_id
        self._view = view
        self._host = host

    def handshake(
        self, request: log_service_pb2.HandshakeRequest
    ) -> log_service_pb2.HandshakeResponse:
        """Agree on a protocol version and features with a client, and report the node's size limits.

        Raises UNSUPPORTED_VERSION or INVALID_REQUEST.
        """
        min_version = request.min_protocol_version
        max_version = request.max_protocol_version
        if not 1 <= min_version <= max_version:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"protocol versions {min_version} to {max_version} are not a range that begins at 1 or above",
            )
        if min_version > PROTOCOL_VERSION:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION,
                f"the client speaks protocol versions {min_version} to {max_version}, this node 1 to "
                f"{PROTOCOL_VERSION}",
            )
        requested_features = dict.fromkeys(request.features)
        return log_service_pb2.HandshakeResponse(
            protocol_version=min(max_version, PROTOCOL_VERSION),
            features=[name for name in FEATURES if name in requested_features],
            cluster_id=format(self._view.cluster_id, "032x"),
            node_id=self._node_id,
            server_software=SOFTWARE,
            max_batch_bytes=self._cap_batch_bytes(BATCH_BYTES_MAX),
            max_message_bytes=self._settings.current.message_bytes,
            max_produce_inflight_bytes=self._settings.current.connection_inflight_bytes,
        )

    def get_metadata(
        self, request: log_service_pb2.GetMetadataRequest
    ) -> log_service_pb2.GetMetadataResponse:
        """Return nodes and topics. An unknown topic gets an entry with an error."""
        if request.all_topics and request.topics:
            raise StreamlogError(
                Reason.INVALID_REQUEST, "all_topics is set, so topics must be empty"
            )
        if len(request.topics) > TOPICS_PER_REQUEST_MAX:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"{len(request.topics)} topics in one call, at most {TOPICS_PER_REQUEST_MAX} "
                "are allowed",
            )
        if request.all_topics:
            visible_topics = (
                topic for topic in self._view.topics() if self.permit.allows(topic.name)
            )
            topics = [self.topic_metadata(topic) for topic in visible_topics]
        else:
            topics = [self._topic_or_error(name) for name in request.topics]
        return log_service_pb2.GetMetadataResponse(
            cluster_id=format(self._view.cluster_id, "032x"),
            nodes=self._describe_nodes(),
            topics=topics,
            metadata_offset=self._view.metadata_offset,
        )

    def find_topic(self, name: str) -> Topic:
        """Return the topic with this name. Raises UNKNOWN_TOPIC, INVALID_TOPIC_NAME."""
        topic = self._view.topic(name)
        if topic is None:
            check_topic_name(name)
            raise StreamlogError(Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}")
        return topic

    def _topic_or_error(self, name: str) -> log_service_pb2.TopicMetadata:
        try:
            self.permit.require(name)
            return self.topic_metadata(self.find_topic(name))
        except StreamlogError as error:
            return log_service_pb2.TopicMetadata(name=name, error=to_proto(error))

    def _cap_batch_bytes(self, limit_bytes: int) -> int:
        """Return the batch size limit `limit_bytes`, capped at the node's limit for one gRPC message."""
        return min(limit_bytes, self._settings.current.message_bytes)

    def topic_metadata(self, topic: Topic) -> log_service_pb2.TopicMetadata:
        """Describe a topic, with the leaders that this node knows."""
        topic_metadata = log_service_pb2.TopicMetadata(
            name=topic.name,
            topic_id=topic.topic_id,
            routing=log_service_pb2.Routing(
                function="crc32", partition_count=len(topic.partitions), epoch=topic.routing_epoch
            ),
            max_batch_bytes=self._cap_batch_bytes(topic.config.max_batch_bytes),
            retention_ms=_record_age_max_ms(topic.config),
            dense_offsets=topic.slot_bits > 0,
            compacted=topic.config.is_compacted,
        )
        live_node_ids = self._host.live_nodes()
        for partition_number, partition in enumerate(topic.partitions):
            leader = known_leader(self._host, self._node_id, partition.group_id, live_node_ids)
            topic_metadata.partitions.add(
                partition=partition_number,
                leader_node_id=0 if leader is None else leader.node_id,
                leader_term=0 if leader is None else leader.term,
                replica_node_ids=[replica.node_id for replica in partition.replicas],
                group_id=partition.group_id,
                moving=partition.moving,
                leaving_node_ids=[replica.node_id for replica in partition.leaving],
            )
        return topic_metadata

    def _describe_nodes(self) -> list[log_service_pb2.Node]:
        live_node_ids = self._host.live_nodes()
        return [
            log_service_pb2.Node(
                node_id=node.node_id,
                address=node.address_for_listener(self.listener),
                rack=node.rack,
                host=node.host,
                live=node.node_id in live_node_ids,
                controller=node.controller,
                condition=NODE_CONDITION_TO_PROTO[node.condition],
                replacement_node_id=node.replacement,
            )
            for node in self._view.nodes()
        ]

    def describe_cluster(self) -> admin_service_pb2.DescribeClusterResponse:
        """Return the nodes and the cluster's totals, for operators."""
        live_node_ids = self._host.live_nodes()
        leader = known_leader(self._host, self._node_id, METADATA_GROUP, live_node_ids)
        topics = self._view.topics()
        partitions = [partition for topic in topics for partition in topic.partitions]
        state = self._view.state
        return admin_service_pb2.DescribeClusterResponse(
            cluster_id=format(self._view.cluster_id, "032x"),
            nodes=self._describe_nodes(),
            metadata_leader_node_id=0 if leader is None else leader.node_id,
            topic_count=len(topics),
            partition_count=len(partitions),
            leaderless_partition_count=sum(
                known_leader(self._host, self._node_id, partition.group_id, live_node_ids) is None
                for partition in partitions
            ),
            metadata_voter_node_ids=self._metadata_voters(),
            cluster_version=0 if state is None else state.cluster_version,
            newest_cluster_version=0 if state is None else state.newest_supported_version,
        )

    def _metadata_voters(self) -> list[int]:
        group = self._host.groups.get(METADATA_GROUP)
        if group is None:
            return []
        members = group.membership
        return sorted({voter.node_id for voter in (*members.voters, *members.old_voters)})


def _record_age_max_ms(config: TopicConfig) -> int:
    """Return how old a new record's timestamp may be before retention would delete it at once.

    Return 0 if there is no such limit.
    """
    has_no_age_limit = (
        config.effective_retention_ms == UNLIMITED or config.message_timestamp_type == "append"
    )
    return 0 if has_no_age_limit else config.effective_retention_ms
