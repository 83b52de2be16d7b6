"""Assignors compute a group's target assignment from its members, topics and previous assignment.

They are pure functions.

| name | purpose |
|---|---|
| sticky | The default. It balances as evenly as the subscriptions allow, and moves few partitions. |
| range | For joins. Partitions with the same number go to one member if their topics have equal partition counts. |

A group uses the assignor that most of its members vote for. A tie goes to the one listed first.
Without any votes, the group uses sticky.

Invariant: every partition of a subscribed topic is assigned to exactly one member that subscribes
to that topic. No other partition is assigned.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consumer_groups.assignors.assignor import Assignment, Assignor, Subscriber
from consumer_groups.assignors.ranges import RangeAssignor
from consumer_groups.assignors.sticky import StickyAssignor
from consumer_groups.errors import GroupError, GroupErrorReason

DEFAULT_ASSIGNOR = StickyAssignor.name
ASSIGNORS: Mapping[str, Assignor] = {
    StickyAssignor.name: StickyAssignor(),
    RangeAssignor.name: RangeAssignor(),
}


def check_assignor(name: str) -> None:
    """Raise UNKNOWN_ASSIGNOR for an unknown name. An empty name means no preference."""
    if name and name not in ASSIGNORS:
        raise GroupError(
            GroupErrorReason.UNKNOWN_ASSIGNOR,
            f"assignor {name[:64]!a} is not one of {', '.join(ASSIGNORS)}",
            {"assignor": ascii(name[:64])},
        )


def elected_assignor(votes: Iterable[str]) -> str:
    """Return the assignor with the most votes, ignoring names that this version does not know."""
    vote_counts = dict.fromkeys(ASSIGNORS, 0)
    for vote in votes:
        if vote in vote_counts:
            vote_counts[vote] += 1
    return max(vote_counts, key=lambda name: vote_counts[name])


__all__ = [
    "ASSIGNORS",
    "DEFAULT_ASSIGNOR",
    "Assignment",
    "Assignor",
    "RangeAssignor",
    "StickyAssignor",
    "Subscriber",
    "check_assignor",
    "elected_assignor",
]
