"""The changes that a table reports, on a node in virtual time."""

import asyncio
import gc

from streamlog.client.tables.watch import UNMERGED_CHANGES_MAX
from tests.support.simulated.client_world import simulated
from tests.support.simulated.table_world import waiting_changes


@simulated
async def test_a_watch_has_every_change_of_the_table_or_of_its_key(world):
    await world.create()
    await world.write((b"a", b"0"))
    table = await world.table()
    everything, one = table.watch(), table.watch(b"b")
    await world.write((b"a", b"1"), (b"x", None), (b"b", b"2"), (b"b", None))
    await table.catch_up()
    of_b = [(b"b", None, b"2"), (b"b", b"2", None)]
    assert await waiting_changes(everything) == [(b"a", b"0", b"1"), *of_b]
    assert await waiting_changes(one) == of_b


@simulated
async def test_a_slow_watcher_gets_merged_changes_that_lead_to_the_same_table(world):
    await world.create()
    await world.write((b"gone", b"0"))
    table = await world.table()
    watch, mirror = table.watch(), table.copy()
    counts = [(b"k%d" % (number % 3), b"%d" % number) for number in range(1_500)]
    short_lived = [(b"s%d" % number, value) for number in range(200) for value in (b"1", None)]
    await world.write(*counts, *short_lived, (b"gone", None))
    await table.catch_up()
    first = await watch.get()
    await world.write((b"k0", b"last"))
    await table.catch_up()
    changes = [(first.key, first.previous, first.value), *await waiting_changes(watch)]
    assert len(changes) == UNMERGED_CHANGES_MAX + 4
    for key, previous, value in changes:
        assert mirror.pop(key, None) == previous
        mirror |= {} if value is None else {key: value}
    assert mirror == table


@simulated
async def test_a_watcher_that_raises_or_closes_leaves_nothing_behind(world):
    await world.create()
    table = await world.table()

    async def fail():
        async for change in table.watch(b"a"):
            raise LookupError(change.value)

    closed = table.watch()
    failing, ending = asyncio.create_task(fail()), asyncio.create_task(anext(closed, "ended"))
    await asyncio.sleep(0.1)
    closed.close()
    await world.write((b"a", b"1"))
    assert repr(await asyncio.gather(failing, ending, return_exceptions=True)) == repr(
        [LookupError(b"1"), "ended"]
    )
    assert await closed.get() is None
    del failing, ending, closed
    await world.write((b"a", b"2"))
    await table.catch_up()
    gc.collect(1)
    assert (table[b"a"], len(table._contents._watches)) == (b"2", 0)
