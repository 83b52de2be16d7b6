"""What time a node takes it for, and when it may delete by it."""

from __future__ import annotations

import pytest

from replication.cluster_clock import (
    DELETION_PAUSE_AFTER_TIME_JUMP_MS,
    DISTRUST_PERIOD_MS,
    PRECISE_CLOCK_READING_KEPT_MS,
    READING_MAX_AGE_MS,
    ClockState,
    ClusterClock,
)
from replication.types import NodeId

NOW = 1_800_000_000_000
DAY = 86_400_000
LIMIT = 10_000
ROUND_TRIP = 20
BEAT = 100


class Machine:
    """A clock that somebody sets, and one that nobody can."""

    def __init__(self) -> None:
        self.elapsed = 5_000.0
        self.ahead = 0.0

    def monotonic_ms(self) -> float:
        return self.elapsed

    def elapsed_ms(self) -> float:
        return self.elapsed

    def wall_ms(self) -> int:
        return int(NOW + self.elapsed + self.ahead)


class Node:
    """The clock of node 1 in a cluster; the others are as `others` says: how far ahead of the truth
    each is, None for one that is silent, "old" for one that tells no time."""

    def __init__(self, others: dict[int, float | str | None], ahead: float = 0) -> None:
        self.machine = Machine()
        self.machine.ahead = ahead
        self.others = others
        self.states: list[ClockState] = []
        """One after the other."""
        self.clock = ClusterClock(self.machine, LIMIT, self.compared)
        self.beat()

    def compared(self, clock: ClusterClock) -> None:
        if self.states[-1:] != [clock.state]:
            self.states.append(clock.state)

    @property
    def truth(self) -> int:
        return int(NOW + self.machine.elapsed)

    def beat(self, milliseconds: float = BEAT) -> None:
        """Heartbeats go out and are answered, until so much time has passed."""
        end = self.machine.elapsed + milliseconds
        while self.machine.elapsed < end:
            self.clock.compare_clocks([NodeId(n) for n in self.others])
            sent = int(self.machine.elapsed)
            self.machine.elapsed += ROUND_TRIP / 2
            answers = {n: (self.truth, ahead) for n, ahead in self.others.items()}
            self.machine.elapsed += ROUND_TRIP / 2
            for node_id, (wall, ahead) in answers.items():
                if isinstance(ahead, str):
                    self.clock.record_peer_clock(NodeId(node_id), 0, 0)
                elif ahead is not None:
                    self.clock.record_peer_clock(NodeId(node_id), sent, int(wall + ahead))
            self.machine.elapsed += BEAT - ROUND_TRIP
        self.clock.compare_clocks([NodeId(n) for n in self.others])

    def off(self) -> float:
        """Of a stamp, from the truth."""
        return self.clock.wall_ms() - self.truth

    def deletes(self) -> bool:
        now = self.clock.deletion_time_ms()
        assert now is None or abs(now - self.truth) <= LIMIT
        return now is not None


@pytest.mark.parametrize(
    ("others", "ahead", "state", "deletes"),
    [
        ({2: 0, 3: 0}, 0, ClockState.AGREES, True),
        ({2: 0, 3: 0}, 9_000, ClockState.AGREES, True),
        ({2: 0, 3: None}, 0, ClockState.AGREES, True),
        ({2: 30 * DAY, 3: 0}, 0, ClockState.AGREES, True),
        ({2: 30 * DAY, 3: 0, 4: -DAY, 5: 5}, 0, ClockState.AGREES, True),
        ({2: 0, 3: 0}, 30 * DAY, ClockState.WRONG, False),
        ({2: 0, 3: 0}, -NOW, ClockState.WRONG, False),
        ({2: 0, 3: 0}, 11_000, ClockState.WRONG, False),
        ({2: None, 3: None}, 0, ClockState.UNCONFIRMED, False),
        ({2: 0, 3: None, 4: None, 5: None}, 0, ClockState.UNCONFIRMED, False),
        ({2: -DAY, 3: None}, 0, ClockState.DISPUTED, False),
        ({2: -DAY, 3: -2 * DAY}, 0, ClockState.DISPUTED, False),
        ({2: -DAY}, 0, ClockState.DISPUTED, False),
        ({}, 0, ClockState.AGREES, True),
        ({2: None}, 0, ClockState.UNCONFIRMED, False),
        ({2: "old", 3: "old"}, 0, ClockState.AGREES, True),
        ({2: "old", 3: 0}, 0, ClockState.AGREES, True),
        ({2: "old", 3: -DAY}, 0, ClockState.DISPUTED, False),
    ],
)
def test_a_node_that_starts(
    others: dict[int, float | str | None], ahead: float, state: ClockState, *, deletes: bool
) -> None:
    """Whatever its own clock says, and whoever answers: its stamps are right, and it deletes only when
    enough others agree with it."""
    node = Node(others, ahead)
    assert node.clock.state is state
    assert node.deletes() is deletes
    assert abs(node.off()) <= LIMIT


