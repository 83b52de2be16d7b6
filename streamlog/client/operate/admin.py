"""`Admin`, with its methods and result types for topics, offsets, replicas and recovery."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from streamlog.client.arguments import (
    check_text,
    checked_offset,
    checked_partition_mapping,
    checked_settings,
    checked_string_list,
    checked_time_ms,
    checked_uint32,
    topic_partitions,
)
from streamlog.client.connections.backoff import RetryBudget
from streamlog.client.connections.cluster_metadata import (
    CallPolicy,
    ClusterMetadata,
    parse_bootstrap,
)
from streamlog.client.connections.connection import NodeConnection, fetch_all_pages
from streamlog.client.connections.leader_calls import LeaderRouter
from streamlog.client.connections.offset_lookup import (
    OffsetAtTime,
    OffsetLookup,
    OffsetTarget,
    RecordAtOffset,
)
from streamlog.client.errors import ClientError, PermissionDenied, TopicUnknown
from streamlog.client.groups.coordinator_calls import CoordinatorRouter
from streamlog.client.operate.access import AccessControlMethods
from streamlog.client.operate.erasure import ErasureMethods
from streamlog.client.operate.group_admin import GroupAdminMethods
from streamlog.client.operate.metric_history import MetricHistoryMethods
from streamlog.client.operate.mqtt import MqttAdminMethods
from streamlog.client.operate.operations import (
    ClusterAdminMethods,
    NodeCondition,
    node_condition_from_proto,
)
from streamlog.client.operate.schemas import SchemaRegistryMethods
from streamlog.client.operate.transactions import TransactionAdminMethods
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.queues.admin import QueueAdminMethods
from streamlog.client.queues.peek import QueuePeekMethods
from streamlog.client.queues.redrive import DeadLetterAdminMethods
from streamlog.client.records import TopicPartition
from streamlog.client.security import Security
from streamlog.client.transport import Environment
from streamlog.model.errors import Reason
from streamlog.model.node_security import NodeSecurity
from streamlog.v1 import admin_service_pb2 as pb
from streamlog.v1 import log_service_pb2

if TYPE_CHECKING:
    from streamlog.client.consume.consumer import Consumer

PAGE_SIZE: Final = 1_000
UNKNOWN_TOPIC_PAUSE_MS: Final = 20
_REPLICA_ROLE_NAMES: Final = {
    int(pb.REPLICA_ROLE_LEADER): "leader",
    int(pb.REPLICA_ROLE_FOLLOWER): "follower",
    int(pb.REPLICA_ROLE_LEARNER): "learner",
}


@dataclass(frozen=True, slots=True)
class PartitionDescription:
    """The leader and the replicas of a partition.

    Attributes:
        partition: The number of the partition.
        leader_node_id: The id of the leader's node, or 0 if no leader is known.
        leader_term: The Raft term of that leader.
        replica_node_ids: The nodes that should hold a replica, with the preferred leader first.
        group_id: The id of the partition's Raft group.
        moving: Whether the partition is still being moved to `replica_node_ids`.
        leaving_node_ids: The nodes that keep a replica until the move is done.
    """

    partition: int
    leader_node_id: int
    leader_term: int
    replica_node_ids: tuple[int, ...]
    group_id: int
    moving: bool = False
    leaving_node_ids: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class RecoveryMember:
    """A member of the Raft group that a forced recovery applies to.

    Attributes:
        replica_id: The id of the replica within the Raft group.
        node_id: The id of the node that holds it.
        live: Whether the answering node has recently been in contact with that node.
    """

    replica_id: int
    node_id: int
    live: bool


@dataclass(frozen=True, slots=True)
class RecoveryNode:
    """Another node, which may hold a replica of the Raft group that is being recovered.

    Attributes:
        node_id: The id of the node.
        address: Its address, as "host:port".
    """

    node_id: int
    address: str


@dataclass(frozen=True, slots=True)
class Recovery:
    """The result of a forced recovery, or of its dry run.

    Attributes:
        group_id: The id of the Raft group.
        term: The newest term that the surviving replica had seen before the recovery.
        start_offset: The first offset of the surviving log.
        end_offset: The offset after the last entry that is kept. Any committed entry from here on
            is lost, and the survivor may not know whether there was one.
        committed_end_offset: The committed end as far as the survivor knows. Entries that it keeps
            above this offset may never have been acknowledged.
        heard_committed_end_offset: The committed end that the last leader reported. If it is above
            `end_offset`, committed entries are certainly lost.
        survivor: The replica that continues alone.
        left_behind: The replicas that are removed from the Raft group.
        forced: True if the recovery was carried out, and False after a dry run.
        cluster_id: The id of the cluster.
        end_term: The term of the last entry that is kept, or 0 if the node's version does not
            report it. The best replica is the one with the highest (`end_term`, `end_offset`,
            `end_slot`).
        other_nodes: All other nodes that the answering node knows. Each may have a better replica.
        end_slot: The number of control entries at the end of the log that take no offset.
    """

    group_id: int
    term: int
    start_offset: int
    end_offset: int
    committed_end_offset: int
    heard_committed_end_offset: int
    survivor: RecoveryMember
    left_behind: tuple[RecoveryMember, ...]
    forced: bool
    cluster_id: str
    end_term: int = 0
    other_nodes: tuple[RecoveryNode, ...] = ()
    end_slot: int = 0


@dataclass(frozen=True, slots=True)
class ConfigValue:
    """The effective value of a topic setting.

    Attributes:
        key: The name of the setting, such as "retention.ms".
        value: Its value, as text.
        overridden: Whether the topic sets it, instead of using the default.
        documentation: What the setting means.
    """

    key: str
    value: str
    overridden: bool
    documentation: str


@dataclass(frozen=True, slots=True)
class TopicDescription:
    """A topic with its partitions and settings.

    Attributes:
        name: The name of the topic.
        topic_id: Its id. A recreated topic has a new one.
        partitions: Its partitions.
        config: Its settings. Only `Admin.describe_topic` fills this in.
        dense_offsets: Whether each partition begins at offset 0, and only records take offsets.
            This holds for topics that were created at cluster version 8 or later.
    """

    name: str
    topic_id: int
    partitions: tuple[PartitionDescription, ...]
    config: tuple[ConfigValue, ...] = ()
    dense_offsets: bool = False


@dataclass(frozen=True, slots=True)
class TopicListing:
    """The summary of a topic that `Admin.list_topics` returns.

    Attributes:
        name: The name of the topic.
        topic_id: Its id. A recreated topic has a new one.
        partition_count: The number of partitions.
        replication_factor: The number of replicas per partition.
        key_schema_validation: Its setting `key.schema.validation`, or "" if an older node answered.
        value_schema_validation: Its setting `value.schema.validation`, or "" likewise.
        restore_in_progress: Whether a restore from a backup has yet to finish the topic.
    """

    name: str
    topic_id: int
    partition_count: int
    replication_factor: int
    key_schema_validation: str = ""
    value_schema_validation: str = ""
    restore_in_progress: bool = False


@dataclass(frozen=True, slots=True)
class NodeDescription:
    """A node of the cluster.

    Attributes:
        node_id: The id of the node.
        address: Its address for clients, as "host:port".
        rack: Its rack, or "".
        live: Whether the answering node considers it alive.
        controller: Whether it is meant to vote on the cluster's metadata.
        condition: Whether it is active, in maintenance or being drained.
        replacement_node_id: The node that takes over all its replicas while it is drained. With 0,
            the cluster chooses a node for each replica.
        host: The name of its host, or "" if it has none.
    """

    node_id: int
    address: str
    rack: str
    live: bool
    controller: bool
    condition: NodeCondition = NodeCondition.ACTIVE
    replacement_node_id: int = 0
    host: str = ""


@dataclass(frozen=True, slots=True)
class ReplicaTier:
    """A partition's records in the object store, as one replica knows them.

    All replicas of the partition share these objects.

    Attributes:
        local_start_offset: The first offset that the replica reads from its own disk.
        remote_end_offset: The offset below which the store has all retained records.
        remote_bytes: The total size of the objects.
        object_count: The number of objects.
        due_bytes: The size of the segments that wait to be uploaded. Only the leader has any.
        due_ms: For how long some segments have been waiting, or 0.
        pending_erasures: The number of erasures that are not carried out in the objects yet.
        failure: Why the replica cannot use the store, or "" if it can.
        failing_ms: For how long it has been failing, or 0.
        slow_request_ms: How long a request of the node to the store has taken, if one has taken ten
            seconds or more within the last minute. Otherwise it is 0.
    """

    local_start_offset: int
    remote_end_offset: int
    remote_bytes: int
    object_count: int
    due_bytes: int
    due_ms: int
    pending_erasures: int
    failure: str
    failing_ms: int
    slow_request_ms: int


@dataclass(frozen=True, slots=True)
class ReplicaCleaning:
    """The progress of a node's cleaner on one replica.

    Attributes:
        compacts: Whether the topic is compacted. If not, the cleaner only merges batches or erases
            keys.
        compacted_offset: The offset below which the replica has at most one record of each key.
        cleaned_bytes: The size of the cleaned records.
        uncleaned_bytes: The size of the segments that are not cleaned yet, with the active one.
        due_ms: How long a pass has been due, or 0 if none is. It begins again after a restart.
        partial_passes: The number of passes in that time that ended early, because the keys did not
            fit into `cleaner.memory.bytes`.
        failure_reason: The kind of `failure`: "DISK_FULL", "CORRUPT_LOG", "INVALID_BATCH" or
            "STORAGE_FAILED".
        failure: Why the last pass failed, or "" if it did not.
        refuses_readers: Whether the replica refuses readers of its older records until it has
            compacted further.
        postponed_by: Why the leader orders no cleaning: "queue" if a queue with `hold.retention`
            still needs the records, "tier" if the partition still has records in the object store,
            "coordinator" if a coordinator of queues does not answer, "metadata" if the node's
            metadata may be stale, or "clock" if the time is uncertain. It is "" otherwise, and on
            followers.
        postponed_ms: How long the leader has been unable to give an order, or 0.
        waits_for_transaction: The transactional id of the open transaction for whose end a due pass
            is waiting, or "".
    """

    compacts: bool
    compacted_offset: int
    cleaned_bytes: int
    uncleaned_bytes: int
    due_ms: int = 0
    partial_passes: int = 0
    failure_reason: str = ""
    failure: str = ""
    refuses_readers: bool = False
    postponed_by: str = ""
    postponed_ms: int = 0
    waits_for_transaction: str = ""


@dataclass(frozen=True, slots=True)
class ReplicaTransactions:
    """The open and the aborted transactions in one replica.

    Attributes:
        open_count: The number of open transactions.
        oldest_id: The transactional id of the oldest one, or "" if none is open.
        oldest_offset: The offset at which it began, which committed readers cannot pass.
        oldest_open_ms: How long ago it began, or 0 if none is open.
        aborted_count: The number of aborted transactions whose records are not removed yet.
        aborted_limit: The number of those at which the partition refuses new transactions.
    """

    open_count: int
    oldest_id: str
    oldest_offset: int
    oldest_open_ms: int
    aborted_count: int
    aborted_limit: int


@dataclass(frozen=True, slots=True)
class ReplicaDescription:
    """A partition's replica on one node.

    Attributes:
        node_id: The id of the node.
        topic: The name of the topic.
        partition: The number of the partition.
        role: "leader", "follower" or "learner".
        start_offset: The first offset that the replica stores.
        end_offset: The offset after its last entry, whether committed or not.
        committed_end_offset: The offset after the last entry that it knows to be committed.
        size_bytes: Its size on the node's disk.
        segments: The number of its segments.
        end_term: The term of its last entry. It is 0 if the replica never stored one, or if the
            node's version does not report it.
        lost: Whether the replica neither votes nor acknowledges, until a snapshot or another
            replica replaces it.
        dense_offsets: Whether the topic has dense offsets, as in `TopicDescription`.
        has_holes: Whether records may have been removed from the middle of the log. That is so
            if the topic is compacted, the cleaner has rewritten retained records, or a transaction
            was aborted.
        cleaning: How far it is cleaned. It is None unless the topic is compacted, merges its
            batches or has been cleaned before, and while the replica is lost.
        transactions: Its transactions. It is None if it has never had one, and while it is lost.
        tier: The partition's records in the object store, which `size_bytes` does not include. It
            is None unless the topic is tiered or still has records there.
    """

    node_id: int
    topic: str
    partition: int
    role: str
    start_offset: int
    end_offset: int
    committed_end_offset: int
    size_bytes: int
    segments: int
    end_term: int = 0
    lost: bool = False
    dense_offsets: bool = False
    has_holes: bool = False
    cleaning: ReplicaCleaning | None = None
    transactions: ReplicaTransactions | None = None
    tier: ReplicaTier | None = None


@dataclass(frozen=True, slots=True)
class NodeReplicas:
    """The replicas that one node stores.

    Attributes:
        node_id: The id of the node.
        disk_free_bytes: The free space on its disk.
        replicas: Its replicas.
    """

    node_id: int
    disk_free_bytes: int
    replicas: tuple[ReplicaDescription, ...]


@dataclass(frozen=True, slots=True)
class DamagedRange:
    """A part of a log that one node cannot read back, and does not serve until it is repaired.

    Attributes:
        node_id: The id of the node.
        topic: The name of the topic, or "" for the cluster's metadata.
        partition: The number of the partition.
        start_offset: The first damaged offset.
        end_offset: The offset after the last damaged one.
        of_snapshot: Whether the damage is in the snapshot or the history that covers these offsets,
            and not in the log. A history holds a replica's cleaned records. Its range begins at 0
            and ends where the damage does, so earlier records may still be readable.
    """

    node_id: int
    topic: str
    partition: int
    start_offset: int
    end_offset: int
    of_snapshot: bool


@dataclass(frozen=True, slots=True)
class NodeProblem:
    """A lasting problem of a node that keeps running despite it.

    Attributes:
        node_id: The id of the node.
        name: A stable name, such as "disk_full".
        detail: What the problem means and how to fix it.
    """

    node_id: int
    name: str
    detail: str


@dataclass(frozen=True, slots=True)
class NodeDamage:
    """The unrepaired damage that one node has found since it started, and its other problems.

    Attributes:
        node_id: The id of the node.
        range_count: The number of damaged ranges.
        ranges: The first 1,000 of them, ordered by topic, partition and offset.
        problems: The node's other current problems.
        security: Its TLS and authentication settings, or None if its version does not report them.
    """

    node_id: int
    range_count: int
    ranges: tuple[DamagedRange, ...]
    problems: tuple[NodeProblem, ...] = ()
    security: NodeSecurity | None = None


@dataclass(frozen=True, slots=True)
class ClusterDescription:
    """The cluster as the answering node sees it.

    Attributes:
        cluster_id: The id of the cluster.
        nodes: Its nodes.
        metadata_leader_node_id: The node that leads the metadata, or 0 if none is known.
        topic_count: The number of topics.
        partition_count: The number of partitions of all topics.
        leaderless_partition_count: The number of partitions without a known leader.
        metadata_voter_node_ids: The nodes that currently vote on the metadata. While the
            controllers are being changed, this includes former ones.
        cluster_version: The version that decides which features nodes of different releases may
            use, or 0 if the node does not report it.
        newest_cluster_version: The newest version that all nodes support. If it is above
            `cluster_version`, you can call `Admin.raise_cluster_version`.
    """

    cluster_id: str
    nodes: tuple[NodeDescription, ...]
    metadata_leader_node_id: int
    topic_count: int
    partition_count: int
    leaderless_partition_count: int
    metadata_voter_node_ids: tuple[int, ...] = ()
    cluster_version: int = 0
    newest_cluster_version: int = 0


class Admin(
    ClusterAdminMethods,
    GroupAdminMethods,
    AccessControlMethods,
    DeadLetterAdminMethods,
    QueueAdminMethods,
    ErasureMethods,
    MqttAdminMethods,
    MetricHistoryMethods,
    QueuePeekMethods,
    SchemaRegistryMethods,
    TransactionAdminMethods,
):
    """Manages topics, consumer groups, queues, schemas, access control and nodes.

    Use it as an asynchronous context manager. Every method can raise a ClientError, whose `reason`
    says why the node refused. An invalid argument raises TypeError or ValueError before anything is
    sent.

    Args:
        bootstrap: The addresses of one or more nodes, as "host:port,host:port" or as a list. The
            client discovers the other nodes through them.
        client_id: A name for this client in the nodes' logs.
        policy: The timeouts for calls to the cluster. The default is `CallPolicy()`.
        security: The TLS and login settings. By default they are read from environment variables
            such as `STREAMLOG_CA_FILE`.
        environment: A replacement for the network, the clock and the random numbers, for tests and
            simulations. Applications leave it out.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: `bootstrap` is empty, or an address is not "host:port".

    Example:
        ```python
        from streamlog.client import Admin

        async with Admin("127.0.0.1:9092") as admin:
            for topic in await admin.list_topics():
                print(topic.name, topic.partition_count)
        ```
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
            _new_consumer,
            bootstrap,
            below_start="earliest",
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._leaders = LeaderRouter(self._metadata)
        self._offset_lookup = OffsetLookup(self._leaders)
        self._coordinator_router = CoordinatorRouter(self._metadata)
        self._clock = self._metadata.environment.clock
        self._created_topics: dict[str, None] = {}
        """The names of the topics that this `Admin` created, whose lookup it retries if they are unknown.

        Other nodes may learn of a new topic a moment later.
        """

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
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
            name: The name of the topic, 1 to 249 characters from [a-zA-Z0-9._-].
            partitions: The number of partitions. The default, 0, uses the cluster's default.
            replication_factor: The number of replicas per partition, 1 to 7. The default, 0, uses
                the cluster's default.
            config: Topic settings by name. Durations may be timedeltas. `describe_topic` lists all
                settings with their meanings.
            validate_only: If True, check the request but change nothing.

        Returns:
            The new topic, without its settings.

        Raises:
            TopicExists: A topic with this name already exists.

        Example:
            ```python
            from datetime import timedelta

            await admin.create_topic(
                "payments", partitions=6, config={"retention.ms": timedelta(days=30)}
            )
            ```
        """
        check_text(name=name)
        response = await self._metadata.call_any_node(
            pb.CreateTopicRequest(
                name=name,
                partition_count=checked_uint32("partitions", partitions),
                replication_factor=checked_uint32("replication_factor", replication_factor),
                config=checked_settings(config),
                validate_only=validate_only,
            ),
            pb.CreateTopicResponse,
            idempotent=False,
        )
        if not validate_only:
            self._created_topics[name] = None
        return _topic_from_proto(response.topic)

    async def alter_topic(
        self,
        name: str,
        *,
        config: Mapping[str, str | float | timedelta] | None = None,
        unset: Sequence[str] = (),
        validate_only: bool = False,
        only_raise: bool = False,
    ) -> dict[str, str]:
        """Change the settings of a topic.

        The call is not retried after an indefinite error, because a second attempt could undo a
        change that someone else has made in the meantime.

        Args:
            name: The name of the topic.
            config: The settings to change, by name. Durations may be timedeltas.
            unset: The names of settings to reset to their defaults.
            validate_only: If True, check the request but change nothing.
            only_raise: If True, each setting in `config` keeps its value if that is higher or
                unlimited. Concurrent calls then leave the highest value.

        Returns:
            All settings that differ from their defaults after the change.

        Raises:
            TopicUnknown: The topic does not exist.
        """
        check_text(name=name)
        response = await self._metadata.call_any_node(
            pb.AlterTopicRequest(
                name=name,
                set=checked_settings(config),
                unset=checked_string_list("unset", unset),
                validate_only=validate_only,
                only_raise=only_raise,
            ),
            pb.AlterTopicResponse,
            idempotent=validate_only,
        )
        return dict(response.config)

    async def add_partitions(
        self, name: str, partitions: int, *, validate_only: bool = False
    ) -> TopicDescription:
        """Increase the number of partitions of a topic.

        Args:
            name: The name of the topic.
            partitions: The new total number of partitions.
            validate_only: If True, check the request but change nothing.

        Returns:
            The topic with all its partitions, without its settings.

        Raises:
            TopicUnknown: The topic does not exist.
        """
        check_text(name=name)
        response = await self._metadata.call_any_node(
            pb.AddPartitionsRequest(
                name=name,
                partition_count=checked_uint32("partitions", partitions),
                validate_only=validate_only,
            ),
            pb.AddPartitionsResponse,
            idempotent=False,
        )
        return _topic_from_proto(response.topic)

    async def delete_topic(self, name: str) -> None:
        """Delete a topic and all its records.

        Args:
            name: The name of the topic.

        Raises:
            TopicUnknown: The topic does not exist.
        """
        check_text(name=name)
        self._created_topics.pop(name, None)
        await self._metadata.call_any_node(
            pb.DeleteTopicRequest(name=name), pb.DeleteTopicResponse, idempotent=False
        )

    async def list_topics(self) -> list[TopicListing]:
        """List the topics.

        Returns:
            A summary of each topic, sorted by name.
        """
        request = pb.ListTopicsRequest(page_size=PAGE_SIZE)
        fetch_page = partial(
            self._metadata.call_any_node, request, pb.ListTopicsResponse, idempotent=True
        )
        pages = await fetch_all_pages(request, fetch_page)
        return [
            dataclass_from_proto(TopicListing, topic) for page in pages for topic in page.topics
        ]

    async def describe_topic(self, name: str) -> TopicDescription:
        """Describe a topic.

        Args:
            name: The name of the topic.

        Returns:
            The topic with its partitions, leaders and settings.

        Raises:
            TopicUnknown: The topic does not exist.
        """
        check_text(name=name)
        deadline_ms = self._clock.monotonic_ms() + self._metadata.policy.unknown_topic_wait_ms
        while True:
            try:
                response = await self._metadata.call_any_node(
                    pb.DescribeTopicRequest(name=name), pb.DescribeTopicResponse, idempotent=True
                )
                break
            except TopicUnknown:
                if name not in self._created_topics or self._clock.monotonic_ms() > deadline_ms:
                    raise
                await asyncio.sleep(UNKNOWN_TOPIC_PAUSE_MS / 1_000)
        return _topic_from_proto(
            response.topic,
            tuple(
                dataclass_from_proto(ConfigValue, config_value) for config_value in response.config
            ),
        )

    # Cluster and offsets.

    async def describe_cluster(self) -> ClusterDescription:
        """Describe the cluster.

        Returns:
            The nodes, versions and counts, as the answering node sees them.
        """
        response = await self._metadata.call_any_node(
            pb.DescribeClusterRequest(), pb.DescribeClusterResponse, idempotent=True
        )
        nodes = tuple(
            dataclass_from_proto(
                NodeDescription, node, condition=node_condition_from_proto(node.condition)
            )
            for node in response.nodes
        )
        return dataclass_from_proto(ClusterDescription, response, nodes=nodes)

    async def list_offsets(
        self, partitions: Sequence[tuple[str, int]], position: OffsetTarget | datetime
    ) -> dict[TopicPartition, OffsetAtTime]:
        """Look up the start, the end or a time in partitions.

        Args:
            partitions: The partitions, as (topic, number) pairs.
            position: "earliest", "latest", or a time as Unix milliseconds or a datetime with a time
                zone. A time selects the first record at or after it, or the end if there is none.

        Returns:
            The offset in each partition.

        Raises:
            TopicUnknown: A topic does not exist.
            ValueError: A partition does not exist, or `position` is invalid.
        """
        if not isinstance(position, str):
            position = checked_time_ms("position", position)
        checked_partitions = topic_partitions(partitions)

        async def look_up() -> dict[TopicPartition, OffsetAtTime]:
            partition_ids = await self._metadata.partition_ids(checked_partitions)
            lookup_results = await self._offset_lookup.find_offsets(
                list(partition_ids.values()), position
            )
            return dict(zip(partition_ids, lookup_results, strict=True))

        return await self._metadata.retry_if_topic_recreated(look_up)

    async def _look_up_records(
        self, offsets: Mapping[TopicPartition, int], timeout_ms: float
    ) -> dict[TopicPartition, RecordAtOffset]:
        """Look up the offset and timestamp of the first record at or after each given offset.

        Partitions whose leaders do not answer within `timeout_ms` are left out. Raises ClientError.
        """
        partition_ids = await self._metadata.partition_ids(list(offsets))
        return await self._offset_lookup.records_at(partition_ids, offsets, timeout_ms)

    async def trim(self, before: Mapping[tuple[str, int], int]) -> dict[TopicPartition, int]:
        """Permanently delete the oldest records of partitions.

        Below cluster version 9, the batch that contains the given offset is kept whole. An offset
        below the current start changes nothing.

        Args:
            before: The offset below which to delete, for each (topic, number) pair.

        Returns:
            The new start offset of each partition.

        Raises:
            OffsetOutOfRange: An offset is after the end of its partition. Other partitions may have
                been trimmed.
            TopicUnknown: A topic does not exist.
        """
        offsets = {
            topic_partition: checked_offset(offset)
            for topic_partition, offset in checked_partition_mapping("before", before).items()
        }
        partition_ids = await self._metadata.partition_ids(offsets)
        trims = {
            partition_ids[topic_partition]: log_service_pb2.PartitionTrim(
                topic_id=partition_ids[topic_partition][0],
                partition=topic_partition.partition,
                before_offset=offset,
            )
            for topic_partition, offset in offsets.items()
        }
        results = await self._leaders.each(trims, _trim_at_leader)
        return {
            topic_partition: results[partition_id].start_offset
            for topic_partition, partition_id in partition_ids.items()
        }

    async def describe_node(self, address: str, topic: str = "") -> NodeReplicas:
        """Ask one node which replicas it stores.

        Args:
            address: The node's address, as "host:port".
            topic: Report only this topic. By default all topics are reported.

        Returns:
            The node's replicas and its free disk space.
        """
        check_text(topic=topic)
        response = await self._describe_stored_replicas(
            address, pb.DescribeReplicasRequest(topic=topic)
        )
        replicas = tuple(
            dataclass_from_proto(
                ReplicaDescription,
                replica,
                node_id=response.node_id,
                role=_REPLICA_ROLE_NAMES.get(replica.role, "unknown"),
                segments=replica.segment_count,
                tier=dataclass_from_proto(ReplicaTier, replica.tier)
                if replica.HasField("tier")
                else None,
                cleaning=dataclass_from_proto(ReplicaCleaning, replica.cleaning)
                if replica.HasField("cleaning")
                else None,
                transactions=dataclass_from_proto(ReplicaTransactions, replica.transactions)
                if replica.HasField("transactions")
                else None,
            )
            for replica in response.replicas
        )
        return NodeReplicas(response.node_id, response.disk_free_bytes, replicas)

    async def describe_damage(self, address: str) -> NodeDamage:
        """Ask one node for its unrepaired damage and its other problems.

        The node reports what it has already found, and does not scan its logs for this call.

        Args:
            address: The node's address, as "host:port".

        Returns:
            The damage and the problems. A node of an older version reports none.
        """
        response = await self._describe_stored_replicas(
            address, pb.DescribeReplicasRequest(damage_only=True)
        )
        node_id = response.node_id
        security_proto = response.security
        security = dataclass_from_proto(
            NodeSecurity, security_proto, listeners=dict(security_proto.listeners)
        )
        return NodeDamage(
            node_id,
            response.damaged_range_count,
            tuple(
                dataclass_from_proto(DamagedRange, damaged_range, node_id=node_id)
                for damaged_range in response.damaged_ranges
            ),
            tuple(
                dataclass_from_proto(NodeProblem, problem, node_id=node_id)
                for problem in response.problems
            ),
            security if response.HasField("security") else None,
        )

    async def _describe_stored_replicas(
        self, address: str, request: pb.DescribeReplicasRequest
    ) -> pb.DescribeReplicasResponse:
        """Ask one node to describe its replicas, and retry while a quota throttles the call."""
        policy = self._metadata.policy
        retry_budget = RetryBudget(self._metadata.environment, policy.total_timeout_ms)
        while True:
            try:
                return await self._connection_to(address).unary(
                    request, pb.DescribeReplicasResponse, policy.request_timeout_ms
                )
            except ClientError as error:
                is_throttled = error.reason == Reason.QUOTA_EXCEEDED.name
                if not (is_throttled and await retry_budget.pause(error.retry_after_ms)):
                    raise

    def _connection_to(self, address: str) -> NodeConnection:
        """Return the connection to "host:port". Raises TypeError or ValueError."""
        check_text(address=address)
        return self._metadata.connections.to(*parse_bootstrap([address]))

    async def describe_replicas(self, topic: str = "") -> list[ReplicaDescription]:
        """Collect the replicas of all live nodes. A node that does not answer is left out.

        Args:
            topic: Report only this topic. By default all topics are reported.

        Returns:
            The replicas, sorted by topic, partition and node.

        Raises:
            TopicUnknown: The topic does not exist.
        """
        if topic:
            with suppress(PermissionDenied):  # This call only detects a misspelt name.
                await self.describe_topic(topic)
        live_nodes = [node for node in (await self.describe_cluster()).nodes if node.live]
        replicas_or_errors = await asyncio.gather(
            *(self.describe_node(node.address, topic) for node in live_nodes),
            return_exceptions=True,
        )
        replicas: list[ReplicaDescription] = []
        for replicas_or_error in replicas_or_errors:
            if isinstance(replicas_or_error, NodeReplicas):
                replicas += replicas_or_error.replicas
            elif not isinstance(replicas_or_error, ClientError):
                raise replicas_or_error
        return sorted(
            replicas, key=lambda replica: (replica.topic, replica.partition, replica.node_id)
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
        """Make one replica a partition's only replica, after its majority is permanently lost.

        Records that only the lost replicas had are lost. The node refuses while it is in contact
        with a majority. It does not compare its replica with other surviving ones, so first make a
        dry run on each of `Recovery.other_nodes`, and choose the best.

        Args:
            address: The address of the node with the surviving replica, as "host:port".
            topic: The name of the topic.
            partition: The number of the partition.
            accept_data_loss: The confirmation "TOPIC/PARTITION". A dry run does not need it.
            dry_run: If True, report what would be kept and change nothing.

        Returns:
            What the partition continues with.
        """
        check_text(topic=topic, accept_data_loss=accept_data_loss)
        connection = self._connection_to(address)
        response = await connection.unary(
            pb.ForceRecoverPartitionRequest(
                topic=topic,
                partition=checked_uint32("partition", partition),
                node_id=(await connection.ready()).node_id,
                dry_run=dry_run,
                accept_data_loss=accept_data_loss,
            ),
            pb.ForceRecoverResponse,
            self._metadata.policy.request_timeout_ms,
        )
        return _recovery_from_proto(response)

    async def force_recover_cluster(
        self, address: str, *, accept_data_loss: str = "", dry_run: bool = False
    ) -> Recovery:
        """Make one controller the only replica of the metadata, after its majority is lost.

        This works like `force_recover`. It also works while the node cannot finish starting.

        Args:
            address: The address of the surviving controller, as "host:port".
            accept_data_loss: The cluster's id, as a confirmation. A dry run does not need it.
            dry_run: If True, report what would be kept and change nothing.

        Returns:
            What the metadata continues with.
        """
        check_text(accept_data_loss=accept_data_loss)
        connection = self._connection_to(address)

        async def call(request: pb.ForceRecoverMetadataRequest) -> pb.ForceRecoverResponse:
            return await connection.unary(
                request,
                pb.ForceRecoverResponse,
                self._metadata.policy.request_timeout_ms,
                handshake=False,
            )

        dry_run_response = await call(pb.ForceRecoverMetadataRequest(dry_run=True))
        if dry_run:
            return _recovery_from_proto(dry_run_response)
        return _recovery_from_proto(
            await call(
                pb.ForceRecoverMetadataRequest(
                    node_id=dry_run_response.survivor.node_id, accept_data_loss=accept_data_loss
                )
            )
        )


def _recovery_from_proto(response: pb.ForceRecoverResponse) -> Recovery:
    return dataclass_from_proto(
        Recovery,
        response,
        survivor=dataclass_from_proto(RecoveryMember, response.survivor),
        left_behind=tuple(
            dataclass_from_proto(RecoveryMember, member) for member in response.left_behind
        ),
        other_nodes=tuple(
            dataclass_from_proto(RecoveryNode, node) for node in response.other_nodes
        ),
        end_slot=response.end_slot,
    )


async def _trim_at_leader(
    leader: NodeConnection, trims: Sequence[log_service_pb2.PartitionTrim], timeout_ms: float
) -> Sequence[log_service_pb2.PartitionTrimmed]:
    response = await leader.unary(
        log_service_pb2.TrimPartitionsRequest(trims=trims),
        log_service_pb2.TrimPartitionsResponse,
        timeout_ms,
    )
    return response.results


def _topic_from_proto(
    topic: log_service_pb2.TopicMetadata, config: tuple[ConfigValue, ...] = ()
) -> TopicDescription:
    partitions = tuple(
        dataclass_from_proto(PartitionDescription, partition) for partition in topic.partitions
    )
    return TopicDescription(topic.name, topic.topic_id, partitions, config, topic.dense_offsets)


def _new_consumer(*arguments: Any, **options: Any) -> Consumer:
    """Create a consumer, importing its modules only now because few `Admin` methods need one."""
    from streamlog.client.consume.consumer import Consumer

    return Consumer(*arguments, **options)
