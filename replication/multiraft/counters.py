"""Counters of replication events since the node started, for metrics."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class ReplicationCounters:
    """Counts elections, lost leaderships and snapshot installs, over all Raft groups of a node."""

    elections_started: int = 0
    """Elections started by a timeout or at a group's creation. Transfers are not counted."""
    elections_won: int = 0
    """Leaderships that began here, transfers included."""
    leaderships_lost: int = 0
    """Leaderships that ended here, for whatever reason."""
    installs_received: int = 0
    """The number of snapshot installs that replaced a log on this node with a copy of the leader's."""
