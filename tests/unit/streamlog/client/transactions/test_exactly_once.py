"""Offsets in transactions, and the pipeline that is built on them."""

# ruff: noqa: PT012 - the end of a block is what raises

import asyncio
import time
from contextlib import suppress
from random import Random

import pytest

from streamlog.client import Client, ConsumerRecord, RecordUndecodable, TransactionAborted
from streamlog.client.log import LOG
from streamlog.client.transactions.results import PipelineResults
from tests.support.simulated.client_world import simulated
from tests.support.simulated.transactional_clients import take
from tests.support.tiers import tiered


def member(client, **options):
    return client.consumer(group="g", topics=["in"], auto_commit_ms=None, **options)


@pytest.mark.parametrize("commits", [False, True])
@pytest.mark.parametrize("successor", ["member", "static member", "assigned"])
@simulated
async def test_a_successor_starts_when_the_offsets_are_stable(world, commits, successor):
    await world.feed(range(4))
    client, instance_id = world.user(), "one" if successor == "static member" else ""
    first = await member(client, instance_id=instance_id).__aenter__()
    await take(first, 4)
    with suppress(KeyError):
        async with client.producer(transactional_id="pay").transaction() as tx:
            await tx.commit_offsets(first)
            await first.close(leave=not instance_id)
            await world.feed([4, 5])
            if successor == "assigned":
                second = client.consumer(group="g", auto_commit_ms=None)
                second.assign([("in", 0), ("in", 1)])
            else:
                second = await member(client, instance_id=instance_id).__aenter__()
            reading = asyncio.create_task(take(second, 2 if commits else 6))
            await asyncio.sleep(2)
            assert not reading.done()
            if not commits:
                raise KeyError
    async with asyncio.timeout(2):  # It does not wait for a heartbeat.
        assert await reading == [b"%d" % number for number in range(4 * commits, 6)]


@simulated
async def test_a_member_that_reconnects_keeps_the_partitions_that_it_has_staged(world):
    await world.feed(range(4))
    client, lost = world.user(), []
    async with member(client, on_lost=lost.extend, session_timeout_ms=30_000) as consumer:
        await take(consumer, 4)
        async with client.producer(transactional_id="pay").transaction() as tx:
            await tx.commit_offsets(consumer)
            world.cut_off()
            await asyncio.sleep(16)
            world.fabric.unblock_all()
            await asyncio.sleep(12)
        assert (lost, await world.offsets()) == ([], [2, 2])


@simulated
async def test_results_of_a_partition_that_has_moved_are_not_committed(world):
    await world.feed(range(4))
    client = world.user()
    async with member(client) as consumer:
        values = await take(consumer, 4)
        async with member(client) as other:
            await consumer.getmany(timeout_ms=2_000)  # Asking for more lets a partition go.
            await take(other, 2)
            with pytest.raises(TransactionAborted, match="lost with uncommitted records"):
                async with client.producer(transactional_id="pay").transaction() as tx:
                    await tx.send_many("out", values)
                    await tx.commit_offsets(consumer)
    assert await world.values() == []


@simulated
async def test_an_expired_member_cannot_stage_offsets(world):
    await world.feed(range(4))
    client = world.user()
    async with member(world.user("sleeper"), session_timeout_ms=1_000) as consumer:
        await take(consumer, 4)
        world.cut_off("sleeper")
        await asyncio.sleep(3)
        with pytest.raises(TransactionAborted, match="UNKNOWN_MEMBER"):
            async with client.producer(transactional_id="pay").transaction() as tx:
                await tx.commit_offsets(consumer, {("in", 0): 2})
        world.fabric.unblock_all()
    assert await world.offsets() == [None, None]


@simulated
async def test_the_forms_of_a_functions_result(world):
    async with world.root.producer() as producer:
        for number in range(5):
            await producer.send("in", b"%d" % number, key=b"key", partition=number % 2)

    async def function(record):
        return [None, b"a", (b"k", b"b"), [b"c", (b"k", b"d")], iter([b"e"])][int(record.value)]

    await world.run_pipelines([world.user().pipeline("in", "out", function, group="pay")], [3, 2])
    found = sorted([(record.value, record.key) async for record in world.root.read("out")])
    assert found == [(b"a", b"key"), (b"b", b"k"), (b"c", b"key"), (b"d", b"k"), (b"e", b"key")]


@simulated
async def test_a_pipeline_reads_an_aborted_batch_again(world):
    await world.feed(range(4))
    client, calls = world.user(), []

    def function(record):
        calls.append(record)
        client.lose["StageOffsets"] = "request" if len(calls) == 1 else None
        return record.value

    pipeline = client.pipeline("in", "out", function, group="pay", max_records=1)
    await world.run_pipelines([pipeline], [2, 2])
    assert (len(calls), await world.values()) == (5, [b"0", b"1", b"2", b"3"])


@simulated
async def test_an_instance_that_starts_again_aborts_what_it_left_open(world):
    await world.feed(range(4))
    dead = world.user("dead")
    consumer = dead.consumer(group="pay", topics=["in"], instance_id="a", auto_commit_ms=None)
    values = await take(await consumer.__aenter__(), 4)
    tx = await dead.producer(transactional_id="pay:a").transaction().__aenter__()
    await tx.send_many("out", values)
    await tx.commit_offsets(consumer)
    await asyncio.sleep(1)
    await consumer.close(leave=False)
    pipeline = world.user().pipeline("in", "out", lambda r: r.value, group="pay", instance_id="a")
    async with asyncio.timeout(5):  # The transaction and the session would last far longer.
        await world.run_pipelines([pipeline], [2, 2])
    assert await world.values() == values


