"""An XADD that begins as its bytes arrive behaves like one that the connection's task runs."""

import asyncio

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from streamlog.messaging.connection.streams.streams import RedisStreams
from streamlog.messaging.transport import stream_writer
from streamlog.messaging.transport.stream import TopicStream
from streamlog.model.access.entries import Quota
from streamlog.protocols.redis import connection, fast_xadd, resp
from streamlog.queues.topic_access import TopicAccess
from tests.support.simulated.closed_world import acl
from tests.support.simulated.redis_world import CLOSED, command

pytestmark = pytest.mark.usefixtures("shared_cluster")


def offset(entry_id):
    return int(entry_id.partition("-")[2])


def connect(world):
    """Return a client whose streams "a" and "b" have one entry each."""
    client = world.redis()
    client.pipeline("XADD a * n 0", "XADD b * n 0")
    return client


def hold_appends(world, monkeypatch, name):
    """Make the appends to a stream wait for the returned event."""
    may_append, append = asyncio.Event(), TopicAccess.append_with_offset
    topic_id = world.parts(1).cluster.view.topic(name).topic_id

    async def held(access, partition, request):
        if partition[0] == topic_id:
            await may_append.wait()
        return await append(access, partition, request)

    monkeypatch.setattr(TopicAccess, "append_with_offset", held)
    return may_append


def test_the_connections_task_sleeps_through_an_entry(world, monkeypatch):
    client = connect(world)
    monkeypatch.delattr(connection.RedisConnection, "_handle_command")
    assert [offset(client.ask("XADD a MAXLEN 5 * n 1")) for _ in range(3)] == [1, 2, 3]
    assert list(map(offset, client.pipeline(*["xadd b * n 1"] * 900))) == list(range(1, 901))


@pytest.mark.parametrize("is_one_piece", [False, True])
def test_replies_wait_for_their_commits_and_keep_their_order(world, monkeypatch, is_one_piece):
    client = connect(world)
    may_append = hold_appends(world, monkeypatch, "a")
    lines = [
        *("XADD a * n 1", "XADD b * n 1", "XADD b * n 2 odd", "XADD b * n 2"),
        *("XADD new * n 0", "XADD a * n 2", "XLEN a", "XADD b * n 3"),
    ]
    for piece in [b"".join(map(command, lines))] if is_one_piece else map(command, lines):
        assert client.write(piece).take(0.1) == []
    assert world.redis().ask("XLEN b") == 3, "one stream does not hold up another"
    may_append.set()
    *added, length, last = client.take()
    assert added.pop(2).startswith("-ERR wrong number of arguments")
    assert (list(map(offset, [*added, last])), length) == ([1, 1, 2, 0, 2, 3], 3)


@pytest.mark.parametrize(
    ("line", "reply"), [("XLEN a", "2"), ("NONSENSE", "-ERR unknown"), ("LPUSH list x", "1")]
)
def test_no_other_command_overtakes_an_entry(world, monkeypatch, line, reply):
    client = connect(world)
    client.ask("PING")
    may_append = hold_appends(world, monkeypatch, "a")
    assert client.send("XADD a * n 1").send(line).take(0.1) == []
    may_append.set()
    assert (offset(client.next()), str(client.next())[: len(reply)]) == (1, reply)


def test_an_entry_inside_a_batch_or_a_larger_command_is_not_taken_out_of_it(world):
    client = connect(world)
    assert [client.ask(line) for line in ("MULTI", "XADD a * n 1", "DISCARD")][1] == "QUEUED"
    inner = command("XADD a * n 1")
    outer = command("ECHO", inner)
    client.write(outer[: outer.index(inner)]).take(0.1)
    assert client.write(inner, b"\r\n").next() == inner.decode()
    client.write(b"*2\r\n$4\r\nECHO\r\n").take(0.1)
    assert client.write(inner).next().startswith("-ERR Protocol error")


