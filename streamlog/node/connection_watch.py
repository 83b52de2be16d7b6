"""Tells operators that a node has nearly as many connections as it may, or has run out of descriptors.

| connections, of what the node may have | told |
|---|---|
| less than 70 %, then 80 % | event `connections_high` |
| all: further ones are closed at once | problem `connections_full` |
| less than 95 % | that it is over: a node with a problem gets no new clients from load balancers |

And that other nodes can not connect (problem `peer_port_unreachable`).

Whoever has the real ports counts; nodes of the simulator have no such limit.
"""

from __future__ import annotations

import logging
from typing import Final

from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.node.metrics.counters import NodeCounters

CALM: Final = 0.7
HIGH: Final = 0.8
ROOM: Final = 0.95

_LOG = logging.getLogger(__name__)


class ConnectionWatch:
    """Of one node."""

    def __init__(self, limit: int, counters: NodeCounters, problems: NodeProblems) -> None:
        """`limit`: connections that the node may have."""
        self._counters, self._problems = counters, problems
        self._is_high = False
        self._descriptor_waits = 0
        counters.connections_max = limit

    def look(
        self, connections: int, descriptor_waits: int, unreachable_port: int | None = None
    ) -> None:
        """So many are open now; so often a file waited for a free descriptor since the start; and
        another node says that it can not reach this port."""
        limit = self._counters.connections_max
        self._counters.connections = connections
        if connections < CALM * limit:
            self._is_high = False
        elif connections >= HIGH * limit and not self._is_high:
            self._is_high = True
            _LOG.warning("connections_high", extra={"connections": connections, "limit": limit})
        if connections >= limit:
            self._problems.found(
                Problem.CONNECTIONS_FULL,
                f"the node turned connections away: it may have {limit}; find out which clients have"
                " so many, or raise open.connections and the limit on open files (ulimit -n)",
            )
        elif connections < ROOM * limit:
            self._problems.over(Problem.CONNECTIONS_FULL)
        if descriptor_waits > self._descriptor_waits:
            self._problems.found(
                Problem.DESCRIPTORS_EXHAUSTED,
                "files wait until others are closed: raise the limit on open files (ulimit -n, or"
                " fs.file-max of the machine)",
            )
        else:
            self._problems.over(Problem.DESCRIPTORS_EXHAUSTED)
        self._descriptor_waits = descriptor_waits
        if unreachable_port is None:
            self._problems.over(Problem.PEER_PORT_UNREACHABLE)
        else:
            self._problems.found(
                Problem.PEER_PORT_UNREACHABLE,
                f"other nodes can not reach port {unreachable_port} of this node: set peer.port, and"
                " let nodes connect to it (firewall, container ports)",
            )
