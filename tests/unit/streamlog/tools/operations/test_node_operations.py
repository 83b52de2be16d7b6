"""Trackers describe the progress of a change, and the restart check finds what is at risk."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import cast

import pytest

from streamlog.cli.operators.nodes import check_safe_to_stop
from streamlog.client import (
    Admin,
    ClientError,
    ClusterDescription,
    NodeCondition,
    NodeDescription,
    PartitionAssignment,
    PartitionDescription,
    PartitionMove,
    ReplicaCopy,
    ReplicaDescription,
    TopicDescription,
    TopicUnknown,
)
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.doctor.replicas import IN_SYNC_LAG_MAX
from streamlog.tools.operations.restart_safety import find_stop_risks
from streamlog.tools.operations.selection import NodeSelection
from streamlog.tools.operations.trackers import (
    STALE_POLLS_MAX,
    DrainTracker,
    MoveTracker,
    VoterTracker,
    move_progress_text,
)


@dataclass
class FakeAdmin:
    """Answers what the test put there."""

    nodes: list[NodeDescription] = field(default_factory=list)
    voters: tuple[int, ...] = ()
    partitions: list[PartitionDescription] = field(default_factory=list)
    """Of topic t."""
    moves: list[PartitionMove] = field(default_factory=list)
    replicas: list[ReplicaDescription] = field(default_factory=list)
    held: Iterator[int] = field(default_factory=lambda: iter([]))
    refusal: ClientError | None = None
    """Of a maintenance."""

    async def describe_cluster(self) -> ClusterDescription:
        return ClusterDescription("", tuple(self.nodes), 1, 1, 1, 0, self.voters)

    async def describe_topic(self, name: str) -> TopicDescription:
        if name != "t":
            raise TopicUnknown(name)
        return TopicDescription(name, 1, tuple(self.partitions))

    async def list_moves(self) -> list[PartitionMove]:
        return self.moves

    async def describe_replicas(self) -> list[ReplicaDescription]:
        return self.replicas

    async def drain_node(
        self, node_id: int, *, force: bool, validate_only: bool, whole_host: bool
    ) -> int:
        assert force
        assert validate_only
        return next(self.held)

    async def begin_maintenance(
        self, node_id: int, *, validate_only: bool, whole_host: bool
    ) -> None:
        assert validate_only
        if self.refusal is not None:
            raise self.refusal

    def admin(self) -> Admin:
        return cast("Admin", self)


def node(node_id: int, condition: NodeCondition = NodeCondition.ACTIVE) -> NodeDescription:
    return NodeDescription(node_id, f"n{node_id}:1", "", True, node_id <= 3, condition)


def partition(
    *nodes: int, leaving: tuple[int, ...] = (), moving: bool = False
) -> PartitionDescription:
    return PartitionDescription(0, nodes[0], 1, nodes, 1, moving, leaving)


def move(*copies: ReplicaCopy, known: bool = True, leader: int = 1) -> PartitionMove:
    return PartitionMove("t", 0, (1, 4), (3,), leader, known, 100, 300, copies)


async def test_partitions_arrive() -> None:
    """A node that does not know of the wish yet does not make it look done, nor refused."""
    fake = FakeAdmin(partitions=[partition(1, 3)])
    arrival = MoveTracker(fake.admin(), [PartitionAssignment("t", 0, (1, 4))])
    assert await arrival.poll_progress() == "0 of 1 partition moved"
    fake.moves, fake.partitions = [move(ReplicaCopy(4, 150))], [partition(1, 4, moving=True)]
    assert await arrival.poll_progress() == "0 of 1 partition moved; under way: t/0 (node 4: 25%)"
    fake.moves, fake.partitions = [], [partition(1, 4)]
    assert await arrival.poll_progress() is None


async def test_partitions_arrive_elsewhere_or_nowhere() -> None:
    """Somebody else moved one, which is told in the end; somebody deleted the topic, which is fine."""
    fake = FakeAdmin(partitions=[partition(2, 3)])
    arrival = MoveTracker(fake.admin(), [PartitionAssignment("t", 0, (1, 4))])
    for _ in range(STALE_POLLS_MAX - 1):
        assert await arrival.poll_progress() is not None
    with pytest.raises(CommandFailed, match="t/0 is on nodes 2, 3 and not on 1, 4"):
        await arrival.poll_progress()
    gone = MoveTracker(fake.admin(), [PartitionAssignment("gone", 0, (1, 4))])
    assert await gone.poll_progress() is None


async def test_a_node_becomes_empty() -> None:
    """What it held at most is the whole; when nothing of it moves, that is told."""
    fake = FakeAdmin([node(3)], moves=[move(ReplicaCopy(4, 300))], held=iter([8, 6, 6, 0]))
    emptying = DrainTracker(fake.admin(), 3)
    assert await emptying.poll_progress() == "nothing has moved yet"
    fake.nodes = [node(3, NodeCondition.DRAINING)]
    assert await emptying.poll_progress() == "0 of 8 replicas moved; under way: t/0 (node 4: 100%)"
    assert await emptying.poll_progress() == "2 of 8 replicas moved; under way: t/0 (node 4: 100%)"
    fake.moves = []
    left = await emptying.poll_progress()
    assert left is not None
    assert "nothing is moving" in left
    assert await emptying.poll_progress() is None
    fake.nodes = [node(3)]
    for _ in range(STALE_POLLS_MAX - 1):
        await emptying.poll_progress()
    with pytest.raises(CommandFailed, match="returned it to service"):
        await emptying.poll_progress()
    fake.nodes = []
    assert await emptying.poll_progress() is None


async def test_controllers_vote() -> None:
    """Both must be so: what is wanted, and who votes; another wish of somebody is told."""
    fake = FakeAdmin([node(1), node(2), node(3)], voters=(1,))
    voting = VoterTracker(fake.admin(), [1, 2, 3])
    assert await voting.poll_progress() == "the metadata's voters are 1, and should be 1, 2, 3"
    fake.voters = (1, 2, 3)
    assert await voting.poll_progress() is None
    other = VoterTracker(fake.admin(), [1, 2])
    for _ in range(STALE_POLLS_MAX - 1):
        assert await other.poll_progress() is not None
    with pytest.raises(CommandFailed, match="now set to 1, 2, 3 and not 1, 2"):
        await other.poll_progress()


@pytest.mark.parametrize(
    ("present", "told"),
    [
        (move(ReplicaCopy(4, 0), ReplicaCopy(5, 200)), "node 4: 0%, node 5: 50%"),
        (move(), "members change"),
        (move(known=False), "not known"),
        (move(known=False, leader=0), "no leader"),
    ],
)
def test_how_far_a_move_is(present: PartitionMove, told: str) -> None:
    """In shares of the leader's log."""
    assert move_progress_text(present) == told


