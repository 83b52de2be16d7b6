"""What time it is by the clocks of most nodes, and whether this node's own clock says the same.

A wrong wall clock loses records in two ways: a leader whose clock is ahead takes young ones for old
and deletes them, and what a clock that is behind has stamped is deleted too early by the next leader.
So everything in a node that asks for the time of day asks here.

**How clocks are compared.** Each heartbeat carries the sender's elapsed time, each answer that time
again and the answering node's wall clock, which is taken for what it showed half a round trip ago. It is
kept as an offset from this machine's elapsed time, which nobody can set and which a suspension does
not stop: so a step of the own clock shows at the next call, not at the next heartbeat.

**What counts.** The time is the median of the clocks that are known, this node's included. It is
confirmed when those of more than half of all nodes are within `offset_max_ms` of it. A node of an older version answers without a clock and does not count as a node here: while a
cluster is upgraded, the newer ones compare among themselves.

| the node | stamps with | deletes by age |
|---|---|---|
| agrees with a confirmed time | its own clock | yes |
| is off by more than `offset_max_ms`, or was within HOLD_MS | the confirmed time | no |
| hears of too few clocks, or of clocks that disagree | the time that was last confirmed, as it goes on; before there was one, the latest that is known | no |
| is alone in its cluster | its own clock | yes |
| sees the confirmed time itself step | the new time | no, for STEP_PAUSE_MS |

A leader with a wrong clock keeps its leaderships: it knows the right time to half a round trip,
which is all that a stamp needs, and to move every leadership because of a clock would cost more than
it helps. It does not delete, although it could: what waits can still go later, what went is gone.
Where nobody knows the time, late is the side to err on: a record that is stamped too late is kept
too long.

The pause after a step is for clocks that all follow the same wrong source, and for the node that is alone:
nobody contradicts them, but somebody may notice. A node that comes back from a suspension has a clock
and an elapsed time that went on together; one that was frozen with both, as a virtual machine is, has
the time of before until the first answers come, within a heartbeat.

What was rejected is in docs/adr/0020-cluster-clock.md.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from replication.ports import MachineClock
from replication.types import NodeId

OFFSET_MAX_MS: Final = 10_000.0
HOLD_MS: Final = 10_000.0
"""A clock that was off must have been right for so long before it is believed again."""
STEP_PAUSE_MS: Final = 3_600_000.0
"""Nothing is deleted by its age for so long after the time that most nodes have made a step."""
READING_MAX_AGE_MS: Final = 30_000.0
"""A clock that was not heard of for longer does not count."""
READING_KEPT_MS: Final = 5_000.0
"""For so long a reading counts instead of later ones that took longer and say the same."""

_log = logging.getLogger(__name__)
_NEVER: Final = float("-inf")


class ClockState(Enum):
    """How this node's clock stands to the others."""

    AGREES = "agrees"
    """With the confirmed time."""
    WRONG = "wrong"
    """It is off, or was until just now."""
    DISPUTED = "disputed"
    """The clocks that are known disagree, and no time was ever confirmed."""
    UNCONFIRMED = "unconfirmed"
    """Too few clocks are known, or agree."""


@dataclass(frozen=True, slots=True)
class _Reading:
    """The wall clock of another node."""

    origin_ms: float | None
    """What it showed when this machine's elapsed time was 0; None: the node does not tell."""
    round_trip_ms: float
    taken_ms: float
    """Elapsed time."""


