"""Chooses a node's neighbours, which are the nodes to which it keeps streams and sends heartbeats.

The controllers are the voters of the metadata group. A node's partners are the nodes with which it
shares any other group.

| situation of the node | its neighbours |
|---|---|
| The cluster has at most `full_mesh_nodes_max` nodes. | all nodes |
| It is a controller. | all nodes |
| A majority of the controllers sends it `reports`. | the controllers, its partners, and the nodes that need it as a neighbour |
| It has lacked that majority for an election timeout. | all nodes, a few more with each heartbeat |

Two majorities overlap, so any two nodes either share a controller or contact each other directly.
A node learns from heartbeats whether its neighbours are live, and from the reports whether all other
nodes are. Raft's failure detection never uses reports.

docs/adr/0063-heartbeats-in-large-clusters.md lists the rejected alternatives.
"""

from __future__ import annotations

import logging
from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Final

from replication.group import AddressBook
from replication.interning import interned
from replication.multiraft.reports import ClusterReportReader
from replication.multiraft.settings import ReplicationSettings
from replication.transport.messages import ClusterReport
from replication.types import METADATA_GROUP, GroupId, Membership, NodeId

LINGER_TIMEOUTS: Final = 5
"""For how many election timeouts a node remains a neighbour after it was last needed."""
NEIGHBOUR_CONNECT_ELECTION_TIMEOUTS: Final = 2
"""How many election timeouts a new neighbour gets to connect before its heartbeats are expected.

Until then, it counts as live if the controllers report it as live.
"""
FALLBACK_NEIGHBOURS_PER_HEARTBEAT: Final = 4
"""How many more nodes get this node's heartbeats in each interval while controllers are silent.

A node that gets no liveness reports from most controllers contacts all nodes itself. It does so
gradually, because hundreds of TLS handshakes at once would delay its heartbeats and cause
elections.
"""

_log = logging.getLogger(__name__)


