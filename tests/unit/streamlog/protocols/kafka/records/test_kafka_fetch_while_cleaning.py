"""A Fetch that the cleaner overtakes."""

import asyncio

from jepsen_like.kafka_wire import fetched_batches
from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.records import fetch
from tests.support.simulated.compacted_world import CompactedWorld
from tests.support.simulated.kafka_world import KafkaWorld


class World(KafkaWorld, CompactedWorld):
    pass


def test_a_response_has_no_record_twice_if_its_batches_are_merged_meanwhile(monkeypatch):
    """A client may drop only the records below the offset that it asked for."""
    read = fetch._FetchPoll._read_frames

    async def one_batch_and_then_a_pause(poll, partition, cursor, _room):
        await asyncio.sleep(10 if cursor.size_bytes else 0)
        return await read(poll, partition, cursor, 1)

    monkeypatch.setattr(fetch._FetchPoll, "_read_frames", one_batch_and_then_a_pause)
    with silence():
        world = World()
        for key in (b"a", b"b", b"c"):
            world.put((key, b"v"))
        topics = [FetchTopic("c", partitions=[FetchPartition(0, partition_max_bytes=1 << 20)])]
        answer = world.kafka(token=world.admin).ask(FetchRequest(topics=topics, min_bytes=1))
        assert len(world.headers()) == 1
        world.dispose()
    records, _ = fetched_batches(answer.responses[0].partitions[0].records)
    assert [offset for offset, *_ in records] == [0]
