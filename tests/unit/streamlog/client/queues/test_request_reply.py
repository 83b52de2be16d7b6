"""Requests and their servers, on a node in virtual time."""

import asyncio

import pytest

from streamlog.client import ClientClosed, RequestFailed, TopicUnknown
from tests.support.simulated.client_world import _Clock, simulated


@pytest.fixture(autouse=True)
def clocks_agree(world, monkeypatch):
    monkeypatch.setattr(_Clock, "wall_ms", world.parts(1).clock.wall_ms)


@simulated
async def test_each_request_gets_its_own_reply_or_error(world):
    async def slowly(request):
        await asyncio.sleep(int(request.value))
        return request.value

    async with world.client(None, as_node=True) as client:
        with pytest.raises(TopicUnknown, match="nobody has served t"):
            await client.request("t", b"1")
        async with client.serve("t", slowly):
            replies = await asyncio.gather(*(client.request("t", n) for n in (b"4", b"0", b"1")))
            assert [each.value for each in replies] == [b"4", b"0", b"1"]
            with pytest.raises(RequestFailed, match="ValueError"):
                await client.request("t", b"x")
        waiting = asyncio.ensure_future(client.request("t", b"1"))
        await asyncio.sleep(1)
    with pytest.raises(ClientClosed):
        await waiting


@simulated
async def test_each_queue_answers_once_and_no_expired_request(world):
    seen = []

    def serving(queue):
        return client.serve("t", lambda request: seen.append(request.value), queue=queue)

    async with world.client(None, as_node=True) as client:
        async with serving("a"):
            pass
        with pytest.raises(TimeoutError, match="does a server run"):
            await client.request("t", b"old", timeout=2)
        await asyncio.sleep(1)
        async with serving("a"), serving("a"), serving("b"):
            replies = await client.request_many("t", b"new", timeout=2)
    assert (sorted(each.key for each in replies), seen) == ([b"a", b"b"], [b"new"] * 2)
