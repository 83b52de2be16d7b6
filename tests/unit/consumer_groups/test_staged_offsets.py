"""Of the offsets that count for a partition, the one that arrived last stays."""

from random import Random
from typing import Any

import pytest

from consumer_groups.commands import (
    BatchedCommits,
    ClassicCommit,
    CommitOffsets,
    NonMemberCommit,
    ResolveStagedOffsets,
    StageOffsets,
)
from consumer_groups.coordinator.machine import CoordinatorMachine
from consumer_groups.coordinator.replay import replay_all
from consumer_groups.types import ClassicCaller, Epoch, InstanceId, MemberId
from tests.unit.consumer_groups.group_bench import NAME, A, GroupBench, catalog, orders, positions
from tests.unit.consumer_groups.test_gathered_commits import classic_bench

MACHINE = CoordinatorMachine()
NOBODY = ClassicCaller(NAME, MemberId(""), generation=Epoch(-1))


def plain_commits(kind):
    """Return a state, and a function that makes a commit which that state accepts."""
    if kind == "no member":
        return MACHINE.initial(), lambda offsets: NonMemberCommit(NAME, offsets, catalog(), 7)
    if kind == "classic":
        state = classic_bench().state
        caller = ClassicCaller(NAME, A, InstanceId(""), state.groups[NAME].epoch)
        return state, lambda offsets: ClassicCommit(caller, offsets, catalog(), 7)
    state = GroupBench().settled(A).log.state

    def commit(offsets):
        one = CommitOffsets(NAME, A, state.groups[NAME].epoch, offsets, 7)
        return BatchedCommits((one,), catalog()) if kind == "gathered" else one

    return state, commit


@pytest.mark.parametrize("kind", ["no member", "classic", "member", "gathered"])
def test_the_last_offset_that_counts_stays(kind):
    """Each offset is the number of its step, so the one that arrived last is the highest."""
    start, plain = plain_commits(kind)
    for seed in range(20):
        rng, state = Random(seed), start
        expected: dict[Any, int] = {}
        staged: dict[int, dict[Any, int]] = {}
        for step in range(1, 30):
            partitions, producer = (
                orders(*rng.sample(range(3), rng.choice([1, 2]))),
                rng.randrange(3),
            )
            offsets, counted = positions(partitions, step), {}
            command: Any
            if (draw := rng.random()) < 0.15:
                command, counted = plain(offsets), dict.fromkeys(partitions, step)
            elif draw < 0.65:
                command = StageOffsets(
                    NOBODY, offsets, catalog(), 7, producer_id=producer, serial=1
                )
                staged.setdefault(producer, {}).update(dict.fromkeys(partitions, step))
            else:
                command, ended = (
                    ResolveStagedOffsets(NAME, producer, 1, draw < 0.9, 7),
                    staged.pop(producer, {}),
                )
                counted = ended if command.commit else {}
            records = MACHINE.decide(state, command).records
            state = replay_all(state, (MACHINE.decode(MACHINE.encode(e)) for e in records))
            state = MACHINE.restore(MACHINE.snapshot(state))
            expected |= {p: max(at, expected.get(p, 0)) for p, at in counted.items()}
            found = {p: e.offset for p in expected if (e := state.groups[NAME].commit_of(p))}
            assert found == expected, f"seed {seed}, step {step}"
