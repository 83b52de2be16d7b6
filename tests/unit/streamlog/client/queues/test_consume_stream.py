"""A busy worker uses the Consume stream, and falls back on unary calls without it."""

import asyncio
from dataclasses import replace

import pytest

from streamlog.client import ClientClosed, QueueUnknown
from streamlog.client.queues import consume_stream, prefetcher
from tests.support.simulated.client_world import simulated


async def working(world, client, **options):
    """Return a queue whose worker has handled enough messages to have opened its stream."""
    await world.admin.create_queue("q", topic="orders", settings={"lease.ms": "1h"})
    queue = client.queue("q", **options)
    await queue.ack(await queue.receive())
    for _ in range(2):
        assert not await queue.receive(timeout_ms=500)
    world.calls.clear()
    return queue


async def handle(world, queue, *values):
    for value in values:
        receiving = asyncio.ensure_future(queue.receive())
        await world.store("orders", value)
        (message,) = await receiving
        assert (message.value, message.deliveries, await message.ack()) == (value, 1, True)


@simulated
async def test_closing_does_not_wait_for_results_that_the_node_holds_back(world):
    async with world.client(None, as_node=True) as client:
        queue = await working(world, client)
        receiving = asyncio.ensure_future(queue.receive())
        await world.store("orders", b"a")
        queue.ack_nowait(await receiving)
        await asyncio.sleep(0.3)
        assert queue._settlements.stream.unconfirmed
        began = asyncio.get_running_loop().time()
        await queue.close()
        assert asyncio.get_running_loop().time() - began < 0.3
        assert not world.calls


@pytest.mark.parametrize("world", [3], indirect=True)
@simulated
async def test_a_worker_finds_the_coordinator_and_makes_no_more_calls(world, monkeypatch):
    monkeypatch.setattr(consume_stream, "IDLE_TIMEOUT_S", 2)
    async with world.client(None, as_node=True) as client:
        queue = await working(world, client)
        await handle(world, queue, b"a", b"", None)
        assert not world.calls
        await asyncio.sleep(2 * consume_stream.IDLE_TIMEOUT_S)
        await handle(world, queue, b"b", b"c")
        assert world.calls["Receive"] == 1


@pytest.mark.parametrize("has_stream", [True, False])
@simulated
async def test_a_waiting_worker_is_told_that_its_queue_was_deleted(world, monkeypatch, has_stream):
    if not has_stream:
        monkeypatch.setattr(consume_stream, "CONSUME_METHOD", "/streamlog.v1.QueueService/Unknown")
    async with world.client(None, as_node=True) as client:
        receiving = asyncio.ensure_future((await working(world, client)).receive())
        await asyncio.sleep(0.2)
        await world.admin.delete_queue("q")
        with pytest.raises(QueueUnknown, match="queue 'q' was deleted") as raised:
            await receiving
        assert (raised.value.metadata, raised.value.retriable) == ({"queue": "q"}, False)


@simulated
async def test_a_worker_goes_on_at_a_node_without_the_stream(world, monkeypatch):
    monkeypatch.setattr(consume_stream, "CONSUME_METHOD", "/streamlog.v1.QueueService/Unknown")
    async with world.client(None, as_node=True) as client:
        await handle(world, await working(world, client), b"a", b"b")
        assert world.calls == {"Receive": 2, "Settle": 2}


@pytest.mark.parametrize("world", [3], indirect=True)
@simulated
async def test_a_failover_holds_no_message_back_for_a_lease(world):
    async with world.client(None, as_node=True) as client:
        queue = await working(world, client)
        await handle(world, queue, b"a")
        coordinator = (await world.admin.describe_queue("q")).coordinator
        receiving = asyncio.ensure_future(queue.receive())
        await world.store("orders", b"held")
        (held,) = await receiving
        world.cluster.kill(world.node(coordinator), power_cut=False)
        world.cluster.start(world.node(coordinator))
        async with asyncio.timeout(15):
            await handle(world, queue, b"b", b"c")
            assert await held.ack()
    assert (await world.admin.describe_queue("q")).totals.acknowledged == 5


@simulated
async def test_a_poll_that_ends_leaves_no_credit_behind(world):
    async with world.client(None, as_node=True) as client:
        busy, other = await working(world, client), client.queue("q")
        await world.store("orders", b"a")
        assert len(await busy.receive(10)) == 1
        await world.store("orders", b"b")
        assert [each.value for each in await other.receive(timeout_ms=0)] == [b"b"]
        waiting = asyncio.ensure_future(busy.receive(10))
        await asyncio.sleep(1)
        await busy.close()
        with pytest.raises(ClientClosed):
            await waiting
        await world.store("orders", b"c")
        assert [each.value for each in await other.receive(timeout_ms=0)] == [b"c"]


@simulated
async def test_acknowledgements_that_nobody_awaits_arrive_before_the_close(world, caplog):
    async with world.client(None, as_node=True) as client:
        queue = await working(world, client, prefetch=10, lease_ms=1_000)
        for value in (b"late", b"a", b"b"):
            await world.store("orders", value)
        (late,) = await queue.receive()
        await asyncio.sleep(2)
        seen = []
        async for message in queue:
            message.ack_nowait()
            if len(seen := [*seen, message.value]) == 1:
                late.ack_nowait()
            if len(seen) == 3:
                break
        with pytest.raises(TypeError, match="not a message"):
            queue.ack_nowait([b"a"])
    with pytest.raises(ClientClosed):
        late.ack_nowait()
    assert (await world.admin.describe_queue("q")).backlog == 0
    assert [each.msg for each in caplog.records if each.name == "streamlog.client"] == [
        "queue_lease_lost"
    ]


@simulated
async def test_a_loop_that_awaits_nothing_else_lets_the_event_loop_run(world, monkeypatch):
    monkeypatch.setattr(
        prefetcher, "YIELD_AFTER_S", -1
    )  # No virtual time passes in a blocking call.
    async with world.client(None, as_node=True) as client:
        queue = await working(world, client, prefetch=10)
        for value in b"abc":
            await world.store("orders", bytes([value]))
        turns = []
        async for message in queue:
            assert len(turns) == b"abc".index(message.value)
            asyncio.get_running_loop().call_soon(turns.append, None)
            if message.value == b"c":
                break


@simulated
async def test_a_message_for_a_cancelled_wait_soon_goes_to_another_worker(world):
    async with world.client(None, as_node=True) as client:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for((await working(world, client)).receive(), 1)
        await world.store("orders", b"a")
        (message,) = await client.queue("q").receive(timeout_ms=1_000)
        assert message.deliveries == 1


@pytest.mark.long
@pytest.mark.parametrize("world", [3], indirect=True)
@simulated
async def test_a_frozen_node_is_avoided_once_it_has_held_a_worker_up(world):
    world.fabric.conditions = replace(world.fabric.conditions, keepalive_ms=(60_000, 60_000))
    world.address = ",".join(node.address for node in world.cluster.nodes.values())
    async with world.client(None, as_node=True) as client:
        queue = await working(world, client)
        for _ in range(30):
            await world.store("orders", b"a")
        frozen = world.node((await world.admin.describe_queue("q")).coordinator)
        for _ in world.cluster.nodes:  # The worker has a connection to each node.
            assert await queue.ack(await queue.receive(timeout_ms=0))
        world.cluster.pause(frozen)
        began_s = asyncio.get_running_loop().time()
        for _ in range(27):
            assert await queue.ack(await queue.receive(timeout_ms=0))
        assert asyncio.get_running_loop().time() - began_s < 20
        world.cluster.resume(frozen)
