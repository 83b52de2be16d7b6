"""Connects the parts that serve queues and scheduled messages on a node."""

from __future__ import annotations

from replication.cluster_clock import ClusterClock
from replication.group import GroupHost
from replication.log import EntryCodec
from replication.ports import Ports, Service
from streamlog.cluster.cluster import Cluster
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.data_plane import DataPlane
from streamlog.queues.coordinator import QueueCoordinators
from streamlog.queues.holds import RetentionHolds
from streamlog.queues.partition_server import PartitionServer
from streamlog.queues.schedule.coordinator import ScheduleCoordinators
from streamlog.queues.schedule.service import ScheduleService
from streamlog.queues.service import QueueService
from streamlog.queues.stream_groups.calls import StreamGroupCalls
from streamlog.queues.topic_access import TopicAccess
from streamlog.serving.handlers import HandlerFactory


class QueueSubsystem:
    """Owns a node's coordinators and gRPC services for queues and scheduled messages."""

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        clock: ClusterClock,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        data: DataPlane,
    ) -> None:
        node_id = settings.current.node_id
        view = cluster.view
        leader_calls = data.leader_calls
        self.partition_server = PartitionServer(data)
        self.topic_access = topic_access = TopicAccess(data, cluster)
        self.evict_topic = topic_access.evict_topic
        self.coordinators = QueueCoordinators(
            settings, cluster, host, codec, clock, topic_access, ports.random
        )
        self.service = QueueService(
            node_id, view, leader_calls, data.partitions, self.coordinators, ports.random
        )
        self.stream_groups = StreamGroupCalls(view, leader_calls, self.coordinators)
        data.retention.gather_holds = RetentionHolds(view, leader_calls).gather
        self.schedules = ScheduleCoordinators(settings, cluster, host, codec, clock, topic_access)
        self.schedule_service = ScheduleService(view, leader_calls, self.schedules, topic_access)

    def services(self, handlers: HandlerFactory) -> list[Service]:
        """Return QueueService and ScheduleService for the listeners."""
        return [self.service.service(handlers), self.schedule_service.service(handlers)]

    async def start(self) -> None:
        """Start the coordinators. The node must already have loaded its metadata."""
        await self.coordinators.start()
        await self.schedules.start()

    async def stop(self) -> None:
        """Stop the coordinators. Waiting calls fail, and are retried at other nodes."""
        await self.coordinators.stop()
        await self.schedules.stop()
