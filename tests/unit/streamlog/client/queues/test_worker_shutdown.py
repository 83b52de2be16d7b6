"""Whatever stops a worker, on a node in virtual time. Signals are in tests/queues."""

import asyncio

import pytest

from streamlog.client import ClientClosed
from tests.support.simulated.client_world import _Clock, simulated
from tests.unit.streamlog.client.queues.test_queue_worker import furnished


class Fatal(BaseException):
    """What an application raises to get past every `except Exception`."""


async def remaining(world):
    """The messages that another worker gets at once, with their deliveries."""
    messages = await world.root.queue("q").receive(9, timeout_ms=100)
    return {each.value: each.deliveries for each in messages}


async def acknowledged(world):
    return (await world.admin.describe_queue("q")).totals.acknowledged


def lost_leases(caplog):
    events = [each for each in caplog.records if each.message == "queue_lease_lost"]
    return [(each.topic, each.offset, each.deliveries) for each in events]


@pytest.mark.parametrize("how", ["stop", "close the queue", "close the client", "leave the block"])
@simulated
async def test_a_running_handler_finishes_and_the_rest_is_released(world, how):
    async def handle(message):
        await asyncio.sleep(8)
        await client.producer().send("others", b"result")

    async def end():
        if how == "stop":
            queue.stop()
        elif how == "leave the block":
            await client.__aexit__(ValueError, ValueError(), None)
        else:
            await (queue if how == "close the queue" else client).close()

    client = await furnished(world, b"2", b"3")
    queue = client.queue("q", prefetch=9)
    running = asyncio.ensure_future(queue.run(handle, concurrency=1))
    await asyncio.sleep(0.5)
    ending = asyncio.ensure_future(end())
    others = await world.root.queue("q", lease_ms=60_000).receive(9, timeout_ms=300)
    assert [(each.value, each.deliveries) for each in others] == [(b"2", 1), (b"3", 1)]
    await asyncio.sleep(5)
    assert await remaining(world) == {}
    await asyncio.gather(running, ending)
    assert (await acknowledged(world), await world.stored("others")) == (1, [b"result"])


@simulated
async def test_a_stopped_worker_leases_nothing_more(world):
    async with await furnished(world, **{"lease.ms": "1m"}) as client:
        queue = client.queue("q")
        asyncio.get_running_loop().call_later(2, queue.stop)
        await queue.run(lambda _: asyncio.sleep(0))
        await world.store("orders", b"later")
        await asyncio.sleep(1)
        assert await remaining(world) == {b"later": 1}


@pytest.mark.parametrize(
    ("error", "deliveries"),
    [(SystemExit(0), 1), (KeyboardInterrupt(), 1), (SystemExit(3), 2), (Fatal(), 2)],
    ids=repr,
)
@simulated
async def test_an_exit_inside_a_handler_lets_the_others_finish(world, error, deliveries):
    async def handle(message):
        if message.value == b"exit":
            raise error
        await asyncio.sleep(8)

    async with await furnished(world, b"exit", b"not begun") as client:
        with pytest.raises(type(error)):
            await client.queue("q").run(handle)
        assert await remaining(world) == {b"exit": deliveries, b"not begun": 1}
        assert await acknowledged(world) == 1


@simulated
async def test_cancelled_handlers_keep_their_leases_until_they_end(world):
    async def handle(message):
        try:
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            await asyncio.sleep(8)
            if message.value == b"first":
                raise

    async with await furnished(world, b"finishes") as client:
        running = asyncio.ensure_future(client.queue("q").run(handle))
        await asyncio.sleep(1)
        running.cancel()
        await asyncio.sleep(7)
        assert await remaining(world) == {}
        with pytest.raises(asyncio.CancelledError):
            await running
        assert (await remaining(world), await acknowledged(world)) == ({b"first": 2}, 1)


