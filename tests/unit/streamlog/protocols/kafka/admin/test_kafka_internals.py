"""What Kafka's clients see of the cluster's id and of its internal topics."""

from base64 import urlsafe_b64decode

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.internal_topics import CONSUMER_OFFSETS_TOPIC, QUEUES_TOPIC
from streamlog.protocols.kafka.messages.describe_cluster import DescribeClusterRequest
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tests.support.kafka_administration import asking, errors
from tests.support.simulated.kafka_world import KafkaWorld
from tests.support.simulated.queue_world import QueueWorld


class World(KafkaWorld, QueueWorld):
    pass


@pytest.fixture
def world():
    with silence():
        world = World()
        yield world
        world.dispose()


def test_the_cluster_id_is_the_native_one_in_the_form_of_kafkas_uuid(world):
    ask = world.kafka(token=world.admin).ask
    (shown,) = {ask(each).cluster_id for each in (asking(), DescribeClusterRequest())}
    native = world.call("DescribeCluster", world.admin).cluster_id
    assert (len(shown), urlsafe_b64decode(shown + "==").hex()) == (22, native)


def test_internal_topics_are_neither_listed_nor_readable(world):
    """Their records are not in Kafka's format, which lag monitors would try to decode."""
    world.create()
    world.call("FindCoordinator", world.admin, group="g")
    ask = world.kafka(token=world.admin).ask
    assert not [each.name for each in ask(asking()).topics if each.name.startswith("__")]
    for name in (CONSUMER_OFFSETS_TOPIC, QUEUES_TOPIC):
        (topic,) = ask(asking(name)).topics  # Tools that move replicas ask by name.
        assert topic.is_internal
        wanted = FetchTopic(name, topic.topic_id, [FetchPartition(0, partition_max_bytes=1_000)])
        for version in (0, 12, 13):
            answer = ask(FetchRequest(topics=[wanted]), version)
            assert errors(answer) == ["TOPIC_AUTHORIZATION_FAILED"]
            assert not answer.responses[0].partitions[0].records
