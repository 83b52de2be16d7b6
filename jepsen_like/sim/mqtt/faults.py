"""These faults strike the hub, or a node that waits for its answer, just after a request."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.mqtt.connection import Load
from jepsen_like.sim.ports.fabric import Fabric
from streamlog.messaging.catalog.leader import MEMBER_TIMEOUT_S
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB


class HubFaults:
    """Each fault heals itself, unless the nemesis has already healed everything."""

    def __init__(self, cluster: SimCluster, fabric: Fabric, load: Load) -> None:
        self._cluster, self._fabric, self._load, self._rng = cluster, fabric, load, load.rng

    def kill(self) -> None:
        """Kill a node that runs a hub."""
        if (node := self._find(lambda core: core.hub_runner.hubs)) is None:
            return
        self._load.counts["hub killed"] += 1
        self._cluster.kill(node, power_cut=self._rng.random() < 0.5)

        def restart(lives: int = node.lives) -> None:
            if node.life is None and node.lives == lives:
                self._cluster.start(node)

        self._heal_after(2 * self._rng.random(), restart)

    def strand(self) -> None:
        """Keep the hub's answer from a node, once per run, until the hub has given the node up."""
        hub = self._find(lambda core: CENTRAL_HUB in core.hub_runner.hubs)
        node = self._find(
            lambda core: (
                CENTRAL_HUB not in core.hub_runner.hubs
                and any(each.pending_operations for each in core.hub_clients.values())
            )
        )
        if hub is None or node is None or self._load.counts["node stranded"]:
            return
        self._load.counts["node stranded"] += 1
        self._load.stage.trace.add("messenger", f"nothing gets from {hub.host} to {node.host}")
        self._fabric.block(hub.host, node.host)
        self._heal_after(MEMBER_TIMEOUT_S + 3, partial(self._fabric.unblock, hub.host, node.host))
        if self._rng.random() < 0.5:
            self._cluster.pause(node)
            self._heal_after(MEMBER_TIMEOUT_S + 3, partial(self._cluster.resume, node))

    def _find(self, suits: Callable[[MessagingCore], object]) -> SimNode | None:
        members = [] if self._load.stage.is_calm else list(self._cluster.members())
        for node in self._rng.sample(members, len(members)):
            parts = node.life.node.parts if node.life and node.is_serving else None
            if parts and suits(parts.messaging.core):
                return node
        return None

    def _heal_after(self, seconds: float, heal: Callable[[], None]) -> None:
        self._fabric.scheduler.call_later(
            seconds, lambda: None if self._load.stage.is_calm else heal()
        )
