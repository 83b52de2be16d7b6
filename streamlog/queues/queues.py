"""The parts that serve queues on a node, wired to each other."""

from __future__ import annotations

from replication.group import GroupHost
from replication.log import EntryCodec
from replication.ports import Ports, Service
from streamlog.broker.broker import Broker
from streamlog.cluster.cluster import Cluster
from streamlog.model.settings.live import LiveSettings
from streamlog.queues.coordinator import QueueCoordinators, log_failure
from streamlog.queues.leader_calls import LeaderCalls
from streamlog.queues.logs import Logs
from streamlog.queues.service import QueueService


class Queues:
    """Of one node."""

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        broker: Broker,
    ) -> None:
        node_id, view = settings.now.node_id, cluster.view
        self._calls = LeaderCalls(
            node_id, view, host, broker.partitions, ports.network, log_failure
        )
        logs = Logs(self._calls, cluster, broker, ports.clock, ports.worker)
        self.coordinators = QueueCoordinators(
            settings, cluster, host, codec, ports.clock, logs, ports.random
        )
        self._service = QueueService(node_id, view, self._calls, self.coordinators)

    def services(self) -> list[Service]:
        """For the listeners."""
        return [self._service.service(), self._calls.service()]

    async def start(self) -> None:
        """The node knows its metadata already."""
        await self.coordinators.start()

    async def stop(self) -> None:
        """Calls that wait fail, and are repeated at other nodes."""
        await self.coordinators.stop()
        await self._calls.stop()
