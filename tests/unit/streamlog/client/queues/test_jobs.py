"""Sending jobs to a queue and the options of `run`, on a node in virtual time."""

import asyncio
from datetime import timedelta
from typing import Any

import pytest

from streamlog.client import (
    Binding,
    ClientError,
    FinalError,
    Operation,
    PermissionDenied,
    QueueExists,
    QueueUnknown,
    TopicUnknown,
)
from tests.support.simulated.client_world import _Clock, on_topic, simulated
from tests.unit.streamlog.client.queues.test_queue_worker import furnished


async def errors_of_dead_letters(world):
    await asyncio.sleep(1)
    return {each.value: each.error for each in await world.admin.list_dead_letters("q")}


@pytest.mark.parametrize("world", [1], indirect=True)
@simulated
async def test_messages_come_by_priority_and_delay_with_the_id_that_send_returned(world):
    settings = {"priority.levels": 3, "lease.ms": timedelta(minutes=1)}
    assert await world.admin.create_queue("q", settings=settings, partitions=2)
    assert not await world.admin.create_queue("q", settings=settings, partitions=2)
    assert len((await world.admin.describe_topic("q")).partitions) == 2
    # The test client's clock is years behind the node's, so retention would delete its records.
    await world.admin.alter_topic("q", config={"retention.ms": -1})
    queue = world.root.queue("q")
    later = await queue.send(b"later", delay=timedelta(seconds=9), priority=1, headers={"a": b"b"})
    low, high = await queue.send(b"low"), await queue.send(b"high", priority=2, key=b"k")
    assert await world.root.cancel_scheduled("q", await queue.send(b"never", delay=5))
    await asyncio.sleep(1)
    first = await queue.receive(9)
    assert [(each.value, each.id) for each in first] == [(b"high", high), (b"low", low)]
    assert await queue.receive(timeout_ms=timedelta(seconds=6)) == []
    (message,) = await queue.receive()
    assert (message.id, message.headers[:2]) == (later, (("a", b"b"), ("priority", b"1")))
    follower = await queue.send(b"next", headers=message.headers)
    assert (await queue.receive())[0].id == follower != later


@simulated
async def test_a_message_that_would_not_be_treated_as_asked_is_refused(world):
    await world.admin.create_queue("q", topic="orders", bindings=[Binding("others", key="eu.#")])
    queue = world.root.queue("q")
    refused: list[tuple[dict[str, Any], str]] = [
        ({}, "reads orders, others"),
        ({"topic": "q.dlq"}, "reads orders, others"),
        ({"topic": "others", "key": b"us.1"}, "match none"),
        ({"topic": "orders", "priority": 2}, "set priority.levels to 3"),
        ({"topic": "orders", "priority": -1}, "priority is -1"),
        ({"topic": "orders", "delay": 1_800_000_000}, "delay in seconds"),
        ({"topic": "orders", "delay": 0, "at": 1}, "give one of them"),
    ]
    for options, words in refused:
        with pytest.raises(ValueError, match=words):
            await queue.send(b"x", **options)
    with pytest.raises(TypeError, match="give bytes"):
        await queue.send("text", topic="orders")
    assert await world.stored() == await world.stored("others") == []
    await world.admin.alter_queue("q", settings={"priority.levels": 3})
    await queue.send(b"x", topic="orders", priority=2)


@simulated
async def test_a_sender_needs_only_write_if_it_names_the_topic(world):
    await world.admin.create_queue("q", topic="orders")
    await world.grant(on_topic(Operation.WRITE))
    client = world.client()
    with pytest.raises(PermissionDenied):
        await client.queue("q").send(b"0")
    for value in (b"1", b"2"):
        await client.queue("q").send(value, topic="orders")
    assert await world.stored() == [b"1", b"2"]
    assert (world.calls["InitProducer"], world.calls["DescribeQueue"]) == (1, 1)


@simulated
async def test_a_refused_queue_creates_no_topic(world):
    await world.admin.create_queue("q", topic="orders")
    with pytest.raises(QueueExists):
        await world.admin.create_queue("q")
    with pytest.raises(ClientError, match="lease"):
        await world.admin.create_queue("new", settings={"lease.ms": 1})
    with pytest.raises(ClientError, match="a b"):
        await world.admin.create_queue("a b", topic="new", create_topic=True)
    for name in ("q", "new", "new.dlq"):
        with pytest.raises(TopicUnknown):
            await world.admin.describe_topic(name)
    both = {"topic": "orders", "bindings": [Binding("new")], "create_topic": True}
    assert await world.admin.create_queue("both", **both)


