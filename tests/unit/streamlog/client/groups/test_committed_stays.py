"""What an application committed stays committed, on whole nodes in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from streamlog.client import TopicPartition
from tests.support.simulated.group_consumers import ConsumerWorld, Reader, new_consumer_world
from tests.support.simulated.group_world import ON_ONE_NODE

ALL = [0, 1, 2, 3]
PAIR = TopicPartition("orders", 0)


@pytest.fixture
def world(node_count: int) -> Iterator[ConsumerWorld]:
    with new_consumer_world(nodes=node_count) as made:
        made.fill("orders", {0: [b"%d" % number for number in range(10)]})
        yield made


@pytest.fixture(params=[["orders"], []], ids=["member", "committer"])
def reader(world: ConsumerWorld, request: Any) -> Reader:
    """With five records in hand."""
    made = Reader(world, "r1", topics=request.param, auto_commit_ms=100)
    if not request.param:
        made.complete(_call(lambda: made.consumer.assign([PAIR])))
        made.complete(made.consumer.position(PAIR))
    made.get_together(5)
    return made


async def _call(work: Callable[[], object]) -> None:
    work()


def fail(reader: Reader) -> None:
    """An exception leaves the `async with` block."""
    error = LookupError("a handler's")
    reader.complete(reader.consumer.__aexit__(LookupError, error, None))


@pytest.mark.long
@pytest.mark.parametrize("end", [fail, Reader.close])
def test_a_commit_of_all_that_is_in_hand_stays(reader: Reader, end: Callable[..., None]) -> None:
    """While the application rests, and after any end."""
    position = reader.complete(reader.consumer.position(PAIR))
    reader.complete(reader.consumer.commit())
    reader.world.run(3)
    assert reader.committed()[0] == position
    end(reader)
    assert reader.committed_after_close()[0] == position


@pytest.mark.long
@pytest.mark.parametrize("end", [fail, Reader.close])
def test_a_commit_of_some_that_is_in_hand_stays(reader: Reader, end: Callable[..., None]) -> None:
    """Each record committed after it was handled, forwards or back: the automatic commit goes on
    from there when the application does. Who ends there is handed out the rest again."""
    offsets = [reader.complete(reader.consumer.position(PAIR)) - back for back in (4, 2, 3)]
    for offset in offsets:
        reader.complete(reader.consumer.commit({PAIR: offset}))
        reader.world.run(1)
        assert reader.committed()[0] == offset
    end(reader)
    assert reader.committed_after_close()[0] == offsets[-1]
    again = Reader(reader.world, "again", auto_commit_ms=100)
    assert [record.offset for record in again.get(2)] == [offsets[-1], offsets[-1] + 1]
    again.world.run(1)
    assert again.committed()[0] == offsets[-1] + 1
    again.close()


@pytest.mark.long
def test_a_seek_back_is_committed_once_it_is_read_on(reader: Reader) -> None:
    """It is meant to be."""
    reader.complete(reader.consumer.commit())
    first = reader.complete(reader.consumer.position(PAIR)) - 5
    reader.complete(reader.consumer.seek(PAIR, first))
    assert [record.offset for record in reader.get(1)] == [first]
    reader.world.run(3)
    assert reader.committed()[0] == first
    reader.close()


@ON_ONE_NODE
def test_what_was_committed_is_given_up_at_once(world: ConsumerWorld) -> None:
    """Who rests after a commit has nothing in hand: another member need not wait for it, and begins
    where it stopped."""
    first = Reader(world, "r1", rebalance_timeout_ms=600_000)
    first.wait_for(*ALL)
    first.get_together(5)
    position = first.complete(first.consumer.position(PAIR))
    first.complete(first.consumer.commit())
    second = Reader(world, "r2")
    world.wait(lambda: len(second.owned) == 2)
    world.run(1)
    assert first.committed()[0] == position
    second.close()
    first.close()


@ON_ONE_NODE
def test_what_is_assigned_no_more_keeps_its_position(world: ConsumerWorld) -> None:
    """Another assignment commits what is done of those that go; who takes one back goes on there."""
    reader = Reader(world, "r1", topics=[], auto_commit_ms=3_600_000)
    other = TopicPartition("orders", 1)
    reader.complete(_call(lambda: reader.consumer.assign([PAIR])))
    offsets = [record.offset for record in reader.get(4)]
    reader.complete(_call(lambda: reader.consumer.assign([other])))
    reader.complete(_call(lambda: reader.consumer.assign([other, PAIR])))
    assert reader.get(1)[0].offset == offsets[-1]
    reader.close()
