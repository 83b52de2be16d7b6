"""Administration: topics, offsets, the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Final, Self

from streamlog.client.arguments import (
    by_partition,
    check_text,
    count,
    milliseconds,
    offset_number,
    settings,
    texts,
    topic_partitions,
)
from streamlog.client.connections.backoff import Patience
from streamlog.client.connections.cluster_metadata import (
    CallPolicy,
    ClusterMetadata,
    parse_bootstrap,
)
from streamlog.client.connections.connection import (
    ADMIN_SERVICE,
    LOG_SERVICE,
    Connection,
)
from streamlog.client.connections.leader_calls import LeaderCalls
from streamlog.client.connections.offset_lookup import OffsetAtTime, OffsetLookup, Position
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientError, PermissionDenied, TopicUnknown
from streamlog.client.groups.coordinator_calls import CoordinatorCalls
from streamlog.client.operate.access import AccessOperations
from streamlog.client.operate.group_admin import GroupOperations
from streamlog.client.operate.metric_history import MetricOperations
from streamlog.client.operate.operations import (
    ClusterOperations,
    NodeCondition,
    condition_from_wire,
)
from streamlog.client.operate.views import view
from streamlog.client.queues.admin import QueueOperations
from streamlog.client.queues.peek import PeekOperations
from streamlog.client.queues.redrive import DeadLetterOperations
from streamlog.client.records import TopicPartition
from streamlog.client.security import Security
from streamlog.client.transport import Environment
from streamlog.model.errors import Reason
from streamlog.model.node_security import NodeSecurity
from streamlog.v1 import admin_service_pb2 as pb
from streamlog.v1 import log_service_pb2

PAGE_SIZE: Final = 1_000
UNKNOWN_TOPIC_PAUSE_MS: Final = 20
_ROLES: Final = {
    int(pb.REPLICA_ROLE_LEADER): "leader",
    int(pb.REPLICA_ROLE_FOLLOWER): "follower",
    int(pb.REPLICA_ROLE_LEARNER): "learner",
}


@dataclass(frozen=True, slots=True)
class PartitionDescription:
    """A partition; leader 0: none is known."""

    partition: int
    leader_node_id: int
    leader_term: int
    replica_node_ids: tuple[int, ...]
    """Nodes that shall hold it, the preferred leader first."""
    group_id: int
    moving: bool = False
    """It is on its way to these nodes."""
    leaving_node_ids: tuple[int, ...] = ()
    """Nodes that hold a replica until that is done."""


@dataclass(frozen=True, slots=True)
class RecoveryMember:
    """A member of a group that is forced to go on."""

    replica_id: int
    node_id: int
    live: bool
    """The answering node heard of its node lately."""


@dataclass(frozen=True, slots=True)
class RecoveryNode:
    """Another node, which may have a replica of the group."""

    node_id: int
    address: str
    """host:port."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """What a group goes on with, or would go on with, when its majority is gone for good."""

    group_id: int
    term: int
    """Newest that the survivor had seen before."""
    start_offset: int
    end_offset: int
    """Offset after the last entry that is kept; every committed entry from here on is gone, and
    nobody who is left knows whether there was any."""
    committed_end_offset: int
    """As far as the survivor knows; what it keeps above may never have been acknowledged."""
    heard_committed_end_offset: int
    """As the last leader told it; where it is above `end_offset`, entries are gone for certain."""
    survivor: RecoveryMember
    left_behind: tuple[RecoveryMember, ...]
    forced: bool
    """It was done; False after a dry run."""
    cluster_id: str
    end_term: int = 0
    """Term of the last entry that is kept; 0: the node's version does not tell it. The best replica
    is the one with the highest (`end_term`, `end_offset`)."""
    other_nodes: tuple[RecoveryNode, ...] = ()
    """All that the answering node knows: each may have a better replica."""


@dataclass(frozen=True, slots=True)
class ConfigValue:
    """A setting in force."""

    key: str
    value: str
    overridden: bool
    documentation: str


@dataclass(frozen=True, slots=True)
class TopicDescription:
    """A topic; `config` is empty unless it was described."""

    name: str
    topic_id: int
    partitions: tuple[PartitionDescription, ...]
    config: tuple[ConfigValue, ...] = ()


@dataclass(frozen=True, slots=True)
class TopicListing:
    """A topic in a list."""

    name: str
    topic_id: int
    partition_count: int
    replication_factor: int


@dataclass(frozen=True, slots=True)
class NodeDescription:
    """A node."""

    node_id: int
    address: str
    rack: str
    live: bool
    controller: bool
    """It shall vote on the metadata."""
    condition: NodeCondition = NodeCondition.ACTIVE
    replacement_node_id: int = 0
    """While it is drained: the node that takes over all it has; 0: whichever suits best."""


@dataclass(frozen=True, slots=True)
class ReplicaDescription:
    """A partition's replica on one node."""

    node_id: int
    topic: str
    partition: int
    role: str
    """"leader", "follower" or "learner"."""
    start_offset: int
    end_offset: int
    """After the last entry that it stores, committed or not."""
    committed_end_offset: int
    size_bytes: int
    """On the node's disk."""
    segments: int
    end_term: int = 0
    """Term of the last entry that it stores, committed or not; 0: it never stored one, or the node's
    version does not tell it."""
    lost: bool = False
    """It neither votes nor acknowledges: a snapshot install, or another replica, takes its
    place."""