class NeighbourMesh:
    """Chooses the nodes to which this node sends heartbeats (its neighbours).

    It also tracks which other nodes the controllers report as live. Its clock advances by one interval
    with each heartbeat, and so stands still while the process is paused.
    """

    def __init__(
        self,
        node_id: NodeId,
        addresses: AddressBook,
        settings: ReplicationSettings,
        may_report: Callable[[], bool],
        configured_controllers: Sequence[NodeId],
    ) -> None:
        self.reports = ClusterReportReader()
        self.sends_cluster_reports = False
        """Whether this node is a controller that reports live nodes and leaders in its heartbeat responses.
        """
        self._node_id = node_id
        self._addresses = addresses
        self._settings = settings
        self._all_nodes_accept_reports = may_report
        self._configured_controllers = configured_controllers
        self._controllers: tuple[NodeId, ...] = ()
        self._nodes_by_group: dict[GroupId, tuple[NodeId, ...]] = {}
        self._shared_group_counts: Counter[NodeId] = Counter()
        """The number of replicas that each node has in this node's groups."""
        self._neighbour_since_ms: dict[NodeId, float] = {}
        self._last_needed_ms: dict[NodeId, float] = {}
        """When each neighbour was last required to exchange heartbeats with this node, by either of them.

        A neighbour that has not been required for a while is dropped.
        """
        self._now_ms = 0.0
        self._last_majority_report_ms = 0.0
        """When this node last had reports on live nodes from a majority of the controllers.

        It is kept at the current time on a controller and in a small cluster, which need no reports.
        """
        self._able_to_report_since_ms = 0.0
        self._relies_on_reports = self._is_full_mesh_fallback = False

    # -- queries -------------------------------------------------------------------------------

    @property
    def is_large_cluster(self) -> bool:
        """Whether the cluster is too large for every node to send heartbeats to every other node."""
        return len(self._addresses.nodes()) + 1 > self._settings.full_mesh_nodes_max

    def neighbours(self) -> Sequence[NodeId]:
        """Return the nodes to which this node should have streams."""
        return list(self._neighbour_since_ms) if self.is_large_cluster else self._addresses.nodes()

    def is_optional_neighbour(self, node_id: NodeId) -> bool:
        """Return whether this node could do without heartbeats to that node.

        It can if that node is no controller, the two share no Raft group, and controllers report who is
        live.
        """
        return self._relies_on_reports and not (
            node_id in self._shared_group_counts
            or node_id in self._controllers
            or node_id in self._configured_controllers
        )

    def should_report_to(self, node_id: NodeId) -> bool:
        """Return whether this controller adds a `ClusterReport` to heartbeat responses to a node."""
        return self.sends_cluster_reports and node_id not in self._controllers

    def live_nodes(self, live_neighbours: Iterable[NodeId]) -> frozenset[NodeId]:
        """Return this node, its live neighbours, and the other nodes that controllers report as live."""
        directly_live_nodes = frozenset([self._node_id, *live_neighbours])
        if not self.reports.live_nodes:
            return directly_live_nodes
        connected_before_ms = (
            self._now_ms - NEIGHBOUR_CONNECT_ELECTION_TIMEOUTS * self._settings.election_timeout_ms
        )
        monitored_nodes = [
            node_id
            for node_id, added_ms in self._neighbour_since_ms.items()
            if added_ms <= connected_before_ms
        ]
        return directly_live_nodes | self.reports.live_nodes.difference(monitored_nodes)

    # -- events --------------------------------------------------------------------------------

    def on_members_changed(self, group_id: GroupId, membership: Membership) -> bool:
        """Record a local Raft group's members. Return whether this node must connect to a new node."""
        if group_id == METADATA_GROUP:
            voters = (*membership.voters, *membership.old_voters)
            member_node_ids = self._controllers = tuple(
                dict.fromkeys(voter.node_id for voter in voters)
            )
        else:
            self.forget_group(group_id)
            member_node_ids = tuple(replica.node_id for replica in membership.replicas())
            self._nodes_by_group[group_id] = interned(member_node_ids)
            self._shared_group_counts.update(member_node_ids)
        old_neighbour_count = len(self._neighbour_since_ms)
        self.keep_neighbours(member_node_ids)
        return self.is_large_cluster and len(self._neighbour_since_ms) > old_neighbour_count

    def forget_group(self, group_id: GroupId) -> None:
        """Forget the members of a group that no longer runs on this node."""
        for node_id in self._nodes_by_group.pop(group_id, ()):
            self._shared_group_counts[node_id] -= 1
            if not self._shared_group_counts[node_id]:
                del self._shared_group_counts[node_id]

    def keep_neighbours(self, node_ids: Iterable[NodeId]) -> None:
        """Send heartbeats to these nodes for at least the next LINGER_TIMEOUTS election timeouts.

        Unknown nodes are ignored.
        """
        for node_id in node_ids:
            if node_id in self._neighbour_since_ms or node_id in self._addresses.nodes():
                self._neighbour_since_ms.setdefault(node_id, self._now_ms)
                self._last_needed_ms[node_id] = self._now_ms

    def on_report_received(self, node_id: NodeId, report: ClusterReport) -> None:
        """Record which nodes a controller has reported as live."""
        self.reports.record_report(node_id, report, self._now_ms)

    def update_neighbours(self, live_neighbours: Sequence[NodeId], *, leads_metadata: bool) -> None:
        """Choose the nodes that get the next heartbeat. `live_neighbours` are those in recent contact.

        The leader of the metadata group counts as a controller, even while it is removing itself as a
        voter.
        """
        self._now_ms += self._settings.heartbeat_interval_ms
        timeout_ms = self._settings.election_timeout_ms
        other_nodes = self._addresses.nodes()
        report_cutoff_ms = self._now_ms - timeout_ms
        is_large_cluster = self.is_large_cluster
        is_controller = leads_metadata or self._node_id in self._controllers
        # A controller that has just started, or was cut off, would report live nodes as dead.
        can_reach_half_of_nodes = 2 * (len(live_neighbours) + 1) >= len(other_nodes) + 1
        if not (is_controller and can_reach_half_of_nodes and self._all_nodes_accept_reports()):
            self._able_to_report_since_ms = self._now_ms
        self.sends_cluster_reports = (
            is_large_cluster and self._able_to_report_since_ms <= report_cutoff_ms
        )

        if is_controller or not is_large_cluster:
            self._last_majority_report_ms = self._now_ms
            self._relies_on_reports = False
            self.keep_neighbours(other_nodes)
        else:
            majority_reported_at_ms = self.reports.last_majority_report_ms(self._controllers)
            self._last_majority_report_ms = max(
                self._last_majority_report_ms, majority_reported_at_ms
            )
            self._relies_on_reports = majority_reported_at_ms >= report_cutoff_ms
            self.keep_neighbours(
                (*self._controllers, *self._configured_controllers, *self._shared_group_counts)
            )
        self._set_full_mesh_fallback(self._last_majority_report_ms < report_cutoff_ms)
        if self._is_full_mesh_fallback:
            self._add_fallback_neighbours(
                other_nodes
            )  # The last reports stand for the nodes that are not reached yet.
        else:
            self.reports.expire(report_cutoff_ms)

        other_node_ids = frozenset(other_nodes)
        unneeded_cutoff_ms = self._now_ms - LINGER_TIMEOUTS * timeout_ms
        for node_id, last_needed_ms in list(self._last_needed_ms.items()):
            if last_needed_ms < unneeded_cutoff_ms or node_id not in other_node_ids:
                del self._last_needed_ms[node_id], self._neighbour_since_ms[node_id]

    def _add_fallback_neighbours(self, other_nodes: Sequence[NodeId]) -> None:
        """Start sending heartbeats to a few more nodes, because the controllers' reports are missing.

        Each node begins with the ids that follow its own, so that no node is called by all the others
        at once.
        """
        own_index = bisect(other_nodes, self._node_id)
        non_neighbours = (
            node_id
            for node_id in (*other_nodes[own_index:], *other_nodes[:own_index])
            if node_id not in self._neighbour_since_ms
        )
        self.keep_neighbours(
            [*self._neighbour_since_ms, *islice(non_neighbours, FALLBACK_NEIGHBOURS_PER_HEARTBEAT)]
        )

    def _set_full_mesh_fallback(self, is_falling_back: bool) -> None:
        if is_falling_back and not self._is_full_mesh_fallback:
            _log.info("full_mesh_started", extra={"controllers": list(self._controllers)})
        elif self._is_full_mesh_fallback and not is_falling_back:
            _log.info("full_mesh_ended")
        self._is_full_mesh_fallback = is_falling_back
