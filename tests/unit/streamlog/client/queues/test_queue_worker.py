"""Receiving and settling, on a node in virtual time. The topic has the record "first"."""

import asyncio

import pytest

from streamlog.client import ClientClosed, ClientError, QueueUnknown
from tests.support.simulated.client_world import simulated


async def furnished(world, *values, **settings):
    await world.admin.create_queue("q", topic="orders", settings={"lease.ms": "3s", **settings})
    for value in values:
        await world.store("orders", value)
    return world.client(None, as_node=True)


@simulated
async def test_what_was_only_prefetched_goes_back_uncounted(world):
    async with await furnished(world, b"2", b"3") as client:
        slow, other = (client.queue("q", prefetch=9) for _ in range(2))
        assert await slow.ack(await slow.receive())
        (second,) = await other.receive(timeout_ms=2_000)
        await other.close()
        (third,) = await slow.receive(timeout_ms=0)
        assert [(each.value, each.deliveries) for each in (second, third)] == [(b"2", 1), (b"3", 1)]
        with pytest.raises(ClientClosed):
            await second.ack()


@simulated
async def test_a_cancelled_wait_loses_nothing_and_a_late_word_is_told(world):
    async with await furnished(world) as client:
        queue = client.queue("q")
        (late,) = await queue.receive()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(queue.receive(), 1)
        await asyncio.sleep(2.5)
        (again,) = await queue.receive(timeout_ms=0)
        assert [await late.ack(), await late.extend(), await again.ack()] == [False, False, True]


@simulated
async def test_handlers_run_side_by_side_and_keep_their_leases(world):
    seen, running = [], [0]

    async def handle(message):
        seen.append(message.value)
        running.append(running[-1] + 1)
        await asyncio.sleep(5)
        running.append(running[-1] - 1)
        if message.deliveries == 2:
            queue.stop()
        if message.value == b"bad":
            raise KeyError("price")

    async with await furnished(world, b"2", b"bad", **{"max.deliveries": 2}) as client:
        queue = client.queue("q")
        await queue.run(handle, concurrency=2)
        await asyncio.sleep(1)
        (letter,) = [each async for each in client.read("q.dlq")]
    assert (seen, max(running)) == ([b"first", b"2", b"bad", b"bad"], 2)
    assert ("streamlog.dlq.error", b"KeyError: 'price'") in letter.headers
    assert (await world.admin.describe_queue("q")).totals.acknowledged == 2


@simulated
async def test_the_log_names_the_message_whose_handler_failed(world, caplog):
    async def handle(_):
        queue.stop()
        raise KeyError("price")

    async with await furnished(world) as client:
        queue = client.queue("q")
        await queue.run(handle)
    (logged,) = [each for each in caplog.records if each.msg == "callback_failed"]
    assert (logged.queue, logged.partition, logged.deliveries) == ("q", 0, 1)


@simulated
async def test_a_handler_that_is_cancelled_acknowledges_nothing(world):
    async with await furnished(world) as client:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.queue("q").run(lambda _: asyncio.sleep(9)), 2)
        assert (await client.queue("q").receive())[0].deliveries == 2


@simulated
async def test_careless_use_is_told(world):
    async with await furnished(world, b"2", **{"dead.letter.topic": ""}) as client:
        with pytest.raises(QueueUnknown, match="'qq'"):
            await client.queue("qq").run(asyncio.sleep)
        one, two = await client.queue("q").receive(2)
        told = await asyncio.gather(one.reject(), two.ack(), return_exceptions=True)
        assert (type(told[0]), told[1]) == (ClientError, True)
        with pytest.raises(ValueError, match="delay in seconds"):
            await one.nack(delay=60_000)
        with pytest.raises(TypeError, match="not a message of the queue qq"):
            await client.queue("qq").ack(one)
        with pytest.raises(TypeError, match="async def"):
            await client.queue("q").run(repr)


@pytest.mark.parametrize("world", [1], indirect=True)
def test_a_waiting_worker_soon_says_that_the_cluster_is_away(world, caplog):
    world.complete(world.admin.create_queue("q", topic="others"))
    queue = world.client(None, as_node=True).queue("q")
    world.complete(queue.receive(timeout_ms=0))
    world.cluster.kill(world.node(1), power_cut=False)
    waiting = world.loop.create_task(queue.receive())
    world.run(12)
    assert [each.queue for each in caplog.records if each.msg == "queue_unreachable"] == ["q"]
    waiting.cancel()
