"""Composes the public gRPC services of one node."""

from __future__ import annotations

from dataclasses import replace

from replication.cluster_clock import ClusterClock
from replication.group import GroupHost
from replication.intervals import run_periodically
from replication.ports import Ports, StreamHandler
from replication.tasks import TaskOwner
from streamlog.backup.cuts import BackupCutTaker
from streamlog.backup.erasures import ErasureCoordinators, ErasureRecorder
from streamlog.backup.restoring import StateRestorer
from streamlog.backup.service import BackupService
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.problems import NodeProblems
from streamlog.groups.groups import GroupCoordinators
from streamlog.groups.lag import GroupLagReader
from streamlog.groups.service import GroupService
from streamlog.groups.watch import GroupMonitor
from streamlog.messaging.messaging import MessagingRuntime
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.data_plane import DataPlane, log_task_failure
from streamlog.protocols.native.access import AccessService
from streamlog.protocols.native.admin.metric_history import MetricHistory
from streamlog.protocols.native.admin.operations import OperationsService
from streamlog.protocols.native.admin.recovery import RecoveryService
from streamlog.protocols.native.admin.replicas import ReplicaService
from streamlog.protocols.native.admin.service import admin_service
from streamlog.protocols.native.admin.topics import TopicService
from streamlog.protocols.native.log.erasure import ErasureService
from streamlog.protocols.native.log.fetch import FetchService
from streamlog.protocols.native.log.produce import ProduceService
from streamlog.protocols.native.log.service import log_service
from streamlog.protocols.native.messaging.service import MessagingService
from streamlog.protocols.native.metadata import MetadataService
from streamlog.protocols.native.records.service import RecordService
from streamlog.protocols.native.transactions import TransactionService
from streamlog.queues.queues import QueueSubsystem
from streamlog.registry.coordinator import Registry
from streamlog.registry.service import SchemaService
from streamlog.registry.validation import SchemaValidator
from streamlog.serving.handlers import HandlerFactory
from streamlog.storage.store import NodeStore
from streamlog.transactions.admin_service import TransactionAdminService
from streamlog.transactions.transactions import TransactionCoordinators


class NativeApi:
    """Builds, starts and stops all public gRPC services of a node.

    It also samples consumer group lag and queue metrics periodically, for GetMetricHistory.
    """

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        clock: ClusterClock,
        *,
        store: NodeStore,
        raft: GroupHost,
        cluster: Cluster,
        data: DataPlane,
        consumer_groups: GroupCoordinators,
        queues: QueueSubsystem,
        registry: Registry,
        transactions: TransactionCoordinators,
        erasures: ErasureCoordinators,
        messaging: MessagingRuntime,
        login: StreamHandler,
        problems: NodeProblems,
    ) -> None:
        node_id = settings.current.node_id
        view = cluster.view
        counters = data.counters
        self._settings = settings
        self._tasks = TaskOwner(log_task_failure)
        self._handlers = handlers = HandlerFactory()
        metadata_service = MetadataService(settings, view, raft)
        self._metric_history = MetricHistory(metadata_service, view, clock)
        self._metric_history.queue_sampler.get_running_queues = queues.coordinators.running_queues
        counters.metric_history_row_of = self._metric_history.current_traffic_counters
        group_service = GroupService(
            node_id, consumer_groups, data.partitions, raft, view, counters
        )
        self.group_coordinators = group_service.routing
        self.group_watch = GroupMonitor(
            consumer_groups, GroupLagReader(data.leader_calls), view, clock
        )
        produce_service = ProduceService(settings, data, clock, transactions.writes)
        fetch_service = FetchService(data, lambda: store.appended_bytes)
        erasure_recorder = ErasureRecorder(view, data.leader_calls, erasures, clock)
        erasure_service = ErasureService(
            settings,
            ports,
            view,
            metadata_service,
            data,
            store,
            queues.evict_topic,
            erasure_recorder,
        )
        log_grpc_service = log_service(
            handlers,
            settings,
            cluster,
            data.partitions,
            metadata_service,
            produce_service,
            fetch_service,
            erasure_service,
        )
        admin_grpc_service = admin_service(
            handlers,
            metadata_service,
            TopicService(cluster, metadata_service, messaging.core.hosts.check_unowned),
            OperationsService(node_id, cluster, metadata_service, raft, ports.worker),
            ReplicaService(
                node_id,
                metadata_service,
                view,
                raft,
                ports.disk,
                store.damage,
                problems,
                data.cleaning_status_of,
                clock,
                data.tiering.status,
            ),
            RecoveryService(settings, metadata_service, view, raft),
            self._metric_history,
        )
        schema_service = SchemaService(view, data.leader_calls, registry)
        data.appender.schemas = validator = SchemaValidator(
            schema_service, ports.worker, self._tasks
        )
        self.records = RecordService(
            settings,
            replace(ports, clock=clock),
            [log_grpc_service, admin_grpc_service],
            view,
            validator,
        )
        backed_up_coordinators = (
            consumer_groups,
            queues.coordinators,
            queues.schedules,
            registry,
            erasures,
            messaging.core.catalog_replicas,
            messaging.core.session_replicas,
        )
        cut_taker = BackupCutTaker(
            cluster,
            data.leader_calls,
            clock,
            ports.random,
            transactions,
            backed_up_coordinators,
            queues.topic_access.trim_holds,
        )
        restorer = StateRestorer(
            cluster, data.leader_calls, consumer_groups, queues, registry, erasures, messaging.core
        )
        self._messaging_service = MessagingService(
            messaging, raft, data.leader_calls, ports.network
        )
        self.services = [
            log_grpc_service,
            admin_grpc_service,
            group_service.service(handlers),
            TransactionService(
                node_id,
                view,
                raft,
                clock,
                transactions,
                group_service.routing,
                consumer_groups.catalogs,
            ).service(handlers),
            AccessService(cluster, settings.current.authentication, login).service(handlers),
            self.records.service(handlers),
            *queues.services(handlers),
            schema_service.service(handlers),
            TransactionAdminService(view, data, transactions, consumer_groups, clock).service(
                handlers
            ),
            BackupService(view, data.partitions, ports.worker, cut_taker, restorer).service(
                handlers
            ),
            *self._messaging_service.services(handlers),
            *data.services(handlers),
        ]

    def start(self) -> None:
        """Start accepting gRPC calls. Call this only after the node has loaded the cluster metadata."""
        periodic_sampling = run_periodically(
            self._sample_group_and_queue_metrics, lambda: self._settings.current.groups_survey_ms
        )
        self._tasks.start(periodic_sampling, "lag and alarms of groups")
        self.records.start()
        self._handlers.start_accepting()

    async def stop(self) -> None:
        """Refuse new calls, and stop the background tasks. Open streams end when the listener closes."""
        self._handlers.stop_accepting()
        await self.records.stop()
        await self._messaging_service.stop()
        await self._tasks.stop()

    async def _sample_group_and_queue_metrics(self) -> None:
        interval_ms = self._settings.current.groups_survey_ms
        await self.group_watch.run_round()
        if (report := self.group_watch.latest_report) is not None:
            self._metric_history.record_group_lags(report.groups, interval_ms)
        await self._metric_history.sample_queues(interval_ms)
