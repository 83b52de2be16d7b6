"""Consumer groups of streams: waiting, limits, permissions, and the native queue behind them."""

from dataclasses import replace
from random import Random

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.messaging.connection.streams import group_reading, groups
from streamlog.messaging.connection.streams.groups import group_queue_name
from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.core import pending
from streamlog.queues.core.definition import check_queue_name
from streamlog.queues.stream_groups import pages
from streamlog.queues.stream_groups.pages import PAGE_ENTRIES_MAX
from tests.support.simulated.backup_world import BackupWorld
from tests.support.simulated.closed_world import acl
from tests.support.simulated.queue_world import values
from tests.support.simulated.redis_world import RedisWorld
from tests.support.simulated.stream_group_failover import ask_during_failover

pytestmark = pytest.mark.usefixtures("shared_cluster")

BLOCKED = "XREADGROUP GROUP g {} COUNT 1 BLOCK 0 STREAMS s >"


@pytest.fixture
def redis(world):
    client = world.redis()
    assert client.ask("XGROUP CREATE s g $ MKSTREAM") == "OK"
    return client


def add(client, count=1, key="s"):
    return client.pipeline(*(f"XADD {key} * value {n}" for n in range(count)))


def ids(reply):
    assert not isinstance(reply, str), reply
    return [at for _, entries in reply or () for at, _ in entries]


def read(client, who="ann", after=">", count=0, key="s"):
    return ids(client.ask(f"XREADGROUP GROUP g {who} COUNT {count} STREAMS {key} {after}"))


def alter(world, settings):
    return world.outcome("AlterQueue", world.admin, queue="s.g", definition={"settings": settings})


def status(world):
    return world.ask("DescribeQueue", "s.g").queue.status


def test_blocked_readers_are_served_in_order_and_one_that_left_gets_nothing(world, redis):
    gone, *others = readers = [world.redis() for _ in range(3)]
    assert not any(each.send(BLOCKED.format(n)).take() for n, each in enumerate(readers))
    assert status(world).waiting_receivers == 3
    gone.leave()
    world.run(0.2)  # Otherwise the entries may reach the node before the end of the connection.
    assert status(world).waiting_receivers == 2
    assert add(redis, 2) == [at for each in others for at in ids(each.next())]
    assert status(world).waiting_receivers == 0


@pytest.mark.usefixtures("own_cluster")
def test_a_reader_that_leaves_during_the_commit_gives_its_entry_back(world, redis):
    reader, (queue,) = world.redis(), world.parts(1).queues.coordinators.running_queues()
    assert reader.send(BLOCKED.format("bob")).take() == []
    redis.send("XADD s * a b")
    world.wait(lambda: queue.stream_group.pending.count() > 0)
    *_, session = world.parts(1).messaging.sessions.values()
    world.on(1, session.end, StreamlogError(Reason.INVALID_REQUEST, "closed"))
    added = redis.take()
    assert read(redis) == added


def test_a_read_of_several_streams_waits_for_any_and_takes_nothing_if_it_fails(world, redis):
    added, line = add(redis), "XREADGROUP GROUP g ann BLOCK 5000 STREAMS s u > >"
    assert redis.ask(line).startswith("-NOGROUP No such key 'u'")
    assert read(redis, "bob") == added
    redis.ask("XGROUP CREATE u g 0 MKSTREAM")
    assert (redis.send(line).take(4), redis.take(2)) == ([], [None])
    reader = world.redis(version=3).send(line)
    assert {"u": [[*add(redis, key="u"), ["value", "0"]]]} == reader.next()


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_repeated_call_returns_the_answer_that_was_lost(world, redis):
    first, _ = add(redis, 2)
    for line, expected in [
        (BLOCKED.format("ann"), [["s", [[first, ["value", "0"]]]]]),
        ("XAUTOCLAIM s g bob 2900 0 JUSTID", ["0-0", [first], []]),
        (f"XACK s g {first}", 1),
        ("XGROUP CREATE s h 0", "OK"),
        ("XGROUP DESTROY s h", 1),
    ]:
        assert ask_during_failover(world, Random(0), line)[1] == expected


