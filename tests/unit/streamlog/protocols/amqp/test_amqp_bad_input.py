"""A client that breaks the protocol or meets a limit gets the right code, and harms no other."""

from random import Random

import pytest

from jepsen_like.fuzz.amqp import sample_arguments, sample_envelope
from jepsen_like.fuzz.mutations import mutate_bytes
from streamlog.protocols.amqp.content import HEADER_START, encode_content_frames, encode_properties
from streamlog.protocols.amqp.methods import (
    BODY,
    FRAME_START,
    HEADER,
    HEARTBEAT,
    METHOD,
    METHODS,
    PROTOCOL_HEADER,
    encode_frame,
)
from tests.support.simulated.amqp_world import message, method
from tests.support.tiers import tiered

AMQP = "streamlog.protocols.amqp"
MESSAGING = "streamlog.protocols.messaging"


def header(size, class_id=60, flags=b"\0\0", channel=1):
    return encode_frame(HEADER, channel, HEADER_START.pack(class_id, size) + flags)


PUBLISH = method("basic.publish", routing_key="q")
BAD = {
    "connection 501": (
        method("tx.select")[:-1] + b"\0",
        FRAME_START.pack(BODY, 1, 1 << 31),
        encode_frame(9, 1, b""),
        encode_frame(METHOD, 1, b""),
        encode_frame(METHOD, 1, b"\0\x63\0\x0a"),
        encode_frame(METHOD, 1, method("basic.ack")[7:-2]),
        PUBLISH + encode_frame(HEADER, 1, b"\0"),
        PUBLISH + header(0, flags=b"\x80\0"),
        PUBLISH + header(1) + encode_frame(BODY, 1, b"ab"),
    ),
    "connection 503": (method("connection.open", 0), method("basic.deliver")),
    "connection 504": (method("channel.open"), method("tx.select", 2), method("tx.select", 0)),
    "connection 505": (
        header(1),
        encode_frame(BODY, 1, b"a"),
        encode_frame(BODY, 0, b"a"),
        encode_frame(HEARTBEAT, 1, b""),
        PUBLISH + PUBLISH,
        PUBLISH + encode_frame(BODY, 1, b"a"),
        PUBLISH + header(1, class_id=50),
        PUBLISH + header(2) + encode_frame(BODY, 1, b"a") + header(1),
    ),
    "connection 530": (method("channel.open", 2_048),),
    "connection 540": (
        method("basic.publish", immediate=True),
        method("basic.qos", prefetch_size=1),
        method("channel.flow", active=False),
    ),
    "channel 406": (
        PUBLISH + header(1 << 60) + encode_frame(BODY, 1, b"a"),
        method("basic.ack", delivery_tag=1),
        method("tx.commit"),
        method("tx.select") + method("confirm.select"),
        message(user_id="another"),
    ),
}


def test_each_bad_frame_gets_its_code(world, client):
    for expected, cases in BAD.items():
        for data in cases:
            (bad := world.amqp()).send(data, message())
            assert bad.closing().startswith(expected), data
            if expected.startswith("channel"):
                bad.send(method("channel.close-ok"))
                bad.ok("channel.open")
            else:
                assert bad.ask("connection.close-ok", 0) is None
    assert client.ask("basic.get", queue="q").name == "basic.get-empty"


def test_a_bad_handshake_is_refused(world):
    for data in (b"AMQP\1\1\0\n", b"GET / HTTP/1.1\r\n"):
        (other := world.socket()).send(data)
        assert (other.next(), other.rest) == (None, PROTOCOL_HEADER)
    login = method("connection.start-ok", 0, mechanism="PLAIN", response=b"\0a\0b")
    tuned = login + method("connection.tune-ok", 0)
    for data, code in (
        (FRAME_START.pack(METHOD, 0, 40_000), 501),
        (encode_frame(HEARTBEAT, 0, b"") * 5_000, 501),
        (method("connection.open", 0), 503),
        (message(), 505),
        (method("connection.start-ok", 0, mechanism="EXTERNAL"), 403),
        (method("connection.start-ok", 0, mechanism="PLAIN", response=b"\0a\0\xff"), 403),
        (login + method("connection.tune-ok", 0, frame_max=100), 530),
        (tuned + method("connection.open", 0, virtual_host="missing"), 530),
    ):
        (bad := world.socket()).send(PROTOCOL_HEADER + data)
        assert bad.closing().startswith(f"connection {code}"), data[:40]


