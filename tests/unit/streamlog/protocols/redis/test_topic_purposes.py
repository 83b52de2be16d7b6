"""The setting `purpose` marks the topics of queues and streams, also those of older clusters."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.cluster_version import VERSION_WITH_TOPIC_PURPOSES
from streamlog.model.purposes import with_inferred_purpose, without_inferable_purpose
from tests.support.cluster_versions import release_with
from tests.support.simulated.messaging_world import reason_of
from tests.support.simulated.redis_world import RedisWorld

QUEUE_TOPIC = "mq.default.q"


def purposes(world, *names):
    return [world.parts(1).cluster.view.topic(each).config.purpose for each in names]


def change_segments(world, *names):
    for name in names:
        world.call("AlterTopic", world.admin, name=name, set={"segment.bytes": "1MiB"})


def test_the_segment_size_neither_gives_a_topic_a_purpose_nor_takes_it_away(world):
    redis, client = world.redis(), world.connect()
    for name, size in (("mq.default.mine", "15MiB"), ("mine", "31MiB")):
        config = {"segment.bytes": size}
        world.call("CreateTopic", world.admin, name=name, partition_count=1, config=config)
    assert reason_of(client.queue, "mine") == "DECLARATION_CONFLICT"
    assert "not created as a stream" in redis.ask("DEL mine")
    client.queue()
    redis.ask("XADD s * a 1")
    change_segments(world, "s")
    assert purposes(world, QUEUE_TOPIC, "s") == ["queue", "stream"]
    assert redis.ask("DEL s") == 1


def test_raising_the_cluster_version_marks_the_existing_topics(monkeypatch):
    with silence():
        with monkeypatch.context() as patch:
            release_with(patch, VERSION_WITH_TOPIC_PURPOSES - 1)
            world = RedisWorld()
            world.connect().queue()
            redis = world.redis()
            assert redis.pipeline("XADD s * a 1", "XADD gone * a 1", "DEL gone")[-1] == 1
            assert purposes(world, QUEUE_TOPIC, "s") == ["general"] * 2
            world.kill(1)
        world.cluster.start(world.node(1))
        world.run(5)
        world.on(1, world.parts(1).cluster.operations.raise_cluster_version, 0)
        assert purposes(world, QUEUE_TOPIC, "s", "t") == ["queue", "stream", "general"]
        change_segments(world, "s")
        assert world.redis().ask("DEL s") == 1
        world.dispose()


@pytest.mark.parametrize(("size", "is_sent"), [(15 << 20, False), (1 << 20, True)])
def test_a_restore_names_a_purpose_only_if_an_older_release_could_not_tell_it(size, is_sent):
    saved = {"segment.bytes": str(size), "purpose": "queue"}
    sent = without_inferable_purpose(QUEUE_TOPIC, saved)
    assert ("purpose" in sent, with_inferred_purpose(QUEUE_TOPIC, sent)) == (is_sent, saved)
