"""This module has the parts that the seeds of all messaging protocols share."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import Life, SimCluster
from jepsen_like.sim.messaging import evidence as seen
from replication.errors import ReplicationError
from replication.group import ReplicatedGroup
from replication.ports import ANONYMOUS, IncomingCall
from streamlog.access.authenticator import AuthenticatedUser
from streamlog.client import Client, ClientError, TopicExists
from streamlog.messaging.session import MessagingSession
from streamlog.model.access.rules import AccessRule
from streamlog.model.errors import Reason, StreamlogError
from streamlog.node.parts import NodeParts

USER: Final = "messenger"
STEP_WITHIN_S: Final = 45.0

Until = Callable[[str, float, Callable[[], str | None]], None]
"""Runs the simulation until a function names nothing more to wait for, or fails the seed."""


class Stage:
    """The stage gives clients a process, a topic, sessions, and faults that aim at their requests."""

    def __init__(self, cluster: SimCluster, workload: Workload, rng: random.Random) -> None:
        self._cluster, self._scheduler, self._rng = cluster, workload.scheduler, rng
        self.options, self.trace = workload.options, workload.trace
        self._fabric, self._defects = workload.fabric, workload.defects
        self.process = workload.client("messenger", USER)
        self._client = Client(workload.addresses, environment=self.process.environment)
        self.commit_s = (self.options.sync_ms + self.options.delay_ms) / 1_000
        self.strikes = [self._break, self._break, self.depose]
        self.provoke_rate = 0.0
        self.is_calm = False

    def spawn(self, work: Awaitable[None]) -> asyncio.Task[None]:
        """Run work in the clients' process. An exception fails the seed."""

        async def run() -> None:
            try:
                await work
            except Exception as error:
                self._defects.append(f"a client failed: {error!r}")

        return self.process.loop.create_task(run())

    def create(self) -> asyncio.Task[None]:
        """Start a task that creates the topic."""

        async def create() -> None:
            admin, factor = self._client.admin(), self.options.replication_factor
            while True:
                try:
                    with suppress(TopicExists):
                        await admin.create_topic(seen.LOG, partitions=1, replication_factor=factor)
                    return
                except ClientError as error:  # Nodes that have just registered may not seem alive.
                    if error.reason != Reason.INVALID_REPLICATION_FACTOR.name:
                        raise
                await asyncio.sleep(0.1)

        return self.process.loop.create_task(create())

    async def read_topic(self) -> list[int]:
        """Return the numbers of the messages in the topic."""
        return [int(each.value or 0) async for each in self._client.read(seen.LOG)]

    def hosts(self) -> list[str]:
        """Return the host names of all nodes that are not retired."""
        return [each.host for each in self._cluster.members()]

    def serving(self) -> list[tuple[int, Life]]:
        """Return the id and the process of each node that serves."""
        return [(n.node_id, n.life) for n in self._cluster.members() if n.life and n.is_serving]

    def nodes(self) -> list[NodeParts]:
        """Return the parts of each node that serves."""
        return [life.node.parts for _, life in self.serving() if life.node.parts]

    async def open(
        self, parts: NodeParts, on_end: Callable[[StreamlogError], None]
    ) -> MessagingSession:
        """Log in and open a session. Call this on the node's event loop."""
        call = IncomingCall("/Simulated/Connection", ANONYMOUS, "clients", "ipv4:127.0.0.1:1")
        if self.options.closed:
            login = parts.access.create_session(call)
            login.record_login(call, AuthenticatedUser(USER, "certificate"))
            call = login.call_for_method(call.method, AccessRule(), "")
        return await parts.messaging.open_session(call, "/", {}, on_end)

    def provoke(self) -> None:
        """Sometimes aim a fault at a request in flight, which the nemesis seldom hits."""
        if not self.is_calm and self._rng.random() < self.provoke_rate:
            strike = self._rng.choice(self.strikes)
            self._scheduler.call_later(4 * self.commit_s * self._rng.random(), strike)

    def _break(self) -> None:
        self.trace.add("messenger", "breaks connections")
        for connection in list(self._fabric.connections.values()):
            for at_client in (False, True):
                if self._rng.random() < 0.4:
                    connection.break_side(at_client, "connection reset")

    def depose(self) -> None:
        """Move about half of the leaders of the catalog and of the queues."""
        self.trace.add("messenger", "moves leaders")
        for node in self._cluster.members():
            if node.is_serving and node.life and (parts := node.life.node.parts):
                catalog, queues = parts.messaging.core.catalog_replicas, parts.queues.coordinators
                led = [each.group for each in catalog.coordinators() if each.is_leading]
                for group in led + [
                    each.group for each in queues.coordinators() if each.is_leading
                ]:
                    if self._rng.random() < 0.5:
                        node.life.loop.create_task(self._hand_over(group))

    async def _hand_over(self, group: ReplicatedGroup) -> None:
        """Move the catalog's leader or some hosts, while their former node keeps its clients."""
        if others := [each for each in group.membership.voters if each.node_id != group.leader]:
            with suppress(ReplicationError):
                await group.transfer_leadership(self._rng.choice(others).node_id)
