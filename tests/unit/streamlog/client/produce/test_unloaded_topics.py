"""Records for topics whose partitions are not known yet: without a cluster, before a topic is there,
or with its name misspelt. In virtual time, so that each fails when it should."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine

import pytest

from jepsen_like.sim.ports.scheduler import Scheduler
from streamlog.client import (
    BufferFull,
    CallPolicy,
    ClientClosed,
    ClientError,
    ConnectionLost,
    NotReady,
    Producer,
    RecordsLost,
    TopicUnknown,
)
from streamlog.v1.record_pb2 import RecordSet
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

PATIENCE_S = 3_600


def run(work: Coroutine[None, None, None]) -> None:
    """To its end, in virtual time."""
    scheduler = Scheduler(1)
    loop = scheduler.new_loop("client")
    scheduler.complete(loop.create_task(work), PATIENCE_S)
    scheduler.dispose([loop])


def now_s() -> float:
    return asyncio.get_running_loop().time()


def values(cluster: FakeCluster) -> list[bytes]:
    """Of all stored records, in order."""
    return [
        record.value
        for payload in cluster.stored
        for record in RecordSet.FromString(payload).records
    ]


def producer_of(cluster: FakeCluster, **options) -> Producer:
    return Producer("one:1", compression="none", environment=cluster.environment(), **options)


class Told:
    """A delivery callback that keeps what it is told, and when."""

    def __init__(self) -> None:
        self.stored = 0
        self.errors: list[ClientError] = []
        self.times_s: list[float] = []

    def __call__(self, place, error) -> None:
        self.times_s.append(now_s())
        if error is None:
            self.stored += 1
        else:
            self.errors.append(error)


@pytest.mark.parametrize("temper", ["down", "silent"])
def test_sends_without_a_cluster_fail_each_in_its_time(temper: str) -> None:
    """They once queued for the question and failed one after the other, 15 of them after 22 s."""
    cluster = FakeCluster("one:1")
    setattr(cluster.nodes["one:1"], temper, True)
    took_s = []

    async def request(producer: Producer, after_s: float) -> None:
        await asyncio.sleep(after_s)
        begun_s = now_s()
        with pytest.raises(ConnectionLost) as caught:
            await producer.send("x", b"x")
        assert caught.value.retriable
        assert not caught.value.indefinite  # nobody was sent the record
        took_s.append(now_s() - begun_s)

    async def work() -> None:
        policy = CallPolicy(total_timeout_ms=2_000)
        async with producer_of(cluster, policy=policy) as producer:
            await asyncio.gather(*(request(producer, number / 10) for number in range(15)))
        assert took_s == pytest.approx([2] * 15, abs=0.2)

    run(work())


def test_callbacks_come_in_time_without_a_cluster() -> None:
    """Within the delivery timeout of each record."""
    cluster = FakeCluster("one:1")
    cluster.nodes["one:1"].down = True

    async def work() -> None:
        told = Told()
        async with producer_of(cluster, delivery_timeout_ms=2_000) as producer:
            for _ in range(100):
                producer.send_nowait("x", b"x", on_delivery=told)
                await asyncio.sleep(0.01)
            await asyncio.sleep(2)
            assert len(told.errors) == 100
            assert told.times_s == pytest.approx([2 + n / 100 for n in range(100)], abs=0.3)

    run(work())


@pytest.mark.parametrize("timeout_ms", [0, 500, None])
def test_close_accounts_for_every_record_once(timeout_ms: int | None) -> None:
    """By its callback, or in the error; those who wait in `send` are told, too."""
    cluster = FakeCluster("one:1")
    cluster.nodes["one:1"].down = True

    async def work() -> None:
        told = Told()
        producer = producer_of(cluster, delivery_timeout_ms=2_000)
        await producer.start()
        for _ in range(50):
            producer.send_nowait("x", b"x", on_delivery=told)
            producer.send_nowait("x", b"x")
        sending = asyncio.ensure_future(producer.send("y", b"y"))
        loading = asyncio.ensure_future(producer.writer("z"))
        await asyncio.sleep(0)
        with pytest.raises(RecordsLost) as caught:
            await producer.close(timeout_ms)
        assert caught.value.records == 50
        assert len(told.errors) == 50
        for waiting in (sending, loading):
            with pytest.raises(ConnectionLost if timeout_ms is None else ClientClosed):
                await waiting
        with pytest.raises(ClientClosed):
            producer.send_nowait("x", b"x")
        assert now_s() == pytest.approx(
            (2_000 if timeout_ms is None else timeout_ms) / 1_000, abs=0.1
        )

    run(work())


@pytest.mark.long
def test_first_records_wait_for_their_topic_in_order() -> None:
    """Before, the first `send_nowait` of a topic took nothing. What comes while they move stays
    behind them, and a flush covers them all."""
    cluster = FakeCluster("one:1")
    del cluster.topics[TOPIC]

    async def work() -> None:
        async with producer_of(cluster, linger_ms=0) as producer:
            for number in range(3_000):
                producer.send_nowait(TOPIC, b"%d" % number, key=b"k")
            await asyncio.sleep(0.5)
            cluster.topics[TOPIC] = 7
            number = 3_000
            while not cluster.stored:
                producer.send_nowait(TOPIC, b"%d" % number, key=b"k")
                number += 1
                await asyncio.sleep(0)
            producer.send_nowait(TOPIC, b"%d" % number, key=b"k")
            await producer.flush()
            assert values(cluster) == [b"%d" % n for n in range(number + 1)]

    run(work())


def test_a_misspelt_topic_holds_nobody_up() -> None:
    """Among a thousand topics: each record has its own end, with a handful of questions."""
    cluster = FakeCluster("one:1")
    cluster.topics = {f"t{number}": number + 1 for number in range(1_000) if number % 10}

    async def work() -> None:
        told, missed = Told(), Told()
        async with producer_of(cluster) as producer:
            for number in range(1_000):
                producer.send_nowait(
                    f"t{number}", b"x", on_delivery=told if number % 10 else missed
                )
            await asyncio.sleep(0.5)
            assert told.stored == 900
            assert not missed.times_s
            await producer.flush()
        assert (told.stored, told.errors) == (900, [])
        assert len(missed.errors) == 100
        assert all(isinstance(error, TopicUnknown) for error in missed.errors)
        assert missed.times_s == pytest.approx([1] * 100, abs=0.9)
        assert len(cluster.nodes["one:1"].asked) < 100

    run(work())


def test_records_that_wait_fill_the_buffer() -> None:
    """It bounds them, too: the old loop of `room` goes on working; and they leave it however little
    room there is for the batches that they move to."""
    cluster = FakeCluster("one:1")
    cluster.partitions = 50
    cluster.nodes["one:1"].down = True

    async def work() -> None:
        async with producer_of(cluster, buffer_bytes=32 * 1024, max_block_ms=100) as producer:
            taken = 0
            with pytest.raises(BufferFull, match="buffer_bytes is 32768"):  # noqa: PT012
                for number in range(1_000):
                    producer.send_nowait(TOPIC, bytes(100), key=b"%d" % number)
                    taken += 1
            assert 50 < taken < 300
            with pytest.raises(BufferFull):
                await producer.send(TOPIC, bytes(1_000))
            cluster.nodes["one:1"].down = False
            for number in range(taken, 1_000):
                while True:
                    try:
                        producer.send_nowait(TOPIC, bytes(100), key=b"%d" % number)
                        break
                    except NotReady:
                        await producer.room()
            await producer.flush()
            assert len(values(cluster)) == 1_000

    run(work())


def test_who_waited_for_room_is_told_that_there_is_no_topic() -> None:
    """The place where others waited is gone by then; and a producer that was closed says so."""
    cluster = FakeCluster("one:1")

    async def work() -> None:
        async with producer_of(cluster, buffer_bytes=32 * 1024) as producer:
            producer.send_nowait("missing", bytes(30_000), on_delivery=Told())
            with pytest.raises(TopicUnknown):
                await producer.send("missing", bytes(30_000))
            producer.send_nowait("missing", bytes(30_000), on_delivery=Told())
            waiting = asyncio.ensure_future(producer.send("missing", bytes(30_000)))
            await asyncio.sleep(0.1)
            await producer.close(0)
            with pytest.raises(ClientClosed):
                await waiting

    run(work())


def test_a_missing_topic_is_told_however_little_time_there_is() -> None:
    """The cluster answered: it is not the connection."""
    cluster = FakeCluster("one:1")

    async def work() -> None:
        async with producer_of(cluster, delivery_timeout_ms=300) as producer:
            with pytest.raises(TopicUnknown):
                await producer.send("missing", b"x")

    run(work())


def test_what_only_the_partitions_tell_is_told_to_the_callback() -> None:
    """A number that the topic does not have, an error of the partitioner's; those behind are
    stored, and `send` raises what it raises for any topic."""
    cluster = FakeCluster("one:1")

    def partitioner(key: bytes) -> int:
        raise RuntimeError("the application's own")

    async def work() -> None:
        told = Told()
        async with producer_of(cluster, partitioner=partitioner) as producer:
            producer.send_nowait(TOPIC, b"1", partition=9, on_delivery=told)
            producer.send_nowait(TOPIC, b"2", key=b"k", on_delivery=told)
            producer.send_nowait(TOPIC, b"3", on_delivery=told)
            with pytest.raises(ValueError, match="has partitions 0 to 0"):
                await producer.send(TOPIC, b"4", partition=9)
            await producer.flush()
        assert [str(error) for error in told.errors] == [
            "INVALID_REQUEST: topic t has partitions 0 to 0, not 9",
            "INVALID_REQUEST: RuntimeError: the application's own",
        ]
        assert values(cluster) == [b"3"]

    run(work())


def test_a_partition_that_was_just_added() -> None:
    """The node that is asked first does not know it yet."""
    cluster = FakeCluster("one:1")

    async def work() -> None:
        async with producer_of(cluster) as producer:
            asyncio.get_running_loop().call_later(0.3, setattr, cluster, "partitions", 2)
            await producer.send(TOPIC, b"x", partition=1)

    run(work())
    assert values(cluster) == [b"x"]


def test_a_cluster_that_comes_back_gets_what_still_has_time() -> None:
    """What failed before is not sent."""
    cluster = FakeCluster("one:1")
    cluster.nodes["one:1"].down = True

    async def work() -> None:
        told = Told()
        async with producer_of(cluster, delivery_timeout_ms=3_000) as producer:
            producer.send_nowait(TOPIC, b"early", on_delivery=told)
            await asyncio.sleep(2)
            producer.send_nowait(TOPIC, b"late", on_delivery=told)
            await asyncio.sleep(1.5)
            assert len(told.errors) == 1
            cluster.nodes["one:1"].down = False
            await producer.flush()
        assert values(cluster) == [b"late"]
        assert told.stored == 1

    run(work())


def test_bulk_waits_no_longer_than_it_may() -> None:
    """`max_block_ms` bounds the wait for the topic, too; the records wait in the buffer then."""
    cluster = FakeCluster("one:1")
    cluster.nodes["one:1"].down = True

    async def work() -> None:
        async with producer_of(cluster, max_block_ms=100) as producer:
            assert await producer.send_many(TOPIC, [b"1", (b"k", b"2")]) == 2
            assert now_s() == pytest.approx(0.1, abs=0.05)
            cluster.nodes["one:1"].down = False
            await producer.flush()
        assert values(cluster) == [b"1", b"2"]

    run(work())
