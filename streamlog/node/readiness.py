"""Decides whether a node has caught up, which load balancers and rolling restarts wait for.

Being healthy is not enough. A restarted node serves at once, but its replicas may lack recent
records. Stopping the next node at that point could leave partitions without a majority.

A node is ready when:
- It is registered and has applied the committed metadata.
- Every replica placed on it exists and has a live leader.
- Every replica is at most LAG_OFFSETS_MAX offsets behind, which a preferred leader also needs before
  it regains its leadership.
- It has no current problem (`cluster.problems`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any

from replication.multiraft.group import RaftGroup
from replication.raft.effects import Role
from replication.types import METADATA_GROUP, NodeId
from streamlog.cluster.membership_steps import LAG_OFFSETS_MAX
from streamlog.node.metrics.survey import ReplicaSurvey, follower_lag, most_lagging_partitions
from streamlog.node.parts import NodeParts


class NodePhase(Enum):
    """A stage in a node's life cycle."""

    STARTING = "starting"
    SERVING = "serving"
    STOPPING = "stopping"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class Readiness:
    """Whether a node has caught up and is ready for clients, and if not, the reasons."""

    reasons: tuple[str, ...]
    """The reasons why the node is not ready, or none if it is."""
    details: dict[str, Any]
    """The values on which the readiness is based, such as replica counts and lag, for JSON output."""

    @property
    def is_ready(self) -> bool:
        return not self.reasons


def evaluate_readiness(
    phase: NodePhase,
    node_id: NodeId,
    parts: NodeParts | None,
    survey: ReplicaSurvey | None,
    problems: Mapping[str, str],
) -> Readiness:
    """Decide whether the node has caught up and is ready for clients, as /readyz reports it.

    `parts` and `survey` may be None while the node starts.
    """
    details: dict[str, Any] = {"node": node_id, "phase": phase.value, "problems": dict(problems)}
    reasons = list(problems.values())
    if phase is NodePhase.STARTING and parts is not None and parts.cluster.is_waiting_for_cluster:
        reasons.append(
            "the node has no data and has found no cluster to join; to form a new one, all"
            " controllers must run with the same list, and the first must have new.cluster set"
        )
    if phase is not NodePhase.SERVING or parts is None or survey is None:
        return Readiness((f"the node is {phase.value}", *reasons), details)
    cluster = parts.cluster
    details["cluster"] = f"{cluster.view.cluster_id:032x}"
    details["registered"] = cluster.is_registered
    if not cluster.is_registered:
        reasons.append("the node has not registered since its start")
    reasons += _metadata_unready_reasons(parts, details)
    reasons += _replica_unready_reasons(parts, survey, details)
    return Readiness(tuple(reasons), details)


def _metadata_unready_reasons(parts: NodeParts, details: dict[str, Any]) -> list[str]:
    group = parts.raft.groups.get(METADATA_GROUP)
    if group is None:
        return ["the metadata is not on this node"]
    applied_offset = parts.cluster.view.metadata_offset
    commit_offset = max(group.commit_end, _commit_end_reported_by_leader(group))
    details["metadata"] = {
        "leader": group.leader or 0,
        "applied": applied_offset,
        "committed": commit_offset,
    }
    reasons: list[str] = []
    if group.failed is not None:
        reasons.append(f"the replica of the metadata stopped: {group.failed}")
    elif group.leader is None or group.leader not in parts.raft.live_nodes():
        reasons.append("no live leader of the metadata is known")
    elif group.role is not Role.LEADER and follower_lag(group) is None:
        reasons.append("the leader of the metadata has not reported its commit offset")
    if applied_offset < commit_offset:
        reasons.append(f"the metadata is applied up to {applied_offset} of {commit_offset}")
    return reasons


def _commit_end_reported_by_leader(group: RaftGroup) -> int:
    return group.last_leader_commit[1] if group.last_leader_commit is not None else 0


def _replica_unready_reasons(
    parts: NodeParts, survey: ReplicaSurvey, details: dict[str, Any]
) -> list[str]:
    lost_count = len(parts.cluster.lost_replicas)
    view = parts.cluster.view
    details["partitions"] = {
        "led": survey.led,
        "followed": survey.followed,
        "without_leader": survey.without_leader,
        "failed": survey.failed,
        "behind": survey.behind,
        "unheard": survey.unheard,
        "installing": survey.installing,
        "missing": survey.missing,
        "lost": lost_count,
    }
    lagging_partitions: list[dict[str, Any]] = []
    for (topic_id, partition_number), lag in most_lagging_partitions(survey.own_lag):
        topic = view.topic_by_id(topic_id)
        name = topic.name if topic is not None else str(topic_id)
        lagging_partitions.append({"topic": name, "partition": partition_number, "records": lag})
    details["lag"] = {
        "allowed": LAG_OFFSETS_MAX,
        "records": sum(survey.own_lag.values()),
        "partitions": lagging_partitions,
    }
    return [
        f"{count} of {survey.replicas + survey.missing + lost_count} replicas {problem}"
        for count, problem in (
            (survey.without_leader, "have no live leader"),
            (survey.failed, "stopped"),
            (survey.behind, f"are more than {LAG_OFFSETS_MAX} records behind"),
            (survey.unheard, "have not received their leader's commit offset"),
            (survey.installing, "wait for a copy of their leader's log"),
            (survey.missing, "are not created yet"),
            (lost_count, "are lost: gone, or their journal is damaged"),
        )
        if count
    ]
