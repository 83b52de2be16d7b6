"""Gathered commits have the outcomes that they would have one by one."""

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from consumer_groups.commands import BatchedCommits, ClassicCommit, CommitOffsets, TopicsChanged
from consumer_groups.coordinator import offsets
from consumer_groups.coordinator.machine import CoordinatorMachine
from consumer_groups.coordinator.replay import replay_all
from consumer_groups.errors import GroupError
from consumer_groups.limits import COMMITTED_OFFSETS_MAX
from consumer_groups.responses import BatchedCommitsResult
from consumer_groups.types import ClassicCaller, Epoch, GroupName, InstanceId
from tests.unit.consumer_groups.group_bench import (
    NAME,
    A,
    B,
    C,
    GroupBench,
    catalog,
    orders,
    positions,
)
from tests.unit.consumer_groups.test_classic_groups import Bench

CLASSIC = GroupName("classic")
MACHINE = CoordinatorMachine()


def classic_bench():
    bench = Bench()
    bench.join(A)
    bench.sync(A, {})
    return bench


def two_groups():
    """Return a state with members A and B in one group, and the classic member A in another."""
    state = GroupBench().settled(A, B).log.state
    classic = replace(classic_bench().group, name=CLASSIC)
    return replace(state, groups=state.groups.put(classic))


def drawn(rng, state):
    wanted = positions(orders(*rng.sample(range(5), rng.choice([1, 1, 2]))), rng.randrange(-1, 30))
    if rng.random() < 0.3:
        generation = state.groups[CLASSIC].epoch - (rng.random() < 0.2)
        return ClassicCommit(
            ClassicCaller(CLASSIC, A, InstanceId(""), generation), wanted, catalog(), 7
        )
    return CommitOffsets(NAME, rng.choice([A, A, B, B, C]), Epoch(rng.randrange(4)), wanted, 7)


@pytest.mark.parametrize("limit", [3, COMMITTED_OFFSETS_MAX])
def test_outcomes_and_state_are_those_of_single_commits(monkeypatch, limit):
    monkeypatch.setattr(offsets, "COMMITTED_OFFSETS_MAX", limit)
    start, seen = two_groups(), set()
    for seed in range(30):
        rng = Random(seed)
        commits = tuple(drawn(rng, start) for _ in range(30))
        state, accepted = start, []
        expected: list[str | None] = []
        for commit in commits:
            try:
                state = replay_all(state, MACHINE.decide(state, commit).records)
                expected.append(None)
                accepted.append(len(commit.offsets))
            except GroupError as refusal:
                expected.append(refusal.reason.name)
        decision = MACHINE.decide(start, BatchedCommits(commits, catalog()))
        records: list[Any] = [MACHINE.decode(MACHINE.encode(each)) for each in decision.records]
        decided = decision.response
        assert isinstance(decided, BatchedCommitsResult)
        assert [each and each.reason.name for each in decided.refusals] == expected, seed
        assert replay_all(start, records) == state, seed
        assert len(records) == len({each.group for each in records})
        assert len(records) + decided.merged_commits == len(accepted)
        assert sum(len(each.offsets) for each in records) + decided.merged_offsets == sum(accepted)
        seen.update(expected)
    assert {None, "STALE_MEMBER_EPOCH", "UNKNOWN_MEMBER"} <= seen
    assert ("TOO_MANY_COMMITS" in seen) == (limit == 3)


def test_a_classic_commit_does_not_become_stale_while_it_waits():
    bench = classic_bench()
    waiting = ClassicCommit(bench.caller(A), positions(orders(0)), catalog(), 1)
    newer = catalog(2, orders=8)
    bench.execute(TopicsChanged(NAME, newer, 1))
    assert bench.group.catalog_version == 2
    assert bench.execute(BatchedCommits((waiting,), newer)).refusals == (None,)
