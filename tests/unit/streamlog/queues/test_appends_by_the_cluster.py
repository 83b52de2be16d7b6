"""Scheduled records and dead letters take the same append path as a producer's records."""

import pytest

from streamlog.model.batch import CODEC_NONE, CODEC_ZSTD, iterate_frames

pytestmark = pytest.mark.usefixtures("shared_cluster")

VALUE = b"compressible " * 300


def schedule(world):
    world.call("Schedule", world.admin, topic="dlq", id="m", value=VALUE, due={"delay_ms": 10})


def reject(world):
    world.create()
    world.send(VALUE)
    assert world.settle("REJECT", world.receive(wait_ms=5_000)) == "OK"


def stored_batches(world):
    world.run(3)
    parts = world.parts(1)
    partition = parts.data.partitions.find(parts.cluster.view.topic("dlq").topic_id, 0)
    frames = partition.read_nowait(0, 1 << 20)
    return [header for _, header in iterate_frames(frames) if not header.control]


@pytest.mark.parametrize("store", [schedule, reject])
@pytest.mark.parametrize(
    ("compression", "codec"), [("none", CODEC_NONE), ("zstd", CODEC_ZSTD), ("producer", CODEC_ZSTD)]
)
def test_they_are_compressed_as_the_topic_says_and_counted(world, store, compression, codec):
    world.call("AlterTopic", world.admin, name="dlq", set={"compression.type": compression})
    store(world)
    (batch,) = stored_batches(world)
    counted = world.node(1).life.node.counters.traffic.topic(batch.topic_id)
    assert (batch.codec, counted.produced_batches, counted.produced_records) == (codec, 1, 1)


def test_a_dead_letter_is_not_held_back_by_the_limits_for_producers(world):
    """It was accepted once, and its queue would otherwise retry it forever."""
    limits = {
        "compression.type": "none",
        "max.batch.bytes": "1024",
        "message.timestamp.before.max.ms": "0",
    }
    world.call("AlterTopic", world.admin, name="dlq", set=limits)
    reject(world)
    assert [batch.record_count for batch in stored_batches(world)] == [1]
