"""Finds the leader of a Raft group that may be reported to clients."""

from __future__ import annotations

from replication.group import GroupHost, KnownLeader
from replication.raft.effects import Role
from replication.types import GroupId, NodeId


def known_leader(
    group_host: GroupHost,
    node_id: int,
    group_id: int,
    live_node_ids: frozenset[NodeId] | None = None,
) -> KnownLeader | None:
    """Return the leader of a Raft group that this node (`node_id`) may name to clients, or None.

    The result is None if the leader has been silent for the failure detection time. It is also None if
    this node has stepped down and knows no successor, because clients would be sent back here.

    A caller that asks about many Raft groups can pass `group_host.live_nodes()` as `live_node_ids`.
    """
    leader = group_host.leader_of(GroupId(group_id))
    if leader is None or leader.node_id not in (live_node_ids or group_host.live_nodes()):
        return None
    if leader.node_id != node_id:
        return leader
    group = group_host.groups.get(GroupId(group_id))
    return leader if group is not None and group.role is Role.LEADER else None
