"""What Kafka's clients see of the cluster's id and of its internal topics."""

from base64 import urlsafe_b64decode

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.kafka.messages.describe_cluster import DescribeClusterRequest
from tests.fakes.kafka_administration import asking
from tests.fakes.kafka_world import KafkaWorld
from tests.fakes.queue_world import QueueWorld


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
