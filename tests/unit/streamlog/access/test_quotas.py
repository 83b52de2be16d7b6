"""A quota slows its user down, and nobody else; in virtual time."""

import asyncio
from random import Random
from typing import Any

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.ports import CallFailed
from streamlog.access.quotas import KEEP_ALIVE_METHODS
from streamlog.cluster.calls import decode_remote_error
from streamlog.model.access.entries import Quota
from streamlog.model.access.rules import KAFKA_RULES, RULES, QuotaKind
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.queue_world import QueueWorld

VALUE = Random(1).randbytes(10_000)


def seconds(world, work):
    began = world.scheduler.now
    work()
    return world.scheduler.now - began


@pytest.mark.long
@pytest.mark.parametrize("method", ["Produce", "PublishStream"])
def test_a_writer_over_its_quota_is_slowed_and_others_are_not(world, method):
    """More streams get it no more."""
    topic_id = world.topic("t")
    alice, bob = (world.user(name, "WRITE topic t") for name in ("alice", "bob"))
    batch = good_batch(100)
    request: Any
    request, size = {
        "Produce": ({"entries": [{"topic_id": topic_id, "batch": batch}]}, batch.ByteSize()),
        "PublishStream": ({"topic": "t", "records": [{"value": VALUE[:1_000]}]}, 1_000),
    }[method]
    world.alter(Quota("alice", produce_bytes_per_second=4 * size))
    other, streams = world.open(method, bob), [world.open(method, alice) for _ in range(4)]
    alone = max(seconds(world, lambda: other.ask(**request)) for _ in range(20))
    began = world.scheduler.now
    for stream in streams * 11:
        stream.send(**request)
    assert max(seconds(world, lambda: other.ask(**request)) for _ in range(20)) < 3 * alone

    def results():
        return [
            each for stream in streams for answer in stream.responses for each in answer.results
        ]

    world.wait(lambda: len(results()) == 44)
    assert 9 < world.scheduler.now - began < 12
    assert not any(each.HasField("error") for each in results())


@pytest.mark.parametrize("method", ["Fetch", "Subscribe"])
def test_a_reader_over_its_quota_is_slowed_until_that_is_lifted(world, method):
    topic_id = world.topic("t")
    for _ in range(30):
        world.publish(world.admin, "t", VALUE)
    request: Any = {
        "Fetch": {"partitions": [{"topic_id": topic_id, "max_bytes": 1}], "credit_bytes": 1 << 30},
        "Subscribe": {"topic": "t", "start": "OFFSET_SPEC_EARLIEST"},
    }[method]
    token = world.user("alice", "READ topic t")
    world.alter(Quota("*", fetch_bytes_per_second=len(VALUE)), Quota("admin"))
    slow, fast = world.open(method, token), world.open(method, world.admin)
    slow.send(**request)
    fast.send(**request)

    def values(stream):
        return sum(each.ByteSize() for each in stream.responses) // len(VALUE)

    world.run(10)
    assert values(fast) == 30
    assert 10 <= values(slow) <= 12
    world.alter(remove=[Quota("*")])
    world.run(1)
    assert values(slow) == 30


@pytest.mark.long
@pytest.mark.parametrize(
    ("quota", "rate", "method", "fields"),
    [
        ("calls_per_second", 5, "ListTopics", {}),
        ("changes_per_second", 5, "AlterTopic", {"name": "t"}),
        (
            "produce_bytes_per_second",
            50_000,
            "Publish",
            {"topic": "t", "records": [{"value": VALUE}]},
        ),
    ],
)
def test_calls_wait_a_second_and_are_refused_then(world, quota, rate, method, fields):
    world.topic("t")
    token = world.user("alice", "ALL topic t")
    world.alter(Quota("alice", **{quota: rate}))

    async def burst(token):
        calls = (world.calling(method, token, **fields) for _ in range(30))
        answers = await asyncio.gather(*calls, return_exceptions=True)
        return [decode_remote_error(each) for each in answers if isinstance(each, CallFailed)]

    refusals = world.complete(burst(token))
    assert 17 <= len(refusals) <= 21
    assert {(each.metadata["quota"], each.retry_after_ms) for each in refusals} == {(quota, 1_000)}
    assert not world.complete(burst(world.admin))
    assert (
        3.5 < seconds(world, lambda: [world.call(method, token, **fields) for _ in range(21)]) < 5
    )
    world.run(61)
    assert not world.parts(1).access.quotas._buckets


def test_a_member_joins_while_its_user_is_over_the_quota(world):
    world.topic("t")
    token = world.user("alice", "READ topic t", "READ group g")
    world.call("FindCoordinator", world.admin, group="g")
    world.run(3)
    world.alter(Quota("alice", calls_per_second=1))
    world.parts(1).access.quotas.charge("alice", QuotaKind.CALL, 1_000)
    assert world.outcome("ListTopics", token) == "QUOTA_EXCEEDED"
    began = world.scheduler.now
    world.call("Handshake", token, min_protocol_version=1, max_protocol_version=1)
    assert world.call("FindCoordinator", token, group="g").leader_address
    join = {"group": "g", "member_id": "m", "topics": ["t"]}
    assert world.open("Membership", token).ask(join=join).assignment.member_epoch
    assert world.scheduler.now - began < 0.2


def test_a_worker_over_its_quota_settles_at_once_and_its_long_polls_are_empty():
    with silence():
        world = QueueWorld()
        world.create()
        world.send(*[{"value": VALUE}] * 3)
        token = world.user("alice", "READ topic t", "READ group q")
        world.alter(Quota("alice", calls_per_second=1, fetch_bytes_per_second=500))

        def receive(wait_ms):
            return world.call("Receive", token, queue="q", wait_ms=wait_ms).messages

        (message,) = receive(5_000)
        began = world.scheduler.now
        for kind in ["EXTEND"] * 10 + ["ACK"]:
            settlement = {"disposition": f"DISPOSITION_{kind}", "receipts": [message.receipt]}
            world.call("Settle", token, queue="q", settlements=[settlement])
        assert world.scheduler.now - began < 1
        assert world.status().totals.acknowledged == 1
        assert world.outcome("Receive", token, queue="q") == "QUOTA_EXCEEDED"
        assert not receive(5_000)
        assert 6 < world.scheduler.now - began < 7
        assert [each.deliveries for each in receive(30_000)] == [1]
        assert 19 < world.scheduler.now - began < 21
        world.dispose()


def test_the_methods_that_no_quota_holds_back_exist():
    methods = {f"/{service}/{name}" for service, rules in RULES.items() for name in rules}
    assert methods | {f"/Kafka/{name}" for name in KAFKA_RULES} >= KEEP_ALIVE_METHODS
