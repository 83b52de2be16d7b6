"""One bad record does not stop its partition: on whole nodes in virtual time."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from streamlog.client import (
    Admin,
    ConsumerRecord,
    Producer,
    RecordRejected,
    TopicPartition,
    TopicUnknown,
    Worker,
)
from streamlog.client.groups.worker import ErrorAction
from streamlog.model.dead_letter import dead_letter_headers
from tests.support.simulated.group_consumers import ConsumerWorld, Reader, new_consumer_world
from tests.support.simulated.group_world import ON_ONE_NODE

PAIR = TopicPartition("orders", 0)
BAD = b'{"id": 2}'


@pytest.fixture
def world(node_count: int) -> Iterator[ConsumerWorld]:
    """Three records, the second one with all that a record may have."""
    with new_consumer_world(nodes=node_count) as made:
        made.make_topic("dead", 1)

        async def fill() -> None:
            async with Producer(
                made.bootstrap, environment=made.environment(made.loop)
            ) as producer:
                await producer.send("orders", b'{"id": 1}', partition=0)
                headers = [("trace", b"7"), ("streamlog.dlq.topic", b"former")]
                await producer.send(
                    "orders", BAD, key=b'"k"', headers=headers, timestamp_ms=77, partition=0
                )
                await producer.send("orders", b"{", key=b'"k"', partition=0)
                await producer.send("orders", b'{"id": 4}', partition=0)

        made.complete(fill())
        yield made


class Working:
    """A member whose Worker handles JSON, but for the number 2."""

    def __init__(self, world: ConsumerWorld, **options: Any) -> None:
        self.reader = Reader(
            world,
            "r1",
            auto_commit_ms=None,
            key_deserializer=json.loads,
            value_deserializer=json.loads,
        )
        self.handled: list[int] = []
        settings = {"dead_letter_topic": "dead", **options}
        self.worker = Worker(self.reader.consumer, self._handle, commit_ms=100, **settings)
        self.task = self.reader.loop.create_task(self.worker.run())

    async def _handle(self, record: ConsumerRecord) -> None:
        assert isinstance(record.value, dict)
        self.handled.append(record.value["id"])
        if record.value["id"] == 2:
            raise LookupError("no such customer")

    def stop(self) -> None:
        async def work() -> None:
            self.worker.stop()
            await self.task
            await self.reader.consumer.close()

        self.reader.complete(work())


def end_is_committed(working: Working) -> Callable[[], bool]:
    end = working.reader.complete(working.reader.consumer.end_offsets([PAIR]))[PAIR]
    return lambda: working.reader.committed().get(0) == end


def dead(world: ConsumerWorld) -> list[ConsumerRecord]:
    """What the topic holds."""
    reader = Reader(world, f"dead-{world.loop.time()}", group=None, topics=[])

    async def work() -> None:
        reader.consumer.assign([("dead", 0)])

    reader.complete(work())
    found = reader.get(3, timeout_ms=2_000)
    reader.close()
    return found


@pytest.mark.long
def test_bad_records_become_dead_letters_as_they_were(world: ConsumerWorld) -> None:
    """One that a handler fails with, after so many attempts, and one that is no JSON; the others
    are handled, and all are committed."""
    working = Working(world, max_attempts=3)
    world.wait(end_is_committed(working))
    assert working.handled.count(2) == 3
    assert {1, 4} <= set(working.handled)
    letters = {letter.value: letter for letter in dead(world)}
    assert list(letters) in ([BAD, b"{"], [b"{", BAD])
    letter = letters[BAD]
    assert (letter.key, letter.timestamp_ms) == (b'"k"', 77)
    headers = dict(letter.headers)
    assert len(headers) == len(letter.headers) == 7
    assert int(headers.pop("streamlog.dlq.time_ms") or 0) > 1_700_000_000_000
    offset = int(headers.pop("streamlog.dlq.offset") or 0)
    assert headers == {
        "trace": b"7",
        "streamlog.dlq.topic": b"orders",
        "streamlog.dlq.partition": b"0",
        "streamlog.dlq.attempts": b"3",
        "streamlog.dlq.error": b"LookupError: no such customer",
    }
    told = dict(letters[b"{"].headers)
    assert told["streamlog.dlq.offset"] == b"%d" % (offset + 1)
    assert b"JSONDecodeError" in (told["streamlog.dlq.error"] or b"")
    working.stop()


@ON_ONE_NODE
def test_a_function_may_say_what_is_a_dead_letter(world: ConsumerWorld) -> None:
    """At once. A given producer is used as it is, without its serializers, and stays open."""

    def judge(record: ConsumerRecord, error: Exception) -> ErrorAction:
        return "dead_letter"

    reader = Reader(world, "r1", auto_commit_ms=None, value_deserializer=json.loads)

    async def work() -> None:
        async def handle(record: ConsumerRecord) -> None:
            if record.value == {"id": 4}:
                worker.stop()
            else:
                raise LookupError

        own = Producer(
            world.bootstrap,
            environment=world.environment(reader.loop),
            value_serializer=lambda value: json.dumps(value).encode(),
        )
        async with own:
            worker = Worker(
                reader.consumer, handle, on_error=judge, dead_letter_topic="dead", producer=own
            )
            await worker.run()
            await own.send("dead", "still open")

    reader.complete(work())
    reader.close()
    values = sorted(letter.value or b"" for letter in dead(world))
    assert b'{"id": 1}' in values


@pytest.mark.long
def test_nothing_is_done_before_its_dead_letter_is_stored(world: ConsumerWorld) -> None:
    """It is tried until the topic is there again; the position waits."""

    async def admin(what: str) -> None:
        async with Admin(world.bootstrap, environment=world.environment(world.loop)) as admin:
            await (admin.delete_topic("dead") if what == "delete" else admin.create_topic("dead"))

    working = Working(world, max_attempts=1)
    working.reader.wait_for(0, 1, 2, 3)
    world.wait(end_is_committed(working))
    world.complete(admin("delete"))
    world.fill("orders", {0: [BAD, b'{"id": 5}']})
    world.wait(lambda: 5 in working.handled)
    world.run(10)
    assert not end_is_committed(working)()
    world.complete(admin("create"))
    world.wait(end_is_committed(working))
    assert [letter.value for letter in dead(world)] == [BAD]
    working.stop()


@pytest.mark.long
def test_a_topic_that_is_not_there_is_told_at_once(world: ConsumerWorld) -> None:
    """And not with the first record that needs it."""
    working = Working(world, dead_letter_topic="nothing")
    with pytest.raises(TopicUnknown):
        world.scheduler.complete(working.task, 120.0)
    working.reader.close()


@ON_ONE_NODE
def test_without_a_topic_the_attempts_are_bounded_all_the_same(world: ConsumerWorld) -> None:
    """Then the work ends with the handler's error."""
    reader = Reader(world, "r1", auto_commit_ms=None)
    tries: list[int] = []

    def handle(record: ConsumerRecord) -> None:
        tries.append(record.offset)
        raise LookupError

    with pytest.raises(LookupError):
        reader.complete(Worker(reader.consumer, handle, concurrency=1, max_attempts=4).run())
    assert len(tries) == 4
    reader.close()


@pytest.mark.long
def test_a_dead_letter_that_is_refused_ends_the_work(world: ConsumerWorld) -> None:
    """To try it again could not help."""
    many = [(f"h{number}", b"") for number in range(252)]

    async def fill() -> None:
        async with Producer(world.bootstrap, environment=world.environment(world.loop)) as producer:
            await producer.send("orders", b"{", headers=many, partition=1)

    world.complete(fill())
    working = Working(world)
    with pytest.raises((ValueError, RecordRejected), match="headers"):
        world.scheduler.complete(working.task, 120.0)
    working.reader.close()


def test_headers_are_bounded() -> None:
    """An error's text may be a page long, and hold what is no text."""
    place = {"topic": "t", "partition": 0, "offset": 5, "attempts": 1, "time_ms": 7}
    headers = dict(dead_letter_headers([], error="\ud800" * 5_000, **place))  # type: ignore[arg-type]
    assert len(headers["streamlog.dlq.error"] or b"") == 1_000
