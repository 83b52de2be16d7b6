"""Collects the current problems of this node in one place.

A component that finds a lasting problem, with which the node keeps running, reports it here and
clears it when it is over. From here it reaches the log, readiness, the metrics and `streamlog
cluster status`. Errors that stop the node do not belong here, and neither does damage on its disk
(`storage.damage`).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from enum import StrEnum

from replication.cluster_clock import ClockState, ClusterClock
from streamlog.model.node_security import NodeSecurity

_LOG = logging.getLogger(__name__)


class Problem(StrEnum):
    """The kinds of health problem that a node reports. The names are stable, as alerts use them."""

    CONTROLLERS_UNREACHABLE = "controllers_unreachable"
    PEER_PORT_UNREACHABLE = "peer_port_unreachable"
    DISK_FULL = "disk_full"
    CONNECTIONS_FULL = "connections_full"
    DESCRIPTORS_EXHAUSTED = "descriptors_exhausted"
    CLOCK_WRONG = "clock_wrong"
    CLOCKS_DISAGREE = "clocks_disagree"
    METADATA_REPLICA_LOST = "metadata_replica_lost"


class NodeProblems:
    """Holds the current problems of one node, and logs when each begins and ends."""

    def __init__(self) -> None:
        self._details_by_problem: dict[str, str] = {}
        self.get_security: Callable[[], NodeSecurity] | None = None
        """A function that returns the node's security status. The owner of the certificates sets it.

        Operators are warned of an unsecured node and of a certificate that expires soon, but neither
        makes the node unready.
        """

    @property
    def current(self) -> Mapping[str, str]:
        """The node's current problems, oldest first: each name with an explanation and advice."""
        return self._details_by_problem

    def report(self, problem: Problem, detail: str) -> None:
        """Record a problem, or update the detail of one that is already recorded."""
        if problem not in self._details_by_problem:
            _LOG.error("problem_found", extra={"problem": problem.value, "note": detail})
        self._details_by_problem[problem] = detail

    def clear(self, problem: Problem) -> None:
        """Clear a problem if it is recorded."""
        if self._details_by_problem.pop(problem, None) is not None:
            _LOG.info("problem_over", extra={"problem": problem.value})


def report_clock_problems(problems: NodeProblems, clock: ClusterClock) -> None:
    """Report or clear the node's problems about a wrong clock, after the nodes' clocks were compared."""
    if clock.state is ClockState.WRONG:
        problems.report(Problem.CLOCK_WRONG, _describe_wrong_clock(clock))
    else:
        problems.clear(Problem.CLOCK_WRONG)
    if clock.state is ClockState.DISPUTED:
        problems.report(Problem.CLOCKS_DISAGREE, _describe_disputed_clock(clock))
    else:
        problems.clear(Problem.CLOCKS_DISAGREE)


def _describe_wrong_clock(clock: ClusterClock) -> str:
    ahead_ms = clock.own_clock_ahead_ms
    if abs(ahead_ms) <= clock.offset_max_ms:
        return "the clock was wrong until just now"
    return (
        f"the clock is {_format_seconds(abs(ahead_ms))} {'behind' if ahead_ms < 0 else 'ahead of'} that of"
        f" most nodes, {_format_seconds(clock.offset_max_ms)} are allowed. Correct it with NTP. Until then,"
        " records get the other nodes' time, and this node deletes no records by age"
    )


def _describe_disputed_clock(clock: ClusterClock) -> str:
    peer_offsets_text = ", ".join(
        f"node {node_id} {_format_seconds(ahead_ms - clock.own_clock_ahead_ms)}"
        for node_id, ahead_ms in sorted(clock.peer_clocks_ahead_ms().items())
    )
    return (
        f"too few clocks agree to tell which is right; ahead of this one by: {peer_offsets_text}. Correct the"
        " wrong clocks with NTP, or start the nodes that are down. Until then, this node deletes no"
        " records by age"
    )


def _format_seconds(duration_ms: float) -> str:
    return f"{duration_ms / 1_000:.1f} s"
