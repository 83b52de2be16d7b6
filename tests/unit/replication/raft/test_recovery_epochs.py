"""Recovery epochs of terms: where they lie, and when a replica does not begin a new one."""

from __future__ import annotations

import pytest

from replication.raft.effects import (
    AppendControl,
    MembershipChangeRejected,
    PersistHardState,
    Role,
    Send,
)
from replication.raft.events import (
    ForceMembership,
    LeaderAnnounced,
    LeaderHeartbeatReceived,
    MessageReceived,
    WriteCompleted,
)
from replication.raft.messages import AppendEntries, AppendEntriesResponse, VoteRequest
from replication.raft.recovery_epochs import (
    TERM_ELECTION_COUNT_BITS,
    first_term_of_next_epoch,
    recovery_epoch_of,
)
from replication.raft.replica import RaftReplica
from replication.types import (
    HardState,
    LogPosition,
    Membership,
    Position,
    ReplicaId,
    Term,
    WriteSequence,
)
from tests.scenarios.raft.raft_cluster import members

START = LogPosition(Term(0), Position(0))
ONE, TWO, THREE = ReplicaId(1), ReplicaId(2), ReplicaId(3)


def core(
    *, end: int = 5, term: int = 2, start: int = 0, needs_install: bool = False
) -> RaftReplica:
    """Replica 3 of 1, 2, 3 with a log of one term."""
    begin = LogPosition(Term(1 if start else 0), Position(start))
    return RaftReplica(
        THREE,
        HardState(Term(term), None),
        begin,
        LogPosition(Term(2), Position(end)) if end > start else begin,
        [(Term(2), Position(start))],
        [(Position(start), members([1, 2, 3]))],
        needs_install,
    )


def test_the_first_term_of_an_era() -> None:
    """It is above every term of the recovery epoch before, and differs by the replica that begins
    it."""
    assert (
        recovery_epoch_of(Term(0))
        == recovery_epoch_of(Term((1 << TERM_ELECTION_COUNT_BITS) - 1))
        == 0
    )
    first = first_term_of_next_epoch(Term(17), ONE)
    assert first > (1 << TERM_ELECTION_COUNT_BITS)
    assert recovery_epoch_of(first) == 1
    assert first != first_term_of_next_epoch(Term(17), TWO)
    assert recovery_epoch_of(first_term_of_next_epoch(first, THREE)) == 2


def test_term_vote_and_entry_are_written_first() -> None:
    """Nothing is sent, and the own vote does not count, before both writes are durable."""
    replica = core()
    effects = replica.step(ForceMembership((THREE,)))
    assert [type(e) for e in effects if isinstance(e, PersistHardState | AppendControl)] == [
        PersistHardState,
        AppendControl,
    ]
    hard = next(e for e in effects if isinstance(e, PersistHardState))
    entry = next(e for e in effects if isinstance(e, AppendControl))
    assert hard.state == HardState(first_term_of_next_epoch(Term(2), THREE), THREE)
    assert (entry.base, entry.term, entry.body) == (5, hard.state.term, members([3]))
    assert replica.end == LogPosition(hard.state.term, Position(6))
    roles: list[Role] = []
    for write in (hard.write, entry.write):
        replica.step(WriteCompleted(write))
        roles.append(replica.role)
    assert roles == [Role.CANDIDATE, Role.LEADER]


@pytest.mark.parametrize(
    ("replica", "survivors", "reason"),
    [
        (core(needs_install=True), (THREE,), "its log is damaged, and waits for a copy"),
        (core(end=0), (THREE,), "its log is empty"),
        (core(), (ONE,), "it is replica 3, which is not one of the survivors"),
        (core(), (THREE, ReplicaId(8)), "replica 8 is not a member"),
    ],
)
def test_refusals(replica: RaftReplica, survivors: tuple[ReplicaId, ...], reason: str) -> None:
    """Nothing is written then, and the reason is told."""
    assert replica.step(ForceMembership(survivors)) == [MembershipChangeRejected(reason)]
    assert replica.forced_recovery_refusal(survivors) == reason


