"""Shows that lists behave as Redis's do, for as long as they are used as queues."""

import asyncio

import pytest

from streamlog.messaging.connection.lists.lists import READABLE_ELEMENTS_MAX
from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.model.access.entries import Quota
from tests.support.simulated.closed_world import acl
from tests.support.simulated.redis_world import command

pytestmark = pytest.mark.usefixtures("shared_cluster")


def check(client, script):
    """Run lines of the form `COMMAND -> REPLY`. An error needs only to begin with the given text."""
    for line in script.strip().splitlines():
        words, expected = line.strip().split(" -> ")
        reply = str(client.ask(words))
        assert reply.startswith(expected) if expected[0] == "-" else reply == expected, (
            line,
            reply,
        )


def test_replies(world):
    script = """
        LPOP q -> None
        LPOP q 0 -> None
        LRANGE q 0 -1 -> []
        RPUSHX q a -> 0
        RPUSH q a b c -> 3
        RPUSHX q d -> 4
        LRANGE q -100 100 -> ['a', 'b', 'c', 'd']
        LRANGE q 1 -2 -> ['b', 'c']
        LRANGE q 0 -5 -> []
        RPOP q -> -ERR lists are first in, first out
        LPUSH q z -> -ERR lists are first in, first out
        LREM q 1 a -> -ERR LREM is not supported, because a list
        LPOP q -> a
        LPOP q 0 -> []
        LLEN q -> 3
        LPOP q 9 -> ['b', 'c', 'd']
        TYPE q -> none
        LPUSH q a b -> 2
        LRANGE q 0 -1 -> ['b', 'a']
        LPUSH r x -> 1
        BRPOP none r q 0 -> ['r', 'x']
        BRPOP none r q 0 -> ['q', 'a']
        BRPOP none r 0.5 -> None
        TYPE q -> list
        TYPE t -> stream
        EXISTS q q r t \udcff -> 3
        RPUSH t a -> -WRONGTYPE
        BLPOP t 0 -> -WRONGTYPE
        DEL q t -> -ERR topic t was not created as a stream
        FLUSHDB -> -ERR FLUSHDB and FLUSHALL are refused
        UNLINK q q r -> 1
        RPUSH q a -> 1
        LPOP q -1 -> -ERR value is out of range
        LPOP q 1 1 -> -ERR wrong number of arguments for 'lpop'
        BLPOP q 1s -> -ERR timeout is not a float
        BLPOP q -1 -> -ERR timeout is negative
        BLPOP q inf -> -ERR timeout is out of range
        RPUSH amq.x a -> -ERR the key 'amq.x' of a list must not
        MULTI -> OK
        RPUSH q b -> QUEUED
        LPOP q 2 -> QUEUED
        BLPOP q 0 -> QUEUED
        EXEC -> [2, ['a', 'b'], None]
    """
    check(world.redis(), script)


@pytest.mark.usefixtures("own_cluster")
def test_pipelined_pushes_share_commits_and_each_gets_its_length(world):
    client = world.redis()
    client.ask("RPUSH q a")
    client.write(command("RPUSH q a b") * 500)
    assert client.take(0.1) == list(range(3, 1_003, 2))
    sessions = [world.connect().session for _ in range(3)]

    async def push_together():
        lengths = [await each.lists.push("q", "right", [b"a"]) for each in sessions]
        return [await each for each in lengths]

    assert world.on(1, push_together) == [1_002, 1_003, 1_004]


def test_long_lists(world, monkeypatch):
    for module in "lists", "pop":
        monkeypatch.setattr(f"streamlog.messaging.connection.lists.{module}.ELEMENTS_MAX", 2_000)
    client, elements = world.redis(), list(map(str, range(2_000)))
    assert "at most 2,000 elements" in client.ask("RPUSH", "q", "x", *elements)
    assert client.ask("RPUSH", "q", *elements) == client.ask("LLEN q") == 2_000
    assert (
        client.ask("LRANGE", "q", 0, READABLE_ELEMENTS_MAX - 1) == elements[:READABLE_ELEMENTS_MAX]
    )
    assert f"at the indexes 0 to {READABLE_ELEMENTS_MAX - 1}" in client.ask("LRANGE q 0 -1")
    assert client.ask("LPOP q 99999999999") == elements


@pytest.mark.parametrize("world", [3], indirect=True)
def test_waiters_on_all_nodes_are_served_in_order(world):
    client, waiters = world.redis(), [world.redis(node=node) for node in (3, 1, 2, 3, 1)]
    for each in waiters:
        assert each.send("BLPOP other q q 0").take() == []
    waiters.pop(1).leave()
    assert client.ask("BLPOP q 0.1") is None
    assert client.ask("RPUSH q a b c d e") == 5
    assert [each.next() for each in waiters] == [["q", each] for each in "abcd"]
    assert client.ask("LPOP q 9") == ["e"]