@dataclass(frozen=True, slots=True)
class NodeReplicas:
    """What one node stores."""

    node_id: int
    disk_free_bytes: int
    replicas: tuple[ReplicaDescription, ...]


@dataclass(frozen=True, slots=True)
class DamagedRange:
    """Part of a log on one node that could not be read back, and is not served until it is
    repaired."""

    node_id: int
    topic: str
    """Empty: the metadata."""
    partition: int
    start_offset: int
    end_offset: int
    """Exclusive."""
    of_snapshot: bool
    """Not part of the log, but the snapshot that stands for these offsets."""


@dataclass(frozen=True, slots=True)
class NodeProblem:
    """Something that is wrong with a node, which lasts and which the node lives with."""

    node_id: int
    name: str
    """Stable, as "disk_full"."""
    detail: str
    """What it means and what to do."""


@dataclass(frozen=True, slots=True)
class NodeDamage:
    """What one node met since its start and has not repaired yet."""

    node_id: int
    range_count: int
    ranges: tuple[DamagedRange, ...]
    """The first 1,000, by topic, partition and offset."""
    problems: tuple[NodeProblem, ...] = ()
    """What else is wrong with it now."""
    security: NodeSecurity | None = None
    """Its TLS and authentication; None: its version does not tell."""


@dataclass(frozen=True, slots=True)
class ClusterDescription:
    """The cluster as the answering node sees it."""

    cluster_id: str
    nodes: tuple[NodeDescription, ...]
    metadata_leader_node_id: int
    topic_count: int
    partition_count: int
    leaderless_partition_count: int
    metadata_voter_node_ids: tuple[int, ...] = ()
    """Nodes that vote on the metadata at present; after a change of controllers those of before
    too, until it is carried out."""
    cluster_version: int = 0
    """What nodes of different releases may use together; 0: the node does not tell."""
    newest_cluster_version: int = 0
    """That all nodes know; above `cluster_version`: `raise_cluster_version` may follow."""