@simulated
async def test_a_timeout_of_close_cancels_a_handler_that_hangs(world):
    client = await furnished(world, **{"lease.ms": "1m"})
    running = asyncio.ensure_future(client.queue("q").run(lambda _: asyncio.Event().wait()))
    await asyncio.sleep(1)
    await client.close(2_000)
    await running
    assert await remaining(world) == {b"first": 2}


@pytest.mark.parametrize("whole_client", [False, True])
@simulated
async def test_a_handler_may_close_its_own_queue(world, whole_client):
    client = await furnished(world)
    queue = client.queue("q")
    await queue.run(lambda _: (client if whole_client else queue).close())
    await asyncio.sleep(1)
    assert await acknowledged(world) == 1
    with pytest.raises(ClientClosed):
        await queue.receive()


@simulated
async def test_a_stop_that_comes_before_the_first_run_is_not_lost(world):
    async with await furnished(world) as client:
        queue = client.queue("q")
        queue.stop()
        await asyncio.wait_for(queue.run(lambda _: asyncio.sleep(0)), 5)
        assert await remaining(world) == {b"first": 1}


@simulated
async def test_a_server_answers_what_it_began_when_its_block_fails(world, monkeypatch):
    monkeypatch.setattr(_Clock, "wall_ms", world.parts(1).clock.wall_ms)

    async def serve():
        async with client.serve("t", lambda _: asyncio.sleep(5, b"done")):
            await asyncio.sleep(3)
            raise LookupError

    async with world.client(None, as_node=True) as client:
        serving = asyncio.ensure_future(serve())
        await asyncio.sleep(2)
        assert (await client.request("t", b"")).value == b"done"
        with pytest.raises(LookupError):
            await serving


@simulated
async def test_a_lease_that_outlasts_extend_ms_is_logged_while_the_handler_runs(world, caplog):
    async def handle(message):
        queue.stop()
        await asyncio.sleep(20)
        seen.extend(lost_leases(caplog))

    async with await furnished(world) as client:
        queue, seen = client.queue("q"), []
        await queue.run(handle, extend_ms=4_000)
    assert seen == lost_leases(caplog) == [("orders", 0, 1)]


@pytest.mark.parametrize("call", ["ack", "nack", "extend"])
@simulated
async def test_a_call_that_comes_too_late_is_logged_once(world, caplog, call):
    async with await furnished(world) as client:
        queue = client.queue("q")
        (late,), (again,) = await queue.receive(), await queue.receive()
        for _ in range(2):
            await getattr(late, call)()
            await again.ack()
    assert lost_leases(caplog) == [("orders", 0, 1)]


@pytest.mark.parametrize("stop_at_s", [5, 30])
@simulated
async def test_a_message_that_runs_alone_waits_under_its_lease(world, stop_at_s):
    async def handle(message):
        leased = (await world.admin.describe_queue("q")).leased
        begun.append((message.value, message.deliveries, leased))
        await asyncio.sleep(8)

    async with await furnished(world, b"2") as client:
        queue, begun = client.queue("q"), []
        asyncio.get_running_loop().call_later(stop_at_s, queue.stop)
        work = queue.run(handle, run_alone=lambda each: each.value == b"alone")
        running = asyncio.ensure_future(work)
        await asyncio.sleep(1)
        for value in (b"alone", b"4"):
            await world.store("orders", value)
        await running
        if stop_at_s == 5:
            assert await remaining(world) == {b"alone": 1, b"4": 1}
        else:
            assert begun[2:] == [(b"alone", 1, 1), (b"4", 1, 1)]


@pytest.mark.parametrize("code", [0, "x"])
@simulated
async def test_a_worker_that_exits_does_not_lease_that_message_again(world, code):
    async def handle(message):
        await asyncio.sleep(0.1)  # The next poll has reached the node by then.
        raise SystemExit(code)

    async with await furnished(world) as client:
        with pytest.raises(SystemExit):
            await client.queue("q").run(handle)
        queue = await world.admin.describe_queue("q")
        assert (queue.totals.deliveries, queue.ready) == (1, 1)