def test_connections_that_do_not_log_in_are_bounded_in_number_and_time(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.connections.CONNECTIONS_BEFORE_LOGIN_MAX", 2)
    client, silent = world.amqp(), []
    for _ in range(3):
        silent.append(world.socket())
        silent[-1].send(PROTOCOL_HEADER)
        silent[-1].next()
    assert "2 connections have not logged in" in silent[0].closing()
    assert "handshake.timeout.ms" in silent[1].closing()
    assert silent[1].next() is None
    client.ok("tx.select")


def test_heartbeats_keep_a_connection_and_silence_ends_it(world):
    client, without = world.amqp(heartbeat=2), world.amqp()
    for _ in range(8):
        client.send(encode_frame(HEARTBEAT, 0, b""))
        world.run(1)
    assert not client.received
    assert client.heartbeats >= 6
    assert client.next() is None
    without.ok("tx.select")
    assert not without.heartbeats


def test_unfinished_bodies_and_transactions_are_bounded(start, monkeypatch):
    monkeypatch.setattr(f"{MESSAGING}.resources.HELD_BYTES_MAX", 100_000)
    monkeypatch.setattr(f"{MESSAGING}.resources.NODE_HELD_BYTES_MAX", 150_000)
    world, piece = start(), encode_frame(BODY, 1, bytes(90_000))
    first, second, third = world.amqp(), world.amqp(), world.amqp()
    for each in (first, second):
        each.send(PUBLISH + header(1 << 20) + piece)
        world.run(0.1)
    assert "506 RESOURCE_ERROR - the node" in second.closing()
    first.send(piece)
    assert "506 RESOURCE_ERROR - the connection" in first.closing()
    third.ok("tx.select")
    for end in ("tx.commit", "tx.rollback", "tx.commit"):
        third.send(message(body=bytes(90_000)))
        third.ok(end)
    third.send(message(body=b"") * 1_000)
    assert "506 RESOURCE_ERROR - the connection" in third.closing()


def test_a_consumer_that_does_not_read_leaves_messages_in_the_queue(world, client):
    slow = world.amqp()
    slow.ok("basic.consume", queue="q", no_ack=True)
    slow.may_read.clear()
    client.send(*[message(body=bytes(500_000))] * 20)
    world.run(2)
    assert client.ok("queue.declare", queue="q", passive=True).message_count > 10
    slow.may_read.set()
    world.wait(lambda: len(slow.received) == 20)


def test_a_client_that_never_reads_its_answers_is_closed(world, monkeypatch):
    monkeypatch.setattr(f"{MESSAGING}.connection.UNREAD_BYTES_MAX", 1 << 20)
    (slow := world.amqp()).may_read.clear()
    slow.send(*[message("nowhere", bytes(500_000), mandatory=True)] * 30)
    slow.may_read.set()
    assert "506 RESOURCE_ERROR - the client has not read" in slow.closing()


def test_a_client_that_stays_behind_is_closed_if_the_node_needs_memory(world, monkeypatch):
    monkeypatch.setattr(f"{MESSAGING}.connection.NODE_UNREAD_BYTES_MAX", 1 << 20)
    (slow := world.amqp()).may_read.clear()
    slow.send(*[message("nowhere", bytes(500_000), mandatory=True)] * 30)
    world.run(12)
    slow.may_read.set()
    assert "the node needs the memory" in slow.closing()


def test_the_channels_of_a_node_are_bounded_and_released(start, monkeypatch):
    monkeypatch.setattr(f"{AMQP}.shared.NODE_CHANNELS_MAX", 2)
    world = start()
    first, second = world.amqp(), world.amqp()
    assert "limit of 2 channels" in second.ask("channel.open", 2).reply_text
    first.ok("channel.open", 2)


@pytest.mark.parametrize("seed", tiered(range(12), quick=1))
def test_random_frames_cause_no_defect_and_leave_no_session(world, client, seed, caplog):
    rng = Random(seed)
    names = [name for name in METHODS if not name.endswith("-ok") and "connection" not in name]
    reopen = method("channel.close") + method("channel.open")
    for _ in range(40):
        wild = world.amqp()
        for name in rng.choices(names + ["basic.publish"] * 8, k=12):
            data = method(name, **sample_arguments(rng, name))
            if name == "basic.publish":
                properties = encode_properties(sample_envelope(rng))
                data = rng.choice((data, PUBLISH)) + encode_content_frames(
                    1, properties, b"m", 4_096
                )
            wild.send(mutate_bytes(rng, data) if rng.random() < 0.05 else data)
            wild.send(reopen * rng.randrange(2))
        world.run(0.3)
        wild.drop()
    world.wait(lambda: len(world.parts(1).messaging.sessions) == 1)
    assert not [each for each in caplog.records if each.levelname == "ERROR"]
    client.ok("queue.declare")