class Admin(
    ClusterOperations,
    GroupOperations,
    AccessOperations,
    QueueOperations,
    DeadLetterOperations,
    MetricOperations,
    PeekOperations,
):
    """Administers topics, consumer groups, access and the cluster; an asynchronous context manager.

    Args:
        bootstrap: "host:port,host:port" of some nodes; the others are found through them.
        client_id: For the nodes' logs.
        policy: How long calls are tried.
        security: TLS and login; default: what STREAMLOG_CA_FILE and the like say.
        environment: Transport, clock and randomness; default: the real ones.

    What many methods take:
        name, topic: Of a topic, or of the group or queue that the method is about.
        partitions: How many; or which: pairs (topic, number).
        partition: The number of one.
        before: An offset for each pair (topic, number).
        node_id, node_ids: Of nodes, as `describe_cluster` tells them.
        address: host:port of the one node that is asked.
        condition: "active", "maintenance" or "draining".
        assignments: Where each partition shall live, as `PartitionAssignment`.
        replication_factor: Replicas of each partition, 1 to 7.
        replacement_node_id: The node that takes over; 0: whichever suits best.
        force: Although partitions may be without a majority.
        validate_only: Check it, and change nothing.
        version: Of the cluster; 0: the newest that all nodes know.

    Every method raises ClientError; its `reason` says what the node refused. An argument that can
    not be meant raises TypeError or ValueError, and nothing is asked.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._make_consumer = partial(
            Consumer,
            bootstrap,
            below_start="earliest",
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._leaders = LeaderCalls(self._metadata)
        self._lookup = OffsetLookup(self._leaders)
        self._coordinators = CoordinatorCalls(self._metadata)
        self._clock = self._metadata.environment.clock
        self._created: dict[str, None] = {}
        """Topics made here: another node may answer the next question, and know them a moment
        later."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """End the connections."""
        await self._metadata.connections.close()

    # Topics.

    async def create_topic(
        self,
        name: str,
        *,
        partitions: int = 0,
        replication_factor: int = 0,
        config: Mapping[str, str | float | timedelta] | None = None,
        validate_only: bool = False,
    ) -> TopicDescription:
        """Create a topic.

        Args:
            name: 1 to 249 characters of [a-zA-Z0-9._-].
            partitions: How many; 0: the cluster's default.
            replication_factor: Replicas of each, 1 to 7; 0: the cluster's default.
            config: Settings by name; `describe_topic` tells all of them, with what they mean.
            validate_only: Check it, and create nothing.

        Raises TopicExists; ClientError says what else the node refused.
        """
        check_text(name=name)
        answer = await self._metadata.call_any(
            f"{ADMIN_SERVICE}CreateTopic",
            pb.CreateTopicRequest(
                name=name,
                partition_count=count("partitions", partitions),
                replication_factor=count("replication_factor", replication_factor),
                config=settings(config),
                validate_only=validate_only,
            ),
            pb.CreateTopicResponse,
            idempotent=False,
        )
        if not validate_only:
            self._created[name] = None
        return _topic(answer.topic)

    async def alter_topic(
        self,
        name: str,
        *,
        config: Mapping[str, str | float | timedelta] | None = None,
        unset: Sequence[str] = (),
        validate_only: bool = False,
    ) -> dict[str, str]:
        """Change settings; returns every setting that differs from its default afterwards.

        An indefinite error is raised rather than tried again: others may have changed the settings
        meanwhile, and a change that is made a second time would undo theirs.

        Args:
            name: Of the topic.
            config: Settings and their new values.
            unset: Names of settings that shall have their defaults again.
            validate_only: Check it, and change nothing.
        """
        check_text(name=name)
        answer = await self._metadata.call_any(
            f"{ADMIN_SERVICE}AlterTopic",
            pb.AlterTopicRequest(
                name=name,
                set=settings(config),
                unset=texts("unset", unset),
                validate_only=validate_only,
            ),
            pb.AlterTopicResponse,
            idempotent=validate_only,
        )
        return dict(answer.config)

    async def add_partitions(
        self, name: str, partitions: int, *, validate_only: bool = False
    ) -> TopicDescription:
        """Give the topic `partitions` partitions in all."""
        check_text(name=name)
        answer = await self._metadata.call_any(
            f"{ADMIN_SERVICE}AddPartitions",
            pb.AddPartitionsRequest(
                name=name,
                partition_count=count("partitions", partitions),
                validate_only=validate_only,
            ),
            pb.AddPartitionsResponse,
            idempotent=False,
        )
        return _topic(answer.topic)

    async def delete_topic(self, name: str) -> None:
        """Delete the topic and its data."""
        check_text(name=name)
        self._created.pop(name, None)
        await self._metadata.call_any(
            f"{ADMIN_SERVICE}DeleteTopic",
            pb.DeleteTopicRequest(name=name),
            pb.DeleteTopicResponse,
            idempotent=False,
        )

    async def list_topics(self) -> list[TopicListing]:
        """Every topic, by name."""
        listed: list[TopicListing] = []
        token = ""
        while True:
            answer = await self._metadata.call_any(
                f"{ADMIN_SERVICE}ListTopics",
                pb.ListTopicsRequest(page_size=PAGE_SIZE, page_token=token),
                pb.ListTopicsResponse,
                idempotent=True,
            )
            listed += [view(TopicListing, topic) for topic in answer.topics]
            token = answer.next_page_token
            if not token:
                return listed

    async def describe_topic(self, name: str) -> TopicDescription:
        """One topic with its leaders and settings."""
        check_text(name=name)
        deadline_ms = self._clock.monotonic_ms() + self._metadata.policy.unknown_topic_wait_ms
        while True:
            try:
                answer = await self._metadata.call_any(
                    f"{ADMIN_SERVICE}DescribeTopic",
                    pb.DescribeTopicRequest(name=name),
                    pb.DescribeTopicResponse,
                    idempotent=True,
                )
                break
            except TopicUnknown:
                if name not in self._created or self._clock.monotonic_ms() > deadline_ms:
                    raise
                await asyncio.sleep(UNKNOWN_TOPIC_PAUSE_MS / 1_000)
        return _topic(answer.topic, tuple(view(ConfigValue, each) for each in answer.config))

    # Cluster and offsets.

    async def describe_cluster(self) -> ClusterDescription:
        """Nodes and counts."""
        answer = await self._metadata.call_any(
            f"{ADMIN_SERVICE}DescribeCluster",
            pb.DescribeClusterRequest(),
            pb.DescribeClusterResponse,
            idempotent=True,
        )
        nodes = tuple(
            view(NodeDescription, node, condition=condition_from_wire(node.condition))
            for node in answer.nodes
        )
        return view(ClusterDescription, answer, nodes=nodes)

    async def list_offsets(
        self, partitions: Sequence[tuple[str, int]], position: Position | datetime
    ) -> dict[TopicPartition, OffsetAtTime]:
        """Offsets of (topic, partition) pairs.

        `position`: "earliest", "latest", or a time: Unix milliseconds, or a datetime with a time
        zone (the first offset whose timestamp is at or after; the end when all are before).
        """
        if not isinstance(position, str):
            position = milliseconds("position", position)
        pairs = topic_partitions(partitions)

        async def look_up() -> dict[TopicPartition, OffsetAtTime]:
            ids = await self._metadata.partition_ids(pairs)
            found = await self._lookup.find(list(ids.values()), position)
            return dict(zip(ids, found, strict=True))

        return await self._metadata.by_current_ids(look_up)

    async def trim(self, before: Mapping[tuple[str, int], int]) -> dict[TopicPartition, int]:
        """Delete, for ever, the records below an offset of each partition.

        Returns where each log begins now: at the batch that holds the offset, which is kept
        whole. An offset below the present start changes nothing; one above the end raises
        OffsetOutOfRange, other partitions may have been trimmed then.
        """
        offsets = {
            pair: offset_number(offset) for pair, offset in by_partition("before", before).items()
        }
        ids = await self._metadata.partition_ids(offsets)
        trims = {
            ids[pair]: log_service_pb2.PartitionTrim(
                topic_id=ids[pair][0], partition=pair.partition, before_offset=offset
            )
            for pair, offset in offsets.items()
        }
        results = await self._leaders.each(trims, _trim)
        return {pair: results[identity].start_offset for pair, identity in ids.items()}

    async def describe_node(self, address: str, topic: str = "") -> NodeReplicas:
        """What the node at host:port itself stores, of one topic or of all."""
        check_text(topic=topic)
        answer = await self._stored(address, pb.DescribeReplicasRequest(topic=topic))
        replicas = tuple(
            view(
                ReplicaDescription,
                replica,
                node_id=answer.node_id,
                role=_ROLES.get(replica.role, "unknown"),
                segments=replica.segment_count,
            )
            for replica in answer.replicas
        )
        return NodeReplicas(answer.node_id, answer.disk_free_bytes, replicas)

    async def describe_damage(self, address: str) -> NodeDamage:
        """What of the logs on the node at host:port is damaged and not repaired yet, as far as it
        was met, and what else is wrong with the node; nothing is read for it. A node of an older
        version tells of none."""
        answer = await self._stored(address, pb.DescribeReplicasRequest(damage_only=True))
        node_id, told = answer.node_id, answer.security
        security = view(NodeSecurity, told, listeners=dict(told.listeners))
        return NodeDamage(
            node_id,
            answer.damaged_range_count,
            tuple(view(DamagedRange, each, node_id=node_id) for each in answer.damaged_ranges),
            tuple(view(NodeProblem, each, node_id=node_id) for each in answer.problems),
            security if answer.HasField("security") else None,
        )

    async def _stored(
        self, address: str, request: pb.DescribeReplicasRequest
    ) -> pb.DescribeReplicasResponse:
        policy = self._metadata.policy
        patience = Patience(self._metadata.environment, policy.total_timeout_ms)
        while True:
            try:
                return await self._to(address).unary(
                    f"{ADMIN_SERVICE}DescribeReplicas",
                    request,
                    pb.DescribeReplicasResponse,
                    policy.request_timeout_ms,
                )
            except ClientError as error:
                throttled = error.reason == Reason.QUOTA_EXCEEDED.name
                if not (throttled and await patience.pause(error.retry_after_ms)):
                    raise

    def _to(self, address: str) -> Connection:
        """The connection to host:port. Raises TypeError, ValueError."""
        check_text(address=address)
        return self._metadata.connections.to(*parse_bootstrap([address]))

    async def describe_replicas(self, topic: str = "") -> list[ReplicaDescription]:
        """The replicas on every live node, of one topic or of all, by topic, partition and node.

        A node that does not answer is left out; nodes that are not live are not asked.
        """
        if topic:
            with suppress(PermissionDenied):  # it only tells a misspelt name
                await self.describe_topic(topic)
        live = [node for node in (await self.describe_cluster()).nodes if node.live]
        answers = await asyncio.gather(
            *(self.describe_node(node.address, topic) for node in live), return_exceptions=True
        )
        found: list[ReplicaDescription] = []
        for answer in answers:
            if isinstance(answer, NodeReplicas):
                found += answer.replicas
            elif not isinstance(answer, ClientError):
                raise answer
        return sorted(
            found, key=lambda replica: (replica.topic, replica.partition, replica.node_id)
        )

    async def force_recover(
        self,
        address: str,
        topic: str,
        partition: int,
        *,
        accept_data_loss: str = "",
        dry_run: bool = False,
    ) -> Recovery:
        """Make the replica on the node at host:port the partition's only one: the majority of the
        others is gone for good.

        `accept_data_loss` must be "TOPIC/PARTITION", unless it is a `dry_run`: what only the lost
        replicas had is lost. Refused while the node hears of a majority. Nobody compares it with other
        replicas that are left: ask `other_nodes` with dry runs first, and take the best.
        """
        check_text(topic=topic, accept_data_loss=accept_data_loss)
        connection = self._to(address)
        answer = await connection.unary(
            f"{ADMIN_SERVICE}ForceRecoverPartition",
            pb.ForceRecoverPartitionRequest(
                topic=topic,
                partition=count("partition", partition),
                node_id=(await connection.ready()).node_id,
                dry_run=dry_run,
                accept_data_loss=accept_data_loss,
            ),
            pb.ForceRecoverResponse,
            self._metadata.policy.request_timeout_ms,
        )
        return _recovery(answer)

    async def force_recover_cluster(
        self, address: str, *, accept_data_loss: str = "", dry_run: bool = False
    ) -> Recovery:
        """As `force_recover`, for the metadata of the cluster, on a controller; also while that
        does not get beyond its start.

        `accept_data_loss` must be the cluster's id, unless it is a `dry_run`.
        """
        check_text(accept_data_loss=accept_data_loss)
        connection = self._to(address)

        async def call(request: pb.ForceRecoverMetadataRequest) -> pb.ForceRecoverResponse:
            return await connection.unary(
                f"{ADMIN_SERVICE}ForceRecoverMetadata",
                request,
                pb.ForceRecoverResponse,
                self._metadata.policy.request_timeout_ms,
                handshake=False,
            )

        planned = await call(pb.ForceRecoverMetadataRequest(dry_run=True))
        if dry_run:
            return _recovery(planned)
        return _recovery(
            await call(
                pb.ForceRecoverMetadataRequest(
                    node_id=planned.survivor.node_id, accept_data_loss=accept_data_loss
                )
            )
        )


def _recovery(answer: pb.ForceRecoverResponse) -> Recovery:
    return view(
        Recovery,
        answer,
        survivor=view(RecoveryMember, answer.survivor),
        left_behind=tuple(view(RecoveryMember, member) for member in answer.left_behind),
        other_nodes=tuple(view(RecoveryNode, node) for node in answer.other_nodes),
    )


async def _trim(
    leader: Connection, trims: Sequence[log_service_pb2.PartitionTrim], timeout_ms: float
) -> Sequence[log_service_pb2.PartitionTrimmed]:
    response = await leader.unary(
        LOG_SERVICE + "TrimPartitions",
        log_service_pb2.TrimPartitionsRequest(trims=trims),
        log_service_pb2.TrimPartitionsResponse,
        timeout_ms,
    )
    return response.results


def _topic(
    topic: log_service_pb2.TopicMetadata, config: tuple[ConfigValue, ...] = ()
) -> TopicDescription:
    partitions = tuple(view(PartitionDescription, each) for each in topic.partitions)
    return TopicDescription(topic.name, topic.topic_id, partitions, config)