class ClusterClock:
    """A `replication.ports.Clock` whose wall clock is the one described above.

    Invariant: `confirmed` is set while the time is confirmed, as of the last comparison.
    """

    def __init__(
        self,
        clock: MachineClock,
        offset_max_ms: float = OFFSET_MAX_MS,
        on_compared: Callable[[ClusterClock], None] = lambda _: None,
    ) -> None:
        """`on_compared` is called after each comparison."""
        self.offset_max_ms = offset_max_ms
        """How far a clock may be from the time of most nodes; may be changed."""
        self.confirmed = asyncio.Event()
        self.state = ClockState.UNCONFIRMED
        self.monotonic_ms: Callable[[], float] = clock.monotonic_ms
        self.elapsed_ms: Callable[[], float] = clock.elapsed_ms
        """For heartbeats; see `replication.ports.MachineClock`."""
        self.own_wall_ms: Callable[[], int] = clock.wall_ms
        """What the machine's wall clock shows, right or wrong."""
        self._on_compared = on_compared
        self._others: Sequence[NodeId] = ()
        self._readings: dict[NodeId, _Reading] = {}
        self._origin_ms = self.own_wall_ms() - self.elapsed_ms()
        """The time in use, when this machine's elapsed time was 0."""
        self._was_confirmed = False
        self._off_ms = self._stepped_ms = _NEVER

    # -- the time ------------------------------------------------------------------------------

    def wall_ms(self) -> int:
        """Unix milliseconds, for timestamps."""
        own_ms = self.own_wall_ms()
        time_ms = self._origin_ms + self.elapsed_ms()
        if self.state is not ClockState.WRONG and abs(own_ms - time_ms) <= self.offset_max_ms:
            return own_ms
        return int(time_ms)

    def deletion_time_ms(self) -> int | None:
        """Unix milliseconds, to delete by: what is too old at this time may go. None: the time is
        not certain, and nothing may."""
        own_ms, elapsed_ms = self.own_wall_ms(), self.elapsed_ms()
        if (
            self.state is ClockState.AGREES
            and abs(own_ms - self._origin_ms - elapsed_ms) <= self.offset_max_ms
            and elapsed_ms - self._stepped_ms >= STEP_PAUSE_MS
        ):
            return own_ms
        return None

    @property
    def was_confirmed(self) -> bool:
        """Most nodes have agreed on the time, at some moment since this one started."""
        return self._was_confirmed

    @property
    def own_ahead_ms(self) -> float:
        """How far this node's own clock is ahead of the time in use."""
        return self.own_wall_ms() - self._origin_ms - self.elapsed_ms()

    def others_ahead_ms(self) -> Mapping[NodeId, float]:
        """How far the clocks of other nodes are ahead of the time in use, of those that are known."""
        return {
            node_id: reading.origin_ms - self._origin_ms
            for node_id, reading in self._readings.items()
            if reading.origin_ms is not None and self._is_fresh(reading)
        }

    # -- comparing -----------------------------------------------------------------------------

    def heard(self, node_id: NodeId, sent_ms: int, wall_ms: int) -> None:
        """A node answered the heartbeat that was sent at `sent_ms` of elapsed time, and its wall clock
        shows `wall_ms`; both are 0 when it does not tell."""
        now_ms = self.elapsed_ms()
        before = self._readings.get(node_id)
        if not wall_ms:
            self._readings[node_id] = _Reading(None, 0.0, now_ms)
        else:
            round_trip_ms = now_ms - sent_ms
            if not 0 <= round_trip_ms <= self.offset_max_ms:
                return  # It tells too little.
            origin_ms = wall_ms - (sent_ms + now_ms) / 2
            if (
                before is not None
                and before.origin_ms is not None
                and before.round_trip_ms < round_trip_ms
                and abs(before.origin_ms - origin_ms) <= round_trip_ms  # else that clock was set
                and now_ms - before.taken_ms < READING_KEPT_MS
            ):
                return
            self._readings[node_id] = _Reading(origin_ms, round_trip_ms, now_ms)
        if not self._was_confirmed:
            self.compare(self._others)

    def compare(self, others: Sequence[NodeId]) -> None:
        """Judge the clocks anew; `others` are the other nodes of the cluster. Call it with each
        heartbeat."""
        self._others = others
        self._readings = {n: self._readings[n] for n in others if n in self._readings}
        elapsed_ms = self.elapsed_ms()
        own_ms = self.own_wall_ms() - elapsed_ms
        clocks = [own_ms]
        nodes = 1 + len(others)
        for reading in self._readings.values():
            if reading.origin_ms is None:
                nodes -= 1
            elif self._is_fresh(reading):
                clocks.append(reading.origin_ms)
        clocks.sort()
        median_ms = clocks[len(clocks) // 2]
        near = sum(abs(clock_ms - median_ms) <= self.offset_max_ms for clock_ms in clocks)
        if 2 * near > nodes:
            self._confirm(median_ms, elapsed_ms)
        else:
            self.confirmed.clear()
            if not self._was_confirmed:
                self._origin_ms = clocks[-1]
        if self._was_confirmed and abs(own_ms - self._origin_ms) > self.offset_max_ms:
            self._off_ms = elapsed_ms
        if elapsed_ms - self._off_ms < HOLD_MS:
            self.state = ClockState.WRONG
        elif self.confirmed.is_set():
            self.state = ClockState.AGREES
        elif near < len(clocks) and not self._was_confirmed:
            self.state = ClockState.DISPUTED
        else:
            self.state = ClockState.UNCONFIRMED
        self._on_compared(self)

    def _is_fresh(self, reading: _Reading) -> bool:
        return self.elapsed_ms() - reading.taken_ms <= READING_MAX_AGE_MS

    def _confirm(self, origin_ms: float, elapsed_ms: float) -> None:
        step_ms = origin_ms - self._origin_ms
        if self._was_confirmed and abs(step_ms) > self.offset_max_ms:
            self._stepped_ms = elapsed_ms
            _log.warning("cluster_time_stepped", extra={"by_ms": round(step_ms)})
        self._origin_ms, self._was_confirmed = origin_ms, True
        self.confirmed.set()
