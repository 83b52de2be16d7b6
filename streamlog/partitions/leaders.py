"""Finds the leader of a Raft group that may be reported to clients."""

from __future__ import annotations

from replication.group import GroupHost, KnownLeader
from replication.raft.effects import Role
from replication.types import GroupId, NodeId


def known_leader(
    host: GroupHost, node_id: int, group_id: int, live: frozenset[NodeId] | None = None
) -> KnownLeader | None:
    """Return the live leader of a Raft group as node `node_id` knows it, or None.

    A node that stepped down without learning of a successor still has its own announcement.
    Reporting that would send clients back to the same node. A leader that was silent for the
    failure detection time is not reported either.

    A caller that asks about many Raft groups can pass `host.live_nodes()` as `live`.
    """
    known = host.leader_of(GroupId(group_id))
    if known is None or known.node_id not in (live or host.live_nodes()):
        return None
    if known.node_id != node_id:
        return known
    group = host.groups.get(GroupId(group_id))
    return known if group is not None and group.role is Role.LEADER else None