@simulated
async def test_pipelines_whose_names_would_join_to_the_same_text_do_not_fence_each_other(world):
    await world.feed(range(4))
    pipelines = [
        world.user().pipeline("in", "out", lambda r: [None, r.value], group=group, instance_id=name)
        for group, name in (("pay", "eu-1"), ("pay-eu", "1"))
    ]
    await world.run_pipelines(pipelines, [2, 2])
    while len(await world.values()) < 8:
        await asyncio.sleep(1)
    assert await world.values() == sorted([b"0", b"1", b"2", b"3"] * 2)


@simulated
async def test_a_slow_function_gets_small_batches(world):
    await world.feed(range(400))

    async def slow(record):
        await asyncio.sleep(0.25)
        return record.value

    pipeline = world.user().pipeline("in", "out", slow, group="pay")
    running = asyncio.create_task(pipeline.run())
    await asyncio.sleep(10)
    assert 20 <= sum(filter(None, await world.offsets("pay"))) <= 40
    pipeline.stop()
    await running


async def test_a_function_that_never_awaits_lets_other_tasks_run():
    turns, seen = [], []

    def blocking(_):
        time.sleep(0.03)
        seen.append(len(turns))

    async with Client("127.0.0.1:1") as client:
        pipeline = client.pipeline("in", "out", blocking, group="pay")
        asyncio.get_running_loop().call_soon(turns.append, "heartbeat")
        await pipeline._apply_function(
            PipelineResults([ConsumerRecord("in", 0, 0, 0, None, None, ())] * 2, None, None)
        )
    assert seen[-1] == 1


@simulated
async def test_a_reading_says_once_that_it_waits_for_a_transaction(world, monkeypatch):
    events = []
    monkeypatch.setattr(LOG, "warning", lambda event, extra: events.append((event, extra)))

    async def read():
        return [record.value async for record in world.root.read("out")]

    async with world.user().producer(transactional_id="pay").transaction() as tx:
        await tx.send("out", b"v", partition=1)
        await asyncio.sleep(1)
        reading = asyncio.create_task(read())
        await asyncio.sleep(15)
    assert await reading == [b"v"]
    assert events == [("reading_awaits_transaction", {"partitions": ["out/1"]})]


@simulated
async def test_a_failure_that_would_repeat_ends_the_pipeline(world):
    await world.feed([1, 0])
    client = world.user()
    with pytest.raises(ZeroDivisionError, match="processing the record of in/0 at offset 0"):
        await client.pipeline(
            "in", "out", lambda record: 1 / int(record.value) and None, group="pay"
        ).run()
    with pytest.raises(TransactionAborted, match="UNKNOWN_TOPIC"):
        await client.pipeline("in", "missing", lambda record: record.value, group="pay").run()
    with pytest.raises(TypeError, match=r"(?s)value of a result is of type str.* at offset 0"):
        await client.pipeline("in", "out", lambda record: "text", group="pay").run()
    unreadable = {"consumer_options": {"value_deserializer": lambda value: value.missing}}
    with pytest.raises(RecordUndecodable, match="A pipeline cannot seek"):
        await client.pipeline("in", "out", print, group="pay", **unreadable).run()
    with pytest.raises(ValueError, match=r"transaction_timeout_ms is 10\b.* 100 "):
        client.pipeline("in", "out", print, group="pay", transaction_timeout_ms=10)
    with pytest.raises(ValueError, match="'out' is also a source"):
        client.pipeline(["in", "out"], "out", print, group="pay")
    with pytest.raises(ValueError, match="auto_commit_ms, which the pipeline sets"):
        client.pipeline("in", "out", print, group="pay", consumer_options={"auto_commit_ms": 1})
    assert (await world.offsets("pay"))[0] is None


@pytest.mark.parametrize("seed", tiered(range(6), ci=1))
@pytest.mark.parametrize("world", [3], indirect=True)
def test_pipelines_copy_each_record_once_under_faults(world, seed):
    """Instances lose the network or the answers to their calls, and nodes are cut off."""
    random, hosts, count = Random(seed), ("a", "b", "c"), 240
    clients = [world.user(host) for host in hosts]
    options = {"transaction_timeout_ms": 4_000, "consumer_options": {"session_timeout_ms": 3_000}}

    async def copy(record):
        await asyncio.sleep(0.05)
        return b"%03d" % int(record.value), record.value

    async def start():
        pipelines = [
            client.pipeline("in", "out", copy, group="pay", max_records=5, **options)
            for client in clients
        ]
        await world.feed(range(count))
        return asyncio.create_task(world.run_pipelines(pipelines, [count // 2] * 2))

    running = world.complete(start())
    world.run(3)
    for fault in random.sample(["host", "node", "EndTransaction", "StageOffsets"], 4):
        if fault == "host":
            world.cut_off(random.choice(hosts))
        elif fault == "node":
            world.cut_off(world.node(random.randint(1, 3)).address.partition(":")[0])
        else:
            for client in clients:
                client.lose[fault] = random.choice(["request", "answer"])
        world.run(random.uniform(3, 11))
        world.fabric.unblock_all()
        for client in clients:
            client.lose.clear()
        world.run(1)
    world.wait(running.done, 120)
    running.result()
    assert sorted(map(int, world.complete(world.values()))) == list(range(count))
