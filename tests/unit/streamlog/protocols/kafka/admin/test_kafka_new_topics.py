"""What Kafka's clients learn about topics that were just created, or were not created."""

import logging

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    TopicRequest,
)
from streamlog.protocols.kafka.messages.metadata import MetadataRequest, MetadataRequestTopic
from tests.support.kafka_administration import asking, creating, errors, growing
from tests.support.simulated.kafka_world import KafkaWorld


@pytest.fixture
def world(request):
    usual = {"nodes": 3, "auto_create_topics": True, "default_partitions": 3}
    with silence():
        world = KafkaWorld(**getattr(request, "param", usual))
        yield world
        world.dispose()


def leaders(answer):
    assert not errors(answer)
    return [each.leader_id for each in answer.topics[0].partitions]


def descriptions(ask):
    requests = asking("new"), DescribeTopicPartitionsRequest([TopicRequest("new")])
    return [ask(request).topics[0] for request in requests]


def assert_is_starting(ask):
    for topic in descriptions(ask):
        assert (topic.error_code, topic.partitions) == (ErrorCode.LEADER_NOT_AVAILABLE, [])


def assert_is_offline(ask):
    """Kafka reports a partition without a leader in that partition, and not in its topic."""
    for topic in descriptions(ask):
        assert topic.error_code == ErrorCode.NONE
        assert [each.leader_id for each in topic.partitions] == [-1]


@pytest.mark.long
def test_every_node_names_the_leaders_of_new_partitions(world):
    """kafka-go dials whatever leader a topic without an error has."""
    first, *others = (world.kafka(number).ask for number in (1, 2, 3))
    for number in range(5):
        assert min(leaders(first(asking(f"automatic-{number}")))) > 0
        for request in (creating(f"t{number}", 3), growing(6, name=f"t{number}")):
            assert not errors(first(request))
            assert all(min(leaders(ask(asking(f"t{number}")))) > 0 for ask in others)


@pytest.mark.long
def test_a_new_topic_has_an_error_of_its_own_only_while_its_election_can_succeed(world):
    ask, view = world.kafka(1).ask, world.parts(1).cluster.view
    world.fabric.block("node2", "node3")
    world.fabric.block("node3", "node2")
    world.run(10)
    world.kafka(1).send(creating(on=[[2, 3]]))
    world.wait(lambda: view.topic("new") is not None)
    assert_is_starting(ask)
    world.cluster.kill(world.node(3), power_cut=False)
    world.run(10)
    assert_is_offline(ask)


@pytest.mark.long
def test_a_topic_stays_usable_while_its_added_partitions_elect_their_leaders(world):
    ask, view = world.kafka(1).ask, world.parts(1).cluster.view
    assert not errors(ask(creating(on=[[1, 2]])))
    world.fabric.block("node2", "node3")
    world.fabric.block("node3", "node2")
    world.run(10)
    world.kafka(1).send(growing(2, [2, 3], name="new"))
    world.wait(lambda: len(view.topic("new").partitions) == 2)
    for topic in descriptions(ask):
        assert topic.error_code == ErrorCode.NONE
        assert [each.leader_id for each in topic.partitions] == [1, -1]


@pytest.mark.long
def test_a_restarted_node_does_not_mistake_an_offline_topic_for_a_new_one(world):
    """It has no replica, and has forgotten who the leader was. Seed 1000367 found this."""
    assert not errors(world.kafka(1).ask(creating(on=[[3]])))
    for number in (1, 3):
        world.cluster.kill(world.node(number), power_cut=False)
    world.cluster.start(world.node(1))
    world.wait(lambda: world.node(1).is_serving and world.parts(1).cluster.caught_up.is_set())
    assert_is_offline(world.kafka(1).ask)


@pytest.mark.long
def test_a_restarted_node_does_not_mistake_a_stuck_election_for_the_first_one(world):
    """Both replicas are alive, but they cannot reach each other."""
    assert not errors(world.kafka(1).ask(creating(on=[[2, 3]])))
    world.cluster.kill(world.node(1), power_cut=False)
    world.fabric.block("node2", "node3")
    world.fabric.block("node3", "node2")
    world.run(10)
    world.cluster.start(world.node(1))
    world.run(10)
    assert world.parts(1).raft.live_nodes() == {1, 2, 3}
    assert_is_offline(world.kafka(1).ask)


@pytest.mark.long
def test_a_failover_neither_hides_the_topic_nor_shows_it_without_a_leader(world):
    """Java's consumers would rebalance after an error of the whole topic."""
    ask = world.kafka(1).ask
    ask(creating(count=6))
    world.cluster.kill(world.node(3), power_cut=False)
    for _ in range(100):
        world.run(0.05)
        assert min(found := leaders(ask(asking("new")))) > 0
    assert 3 not in found


@pytest.mark.parametrize("world", [{"nodes": 1}], indirect=True)
def test_the_log_names_the_setting_that_would_create_a_topic(world, caplog):
    ask = world.kafka().ask
    with caplog.at_level(logging.WARNING):
        ask(asking("unwanted", allow_auto_topic_creation=False))
        ask(asking("__internal"))
        for _ in range(3):
            assert errors(ask(asking("orders.DLT"))) == ["UNKNOWN_TOPIC_OR_PARTITION"]
        (line,) = [each for each in caplog.records if each.msg == "kafka_topic_not_created"]
        assert line.topic == "orders.DLT"
        assert "auto.create.topics" in line.hint
        ask(MetadataRequest([MetadataRequestTopic(name=f"t{n}") for n in range(500)]))
    assert sum(each.msg == "kafka_topic_not_created" for each in caplog.records) == 20