@pytest.mark.parametrize("world", [3], indirect=True)
@pytest.mark.usefixtures("redis")
def test_a_reader_stays_blocked_through_a_failover(world):
    other = (victim := status(world).coordinator) % 3 + 1
    assert (reader := world.redis(node=other)).send(BLOCKED.format("ann")).take() == []
    world.kill(victim)
    assert add(world.redis(node=other)) == ids(reader.next())


def test_trimmed_entries_stay_pending_until_they_are_claimed(redis):
    a, b, _, d = add(redis, 4)
    assert read(redis, count=2) == [a, b]
    redis.ask("XTRIM s MAXLEN 1")
    assert redis.ask("XREADGROUP GROUP g ann STREAMS s 0") == [["s", [[a, None], [b, None]]]]
    assert redis.ask("XAUTOCLAIM s g bob 99999 0") == ["0-0", [], [a, b]]
    assert read(redis) == [d]


@pytest.mark.usefixtures("own_cluster")
def test_only_idle_entries_are_claimed_and_none_times_out(world, redis):
    a, b = add(redis, 2)
    read(redis)
    assert redis.ask(f"XCLAIM s g bob 0 {b} IDLE 90000 RETRYCOUNT 7 JUSTID") == [b]
    world.run(40)
    assert redis.ask("XPENDING s g IDLE 60000 - + 9") == [[b, "bob", pytest.approx(130e3, 0.01), 7]]
    assert redis.ask("XAUTOCLAIM s g cat 60000 - JUSTID") == ["0-0", [b], []]
    assert redis.ask("XPENDING s g") == [2, a, b, [["ann", "1"], ["cat", "1"]]]
    assert redis.ask("XACK s g 1-0 1-1") == 0  # The offsets are right, but not the times.


def test_an_abandoned_entry_is_a_problem_for_the_doctor(world, redis):
    add(redis)
    (at,) = read(redis)
    assert not status(world).problems
    redis.ask(f"XCLAIM s g bob 0 {at} IDLE 3600000")
    assert f"consumer 'bob' has not acknowledged entry {at}" in status(world).problems[0]


def test_no_entry_is_skipped_when_a_topic_stops_using_append_time(world, redis):
    add(redis)
    redis.ask("XGROUP SETID s g $")
    world.call("AlterTopic", world.admin, name="s", set={"message.timestamp.type": "create"})
    assert add(redis) == read(redis)


def test_a_group_at_a_future_id_skips_the_entries_before_it(world, redis):
    redis.ask(f"XGROUP SETID s g {int(add(redis)[0].split('-')[0]) + 1000}")
    add(redis)
    world.run(2)
    assert add(redis) == read(redis)


def test_long_replies_are_complete_and_any_topic_can_have_a_group(world, redis, monkeypatch):
    for module in pages, group_reading, groups:
        monkeypatch.setattr(module, "PAGE_ENTRIES_MAX", 50)
    world.send(*[b"x"] * 60)
    world.send(b"y" * 700_000)
    world.send(b"z" * 700_000, b"last")
    redis.ask("XGROUP CREATE t g 0")
    assert len(taken := read(redis, key="t")) == 63
    assert taken == read(redis, after=0, key="t") == [e[0] for e in redis.ask("XRANGE t - +")]
    assert taken[:55] == [each[0] for each in redis.ask("XPENDING t g - + 55")]
    assert redis.ask("XAUTOCLAIM t g b 0 0 COUNT 55 JUSTID") == [taken[55], taken[:55], []]
    assert redis.ask("XCLAIM", "t", "g", "c", 0, *taken, "JUSTID") == taken
    assert redis.ask("XACK", "t", "g", *taken) == 63


@pytest.mark.usefixtures("own_cluster")
def test_pipelined_acknowledgements_share_commits(world, redis):
    add(redis, 30)
    taken, (coordinator,) = read(redis), world.parts(1).queues.coordinators.coordinators()
    before = coordinator.state["s.g"].head.revision
    assert redis.pipeline(*(f"XACK s g {at}" for at in taken)) == [1] * 30
    assert coordinator.state["s.g"].head.revision <= before + 3


