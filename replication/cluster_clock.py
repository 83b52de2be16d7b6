"""The cluster clock: the time according to a majority of the nodes.

A wrong wall clock loses records in two ways. A leader whose clock is ahead deletes recent records
because they look old. A leader whose clock is behind writes old timestamps, so the next leader
deletes those records too early. All code in a node therefore gets the time of day from here.

**How clocks are compared.** Each heartbeat carries the sender's elapsed time. The response echoes
that value and adds the responder's wall clock, which is assumed to have been read half a round trip
ago. The reading is stored as an offset from this machine's elapsed time, which cannot be set and
keeps running during a suspension. A step of the local wall clock is therefore detected at the next
call, without waiting for a heartbeat.

**Which time is used.** The cluster time is the median of the known clocks, including this node's.
It is confirmed when the clocks of more than half of all nodes are within `offset_max_ms` of it. A
node of an older version reports no clock and is not counted, so during an upgrade the newer nodes
compare only among themselves.

In a large cluster, only the controllers know most clocks. They report the time that they have
confirmed, and a node that cannot confirm a time itself uses the median of those reports.

| situation of the node | source of timestamps | deletes by age |
|---|---|---|
| Its clock agrees with a confirmed time. | its own clock | yes |
| Its clock is off by more than `offset_max_ms`, or was within the last DISTRUST_PERIOD_MS. | the confirmed time | no |
| It knows too few clocks, or they disagree. | the last confirmed time plus the time elapsed since; if none was ever confirmed, the latest known clock | no |
| It is the only node of its cluster. | its own clock | yes |
| It sees the confirmed time itself step. | the new time | no, for DELETION_PAUSE_AFTER_TIME_JUMP_MS |

A leader with a wrong clock keeps its leaderships. It knows the correct time to within half a round
trip, which is enough for timestamps, and moving every leadership would cost more than it helps. It
could also delete, but does not, because a deletion can be postponed but not undone. When the time
is unknown, a later time is the safer error: a record with a late timestamp is only kept too long.

The pause after a step protects a single node, and clocks that all follow the same wrong source. No
other clock contradicts them, but an operator may notice in time. When a node resumes from a
suspension, its wall clock and its elapsed time have advanced together. When both were frozen, as in
a paused virtual machine, the node uses the old time until the first responses arrive, which takes
one heartbeat.

docs/adr/0020-cluster-clock.md lists the rejected alternatives.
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
DISTRUST_PERIOD_MS: Final = 10_000.0
"""How long a clock that was wrong must be correct before it is trusted again."""
DELETION_PAUSE_AFTER_TIME_JUMP_MS: Final = 3_600_000.0
"""How long deletion by age is suspended after the cluster's agreed time has jumped."""
READING_MAX_AGE_MS: Final = 30_000.0
"""The age beyond which a measurement of another node's wall clock is ignored."""
PRECISE_CLOCK_READING_KEPT_MS: Final = 5_000.0
"""How long a measurement of a peer's clock is kept in favour of newer, less precise ones.

A newer measurement is ignored during this time if it agrees but had a longer round trip.
"""

_log = logging.getLogger(__name__)
_NEVER: Final = float("-inf")


class ClockState(Enum):
    """The result of comparing this node's clock with those of the other nodes."""

    AGREES = "agrees"
    """This node's wall clock agrees with the time that a majority of the nodes has confirmed."""
    WRONG = "wrong"
    """This node's wall clock is too far from the cluster's, or was in the last DISTRUST_PERIOD_MS."""
    DISPUTED = "disputed"
    """The known clocks disagree, and no time has ever been confirmed."""
    UNCONFIRMED = "unconfirmed"
    """Too few clocks are known, or too few of them agree."""


@dataclass(frozen=True, slots=True)
class _ClockReading:
    """One reading of another node's wall clock."""

    origin_ms: float | None
    """The peer's wall-clock time, in Unix milliseconds, at which this machine's elapsed time was 0.

    Adding the elapsed time gives the peer's current time. It is None if the peer reports no clock.
    """
    round_trip_ms: float
    taken_ms: float
    """This machine's elapsed time when the reading was taken."""


