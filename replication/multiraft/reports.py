"""Reports, in which a large cluster's controllers inform nodes about the nodes beyond their neighbours.

A report says which nodes are live, which groups have a new leader, and what the cluster time is.
It is part of the response to a heartbeat, so it costs no message of its own. Each heartbeat has a
cursor that says what its sender already knows, and the report contains only the rest. A controller
therefore keeps nothing per reader, and the next report makes up for a lost one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final

from replication.multiraft.directory import LEADER_CHANGE_STRUCT, LeaderDirectory
from replication.transport.messages import ClusterReport, ReportCursor
from replication.types import NodeId

LEADERS_PER_REPORT: Final = 2_000
LEADER_CHANGES_PER_HEARTBEAT_INTERVAL: Final = 100_000
"""How many leader changes a controller reports to all nodes together in one heartbeat interval.

Further reports in that interval are kept small. After a controller restarts, every node reads its
whole list of leaders, which could otherwise fill the controller's network link.
"""
LEADER_CHANGES_PER_THROTTLED_REPORT: Final = 100
"""The most leader changes in one report once a controller has used up LEADER_CHANGES_PER_HEARTBEAT_INTERVAL.

It is above 0, so that every node still makes progress in that heartbeat interval.
"""

_NEVER: Final = float("-inf")


class ClusterReportWriter:
    """Builds the reports on live nodes and leaders that a controller adds to heartbeat responses."""

    def __init__(self, boot_id: int, directory: LeaderDirectory) -> None:
        self._boot_id = boot_id
        self._directory = directory
        self._sorted_live_node_ids: tuple[NodeId, ...] = ()
        self._live_nodes_hash = 0
        self._leader_changes_budget = 0

    def begin_heartbeat_interval(self, live_nodes: Iterable[NodeId]) -> None:
        """Set the live nodes to report during the next heartbeat interval, and renew the size budget."""
        self._leader_changes_budget = LEADER_CHANGES_PER_HEARTBEAT_INTERVAL
        if (sorted_nodes := tuple(sorted(live_nodes))) != self._sorted_live_node_ids:
            self._sorted_live_node_ids = sorted_nodes
            digest = blake2b(repr(sorted_nodes).encode(), digest_size=8).digest()
            self._live_nodes_hash = int.from_bytes(digest, "little")

    def build_report(self, cursor: ReportCursor | None, cluster_time_ms: int) -> ClusterReport:
        """Build a report of the live nodes and leaders that a node does not know yet.

        `cursor` comes from that node's heartbeat, and says what the node already knows.
        """
        if cursor is None or cursor.boot_id != self._boot_id:
            cursor = ReportCursor(self._boot_id, 0, 0)
        max_leader_changes = (
            LEADERS_PER_REPORT
            if self._leader_changes_budget > 0
            else LEADER_CHANGES_PER_THROTTLED_REPORT
        )
        leader_changes, leader_feed_end = self._directory.read_leader_changes(
            cursor.leaders_end, max_leader_changes
        )
        self._leader_changes_budget -= len(leader_changes) // LEADER_CHANGE_STRUCT.size
        live_nodes = () if cursor.live_hash == self._live_nodes_hash else self._sorted_live_node_ids
        return ClusterReport(
            ReportCursor(self._boot_id, self._live_nodes_hash, leader_feed_end),
            live_nodes,
            leader_changes,
            cluster_time_ms,
        )


@dataclass(slots=True)
class _ControllerReport:
    """One controller's latest report, and the time at which it arrived."""

    cursor: ReportCursor
    live: tuple[NodeId, ...] = ()
    reported_ms: float = _NEVER


class ClusterReportReader:
    """Combines the reports on live nodes that a node has received from the controllers."""

    def __init__(self) -> None:
        self.live_nodes: frozenset[NodeId] = frozenset()
        """The nodes that at least one controller reports as live."""
        self._report_by_controller: dict[NodeId, _ControllerReport] = {}

    def cursor(self, node_id: NodeId) -> ReportCursor | None:
        """Return how much of a controller's reports this node knows, to send in the next heartbeat.

        Return None if that node has never sent a report.
        """
        latest_report = self._report_by_controller.get(node_id)
        return None if latest_report is None else latest_report.cursor

    def record_report(self, node_id: NodeId, report: ClusterReport, now_ms: float) -> None:
        """Record the live nodes in a controller's report.

        The caller must handle the leaders and the cluster time in the report.
        """
        cursor = report.cursor
        latest_report = self._report_by_controller.get(node_id)
        if latest_report is None:
            latest_report = self._report_by_controller[node_id] = _ControllerReport(
                ReportCursor(0, 0, 0)
            )
        if report.live_node_ids:
            latest_report.live = report.live_node_ids
            self._merge_live_nodes()
        elif cursor.live_hash != latest_report.cursor.live_hash:
            # The report answers an old heartbeat, and omits a list that is no longer here.
            cursor = _without_live_nodes(cursor)
        latest_report.cursor = cursor
        if latest_report.live:
            latest_report.reported_ms = now_ms

    def last_majority_report_ms(self, controllers: Sequence[NodeId]) -> float:
        """Return when this node last had reports from a majority of the controllers.

        That is the arrival time of the oldest report in the most recent majority.
        """
        report_times_ms = [
            self._report_by_controller[controller].reported_ms
            for controller in controllers
            if controller in self._report_by_controller
        ]
        majority_count = len(controllers) // 2 + 1
        return (
            sorted(report_times_ms)[-majority_count]
            if len(report_times_ms) >= majority_count
            else _NEVER
        )

    def expire(self, before_ms: float) -> None:
        """Forget the lists of live nodes from controllers that have not reported since `before_ms`."""
        for latest_report in self._report_by_controller.values():
            if latest_report.live and latest_report.reported_ms < before_ms:
                latest_report.live, latest_report.cursor = (
                    (),
                    _without_live_nodes(latest_report.cursor),
                )
                self._merge_live_nodes()

    def _merge_live_nodes(self) -> None:
        self.live_nodes = frozenset().union(
            *(latest_report.live for latest_report in self._report_by_controller.values())
        )


def _without_live_nodes(cursor: ReportCursor) -> ReportCursor:
    return ReportCursor(cursor.boot_id, 0, cursor.leaders_end)
