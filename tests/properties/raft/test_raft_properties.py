"""Raft's properties through random lives of a group; and that planted faults are found.

A failure names its seed; `Life(SEED).run(STEPS)` replays it.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from copy import deepcopy
from dataclasses import replace

import pytest

from replication.errors import InvariantViolation
from replication.raft import elections, leadership
from replication.raft.effects import AppendProposal, Effect, Send, SendEntries
from replication.raft.events import EntriesSent, Event, Propose
from replication.raft.messages import VoteResponse
from replication.raft.pending_writes import NO_WRITE, PendingWrites
from replication.raft.quorum import end_reached_by_majority
from replication.raft.replica import RaftReplica
from replication.types import Membership, Position, WriteSequence
from tests.properties.raft.raft_fuzz import Life, PropertyViolated
from tests.scenarios.raft.raft_cluster import SMALL
from tests.support.tiers import tiered

SEEDS = range(60)
STEPS = 3000


@pytest.mark.parametrize("seed", tiered(SEEDS, quick=5))
def test_the_properties_hold_in_every_step_and_the_group_serves_after_healing(seed: int) -> None:
    """One leader a term, one vote a term, log matching, leader completeness, one history of
    committed entries on a majority of disks, reads that miss nothing, and liveness at the end."""
    Life(seed).run(STEPS)


@pytest.mark.parametrize("seed", tiered(range(10), quick=2))
def test_sending_with_a_proposal_has_the_result_of_send_entries(seed):
    """A twin of the leader takes the long way, and must end with the same progress for each peer."""
    sent = []

    def progress(core):
        return [[getattr(p, name) for name in p.__slots__] for p in core._leadership.flow.peers]

    class WithTwin(RaftReplica):
        def step(self, event):
            if not isinstance(event, Propose):
                return super().step(event)
            twin, previous = deepcopy(self), self.end
            long_way = RaftReplica.step(twin, replace(event, ready_peers=()))
            effects = super().step(event)
            assert isinstance(effects[0], AppendProposal)
            for peer in effects[0].send_to:
                long_way.remove(SendEntries(peer, previous, SMALL.append_bytes_max))
                long_way += twin.step(EntriesSent(peer, previous, self.end, event.size_bytes))
                sent.append(peer)
            assert (progress(self), effects[1:]) == (progress(twin), long_way[1:])
            return effects

    Life(seed, WithTwin).run(STEPS)
    assert sent


class CountsItsCopyBeforeFsync(RaftReplica):
    """Reliability rule 1 broken: the leader's own log counts as soon as it is written."""

    def step(self, event: Event) -> list[Effect]:
        effects = super().step(event)
        if self._leadership is not None:
            self._leadership.own_progress.match = self.end.end
            self._leadership.commit_if_quorum()
        return effects


class VotesBeforePersisting(RaftReplica):
    """Reliability rule 2 broken: a vote leaves before it is durable."""

    def step(self, event: Event) -> list[Effect]:
        return [
            Send(effect.message, NO_WRITE)
            if isinstance(effect, Send) and isinstance(effect.message, VoteResponse)
            else effect
            for effect in super().step(event)
        ]


class CommitsEarlierTermsByCounting(RaftReplica):
    """Section 3.6.2 broken: a majority of copies is taken as a commit, whatever the term."""

    def step(self, event: Event) -> list[Effect]:
        effects = super().step(event)
        if self._leadership is not None and self._leadership.first_position:
            self._leadership.first_position = Position(0)
            self._leadership.commit_if_quorum()
        return effects


def _one_majority_for_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Section 4.3 broken: the new configuration alone decides, for entries and votes."""

    def newest(membership: Membership, agreeing: Container[int]) -> bool:
        count = sum(voter.replica_id in agreeing for voter in membership.voters)
        return 2 * count > len(membership.voters)

    def newest_end(ends: list[Position], _: list[Position]) -> Position:
        return end_reached_by_majority(ends)

    monkeypatch.setattr(leadership, "joint_majority_end", newest_end)
    monkeypatch.setattr(elections, "has_quorum", newest)


def _completions_by_offset(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reliability rule 21 broken: a truncation leaves the ends of earlier writes as they are."""

    def truncate(self: PendingWrites, cut: Position) -> WriteSequence:
        self.durable_end = min(self.durable_end, cut)
        return self.next_write_number()

    monkeypatch.setattr(PendingWrites, "truncate", truncate)


def _replies_before_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reliability rule 2 broken: answers to entries do not wait for their fsync."""

    def covering(_self: PendingWrites, _end: Position) -> WriteSequence:
        return NO_WRITE

    monkeypatch.setattr(PendingWrites, "write_covering", covering)


def _live(make: type[RaftReplica], seeds: range) -> None:
    for seed in seeds:
        Life(seed, make).run(STEPS)


def _nothing(_: pytest.MonkeyPatch) -> None:
    pass


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("make", "plant", "first_seed"),
    [
        pytest.param(CountsItsCopyBeforeFsync, _nothing, 0, id="own copy before fsync"),
        pytest.param(VotesBeforePersisting, _nothing, 1150, id="vote before persisting"),
        pytest.param(CommitsEarlierTermsByCounting, _nothing, 0, id="earlier terms by counting"),
        pytest.param(RaftReplica, _one_majority_for_entries, 80, id="single majority in joint"),
        pytest.param(RaftReplica, _completions_by_offset, 0, id="completions by offset"),
        pytest.param(RaftReplica, _replies_before_fsync, 0, id="replies before fsync"),
    ],
)
def test_a_planted_fault_is_found(
    make: type[RaftReplica],
    plant: Callable[[pytest.MonkeyPatch], None],
    first_seed: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The checker convicts a core with one rule broken within a bounded number of lives; rare
    faults begin near a seed that shows them, to be fast."""
    plant(monkeypatch)
    with pytest.raises((PropertyViolated, InvariantViolation)):
        _live(make, range(first_seed, first_seed + 300))
