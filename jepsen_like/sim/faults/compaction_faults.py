"""These faults make replicas of the compacted topic need a copy of a history, and interrupt it."""

from __future__ import annotations

import random
from typing import Final

from jepsen_like.sim.checks.compacted_replicas import CompactedReplicas
from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.options import SimOptions
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace

ABSENCE_S: Final = (3.0, 5.0)
"""The range of an absence. It exceeds `delete.retention.ms` and the leader's wait for followers."""
LOOK_AGAIN_S: Final = 0.003


class CompactionFaults:
    """This class keeps one node away for seconds, and strikes while a history is being copied.

    Invariant: at most one node is absent. Regardless of its strike's duration, it stays away for
    ABSENCE_S or until `calm` is called.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        fabric: Fabric,
        cluster: SimCluster,
        replicas: CompactedReplicas,
        *,
        options: SimOptions,
        trace: Trace,
        fired: Fired,
    ) -> None:
        self._scheduler, self._fabric, self._cluster = scheduler, fabric, cluster
        self._replicas, self._options, self._trace, self._fired = replicas, options, trace, fired
        self._absent: SimNode | None = None
        self._ambush: random.Random | None = None
        """The random source of the strike that waits for a copy, if there is one."""

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {"long absence": self._leave, "interrupt copy": self._await_copy}

    def calm(self) -> None:
        """Stop waiting for a copy. The nemesis brings an absent node back."""
        self._absent = self._ambush = None

    def _leave(self, rng: random.Random) -> Heal | None:
        replicas = self._replicas.of(rng.randrange(self._options.partitions))
        if self._absent is not None or not replicas:
            return None
        self._absent = node = rng.choice(replicas)[0]
        others = [each.host for each in self._cluster.nodes.values() if each is not node]
        ways = [way for other in others for way in ((node.host, other), (other, node.host))]
        if rng.random() < 0.6:
            ways = []
            self._cluster.kill(node, power_cut=rng.random() < 0.5)
        for way in ways:
            self._fabric.block(*way)
        self._trace.add(f"node {node.node_id}", "stays away")

        def come_back() -> None:
            if self._absent is node:
                self._absent = None
                self._trace.add(f"node {node.node_id}", "comes back")
                for way in ways:
                    self._fabric.unblock(*way)
                self._start(node)

        self._scheduler.call_later(rng.uniform(*ABSENCE_S), come_back)
        return lambda: None

    def _await_copy(self, rng: random.Random) -> Heal | None:
        if self._ambush is not None:
            return None
        self._ambush = rng
        self._look_for_copy()
        return lambda: None

    def _look_for_copy(self) -> None:
        """Wait until a node has staged a part of a copy, and then soon kill it or the sender."""
        if (rng := self._ambush) is None:
            return
        copies = self._replicas.copies()
        if not copies or rng.random() < 0.85:
            self._scheduler.call_later(LOOK_AGAIN_S, self._look_for_copy)
            return
        self._ambush = None
        sender, receiver = rng.choice(copies)
        victim = receiver if rng.random() < 0.7 else sender
        self._trace.add("nemesis", f"node {sender.node_id} sends a copy to {receiver.node_id}")
        self._cluster.kill(victim, power_cut=rng.random() < 0.7)
        self._fired("interrupt copy")
        self._scheduler.call_later(0.3 * rng.random(), lambda: self._start(victim))

    def _start(self, node: SimNode) -> None:
        if node.life is None:
            self._cluster.start(node)
