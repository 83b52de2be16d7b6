"""Rights and quotas change under producers and consumers that run."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from streamlog.client import (
    Acl,
    AuthenticationFailed,
    Operation,
    PermissionDenied,
    Quota,
    ResourceType,
    RoleMember,
    User,
    Worker,
)
from tests.support.simulated.client_world import ClientWorld, on_topic, simulated

READ, WRITE = on_topic(Operation.READ), on_topic(Operation.WRITE)
GROUP = Acl("User:alice", Operation.READ, ResourceType.GROUP, "g")
PAIR = ("orders", 0)
REVOCATIONS = pytest.mark.parametrize(
    ("entries", "error"),
    [([READ, WRITE], PermissionDenied), ([User("alice")], AuthenticationFailed)],
    ids=["rights", "user"],
)


@pytest.mark.parametrize("denied_s", [0, 65], ids=["briefly", "beyond a refresh"])
@simulated
async def test_a_producer_goes_on_beside_and_after_a_denial(
    world: ClientWorld, denied_s: int
) -> None:
    await world.grant(WRITE, on_topic(Operation.WRITE, "others"))
    producer = world.client().producer()
    await producer.send("orders", b"before")
    await world.revoke(WRITE)
    await asyncio.sleep(denied_s)
    both = (producer.send(topic, b"meanwhile") for topic in ("orders", "others"))
    error, _ = await asyncio.wait_for(asyncio.gather(*both, return_exceptions=True), 1)
    assert isinstance(error, PermissionDenied)
    assert (error.metadata["name"], error.indefinite) == ("orders", False)
    await world.grant(WRITE)
    await producer.send("orders", b"after")
    assert await world.stored() == [b"before", b"after"]
    assert await world.stored("others") == [b"meanwhile"]


@pytest.mark.parametrize("entry", [WRITE, User("alice")], ids=["right", "user"])
@simulated
async def test_what_a_producer_is_told_is_true_while_access_comes_and_goes(
    world: ClientWorld, entry: Any
) -> None:
    """Batches are in flight at each change: those that are stored unanswered are indefinite."""
    alice = world.parts(1).cluster.view.policy.users["alice"]
    producer, sends = world.client().producer(linger_ms=0), []

    async def send(count: int) -> None:
        for _ in range(count):
            sends.append(asyncio.ensure_future(producer.send("orders", b"%d" % len(sends))))
            await asyncio.sleep(0.0003)

    for _ in range(5):
        await asyncio.gather(world.grant(alice, WRITE), send(30))
        await asyncio.sleep(1)
        await send(1)
        await sends[-1]
        await asyncio.gather(world.revoke(entry), send(60))
        _, waiting = await asyncio.wait(sends, timeout=2)
        assert not waiting
    stored, errors = list(map(int, await world.stored())), [each.exception() for each in sends]
    assert stored == sorted({*stored})
    for number, error in enumerate(errors):
        assert isinstance(error, AuthenticationFailed | PermissionDenied | None)
        assert (error and error.indefinite) or (number in stored) == (error is None)
    assert any(errors[number] for number in stored) == (entry != WRITE)


@pytest.mark.parametrize("was_allowed", [False, True])
@simulated
async def test_a_consumer_goes_on_beside_and_after_a_denial(
    world: ClientWorld, was_allowed: bool
) -> None:
    await world.grant(READ, on_topic(Operation.READ, "others"))
    async with world.client().consumer() as consumer, asyncio.timeout(45):
        consumer.assign([PAIR, ("others", 0)], start="latest")
        if was_allowed:
            await consumer.getone(timeout_ms=100)
        await world.revoke(READ)
        for within_ms in (500, 35_000):
            with pytest.raises(PermissionDenied, match="orders"):
                await consumer.getone(timeout_ms=within_ms)
            await world.store("others", b"beside")
            record = await consumer.getone()
            assert record is not None
            assert await consumer.position(("others", 0)) == record.offset + 1
        assert world.calls.total() < 60
        await world.grant(READ)
        assert await consumer.getone(timeout_ms=3_000) is None
        await world.store("orders", b"after")
        assert (record := await consumer.getone()) is not None
        assert record.value == b"after"


@REVOCATIONS
@pytest.mark.parametrize("kind", ["assigned", "member", "worker"])
@simulated
async def test_who_waits_for_records_hears_of_a_revocation(
    world: ClientWorld, kind: str, entries: Any, error: Any
) -> None:
    await world.grant(READ, WRITE, GROUP)
    topics = {} if kind == "assigned" else {"topics": ["orders"]}
    async with world.client().consumer(group="g", auto_commit_ms=None, **topics) as consumer:
        if not topics:
            consumer.assign([PAIR])
        await consumer.getone()
        reading = (
            Worker(consumer, lambda _: asyncio.sleep(0)).run()
            if kind == "worker"
            else consumer.getone()
        )
        with pytest.raises(error):
            await asyncio.wait_for(asyncio.gather(reading, world.revoke(*entries)), 2)
        if not topics:
            with pytest.raises(error):
                await consumer.commit()


@REVOCATIONS
@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_revocation_is_told_although_the_known_leader_is_dead(
    world: ClientWorld, entries: Any, error: Any
) -> None:
    """Nobody tells the client of the next one."""
    client = world.client()
    producer, consumer, admin = client.producer(), client.consumer(), client.admin()

    async def begin() -> int:
        await world.grant(READ, WRITE)
        await producer.send("orders", b"")
        await admin.list_offsets([PAIR], "latest")
        await consumer.__aenter__()
        consumer.assign([PAIR], start="latest")
        await consumer.position(PAIR)
        consumer.pause(PAIR)
        await world.revoke(*entries)
        return (await world.admin.describe_topic("orders")).partitions[0].leader_node_id

    async def go_on() -> None:
        consumer.resume(PAIR)
        for call in (
            producer.send("orders", b""),
            consumer.getone(),
            admin.list_offsets([PAIR], 0),
        ):
            with pytest.raises(error):
                await asyncio.wait_for(call, 15)

    world.cluster.kill(world.node(world.complete(begin())), power_cut=False)
    world.complete(go_on())


@simulated
async def test_a_denied_subscription_leaves_the_old_one(world: ClientWorld) -> None:
    await world.grant(READ, GROUP)
    async with world.client().consumer(group="g", topics=["orders"]) as consumer:
        await consumer.getone()
        with pytest.raises(PermissionDenied, match="others"):
            await consumer.subscribe(["orders", "others"])
        await world.store("orders", b"after")
        assert (record := await consumer.getone()) is not None
        assert record.value == b"after"


@simulated
async def test_a_denied_dead_letter_stops_the_worker(world: ClientWorld) -> None:
    async def fail(_: object) -> None:
        raise ValueError

    await world.grant(READ, GROUP, on_topic(Operation.DESCRIBE, "others"))
    async with world.client().consumer(
        group="g", topics=["orders"], auto_commit_ms=None
    ) as consumer:
        with pytest.raises(PermissionDenied, match="WRITE"):
            await Worker(consumer, fail, max_attempts=1, dead_letter_topic="others").run()


@simulated
async def test_a_throttled_stream_is_not_taken_for_a_dead_node(world: ClientWorld) -> None:
    """Each batch waits for 4 s behind the one before, so the fifth for longer than a request may."""
    await world.grant(WRITE, Quota("alice", produce_bytes_per_second=1_000))
    began_s = world.loop.time()
    async with world.client().producer(compression="none") as producer:
        for _ in range(6):
            producer.send_nowait("orders", bytes(4_000))
            await asyncio.sleep(0.2)
    assert world.loop.time() - began_s > 15
    assert (len(await world.stored()), world.calls["Produce"]) == (6, 1)


@simulated
async def test_calls_over_a_quota_are_repeated(world: ClientWorld) -> None:
    await world.admin.reset_group_offsets("g", {PAIR: 1}, create=True)
    await world.grant(RoleMember("admin", "alice"), Quota("alice", calls_per_second=2))
    admin = world.client().admin()
    for method, call in {
        "DescribeGroup": lambda: admin.describe_group("g", lag=False),
        "DescribeReplicas": lambda: admin.describe_node(world.address),
        "AlterAccess": lambda: admin.create_api_key("alice"),
    }.items():
        await call()
        await asyncio.gather(*(call() for _ in range(8)))
        assert 9 < world.calls[method] < 25
