"""Durations may be timedeltas everywhere, and a time in the wrong unit is refused."""

import inspect
from datetime import UTC, datetime, timedelta

import pytest

from streamlog.client import CallPolicy, Client, Consumer, DeadLetterFilter, Producer, Queue, Worker
from streamlog.model.position_specs import parse_position
from tests.support.simulated.client_world import simulated

NOW_S = 1_800_000_000
SPAN = timedelta(seconds=2)


def durations(function):
    """A timedelta for each argument that is a duration, also for those added later."""
    names = inspect.signature(function).parameters
    found = {name: SPAN for name in names if name.endswith("_ms")}
    assert found
    return found


@simulated
async def test_every_duration_may_be_a_timedelta(world):
    admin, client = world.admin, world.client(None, as_node=True)
    assert CallPolicy(**durations(CallPolicy)) == CallPolicy(2_000, 2_000, 2_000)
    producer = client.producer(**durations(Producer) | {"linger_ms": SPAN / 100})
    await producer.send("orders", b"second")
    await producer.close(**durations(Producer.close))
    async with client.consumer(group="g", topics=["orders"], **durations(Consumer)) as consumer:
        assert await consumer.getone()
        for call in (consumer.getmany, consumer.getone, consumer.next_records):
            await call(**durations(call))
        (member,) = (await admin.describe_group("g")).members
        assert member.session_timeout_ms == 2_000
        Worker(consumer, print, **durations(Worker))
    await admin.create_queue("q", topic="orders", settings={"backoff.ms": SPAN})
    assert (await admin.describe_queue("q")).settings["backoff.ms"] == "2000"
    week = {"retention.ms": timedelta(days=8)}
    assert (await admin.alter_topic("orders", config=week))["retention.ms"] == "691200000"
    queue = client.queue("q", **durations(Queue))
    assert (await queue.receive(**durations(Queue.receive)))[0].lease_ms == 2_000
    queue.stop()
    await queue.run(print, **durations(Queue.run))
    await client.close(**durations(Client.close))


@simulated
async def test_a_timedelta_is_refused_where_it_would_mean_something_else(world):
    with pytest.raises(TypeError, match=r"retention\.bytes"):
        await world.admin.alter_topic("orders", config={"retention.bytes": SPAN})
    with pytest.raises(ValueError, match="negative"):
        await world.admin.alter_topic("orders", config={"retention.ms": timedelta(milliseconds=-1)})


@pytest.mark.parametrize(
    ("unit", "time"),
    [("seconds", NOW_S), ("microseconds", NOW_S * 10**6), ("nanoseconds", NOW_S * 10**9)],
)
@simulated
async def test_a_time_in_another_unit_is_refused(world, unit, time):
    topic_partition, words = ("orders", 0), rf"looks like Unix {unit}.*\({NOW_S}000\)"
    async with world.root.producer() as producer, world.root.consumer() as consumer:
        consumer.assign([topic_partition])
        await producer.send("orders", b"known")
        calls = [
            producer.send("orders", b"x", expires_at_ms=time),
            consumer.seek_to_time({topic_partition: time}),
            consumer.offsets_for_times({topic_partition: time}),
            world.admin.list_offsets([topic_partition], time),
            world.admin.create_api_key("alice", expires_at_ms=time),
        ]
        if unit != "seconds":
            calls += [
                producer.send("orders", b"x", timestamp_ms=time),
                producer.send_many("orders", [(None, b"x", time)]),
            ]
        for call in calls:
            with pytest.raises(ValueError, match=words):
                await call
    with pytest.raises(ValueError, match=words):
        DeadLetterFilter(since=time)
    with pytest.raises(ValueError, match=words):
        parse_position("--from", f"@{time}", 0, lambda moment: moment)
    assert await world.stored() == [b"known"]


@simulated
async def test_the_present_in_seconds_is_no_timestamp(world):
    """Retention would delete the record at once."""
    async with world.root.producer() as producer:
        now_s = (await producer.send("orders", b"known")).timestamp_ms // 1_000
        with pytest.raises(ValueError, match="looks like Unix seconds"):
            await producer.send("orders", b"x", timestamp_ms=now_s)
        with pytest.raises(ValueError, match="looks like Unix seconds"):
            await producer.send_many("orders", [(None, b"x", now_s)])
    assert await world.stored() == [b"known"]


@simulated
async def test_unusual_times_that_a_correct_program_gives_are_taken(world):
    in_1970 = datetime.fromtimestamp(NOW_S / 1_000, UTC)
    async with world.root.producer() as producer:
        await producer.send("orders", b"old", timestamp_ms=NOW_S, expires_at_ms=2**63 - 1)
        with pytest.raises(ValueError, match="not a duration"):
            await producer.send("orders", b"x", expires_at_ms=60_000)
    assert [each.value async for each in world.root.read("orders", start=in_1970)][-1] == b"old"


@simulated
async def test_a_copied_record_with_a_wrong_timestamp_can_become_a_dead_letter(world):
    async def handle(record):
        if record.value == b"last":
            worker.stop()
        elif record.value == b"copied":
            raise LookupError

    async with world.root.producer() as producer:
        await producer.append_batch(
            "orders", 0, [(b"k", b"copied", NOW_S * 10**9), (b"k", b"last")]
        )
    async with world.root.consumer(group="g", topics=["orders"], auto_commit_ms=None) as consumer:
        worker = Worker(consumer, handle, max_attempts=1, dead_letter_topic="others")
        await worker.run()
    assert await world.stored("others") == [b"copied"]
