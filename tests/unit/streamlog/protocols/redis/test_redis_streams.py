"""The commands on streams, with whole nodes in virtual time."""

import asyncio

import pytest

from streamlog.messaging.connection.streams import reading
from streamlog.model.access.entries import Quota
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.topic_access import TopicAccess
from tests.support.simulated.redis_world import command

pytestmark = pytest.mark.usefixtures("shared_cluster")

three_nodes = pytest.mark.parametrize("world", [3], indirect=True)


def ids(entries):
    return [each[0] for each in entries]


def parts(entry_id):
    return tuple(map(int, entry_id.split("-")))


def add(client, count, options=""):
    return client.pipeline(*(f"XADD s {options} * n {number}" for number in range(count)))


def leader(world, node=1):
    core = world.parts(node).messaging.core
    return core.topic_access._calls.leader_of((core.view.topic("s").topic_id, 0))


@pytest.mark.usefixtures("own_cluster")
def test_ranges_agree_with_a_comparison_of_ids(world):
    client, added = world.redis(), []
    for _ in range(3):
        added += add(client, 3)
        world.run(0.01)
    assert client.ask("XTRIM s MAXLEN 8") == 1
    times = sorted({parts(each)[0] + step for each in added for step in (-1, 0)})
    for probe in [(time, offset) for time in (1, *times, 2**63) for offset in (0, 3, 4, 99)]:
        at = f"{probe[0]}-{probe[1]}"
        after, before = client.pipeline(f"XRANGE s ({at} +", f"XREVRANGE s {at} -")
        assert ids(after) == [each for each in added[1:] if parts(each) > probe]
        assert ids(before) == [each for each in added[:0:-1] if parts(each) <= probe]
    time = parts(added[4])[0]
    assert ids(client.ask(f"XRANGE s {time} {time}")) == added[3:6]
    assert ids(client.ask("XREVRANGE s + - COUNT 2")) == added[:-3:-1]
    info = world.redis(version=3).ask("XINFO STREAM s")
    assert (info["length"], info["entries-added"], info["last-generated-id"]) == (8, 9, added[-1])
    assert info["first-entry"] == [added[1], ["n", "1"]]


@pytest.mark.usefixtures("own_cluster")
def test_trims_are_shared_and_take_effect_before_the_reply(world, monkeypatch):
    client, trims, trim = world.redis(), [], TopicAccess.trim_now

    def counted(*arguments):
        trims.append(arguments)
        return trim(*arguments)

    monkeypatch.setattr(TopicAccess, "trim_now", counted)
    world.on(1, world.parts(1).messaging.core.topic_access.trim_holds.hold, 1)  # As a backup does.
    began, added = world.scheduler.now, add(client, 150, "MAXLEN 10")
    assert ids(client.ask("XRANGE s - +")) == added[-10:]
    assert len(trims) <= 2
    assert world.scheduler.now < began + 5
    assert client.pipeline("XADD s MAXLEN 2 * a b", "XADD s * a b", "XLEN s")[2] == 3
    add(client, 90, "MAXLEN ~ 3")
    assert client.ask("XLEN s") == 93
    added = add(client, 10, "MAXLEN ~ 3")
    assert client.pipeline("XLEN s", f"XTRIM s MINID {added[-1]}", "XTRIM s MAXLEN 0") == [3, 2, 1]
    add(client, 150)
    assert client.ask("XTRIM s MAXLEN ~ 1 LIMIT 120") == 120


@three_nodes
def test_a_blocked_read_survives_creation_deletion_and_failover(world):
    writer, reader = world.redis(), world.redis(node=2, version=3)
    assert reader.ask("XREAD BLOCK 50 STREAMS s t $ +") is None
    for deletes in (False, False, True):
        assert reader.send("XREAD BLOCK 0 STREAMS t s $ $").take(0.1) == []
        if deletes:
            world.call("DeleteTopic", world.admin, name="s")
        entry = [writer.ask("XADD s * a b"), ["a", "b"]]
        assert reader.next() == reader.ask("XREAD STREAMS s +") == {"s": [entry]}
    writer, reader = (world.redis(node=n) for n in (1, 2, 3) if n != leader(world))
    assert reader.send("XREAD BLOCK 0 STREAMS s $").take(0.1) == []
    world.kill(leader(world))
    entry = [writer.ask("XADD s * c d"), ["c", "d"]]
    assert reader.next() == [["s", [entry]]]


