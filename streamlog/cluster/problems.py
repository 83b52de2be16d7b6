"""What is wrong with this node at the moment, in one place for whoever looks.

A part that finds something wrong which lasts, and which the node lives with, says so here, and says
when it is over. From here it reaches the log, readiness, the metrics and `streamlog cluster status`.
What ends the node does not belong here, nor what is damaged on its disk (`storage.damage`).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from enum import StrEnum

from replication.cluster_clock import ClockState, ClusterClock
from streamlog.model.node_security import NodeSecurity

_LOG = logging.getLogger(__name__)


class Problem(StrEnum):
    """Names are stable: alerts match them."""

    CONTROLLERS_UNREACHABLE = "controllers_unreachable"
    PEER_PORT_UNREACHABLE = "peer_port_unreachable"
    DISK_FULL = "disk_full"
    CONNECTIONS_FULL = "connections_full"
    DESCRIPTORS_EXHAUSTED = "descriptors_exhausted"
    CLOCK_WRONG = "clock_wrong"
    CLOCKS_DISAGREE = "clocks_disagree"
    METADATA_REPLICA_LOST = "metadata_replica_lost"


class NodeProblems:
    """Of one node, from its start to its stop."""

    def __init__(self) -> None:
        self._open: dict[str, str] = {}
        self.security: Callable[[], NodeSecurity] | None = None
        """Set by whoever has the certificates. Operators are warned of an open node and of a
        certificate that expires soon, but neither makes it unready."""

    @property
    def open(self) -> Mapping[str, str]:
        """Those that last by name, oldest first, each with a sentence on what it means and what to
        do."""
        return self._open

    def found(self, problem: Problem, detail: str) -> None:
        """It is so, from now on or still."""
        if problem not in self._open:
            _LOG.error("problem_found", extra={"problem": problem.value, "note": detail})
        self._open[problem] = detail

    def over(self, problem: Problem) -> None:
        """It is not so, any more or at all."""
        if self._open.pop(problem, None) is not None:
            _LOG.info("problem_over", extra={"problem": problem.value})


def report_clock(problems: NodeProblems, clock: ClusterClock) -> None:
    """What is wrong with the node's clock, once the clocks were compared."""
    if clock.state is ClockState.WRONG:
        problems.found(Problem.CLOCK_WRONG, _wrong(clock))
    else:
        problems.over(Problem.CLOCK_WRONG)
    if clock.state is ClockState.DISPUTED:
        problems.found(Problem.CLOCKS_DISAGREE, _disputed(clock))
    else:
        problems.over(Problem.CLOCKS_DISAGREE)


def _wrong(clock: ClusterClock) -> str:
    ahead_ms = clock.own_ahead_ms
    if abs(ahead_ms) <= clock.offset_max_ms:
        return "the clock was wrong until just now"
    return (
        f"the clock is {_seconds(abs(ahead_ms))} {'behind' if ahead_ms < 0 else 'ahead of'} that of"
        f" most nodes, {_seconds(clock.offset_max_ms)} are allowed: set it, by NTP; until then records"
        " get the time of the others, and none is deleted here because of its age"
    )


def _disputed(clock: ClusterClock) -> str:
    others = ", ".join(
        f"node {node_id} {_seconds(ahead_ms - clock.own_ahead_ms)}"
        for node_id, ahead_ms in sorted(clock.others_ahead_ms().items())
    )
    return (
        f"too few clocks agree to tell which is right; ahead of this one by: {others}. Set the wrong"
        " ones, by NTP, or start the nodes that are down; until then no record is deleted here because"
        " of its age"
    )


def _seconds(span_ms: float) -> str:
    return f"{span_ms / 1_000:.1f} s"
