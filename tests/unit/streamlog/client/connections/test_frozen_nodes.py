"""A client leaves a frozen node soon after the election, but does not leave a node that is slow."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import pairwise

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client.connections import node_watch
from tests.support.simulated.client_world import ClientWorld, simulated

STALL_S_MAX = 4.5
"""It covers the election. The shortest timeout that would otherwise end a stall is 6 s."""


@pytest.fixture
def world():
    with silence():
        made = ClientWorld(3)
        made.fabric.conditions = replace(made.fabric.conditions, keepalive_ms=(70_000, 70_000))
        yield made
        made.dispose()


def now_s():
    return asyncio.get_running_loop().time()


@asynccontextmanager
async def running(step):
    """Repeat a step in the background, and provide the times at which it has finished."""
    finished_s = []

    async def repeat():
        while True:
            await step()
            finished_s.append(now_s())
            await asyncio.sleep(0.25)

    task = asyncio.ensure_future(repeat())
    try:
        await asyncio.sleep(2)
        yield finished_s
        assert not task.done(), task.exception()
    finally:
        task.cancel()
        await asyncio.wait([task])


async def longest_stall_s(world, node_id, step):
    async with running(step) as finished_s:
        frozen_s = now_s()
        world.cluster.pause(world.node(node_id))
        await asyncio.sleep(STALL_S_MAX + 1)
        world.cluster.resume(world.node(node_id))
        times_s = [frozen_s, *(each for each in finished_s if each > frozen_s), now_s()]
    return max(later - earlier for earlier, later in pairwise(times_s))


async def leader_of(world, topic):
    return (await world.admin.describe_topic(topic)).partitions[0].leader_node_id


async def fill(world, topic):
    async with world.root.producer() as producer:
        for _ in range(50):
            producer.send_nowait(topic, b"x")


@pytest.mark.parametrize("has_stream", [True, False])
@simulated
async def test_a_worker_leaves_a_frozen_coordinator_that_is_its_bootstrap_address(
    world, has_stream
):
    await fill(world, "orders")
    await world.admin.create_queue("q", topic="orders")
    coordinator = (await world.admin.describe_queue("q")).coordinator
    world.address = world.node(coordinator).address
    if not has_stream:
        world.address = ",".join(world.cluster.addresses)
    queue = world.client(None, as_node=True).queue("q")

    async def work():
        await queue.ack(await queue.receive(timeout_ms=None if has_stream else 0))

    assert await longest_stall_s(world, coordinator, work) < STALL_S_MAX


@simulated
async def test_a_producer_leaves_a_frozen_leader_and_stores_each_record_once(world):
    producer, sent = world.client(None, as_node=True).producer(), []

    async def send():
        sent.append(b"%d" % len(sent))
        await producer.send("orders", sent[-1])

    assert await longest_stall_s(world, await leader_of(world, "orders"), send) < STALL_S_MAX
    await producer.flush()
    assert await world.stored() == sent


@simulated
async def test_a_consumer_leaves_a_frozen_leader(world):
    client = world.client(None, as_node=True)
    async with client.consumer(group="g", topics=["orders"]) as consumer:
        records, producer = aiter(consumer), client.producer()
        await anext(records)

        async def send_and_read():
            await producer.send("orders", b"x")
            await anext(records)

        leader = await leader_of(world, "orders")
        assert await longest_stall_s(world, leader, send_and_read) < STALL_S_MAX


@pytest.mark.parametrize("is_member", [True, False])
@simulated
async def test_calls_about_a_consumer_group_leave_a_frozen_coordinator(world, is_member):
    await fill(world, "orders")
    client = world.client(None, as_node=True)
    async with client.consumer(group="g", topics=["orders"]) as consumer:
        records, admin = aiter(consumer), client.admin()
        await anext(records)

        async def commit():
            await anext(records)
            await consumer.commit()

        coordinator = (await admin.describe_group("g")).coordinator_node_id
        step = commit if is_member else lambda: admin.describe_group("g")
        assert await longest_stall_s(world, coordinator, step) < STALL_S_MAX


@simulated
async def test_a_node_that_only_this_client_cannot_hear_keeps_its_timeout(world):
    leader = world.node(await leader_of(world, "orders"))
    producer = world.client(None, as_node=True).producer()
    await producer.send("orders", b"a")
    world.fabric.block(leader.host, "operator")
    sending = asyncio.ensure_future(producer.send("orders", b"b"))
    await asyncio.sleep(5)
    world.fabric.unblock(leader.host, "operator")
    await sending
    assert world.calls["Produce"] == 1


@simulated
async def test_only_a_silent_node_that_is_waited_for_is_pinged(world):
    client = world.client(None, as_node=True)
    producer = client.producer()
    async with running(lambda: producer.send("orders", b"x")):
        world.calls.clear()
        await asyncio.sleep(3)
    await asyncio.sleep(3)
    assert not world.calls
    async with client.consumer() as consumer:
        consumer.assign([("others", 0)])
        await anext(aiter(consumer))
        world.calls.clear()
        await asyncio.sleep(2 * node_watch.PING_PAUSE_TICKS * node_watch.TICK_S)
        assert world.calls == {"Handshake": 2}
