"""Dead letters through `Admin`, on a node in virtual time."""

import asyncio
from operator import attrgetter

import pytest

from streamlog.client import ClientError, DeadLetterFilter, HeaderCondition
from tests.support.simulated.client_world import simulated

seen = attrgetter("topic", "partition", "offset", "timestamp_ms", "key", "value", "headers")


async def die(world, count, names=("q",)):
    """The queues take turns in the topic "others"; returns the messages of the first."""
    settings = {"dead.letter.topic": "others", "breaker.percent": -1}
    for name in names:
        await world.admin.create_queue(name, topic="orders", settings=settings, from_end=True)
    producer, queues = world.root.producer(), list(map(world.root.queue, names))
    messages = []
    for number in range(count):
        await producer.send("orders", None, key=b"%d" % number, headers={"n": b"%d" % number})
        for queue in queues:
            messages += await queue.receive()
            await messages[-1].reject("odd" if number % 2 else "even")
            await asyncio.sleep(0.1)
    return messages[:: len(names)]


async def keys(world, name="q", **where):
    letters = await world.admin.list_dead_letters(name, where=DeadLetterFilter(**where))
    return [int(each.key) for each in letters]


@simulated
async def test_a_redrive_reaches_its_queue_only_and_keeps_the_first_origin(world):
    (first,) = await die(world, 1, ("q", "other"))
    for _ in range(2):
        assert list(map(seen, await world.admin.list_dead_letters("q"))) == [seen(first)]
        counts = await asyncio.gather(*(world.admin.redrive_dead_letters("q") for _ in range(3)))
        assert (sum(counts), await keys(world), await keys(world, "other")) == (1, [], [0])
        (again,) = await first.queue.receive(9)
        assert (seen(again), again.deliveries) == (seen(first), 1)
        await again.reject()
        await asyncio.sleep(1)
    assert (await world.admin.describe_queue("other")).ready == 0


@simulated
async def test_filters_choose_and_leave_the_others(world):
    await die(world, 5)
    admin, letters = world.admin, await world.admin.list_dead_letters("q", limit=4)
    assert await keys(world, since=letters[1].died_at_ms, until=letters[-1].died_at_ms) == [1, 2]
    assert await keys(world, all_of=[HeaderCondition("n", least=3)]) == [3, 4]
    assert await keys(world, topic="other") == await keys(world, ids=[]) == []
    assert await admin.purge_dead_letters("q", validate_only=True) == 5
    await admin.purge_dead_letters("q", where=DeadLetterFilter(ids=[letters[1].id, letters[3].id]))
    assert (await keys(world), (await admin.describe_queue("q")).ready) == ([0, 2, 4], 0)
    await admin.alter_queue("q", settings={"dead.letter.topic": ""})
    assert await keys(world) == []


@pytest.mark.long
@simulated
async def test_a_redrive_keeps_its_rate_and_to_max_open_and_can_be_taken_up(world):
    queue = (await die(world, 8))[0].queue
    await world.admin.alter_queue("q", settings={"max.open": 5})
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(world.admin.redrive_dead_letters("q", per_second=1), 2.5)
    assert await keys(world) == [3, 4, 5, 6, 7]
    with pytest.raises(ClientError, match=r"max\.open is 5"):
        await world.admin.redrive_dead_letters("q")
    rest = asyncio.ensure_future(world.admin.redrive_dead_letters("q"))
    await asyncio.sleep(1)
    await queue.ack(got := await queue.receive(9))
    assert await rest == 3
    assert [int(each.key) for each in got + await queue.receive(9)] == list(range(8))


@simulated
async def test_ranges_are_bounded_and_join_over_the_letters_of_others(world, monkeypatch):
    monkeypatch.setattr("streamlog.queues.redrive.RANGES_MAX", 2)
    await die(world, 7, ("q", "other"))
    with pytest.raises(ClientError, match="without a filter"):
        await world.admin.purge_dead_letters("q", where=DeadLetterFilter(error="odd"))
    assert await keys(world) == [0, 2, 4, 5, 6]
    assert await world.admin.purge_dead_letters("q") == 5


@simulated
async def test_a_topic_that_grew_and_was_trimmed_is_scanned_whole(world):
    await die(world, 2)
    await world.admin.add_partitions("others", 4)
    await die(world, 1)
    places = [each.id.split("/") for each in await world.admin.list_dead_letters("q")]
    assert places[1][0] != places[2][0]
    await world.admin.trim({("others", 0): int(places[1][1])})
    assert (await world.admin.redrive_dead_letters("q"), await keys(world)) == (2, [])
