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
    """The partition's leader has postponed a cleaning that is due, but not long enough to need attention."""
    UP_TO_DATE = "up to date"


def cleaning_state(
    replica: ReplicaDescription, partition_replicas: Iterable[ReplicaDescription] = ()
) -> ReplicaCleaningState | None:
    """Return the state of a replica's log cleaning, or None if its topic needs no cleaning.

    If several states apply, return the worst. `partition_replicas` are the partition's replicas. They are needed
    because only the leader knows that a cleaning is postponed.
    """
    if (cleaning_status := replica.cleaning) is None:
        return None
    conditions_by_state = {
        ReplicaCleaningState.BLOCKS_READERS: cleaning_status.refuses_readers
        and replica.role == "leader",
        ReplicaCleaningState.FAILING: bool(cleaning_status.failure),
        ReplicaCleaningState.HELD: bool(cleaning_status.waits_for_transaction),
        ReplicaCleaningState.BEHIND: cleaning_status.due_ms >= CLEANING_OVERDUE_MS,
        ReplicaCleaningState.POSTPONED: cleaning_status.postponed_ms >= CLEANING_OVERDUE_MS,
        ReplicaCleaningState.CLEANING: cleaning_status.due_ms > 0
        or cleaning_status.refuses_readers,
        ReplicaCleaningState.WAITING: any(
            peer.cleaning and peer.cleaning.postponed_by for peer in (replica, *partition_replicas)
        ),
    }
    return next(
        (state for state, is_applicable in conditions_by_state.items() if is_applicable),
        ReplicaCleaningState.UP_TO_DATE,
    )


def is_postponed_by_queue(replicas: Iterable[ReplicaDescription]) -> bool:
    """Return whether the log cleaning of any of these replicas is postponed because of a queue."""
    return any(
        replica.cleaning and replica.cleaning.postponed_by == "queue" for replica in replicas
    )


def queues_holding_retention(topic: str, queues: Iterable[QueueDescription]) -> list[str]:
    """Return the names of the topic's queues that have `hold.retention` and unfinished messages."""
    return [
        queue.name
        for queue in queues
        if queue.holds_retention
        and (queue.backlog or queue.dead)
        and any(binding.topic == topic for binding in queue.bindings)
    ]


def postponement_reason(
    cleaning_status: ReplicaCleaning, holding_queue_names: Sequence[str]
) -> str:
    """Return a clause that says why a partition's leader postpones its log cleaning.

    `holding_queue_names` are the queues that still need the records, as `queues_holding_retention` returns them.
    """
    reason = _POSTPONEMENT_REASONS.get(
        cleaning_status.postponed_by, f"it waits for: {cleaning_status.postponed_by}"
    )
    return (
        f"{reason} ({join_first_names(holding_queue_names)})"
        if holding_queue_names and cleaning_status.postponed_by == "queue"
        else reason
    )


def cleaning_remarks(
    cleaning_status: ReplicaCleaning, holding_queue_names: Sequence[str]
) -> list[str]:
    """Return sentences that explain why a replica's log cleaning is delayed, and with what effect."""
    remarks = []
    if cleaning_status.failure:
        remarks.append(f"The last pass failed: {cleaning_status.failure}.")
    if cleaning_status.refuses_readers:
        remarks.append("The replica refuses readers of older records until it has caught up.")
    if cleaning_status.waits_for_transaction:
        remarks.append(
            f"The pass waits for the open transaction of {cleaning_status.waits_for_transaction}."
        )
    if cleaning_status.partial_passes:
        remarks.append("The keys do not fit into cleaner.memory.bytes, so it takes several passes.")
    if cleaning_status.postponed_by:
        remarks.append(
            f"No cleaning has been ordered for {format_duration(cleaning_status.postponed_ms)}, because"
            f" {postponement_reason(cleaning_status, holding_queue_names)}."
        )
    return remarks