@three_nodes
def test_a_batch_that_is_repeated_at_a_new_leader_keeps_its_ids(world, monkeypatch):
    added, stored, append = add(world.redis(), 1), [], TopicAccess.send_append
    old = leader(world)
    client = world.redis(node=old % 3 + 1)

    async def lose_the_answer(*arguments):
        stored.append(await append(*arguments))
        raise leader_unavailable_error("the answer was lost")

    monkeypatch.setattr(TopicAccess, "send_append", lose_the_answer)
    client.write(command("XADD s * a b") * 3)
    world.wait(lambda: stored)
    world.send(b"other", topic="s")
    world.kill(old)
    monkeypatch.undo()
    added += [client.next() for _ in range(3)]
    assert ids(client.ask("XRANGE s - +"))[:-1] == added


@three_nodes
def test_ids_rise_although_the_clocks_go_back_and_the_leader_changes(world):
    added = add(world.redis(), 1)
    client = world.redis(node=(old := leader(world)) % 3 + 1)
    for node in (1, 2, 3):
        world.cluster.jump_clock(world.node(node), -600_000)
    world.run(3)
    added += add(client, 1, "MAXLEN 0")
    world.kill(old)
    added += add(client, 1)
    assert added == sorted(added, key=parts)


def test_an_entry_for_a_stream_that_is_deleted_meanwhile_creates_it_again(world, monkeypatch):
    client = world.redis()
    add(client, 2)

    def fail(*_):
        raise leader_unavailable_error("the leader is changing")

    monkeypatch.setattr(TopicAccess, "send_append", fail)
    client.write(command("XADD s NOMKSTREAM * a b"), command("XADD s * c d")).take(0.1)
    world.call("DeleteTopic", world.admin, name="s")
    monkeypatch.undo()
    assert client.next() is None
    assert [[client.next(), ["c", "d"]]] == client.ask("XRANGE s - +")


def test_a_topic_with_producers_timestamps_has_rising_ids(world):
    client = world.redis()
    world.send({"key": b"k", "value": b"v", "timestamp_ms": 9}, {"value": b"w", "timestamp_ms": 5})
    assert client.ask("XADD t * a b") == "1-2"
    entries = [["1-0", ["key", "k", "value", "v"]], ["1-1", ["value", "w"]], ["1-2", ["a", "b"]]]
    assert client.ask("XREAD STREAMS t 0") == [["t", entries]]
    assert client.ask("XREAD COUNT 1 STREAMS t 1-0") == [["t", entries[1:2]]]


def test_a_reply_is_refused_instead_of_cut_short(world, monkeypatch):
    monkeypatch.setattr(reading, "REPLY_BYTES_MAX", 1_000)
    add(client := world.redis(), 5)
    for refusal in client.pipeline("XRANGE s - +", "XREAD STREAMS s 0"):
        assert "use COUNT to ask for at most 3 entries" in refusal
    assert len(client.ask("XRANGE s - + COUNT 3")) == 3
    client.ask("XADD s * large " + "x" * 2_000)
    assert len(client.ask("XREVRANGE s + - COUNT 1")) == 1


