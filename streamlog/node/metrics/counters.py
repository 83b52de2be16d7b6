"""Holds the counters that belong to the whole node instead of to one of its parts."""

from __future__ import annotations

from streamlog.model.histogram import Histogram
from streamlog.node.calls import CallCounters
from streamlog.node.metrics.measured_disk import DiskCounters
from streamlog.partitions.counters import TrafficCounters


class NodeCounters:
    """The node-wide metric counters for traffic, disk, calls, event loop lag and connections.

    They keep their values when the node recreates its subsystems after joining a cluster.
    """

    def __init__(self) -> None:
        self.traffic = TrafficCounters()
        self.disk = DiskCounters()
        self.calls = CallCounters(self.traffic.count_error)
        self.loop_lag_ms = Histogram()
        self.connections = self.connections_max = 0
        """The node's number of open connections at the last check, and its limit. Both are 0 while unknown.
        """
