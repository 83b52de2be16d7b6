"""A small quota slows the Python client down without harming it. The node runs in virtual time."""

import asyncio
from random import Random

import pytest

from streamlog.client import DeliveryTimedOut, Quota, RoleMember
from streamlog.model.access.rules import QuotaKind
from tests.support.simulated.client_world import simulated


async def limit(world, **rates):
    await world.grant(RoleMember("admin", "alice"), Quota("alice", **rates))


@pytest.mark.parametrize("idempotence", [True, False])
@pytest.mark.parametrize(("size", "count"), [(15_000, 3), (200, 150)], ids=["long", "short"])
@simulated
async def test_a_producer_neither_reconnects_nor_times_out(world, idempotence, size, count):
    """Long waits exceed the request timeout, and short ones add up to the delivery timeout."""
    await limit(world, produce_bytes_per_second=1_000)
    values, began_s = [bytes([n]) * size for n in range(count)], world.loop.time()
    options = {"compression": "none", "delivery_timeout_ms": 5_000, "request_timeout_ms": 3_000}
    async with world.client().producer(idempotence=idempotence, **options) as producer:
        for value in values:
            producer.send_nowait("orders", value)
            await asyncio.sleep(0.02)
    assert world.loop.time() - began_s > 15
    assert (await world.stored(), world.calls["Produce"]) == (values, 1)


@simulated
async def test_a_throttled_producer_still_notices_a_dead_node(world):
    await limit(world, produce_bytes_per_second=1_000)
    producer = world.client().producer(compression="none", delivery_timeout_ms=5_000)
    await producer.send("orders", bytes(100_000))
    sending = asyncio.ensure_future(producer.send("orders", b"late"))
    await asyncio.sleep(20)
    assert not sending.done()
    world.cluster.kill(world.node(1), power_cut=False)
    with pytest.raises(DeliveryTimedOut):
        await asyncio.wait_for(sending, 7)


@simulated
async def test_a_group_member_keeps_its_partitions(world):
    for _ in range(2):
        await world.store("orders", Random(1).randbytes(50_000))
    await limit(world, fetch_bytes_per_second=1_000, calls_per_second=1)
    options = {"group": "g", "topics": ["orders"], "response_bytes": 1}
    async with world.client().consumer(**options) as consumer:
        records = aiter(consumer)
        await anext(records)
        epoch = (await world.admin.describe_group("g", lag=False)).epoch
        for _ in range(2):
            await anext(records)
        assert (await world.admin.describe_group("g", lag=False)).epoch == epoch
    assert (world.calls["Fetch"], world.calls["Membership"]) == (1, 1)


def exhaust_calls(world):
    world.parts(1).access.quotas.charge("alice", QuotaKind.CALL, 1_000)


@pytest.mark.long
@simulated
async def test_a_member_that_may_make_no_call_commits_and_hands_a_partition_over(world):
    await limit(world, calls_per_second=1)
    options = {"group": "g", "topics": ["orders", "others"]}

    async def read(consumer):
        async for _ in consumer:
            pass

    async with world.client().consumer(**options) as slow, world.root.consumer(**options) as other:
        reading = [asyncio.ensure_future(read(slow))]
        await asyncio.sleep(20)
        exhaust_calls(world)
        reading.append(asyncio.ensure_future(read(other)))
        await asyncio.sleep(70)
        group = await world.admin.describe_group("g")
        assert ([len(each.assigned) for each in group.members], group.lag_records) == ([1, 1], 0)
        assert [each.cancel() for each in reading] == [True, True]
    assert world.calls["Membership"] == 1


@pytest.mark.long
@simulated
async def test_a_worker_that_may_make_no_call_acknowledges_and_keeps_polling(world):
    await limit(world, calls_per_second=1)
    await world.admin.create_queue("q", topic="orders")
    await world.store("orders", b"job")
    async with world.client().queue("q") as queue:
        messages = aiter(queue)
        message = await anext(messages)
        exhaust_calls(world)
        await asyncio.wait_for(message.ack(), 1)
        await world.store("orders", b"later")

        async def last():
            while (await anext(messages)).value != b"later":
                pass

        polling = asyncio.ensure_future(last())
        await asyncio.sleep(70)
        await world.revoke(Quota("alice"))
        await asyncio.wait_for(polling, 5)
