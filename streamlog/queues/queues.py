"""The parts that serve queues on a node, wired to each other."""

from __future__ import annotations

from replication.cluster_clock import ClusterClock
from replication.group import GroupHost
from replication.log import EntryCodec
from replication.ports import Ports, Service
from streamlog.cluster.cluster import Cluster
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.protocols.native.broker import Broker
from streamlog.queues.coordinator import QueueCoordinators, log_failure
from streamlog.queues.holds import Holds
from streamlog.queues.logs import Logs
from streamlog.queues.schedule.coordinator import ScheduleCoordinators
from streamlog.queues.schedule.service import ScheduleService
from streamlog.queues.service import QueueService


class Queues:
    """Of one node."""

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        clock: ClusterClock,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        broker: Broker,
    ) -> None:
        node_id, view = settings.now.node_id, cluster.view
        self.calls = LeaderCalls(node_id, view, host, broker.partitions, ports.network, log_failure)
        """Kafka's listener also calls the leaders of partitions through it."""
        logs = Logs(self.calls, cluster, broker, clock, ports.worker)
        self.coordinators = QueueCoordinators(
            settings, cluster, host, codec, clock, logs, ports.random
        )
        broker.queue_sampler.running = self.coordinators.running
        self.service = QueueService(node_id, view, self.calls, self.coordinators)
        broker.retention.gather_holds = Holds(view, self.calls).gather
        self.schedules = ScheduleCoordinators(settings, cluster, host, codec, clock, logs)
        self._schedule_service = ScheduleService(view, self.calls, self.schedules)

    def services(self) -> list[Service]:
        """For the listeners."""
        return [self.service.service(), self._schedule_service.service(), self.calls.service()]

    async def start(self) -> None:
        """The node knows its metadata already."""
        await self.coordinators.start()
        await self.schedules.start()

    async def stop(self) -> None:
        """Calls that wait fail, and are repeated at other nodes."""
        await self.coordinators.stop()
        await self.schedules.stop()
        await self.calls.stop()
