"""A compacted topic refuses a record without a key, whoever sends it, and stores nothing of it."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import RecordRejected
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.support.cluster_versions import release_with
from tests.support.codecs import each_codec  # noqa: F401 - a fixture
from tests.support.kafka_batches import ODD_HEADERS, Event, batch
from tests.support.simulated.client_world import ClientWorld, simulated
from tests.support.simulated.kafka_world import KafkaWorld
from tests.support.simulated.queue_world import QueueWorld, values

COMPACT = {"cleanup.policy": "compact"}
REMEDY = "is compacted: give every record a key"


class World(KafkaWorld, QueueWorld):
    def compact(self, topic):
        self.call("AlterTopic", self.admin, name=topic, set=COMPACT)


@pytest.fixture
def world(request, monkeypatch):
    release_with(monkeypatch, VERSION_WITH_COMPACTION)
    with silence():
        world = getattr(request, "param", World)()
        yield world
        world.dispose()


@pytest.mark.parametrize("world", [ClientWorld], indirect=True)
@simulated
async def test_the_native_producer_is_refused_and_can_continue(world):
    await world.admin.alter_topic("orders", config=COMPACT)
    value = b"compressible " * 100
    async with world.root.producer() as producer:
        with pytest.raises(RecordRejected, match=f"index 2 .* 'orders' {REMEDY}") as refused:
            await producer.append_batch(
                "orders", 0, [(key, value, None, None) for key in (b"k", b"", None, b"k")]
            )
        assert refused.value.metadata["record_index"] == "2"
        await producer.send("orders", b"kept", key=b"")
    assert await world.stored() == [b"kept"]


def test_publish_refuses_only_the_record_without_a_key(world):
    world.compact("t")
    records = [{"key": b"a", "value": b"1"}, {"value": b"2"}, {"key": b"", "value": b"3"}]
    first, refused, last = world.call("Publish", world.admin, topic="t", records=records).results
    assert f"'t' {REMEDY}" in refused.error.message
    assert (first.error.message, last.error.message, last.offset) == ("", "", first.offset + 1)


def test_kafkas_producers_get_invalid_record(world):
    """Small batches are checked on the event loop, and large or unusual ones on the worker."""
    world.compact("t")
    ask, keyed = world.kafka(token=world.admin).ask, Event(None, b"")

    def produce(*events, compression="none"):
        data = TopicProduceData("t", [PartitionProduceData(0, batch(events, compression))])
        return ask(ProduceRequest(acks=1, topic_data=[data])).responses[0].partition_responses[0]

    before = produce(keyed).base_offset
    for answer in (
        produce(keyed, Event()),
        produce(keyed, Event(bytes(100_000)), compression="lz4"),
        produce(Event(key=b"k", headers=ODD_HEADERS), Event()),
    ):
        assert (answer.error_code, answer.base_offset) == (ErrorCode.INVALID_RECORD, -1)
        assert f"index 1 of the batch has no key, and topic 't' {REMEDY}" in answer.error_message
    assert produce(keyed).base_offset == before + 1


def test_a_message_is_refused_when_it_is_scheduled_and_never_when_it_is_due(world):
    world.create()
    soon = {"topic": "t", "due": {"delay_ms": 5_000}}
    world.call("Schedule", world.admin, id="early", value=b"early", **soon)
    world.compact("t")
    assert world.outcome("Schedule", world.admin, id="late", **soon) == "INVALID_BATCH"
    world.call("Schedule", world.admin, id="keyed", key=b"k", value=b"keyed", **soon)
    world.run(7)
    assert sorted(values(world.receive())) == [b"early", b"keyed"]


def test_a_dead_letter_without_a_key_waits_for_another_topic(world):
    world.call("CreateTopic", world.admin, name="table", partition_count=1, config=COMPACT)
    world.create(dead_letter_topic="table")
    world.send(b"poison")
    world.run(1)
    world.settle("REJECT", world.receive())
    world.run(2)
    assert f"a dead message has no key, and topic 'table' {REMEDY}" in world.status().problems[0]
    world.change(dead_letter_topic="dlq")
    world.run(2)
    assert values(world.dead_letters()) == [b"poison"]
