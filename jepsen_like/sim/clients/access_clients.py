"""This module runs the `jepsen_like.access` workload in a simulation of a secured cluster."""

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
    """The access workload's clients share one process, and have their own history.

    Create this object before the nodes start, because it gives them the administrator's password.
    """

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
        """Start a task that creates the users of all clients."""
        return self._loop.create_task(self.load.prepare(list(users.entries(self._options))))

    def start(self) -> None:
        """Start to change permissions and to use them."""
        self._working = self._loop.create_task(self.load.work())

    def finish(self) -> asyncio.Task[None]:
        """Stop the workload, and return a task that reads what was stored."""
        self.load.working = False
        return self._loop.create_task(self._finish())

    async def _finish(self) -> None:
        await self._working
        await self.load.drain()
