"""Backups include the records that tiered topics have moved to the object store."""

from random import Random

import pytest

from jepsen_like.sim.ports.object_store import AWAY
from streamlog.client import ClientError
from streamlog.model.command_failure import CommandFailed
from tests.support.simulated.compacted_world import EAGER

# A Kafka client declares the setting under this key.
TIERED = {
    "cleanup.policy": "delete",
    "kafka.remote.storage.enable": "true",
    "local.retention.bytes": "0",
}


@pytest.fixture
def world(make_world):
    return make_world(TIERED, tiered=True)


def move_to_store(world):
    """Fill some segments, and wait until all earlier records have left the disk."""
    offsets = [world.put((b"fill-%d" % n, Random(n).randbytes(20_000)))[0] for n in range(3)]
    world.wait(lambda: world.replica(1).log.records.remote_end > offsets[0])


def test_moved_records_are_saved_and_move_to_the_new_clusters_store(make_world, world):
    world.put((b"trimmed", b"v"), (b"erased", b"secret"), (b"kept", b"v"))
    world.trim(1)
    producer = world.producer(own_epochs=True)
    producer.write(b"committed")
    world.save()
    producer.commit()
    producer.write(b"aborted")
    producer.abort()
    move_to_store(world)
    world.save()
    world.complete(world.client.admin().erase_keys("c", [b"erased"]))
    move_to_store(world)
    world.save()
    expected = world.read()
    assert [value for _, _, value in expected if len(value) < 100] == [b"v", b"committed"]

    target = make_world(source=world, tiered=True)
    target.restore()
    target.topic_id = target.id_of("c")
    target.wait(lambda: target.replica(1).log.records.remote_end >= expected[-3][0])
    target.restart()
    assert target.read() == expected


def test_a_restore_moves_records_to_the_store_before_it_has_finished(make_world, world):
    """Otherwise a topic that is larger than the disks could not be restored."""
    move_to_store(world)
    world.save()
    target = make_world(source=world, tiered=True)
    at_any = target.calls.call_any_node

    def interrupted(request, *arguments, **options):
        if type(request).__name__ == "AlterTopicRequest":
            raise InterruptedError
        return at_any(request, *arguments, **options)

    vars(target.calls)["call_any_node"] = interrupted
    with pytest.raises(InterruptedError):
        target.restore()
    target.topic_id = target.id_of("c")
    target.wait(lambda: target.replica(1).log.records.remote_end > 0)
    assert "restore.in.progress" in target.topics()["c"]

    del vars(target.calls)["call_any_node"]
    target.restore(settings={"local.retention.ms": "1000"})
    assert target.topics()["c"]["local.retention.ms"] == "1000"


def test_a_cluster_without_a_store_takes_the_topic_only_when_told_to(make_world, world):
    move_to_store(world)
    world.save()
    target = make_world(source=world)
    with pytest.raises(CommandFailed, match=r"needs an object store.*--set"):
        target.restore()
    assert target.topics() == {}
    target.restore(settings={"remote.storage.enable": "false"})
    assert target.read() == world.read()


def test_a_backup_fails_rather_than_skip_what_the_store_cannot_deliver(world):
    move_to_store(world)
    world.tiers.faults[AWAY] = 1
    with pytest.raises(ClientError, match=r"cannot be read from the object store.*topic c"):
        world.scheduler.complete(world.loop.create_task(world.saver().save()), 600)
    assert world.complete(world.repository.backup_numbers()) == []
    world.tiers.faults.clear()
    world.save()
    assert world.saved() == world.read()


def test_a_key_that_was_deleted_before_its_topic_became_tiered_stays_deleted(make_world):
    world = make_world({**EAGER, "delete.retention.ms": "1000"}, tiered=True)
    world.put((b"k", b"deleted later"))
    world.save()
    world.put((b"k", None), (b"last", b"v"))
    world.run(10)
    world.call("AlterTopic", world.admin, name="c", set=TIERED)
    move_to_store(world)
    world.run(10)
    world.save()
    assert world.saved() == world.read()
