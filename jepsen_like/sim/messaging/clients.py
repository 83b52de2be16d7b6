"""This module keeps connections open on the nodes of a messaging seed, and leads them to the end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.messaging import evidence as seen
from jepsen_like.sim.messaging.checks import missing
from jepsen_like.sim.messaging.connection import USER, Connection, Load
from jepsen_like.sim.messaging.remains import remains
from replication.errors import ReplicationError
from replication.group import ReplicatedGroup
from streamlog.client import Client, TopicExists
from streamlog.model.messaging.arguments import DELAYED_TYPE
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.node.parts import NodeParts

CONNECTIONS: Final = 3
LOOK_S: Final = 0.2
STEP_WITHIN_S: Final = 45.0
SPECIALS: Final[tuple[dict[str, Any], ...]] = (
    {"x-message-ttl": 200},
    {"x-max-length": 3},
    {"x-max-length-bytes": 12, "x-message-ttl": 1_000},
    {"x-max-length": 4, "x-overflow": "reject-publish"},
    {"x-max-length-bytes": 16, "x-overflow": "reject-publish"},
    {"x-max-priority": 2},
    {"x-max-priority": 2, "x-message-ttl": 500, "x-max-length": 6},
)

Until = Callable[[str, float, Callable[[], str | None]], None]
"""Runs the simulation until a function names nothing more to wait for, or fails the seed."""


class MessagingClients:
    """This class replaces the connections that were dropped or that died with their nodes."""

    def __init__(self, cluster: SimCluster, workload: Workload, until: Until) -> None:
        self._cluster, self._scheduler, self._until = cluster, workload.scheduler, until
        self._rng = rng = self._scheduler.random("messaging")
        self._process = workload.client("messenger", USER)
        self._client = Client(workload.addresses, environment=self._process.environment)
        options = workload.options
        # A wrong clock could postpone a delayed message until long after the run.
        has_delays = rng.random() < 0.5 and not any("clock" in each for each in options.faults)
        self.load = Load(
            options,
            workload.trace,
            rng,
            workload.defects,
            rng.choice(SPECIALS),
            has_delays,
            self._provoke,
        )
        self._drop_rate = rng.choice([0.0, 0.05, 0.15])
        self._provoke_rate = rng.choice([0.0, 0.08, 0.2]) if options.faults else 0.0
        self._fabric = workload.fabric

    def create(self) -> asyncio.Task[None]:
        """Start a task that creates the topic."""

        async def create() -> None:
            with suppress(TopicExists):
                await self._client.admin().create_topic(
                    seen.LOG, partitions=1, replication_factor=self.load.options.replication_factor
                )

        return self._process.loop.create_task(create())

    def start(self) -> None:
        """Declare the permanent queues, and then start the load."""
        self.load.trace.add("messenger", f"{seen.SPECIAL} has the arguments {self.load.special}")
        first = self._connect()
        assert first is not None
        first.start(partial(self._declare, first))
        self._until("not declared", STEP_WITHIN_S, self._busy)
        first.life.loop.call_soon(first.drop)
        self._disturb()

    def finish(self) -> asyncio.Task[None]:
        """Drain the queues, close all connections, and start a task that reads the topic."""
        self._until("calls are not answered", STEP_WITHIN_S, self._busy)
        self._until("consumers get no messages", STEP_WITHIN_S, partial(self._unfinished, []))
        self._until("not delivered", STEP_WITHIN_S, self._undelivered)
        for each in self.load.connections:
            each.life.loop.call_soon(each.drop)
        self._until("not cleaned up", STEP_WITHIN_S, lambda: next(remains(self._nodes()), None))
        return self._process.loop.create_task(self._read_topic())

    async def _declare(self, connection: Connection) -> None:
        await connection.open()
        session = connection.session
        await session.declare_queue(seen.FORWARDED)
        await session.bind(seen.FANOUT, QUEUE, seen.FORWARDED, "")
        await session.bind(seen.TO_LOG, EXCHANGE, seen.FANOUT, "")
        if self.load.has_delays:
            arguments: dict[str, Any] = {"x-delayed-type": "fanout"}
            await session.declare_exchange(seen.DELAYED, DELAYED_TYPE, arguments=arguments)
            await session.bind(seen.DELAYED, QUEUE, seen.FORWARDED, "")
        await connection.change(seen.STEADY_KEY, seen.TO_LOG, binds=True)
        await connection.declare(seen.PLAIN)
        await connection.declare(seen.SPECIAL)

    async def _read_topic(self) -> None:
        records = self._client.read(seen.LOG)
        self.load.evidence.logged = [int(each.value or 0) async for each in records]

    def _nodes(self) -> list[NodeParts]:
        lives = [node.life for node in self._cluster.members() if node.life and node.is_serving]
        return [life.node.parts for life in lives if life.node.parts]

    def _living(self) -> list[Connection]:
        self.load.connections = [each for each in self.load.connections if each.life.loop.alive]
        return self.load.connections

    def _connect(self) -> Connection | None:
        serving = [(n.node_id, n.life) for n in self._cluster.members() if n.life and n.is_serving]
        return Connection(self.load, *self._rng.choice(serving)) if serving else None

    def _disturb(self) -> None:
        if self.load.is_calm:
            return
        if (living := self._living()) and self._rng.random() < self._drop_rate:
            victim = self._rng.choice(living)
            victim.life.loop.call_soon(victim.drop)
        while len(living) < CONNECTIONS and (new := self._connect()):
            new.start(new.work)
        self._scheduler.call_later(2 * LOOK_S * self._rng.random(), self._disturb)

    def _provoke(self) -> None:
        """Aim a fault at a request in flight, which the nemesis seldom hits."""
        if not self.load.is_calm and self._rng.random() < self._provoke_rate:
            commit_s = (self.load.options.sync_ms + self.load.options.delay_ms) / 1_000
            strike = self._rng.choice([self._break, self._break, self._depose])
            self._scheduler.call_later(4 * commit_s * self._rng.random(), strike)

    def _break(self) -> None:
        self.load.trace.add("messenger", "breaks connections")
        for connection in list(self._fabric.connections.values()):
            for at_client in (False, True):
                if self._rng.random() < 0.4:
                    connection.break_side(at_client, "connection reset")

    def _depose(self) -> None:
        self.load.trace.add("messenger", "moves leaders")
        for node in self._cluster.members():
            if node.is_serving and node.life and (parts := node.life.node.parts):
                catalog, queues = parts.messaging.core.replicas, parts.queues.coordinators
                led = [each.group for each in catalog.coordinators() if each.leads]
                for group in led + [each.group for each in queues.coordinators() if each.leads]:
                    if self._rng.random() < 0.5:
                        node.life.loop.create_task(self._hand_over(group))

    async def _hand_over(self, group: ReplicatedGroup) -> None:
        """Move the catalog's leader or some hosts, while their former node keeps its clients."""
        if others := [each for each in group.membership.voters if each.node_id != group.leader]:
            with suppress(ReplicationError):
                await group.transfer_leadership(self._rng.choice(others).node_id)

    def _busy(self) -> str | None:
        return next((c.name for c in self._living() if not all(t.done() for t in c.tasks)), None)

    def _unfinished(self, finishing: list[Connection]) -> str | None:
        if not self._living() and (new := self._connect()):
            new.start(new.open)
        for each in self.load.connections:
            if each.is_open and each not in finishing:
                finishing.append(each)
                each.start(each.finish)
        return self._busy() if self.load.connections else "no node serves"

    def _undelivered(self) -> str | None:
        queues = [
            q for n in self._nodes() for q in n.messaging.core.mirror.topology.queues.values()
        ]
        return next(missing(self.load.evidence, {each.queue_id for each in queues}), None)
