"""The broker of one node: binds the public services to the parts that do the work.

Until the node has joined its cluster (`start`), calls end with METADATA_UNAVAILABLE, which
clients retry: the listener must be up before, because nodes find each other through it.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from google.protobuf.message import Message

from replication.cluster_clock import ClusterClock
from replication.group import GroupHost
from replication.intervals import run_rounds
from replication.ports import (
    Call,
    Disk,
    Network,
    ServerStream,
    Service,
    StreamHandler,
    UnaryHandler,
    Worker,
)
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.problems import NodeProblems
from streamlog.groups.groups import Groups
from streamlog.groups.lag import GroupLagReader
from streamlog.groups.service import GroupService
from streamlog.groups.watch import GroupWatch
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.node import NodeConfig
from streamlog.partitions import watermarks
from streamlog.partitions.compression import BatchRecoder
from streamlog.partitions.counters import BrokerCounters
from streamlog.partitions.deduplication import Deduplicator
from streamlog.partitions.offsets import list_offsets
from streamlog.partitions.partitions import Partitions
from streamlog.partitions.racks import Racks
from streamlog.partitions.record_ids import RecordIds
from streamlog.partitions.retention import Retention
from streamlog.protocols.native.access_service import AccessService
from streamlog.protocols.native.admin import AdminService
from streamlog.protocols.native.fetch import FetchService
from streamlog.protocols.native.metadata import MetadataService
from streamlog.protocols.native.metric_history import MetricHistory
from streamlog.protocols.native.operations import OperationsService
from streamlog.protocols.native.produce import ProduceService
from streamlog.protocols.native.recovery import RecoveryService
from streamlog.protocols.native.replicas import ReplicaService
from streamlog.protocols.native.trim import trim_partitions
from streamlog.serving.budget import ByteBudget
from streamlog.serving.error_mapping import parse, to_call_failed, to_streamlog_error
from streamlog.storage.damage import DamageReports
from streamlog.storage.validation import BatchValidator
from streamlog.v1 import access_service_pb2, admin_service_pb2, group_service_pb2, log_service_pb2

_LOG = logging.getLogger(__name__)

RequestT = TypeVar("RequestT", bound=Message)
ResponseT = TypeVar("ResponseT", bound=Message)


class Broker:
    """The public services of one node."""

    def __init__(
        self,
        metadata: MetadataService,
        admin: AdminService,
        produce: ProduceService,
        fetch: FetchService,
        partitions: Partitions,
        cluster: Cluster,
        retention: Retention,
        replicas: ReplicaService,
        recovery: RecoveryService,
        operations: OperationsService,
        groups: GroupService,
        group_watch: GroupWatch,
        history: MetricHistory,
        settings: LiveSettings,
        access: AccessService,
        tasks: TaskOwner,
    ) -> None:
        self._access = access
        self.retention = retention
        self._replicas = replicas
        self._recovery = recovery
        self._operations = operations
        self._groups = groups
        self.group_coordinators = groups.routing
        self.group_watch = group_watch
        """To be looked at."""
        self._history = history
        self.queue_sampler = history.queue_sampler
        self._settings = settings
        self._tasks = tasks
        self._metadata = metadata
        self._admin = admin
        self._produce = produce
        self._fetch = fetch
        self.produce_budget, self.fetch_budget = produce.node_budget, fetch.disk_budget
        """Of the node: all protocols share them, as they do the next three."""
        self.racks = fetch.racks
        self.conversions = fetch.conversions
        self.partitions = partitions
        self._cluster = cluster
        self._open = False

    async def start(self) -> None:
        """Take calls from now on."""
        self._cluster.on_replicas_changed(self.partitions.drop_removed)
        self._tasks.start(
            run_rounds(self.retention.round, lambda: self._settings.now.retention_check_ms),
            "retention",
        )
        self._tasks.start(
            run_rounds(self._survey_groups, lambda: self._settings.now.groups_survey_ms),
            "lag and alarms of groups",
        )
        self._open = True

    async def _survey_groups(self) -> None:
        await self.group_watch.round()
        if (report := self.group_watch.latest) is not None:
            self._history.surveyed(report.groups, self._settings.now.groups_survey_ms)
        await self._history.survey_queues(self._settings.now.groups_survey_ms)

    async def stop(self) -> None:
        """Take no more calls; streams end with the listener."""
        self._open = False
        await self._tasks.stop()
        await self.group_watch.close()

    def services(self) -> list[Service]:
        """For the listener."""
        log = log_service_pb2
        admin = admin_service_pb2
        return [
            Service(
                name="streamlog.v1.LogService",
                unary={
                    "Handshake": self._sync(log.HandshakeRequest, self._metadata.handshake),
                    "GetMetadata": self._called(log.GetMetadataRequest, self._get_metadata),
                    "InitProducer": self._unary(log.InitProducerRequest, self._init_producer),
                    "ListOffsets": self._called(log.ListOffsetsRequest, self._list_offsets),
                    "TrimPartitions": self._called(log.TrimPartitionsRequest, self._trim),
                },
                streams={
                    "Produce": self._stream(self._produce.serve),
                    "Fetch": self._stream(self._fetch.serve),
                },
            ),
            Service(
                name="streamlog.v1.AdminService",
                unary={
                    "CreateTopic": self._called(admin.CreateTopicRequest, self._admin.create_topic),
                    "AlterTopic": self._unary(admin.AlterTopicRequest, self._admin.alter_topic),
                    "AddPartitions": self._called(
                        admin.AddPartitionsRequest, self._admin.add_partitions
                    ),
                    "DeleteTopic": self._unary(admin.DeleteTopicRequest, self._admin.delete_topic),
                    "ListTopics": self._called(admin.ListTopicsRequest, self._admin.list_topics),
                    "DescribeTopic": self._unary(
                        admin.DescribeTopicRequest, self._admin.describe_topic
                    ),
                    "DescribeCluster": self._called(
                        admin.DescribeClusterRequest, self._describe_cluster
                    ),
                    "DescribeReplicas": self._unary(
                        admin.DescribeReplicasRequest, self._replicas.describe
                    ),
                    "GetMetricHistory": self._unary(
                        admin.GetMetricHistoryRequest, self._history.get
                    ),
                    "SetNodeCondition": self._unary(
                        admin.SetNodeConditionRequest, self._operations.set_node_condition
                    ),
                    "RemoveNode": self._unary(
                        admin.RemoveNodeRequest, self._operations.remove_node
                    ),
                    "SetControllers": self._unary(
                        admin.SetControllersRequest, self._operations.set_controllers
                    ),
                    "RaiseClusterVersion": self._unary(
                        admin.RaiseClusterVersionRequest, self._operations.raise_cluster_version
                    ),
                    "MovePartitions": self._unary(
                        admin.MovePartitionsRequest, self._operations.move_partitions
                    ),
                    "SetReplicationFactor": self._unary(
                        admin.SetReplicationFactorRequest, self._operations.set_replication_factor
                    ),
                    "ListMoves": self._unary(admin.ListMovesRequest, self._operations.list_moves),
                    "Rebalance": self._unary(admin.RebalanceRequest, self._operations.rebalance),
                    "ForceRecoverPartition": self._called(
                        admin.ForceRecoverPartitionRequest,
                        lambda call, asked: self._recovery.for_call(call).partition(asked),
                    ),
                    # Without its majority a node that starts does not get as far as to be open.
                    "ForceRecoverMetadata": self._called(
                        admin.ForceRecoverMetadataRequest,
                        lambda call, asked: self._recovery.for_call(call).metadata(asked),
                        early=True,
                    ),
                },
                streams={},
            ),
            self._group_service(),
            self._access_service(),
            Service(
                watermarks.SERVICE,
                {},
                {"Watermarks": self._stream(partial(watermarks.serve_watermarks, self.partitions))},
                nodes_only=True,
            ),
        ]

    def _access_service(self) -> Service:
        pb, access = access_service_pb2, self._access
        return Service(
            name="streamlog.v1.AccessService",
            unary={
                "WhoAmI": self._called(pb.WhoAmIRequest, access.who_am_i),
                "DescribeAccess": self._unary(pb.DescribeAccessRequest, access.describe),
                "AlterAccess": self._called(pb.AlterAccessRequest, access.alter),
                "CheckAccess": self._unary(pb.CheckAccessRequest, access.check),
            },
            streams={"Login": access.login},
        )

    def _group_service(self) -> Service:
        pb, of = group_service_pb2, self._of_groups
        return Service(
            name="streamlog.v1.GroupService",
            unary={
                "FindCoordinator": of(pb.FindCoordinatorRequest, GroupService.find_coordinator),
                "CommitOffsets": of(pb.CommitOffsetsRequest, GroupService.commit_offsets),
                "FetchOffsets": of(pb.FetchOffsetsRequest, GroupService.fetch_offsets),
                "ListGroups": of(pb.ListGroupsRequest, GroupService.list_groups),
                "DescribeGroup": of(pb.DescribeGroupRequest, GroupService.describe_group),
                "ResetOffsets": of(pb.ResetOffsetsRequest, GroupService.reset_offsets),
                "DeleteOffsets": of(pb.DeleteOffsetsRequest, GroupService.delete_offsets),
                "DeleteGroup": of(pb.DeleteGroupRequest, GroupService.delete_group),
            },
            streams={"Membership": self._stream(self._groups.membership)},
        )

    async def _init_producer(
        self, request: log_service_pb2.InitProducerRequest
    ) -> log_service_pb2.InitProducerResponse:
        del request
        producer_id = await self._cluster.allocate_producer_id()
        return log_service_pb2.InitProducerResponse(producer_id=producer_id, producer_epoch=0)

    async def _get_metadata(
        self, call: Call, request: log_service_pb2.GetMetadataRequest
    ) -> log_service_pb2.GetMetadataResponse:
        return self._metadata.for_call(call).get_metadata(request)

    async def _describe_cluster(
        self, call: Call, _: admin_service_pb2.DescribeClusterRequest
    ) -> admin_service_pb2.DescribeClusterResponse:
        return self._metadata.for_call(call).describe_cluster()

    async def _list_offsets(
        self, call: Call, request: log_service_pb2.ListOffsetsRequest
    ) -> log_service_pb2.ListOffsetsResponse:
        return await list_offsets(self.partitions.for_call(call), request)

    async def _trim(
        self, call: Call, request: log_service_pb2.TrimPartitionsRequest
    ) -> log_service_pb2.TrimPartitionsResponse:
        timeout_ms = self._settings.now.request_timeout_ms
        partitions = self.partitions.for_call(call)
        return await trim_partitions(partitions, self._cluster.view, request, timeout_ms)

    # Handlers of bytes.

    def _called(
        self,
        kind: type[RequestT],
        handler: Callable[[Call, RequestT], Awaitable[ResponseT]],
        *,
        early: bool = False,
    ) -> UnaryHandler:
        """`early`: answer also before the node has joined its cluster."""

        async def handle(call: Call, data: bytes) -> bytes:
            try:
                if not early:
                    self._check_open()
                response = await handler(call, parse(kind, data))
            except Exception as error:
                raise to_call_failed(to_streamlog_error(error)) from error
            return response.SerializeToString()

        return handle

    def _unary(
        self, kind: type[RequestT], handler: Callable[[RequestT], Awaitable[ResponseT]]
    ) -> UnaryHandler:
        """Of what is answered alike whoever calls."""
        return self._called(kind, lambda _, request: handler(request))

    def _of_groups(
        self,
        kind: type[RequestT],
        method: Callable[[GroupService, RequestT], Awaitable[ResponseT]],
    ) -> UnaryHandler:
        return self._called(
            kind, lambda call, request: method(self._groups.for_call(call), request)
        )

    def _sync(self, kind: type[RequestT], handler: Callable[[RequestT], ResponseT]) -> UnaryHandler:
        async def call(request: RequestT) -> ResponseT:
            return handler(request)

        return self._unary(kind, call)

    def _stream(self, handler: StreamHandler) -> StreamHandler:
        async def handle(stream: ServerStream) -> None:
            try:
                self._check_open()
            except StreamlogError as error:
                raise to_call_failed(error) from error
            await handler(stream)

        return handle

    def _check_open(self) -> None:
        if not self._open:
            raise StreamlogError(
                Reason.METADATA_UNAVAILABLE,
                "the node has not joined its cluster yet, or is stopping",
                retry_after_ms=200,
            )


def build_broker(
    settings: LiveSettings,
    group_host: GroupHost,
    cluster: Cluster,
    groups: Groups,
    clock: ClusterClock,
    disk: Disk,
    network: Network,
    damage: DamageReports,
    problems: NodeProblems,
    counters: BrokerCounters,
    appended_bytes: Callable[[], int],
    login: StreamHandler,
    worker: Worker,
) -> Broker:
    """Compose the broker of a node; it tells `damage` and `problems`, and counts what it does in `counters`.
    `appended_bytes`: to all logs of the node so far."""
    config = settings.now
    partitions = Partitions(config.node_id, cluster.view, group_host)
    metadata = MetadataService(settings, cluster.view, group_host)
    tasks = TaskOwner(lambda error: _LOG.error("broker_task_failed", exc_info=error))
    produce = ProduceService(
        cluster.view,
        partitions,
        BatchValidator(),
        BatchRecoder(),
        clock,
        ByteBudget(config.node_inflight_bytes),
        config.connection_inflight_bytes,
        counters,
        Deduplicator(RecordIds(cluster.view, clock, worker, tasks)),
    )
    racks = Racks(config.node_id, cluster.view, group_host, network, tasks)
    fetch = FetchService(
        partitions, racks, ByteBudget(config.fetch_buffer_bytes), counters, appended_bytes, worker
    )
    history = MetricHistory(metadata, cluster.view, clock)
    counters.step_of = history.step_of

    def rebudget(now: NodeConfig) -> None:
        produce.node_budget.set_limit(now.node_inflight_bytes)
        produce.stream_budget_bytes = now.connection_inflight_bytes
        fetch.disk_budget.set_limit(now.fetch_buffer_bytes)

    settings.on_change(rebudget)
    return Broker(
        metadata,
        AdminService(cluster, metadata),
        produce,
        fetch,
        partitions,
        cluster,
        Retention(cluster.view, group_host, clock),
        ReplicaService(config.node_id, metadata, cluster.view, group_host, disk, damage, problems),
        RecoveryService(settings, metadata, cluster.view, group_host),
        OperationsService(config.node_id, cluster, metadata, group_host),
        GroupService(config.node_id, groups, partitions, group_host, cluster.view, counters),
        GroupWatch(
            groups,
            GroupLagReader(config.node_id, partitions, group_host, cluster.view, network),
            cluster.view,
            clock,
        ),
        history,
        settings,
        AccessService(cluster, config.authentication, login),
        tasks,
    )
