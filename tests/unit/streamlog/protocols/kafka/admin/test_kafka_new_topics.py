"""What Kafka's clients learn about topics that were just created, or were not created."""

import logging

import pytest

from jepsen_like.sim.ports.scheduler import silence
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
def test_a_new_topic_whose_election_fails_has_an_error_of_its_own(world):
    ask, view = world.kafka(1).ask, world.parts(1).cluster.view
    world.cluster.kill(world.node(3), power_cut=False)
    world.kafka(1).send(creating(on=[[3]]))
    world.wait(lambda: view.topic("new") is not None)
    for pause_s in (0, 10):  # Before and after the node is known to be dead.
        world.run(pause_s)
        answer = ask(asking("new"))
        assert errors(answer) == ["LEADER_NOT_AVAILABLE"]
        assert not answer.topics[0].partitions
        paged = ask(DescribeTopicPartitionsRequest([TopicRequest("new")]))
        assert errors(paged) == ["LEADER_NOT_AVAILABLE"]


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
