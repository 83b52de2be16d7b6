"""Warns operators when a node is short of connections or file descriptors.

| share of the connection limit in use | result |
|---|---|
| reaches 80% | `connections_high` is logged, and not again until use was below 70%. |
| reaches 100% | New connections are closed at once, and the problem `connections_full` begins. |
| falls below 95% | The problem ends, so load balancers send clients to the node again. |

It also reports the problem `peer_port_unreachable` when other nodes cannot connect.

The process supplies the counts. Simulated nodes have no such limits.
"""

from __future__ import annotations

import logging
from typing import Final

from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.node.metrics.counters import NodeCounters

WARNING_RESET_SHARE: Final = 0.7
"""The share of the connection limit below which `connections_high` may be logged again."""
WARNING_SHARE: Final = 0.8
"""The share of the connection limit at which `connections_high` is logged."""
NO_LONGER_FULL_SHARE: Final = 0.95
"""The share of the connection limit below which the problem `connections_full` ends."""

_LOG = logging.getLogger(__name__)


class ConnectionMonitor:
    """Publishes a node's connection count as a metric, and warns when it nears or reaches the limit.

    It also reports a shortage of file descriptors, and a peer port that other nodes cannot reach.
    """

    def __init__(self, limit: int, counters: NodeCounters, problems: NodeProblems) -> None:
        """Create the monitor. `limit` is the most connections that the node may have."""
        self._counters = counters
        self._problems = problems
        self._has_warned = False
        self._last_descriptor_wait_count = 0
        counters.connections_max = limit

    def update(
        self,
        connection_count: int,
        descriptor_wait_count: int,
        unreachable_port: int | None = None,
        busiest: tuple[int, int] = (0, 1),
    ) -> None:
        """Record the latest counts, and raise or clear the node's warnings about connections.

        Args:
            connection_count: The number of open connections.
            descriptor_wait_count: How often a file has waited for a free descriptor since the start.
            unreachable_port: A port of this node that another node reports as unreachable.
            busiest: The connection count and the limit of the busiest listener, which may reach its
                limit before the node does.
        """
        limit = self._counters.connections_max
        self._counters.connections = connection_count
        listener_connections, listener_limit = busiest
        if listener_connections * limit > connection_count * listener_limit:
            connection_count, limit = busiest
        if connection_count < WARNING_RESET_SHARE * limit:
            self._has_warned = False
        elif connection_count >= WARNING_SHARE * limit and not self._has_warned:
            self._has_warned = True
            _LOG.warning(
                "connections_high", extra={"connections": connection_count, "limit": limit}
            )
        if connection_count >= limit:
            self._problems.report(
                Problem.CONNECTIONS_FULL,
                f"the node refused connections at its limit of {limit}; find the clients that open"
                " the most, or raise open.connections and the limit on open files (ulimit -n)",
            )
        elif connection_count < NO_LONGER_FULL_SHARE * limit:
            self._problems.clear(Problem.CONNECTIONS_FULL)
        if descriptor_wait_count > self._last_descriptor_wait_count:
            self._problems.report(
                Problem.DESCRIPTORS_EXHAUSTED,
                "the node is out of file descriptors: raise the limit on open files (ulimit -n, or"
                " fs.file-max of the machine)",
            )
        else:
            self._problems.clear(Problem.DESCRIPTORS_EXHAUSTED)
        self._last_descriptor_wait_count = descriptor_wait_count
        if unreachable_port is None:
            self._problems.clear(Problem.PEER_PORT_UNREACHABLE)
        else:
            self._problems.report(
                Problem.PEER_PORT_UNREACHABLE,
                f"other nodes cannot reach port {unreachable_port} of this node: set peer.port, and"
                " let nodes connect to it (firewall, container ports)",
            )
