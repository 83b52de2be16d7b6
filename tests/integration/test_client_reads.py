"""`Client`: one connection for everything; `read`: all there is now, and no more."""

from datetime import UTC, datetime, timedelta

import pytest

from streamlog.client import ClientClosed, RecordsLost, TopicUnknown, sync
from streamlog.client.client import Client

HOUR_MS = 3_600_000
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


@pytest.fixture(scope="module")
def orders(bootstrap):
    """Two topics; one record an hour from noon on, 0 to 9 in each of their three partitions."""
    with sync.Client(bootstrap) as client:
        for topic in ("orders-a", "orders-b", "others"):
            client.admin().create_topic(topic, partitions=3)
        producer = client.producer()
        for number in range(10):
            for topic in ("orders-a", "orders-b"):
                for partition in range(3):
                    stamp_ms = int(NOON.timestamp() * 1_000) + number * HOUR_MS
                    producer.send_nowait(
                        topic, b"%d" % number, partition=partition, timestamp_ms=stamp_ms
                    )
    return ["orders-a", "orders-b"]


def numbers(records):
    """By partition."""
    found: dict[tuple[str, int], list[int]] = {}
    for record in records:
        found.setdefault((record.topic, record.partition), []).append(int(record.value))
    return found


def each(topics, values):
    """What `numbers` finds where every partition has these."""
    return {(topic, partition): list(values) for topic in topics for partition in range(3)}


async def test_everything_there_is_now(bootstrap, orders) -> None:
    """Over all partitions and topics, in order; what is written meanwhile is left out, and the
    progress ends at one."""
    async with Client(bootstrap) as client:
        producer, reading = client.producer(), client.read(orders)
        assert reading.progress.share == 1
        records = []
        async for record in reading:
            await producer.send("others", b"written meanwhile")
            records.append(record)
        assert numbers(records) == each(orders, range(10))
        assert reading.progress.records == 60
        assert reading.progress.share == 1
        assert [record async for record in client.read(pattern="nothing-.*")] == []
        busy = client.read("others")
        async for _ in busy:
            await producer.send("others", b"an end that moves on is never reached")
        assert busy.progress.records == 60


@pytest.mark.parametrize(
    ("wanted", "values"),
    [
        ({"start": NOON + timedelta(hours=7)}, range(7, 10)),
        ({"end": NOON + timedelta(hours=2)}, range(2)),
        ({"start": NOON + timedelta(hours=3, minutes=30), "end": NOON + timedelta(hours=5)}, [4]),
        ({"start": datetime.now(UTC) - NOON - timedelta(hours=8, minutes=30)}, [9]),
        ({"start": "now"}, []),
        ({"start": 10**9}, []),
    ],
)
def test_from_here_to_there(bootstrap, orders, wanted, values) -> None:
    """By time, by span and by offset; the blocking duplicate."""
    with sync.Client(bootstrap) as client:
        found = numbers(client.read(pattern="orders-.", **wanted))
    assert found == (each(orders, values) if values else {})


def test_a_reading_that_is_left_ends(bootstrap, orders) -> None:
    """Half way, and with an error of the loop's body; the client goes on."""
    with sync.Client(bootstrap) as client:
        for record in client.read(orders, partitions=[1]):
            assert record.partition == 1
            break

        def fail():
            for _ in client.read(orders):
                raise LookupError

        with pytest.raises(LookupError):
            fail()
        assert sum(len(batch.records) for batch in client.read(orders[0]).batches()) == 30


def test_a_reading_keeps_its_client(bootstrap, orders) -> None:
    """One line is enough, for who wants nothing else."""
    assert len([record.value for record in sync.Client(bootstrap).read(orders[0])]) == 30


def test_a_blocking_client_ends_whatever_fails_before(bootstrap, orders) -> None:
    """Records that are lost are told when everything is closed."""
    client = sync.Client(bootstrap)
    producers = [client.producer(), client.producer()]
    for producer in producers:
        producer.send_nowait("no-such-topic", b"x")
    with pytest.raises(RecordsLost, match="no-such-topic"):
        client.close()
    for call in (client.admin, *(producer.flush for producer in producers)):
        with pytest.raises(ClientClosed):
            call()


@pytest.mark.parametrize(
    ("wanted", "kind", "text"),
    [
        (((),), ValueError, "neither topics nor a pattern"),
        ((b"orders",), TypeError, "did you mean 'orders'?"),
        (("no-such-topic",), TopicUnknown, "no-such-topic"),
        (("others", {"partitions": [7]}), ValueError, "partitions 0 to 2, not 7"),
        (("others", {"start": "yesterday"}), ValueError, "start is 'yesterday'; allowed are"),
        (("others", {"end": datetime(2026, 1, 1)}), ValueError, "no time zone"),  # noqa: DTZ001
        (("others", {"start": -5}), ValueError, "start is -5"),
        (("others", {"end": timedelta(-1)}), ValueError, "end is -1 day, 0:00:00; a time span"),
        (("others", {"group": "readers"}), ValueError, "use a consumer instead"),
    ],
)
def test_what_can_not_be_read(bootstrap, orders, wanted, kind, text) -> None:
    """Is refused by name, with what is allowed."""
    topics, *rest = wanted
    with sync.Client(bootstrap) as client, pytest.raises(kind) as caught:
        list(client.read(topics, **(rest[0] if rest else {})))
    assert text in str(caught.value)


async def test_the_end_of_a_client_is_that_of_all_it_made(bootstrap, orders) -> None:
    """Producers send what they have first."""
    client = Client(bootstrap)
    producer, admin = client.producer(linger_ms=60_000), client.admin()
    await admin.create_topic("last")
    await producer.send_many("last", [b"a", b"b"])
    await client.close()
    with pytest.raises(ClientClosed):
        client.producer()
    with pytest.raises(ClientClosed):
        await producer.send("last", b"c")
    async with Client(bootstrap) as another:
        assert [record.value async for record in another.read("last")] == [b"a", b"b"]


@pytest.mark.parametrize("serializer", [None, bytes])
def test_a_blocking_producer_stores_what_it_was_given_at_the_call(bootstrap, serializer) -> None:
    topic, numbers = f"reused-{bool(serializer)}", [b"%d" % n for n in range(300)]
    with sync.Client(bootstrap) as client:
        client.admin().create_topic(topic, partitions=1)
        with client.producer(value_serializer=serializer) as producer:
            key = bytearray()
            value = list[int]() if serializer else bytearray()
            for number in numbers:
                key[:] = value[:] = number
                producer.send_nowait(topic, value, key=key, headers={"h": key})  # type: ignore[arg-type]
        stored = [(each.key, each.value, dict(each.headers)["h"]) for each in client.read(topic)]
    assert stored == [(number,) * 3 for number in numbers]
