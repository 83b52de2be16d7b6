"""The commits that wait at a coordinator share a record, and each gets its own answer."""

import pytest

from consumer_groups.commands import CommitOffsets, OffsetToCommit
from consumer_groups.types import GroupName, MemberId, PartitionNumber, TopicPartition
from streamlog.groups import waiting_commits
from tests.support.simulated.group_world import GROUP, new_group_world

pytestmark = pytest.mark.long


class Scene:
    """One member, whose commits are given directly to its coordinator."""

    def __init__(self, world):
        self.world, self.member = world, world.join("m1")
        self.number = world.coordinator_of()
        groups = world.parts(self.number).consumer_groups
        self.counters = groups.counters
        (self.coordinator,) = (each for each in groups.coordinators() if GROUP in each.state.groups)
        self.partition = TopicPartition(world.topic_ids["orders"], PartitionNumber(0))

    def start(self, offset, *, epoch=None, metadata=""):
        offsets = (OffsetToCommit(self.partition, offset, 0, metadata),)
        epoch = self.member.epoch if epoch is None else epoch

        async def commit():
            await self.coordinator.leader_state().commits.add(
                CommitOffsets(GroupName(GROUP), MemberId("m1"), epoch, offsets, 1)
            )

        return self.world.node(self.number).life.loop.create_task(commit())

    def outcomes(self, *tasks):
        self.world.wait(lambda: all(task.done() for task in tasks))
        return [task.exception() and type(task.exception()).__name__ for task in tasks]

    def cut_off(self):
        for other in {1, 2, 3} - {self.number}:
            self.world.fabric.block(f"node{self.number}", f"node{other}")
            self.world.fabric.block(f"node{other}", f"node{self.number}")

    @property
    def stored(self):
        return self.coordinator.state.groups[GROUP].commit_of(self.partition).offset


@pytest.fixture
def scene(request):
    with new_group_world(**getattr(request, "param", {})) as world:
        yield Scene(world)


def test_commits_share_a_record_in_order_and_are_fenced_and_counted_one_by_one(scene):
    before = scene.coordinator.applied_end
    first, cancelled, fenced = scene.start(9), scene.start(5), scene.start(7, epoch=0)
    cancelled.get_loop().call_soon(cancelled.cancel)
    assert scene.outcomes(first, fenced) == [None, "GroupError"]
    assert (scene.stored, scene.coordinator.applied_end) == (5, before + 1)
    assert (scene.counters.commits, scene.counters.committed_offsets) == (2, 2)


def test_the_queue_and_each_command_are_bounded(scene, monkeypatch):
    monkeypatch.setattr(waiting_commits, "WAITING_COMMITS_MAX", 5)
    monkeypatch.setattr(waiting_commits, "COMMAND_SIZE_MAX", 1_000)
    before = scene.coordinator.applied_end
    sizes = 400, 400, 400, 2_000, 0, 0
    tasks = [scene.start(offset, metadata="x" * size) for offset, size in enumerate(sizes)]
    assert scene.outcomes(*tasks) == [*[None] * 5, "Overloaded"]
    assert (scene.stored, scene.coordinator.applied_end) == (4, before + 4)


@pytest.mark.parametrize(
    ("scene", "unknown"),
    [({}, "LeadershipLost"), ({"request_timeout_ms": 100}, "CommitTimedOut")],
    indirect=["scene"],
)
def test_only_the_commits_in_flight_have_an_unknown_outcome(scene, unknown):
    scene.cut_off()
    in_flight = scene.start(1)
    scene.world.run(0.01)
    waiting = scene.start(2)
    assert scene.outcomes(in_flight) == [unknown]
    scene.world.run(0.001)
    assert waiting.done()
    assert scene.outcomes(waiting) == ["NotLeader"]


def test_a_waiting_commit_ends_with_its_term(scene, monkeypatch):
    """Otherwise it could replace a newer offset once the node leads again."""
    monkeypatch.setattr(scene.coordinator._runtime._applied, "wake", lambda: None)
    in_flight = scene.start(1)
    scene.world.run(0.1)
    waiting = scene.start(2)
    scene.cut_off()
    assert scene.outcomes(waiting) == ["NotLeader"]
    assert not in_flight.done()
    scene.world.cluster.stop(scene.world.node(scene.number))
    assert scene.outcomes(in_flight) == ["LeadershipLost"]
    scene.world.wait(lambda: scene.world.node(scene.number).life is None)
