"""The load of `jepsen_like.access` as one process of a closed simulation, with a history of its own."""

from __future__ import annotations

import asyncio
from functools import partial

from jepsen_like.access.load import AccessLoad
from jepsen_like.access.policy import with_password
from jepsen_like.checkers.recording import Recording
from jepsen_like.sim.clients import users
from jepsen_like.sim.clients.client_adapter import logged_in
from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from streamlog.access.access import ADMIN
from streamlog.access.ports import AccessPorts


class AccessClients:
    """To be made before nodes start: it gives them the admin's password."""

    def __init__(self, cluster: SimCluster, workload: Workload) -> None:
        admin, credential = with_password(ADMIN)
        for node in cluster.nodes.values():
            node.access = AccessPorts(admin_credentials=admin.credentials)
        client, scheduler = workload.client("access"), workload.scheduler
        self._loop, self._options = client.loop, workload.options
        self.load = AccessLoad(
            {node.node_id: node.address for node in cluster.nodes.values()},
            credential,
            partial(logged_in, client.environment),
            Recording(lambda: scheduler.now * 1_000),
            scheduler.random("access load"),
        )

    def prepare(self) -> asyncio.Task[None]:
        """Make the users of all clients."""
        return self._loop.create_task(self.load.prepare(list(users.entries(self._options))))

    def start(self) -> None:
        """Begin to change rights, and to try them."""
        self._working = self._loop.create_task(self.load.work())

    def finish(self) -> asyncio.Task[None]:
        """End that, and read what was stored."""
        self.load.working = False
        return self._loop.create_task(self._finish())

    async def _finish(self) -> None:
        await self._working
        await self.load.drain()
