"""Awaited commits share a timer, and so do the sends to a member. Each still has a full timeout."""

import pytest

from streamlog.client import CallPolicy, ConnectionLost
from streamlog.groups.membership import SEND_TIMEOUT_MS
from streamlog.v1 import group_service_pb2 as pb
from tests.support.simulated.group_consumers import Reader, new_consumer_world
from tests.support.simulated.group_world import GROUP

pytestmark = pytest.mark.long


@pytest.fixture
def world():
    with new_consumer_world() as made:
        yield made


def test_each_commit_times_out_after_its_own_timeout(world):
    reader = Reader(world, "r1", auto_commit_ms=None, policy=CallPolicy(total_timeout_ms=1_000))
    reader.wait_for(0, 1, 2, 3)

    async def waited_s():
        began_s = world.scheduler.now
        with pytest.raises(ConnectionLost, match="did not answer the commit within 1000 ms"):
            await reader.consumer.commit({("orders", 0): 2})
        return world.scheduler.now - began_s

    reader.complete(reader.consumer.commit({("orders", 0): 1}))
    for node in world.cluster.nodes.values():
        world.cluster.pause(node)
    tasks = []
    for pause_s in (0.3, 0.3, 1.2):  # The last commit begins when no timer is running.
        world.run(pause_s)
        tasks.append(reader.loop.create_task(waited_s()))
    world.wait(lambda: all(task.done() for task in tasks), 2)
    assert [task.result() for task in tasks] == pytest.approx([1, 1, 1], abs=0.01)


def test_a_member_that_does_not_read_is_disconnected_after_the_send_timeout(world):
    timeout_s = SEND_TIMEOUT_MS / 1_000
    world.find()
    number = world.coordinator_of()
    stream = world.channel(number).stream("/streamlog.v1.GroupService/Membership")
    join = pb.MemberJoin(
        group=GROUP, member_id="m1", topics=["orders"], session_timeout_ms=10 * SEND_TIMEOUT_MS
    )
    world.complete(stream.send(pb.MemberRequest(join=join).SerializeToString()))
    world.run(timeout_s / 10)  # The assignment was sent in time, and stays unread.
    world.fabric.conditions.window_bytes = 1
    world.complete(stream.send(pb.MemberRequest(commit=pb.MemberCommit()).SerializeToString()))
    world.run(0.1)
    world.fabric.conditions.window_bytes = 1 << 20
    coordinators = world.parts(number).consumer_groups.coordinators()
    world.run(timeout_s - 1)
    assert any(each.is_connected(GROUP, "m1") for each in coordinators)
    world.run(2)
    assert not any(each.is_connected(GROUP, "m1") for each in coordinators)
