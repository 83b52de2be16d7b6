"""A queue whose topic is compacted while its messages wait, on a node in virtual time."""

import asyncio

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.queues import topic_access
from tests.support.simulated.client_world import simulated
from tests.support.simulated.table_world import TOPIC, TableWorld


@pytest.fixture
def world():
    with silence():
        made = TableWorld()
        yield made
        made.dispose()


@pytest.mark.parametrize("order", ["none", "key"])
@simulated
async def test_it_delivers_every_record_that_is_left_and_no_wrong_one(world, order):
    """The queue has read only some records before the cleaning. A restart empties its cache."""
    eager = {"segment_ms": 1_000, "min_cleanable_dirty_ratio": 0, "delete_retention_ms": 0}
    await world.create(min_compaction_lag_ms="1h", **eager)
    written = [(b"k%d" % n if n % 10 == 3 else b"hot", b"%d" % n) for n in range(300)]
    await world.write(*written, (b"hot", None), (b"last", b"301"))
    await world.admin.create_queue("q", topic=TOPIC, settings={"max.open": 100, "order": order})
    await asyncio.sleep(3)
    assert (await world.admin.describe_queue("q")).unread_is_upper_bound
    await world.admin.alter_topic(TOPIC, config={"min.compaction.lag.ms": 0})
    while len(left := [each.offset async for each in world.root.read(TOPIC)]) > 31:
        await asyncio.sleep(1)
    world.cluster.kill(world.node(1), power_cut=False)
    world.cluster.start(world.node(1))
    queue, received = world.root.queue("q"), {}
    while (state := await world.admin.describe_queue("q")).backlog or not received:
        messages = await queue.receive(100, timeout_ms=1_000)
        received |= {each.offset: each.value for each in messages}
        await queue.ack(messages)
    assert received == {offset: b"%d" % offset for offset in left}
    assert (state.totals.acknowledged, state.unread_is_upper_bound) == (31, False)


@simulated
async def test_an_erased_message_is_deleted_but_not_lost(world):
    """The alert about lost messages leaves out those that `cleaned` counts."""
    await world.create()
    await world.write((b"erased", b"1"), (b"kept", b"2"))
    await world.admin.create_queue("q", topic=TOPIC)
    assert (await world.admin.describe_queue("q")).ready == 2
    await world.admin.erase_keys(TOPIC, [b"erased"])
    await asyncio.sleep(topic_access.CACHE_LIFETIME_S + 5)
    assert [each.key for each in await world.root.queue("q").receive(2)] == [b"kept"]
    totals = (await world.admin.describe_queue("q")).totals
    assert (totals.deleted, totals.cleaned) == (1, 1)
