"""Evaluates and describes a replica's cleaning, for the doctor, the console and `topic describe`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from streamlog.model.text import format_duration
from streamlog.tools.doctor.finding import join_first_names

if TYPE_CHECKING:
    from streamlog.client import QueueDescription, ReplicaCleaning, ReplicaDescription

CLEANING_OVERDUE_MS: Final = 30 * 60_000
"""How long a cleaning pass may be due, or a cleaning order postponed, before it needs attention."""

_POSTPONEMENT_REASONS: Final = {
    "queue": "a queue with hold.retention still needs the records",
    "coordinator": "a coordinator of queues does not answer",
    "metadata": "the leader's copy of the metadata may be stale",
    "clock": "the time is uncertain",
    "tier": "the partition still has records in the object store",
}


class ReplicaCleaningState(StrEnum):
    """The health of a replica's log cleaning, such as compaction. The members are listed worst first."""

    BLOCKS_READERS = "refuses readers"
    """The replica is the leader, and refuses readers of older records until it has caught up."""
    FAILING = "failing"
    HELD = "held by a transaction"
    """A pass is due, and waits for the end of an open transaction."""
    BEHIND = "behind"
    POSTPONED = "postponed"
    CLEANING = "cleaning"
    WAITING = "waiting"
    """The partition's leader cannot give an order that is due, but this needs no attention yet."""
    UP_TO_DATE = "up to date"


def cleaning_state(
    replica: ReplicaDescription, peers: Iterable[ReplicaDescription] = ()
) -> ReplicaCleaningState | None:
    """Return the state of a replica's log cleaning, or None if its topic needs no cleaning.

    If several states apply, return the worst. `peers` are the partition's replicas. They are needed
    because only the leader knows that a cleaning is postponed.
    """
    if (cleaning := replica.cleaning) is None:
        return None
    applies = {
        ReplicaCleaningState.BLOCKS_READERS: cleaning.refuses_readers and replica.role == "leader",
        ReplicaCleaningState.FAILING: bool(cleaning.failure),
        ReplicaCleaningState.HELD: bool(cleaning.waits_for_transaction),
        ReplicaCleaningState.BEHIND: cleaning.due_ms >= CLEANING_OVERDUE_MS,
        ReplicaCleaningState.POSTPONED: cleaning.postponed_ms >= CLEANING_OVERDUE_MS,
        ReplicaCleaningState.CLEANING: cleaning.due_ms > 0 or cleaning.refuses_readers,
        ReplicaCleaningState.WAITING: any(
            r.cleaning and r.cleaning.postponed_by for r in (replica, *peers)
        ),
    }
    return next(
        (state for state, is_so in applies.items() if is_so), ReplicaCleaningState.UP_TO_DATE
    )


def is_postponed_by_queue(replicas: Iterable[ReplicaDescription]) -> bool:
    """Return whether the log cleaning of any of these replicas is postponed because of a queue."""
    return any(each.cleaning and each.cleaning.postponed_by == "queue" for each in replicas)


def queues_holding_retention(topic: str, queues: Iterable[QueueDescription]) -> list[str]:
    """Return the names of the topic's queues that have `hold.retention` and unfinished messages."""
    return [
        queue.name
        for queue in queues
        if queue.holds_retention
        and (queue.backlog or queue.dead)
        and any(each.topic == topic for each in queue.bindings)
    ]


def postponement_reason(cleaning: ReplicaCleaning, holders: Sequence[str]) -> str:
    """Return a clause that says why a partition's leader postpones its log cleaning.

    `holders` are the queues that still need the records, as `queues_holding_retention` returns them.
    """
    why = _POSTPONEMENT_REASONS.get(cleaning.postponed_by, f"it waits for: {cleaning.postponed_by}")
    return (
        f"{why} ({join_first_names(holders)})"
        if holders and cleaning.postponed_by == "queue"
        else why
    )


def cleaning_remarks(cleaning: ReplicaCleaning, holders: Sequence[str]) -> list[str]:
    """Return sentences that explain why a replica's log cleaning is delayed, and with what effect."""
    found = []
    if cleaning.failure:
        found.append(f"The last pass failed: {cleaning.failure}.")
    if cleaning.refuses_readers:
        found.append("The replica refuses readers of older records until it has caught up.")
    if cleaning.waits_for_transaction:
        found.append(
            f"The pass waits for the open transaction of {cleaning.waits_for_transaction}."
        )
    if cleaning.partial_passes:
        found.append("The keys do not fit into cleaner.memory.bytes, so it takes several passes.")
    if cleaning.postponed_by:
        found.append(
            f"No cleaning has been ordered for {format_duration(cleaning.postponed_ms)}, because"
            f" {postponement_reason(cleaning, holders)}."
        )
    return found
