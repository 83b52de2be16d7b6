"""Explains in one warning why this node has lost leaderships that it did not hand over.

One fault usually ends all leaderships of a node, so the losses are gathered for an election timeout
before they are logged. Losses that follow a warning are part of the next one.
"""

from __future__ import annotations

import logging
from collections.abc import Container, Iterable
from enum import StrEnum
from math import inf
from typing import Final, assert_never

from replication.multiraft.settings import ReplicationSettings
from replication.types import GroupId, NodeId

WARNING_INTERVAL_MS: Final = 10_000
"""The shortest time between two warnings."""
PAUSE_ATTRIBUTION_ELECTION_TIMEOUTS: Final = 3
"""For how many election timeouts after a process pause lost leaderships are blamed on that pause."""

_LOG = logging.getLogger(__name__)


class LeadershipLossCause(StrEnum):
    """Why a node lost a leadership that it did not hand over.

    If several causes apply, the first one listed here is reported, because it explains the others.
    """

    DISK_STALLED = "disk_stalled"
    PROCESS_PAUSED = "process_paused"
    QUORUM_LOST = "quorum_lost"
    REPLACED = "replaced"


class LostLeadershipReporter:
    """Collects the leaderships that a node lost unexpectedly, and logs one warning with the causes.

    The heartbeat timer drives it.
    """

    def __init__(self, settings: ReplicationSettings) -> None:
        self._timeout_ms = settings.election_timeout_ms
        self._interval_ms = settings.heartbeat_interval_ms
        self._loss_causes_by_group: dict[GroupId, LeadershipLossCause] = {}
        self._silent_nodes: dict[NodeId, None] = {}
        self._pause_to_report_ms = 0.0
        self._warning_due_ms = inf
        self._last_warning_ms = -inf
        self._last_heartbeat_ms = inf
        self._pause_ms = 0.0
        self._pause_ended_ms = -inf

    def record_loss(
        self,
        group_id: GroupId,
        now_ms: float,
        *,
        disk_stalled: bool,
        is_replaced: bool,
        silent_nodes: Iterable[NodeId],
    ) -> None:
        """Record that this node lost a group's leadership, and determine the likely cause.

        `is_replaced` says that the replica has learned of a later term.
        """
        # After a pause, the peers' messages may be handled before the overdue heartbeat.
        pause_ms = max(
            self._recent_pause_ms(now_ms), now_ms - self._last_heartbeat_ms - self._interval_ms
        )
        if disk_stalled:
            cause = LeadershipLossCause.DISK_STALLED
        elif pause_ms >= self._timeout_ms / 2:
            cause = LeadershipLossCause.PROCESS_PAUSED
            self._pause_to_report_ms = max(self._pause_to_report_ms, pause_ms)
        elif is_replaced:
            cause = LeadershipLossCause.REPLACED
        else:
            cause = LeadershipLossCause.QUORUM_LOST
            self._silent_nodes.update(dict.fromkeys(silent_nodes))
        self._loss_causes_by_group[group_id] = cause
        if self._warning_due_ms == inf:
            self._warning_due_ms = max(
                now_ms + self._timeout_ms, self._last_warning_ms + WARNING_INTERVAL_MS
            )

    def on_heartbeat_timer(
        self, now_ms: float, lateness_ms: float, existing_group_ids: Container[GroupId]
    ) -> None:
        """Detect a process pause from how late the timer fired, and log a warning if one is due."""
        self._last_heartbeat_ms = now_ms
        if lateness_ms > self._recent_pause_ms(now_ms):
            self._pause_ms = lateness_ms
            self._pause_ended_ms = now_ms
        if now_ms < self._warning_due_ms:
            return
        # The leader of a deleted group loses its quorum if the followers are removed first.
        loss_causes = [
            cause
            for group_id, cause in self._loss_causes_by_group.items()
            if group_id in existing_group_ids
        ]
        if distinct_causes := [cause for cause in LeadershipLossCause if cause in loss_causes]:
            self._last_warning_ms = now_ms
            reason = "; ".join(map(self._explain_cause, distinct_causes))
            _LOG.warning(
                "leaderships_lost",
                extra={
                    "count": len(loss_causes),
                    "cause": ",".join(distinct_causes),
                    "reason": reason,
                },
            )
        self._loss_causes_by_group = {}
        self._silent_nodes = {}
        self._pause_to_report_ms = 0.0
        self._warning_due_ms = inf

    def _recent_pause_ms(self, now_ms: float) -> float:
        is_recent = (
            now_ms - self._pause_ended_ms < PAUSE_ATTRIBUTION_ELECTION_TIMEOUTS * self._timeout_ms
        )
        return self._pause_ms if is_recent else 0.0

    def _explain_cause(self, cause: LeadershipLossCause) -> str:
        match cause:
            case LeadershipLossCause.DISK_STALLED:
                return f"a write waited for the disk for more than {self._timeout_ms:.0f} ms"
            case LeadershipLossCause.PROCESS_PAUSED:
                return (
                    f"this node sent no heartbeats for {self._pause_to_report_ms:.0f} ms, because its"
                    " event loop was blocked or its process did not run"
                )
            case LeadershipLossCause.QUORUM_LOST:
                silent_nodes_text = ", ".join(
                    f"node {node_id}" for node_id in sorted(self._silent_nodes)
                )
                return (
                    f"no majority of the replicas responded (no response from {silent_nodes_text})"
                )
            case LeadershipLossCause.REPLACED:
                return "the other replicas did not hear from this node, and held an election"
            case _:
                assert_never(cause)
