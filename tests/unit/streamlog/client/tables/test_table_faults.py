"""Tables whose topic, permissions or cluster change, on nodes in virtual time."""

import asyncio
import socket
from dataclasses import replace

import pytest

from streamlog.client import (
    CallPolicy,
    ConnectionLost,
    Operation,
    PermissionDenied,
    Table,
    TopicUnknown,
)
from tests.support.simulated.client_world import on_topic, simulated
from tests.support.simulated.table_world import MAY_READ, TOPIC, until, waiting_changes


@simulated
async def test_added_partitions_are_read(world):
    """`catch_up` finds them at once, and an unused table finds them by itself."""
    await world.create()
    table = await world.table()
    await world.admin.add_partitions(TOPIC, 2)
    await world.write((b"a", b"1"), partition=1)
    await table.catch_up()
    assert table == {b"a": b"1"}
    await world.admin.add_partitions(TOPIC, 3)
    await world.write((b"b", b"2"), partition=2)
    await until(lambda: b"b" in table)


@pytest.mark.long
@pytest.mark.parametrize("world", [3], indirect=True)
@simulated
async def test_it_survives_a_failover_and_never_catches_up_with_a_minority(world):
    await world.create(partitions=3)
    table = await world.table()
    watch = table.watch()
    pairs = [(b"%d" % number, b"v") for number in range(30)]
    await world.write(*pairs[:15])
    world.cluster.kill(world.node(2), power_cut=False)
    await world.write(*pairs[15:])
    await table.catch_up()
    assert table == dict(pairs)
    assert len(await waiting_changes(watch)) == len(pairs)
    world.cluster.kill(world.node(3), power_cut=False)
    with pytest.raises(ConnectionLost):
        await table.catch_up()


@simulated
async def test_without_a_cluster_it_serves_old_values_and_says_so(world):
    await world.create()
    await world.write((b"a", b"1"))
    table = await world.table()
    await asyncio.sleep(12)
    assert table.staleness_ms < 6_000
    world.cut_off()
    await world.write((b"a", b"2"))
    with pytest.raises(TimeoutError, match="accounts has not caught up within 2000 ms"):
        await table.catch_up(timeout_ms=2_000)
    with pytest.raises(ConnectionLost, match="the table of topic accounts cannot catch up"):
        await table.catch_up()
    assert table == {b"a": b"1"}
    assert table.staleness_ms > 30_000
    assert type(table.last_error).__name__ == "ConnectionLost"
    world.fabric.unblock_all()
    await table.catch_up()
    assert (table, table.last_error) == ({b"a": b"2"}, None)


async def test_loading_from_a_dead_cluster_names_the_topic_and_the_address():
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{not_listening.getsockname()[1]}"
        with pytest.raises(ConnectionLost) as caught:
            await Table(address, TOPIC, policy=CallPolicy(total_timeout_ms=500)).__aenter__()
    text = str(caught.value)
    assert text.startswith("the table of topic accounts cannot be loaded")
    assert address in text or "in time" in text  # A slow machine may not get as far as connecting.
    assert "ipv4" not in text
    assert caught.value.retriable


@simulated
async def test_losing_the_cluster_during_the_load_is_an_error(world):
    await world.create()
    for number in range(40):
        await world.write((b"%d" % number, world.scheduler.random("v").randbytes(1_000)))
    table = world.reader.table(TOPIC)
    table._reader._fetcher._policy = replace(
        table._reader._fetcher._policy, response_bytes=1, credit_bytes=1
    )
    loading = asyncio.create_task(table.catch_up())
    while not table._contents.entries:
        await asyncio.sleep(0.000_1)
    world.cut_off()
    with pytest.raises(ConnectionLost):
        await loading


@pytest.mark.parametrize("recreated", [False, True])
@simulated
async def test_a_deleted_topic_ends_the_table(world, recreated):
    await world.create()
    await world.write((b"a", b"1"))
    table = await world.table()
    watch = table.watch()
    await world.admin.delete_topic(TOPIC)
    if recreated:
        await world.create()
        await world.write((b"b", b"1"), (b"c", b"1"))
    with pytest.raises(TopicUnknown, match="accounts was deleted"):
        await watch.get()
    with pytest.raises(TopicUnknown):
        table.get(b"a")
    with pytest.raises(TopicUnknown):
        await table.catch_up()


@simulated
async def test_trimmed_keys_leave_the_table(world):
    """The table is cut off, so the trim passes its position and a tombstone that it has not read."""
    await world.create()
    await world.write((b"a", b"1"), (b"b", b"1"), (b"c", b"1"))
    table = await world.table()
    watch = table.watch()
    world.cut_off()
    await world.write((b"a", None))
    (end,) = (await world.admin.list_offsets([(TOPIC, 0)], "latest")).values()
    await world.write((b"c", b"2"))
    await world.admin.trim({(TOPIC, 0): end.offset})
    await asyncio.sleep(100)
    world.fabric.unblock_all()
    await table.catch_up()
    assert table == await world.table() == {b"c": b"2"}
    assert await waiting_changes(watch) == [
        (b"c", b"1", b"2"),
        (b"a", b"1", None),
        (b"b", b"1", None),
    ]


@simulated
async def test_a_missing_permission_is_an_error_until_it_is_granted(world):
    await world.create()
    await world.write((b"a", b"1"))
    table = await world.table()
    await world.grant(on_topic(Operation.DESCRIBE, TOPIC))
    await world.revoke(MAY_READ)
    await world.write((b"a", b"2"))
    for attempt in (table.catch_up, world.table):
        with pytest.raises(PermissionDenied, match="accounts"):
            await attempt()
    assert table == {b"a": b"1"}
    await world.grant(MAY_READ)
    await until(lambda: table.last_error is None)
    assert table == {b"a": b"2"}
