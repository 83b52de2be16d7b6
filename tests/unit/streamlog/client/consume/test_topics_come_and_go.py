"""Topics that are deleted, made anew, or not there yet, on whole nodes in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from streamlog.client import Admin, TopicPartition, TopicUnknown
from tests.support.simulated.group_consumers import ConsumerWorld, Reader, new_consumer_world
from tests.support.simulated.group_world import ON_ONE_NODE, SESSION_MS

PAIR = TopicPartition("orders", 0)


@pytest.fixture
def world(node_count: int) -> Iterator[ConsumerWorld]:
    with new_consumer_world(nodes=node_count) as made:
        yield made


def delete(world: ConsumerWorld, topic: str) -> None:
    async def work() -> None:
        async with Admin(world.bootstrap, environment=world.environment(world.loop)) as admin:
            await admin.delete_topic(topic)

    world.complete(work())
    world.run(1)


async def _call(work: Callable[[], object]) -> None:
    work()


def test_who_assigned_a_deleted_topic_is_told_until_it_assigns_anew(world: ConsumerWorld) -> None:
    """By name, at each call, and whether there is a new one; then it reads that from its start."""
    world.fill("orders", {0: [b"old"]})
    reader = Reader(world, "r1", group=None, topics=[])
    reader.complete(_call(lambda: reader.consumer.assign([PAIR])))
    assert reader.get(1)[0].value == b"old"
    delete(world, "orders")
    for _ in range(3):
        with pytest.raises(TopicUnknown, match="topic orders was deleted: "):
            reader.get(1)
    world.make_topic("orders", 1)
    world.fill("orders", {0: [b"new"]})
    with pytest.raises(TopicUnknown):
        reader.get(1)
    world.run(5)
    with pytest.raises(TopicUnknown, match="a new one has the same name"):
        reader.get(1)
    reader.complete(_call(lambda: reader.consumer.assign([PAIR])))
    assert reader.get(1)[0].value == b"new"
    reader.close()


@pytest.mark.long
@pytest.mark.parametrize("away", [False, True])
def test_a_member_goes_on_with_the_new_topic(world: ConsumerWorld, away: bool) -> None:
    """From its start, whatever the policy; also when its session ended while there was none."""
    world.fill("orders", {0: [b"old"]})
    reader = Reader(world, "r1", no_position="latest")
    reader.wait_for(0, 1, 2, 3)
    if away:
        world.scheduler.pause(reader.loop)
        world.run(2 * SESSION_MS / 1_000)
    delete(world, "orders")
    if away:
        world.scheduler.resume(reader.loop)
        world.run(5)
    world.make_topic("orders", 1)
    world.fill("orders", {0: [b"new"]})
    assert reader.get(1)[0].value == b"new"
    reader.close()


@ON_ONE_NODE
def test_a_topic_that_nobody_made_yet_is_waited_for(world: ConsumerWorld) -> None:
    """If asked to; others are read meanwhile, those of the pattern too, and it is read from its
    start."""
    world.make_topic("returns", 1)
    names: Any = {"topics": ["orders", "later.on"], "pattern": "^re.*$"}
    reader = Reader(world, "r1", wait_for_topics=True, no_position="latest", **names)
    world.wait(lambda: len(reader.consumer.membership.assigned) == 5)
    world.run(1)
    world.fill("orders", {0: [b"order"]})
    assert reader.get(1)[0].value == b"order"
    world.make_topic("later.on", 1)
    world.fill("later.on", {0: [b"first"]})
    assert reader.get(1)[0].value == b"first"
    reader.complete(reader.consumer.subscribe(["orders", "much-later"]))
    world.wait(lambda: len(reader.consumer.membership.assigned) == 4)
    world.make_topic("much-later", 1)
    world.fill("much-later", {0: [b"second"]})
    assert reader.get(1)[0].value == b"second"
    reader.close()
