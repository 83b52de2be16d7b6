"""Checks whether a forced recovery of a group is allowed, and describes what would survive it.

An operator declares that the majority is permanently lost. A node cannot confirm that, but can only
find evidence against it. It refuses while the nodes of a majority are live. It also refuses for
some time after its own start, when it cannot know yet which nodes are live. Lost replicas do not
count, even if their nodes are live, because they no longer vote.

`replication/raft/recovery_epochs` describes what the recovery means for the group.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from replication.errors import RecoveryRefused
from replication.group import ForcedRecovery
from replication.multiraft.group import RaftGroup
from replication.raft.quorum import has_quorum
from replication.types import NodeId, Position, ReplicaId


def plan_recovery(
    group: RaftGroup,
    survivors: Sequence[ReplicaId],
    lost_replicas: Container[ReplicaId],
    live_nodes: Container[NodeId],
    startup_wait_ms: float,
) -> ForcedRecovery:
    """Return what a forced recovery of the group would do. Raises RecoveryRefused.

    Args:
        group: The local replica of the group.
        survivors: The members to keep, including the local replica.
        lost_replicas: Members that no longer participate although their nodes are alive.
        live_nodes: The nodes that this node considers live, including itself.
        startup_wait_ms: How much longer this node must run before it knows which nodes are live. It is 0
            or less if the node has run long enough.
    """
    reason = _why_log_is_unusable(group, survivors)
    if reason is not None:
        raise RecoveryRefused(group.group_id, reason)
    log_end = group.core.end
    reason = _why_majority_may_be_alive(group, lost_replicas, live_nodes, startup_wait_ms)
    if reason is not None:
        raise RecoveryRefused(group.group_id, reason, log_end)
    leader_term, leader_commit_end = group.last_leader_commit or (group.term, Position(0))
    members = group.membership.replicas()
    return ForcedRecovery(
        group_id=group.group_id,
        term=max(group.term, leader_term),
        start=group.start,
        end=log_end.end,
        end_term=log_end.term,
        commit_end=group.commit_end,
        leader_commit_end=leader_commit_end,
        survivors=tuple(replica for replica in members if replica.replica_id in survivors),
        left_behind=tuple(replica for replica in members if replica.replica_id not in survivors),
    )


def _why_log_is_unusable(group: RaftGroup, survivors: Sequence[ReplicaId]) -> str | None:
    """Return why the group cannot continue from the local log, or None if it can."""
    if group.failed is not None:
        return f"its replica stopped: {group.failed}"
    if group.is_installing:
        return "it is receiving a copy of its leader's log"
    return group.core.forced_recovery_refusal(survivors)


def _why_majority_may_be_alive(
    group: RaftGroup,
    lost_replicas: Container[ReplicaId],
    live_nodes: Container[NodeId],
    startup_wait_ms: float,
) -> str | None:
    """Return why the group's majority may still be alive, which forbids a forced recovery, or None."""
    if startup_wait_ms > 0:
        return f"the node started too recently to know which nodes are live: retry in {startup_wait_ms:.0f} ms"
    membership = group.membership
    live_nodes_by_replica = {
        replica.replica_id: replica.node_id
        for replica in membership.replicas()
        if replica.node_id in live_nodes
        and replica.replica_id not in lost_replicas
        and replica.replica_id != group.replica_id
    }
    if not group.core.lost:
        live_nodes_by_replica[group.replica_id] = group.node.node_id
    if has_quorum(membership, live_nodes_by_replica):
        node_ids_text = ", ".join(
            str(node_id) for node_id in sorted(live_nodes_by_replica.values())
        )
        return f"a majority of its members is alive, on nodes {node_ids_text}"
    return None
