"""Finds the due messages that are held because their owner may not write to the topic.

A hold is not stored. It follows from the owner and the current ACLs, so it survives a failover, and
it ends as soon as the permission returns.
"""

from __future__ import annotations

import logging
from math import inf
from typing import Final, NamedTuple

from streamlog.access.owners import why_owner_denied
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.queues.schedule.state import TopicSchedule
from streamlog.queues.v1.owner_pb2 import Owner

REASONS_SHOWN_MAX: Final = 5

_LOG = logging.getLogger(__name__)


class DueOwners(NamedTuple):
    """The owners who have due messages, divided by whether they may write to the topic.

    Each owner is serialized as in `ScheduledMessageEntry.owner`.
    """

    allowed: list[bytes]
    held: dict[bytes, str]
    """Why each owner's due messages are held back, which is a missing permission, by serialized owner."""
    next_ms: float
    """The earliest due time among the owners who have no due message yet, or infinity."""

    def problem(self) -> str:
        """Return a sentence that says why due messages are held back, or "" if none are."""
        reasons = sorted(dict.fromkeys(self.held.values()))
        if (omitted_count := len(reasons) - REASONS_SHOWN_MAX) > 0:
            reasons[REASONS_SHOWN_MAX:] = [f"{omitted_count:,} more owners lack the permission"]
        return f"messages are held because {', and '.join(reasons)}" if reasons else ""


def held_reason(view: ClusterView, topic: Topic, owner: bytes) -> str:
    """Return why the owner of scheduled messages may not write to their topic now, or "" if it may."""
    return why_owner_denied(
        view, Owner.FromString(owner), Operation.WRITE, ResourceType.TOPIC, topic.name
    )


def find_due_owners(
    view: ClusterView, topic: Topic, schedule: TopicSchedule, now_ms: int
) -> DueOwners:
    """Return the owners of a topic's due scheduled messages, split by whether they may write to it."""
    next_ms = next((entry.time_ms for entry in schedule.pending), inf)
    if next_ms >= now_ms:
        return DueOwners([], {}, next_ms)
    allowed_owners = []
    hold_reasons_by_owner = {}
    next_ms = inf
    for owner, owner_entries in schedule.by_owner.items():
        if (due_ms := next(iter(owner_entries)).time_ms) >= now_ms:
            next_ms = min(next_ms, due_ms)
        elif reason := held_reason(view, topic, owner):
            hold_reasons_by_owner[owner] = reason
        else:
            allowed_owners.append(owner)
    return DueOwners(allowed_owners, hold_reasons_by_owner, next_ms)


def log_hold_changes(topic: Topic, previous_holds: dict[bytes, str], due_owners: DueOwners) -> None:
    """Log each owner whose scheduled messages are newly held back for a permission, or released.

    `previous_holds` is the value of `DueOwners.held` at the previous call.
    """
    for owner, reason in due_owners.held.items():
        if previous_holds.get(owner) != reason:
            user = Owner.FromString(owner).user
            _LOG.warning(
                "scheduled_messages_held",
                extra={"topic": topic.name, "owner": user, "reason": reason},
            )
    for owner in due_owners.allowed:
        if owner in previous_holds:
            user = Owner.FromString(owner).user
            _LOG.info("scheduled_messages_released", extra={"topic": topic.name, "owner": user})