def test_a_waiter_takes_only_one_of_two_simultaneous_elements(world):
    client, waiter = world.redis(), world.redis()
    for _ in range(5):
        waiter.send("BLPOP q r 0").take()
        client.pipeline("RPUSH q a", "RPUSH r b")
        assert sorted([waiter.next(), client.ask("BLPOP q r 1")]) == [["q", "a"], ["r", "b"]]


def test_an_element_that_is_on_its_way_at_the_timeout_returns(world, monkeypatch):
    client, waiter, take = world.redis(), world.redis(), NativeQueueStore.take

    async def slowly(*arguments):
        await asyncio.sleep(2)
        return await take(*arguments)

    monkeypatch.setattr(NativeQueueStore, "take", slowly)
    waiter.send("BLPOP q 2").take(1)
    client.ask("RPUSH q a")
    assert waiter.take(3) == [None]
    assert client.ask("LPOP q") == "a"


def test_an_element_returns_unless_it_was_written(world):
    client, stalled, reader, body = world.redis(), world.redis(), world.redis(), "x" * (3 << 20)
    client.ask("RPUSH", "q", body)
    stalled.may_read.clear()
    stalled.send("LPOP q").take()
    assert client.ask("LLEN q") == 0
    stalled.leave()
    assert reader.ask("BLPOP q 10") == ["q", body]
    reader.leave()
    assert client.ask("BLPOP q 1") is None


def test_amqp_clients_share_a_list(world):
    client, amqp = world.redis(), world.connect()
    amqp.queue(max_length=3, overflow="reject-publish")
    amqp.publish(b"a", b"b")
    assert client.ask("RPOP q") == "a"
    first, second = client.pipeline("RPUSH q c", "RPUSH q d e")
    assert first == 2
    assert "took only the first 1 of" in second
    assert amqp.drain() == [b"b", b"c", b"d"]
    client.send("BLPOP q 0").take()
    amqp.delete_queue("q")
    assert world.redis().ask("RPUSH q f") == 1
    assert client.next() == ["q", "f"]


@pytest.mark.usefixtures("own_cluster")
def test_permissions_and_the_audit_log(world):
    admin, grant = world.redis(), "READ TOPIC mq.default.q"
    reader = world.redis(world.user("reader", grant))
    writer = world.redis(world.user("writer", "WRITE TOPIC mq.default.q"))
    world.audit.clear()
    assert reader.send("BLPOP q 0").take() == []
    check(writer, "RPUSH q a -> -NOPERM \n EXISTS q -> 0 \n EXISTS t -> -NOPERM")
    assert admin.ask("RPUSH q a") == 1
    assert reader.next() == ["q", "a"]
    assert writer.ask("RPUSH q b") == 1
    for line in ("LPOP q", "BLPOP q 0", "LRANGE q 0 0", "DEL q", "LLEN r", "TYPE r"):
        check(writer, f"{line} -> -NOPERM")
    check(reader, "RPUSH q c -> -NOPERM \n DEL q -> 1")
    methods = [each["method"].rpartition("/")[2] for each in world.events("change")]
    assert methods == ["DeclareQueue", "PurgeQueue"]
    reader.send("BLPOP q 0").take()
    world.alter(remove=[acl("reader", grant)])
    writer.ask("RPUSH q d")
    assert reader.next().startswith("-NOPERM")
    assert admin.ask("LPOP q") == "d"


@pytest.mark.parametrize("quota", ["produce_bytes_per_second", "fetch_bytes_per_second"])
@pytest.mark.usefixtures("own_cluster")
def test_quotas_slow_a_user_down(world, quota):
    client = world.redis(world.user("alice", "ALL TOPIC mq.default.q"))
    world.alter(Quota("alice", **{quota: 10_000}))
    began = world.scheduler.now
    for _ in range(6):
        client.pipeline(f"RPUSH q {'x' * 10_000}", "LPOP q")
    assert 3 < world.scheduler.now - began < 8


def test_a_deleted_key_can_change_its_type(world):
    client = world.redis()
    client.pipeline("XADD s * n 1", "RPUSH q a")
    check(client, "XADD q * n 1 -> -WRONGTYPE \n DEL s q -> 2 \n RPUSH s a -> 1")
    client.ask("XADD q * n 1")
    check(client, "TYPE s -> list \n TYPE q -> stream \n RPUSH q a -> -WRONGTYPE")
