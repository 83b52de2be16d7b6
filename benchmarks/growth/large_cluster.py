"""This module counts the messages of a simulated cluster at rest, and when it loses a node.

The nodes run the real code with the default timeouts. Time is virtual, so the figures do not depend
on the machine. A node's messages are those that it sends or is sent.

    python -m benchmarks.growth.large_cluster 30   # the figures for 30 nodes, as JSON
"""

from __future__ import annotations

import gc
import json
import os
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from jepsen_like.sim.checks.invariants import Invariants
from jepsen_like.sim.checks.mesh import misinformed, needless_neighbours, running_parts
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.options import draw_options
from jepsen_like.sim.ports.fabric import Fabric, NetworkConditions
from jepsen_like.sim.ports.scheduler import Scheduler, silence
from jepsen_like.sim.trace import Trace
from replication.types import NodeId
from streamlog.model.settings.node import NodeConfig
from streamlog.node.node import build_node

CONTROLLERS: Final = 3
PARTITIONS_PER_NODE: Final = 8
WINDOW_S: Final = 2.0
"""How long messages are counted, both at rest and after the loss."""
POLL_S: Final = 0.05
WITHIN_S: Final = 60.0


def count_messages(nodes: int) -> dict[str, float]:
    """Return the costs of a cluster of this size, by the keys of the curve `large-cluster`."""
    with silence():
        simulated = _LargeCluster(nodes)
        try:
            simulated.start()
            return simulated.measure()
        finally:
            simulated.dispose()
            del simulated  # Otherwise `silence` could not collect it.


class _LargeCluster:
    """A simulated cluster with one topic and no clients."""

    def __init__(self, nodes: int) -> None:
        defaults = NodeConfig()
        options = replace(
            draw_options(1),
            nodes=nodes,
            controllers=CONTROLLERS,
            sparse=True,
            drift=0.0,
            sync_ms=0.5,
            scrub_ms=0,
            heartbeat_interval_ms=defaults.heartbeat_interval_ms,
            election_timeout_ms=defaults.election_timeout_ms,
            checkpoint_interval_ms=defaults.checkpoint_interval_ms,
            snapshot_records=defaults.snapshot_records,
            snapshot_bytes=defaults.snapshot_bytes,
        )
        self._partitions = PARTITIONS_PER_NODE * nodes
        self._scheduler = scheduler = Scheduler(1)
        self._fabric = fabric = Fabric(scheduler, NetworkConditions())
        trace = Trace(scheduler)
        self._cluster = SimCluster(
            scheduler, fabric, trace, Invariants(trace), options=options, build_node=build_node
        )

    def start(self) -> None:
        """Form the cluster, create the topic, and wait until the cluster is at rest."""
        cluster = self._cluster
        for node in cluster.nodes.values():
            cluster.start(node)
        self._until(lambda: all(node.is_serving for node in cluster.nodes.values()))
        life, parts = cluster.nodes[NodeId(1)].life, running_parts(cluster)[NodeId(1)]
        assert life is not None
        creation = parts.cluster.create_topic("growth", partition_count=self._partitions)
        self._scheduler.complete(life.loop.create_task(creation), WITHIN_S)
        self._until(lambda: not needless_neighbours(cluster) and self._is_known_everywhere())
        self._run(0.5)

    def measure(self) -> dict[str, float]:
        """Count the messages at rest, cut the power of one ordinary node, and count again."""
        nodes = list(self._cluster.nodes.values())
        victim = nodes.pop(len(nodes) // 2)
        hosts = [node.host for node in nodes]
        controllers, ordinary = hosts[:CONTROLLERS], hosts[CONTROLLERS:]
        self._take_counts()
        self._run(WINDOW_S)
        rest, rest_bytes = self._take_counts()
        elections = self._elections()
        self._cluster.kill(victim, power_cut=True)
        failover_s = self._until(self._is_known_everywhere)
        self._run(WINDOW_S - failover_s)
        loss, loss_bytes = self._take_counts()
        assert failover_s <= WINDOW_S, failover_s
        assert not self._cluster.all_failures(), self._cluster.failures
        return {
            "rest": max(rest[host] for host in ordinary) / WINDOW_S,
            "rest_bytes": max(rest_bytes[host] for host in ordinary) / WINDOW_S,
            "controller": max(rest[host] for host in controllers) / WINDOW_S,
            "controller_bytes": max(rest_bytes[host] for host in controllers) / WINDOW_S,
            "loss": max(loss[host] for host in ordinary) / WINDOW_S,
            "loss_bytes": max(loss_bytes[host] for host in ordinary) / WINDOW_S,
            "controller_loss_bytes": max(loss_bytes[host] for host in controllers) / WINDOW_S,
            "elections": (self._elections() - elections).total(),
            "failover": failover_s,
        }

    def dispose(self) -> None:
        """Release the nodes."""
        self._scheduler.dispose(self._cluster.loops)

    def _is_known_everywhere(self) -> bool:
        """Return whether the partitions and the metadata have leaders, and all nodes know them."""
        running = running_parts(self._cluster).values()
        led = sum(
            group.is_established_leader for parts in running for group in parts.raft.groups.values()
        )
        return led == self._partitions + 1 and not misinformed(self._cluster)

    def _elections(self) -> Counter[NodeId]:
        running = running_parts(self._cluster).items()
        return Counter({each: parts.raft.counters.elections_started for each, parts in running})

    def _take_counts(self) -> tuple[Counter[str], Counter[str]]:
        """Return each host's messages and bytes since the last call."""
        fabric = self._fabric
        counts = fabric.messages_of, fabric.bytes_of
        fabric.messages_of, fabric.bytes_of = Counter(), Counter()
        return counts

    def _run(self, seconds: float) -> None:
        self._scheduler.run(self._scheduler.now + seconds)

    def _until(self, condition: Callable[[], bool]) -> float:
        """Run until the condition holds, and return the seconds that it took."""
        began = self._scheduler.now
        while not condition():
            if self._scheduler.now - began > WITHIN_S:
                raise TimeoutError
            self._run(POLL_S)
        return self._scheduler.now - began


if __name__ == "__main__":
    gc.disable()  # Each collection would visit the objects of hundreds of nodes.
    print(json.dumps(count_messages(int(sys.argv[1]))), flush=True)
    os._exit(0)
