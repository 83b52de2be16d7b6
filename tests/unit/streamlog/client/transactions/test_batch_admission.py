"""The Produce stream, while a partition's leader waits for the transaction's coordinator."""

import asyncio

import pytest

from streamlog.model.errors import Reason, StreamlogError
from streamlog.transactions.transactions import TransactionalWrites
from tests.support.simulated.client_world import simulated

VALUES = [b"%d" % number for number in range(8)]


@pytest.fixture
def answers(monkeypatch):
    """What the first questions about partition 0 do: wait for some seconds, or raise."""
    admit, planned = TransactionalWrites.admit, []

    async def admit_as_planned(self, partition, writer):
        if partition.number == 0 and planned:
            if isinstance(answer := planned.pop(0), Exception):
                raise answer
            await asyncio.sleep(answer)
        await admit(self, partition, writer)

    monkeypatch.setattr(TransactionalWrites, "admit", admit_as_planned)
    return planned


@simulated
async def test_a_waiting_partition_keeps_its_order_and_delays_no_other(world, answers):
    answers.append(3)
    async with world.user().producer(transactional_id="pay", batch_bytes=1).transaction() as tx:
        for value in VALUES:
            await tx.send("out", value, partition=0)
        await tx.send("out", b"other", partition=1)
        await asyncio.sleep(1)
        async with world.root.consumer() as consumer:
            assert [*(await consumer.end_offsets([("out", 0), ("out", 1)])).values()] == [0, 1]
    assert [each.value async for each in world.root.read("out", partitions=[0])] == VALUES


@simulated
async def test_a_gap_behind_a_refused_batch_is_filled_by_the_retry(world, answers):
    producer = world.user().producer(transactional_id="pay", batch_bytes=1, retry_backoff_ms=500)
    for _ in range(2):  # The second time, the partition knows an older epoch.
        answers.append(StreamlogError(Reason.OVERLOADED, "not now"))
        async with producer.transaction() as tx:
            for value in VALUES:
                await tx.send("out", value, partition=0)
                await asyncio.sleep(0.0005)
    assert [each.value async for each in world.root.read("out")] == VALUES * 2


@simulated
async def test_a_broken_stream_returns_the_memory_of_its_waiting_batches(world, answers):
    answers.append(30)
    budget = world.parts(1).data.produce_budget
    with pytest.raises(TimeoutError):  # noqa: PT012
        async with (
            asyncio.timeout(2),
            world.user().producer(transactional_id="pay").transaction() as tx,
        ):
            await tx.send("out", b"v", partition=0)
            await asyncio.sleep(1)
            assert budget.used > 0
    await asyncio.sleep(1)
    assert (budget.used, await world.values()) == (0, [])
