"""Tables of a topic that the cleaner compacts, on a node in virtual time."""

import asyncio
import logging
import random
from contextlib import suppress

import pytest

from streamlog.client import ClientError, ConnectionLost
from streamlog.client.tables.reader import TopicReader
from streamlog.storage.group.records import StoredRecords
from tests.support.simulated.client_world import simulated
from tests.support.simulated.table_world import TOPIC, waiting_changes
from tests.support.tiers import tiered

EAGER = {"segment_ms": 1_000, "min_cleanable_dirty_ratio": 0}


async def compacted_to(world, *keys):
    """Wait until the topic has only one record for each of these keys."""
    while sorted([record.key async for record in world.root.read(TOPIC)]) != list(keys):
        await asyncio.sleep(1)


@pytest.fixture
def rebuilds(caplog):
    """Return a function that lists how many keys each rebuild has removed."""
    caplog.set_level(logging.INFO, "streamlog.client")
    return lambda: [each.removed_keys for each in caplog.records if each.msg == "table_rebuilt"]


@simulated
async def test_it_loads_a_topic_whose_last_offsets_are_holes(world, rebuilds):
    await world.create(delete_retention_ms=4_000, **EAGER)
    await world.write((b"a", b"1"), (b"a", b"2"), (b"b", b"1"), (b"b", None))
    await world.root.admin().erase_keys(TOPIC, [b"b"])  # Compaction would keep the last record.
    await compacted_to(world, b"a")
    table = await world.table()
    assert table == {b"a": b"2"}
    await world.write((b"c", b"1"))
    await asyncio.sleep(20)
    assert (table, rebuilds()) == ({b"a": b"2", b"c": b"1"}, [])


@simulated
async def test_a_key_that_was_deleted_during_a_long_outage_does_not_stay(world, rebuilds):
    await world.create(delete_retention_ms=4_000, **EAGER)
    await world.write((b"changed", b"1"), (b"deleted", b"1"), (b"same", b"1"))
    table = await world.table()
    watch = table.watch()
    world.cut_off()
    await asyncio.sleep(30)  # The fetch stream breaks, so that nothing waits in it.
    await world.write((b"deleted", None), (b"changed", b"2"))
    await compacted_to(world, b"changed", b"same")
    world.fabric.unblock_all()
    await table.catch_up()
    assert table == {b"changed": b"2", b"same": b"1"}
    assert await waiting_changes(watch) == [(b"changed", b"1", b"2"), (b"deleted", b"1", None)]
    assert rebuilds() == [1]


@simulated
async def test_a_short_outage_needs_no_rebuild(world, rebuilds):
    await world.create(**EAGER)
    await world.write((b"a", b"1"))
    table = await world.table()
    world.cut_off()
    await asyncio.sleep(30)
    await world.write((b"a", b"2"), (b"a", None))
    await compacted_to(world, b"a")
    world.fabric.unblock_all()
    await table.catch_up()
    assert (table, table._reader.gap_count, rebuilds()) == ({}, 1, [])


def hold_back(monkeypatch, key):
    """Make a table's first reader fetch nothing after this key, until it is resumed."""
    readers, start = [], TopicReader.start

    def started(reader):
        readers.append(reader)
        on_records = reader._on_records

        def held(records, partitions):
            on_records(records, partitions)
            if records[-1].key == key:
                reader.pause(reader.assignment)

        if len(readers) == 1:
            reader._on_records = held
        start(reader)

    monkeypatch.setattr(TopicReader, "start", started)
    return readers


@pytest.mark.parametrize("retention_ms", [0, 4_000])
@simulated
async def test_a_key_that_was_deleted_during_a_slow_load_does_not_stay(
    world, monkeypatch, retention_ms
):
    """With 0, every load takes longer than tombstones are kept, and so does every rebuild."""
    await world.create(delete_retention_ms=retention_ms, min_compaction_lag_ms="1h", **EAGER)
    await world.write((b"deleted", b"1"))
    await world.write((b"deleted", None), (b"kept", b"1"))
    readers = hold_back(monkeypatch, b"deleted")
    loading = asyncio.create_task(world.table())
    await world.admin.alter_topic(TOPIC, config={"min.compaction.lag.ms": 0})
    await compacted_to(world, b"kept")
    assert not loading.done()
    readers[0].resume(readers[0].assignment)
    assert await loading == {b"kept": b"1"}