class ClusterClock:
    """A `replication.ports.Clock` whose time of day follows a majority of the cluster's nodes.

    Invariant: the event `confirmed` is set if the last comparison of clocks established a time that a
    majority agrees with.
    """

    def __init__(
        self,
        clock: MachineClock,
        offset_max_ms: float = OFFSET_MAX_MS,
        on_compared: Callable[[ClusterClock], None] = lambda _: None,
    ) -> None:
        """Create the clock. `on_compared` is called each time `compare_clocks` has run."""
        self.offset_max_ms = offset_max_ms
        """How far a clock may differ from the cluster time. It may be changed at run time."""
        self.confirmed = asyncio.Event()
        self.state = ClockState.UNCONFIRMED
        self.monotonic_ms: Callable[[], float] = clock.monotonic_ms
        self.elapsed_ms: Callable[[], float] = clock.elapsed_ms
        """Returns this machine's elapsed milliseconds, which keep counting while it is suspended.

        Heartbeats carry this value. See `replication.ports.MachineClock`.
        """
        self.own_wall_ms: Callable[[], int] = clock.wall_ms
        """The machine's own wall clock, which may be wrong."""
        self._on_compared = on_compared
        self._other_nodes: Sequence[NodeId] = ()
        self._peer_clock_readings: dict[NodeId, _ClockReading] = {}
        self._controller_readings: dict[NodeId, _ClockReading] = {}
        """The cluster's time as each controller has reported it in its heartbeat responses, by node id."""
        self._has_majority = False
        self._time_at_elapsed_zero_ms = self.own_wall_ms() - self.elapsed_ms()
        """The value of the cluster time when this machine's elapsed time was 0."""
        self._was_confirmed = False
        self._last_wrong_at_ms = self._last_time_jump_at_ms = _NEVER

    # -- the time ------------------------------------------------------------------------------

    def wall_ms(self) -> int:
        """Return the time to use for timestamps, in Unix milliseconds."""
        local_wall_ms = self.own_wall_ms()
        cluster_time_ms = self._time_at_elapsed_zero_ms + self.elapsed_ms()
        if (
            self.state is not ClockState.WRONG
            and abs(local_wall_ms - cluster_time_ms) <= self.offset_max_ms
        ):
            return local_wall_ms
        return int(cluster_time_ms)

    def deletion_time_ms(self) -> int | None:
        """Return the Unix time in milliseconds by which to decide whether data has expired.

        Return None if the time is uncertain. No data may then be deleted because of its age.
        """
        local_wall_ms = self.own_wall_ms()
        elapsed_ms = self.elapsed_ms()
        if (
            self.state is ClockState.AGREES
            and abs(local_wall_ms - self._time_at_elapsed_zero_ms - elapsed_ms)
            <= self.offset_max_ms
            and elapsed_ms - self._last_time_jump_at_ms >= DELETION_PAUSE_AFTER_TIME_JUMP_MS
        ):
            return local_wall_ms
        return None

    def majority_time_ms(self) -> int:
        """Return the Unix time in milliseconds on which most nodes' clocks agree, or 0 if unknown.

        Only this node's own readings of the clocks count, and not the times that controllers report.
        """
        return int(self._time_at_elapsed_zero_ms + self.elapsed_ms()) if self._has_majority else 0

    @property
    def was_confirmed(self) -> bool:
        """Whether a majority has agreed on the time at any moment since this node started."""
        return self._was_confirmed

    @property
    def own_clock_ahead_ms(self) -> float:
        """How far this machine's own clock is ahead of the cluster's time."""
        return self.own_wall_ms() - self._time_at_elapsed_zero_ms - self.elapsed_ms()

    def peer_clocks_ahead_ms(self) -> Mapping[NodeId, float]:
        """Return how far each other node's clock is ahead of the cluster's time, if recently read."""
        return {
            node_id: clock_reading.origin_ms - self._time_at_elapsed_zero_ms
            for node_id, clock_reading in self._peer_clock_readings.items()
            if clock_reading.origin_ms is not None and self._is_fresh(clock_reading)
        }

    # -- comparing -----------------------------------------------------------------------------

    def record_peer_clock(self, node_id: NodeId, sent_ms: int, wall_ms: int) -> None:
        """Record the wall clock that a node reported in a heartbeat response.

        `sent_ms` is this machine's `elapsed_ms` when it sent the heartbeat. `sent_ms` and `wall_ms` are
        0 if the node reports no clock.
        """
        self._record_reading(self._peer_clock_readings, node_id, sent_ms, wall_ms)

    def record_controller_time(self, node_id: NodeId, sent_ms: int, time_ms: int) -> None:
        """Record the cluster's time as a controller reported it in a heartbeat response."""
        self._record_reading(self._controller_readings, node_id, sent_ms, time_ms)

    def _record_reading(
        self, readings: dict[NodeId, _ClockReading], node_id: NodeId, sent_ms: int, wall_ms: int
    ) -> None:
        now_ms = self.elapsed_ms()
        previous_reading = readings.get(node_id)
        if not wall_ms:
            readings[node_id] = _ClockReading(None, 0.0, now_ms)
        else:
            round_trip_ms = now_ms - sent_ms
            if not 0 <= round_trip_ms <= self.offset_max_ms:
                return  # The reading is too imprecise.
            time_at_elapsed_zero_ms = wall_ms - (sent_ms + now_ms) / 2
            if (
                previous_reading is not None
                and previous_reading.origin_ms is not None
                and previous_reading.round_trip_ms < round_trip_ms
                and abs(previous_reading.origin_ms - time_at_elapsed_zero_ms)
                <= round_trip_ms  # or it was stepped
                and now_ms - previous_reading.taken_ms < PRECISE_CLOCK_READING_KEPT_MS
            ):
                return
            readings[node_id] = _ClockReading(time_at_elapsed_zero_ms, round_trip_ms, now_ms)
        if not self._was_confirmed:
            self.compare_clocks(self._other_nodes)

    def compare_clocks(self, other_nodes: Sequence[NodeId]) -> None:
        """Compute the cluster's time from the recorded clocks, and update `state`.

        Call this with each heartbeat. `other_nodes` are the other nodes of the cluster.
        """
        self._other_nodes = other_nodes
        other_node_ids = frozenset(other_nodes)
        self._peer_clock_readings = {
            node_id: clock_reading
            for node_id, clock_reading in self._peer_clock_readings.items()
            if node_id in other_node_ids
            and (clock_reading.origin_ms is None or self._is_fresh(clock_reading))
        }
        self._controller_readings = {
            node_id: clock_reading
            for node_id, clock_reading in self._controller_readings.items()
            if self._is_fresh(clock_reading)
        }
        elapsed_ms = self.elapsed_ms()
        own_origin_ms = self.own_wall_ms() - elapsed_ms
        origins_ms = [own_origin_ms]
        node_count = 1 + len(other_nodes)
        for clock_reading in self._peer_clock_readings.values():
            if clock_reading.origin_ms is None:
                node_count -= 1
            else:
                origins_ms.append(clock_reading.origin_ms)
        origins_ms.sort()
        median_ms = origins_ms[len(origins_ms) // 2]
        agreeing_count = sum(
            abs(origin_ms - median_ms) <= self.offset_max_ms for origin_ms in origins_ms
        )
        controller_origins_ms = sorted(
            clock_reading.origin_ms
            for clock_reading in self._controller_readings.values()
            if clock_reading.origin_ms is not None
        )
        self._has_majority = 2 * agreeing_count > node_count
        if self._has_majority:
            self._confirm_time(median_ms, elapsed_ms)
        elif controller_origins_ms:
            self._confirm_time(controller_origins_ms[len(controller_origins_ms) // 2], elapsed_ms)
        else:
            self.confirmed.clear()
            if not self._was_confirmed:
                self._time_at_elapsed_zero_ms = origins_ms[-1]
        if (
            self._was_confirmed
            and abs(own_origin_ms - self._time_at_elapsed_zero_ms) > self.offset_max_ms
        ):
            self._last_wrong_at_ms = elapsed_ms
        if elapsed_ms - self._last_wrong_at_ms < DISTRUST_PERIOD_MS:
            self.state = ClockState.WRONG
        elif self.confirmed.is_set():
            self.state = ClockState.AGREES
        elif agreeing_count < len(origins_ms) and not self._was_confirmed:
            self.state = ClockState.DISPUTED
        else:
            self.state = ClockState.UNCONFIRMED
        self._on_compared(self)

    def _is_fresh(self, clock_reading: _ClockReading) -> bool:
        return self.elapsed_ms() - clock_reading.taken_ms <= READING_MAX_AGE_MS

    def _confirm_time(self, time_at_elapsed_zero_ms: float, elapsed_ms: float) -> None:
        time_jump_ms = time_at_elapsed_zero_ms - self._time_at_elapsed_zero_ms
        if self._was_confirmed and abs(time_jump_ms) > self.offset_max_ms:
            self._last_time_jump_at_ms = elapsed_ms
            _log.warning("cluster_time_stepped", extra={"by_ms": round(time_jump_ms)})
        self._time_at_elapsed_zero_ms = time_at_elapsed_zero_ms
        self._was_confirmed = True
        self.confirmed.set()