def test_a_full_group_says_so_instead_of_looking_empty(world, redis):
    alter(world, {"max.open": "2"})
    add(redis, 2)
    taken = read(redis)
    assert (reader := world.redis()).send(BLOCKED.format("bob")).take() == []
    added = add(redis)
    assert "limit of 2 pending entries" in reader.next()
    assert "has reached max.open" in status(world).problems[0]  # The doctor reports this.
    redis.ask(f"XACK s g {taken[0]}")
    assert read(redis) == added


def test_a_read_that_fills_the_group_with_a_whole_page_succeeds(world, redis):
    alter(world, {"max.open": str(PAGE_ENTRIES_MAX)})
    world.send(*[b"x"] * (PAGE_ENTRIES_MAX + 1), topic="s")
    assert len(read(redis)) == PAGE_ENTRIES_MAX


def test_a_new_consumer_replaces_only_one_that_holds_nothing(redis, monkeypatch):
    monkeypatch.setattr(pending, "HOLDERS_MAX", 2)
    assert add(redis) == read(redis, "a") + read(redis, "b")
    assert add(redis) == read(redis, "c")
    assert [each[1] for each in redis.ask("XINFO CONSUMERS s g")] == ["a", "c"]
    assert "which is its limit" in redis.ask("XGROUP CREATECONSUMER s g d")


def test_a_group_is_deleted_with_its_stream(world, redis):
    assert add(redis) == read(redis)
    assert (reader := world.redis()).send(BLOCKED.format("bob")).take() == []
    world.call("DeleteTopic", world.admin, name="s")
    added = add(redis)
    assert reader.next().startswith("-NOGROUP")
    assert redis.pipeline("XINFO GROUPS s", "XGROUP CREATE s g 0") == [[], "OK"]
    assert (read(redis, after=0), read(redis)) == ([], added)


def test_native_workers_and_operators_share_the_queue(world, redis):
    a, b, c = add(redis, 3)
    assert read(redis, count=1) == [a]
    leased = world.receive(1, queue="s.g")
    assert values(leased) == [b"1"]
    assert (read(redis), status(world).leased) == ([c], 3)
    alter(world, {"paused": "true"})
    how = {"receipts": [leased[0].receipt], "disposition": "DISPOSITION_RELEASE"}
    world.ask("Settle", "s.g", settlements=[how])
    assert redis.send(BLOCKED.format("bob")).take() == []
    alter(world, {"paused": "false", "deliveries.per.second": "1"})
    assert ids(redis.next()) == [b]
    assert alter(world, {"order": "key"}) == "INVALID_REQUEST"
    world.ask("PurgeQueue", "s.g")
    assert redis.pipeline("XPENDING s g", "XGROUP SETID s g $") == [[0, None, None, None], "OK"]
    world.ask("SeekQueue", "s.g", timestamp_ms=0)
    assert ids(redis.ask(BLOCKED.format("bob"))) == [a]
    world.create("s.other")
    assert "another purpose" in redis.ask("XGROUP CREATE s other 0")
    assert redis.ask("XGROUP DESTROY s other") == 0


@pytest.mark.usefixtures("redis")
@pytest.mark.usefixtures("own_cluster")
def test_each_command_needs_its_permissions_and_changes_are_audited(world):
    looking = ["XPENDING s g", "XINFO CONSUMERS s g"]
    taking = ["XREADGROUP GROUP g a STREAMS s >", "XACK s g 1", "XCLAIM s g a 0 1"]
    changing = ["XGROUP SETID s g 0", "XGROUP DELCONSUMER s g a", "XGROUP DESTROY s g"]
    changing += ["XGROUP CREATE s h 0"]
    for name, grants, allowed in [
        ("a", ["READ topic s"], []),
        ("b", ["DESCRIBE topic s", "READ group s.g", "DELETE group s.g"], looking),
        ("c", ["READ topic s", "READ group s.g"], looking + taking),
        ("d", ["READ topic s", "DELETE group s.*"], looking + changing),
    ]:
        client, lines = world.redis(world.user(name, *grants)), looking + taking + changing
        assert [each for each in lines if "NOPERM" not in str(client.ask(each))] == allowed
        assert len(client.ask("XINFO GROUPS s")) == bool(allowed)
    methods = [each["method"].rpartition("/")[2] for each in world.events("change")[-4:]]
    assert methods == ["SeekQueue", "DeleteConsumer", "DeleteQueue", "CreateQueue"]
    world.alter(remove=[acl("d", "READ topic s")])
    assert "delivers nothing" in world.redis().ask("XREADGROUP GROUP h a STREAMS s >")