def test_one_that_was_left_behind_does_not_begin_an_era_of_its_own() -> None:
    """It has heard that the group went on without it."""
    replica = core()
    replica.step(LeaderAnnounced(first_term_of_next_epoch(Term(2), ONE)))
    assert (
        replica.forced_recovery_refusal((THREE,))
        == "an earlier forced recovery has already left it behind"
    )


def test_an_announcement_within_the_era_means_nothing() -> None:
    """Terms of announcements are not adopted."""
    replica = core()
    assert replica.step(LeaderAnnounced(Term(900))) == []
    assert (replica.term, replica.is_left_behind_by_recovery) == (2, False)


def test_the_version_of_the_wish_is_kept() -> None:
    """Whoever moves the group to its wish afterwards finds it where it was."""
    begin = members([1, 2, 3])
    wish = Membership(begin.voters, (), (), 7)
    replica = RaftReplica(
        THREE,
        HardState(Term(2), None),
        START,
        LogPosition(Term(2), Position(5)),
        [(Term(2), Position(0))],
        [(Position(0), wish)],
    )
    replica.step(ForceMembership((THREE,)))
    assert replica.membership == Membership(members([3]).voters, (), (), 7)


def test_a_change_that_was_under_way_ends_with_the_recovery() -> None:
    """The log holds a joint configuration that never committed; the survivors' takes its place, and
    nothing is left to be ended."""
    begin = members([1, 2, 3])
    joint = Membership(members([3, 4, 5]).voters, begin.voters)
    replica = RaftReplica(
        THREE,
        HardState(Term(2), None),
        START,
        LogPosition(Term(2), Position(5)),
        [(Term(2), Position(0))],
        [(Position(0), begin), (Position(3), joint)],
    )
    effects = replica.step(ForceMembership((THREE,)))
    while writes := [e.write for e in effects if isinstance(e, PersistHardState | AppendControl)]:
        effects = replica.step(WriteCompleted(writes[-1]))
    assert replica.is_established_leader
    assert (replica.membership, replica.membership_committed) == (members([3]), True)
    assert replica.commit_end == replica.end.end == 7


def answers(replica: RaftReplica, message: AppendEntries) -> list[AppendEntriesResponse]:
    effects = replica.step(MessageReceived(message))
    sent = [e.message for e in effects if isinstance(e, Send)]
    return [m for m in sent if isinstance(m, AppendEntriesResponse)]


def test_a_log_that_starts_above_what_the_era_has_asks_for_a_copy() -> None:
    """The lost majority had let go of offsets that the survivor still has: entries behind them
    would leave a hole that nobody sees."""
    replica = core(start=3, end=5)
    term = first_term_of_next_epoch(Term(2), ONE)
    replica.step(LeaderHeartbeatReceived(ONE, term))
    probe = AppendEntries(
        ONE, THREE, term, LogPosition(Term(1), Position(2)), Position(0), Position(0)
    )
    (answer,) = answers(replica, probe)
    assert (answer.accepted, answer.needs_install) == (False, True)
    assert replica.needs_install


def test_a_match_across_eras_is_what_was_compared() -> None:
    """Not what is committed here: that may be what the survivor never had."""
    replica = core(start=1, end=5)
    term = first_term_of_next_epoch(Term(2), ONE)
    probe = AppendEntries(
        ONE, THREE, term, LogPosition(Term(1), Position(1)), Position(0), Position(0)
    )
    (answer,) = answers(replica, probe)
    assert (answer.accepted, answer.match_end) == (True, 1)


def test_those_left_behind_are_not_answered_unless_they_are_members() -> None:
    """A vote request from the recovery epoch before is passed over; from a member it is refused."""
    replica = core()
    replica.step(ForceMembership((TWO, THREE)))
    replica.step(WriteCompleted(WriteSequence(2)))
    last = LogPosition(Term(2), Position(9))
    asked = VoteRequest(ONE, THREE, Term(3), last, pre_vote=False)
    assert replica.step(MessageReceived(asked)) == []
    asked = VoteRequest(TWO, THREE, Term(3), last, pre_vote=False)
    (refused,) = replica.step(MessageReceived(asked))
    assert isinstance(refused, Send)
    assert replica.role is Role.CANDIDATE
