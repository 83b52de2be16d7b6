"""The policies that choose a position when a consumer has no valid one.

There are three cases: the consumer has no position yet, its position was deleted, or its position
is after the end of the log (which lost records, or belongs to another cluster). They have different
causes and seldom the same remedy, so each has its own policy.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from streamlog.client.arguments import checked_time_ms

ResetPolicy = Literal["earliest", "latest", "error"] | timedelta | datetime
"""Where a consumer continues if it has no valid offset, like Kafka's `auto.offset.reset`.

"earliest" is the log's start, "latest" is its committed end, and "error" raises an error. A
datetime refers to the records' timestamps. A timedelta means this long ago.
"""

StartPosition = Literal["earliest", "latest", "committed"] | timedelta | datetime | int
"""Where a consumer starts reading a partition.

It is "earliest", "latest", "committed" for the consumer group's committed offset, an offset, a
datetime, or a timedelta that means this long ago.
"""


GroupStart = Literal["earliest"] | int | None
"""Where a consumer group starts a partition.

It is the committed offset, or "earliest" if the partition is younger than the consumer group. None
leaves the choice to the consumer's policy.
"""


@dataclass(frozen=True, slots=True)
class PositionReset:
    """Reports that a policy replaced a position that was outside its partition.

    A consumer passes it to its `on_reset` callback. If `to_offset` is the larger offset, the
    records from `from_offset` up to it were skipped.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        from_offset: The invalid position.
        to_offset: The new position.
        why: The policy that applied, "below_start" or "above_end".
    """

    topic: str
    partition: int
    from_offset: int
    to_offset: int
    why: Literal["below_start", "above_end"]


@dataclass(frozen=True, slots=True)
class PositionPolicies:
    """Where a consumer continues if it has no position, or one before or after the partition's log.

    The constructor raises ValueError for an unknown policy.
    """

    no_position: ResetPolicy
    below_start: ResetPolicy
    above_end: ResetPolicy

    def __post_init__(self) -> None:
        for name in ("no_position", "below_start", "above_end"):
            policy = getattr(self, name)
            if isinstance(policy, timedelta | datetime):
                check_start_time(name, policy)
            elif policy not in ("earliest", "latest", "error"):
                raise ValueError(
                    f"{name} is {policy!r}; allowed are 'earliest', 'latest', 'error', a timedelta"
                    " and a datetime"
                )

    def for_out_of_range_offset(
        self, offset: int, start: int
    ) -> tuple[ResetPolicy, Literal["below_start", "above_end"]]:
        """Return the policy for an out-of-range offset, with its name: "below_start" or "above_end".

        `start` is the first offset of the partition's log.
        """
        if offset < start:
            return self.below_start, "below_start"
        return self.above_end, "above_end"


def check_start_time(name: str, time: timedelta | datetime) -> None:
    """Raise ValueError for a negative timedelta, or for a datetime without a time zone."""
    if isinstance(time, datetime):
        checked_time_ms(name, time)
    elif time < timedelta(0):
        raise ValueError(f"{name} is {time}; a time span must not be negative")


def start_time_to_unix_ms(time: timedelta | datetime, now_ms: int) -> int:
    """Convert a datetime, or a timedelta before now, to Unix milliseconds."""
    if isinstance(time, datetime):
        return checked_time_ms("time", time)
    return now_ms - int(time.total_seconds() * 1_000)