def test_a_blocked_reader_gets_nothing_after_its_permission_is_revoked(world, redis):
    reader = world.redis(world.user("bob", "READ topic s", "READ group s.g"))
    assert reader.ask("XGROUP CREATE s g $ MKSTREAM").startswith("-BUSYGROUP")
    assert reader.send(BLOCKED.format("bob")).take() == []
    world.alter(remove=[acl("bob", "READ group s.g")])
    added = add(redis)
    assert reader.next().startswith("-NOPERM")
    assert read(redis) == added


def test_a_backup_keeps_the_consumers_and_their_pending_entries():
    class World(BackupWorld, RedisWorld):  # type: ignore[misc]  # Neither `connect` is used.
        def configured(self, number, config):
            config = RedisWorld.configured(self, number, super().configured(number, config))
            *others, kafka, redis = config.listeners
            return replace(config, listeners=(*others, redis, kafka))  # Kafka must be the last.

    with silence():
        redis = (old := World()).redis()
        a, b = add(redis, 2)
        redis.ask("XGROUP CREATE s g 0")
        read(redis, count=1)
        old.save()
        (new := World(source=old)).topic("another")
        new.restore()
        redis = new.redis()
        assert (read(redis, "bob"), read(redis, after=0)) == ([b], [a])
        new.dispose()
        old.dispose()


def test_bad_input_is_refused_by_name(redis):
    for line, why in {
        "XGROUP CREATE s h 0 ENTRIESREAD 3": "ENTRIESREAD is not supported",
        "XCLAIM s g a 0 1 FORCE": "FORCE is not supported",
        "XCLAIM s g a 0 1 IDLE": "Invalid IDLE",
        "XREADGROUP GROUP g a BLOCK 0.5 STREAMS s >": "timeout is not an integer",
        "XREADGROUP COUNT 1 NOACK STREAMS s >": "Missing GROUP",
        "XREADGROUP COUNT 1 COUNT 1 GROUP g": "syntax error",
        f"XGROUP CREATECONSUMER s g {'x' * 256}": "256 bytes, and the limit is 255",
    }.items():
        assert why in redis.ask(line)
    top, last = 2**63 - 1, f"{2**64 - 1}-{2**64 - 1}"
    (at,) = add(redis)
    assert (read(redis, count=top), read(redis, after=last)) == ([at], [])
    assert redis.ask(f"XCLAIM s g a -1 {at} TIME -{top} RETRYCOUNT {top} JUSTID") == [at]
    assert read(redis, "a", after=0) == [at]
    assert redis.ask(f"XGROUP SETID s g {last}") == "OK"


def test_different_groups_have_different_valid_queues():
    group_names = [b"", b"b.c", b"c", b":", b"_3a", b"\xff" * 255, b"\xff" * 254]
    names = {
        group_queue_name(topic, group) for topic in ("a", "a.b", "t" * 249) for group in group_names
    }
    assert len(names) == 3 * len(group_names)
    for name in names:
        check_queue_name(name)


@pytest.mark.parametrize("count", [10, 11])
def test_a_consumer_with_many_entries_is_deleted_whole(redis, monkeypatch, count):
    for module in pending, groups:
        monkeypatch.setattr(module, "DELETED_AT_ONCE", 10)
    assert add(redis, count) == read(redis)
    assert redis.ask("XGROUP DELCONSUMER s g ann") == count
    assert (redis.ask("XINFO CONSUMERS s g"), redis.ask("XPENDING s g")[0]) == ([], 0)
