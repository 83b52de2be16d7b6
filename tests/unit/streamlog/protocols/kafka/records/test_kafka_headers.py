"""Headers that Kafka accepts are accepted, and every reader here can read them."""

import pytest

from jepsen_like.kafka_wire import request_frame
from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.frames import KafkaRequestFrame
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.messages.metadata import MetadataRequest
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.support.kafka_administration import errors
from tests.support.kafka_batches import ODD_HEADERS, ODD_HEADERS_AS_TEXT, Event, batch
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


def headers_of(message):
    return tuple((h.name, h.value if h.HasField("value") else None) for h in message.record.headers)


def test_they_reach_kafkas_consumers_queues_and_dead_letters(world):
    """The last value looks like a million protobuf fields, which makes readers count the headers."""
    world.create()
    world.call("AlterTopic", world.admin, name="t", set={"max.batch.bytes": "2000000"})
    ask = world.kafka(token=world.admin).ask
    events = [Event(headers=(each,)) for each in ODD_HEADERS[:3]]
    events.append(Event(b"\n" * 1_100_000, headers=ODD_HEADERS))
    sent = [batch([each]) for each in events]
    for each in sent:
        data = TopicProduceData("t", [PartitionProduceData(0, each)])
        assert not errors(ask(ProduceRequest(acks=1, topic_data=[data])))
    wanted = FetchTopic("t", partitions=[FetchPartition(0, partition_max_bytes=4 << 20)])
    fetched = ask(FetchRequest(topics=[wanted])).responses[0].partitions[0].records
    assert all(each[61:] in fetched for each in sent)

    expected = [*((each,) for each in ODD_HEADERS_AS_TEXT[:3]), ODD_HEADERS_AS_TEXT]
    received = [each for _ in events for each in world.receive()]
    assert list(map(headers_of, received)) == expected
    world.settle("REJECT", received)
    letters = world.dead_letters() + world.receive(queue="dead")
    assert [headers_of(each)[:-8] for each in letters] == expected


@pytest.mark.parametrize("client_id", [b"", b"\xff\xfe", b"x" * 32_767], ids=len)
def test_a_request_header_may_have_any_client_id_and_any_number_of_tags(client_id):
    frame, at = request_frame(MetadataRequest([]), 12, 7, client_id), 10 + len(client_id)
    tags = bytes([100]) + b"".join(bytes([tag, 1, 0]) for tag in range(100))
    decoded = KafkaRequestFrame.decode(MetadataRequest, frame[:at] + tags + frame[at + 1 :])
    assert (decoded.correlation_id, decoded.body) == (7, MetadataRequest([]))
