"""An error about a queue's coordinator names the queue, and not the Raft group that stores it."""

import pytest

from replication.ports import CallFailed
from streamlog.cluster.calls import failure_reason_of
from streamlog.v1 import queue_service_pb2 as pb
from tests.support.simulated.closed_world import bearer


@pytest.fixture
def world(make_world):
    world = make_world(nodes=3)
    world.create("emails")
    world.coordinator = world.ask("DescribeQueue", "emails").queue.status.coordinator
    world.via = world.coordinator % 3 + 1
    return world


def refusal_of_a_stream(world):
    async def consume():
        path = "/streamlog.v1.QueueService/Consume"
        stream = world.channel(world.via).stream(path, authorization=bearer(world.admin))
        await stream.send(pb.ConsumeRequest(start={"queue": "emails"}).SerializeToString())
        await stream.receive()

    with pytest.raises(CallFailed) as raised:
        world.complete(consume())
    return raised.value


def test_another_node_refers_a_stream_to_the_coordinator_of_the_queue(world):
    refusal, address = refusal_of_a_stream(world), world.node(world.coordinator).address
    assert failure_reason_of(refusal) == "NOT_LEADER"
    assert f"node {world.coordinator} at {address} coordinates queue emails" in refusal.message
    assert b"leader_address" in refusal.details


def test_a_queue_without_a_coordinator_is_named(world):
    for number in {1, 2, 3} - {world.via}:
        world.cluster.kill(world.node(number), power_cut=False)
    world.run(5)
    with pytest.raises(CallFailed) as raised:
        world.ask("Receive", "emails")
    for refusal in raised.value, refusal_of_a_stream(world):
        assert failure_reason_of(refusal) == "LEADER_NOT_AVAILABLE"
        assert "queue emails" in refusal.message