def test_in_doubt_stamps_are_late() -> None:
    """With two clocks that disagree from the start on, one is wrong: a stamp that is too late keeps a
    record too long, one that is too early loses it."""
    assert Node({2: DAY, 3: None}).off() == pytest.approx(DAY, abs=ROUND_TRIP)
    assert Node({2: 0, 3: None}, ahead=-DAY).off() == pytest.approx(0, abs=ROUND_TRIP)


def test_a_clock_that_jumps_is_not_believed_for_a_moment() -> None:
    """Not before the next heartbeat either."""
    node = Node({2: 0, 3: 0})
    node.machine.ahead = 30 * DAY
    assert abs(node.off()) <= ROUND_TRIP
    assert not node.deletes()
    node.beat(60_000)
    assert abs(node.off()) <= ROUND_TRIP
    assert node.clock.state is ClockState.WRONG
    assert node.clock.own_clock_ahead_ms == pytest.approx(30 * DAY, abs=ROUND_TRIP)
    node.machine.ahead = 0
    assert abs(node.off()) <= ROUND_TRIP
    node.beat(DISTRUST_PERIOD_MS - 2 * BEAT)
    assert not node.deletes()
    node.beat(3 * BEAT)
    assert node.deletes()


def test_a_clock_at_the_limit_does_not_flap() -> None:
    """It is wrong until it has been right for a while."""
    node = Node({2: 0, 3: 0})
    for _ in range(50):
        node.machine.ahead = 2 * LIMIT - node.machine.ahead
        node.beat()
        assert abs(node.off()) <= ROUND_TRIP
    assert node.states[-2:] == [ClockState.AGREES, ClockState.WRONG]


def test_the_time_goes_on_while_nobody_confirms_it() -> None:
    """Of three nodes one is down when another's clock jumps: both know still what time it was."""
    node = Node({2: 0, 3: 0})
    node.others = {2: 30 * DAY, 3: None}
    node.beat(READING_MAX_AGE_MS + PRECISE_CLOCK_READING_KEPT_MS)
    assert node.clock.state is ClockState.UNCONFIRMED
    assert node.off() == 0
    assert not node.deletes()
    other = Node({1: 0, 3: 0})
    other.machine.ahead = 30 * DAY
    other.others = {1: 0, 3: None}
    other.beat(READING_MAX_AGE_MS + PRECISE_CLOCK_READING_KEPT_MS)
    assert other.clock.state is ClockState.WRONG
    assert abs(other.off()) <= ROUND_TRIP


@pytest.mark.parametrize("others", [{}, {2: 0, 3: 0}])
def test_a_step_that_all_make_deletes_nothing_at_first(
    others: dict[int, float | str | None],
) -> None:
    """A node that is alone follows its clock, nodes with one wrong source follow that; but somebody
    has time to notice."""
    node = Node(others)
    assert node.deletes()
    node.machine.ahead = 30 * DAY
    node.others = dict.fromkeys(others, 30 * DAY)
    node.beat(DISTRUST_PERIOD_MS + 2 * BEAT)
    assert node.clock.state is ClockState.AGREES
    assert node.off() == 30 * DAY
    assert node.clock.deletion_time_ms() is None
    node.machine.ahead, node.others = 0, dict.fromkeys(others, 0)
    node.beat(DISTRUST_PERIOD_MS + 2 * BEAT)
    assert node.off() == 0
    assert not node.deletes()
    node.machine.elapsed += DELETION_PAUSE_AFTER_TIME_JUMP_MS
    node.beat()
    assert node.deletes()


def test_a_suspended_machine_comes_back() -> None:
    """Its clocks went on, so it is right at once."""
    node = Node({2: 0, 3: 0})
    node.machine.elapsed += DAY
    assert node.off() == 0
    node.beat()
    assert node.deletes()


def test_a_frozen_machine_comes_back() -> None:
    """Its clocks stood still, so it is right with the first answers that are new."""
    node = Node({2: 0, 3: 0})
    node.others = {2: DAY, 3: DAY}  # the truth has moved on
    node.beat(2 * BEAT)
    assert node.off() == pytest.approx(DAY, abs=ROUND_TRIP)
    assert not node.deletes()


def test_slow_answers_tell_less() -> None:
    """An answer that was long under way does not displace a quick one, and a very slow one counts for
    nothing."""
    machine = Machine()
    clock = ClusterClock(machine, LIMIT)
    clock.compare_clocks([NodeId(2)])
    for round_trip, offset in ((LIMIT + 1, None), (8_000, 4_000), (100, 50), (4_000, 50)):
        sent, wall = int(machine.elapsed), machine.wall_ms()
        machine.elapsed += round_trip
        clock.record_peer_clock(NodeId(2), sent, wall + round_trip)  # all of it on the way there
        if offset is None:
            assert not clock.peer_clocks_ahead_ms()
        else:
            [told] = [reading.origin_ms for reading in clock._peer_clock_readings.values()]
            assert told is not None
            assert told - NOW == pytest.approx(offset, abs=1)


def test_who_left_the_cluster_counts_no_more() -> None:
    node = Node({2: -DAY, 3: None})
    assert not node.deletes()
    node.others = {}
    node.beat()
    assert node.deletes()
