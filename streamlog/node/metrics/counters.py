"""Everything that a node counts apart from what its parts keep anyway."""

from __future__ import annotations

from streamlog.model.histogram import Histogram
from streamlog.node.calls import CallCounters
from streamlog.node.metrics.measured_disk import DiskCounters
from streamlog.partitions.counters import TrafficCounters


class NodeCounters:
    """Of one node, from its start to its stop, over all of its memberships."""

    def __init__(self) -> None:
        self.traffic = TrafficCounters()
        self.disk = DiskCounters()
        self.calls = CallCounters(self.traffic.refuse)
        self.loop_lag_ms = Histogram()
        self.connections = self.connections_max = 0
        """Open ones, when somebody looked last, and how many there may be; 0: that is not known."""
