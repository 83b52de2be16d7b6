"""These faults strike a client or its node just after a request, which the nemesis seldom does."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.protocols.load import Load
from jepsen_like.sim.protocols.wire.client import Client

KILLS_MAX: Final = 3
"""More kills would leave the clients of a short run no time to work."""


class AimedFaults:
    """A killed node starts again by itself, unless the nemesis has already healed everything."""

    def __init__(self, cluster: SimCluster, scheduler: Scheduler, load: Load) -> None:
        self._cluster, self._scheduler, self._load, self._rng = cluster, scheduler, load, load.rng
        self._drop_rate = self._kill_rate = 0.0
        self.clients: list[Client[Any]] = []
        """The connections that are in use."""

    def start(self) -> None:
        """Draw how often each fault strikes."""
        if self._load.evidence.has_faults:
            self._load.stage.provoke_rate = self._rng.choice([0.0, 0.03, 0.1])
            self._kill_rate = self._rng.choice([0.0, 0.01, 0.03])
        self._drop_rate = self._rng.choice([0.0, 0.04, 0.1])

    def aim_at(self, client: Client[Any]) -> None:
        """Sometimes strike within the next few commits, and sometimes drop any other client."""
        load, loop = self._load, self._load.stage.process.loop
        load.stage.provoke()
        delay_s = 8 * load.stage.commit_s * self._rng.random() ** 2
        if load.by_chance(self._drop_rate):
            loop.call_later(
                delay_s, self._rng.choice([client, self._rng.choice(self.clients)]).drop
            )
        if load.by_chance(self._kill_rate):
            self._scheduler.call_later(delay_s, partial(self._kill, self._node_of(client)))

    def doubt(self, client: Client[Any]) -> None:
        """Sometimes kill a node that has just answered a client, if it still has work under way.

        An answer that came too early is exposed only by a failure in the next few milliseconds.
        """
        node = self._node_of(client)
        if node.life and (parts := node.life.node.parts):
            destinations = parts.messaging.core.destinations
            links = destinations._links.values()  # noqa: SLF001  # Nothing public shows this work.
            is_busy = destinations.unstored_bytes.used or any(
                each.has_unconfirmed for each in links
            )
            if is_busy and self._load.by_chance(8 * self._kill_rate):
                self._scheduler.call_later(0.0, partial(self._kill, node))

    def _node_of(self, client: Client[Any]) -> SimNode:
        return next(each for each in self._cluster.nodes.values() if each.host == client.host)

    def _kill(self, node: SimNode) -> None:
        load, lives = self._load, node.lives
        if load.stage.is_calm or not node.is_serving or load.counts["own node killed"] >= KILLS_MAX:
            return
        load.counts["own node killed"] += 1
        self._cluster.kill(node, power_cut=self._rng.random() < 0.5)

        def restart() -> None:
            if node.life is None and node.lives == lives and not load.stage.is_calm:
                self._cluster.start(node)

        self._scheduler.call_later(self._rng.random(), restart)
