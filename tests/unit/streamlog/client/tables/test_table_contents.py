"""What a table contains, and what it refuses, on a node in virtual time."""

import asyncio
import json
import math
from collections.abc import Mapping

import pytest

from streamlog.client import (
    ClientClosed,
    RecordUndecodable,
    TableFull,
    TopicUnknown,
    WrongUse,
)
from streamlog.client.tables.contents import ENTRY_OVERHEAD_BYTES
from tests.support.simulated.client_world import simulated
from tests.support.simulated.table_world import TOPIC, until, waiting_changes


@simulated
async def test_it_maps_each_key_to_its_latest_value(world):
    await world.create(partitions=3)
    await world.write((b"a", b"1"), (b"b", b"2"), (b"a", b"3"), (b"c", b""), (b"b", None))
    table = await world.table()
    assert issubclass(type(table), Mapping)
    assert table == {b"a": b"3", b"c": b""}
    assert (len(table), b"b" in table, table.get(b"b", 7)) == (2, False, 7)
    with pytest.raises(KeyError):
        table[b"b"]
    with pytest.raises(TypeError):
        table[b"b"] = b"1"
    await world.write((b"d", b"4"))
    await until(lambda: b"d" in table)


@simulated
async def test_catching_up_covers_what_was_acknowledged_before_the_call(world):
    """The check that is running when a call begins does not count for that call."""
    await world.create(partitions=2)
    table = await world.table()

    async def keep_busy():
        while True:
            await table.catch_up()

    busy = asyncio.create_task(keep_busy())
    producer = world.root.producer()
    for number in range(10):
        table._reader.pause(table._reader.assignment)
        await producer.send(TOPIC, b"%d" % number, key=b"k")
        asyncio.get_running_loop().call_later(0.5, table._reader.resume, table._reader.assignment)
        await table.catch_up()
        assert table[b"k"] == b"%d" % number
    busy.cancel()


@simulated
async def test_it_is_readable_only_between_loading_and_closing(world):
    await world.create()
    table = world.reader.table(TOPIC)
    assert table.staleness_ms == math.inf
    with pytest.raises(WrongUse, match="not loaded"):
        table.get(b"a")
    await table.catch_up()
    assert table == {}
    watch = table.watch()
    await world.reader.close()
    assert [change async for change in watch] == []
    with pytest.raises(ClientClosed):
        len(table)
    with pytest.raises(ClientClosed):
        await table.catch_up()


@simulated
async def test_a_loop_is_not_disturbed_by_changes(world):
    await world.create()
    await world.write((b"a", b"1"), (b"b", b"2"))
    table = await world.table()
    keys, items, values = iter(table), iter(table.items()), iter(table.values())
    assert (next(keys), next(items), next(values)) == (b"a", (b"a", b"1"), b"1")
    await world.write((b"b", None), (b"c", b"3"), (b"d", b"4"))
    await table.catch_up()
    assert (list(keys), list(items), list(values)) == ([b"b"], [(b"b", b"2")], [b"2"])


@simulated
async def test_a_topic_that_is_missing_or_not_compacted_is_refused(world):
    with pytest.raises(TopicUnknown, match="acounts"):
        await world.root.table("acounts").__aenter__()
    with pytest.raises(WrongUse, match=r"orders is not compacted.*require_compaction=False"):
        await world.root.table("orders").__aenter__()


@simulated
async def test_records_without_a_usable_key_are_counted_and_logged_once(world, caplog):
    await world.create(cleanup_policy="delete", retention_ms=-1)
    await world.write((None, b"1"), (b"\xff", b"2"), (b"a", b"3"))
    table = await world.table(require_compaction=False, key_deserializer=bytes.decode)
    assert (table, table.ignored_records) == ({"a": b"3"}, 2)
    assert [each.why for each in caplog.records if each.msg == "table_record_ignored"] == [
        "it has no key"
    ]


@simulated
async def test_a_key_deserializer_that_refuses_every_key_fails_the_load(world):
    await world.create()
    loaded = await world.table(key_deserializer=json.loads)
    await world.write((b"a", b"1"), (b"b", b"2"))
    with pytest.raises(WrongUse, match=r"refused every key of topic .*\(TypeError: descriptor"):
        await world.table(key_deserializer=str.encode)
    await loaded.catch_up()  # Bad keys do not end a table that is in use.
    assert loaded.ignored_records == 2


@simulated
async def test_a_callback_or_bytes_are_refused_as_the_key_of_a_table_of_text(world):
    await world.create()
    table = await world.table(key_deserializer=bytes.decode)
    with pytest.raises(TypeError, match="takes a key and no callback"):
        table.watch(print)
    with pytest.raises(TypeError, match="are text, and b'a' is bytes"):
        table.get(b"a")


@simulated
async def test_an_unhashable_key_is_named(world):
    await world.create()
    await world.write((b"[1]", b"1"))
    with pytest.raises(WrongUse, match="key_deserializer returned a key that is not hashable"):
        await world.table(key_deserializer=json.loads)


@simulated
async def test_an_undecodable_value_affects_only_its_key(world):
    """The key's older value is not served in its place, and a JSON null is not a deletion."""
    await world.create()
    await world.write((b"a", b"{"), (b"a", b"1"), (b"b", b"null"))
    table = await world.table(value_deserializer=json.loads)
    watch = table.watch()
    await world.write((b"a", b"{"), (b"c", b"3"))
    await table.catch_up()
    with pytest.raises(
        RecordUndecodable, match=r"raised JSONDecodeError.*for the key b'a'"
    ) as caught:
        table.get(b"a")
    assert isinstance(caught.value.__cause__, json.JSONDecodeError)
    assert (table[b"b"], table[b"c"]) == (None, 3)
    with pytest.raises(RecordUndecodable):
        await watch.get()
    await world.write((b"a", b"2"))
    await table.catch_up()
    assert await waiting_changes(watch) == [(b"c", None, 3), (b"a", None, 2)]
    assert table == {b"a": 2, b"b": None, b"c": 3}


@simulated
async def test_it_fails_at_its_size_limit(world):
    """Replaced and deleted keys do not count."""
    await world.create(partitions=2)
    size = ENTRY_OVERHEAD_BYTES + 2
    table = await world.table(max_bytes=2 * size)
    watch = table.watch(b"d")
    await world.write((b"a", b"1"), (b"b", b"1"), (b"a", b"2"), (b"b", None))
    await table.catch_up()
    assert table.size_bytes == size
    await world.write((b"c", b"1"))
    await world.write((b"d", b"1"))
    with pytest.raises(TableFull, match="more than max_bytes = 604 after 2 keys"):
        await watch.get()
    with pytest.raises(TableFull):
        table.get(b"a")


@pytest.mark.parametrize("newer", [0, 1])
@simulated
async def test_the_newest_record_wins_if_a_key_is_in_two_partitions(world, newer):
    """That happens after partitions were added. Either partition may be read first."""
    await world.create(partitions=2)
    await world.write((b"a", b"old"), (b"b", b"old"), partition=1 - newer, timestamp_ms=10**12)
    await world.write((b"a", b"new"), (b"b", None), partition=newer, timestamp_ms=10**12 + 1)
    assert await world.table() == {b"a": b"new"}


@simulated
async def test_text_is_refused_as_the_key_of_a_table_of_bytes(world):
    await world.create()
    await world.write((b"a", b"1"))
    table = await world.table()
    for look_up in (table.get, table.__contains__, table.watch):
        with pytest.raises(TypeError, match="are bytes, and 'a' is text"):
            look_up("a")
