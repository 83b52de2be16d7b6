"""This module keeps connections open on the nodes of a messaging seed, and leads them to the end."""

from __future__ import annotations

import asyncio
from contextlib import AbstractContextManager
from functools import partial
from typing import Any, Final

from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.messaging import evidence as seen
from jepsen_like.sim.messaging.checks import missing, violations
from jepsen_like.sim.messaging.connection import Connection, Load
from jepsen_like.sim.messaging.remains import remains
from jepsen_like.sim.messaging.stage import STEP_WITHIN_S, Stage, Until
from streamlog.model.messaging.arguments import DELAYED_EXCHANGE_TYPE
from streamlog.model.messaging.entries import EXCHANGE, QUEUE

CONNECTIONS: Final = 3
LOOK_S: Final = 0.2
SPECIALS: Final[tuple[dict[str, Any], ...]] = (
    {"x-message-ttl": 200},
    {"x-max-length": 3},
    {"x-max-length-bytes": 12, "x-message-ttl": 1_000},
    {"x-max-length": 4, "x-overflow": "reject-publish"},
    {"x-max-length-bytes": 16, "x-overflow": "reject-publish"},
    {"x-max-priority": 2},
    {"x-max-priority": 2, "x-message-ttl": 500, "x-max-length": 6},
)


class MessagingClients:
    """This class replaces the connections that were dropped or that died with their nodes."""

    def __init__(self, cluster: SimCluster, workload: Workload, until: Until) -> None:
        self._scheduler, self._until = workload.scheduler, until
        self._rng = rng = self._scheduler.random("messaging")
        self.stage = Stage(cluster, workload, rng)
        self.create = self.stage.create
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
            self.stage,
        )
        self._drop_rate = rng.choice([0.0, 0.05, 0.15])
        self.stage.provoke_rate = rng.choice([0.0, 0.08, 0.2]) if options.faults else 0.0

    def patches(self) -> AbstractContextManager[object]:
        """Return the changes to the nodes that apply during the run."""
        return seen.stamping(self.load.evidence)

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
        self._until(
            "not cleaned up", STEP_WITHIN_S, lambda: next(remains(self.stage.nodes()), None)
        )
        return self.stage.process.loop.create_task(self._read_topic())

    def violations(self) -> list[str]:
        """Judge the evidence."""
        return list(violations(self.load.evidence))

    async def _declare(self, connection: Connection) -> None:
        await connection.open()
        session = connection.session
        await session.declare_queue(seen.FORWARDED)
        await session.bind(seen.FANOUT, QUEUE, seen.FORWARDED, "")
        await session.bind(seen.TO_LOG, EXCHANGE, seen.FANOUT, "")
        if self.load.has_delays:
            arguments: dict[str, Any] = {"x-delayed-type": "fanout"}
            await session.declare_exchange(seen.DELAYED, DELAYED_EXCHANGE_TYPE, arguments=arguments)
            await session.bind(seen.DELAYED, QUEUE, seen.FORWARDED, "")
        await connection.change(seen.STEADY_KEY, seen.TO_LOG, binds=True)
        await connection.declare(seen.PLAIN)
        await connection.declare(seen.SPECIAL)

    async def _read_topic(self) -> None:
        self.load.evidence.logged = await self.stage.read_topic()

    def _living(self) -> list[Connection]:
        self.load.connections = [each for each in self.load.connections if each.life.loop.alive]
        return self.load.connections

    def _connect(self) -> Connection | None:
        serving = self.stage.serving()
        return Connection(self.load, *self._rng.choice(serving)) if serving else None

    def _disturb(self) -> None:
        if self.stage.is_calm:
            return
        if (living := self._living()) and self._rng.random() < self._drop_rate:
            victim = self._rng.choice(living)
            victim.life.loop.call_soon(victim.drop)
        while len(living) < CONNECTIONS and (new := self._connect()):
            new.start(new.work)
        self._scheduler.call_later(2 * LOOK_S * self._rng.random(), self._disturb)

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
            q for n in self.stage.nodes() for q in n.messaging.core.mirror.topology.queues.values()
        ]
        return next(missing(self.load.evidence, {each.queue_id for each in queues}), None)
