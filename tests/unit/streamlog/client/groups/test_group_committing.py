"""What a member commits before it releases partitions."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from streamlog.client import CallPolicy, ClientError, TopicPartition
from streamlog.client.groups.commits import OffsetCommitQueue, PendingCommit
from streamlog.client.groups.committing import ConsumerCommitter
from streamlog.client.groups.member import LocalMemberState
from streamlog.client.groups.progress import ConsumerProgress
from streamlog.model.errors import Reason
from streamlog.v1 import group_service_pb2 as pb

PAIRS = [TopicPartition("t", number) for number in range(3)]


class Clock:
    """The loop's."""

    def monotonic_ms(self) -> float:
        return asyncio.get_running_loop().time() * 1_000

    def wall_ms(self) -> int:
        return 0


class Part:
    """A member with three partitions, all read up to 5."""

    def __init__(self) -> None:
        self.member = LocalMemberState(lambda: "m1")
        self.member.on_join_sent(0)
        assignment = pb.MemberAssignment(member_epoch=1)
        for _, number in PAIRS:
            assignment.assigned.add(topic_id=7, topic="t", partition=number, grant_epoch=1)
        self.member.apply_assignment(assignment, 0)
        self.commits = OffsetCommitQueue()
        self.progress = ConsumerProgress(cast("Any", None), lambda: True)
        for topic_partition in PAIRS:
            self.progress.start_partition(topic_partition, 5, None)
        nothing = cast("Any", None)
        self.committing = ConsumerCommitter(
            "g",
            self.commits,
            self.progress,
            nothing,
            nothing,
            cast("Any", SimpleNamespace(policy=CallPolicy())),
            Clock(),
            nothing,
            automatic=True,
        )
        self.committing.member = self.member

    async def sent(self) -> PendingCommit:
        """The next commit, once it is there."""
        async with asyncio.timeout(60):
            while (commit := self.commits.next()) is None:
                await asyncio.sleep(0)
        return commit


def numbers(commit: PendingCommit) -> list[int]:
    return [number for _, number in commit.offsets]


async def test_one_that_was_lost_does_not_cost_the_others_their_positions() -> None:
    """A commit is all or nothing: refused for one partition, it is repeated without it."""
    part = Part()
    finishing = asyncio.create_task(
        part.committing.flush_commits(PAIRS, Clock().monotonic_ms() + 60_000)
    )
    first = await part.sent()
    assert numbers(first) == [0, 1, 2]
    stale = Reason.STALE_MEMBER_EPOCH
    part.commits.on_response(
        first.sequence,
        ClientError("no", reason=stale.name, code=stale.info.code, metadata={"partitions": "7/1"}),
    )
    second = await part.sent()
    assert numbers(second) == [0, 2]
    assert not finishing.done()
    part.commits.on_response(second.sequence, None)
    async with asyncio.timeout(60):
        await finishing
    assert part.progress.uncommitted_offsets(PAIRS, handed=False) == {PAIRS[1]: 5}


async def test_it_waits_no_longer_than_it_may() -> None:
    """Without an answer the partitions are released all the same."""
    part = Part()
    async with asyncio.timeout(60):
        await part.committing.flush_commits(PAIRS, Clock().monotonic_ms() + 1)
    assert part.commits.has_pending_for([(7, 0)])


async def test_positions_of_a_revoked_partition_go_under_the_epoch_they_were_taken_in() -> None:
    """One that was fenced and given anew before the revocation was heard of makes a commit of its
    own, which the coordinator refuses; the others are under the newest epoch."""
    part = Part()
    assignment = pb.MemberAssignment(member_epoch=6, revoking=[pb.GroupPartition(topic_id=7)])
    for _, number in PAIRS[1:]:
        assignment.assigned.add(topic_id=7, topic="t", partition=number, grant_epoch=1)
    part.member.apply_assignment(assignment, 1)
    part.committing.commit_nowait(None, None)
    found = {}
    for _ in range(2):
        commit = await part.sent()
        found[commit.epoch] = numbers(commit)
        part.commits.on_response(commit.sequence, None)
    assert found == {1: [0], 6: [1, 2]}
