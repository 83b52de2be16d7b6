"""Defines `DataPlane`, through which all protocols of a node append to and read partitions."""

from __future__ import annotations

import logging
from functools import partial

from replication.cluster_clock import ClusterClock
from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import run_periodically
from replication.ports import Ports, Service
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.node import NodeConfig
from streamlog.partitions import watermarks
from streamlog.partitions.append import Appender
from streamlog.partitions.cleaner import Cleaner
from streamlog.partitions.cleaning_status import CleaningStatus, cleaning_status
from streamlog.partitions.conversion import BatchConverter
from streamlog.partitions.counters import TrafficCounters
from streamlog.partitions.deduplication import Deduplicator
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partitions import LocalPartitions
from streamlog.partitions.racks import RackRouter
from streamlog.partitions.record_ids import RecordIdIndexes
from streamlog.partitions.retention import RetentionEnforcer
from streamlog.partitions.tiering.replica import TieringResources
from streamlog.partitions.tiering.service import TieringScheduler
from streamlog.serving.budget import ByteBudget
from streamlog.serving.handlers import HandlerFactory
from streamlog.storage.segments.orders import LogsToClean
from streamlog.storage.tier.cache import RemoteCache

_LOG = logging.getLogger(__name__)


class DataPlane:
    """The partitions of a node, with the ways to append to them, read them and call their leaders.

    All protocols use the same instance, so they share its memory budgets and its counters.
    """

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        clock: ClusterClock,
        cluster: Cluster,
        raft: GroupHost,
        counters: TrafficCounters,
        logs_to_clean: LogsToClean,
        remote: RemoteCache,
    ) -> None:
        config = settings.current
        view = cluster.view
        self._settings = settings
        self._cluster = cluster
        self._clock = clock
        self._tasks = TaskOwner(log_task_failure)
        self.counters = counters
        self.partitions = LocalPartitions(config.node_id, view, raft)
        deduplicator = Deduplicator(RecordIdIndexes(view, clock, ports.worker, self._tasks))
        self.appender = Appender(view, clock, ports.worker, deduplicator, counters)
        self.produce_budget = ByteBudget(config.node_inflight_bytes)
        """Bounds the bytes of batches that were received and are not answered yet."""
        self.fetch_budget = ByteBudget(config.fetch_buffer_bytes)
        """Bounds the bytes that are being read from disk for clients."""
        self.conversions = BatchConverter(ports.worker)
        self.leader_calls = PartitionLeaderCalls(
            config.node_id, view, raft, self.partitions, ports.network, log_task_failure
        )
        self.racks = RackRouter(config.node_id, view, raft, self.leader_calls, self._tasks)
        self.remote_cache = remote
        tiering_resources = TieringResources(remote.store, settings, clock, ports.random)
        self.tiering = TieringScheduler(tiering_resources, view, raft, self.partitions, self._tasks)
        self.retention = RetentionEnforcer(cluster, raft, self.partitions, clock, self.tiering)
        self.cleaner = Cleaner(settings, view, raft, logs_to_clean, clock, ports.random)
        settings.on_change(self._resize_budgets)

    def services(self, handlers: HandlerFactory) -> list[Service]:
        """Return the services that other nodes call."""
        watermarks_handler = handlers.stream(partial(watermarks.serve_watermarks, self.partitions))
        return [
            Service(watermarks.SERVICE, {}, {"Watermarks": watermarks_handler}, nodes_only=True),
            self.leader_calls.service(),
        ]

    def cleaning_status_of(self, group: ReplicatedGroup) -> CleaningStatus | None:
        """Describe the cleaning of a replica, or return None if nothing cleans it."""
        if (topic := self._cluster.view.topic_by_id(group.creation.topic_id)) is None:
            return None
        now_ms = self._clock.monotonic_ms()
        return cleaning_status(group, topic.config, self.cleaner, self.retention, now_ms)

    def start(self) -> None:
        """Start retention, the cleaner and tiering. Call this once the node has the cluster metadata."""
        self._cluster.on_replica_removed(self.partitions.close_if_replica_removed)
        self._tasks.start(
            run_periodically(
                self.retention.apply_to_all_replicas,
                lambda: self._settings.current.retention_check_ms,
            ),
            "retention",
        )
        self._tasks.start(self.cleaner.run(), "cleaner")
        self.tiering.start()

    async def stop(self) -> None:
        """Stop the background work, and fail the open calls to other nodes."""
        await self._tasks.stop()
        await self.remote_cache.stop()
        await self.leader_calls.stop()

    def _resize_budgets(self, new_config: NodeConfig) -> None:
        self.produce_budget.set_limit(new_config.node_inflight_bytes)
        self.fetch_budget.set_limit(new_config.fetch_buffer_bytes)


def log_task_failure(error: BaseException) -> None:
    """Log the exception that ended a background task."""
    _LOG.error("broker_task_failed", exc_info=error)
