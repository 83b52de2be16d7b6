"""Decides whether a transaction's marker commits or aborts the work that its producer has staged.

Staged work is stored but has no effect yet. Queues stage acknowledgements, and hubs stage messages.
Each keeps the serial number of the transaction that staged them. A producer's serial numbers
increase with each transaction.
"""

from __future__ import annotations

from enum import Enum, auto


class StagedOutcome(Enum):
    """The state of a producer's staged work after one of that producer's markers."""

    PENDING = auto()
    COMMITTED = auto()
    ABORTED = auto()


def staged_outcome(staged_serial: int, marker_serial: int, *, commit: bool) -> StagedOutcome:
    """Return the outcome of staged work, given the serial number and the decision of a marker.

    Work of a later transaction stays pending. Work of an earlier transaction is aborted, because the
    marker with its outcome was lost.
    """
    if staged_serial > marker_serial:
        return StagedOutcome.PENDING
    if commit and staged_serial == marker_serial:
        return StagedOutcome.COMMITTED
    return StagedOutcome.ABORTED