def test_a_refused_command_creates_nothing(world):
    client = world.redis()
    world.call("CreateTopic", world.admin, name="wide", partition_count=2)
    assert client.pipeline("XADD s NOMKSTREAM * a b", "XLEN s", "XRANGE s - +") == [None, 0, []]
    assert client.ask("XRANGE __messaging - +") == []
    client.ask("RPUSH list a")
    for line, why in {
        "XADD list * a b": "WRONGTYPE",
        "XREAD STREAMS list 0": "WRONGTYPE",
        "XTRIM t MINID 1700000000000": "cannot be a time",
        "DEL t": "not created as a stream",
        "XADD s 5-1 a b": "explicit ID 5-1",
        "XADD s x a b": "Invalid stream ID",
        "XADD s * a b c": "wrong number",
        "XADD s MAXLEN ~ 5": "wrong number",
        "XADD s MAXLEN -1 * a b": "must be >= 0",
        "XADD s MAXLEN 1 LIMIT 1 * a b": "special ~ option",
        "XADD s * a " + "x" * (2 << 20): "max.batch.bytes",
        f"XADD {'k' * 250} * a b": "too long",
        "XADD wide * a b": "has 2 partitions",
        "XDEL s 1-1": "XTRIM",
        f"XRANGE s {2**64} +": "Invalid stream ID",
        "XRANGE s - (0-0": "invalid end ID",
        "XREAD STREAMS s t 0": "Unbalanced",
        "XREAD COUNT 1 STREAMS": "syntax error",
        "XREAD BLOCK -1 STREAMS s 0": "negative",
        "XINFO STREAM s": "no such key",
    }.items():
        assert why in client.ask(line)


@pytest.mark.usefixtures("own_cluster")
def test_each_command_needs_its_permission_and_changes_are_audited(world):
    writer = world.redis(world.user("writer", "WRITE TOPIC s"))
    reader = world.redis(world.user("reader", "READ TOPIC s"))
    world.audit.clear()
    assert writer.ask("XADD s * a b").startswith("-NOPERM")
    add(admin := world.redis(), 3, "MAXLEN 2")
    reads = "XRANGE s - +", "XREAD STREAMS s 0", "XINFO STREAM s"
    denied = writer.pipeline(*reads, "XADD s MAXLEN 1 * a b", "XTRIM s MAXLEN 0", "XLEN t")
    assert {each[:7] for each in [*denied, reader.ask("XADD s * a b")]} == {"-NOPERM"}
    assert add(writer, 1) == ids(reader.ask("XRANGE s - +"))[2:]
    admin.ask("XTRIM s MAXLEN 0")
    methods = [each["method"].rpartition("/")[2] for each in world.events("change")]
    assert methods == ["CreateTopic", "TrimStream", "TrimStream"]


@pytest.mark.parametrize("quota", ["produce_bytes_per_second", "fetch_bytes_per_second"])
@pytest.mark.usefixtures("own_cluster")
def test_quotas_slow_a_user_down(world, quota):
    client = world.redis(world.user("alice", "ALL TOPIC s"))
    world.alter(Quota("alice", **{quota: 10_000}))
    began = world.scheduler.now
    for _ in range(6):
        client.pipeline("XADD s * a " + "x" * 10_000, "XREAD STREAMS s +")
    assert 3 < world.scheduler.now - began < 7
    assert world.parts(1).messaging.core.view.topic("s").creator == "alice"


def test_a_read_that_times_out_returns_what_was_added_until_then(world, monkeypatch):
    """A reader may be slow to find a new leader, and its next `$` would skip the entry."""
    monkeypatch.setattr(reading.StreamReplyReader, "_wait_for_cursor", lambda *_: asyncio.sleep(60))
    reader = world.redis().send("XREAD BLOCK 2000 STREAMS s $")
    assert reader.take(0.1) == []
    assert add(world.redis(), 1) == ids(reader.next()[0][1])


def test_the_end_is_that_of_the_arrival_even_if_the_leader_answers_late(world, monkeypatch):
    async def refuse(*_):
        await asyncio.sleep(0)
        raise leader_unavailable_error("the leader is being elected")

    writer, reader = world.redis(), world.redis()
    add(writer, 1)
    with monkeypatch.context() as patch:
        patch.setattr(TopicAccess, "_read_from_leader", refuse)
        assert reader.send("XREAD BLOCK 1000 STREAMS s $").take(0.1) == []
        entry = [writer.ask("XADD s * c d"), ["c", "d"]]
    assert reader.next() == [["s", [entry]]]
