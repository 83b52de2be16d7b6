"""Several clients work together, each on another node. Redis must pass the same tests."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import ResponseError

from benchmarks.peers.redis import PREFIX
from tests.redis.client import entries_of
from tests.support.brokers import WAIT_S, background
from tests.support.patience import wait_until

BINARY = bytes(range(256)) + b"\r\n"
NUMBERS = [b"%d" % number for number in range(100)]


def event(subscriber):
    message = subscriber.get_message(timeout=WAIT_S)
    return message["type"], message["data"]


def test_subscribers_get_messages_in_order_until_they_leave(connect, key):
    publisher, channel = connect(), f"{key}.eu/1"
    with connect().pubsub() as exact, connect().pubsub() as pattern:
        exact.subscribe(channel)
        pattern.psubscribe(f"{key}?[d-f]*")
        assert (event(exact), event(pattern)) == (("subscribe", 1), ("psubscribe", 1))
        assert publisher.pubsub_numsub(channel) == [(channel.encode(), 1)]
        assert publisher.pubsub_channels(f"{key}*") == [channel.encode()]
        assert publisher.publish(f"{key}.us/1", "unheard") == 0

        bodies, pipeline = [b"", BINARY, *NUMBERS], publisher.pipeline(transaction=False)
        for body in bodies:
            pipeline.publish(channel, body)
        assert set(pipeline.execute()) == {2}
        for body in bodies:
            assert (event(exact), event(pattern)) == (("message", body), ("pmessage", body))

        exact.unsubscribe()
        assert event(exact) == ("unsubscribe", 0)
        assert publisher.publish(channel, "last") == 1
    wait_until(lambda: publisher.publish(channel, "unheard") == 0)


def test_a_subscriber_can_send_other_commands_only_in_resp3(connect, key, protocol):
    with connect().pubsub() as subscriber:
        subscriber.subscribe(key)
        assert event(subscriber) == ("subscribe", 1)
        subscriber.execute_command("LLEN", key)
        if protocol == 3:
            assert subscriber.parse_response() == 0
        else:
            with pytest.raises(ResponseError, match="Can't execute 'llen'"):
                subscriber.parse_response()


def test_blocked_workers_share_a_list(connect, key):
    def work(client):
        return list(iter(lambda: client.brpop(key)[1], b"stop"))

    with ThreadPoolExecutor() as threads:
        results = threads.map(work, [connect() for _ in range(3)])
        connect().lpush(key, *NUMBERS, *["stop"] * 3)
        shares = list(results)
    assert all(share == sorted(share, key=int) for share in shares)
    assert sorted((job for share in shares for job in share), key=int) == NUMBERS


def test_a_worker_that_timed_out_takes_nothing(connect, key):
    assert connect().blpop(key, 0.05) is None
    assert connect().rpush(key, BINARY * 2_000) == 1
    assert connect().lpop(key) == BINARY * 2_000


def test_a_blocked_reader_follows_a_stream_that_does_not_exist_yet(connect, key):
    def follow(client):
        entries = []
        while len(entries) < 20:
            entries += entries_of(client.xread({key: entries[-1][0] if entries else 0}, block=0))
        return entries

    with ThreadPoolExecutor() as threads:
        read, writers = threads.submit(follow, connect()), [connect(), connect()]
        written = [(each.xadd(key, {BINARY: BINARY}), {BINARY: BINARY}) for each in writers * 10]
        assert read.result() == written


def test_blocked_consumers_get_one_entry_each(connect, key):
    def work(client, name):
        [(entry_id, _)] = entries_of(client.xreadgroup("g", name, {key: ">"}, count=1, block=0))
        client.close()
        return entry_id, name

    (writer := connect()).xgroup_create(key, "g", mkstream=True)
    with ThreadPoolExecutor() as threads:
        results = threads.map(work, [connect() for _ in range(3)], [b"ann", b"bob", b"cat"])
        ids = [writer.xadd(key, {"n": number}) for number in range(3)]
        holders = dict(results)
    pending = writer.xpending_range(key, "g", "-", "+", 9)
    assert [(p["message_id"], p["consumer"]) for p in pending] == [(i, holders[i]) for i in ids]


def test_a_command_in_a_pipeline_sees_the_earlier_ones(connect, key):
    pipeline, stream = connect().pipeline(transaction=False), f"{key}:stream"
    for number in NUMBERS:
        pipeline.rpush(key, number).xadd(stream, {"n": number})
    *replies, popped, entries = pipeline.lpop(key, 200).xrange(stream).execute()
    assert replies[::2] == list(range(1, 101))
    assert popped == NUMBERS
    assert entries == [(i, {b"n": n}) for i, n in zip(replies[1::2], NUMBERS, strict=True)]


@pytest.fixture
def cli(addresses, protocol):
    return [PREFIX / "bin" / "redis-cli", f"-{protocol}", "-u", f"redis://{addresses[-1]}"]


def output_of(command, typed):
    done = subprocess.run(
        command, input=typed, capture_output=True, text=True, timeout=WAIT_S, check=True
    )
    assert not done.stderr
    return done.stdout.splitlines()


def test_cli_shows_the_types_of_replies(cli, key):
    session = {
        "PING": "PONG",
        f"RPUSH {key} a b": "(integer) 2",
        f"TYPE {key}": "list",
        f"LPOP {key}": '"a"',
        f"LPOP {key} 2": '1) "b"',
        f"LPOP {key} 1": "(nil)",
        f"XGROUP CREATE {key}:s g $ MKSTREAM": "OK",
        f"XRANGE {key}:s - +": "(empty array)",
        "LLEN": "(error) ERR wrong number of arguments for 'llen' command",
    }
    lines = output_of([*cli, "--no-raw"], "\n".join(session))
    # After a slow reply, redis-cli adds a line such as "(0.52s)".
    assert [line for line in lines if not line.endswith("s)")] == list(session.values())


def test_cli_loads_inline_commands_from_a_pipe(cli, connect, key):
    lines = output_of([*cli, "--pipe"], f'XADD {key} * text "two words"\r\n' * 500)
    assert lines[-1] == "errors: 0, replies: 500"
    assert [fields for _, fields in connect().xrange(key)] == [{b"text": b"two words"}] * 500


def test_cli_subscribes(cli, connect, key):
    command = ["timeout", str(WAIT_S), *cli, "--csv", "SUBSCRIBE", key]
    with background(command, stdout=subprocess.PIPE, text=True) as process:
        assert f'"subscribe","{key}",1\n' in process.stdout
        connect().publish(key, "hello")
        assert f'"message","{key}","hello"\n' in process.stdout