def replica(node_id: int, end: int, committed: int) -> ReplicaDescription:
    return ReplicaDescription(node_id, "t", 0, "follower", 0, end, committed, 0, 0)


FAR = IN_SYNC_LAG_MAX + 1_000
SOUND = FakeAdmin(
    [node(1), node(2), node(3)],
    (1, 2, 3),
    [partition(1, 2, 3)],
    replicas=[replica(1, FAR, FAR), replica(2, FAR, FAR), replica(3, FAR - IN_SYNC_LAG_MAX, 0)],
)


@pytest.mark.parametrize(
    ("changes", "risk"),
    [
        ({}, ""),
        ({"replicas": [*SOUND.replicas[:2], replica(3, 5, 5)]}, "of the others 2 have caught up"),
        ({"replicas": SOUND.replicas[:2]}, "of the others 2 have caught up"),
        ({"partitions": [partition(1, 2, 3, moving=True)]}, "on its way to other nodes"),
        (
            {"partitions": [partition(2, 3, 4, moving=True, leaving=(1,))]},
            "on its way to other nodes",
        ),
        ({"partitions": [partition(2, 3, 4)]}, ""),
        ({"refusal": ClientError("only 1 lives", reason="MAJORITY_AT_RISK")}, "only 1 lives"),
        # Dead already: the metadata's leader has told what there is to tell.
        ({"nodes": [replace(node(1), live=False), node(2), node(3)], "replicas": []}, ""),
        ({"nodes": [node(1), node(2), replace(node(3), live=False)], "partitions": []}, ""),
    ],
)
async def test_whether_node_1_may_stop(changes: dict[str, object], risk: str) -> None:
    """Its partitions keep a majority that lives and has caught up, nothing of it moves, and the
    metadata's leader, who knows the members in force, has nothing against it."""
    found = await find_stop_risks(replace(SOUND, **changes).admin(), NodeSelection((1,)))  # type: ignore[arg-type]
    assert len(found) == (1 if risk else 0), found
    assert risk in "".join(found)


async def test_a_node_in_maintenance_is_not_said_to_be_free_to_stop() -> None:
    """Asked for again, when another one has died since: it stays in maintenance, and must run."""
    await check_safe_to_stop(SOUND.admin(), NodeSelection((1,)))
    at_risk = ClientError("only 1 lives", reason="MAJORITY_AT_RISK")
    with pytest.raises(CommandFailed, match="must not be stopped now: only 1 lives"):
        await check_safe_to_stop(replace(SOUND, refusal=at_risk).admin(), NodeSelection((1,)))


async def test_an_unknown_node_is_refused() -> None:
    """It is no node that may stop."""
    unknown = ClientError("there is no node 1", reason="UNKNOWN_NODE")
    with pytest.raises(ClientError, match="there is no node 1"):
        await find_stop_risks(replace(SOUND, refusal=unknown).admin(), NodeSelection((1,)))