@simulated
async def test_an_acknowledged_value_is_not_lost_to_a_newer_one(world, monkeypatch):
    """The cleaner removes the value that `catch_up` waits for, in favour of one beyond its end."""
    await world.create(**EAGER)
    readers = hold_back(monkeypatch, b"stop")
    table = await world.table()
    await world.write((b"stop", b"1"))
    await world.write((b"a", b"1"))
    catching_up = asyncio.create_task(table.catch_up())
    await asyncio.sleep(0.5)
    await world.write((b"x", b"1"))
    await world.write((b"a", b"2"))
    await compacted_to(world, b"a", b"stop", b"x")
    monkeypatch.setattr("streamlog.client.tables.reader.RECORDS_PER_YIELD", 1)
    on_records, (reader,) = readers[0]._on_records, readers

    def slowly(records, partitions):
        on_records(records, partitions)
        reader.pause(reader.assignment)
        asyncio.get_running_loop().call_later(0.2, reader.resume, reader.assignment)

    reader._on_records = slowly
    reader.resume(reader.assignment)
    await catching_up
    assert table[b"a"] == b"2"


@pytest.mark.parametrize("world", [3], indirect=True)
@pytest.mark.parametrize("seed", tiered(range(12), ci=1))
def test_it_equals_a_dict_under_outages_restarts_and_cleaning(world, seed):
    """A watcher's mirror of the table stays equal to it too."""
    draw, model, mirror = random.Random(seed), {}, {}
    world.complete(world.create(2, delete_retention_ms=draw.choice([0, 3_000]), **EAGER))
    table = world.complete(world.table())

    async def follow():
        async for key, value, previous, deleted in table.watch():
            assert mirror.pop(key, None) == previous
            mirror.update({} if deleted else {key: value})

    async def step(number):
        is_away = draw.random() < 0.4
        if is_away:
            world.cut_off()
            await asyncio.sleep(draw.choice([0, 25]))
        pairs = [
            (b"%d" % draw.randrange(12), draw.choice([None, b"%d" % number])) for _ in range(9)
        ]
        await world.write(*pairs)
        model.update(pairs)
        await asyncio.sleep(draw.choice([0, 2, 12]))
        world.fabric.unblock_all()
        while True:
            with suppress(ConnectionLost):
                await table.catch_up()
                break
        assert table == {key: value for key, value in model.items() if value}
        await asyncio.sleep(0)
        assert mirror == table

    following = world.loop.create_task(follow())
    for number in range(8):
        node = world.node(draw.choice([2, 3]))  # The clients start from node 1.
        if is_down := draw.random() < 0.4:
            world.cluster.kill(node, power_cut=True)
        world.complete(step(number))
        if is_down:
            world.cluster.start(node)
            world.wait(lambda node=node: node.is_serving)
    assert not following.done()


@simulated
async def test_an_erased_key_leaves_the_table(world, rebuilds):
    await world.create()
    await world.write((b"erased", b"1"), (b"kept", b"1"))
    table = await world.table()
    watch = table.watch()
    await world.root.admin().erase_keys(TOPIC, [b"erased"])
    await compacted_to(world, b"kept")
    await table.catch_up()
    assert table == {b"kept": b"1"}
    assert await waiting_changes(watch) == [(b"erased", b"1", None)]
    later = await world.table()
    await asyncio.sleep(20)
    assert (later, rebuilds()) == ({b"kept": b"1"}, [1])


@simulated
async def test_catching_up_fails_while_the_leader_refuses_readers(world, monkeypatch):
    await world.create()
    await world.write((b"a", b"1"), (b"b", b"1"))
    await world.root.admin().erase_keys(TOPIC, [b"b"])
    await compacted_to(world, b"a")
    table = world.reader.table(TOPIC)
    with monkeypatch.context() as patch:
        patch.setattr(StoredRecords, "may_serve", lambda *_: False)
        with pytest.raises(ClientError, match="must catch up with its compaction"):
            await table.catch_up(timeout_ms=60_000)
        assert table.last_error is not None
    await asyncio.sleep(5)
    await table.catch_up()
    assert table == {b"a": b"1"}
