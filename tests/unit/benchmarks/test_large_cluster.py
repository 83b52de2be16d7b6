"""A short form of the curve `large-cluster`, whose counts do not depend on the machine."""

from __future__ import annotations

from functools import partial

import pytest

from benchmarks.growth import large_cluster
from benchmarks.growth.curves import CURVES
from benchmarks.growth.large_cluster import count_messages
from replication.multiraft import mesh
from streamlog.model.settings.node import NodeConfig


@pytest.mark.parametrize("nodes", [20, pytest.param(100, marks=pytest.mark.exhaustive)])
def test_an_ordinary_node_pays_no_more_in_a_larger_cluster(nodes, monkeypatch):
    """The margin allows for 11 neighbours instead of the 9 that ten nodes can have."""
    if nodes == 20:
        # Heartbeats take most of the time, and the count begins when unneeded links have closed.
        monkeypatch.setattr(
            large_cluster, "NodeConfig", partial(NodeConfig, heartbeat_interval_ms=250)
        )
        monkeypatch.setattr(mesh, "LINGER_TIMEOUTS", 3)
    small, large = count_messages(10), count_messages(nodes)
    for cost in CURVES["large-cluster"].costs:
        assert large[cost.key] <= 1.35 * small[cost.key] * (nodes / 10) ** cost.expected, cost.title