@pytest.mark.usefixtures("own_cluster")
def test_a_permission_that_was_used_can_be_withdrawn(world):
    client = connect(world)
    alice = world.redis(world.user("alice", "WRITE TOPIC a"))
    assert [offset(alice.ask("XADD a * n 1")) for _ in range(2)] == [1, 2]
    assert alice.ask("XADD a MAXLEN 1 * n 1").startswith("-NOPERM")
    world.alter(remove=[acl("alice", "WRITE TOPIC a")])
    assert alice.ask("XADD a * n 1").startswith("-NOPERM")
    assert client.ask("XLEN a") == 3


@pytest.mark.usefixtures("own_cluster")
def test_a_quota_slows_single_entries_down(world):
    connect(world)
    alice = world.redis(world.user("alice", "WRITE TOPIC a"))
    world.alter(Quota("alice", produce_bytes_per_second=1_000))
    began = world.scheduler.now
    for _ in range(6):
        alice.ask("XADD a * value " + "x" * 1_000)
    assert world.scheduler.now - began > 3


def test_few_replies_wait_for_a_stream_that_does_not_answer(world, monkeypatch):
    client = connect(world)
    monkeypatch.setattr(connection, "PENDING_REPLIES_MAX", 5)
    monkeypatch.setattr(fast_xadd, "UNANSWERED_MAX", 5)
    may_append = hold_appends(world, monkeypatch, "a")
    client.write(command("XADD a * n 1"), *[command("XADD b * n 1")] * 30).take(0.1)
    assert world.redis().ask("XLEN b") <= 1 + 2 * 5
    may_append.set()
    assert len(client.take()) == 31


@pytest.mark.parametrize("deletions", [3, 4])
def test_an_entry_outlasts_several_deletions_of_its_stream(world, monkeypatch, deletions):
    monkeypatch.setattr(stream_writer, "RECREATIONS_MAX", 3)
    client, append, remaining = connect(world), TopicStream.append, [*range(deletions)]
    cluster = world.parts(1).cluster

    async def deleting(stream, request):
        if remaining:
            remaining.pop()
            await cluster.delete_topic("a", topic_id=stream.topic.topic_id)
        return await append(stream, request)

    monkeypatch.setattr(TopicStream, "append", deleting)
    reply = client.ask("XADD a * n 1")
    assert offset(reply) == 0 if deletions == 3 else "was deleted" in str(reply)


def test_a_client_that_keeps_deleting_a_stream_lets_entries_through(world, monkeypatch):
    writer, deleter, append = connect(world), world.redis(), TopicStream.append

    async def slow(stream, request):
        await asyncio.sleep(0.1)  # A new stream needs this long to get its leader.
        return await append(stream, request)

    monkeypatch.setattr(TopicStream, "append", slow)
    writer.send("XADD a * n 1")
    while not writer.replies:
        deleter.ask("DEL a")
    assert offset(writer.next()) == 0


def test_a_defect_ends_only_its_connection(world, monkeypatch):
    client = connect(world)
    monkeypatch.setattr(RedisStreams, "try_add", lambda *_, **__: 1 / 0)
    assert client.pipeline("XADD a * n 1", "PING")[1] == CLOSED
    assert world.redis().ask("XLEN a") == 1


WORDS = st.lists(st.lists(st.sampled_from([b"\r\n", b"$1", b"*1", b"a"])).map(b"".join), max_size=4)


@given(WORDS, st.integers(0, 60), st.binary(max_size=1), st.integers(0, 99), WORDS)
@example([b"a" * (resp.SMALL_COMMAND_BYTES - 13)], 9_999, b"", 9_999, [])
@example([b"a" * resp.SMALL_COMMAND_BYTES], 9_999, b"", 9_999, [])
@example([b"a", b""], 99, b"", 99, [b"a"])
def test_a_peek_agrees_with_the_decoder(words, position, replacement, size, next_words):
    data = bytearray(resp.encode(words, 2) + resp.encode(next_words, 2))
    data[position : position + 1] = replacement
    del data[size:]
    if peeked := resp.peek_small_command(data):
        rest = data[peeked[1] :]
        assert (resp.RespDecoder().take_command(data, resp.LIMITS_AFTER_LOGIN), data) == (
            peeked[0],
            rest,
        )
