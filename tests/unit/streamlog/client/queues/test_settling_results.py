"""Settling returns False for a message that is gone, unless this worker may have finished it."""

import asyncio

import pytest

from streamlog.client import ConnectionLost
from streamlog.client.connections.connection import NodeConnection
from streamlog.client.queues.consume_stream import ConsumeStream
from streamlog.v1 import queue_service_pb2 as pb
from tests.support.simulated.client_world import simulated

ON_BOTH_PATHS = pytest.mark.parametrize("on_stream", [False, True])


async def leased(world, client, *, on_stream):
    """Return a message whose settlement will travel on the stream, or else by a call."""
    settings = {"lease.ms": "5s", "dead.letter.topic": "others"}
    await world.admin.create_queue("q", topic="orders", settings=settings)
    queue = client.queue("q")
    (message,) = await queue.receive()
    for _ in range(2 * on_stream):
        assert not await queue.receive(timeout_ms=500)
    assert queue._settlements.stream.is_open == on_stream
    return message


@ON_BOTH_PATHS
@pytest.mark.parametrize("how", ["ack", "nack", "reject", "release", "extend"])
@simulated
async def test_a_purged_message_cannot_be_settled(world, how, on_stream):
    async with world.client(None, as_node=True) as client:
        message = await leased(world, client, on_stream=on_stream)
        await world.admin.purge_queue("q")
        assert [await getattr(message, how)() for _ in range(2)] == [False, False]


@simulated
async def test_a_message_that_another_worker_has_finished_cannot_be_acknowledged(world):
    async with world.client(None, as_node=True) as client:
        late = await leased(world, client, on_stream=False)
        other = client.queue("q")
        assert await other.ack(await other.receive())
        assert not await late.ack()


@pytest.mark.parametrize("first", ["ack", "ack_nowait", "in the same call", "cancelled"])
@simulated
async def test_a_worker_may_acknowledge_a_message_twice(world, first):
    async with world.client(None, as_node=True) as client:
        message = await leased(world, client, on_stream=False)
        if first == "ack":
            assert await message.ack()
        elif first == "ack_nowait":
            message.ack_nowait()
        elif first == "cancelled":
            acknowledging = asyncio.ensure_future(message.ack())
            await asyncio.sleep(0)
            acknowledging.cancel()
        await asyncio.sleep(1)
        assert await message.queue.ack([message] * (1 + (first == "in the same call")))
        assert await message.ack()


@ON_BOTH_PATHS
@pytest.mark.parametrize("how", ["nack", "reject", "release", "extend"])
@simulated
async def test_no_settlement_overtakes_an_unawaited_acknowledgement(world, how, on_stream):
    async with world.client(None, as_node=True) as client:
        message = await leased(world, client, on_stream=on_stream)
        message.ack_nowait()
        assert not await getattr(message, how)()
        assert (await world.admin.describe_queue("q")).totals.acknowledged == 1


@ON_BOTH_PATHS
@pytest.mark.parametrize("is_purged", [False, True])
@simulated
async def test_an_unawaited_acknowledgement_counts_only_if_it_succeeded(
    world, is_purged, on_stream
):
    async with world.client(None, as_node=True) as client:
        message = await leased(world, client, on_stream=on_stream)
        if is_purged:
            await world.admin.purge_queue("q")
        for _ in range(2):
            message.ack_nowait()
            await asyncio.sleep(0)
        assert await message.ack() != is_purged


@ON_BOTH_PATHS
@simulated
async def test_an_acknowledgement_whose_answer_was_lost_succeeds(world, monkeypatch, on_stream):
    unary, answers = NodeConnection.unary, []

    async def lose_first_answer(connection, request, *arguments, **options):
        answer = await unary(connection, request, *arguments, **options)
        if isinstance(request, pb.SettleRequest):
            answers.extend(answer.results)
            if len(answers) == 1:
                raise ConnectionLost("the answer was lost", retriable=True, indefinite=True)
        return answer

    def break_stream(stream, response):
        answers.extend(response.results)
        stream.abort_stream()

    async with world.client(None, as_node=True) as client:
        message = await leased(world, client, on_stream=on_stream)
        monkeypatch.setattr(NodeConnection, "unary", lose_first_answer)
        monkeypatch.setattr(ConsumeStream, "_on_response", break_stream)
        assert await message.ack()
        assert answers == [pb.SETTLE_RESULT_OK, pb.SETTLE_RESULT_GONE]
