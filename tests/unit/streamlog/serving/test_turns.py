"""The order and the limits of `PerAddressSemaphore`."""

import asyncio

import pytest

from streamlog.serving.turns import PerAddressSemaphore


async def test_addresses_take_turns():
    turns, served = PerAddressSemaphore(1, 1), []

    async def client(name):
        await turns.acquire(name[0])
        await asyncio.sleep(0)
        served.append(name)
        turns.release(name[0])

    await asyncio.gather(*map(client, ["a1", "a2", "a3", "a4", "b1", "b2"]))
    assert served == ["a1", "a2", "b1", "a3", "b2", "a4"]


async def test_both_limits_hold():
    turns = PerAddressSemaphore(3, 2)
    tasks = [asyncio.ensure_future(turns.acquire(address)) for address in "aaabc"]
    await asyncio.sleep(0)
    assert [not task.cancel() for task in tasks] == [True, True, False, True, False]


@pytest.mark.parametrize("is_granted", [False, True])
async def test_a_cancelled_waiter_leaves_nothing_behind(is_granted):
    await (turns := PerAddressSemaphore(1, 1)).acquire("a")
    waiter = asyncio.ensure_future(turns.acquire("b"))
    await asyncio.sleep(0)
    if not is_granted:
        waiter.cancel()
    turns.release("a")
    waiter.cancel()
    await asyncio.wait([waiter])
    assert "b" not in turns
    await turns.acquire("c")