@simulated
async def test_final_errors_are_not_retried_and_the_last_delivery_is_known(world):
    seen = []

    async def handle(message):
        seen.append((message.value, message.is_last_delivery))
        if message.is_last_delivery:
            queue.stop()
        raise {b"key": KeyError, b"final": FinalError}.get(message.value, OSError)("why")

    async with await furnished(world, b"key", b"final", **{"max.deliveries": 2}) as client:
        queue = client.queue("q")
        with pytest.raises(TypeError, match="final is 'KeyError'"):
            await queue.run(handle, final="KeyError")
        await queue.run(handle, final=LookupError)
    assert seen == [(b"first", False), (b"key", False), (b"final", False), (b"first", True)]
    errors = {b"first": "OSError: why", b"key": "KeyError: 'why'", b"final": "FinalError: why"}
    assert await errors_of_dead_letters(world) == errors


@simulated
async def test_a_final_error_loses_nothing_without_a_dead_letter_topic(world):
    async def handle(message):
        if message.deliveries == 1:
            raise FinalError
        queue.stop()

    async with await furnished(world, **{"dead.letter.topic": "", "lease.ms": "1h"}) as client:
        queue = client.queue("q")
        await asyncio.wait_for(queue.run(handle), 10)


@simulated
async def test_a_handler_is_cancelled_at_its_time_limit(world):
    async def handle(message):
        if message.value == b"first":
            queue.stop()
        await asyncio.sleep(60)

    async with await furnished(world, **{"max.deliveries": 1}) as client:
        queue = client.queue("q")
        await queue.run(handle, time_limit=timedelta(seconds=8), extend_ms=0)
    why = "TimeLimitExceeded: the handler ran for longer than 8.0 s"
    assert await errors_of_dead_letters(world) == {b"first": why}


@simulated
async def test_a_request_has_headers_and_may_pass_those_of_another_on(world, monkeypatch):
    monkeypatch.setattr(_Clock, "wall_ms", world.parts(1).clock.wall_ms)

    async def front(request):
        (reply,) = await client.request_many("back", b"", headers=request.headers, replies=1)
        return reply.value

    async with (
        world.client(None, as_node=True) as client,
        client.serve("front", front),
        client.serve("back", lambda request: dict(request.headers)["trace"]),
    ):
        assert (await client.request("front", b"", headers={"trace": b"7"})).value == b"7"


@pytest.mark.parametrize("world", [1], indirect=True)
@simulated
async def test_try_schedule_tells_that_an_id_was_reused(world):
    call = {"topic": "orders", "value": b"x", "delay": 60, "message_id": "a"}
    assert [await world.root.try_schedule(**call) for _ in range(2)] == [True, False]
    assert await world.root.schedule(**call) == "a"


@simulated
async def test_concurrent_sends_share_one_look_at_the_queue(world):
    client = world.client(None, as_node=True)
    sends = (client.queue("missing").send(b"") for _ in range(5))
    errors = await asyncio.gather(*sends, return_exceptions=True)
    assert ({type(each) for each in errors}, world.calls["DescribeQueue"]) == ({QueueUnknown}, 1)


def yields(message):
    yield message


async def yields_later(message):
    yield message


class Yields:
    def __call__(self, message):
        yield message


@pytest.mark.parametrize("handler", [yields, yields_later, Yields()])
@simulated
async def test_a_generator_function_is_refused_as_a_handler(world, handler):
    async with await furnished(world) as client:
        with pytest.raises(TypeError, match="generator function"):
            await client.queue("q").run(handler)
        with pytest.raises(TypeError, match="generator function"):
            client.serve("t", handler)
    assert (await world.admin.describe_queue("q")).totals.deliveries == 0


@simulated
async def test_a_missing_dead_letter_topic_leaves_no_topic_behind(world):
    with pytest.raises(TopicUnknown, match="nonesuch"):
        await world.admin.create_queue("leak", settings={"dead.letter.topic": "nonesuch"})
    with pytest.raises(TopicUnknown):
        await world.admin.describe_topic("leak")
    assert await world.admin.create_queue("leak", settings={"dead.letter.topic": "others"})
