"""When a producer is answered: what was judged on uncommitted entries waits for them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from replication.errors import LeadershipLost, NotLeader
from replication.types import (
    DirectoryId,
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    Replica,
    ReplicaId,
)
from streamlog.model.batch import HAS_PRODUCER, BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import batch_draft_from_values
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.proposer import PartitionAppendResult
from streamlog.storage.segments.log_state import DuplicateBatch, FreshBatch
from tests.support.fakes.memory_group import MemoryGroup

TOPIC = 7


class Judge:
    """A log's memory of one producer, as far as a test says it has one."""

    def __init__(self, group: MemoryGroup) -> None:
        self.group = group
        self.seen: DuplicateBatch | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.group.log, name)

    def check_sequence(self, *_: int) -> FreshBatch | DuplicateBatch:
        return self.seen or FreshBatch()


def leader() -> tuple[MemoryGroup, LocalPartition, Judge]:
    """A partition that this node leads, with its first entry committed."""
    voters = Membership((Replica(ReplicaId(1), NodeId(1), DirectoryId(1)),))
    group = MemoryGroup(
        GroupCreation(GroupId(1), voters, ReplicaId(1), "partition", TOPIC, 0), NodeId(1)
    )
    group.lead(1)
    partition, judge = LocalPartition(group), Judge(group)
    partition.log = cast("Any", judge)
    return group, partition, judge


def batch() -> BatchDraft:
    draft = batch_draft_from_values(
        [b"a", b"b"], topic_id=TOPIC, partition=0, timestamp_ms=1, compressor=None
    )
    return replace(draft, format_and_flags=draft.format_and_flags | HAS_PRODUCER, producer_id=5)


def append(partition: LocalPartition) -> PartitionAppendResult:
    return partition.append(batch(), expected_end_offset=None, append_time_ms=None)


async def test_a_duplicate_is_told_when_what_it_repeats_is_committed() -> None:
    """It may yet be lost with its leader, and the producer must not take it for stored."""
    group, partition, judge = leader()
    first = append(partition)
    end = int(group.log.end.end)
    judge.seen = DuplicateBatch(first.base_offset, end - 1, 1)
    again = append(partition)
    assert (again.duplicate, again.base_offset) == (True, first.base_offset)
    assert again.ready is not None
    assert not again.ready.done()
    group.commit()
    assert again.ready.done()
    assert append(partition).ready is None, "committed by now: it is told at once"


async def test_a_duplicate_of_what_is_lost_with_its_leader_is_told_so() -> None:
    """The answer is indefinite, and the producer tries again at the next leader."""
    group, partition, judge = leader()
    first = append(partition)
    judge.seen = DuplicateBatch(first.base_offset, int(group.log.end.end) - 1, 1)
    again = append(partition)
    group.follow(2)
    assert again.ready is not None
    assert isinstance(again.ready.exception(), LeadershipLost)


async def test_a_condition_that_fails_waits_for_what_it_met() -> None:
    """The end that is told is that of committed records."""
    group, partition, judge = leader()
    judge.data_end = 3  # type: ignore[attr-defined]
    append(partition)
    refused = partition.append(batch(), expected_end_offset=1, append_time_ms=None)
    assert refused.error is not None
    assert refused.ready is not None
    assert not refused.ready.done()
    group.commit()
    await refused.ready
    assert refused.ready.exception() is None


@pytest.mark.parametrize("reason", [Reason.CONDITION_FAILED, Reason.OUT_OF_ORDER_SEQUENCE])
@pytest.mark.parametrize("is_deposed", [False, True])
async def test_a_refusal_that_a_newer_leader_might_not_share_waits_for_a_majority(
    reason, is_deposed
):
    group, partition, judge = leader()
    group.confirm_reads, vars(judge)["data_end"] = False, 53
    if reason is Reason.OUT_OF_ORDER_SEQUENCE:
        vars(judge)["check_sequence"] = Mock(side_effect=StreamlogError(reason, "a gap"))
    append = partition.append(batch(), expected_end_offset=58, append_time_ms=None)
    assert append.error is not None
    assert append.ready is not None
    assert (append.error.reason, append.ready.done()) == (reason, False)
    (barrier,) = group.barriers
    if is_deposed:
        barrier.set_exception(NotLeader(GroupId(1), group.term, None))
        with pytest.raises(NotLeader):
            await append.ready
    else:
        barrier.set_result(group.commit_end)
        await append.ready
