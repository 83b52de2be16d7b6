"""This fault makes a partition truncate a begin entry or a marker, which random faults rarely do.

Both entries depend on a message from a coordinator, so a leader that is already cut off gets none.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Final

from jepsen_like.sim.checks.transaction_replicas import TransactionReplicas
from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.options import TRANSACTION_FAULT
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace

LOOK_AGAIN_S: Final = 0.0003
ISOLATION_S: Final = 1.4
"""This is long enough for the other replicas to elect a leader."""


class TransactionFaults:
    """This class cuts a leader off just after it has begun or ended a transaction."""

    def __init__(
        self,
        scheduler: Scheduler,
        fabric: Fabric,
        cluster: SimCluster,
        replicas: TransactionReplicas,
        *,
        trace: Trace,
        fired: Fired,
    ) -> None:
        self._scheduler, self._fabric, self._cluster = scheduler, fabric, cluster
        self._replicas, self._trace, self._fired = replicas, trace, fired
        self._is_isolating = False

    def faults(self) -> Mapping[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {TRANSACTION_FAULT: self._ambush}

    def _ambush(self, rng: random.Random) -> Heal | None:
        """Watch one leader until the strike is healed."""
        if self._is_isolating or not (leaders := self._replicas.leaders()):
            return None
        node, partition = rng.choice(leaders)
        state, is_healed = partition.log.segment_log.state, False
        before = state.transactions

        def look() -> None:
            if is_healed or self._is_isolating:
                return
            if state.transactions is before:
                self._scheduler.call_later(LOOK_AGAIN_S, look)
            else:
                self._isolate(node)

        def heal() -> None:
            nonlocal is_healed
            is_healed = True

        look()
        return heal

    def _isolate(self, node: SimNode) -> None:
        others = [each.host for each in self._cluster.nodes.values() if each is not node]
        ways = [way for other in others for way in ((node.host, other), (other, node.host))]
        for way in ways:
            self._fabric.block(*way)
        self._is_isolating = True
        self._fired(TRANSACTION_FAULT)
        self._trace.add(f"node {node.node_id}", "is cut off at a begin entry or a marker")

        def reconnect() -> None:
            self._is_isolating = False
            for way in ways:
                self._fabric.unblock(*way)

        self._scheduler.call_later(ISOLATION_S, reconnect)
