"""Judges and words the cleaning of a replica, for the doctor, the console and `topic describe`."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final

from streamlog.model.text import duration_text

if TYPE_CHECKING:
    from streamlog.client import ReplicaCleaning, ReplicaDescription

LATE_MS: Final = 30 * 60_000
"""A pass or an order that has waited for this long needs attention."""

_POSTPONEMENTS: Final = {
    "queue": "a queue with hold.retention still needs the records",
    "coordinator": "a coordinator of queues does not answer",
    "metadata": "the leader's copy of the metadata may be stale",
    "clock": "the time is uncertain",
}


class State(StrEnum):
    """The state of a replica's cleaning. The members are listed worst first."""

    BLOCKS_READERS = "refuses readers"
    """The replica is the leader, and refuses readers of older records until it has caught up."""
    FAILING = "failing"
    BEHIND = "behind"
    POSTPONED = "postponed"
    CLEANING = "cleaning"
    UP_TO_DATE = "up to date"


def state_of(replica: ReplicaDescription) -> State | None:
    """Return the worst state that applies, or None if the replica is not cleaned."""
    if (cleaning := replica.cleaning) is None:
        return None
    applies = {
        State.BLOCKS_READERS: cleaning.refuses_readers and replica.role == "leader",
        State.FAILING: bool(cleaning.failure),
        State.BEHIND: cleaning.due_ms >= LATE_MS,
        State.POSTPONED: cleaning.postponed_ms >= LATE_MS,
        State.CLEANING: cleaning.due_ms > 0 or cleaning.refuses_readers,
    }
    return next((state for state, is_so in applies.items() if is_so), State.UP_TO_DATE)


def postponement(cleaning: ReplicaCleaning) -> str:
    """Return a clause that says why the leader gives no order."""
    return _POSTPONEMENTS.get(cleaning.postponed_by, f"it waits for: {cleaning.postponed_by}")


def remarks(cleaning: ReplicaCleaning) -> list[str]:
    """Return a sentence for each thing that delays the cleaning, or that the delay causes."""
    found = []
    if cleaning.failure:
        found.append(f"The last pass failed: {cleaning.failure}.")
    if cleaning.refuses_readers:
        found.append("The replica refuses readers of older records until it has caught up.")
    if cleaning.partial_passes:
        found.append("The keys do not fit into cleaner.memory.bytes, so it takes several passes.")
    if cleaning.postponed_by:
        found.append(
            f"No cleaning has been ordered for {duration_text(cleaning.postponed_ms)}, because"
            f" {postponement(cleaning)}."
        )
    return found
