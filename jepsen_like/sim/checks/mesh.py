"""These checks compare what each node knows about the other nodes with the truth.

Both hold in a cluster without a full mesh, some time after the last fault.
"""

from __future__ import annotations

from jepsen_like.sim.cluster import SimCluster
from replication.raft.effects import Role
from replication.types import METADATA_GROUP, NodeId
from streamlog.node.parts import NodeParts
from streamlog.partitions.leaders import known_leader


def running_parts(cluster: SimCluster) -> dict[NodeId, NodeParts]:
    """Return the components of every running node."""
    return {
        node.node_id: parts
        for node in cluster.nodes.values()
        if node.life is not None and (parts := node.life.node.parts) is not None
    }


def misinformed(cluster: SimCluster) -> str | None:
    """Describe a node that is wrong about the live nodes or about a leader, or return None."""
    running = running_parts(cluster)
    leaders = {
        group_id: node_id
        for node_id, parts in running.items()
        for group_id, group in parts.raft.groups.items()
        if group.role is Role.LEADER
    }
    for node_id, parts in running.items():
        live = parts.raft.live_nodes()
        if wrong := live.symmetric_difference(running):
            return f"node {node_id} is wrong about whether nodes {sorted(wrong)} are live"
        for group_id, leader in leaders.items():
            known = known_leader(parts.raft, node_id, group_id, live)
            if known is None or known.node_id != leader:
                return f"node {leader} leads group {group_id}, but node {node_id} knows {known}"
    return None


def needless_neighbours(cluster: SimCluster) -> str | None:
    """Describe an ordinary node with a link to neither a controller nor a partner, or return None."""
    for node_id, parts in running_parts(cluster).items():
        controllers = {each for each, _ in cluster.nodes[node_id].config.controllers}
        partners: set[NodeId] = set()
        for group_id, group in parts.raft.groups.items():
            if group_id == METADATA_GROUP:
                controllers.update(voter.node_id for voter in group.membership.voters)
            else:
                partners.update(replica.node_id for replica in group.membership.replicas())
        needless = parts.raft.peer_queues().keys() - controllers - partners
        if needless and node_id not in controllers:
            return f"node {node_id} has links to nodes {sorted(needless)}"
    return None
