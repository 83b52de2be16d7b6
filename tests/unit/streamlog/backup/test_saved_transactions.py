"""A backup has all of a transaction or nothing of it, and delays commits only briefly."""

import asyncio
from contextlib import suppress
from random import Random

import pytest

from streamlog.backup.cuts import BackupCutTaker
from streamlog.client import ClientError
from streamlog.transactions.markers import TransactionMarkers
from streamlog.transactions.pause import PAUSE_S_MAX
from tests.support.tiers import tiered


def values(records):
    return [value for _, _, value in records]


def running(world):
    """Return a producer whose open transaction has two topics and an offset."""
    producer = world.producer(own_epochs=True)
    for topic in ("c", "dlq"):
        producer.write(b"in", topic=topic)
    assert producer.stage(7) == 0
    return producer


def parts_saved(world, manifest):
    """Return which parts of that transaction a backup has."""
    pages = manifest.states["__consumer_offsets/0"].pages
    groups = world.complete(world.repository.state(pages, "")).groups
    found = [b"in" in values(world.saved(topic, manifest.number)) for topic in ("c", "dlq")]
    return [*found, any(each.offsets for each in groups)]


@pytest.mark.parametrize("commit", [True, False])
def test_an_open_transaction_belongs_to_the_next_backup_if_it_commits(world, commit):
    world.put((b"k", b"before"))
    producer = running(world)
    world.put((b"k", b"behind it"))
    first = world.save_around(lambda: producer.end(commit)).manifest
    assert parts_saved(world, first) == [False] * 3
    assert values(world.saved()) == [b"before", b"behind it"]
    assert parts_saved(world, world.save().manifest) == [commit] * 3
    assert world.saved() == world.read()


def test_a_cut_waits_for_the_markers_of_a_decided_commit(world, monkeypatch):
    producer, send = running(world), TransactionMarkers._send_until_stored

    async def slowly(self, partition, marker):
        await asyncio.sleep(6 * (partition == (world.topic_id, 0)))
        await send(self, partition, marker)

    monkeypatch.setattr(TransactionMarkers, "_send_until_stored", slowly)
    assert producer.commit() == 0
    assert parts_saved(world, world.save().manifest) == [True] * 3


@pytest.mark.parametrize("delay_s", [2, 3 * PAUSE_S_MAX])
def test_a_commit_during_a_cut_waits_for_it_or_makes_it_fail(world, monkeypatch, delay_s):
    producer, bounds, delays_s = running(world), BackupCutTaker._fetch_bounds, [delay_s]

    async def slowly(self, metadata, partitions, *, is_probe=False):
        if delays_s and not is_probe:  # The groups are pinned by now.
            await asyncio.sleep(delays_s.pop())
        return await bounds(self, metadata, partitions, is_probe=is_probe)

    monkeypatch.setattr(BackupCutTaker, "_fetch_bounds", slowly)
    saving = world.loop.create_task(world.saver().save())
    world.wait(lambda: not delays_s)
    began_s = world.scheduler.now
    assert producer.commit() == 0
    assert world.scheduler.now - began_s < min(delay_s, PAUSE_S_MAX) + 0.5
    manifest = world.scheduler.complete(saving, 60).manifest
    assert parts_saved(world, manifest) == [delay_s > PAUSE_S_MAX] * 3


def test_the_first_transaction_of_a_partition_during_a_cut_is_not_torn(world, monkeypatch):
    between, delays_s = BackupCutTaker._pin_with_commits_paused, [5]

    async def slowly(*arguments):
        bounds = await between(*arguments)
        await asyncio.sleep(delays_s.pop() if delays_s else 0)
        return bounds

    monkeypatch.setattr(BackupCutTaker, "_pin_with_commits_paused", slowly)
    saving = world.loop.create_task(world.saver().save())
    world.wait(lambda: not delays_s)
    assert running(world).commit() == 0
    assert parts_saved(world, world.scheduler.complete(saving, 60).manifest) == [True] * 3


def test_a_partition_without_a_leader_fails_the_backup_and_delays_no_commit(make_world):
    world = make_world(nodes=3)
    lonely = {"name": "lonely", "partition_count": 1, "replication_factor": 1}
    world.call("CreateTopic", world.admin, **lonely, assignments=[{"node_ids": [3]}])
    world.stop(3)
    world.run(5)
    (coordinator,) = world.parts(world.leader_of("__transactions")).transactions.coordinators()
    coordinator.pause_commits = None
    with pytest.raises(ClientError, match="lonely/0"):
        world.save()
    del coordinator.pause_commits
    assert len(world.complete(world.saver("lone*").save()).manifest.topics) == 3


@pytest.mark.parametrize("seed", tiered(range(40), ci=1))
def test_backups_under_power_cuts_and_compaction_are_consistent(make_world, seed):
    """Each transaction appends a number to a log, and stores it in a table that is being compacted."""
    random = Random(seed)
    cleaning = {
        "cleanup.policy": "compact",
        "max.compaction.lag.ms": "1000",
        "delete.retention.ms": "2s",
    }
    world = make_world(cleaning, nodes=3, slot_bits=random.choice([0, 12]))
    world.call("AlterTopic", world.admin, name="t", set={"retention.ms": "-1"})
    world.store.before = lambda *_: asyncio.sleep(random.random() / 4)
    acknowledged, aborted, promised, at_leader = set(), set(), {}, world.calls.call_leader

    async def slowly(*arguments):
        await asyncio.sleep(random.choice([0, 0, 0, 3]))
        return await at_leader(*arguments)

    async def write(name):
        producer = world.client.producer(transactional_id=name, transaction_timeout_ms=5_000)
        for number in range(10**6):
            entry = name.encode(), b"%d" % number
            with suppress(ClientError, LookupError):
                async with producer.transaction() as transaction:
                    for topic in random.sample(["c", "t"], 2):
                        await transaction.send(topic, entry[1], key=entry[0])
                        await asyncio.sleep(random.random() / 3)
                    if random.random() < 0.2:
                        aborted.add(entry)
                        raise LookupError
                acknowledged.add(entry)
            await asyncio.sleep(0.01)

    async def save():
        saver = world.saver()
        for _ in range(6):
            before = set(acknowledged)
            promised[(await saver.save()).manifest.number] = before

    world.calls.call_leader = slowly
    writers = [world.loop.create_task(write(name)) for name in "abc"]
    saving = world.loop.create_task(save())
    while not saving.done():
        world.run(1 + 4 * random.random())
        world.stop(victim := random.randint(1, 3))
        world.run(3 * random.random())
        world.start(victim)
    saving.result()
    for each in writers:
        each.cancel()
    world.calls.call_leader = at_leader
    world.run(5)
    assert promised[6]
    for number, expected in promised.items():
        log, table = ([each[1:] for each in world.saved(topic, number)] for topic in ("t", "c"))
        assert dict(log) == dict(table)
        assert len(set(log)) == len(log)
        assert expected <= set(log)
        assert aborted.isdisjoint(log + table)
        world.delete(*(name for name in world.topics() if name.startswith("copy")))
