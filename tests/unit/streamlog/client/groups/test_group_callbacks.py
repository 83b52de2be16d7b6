"""What callbacks of a group consumer raise stays with the application, on whole nodes in
virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from streamlog.client import ClientError, TopicPartition
from tests.support.simulated.group_consumers import ConsumerWorld, Reader, new_consumer_world
from tests.support.simulated.group_world import ON_ONE_NODE, SESSION_MS

ALL = [0, 1, 2, 3]
PAIR = TopicPartition("orders", 0)


@pytest.fixture
def world(node_count: int) -> Iterator[ConsumerWorld]:
    with new_consumer_world(nodes=node_count) as made:
        made.fill("orders", {0: [b"%d" % number for number in range(10)]})
        yield made


def fail(*_: object) -> None:
    raise LookupError("the application's own")


@pytest.mark.long
@pytest.mark.parametrize("topics", [["orders"], []], ids=["member", "committer"])
def test_commits_go_on_after_a_callback_failed(world: ConsumerWorld, topics: list[str]) -> None:
    """Those of the application, and the automatic ones."""
    reader = Reader(world, "r1", topics=topics, auto_commit_ms=100)

    async def work() -> None:
        if not topics:
            reader.consumer.assign([PAIR])
        for _ in range(3):
            await reader.consumer.getone()
            reader.consumer.commit_nowait(on_commit=fail)
        if topics:
            reader.consumer.commit_nowait({("nothing", 9): 1}, on_commit=fail)  # refused at once
        await reader.consumer.commit()

    reader.complete(work())
    (record,) = reader.get(1)
    assert reader.get(1, timeout_ms=500)
    world.run(1)
    assert reader.committed()[0] == record.offset + 1
    reader.close()


@ON_ONE_NODE
def test_a_reset_goes_on_after_its_callback_failed(world: ConsumerWorld) -> None:
    """The partition is read from where the policy put it."""
    reader = Reader(world, "r1", group=None, topics=[], above_end="earliest", on_reset=fail)

    async def work() -> object:
        reader.consumer.assign([PAIR], start=10**6)
        record = await reader.consumer.getone()
        assert record is not None
        return record.value

    assert reader.complete(work()) == b"0"
    reader.close()


@pytest.mark.long
def test_a_callback_that_cancels_itself_does_not_end_the_member(world: ConsumerWorld) -> None:
    """The next call that reads raises it, as an error; the session is kept, and records come."""

    async def cancelled(_: object) -> None:
        raise asyncio.CancelledError

    reader = Reader(world, "r1", on_assigned=cancelled)
    with pytest.raises(ClientError, match="raised CancelledError"):
        reader.get(1)
    world.run(2 * SESSION_MS / 1_000)
    assert reader.consumer.membership.phase == "stable"
    assert len(reader.get(3)) == 3
    reader.close()


@ON_ONE_NODE
def test_the_last_callbacks_errors_are_logged(
    world: ConsumerWorld, caplog: pytest.LogCaptureFixture
) -> None:
    """No call comes that could raise them."""
    reader = Reader(world, "r1", on_revoked=fail)
    reader.wait_for(*ALL)
    reader.close()
    assert [r.getMessage() for r in caplog.records if r.exc_info] == ["callback_failed"]


@pytest.mark.long
@pytest.mark.parametrize("topics", [["orders"], []], ids=["member", "committer"])
def test_the_end_waits_for_nobody_when_the_loop_ends(
    world: ConsumerWorld, topics: list[str]
) -> None:
    """`sys.exit` in a callback makes asyncio cancel all tasks at once: the consumer's are gone when
    its `async with` block is left."""
    reader = Reader(world, "r1", topics=topics, auto_commit_ms=3_600_000)
    if topics:
        reader.get_together(5)
    else:

        async def assign() -> None:
            reader.consumer.assign([PAIR])
            await reader.consumer.getone()

        reader.complete(assign())
    for task in asyncio.all_tasks(reader.loop):
        task.cancel()
    before_s = reader.loop.time()
    reader.close()
    assert reader.loop.time() - before_s < 1
