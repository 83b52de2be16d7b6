"""A client that breaks the protocol gets the right code, and harms no other."""

from random import Random

import pytest

from jepsen_like.fuzz.mqtt import TYPES, sample_packet
from jepsen_like.fuzz.mutations import mutate_bytes
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.packets import encode_packet, with_size_prefix
from tests.support.simulated.mqtt_world import (
    connect,
    publish,
    subscribe,
)
from tests.support.tiers import tiered

BAD = {
    0x81: (
        b"\0\0",
        b"\xc1\0",
        b"\xc0\1\0",
        b"\xc0\x80\0",
        b"\x30\xff\xff\xff\xff",
        b"\x30\0",
        b"\x40\1\0",
        b"\x60\2\0\1",
        b"\x38" + publish(qos=0)[1:],
        publish(qos=3),
        publish("a\0"),
        publish(will_delay=1),
        subscribe("a/#/b"),
        subscribe("$share/g"),
        subscribe("a", options=0x40),
    ),
    0x82: (
        connect(),
        encode_packet(packets.AUTH, b""),
        encode_packet(packets.PUBACK, b"\0\1\1"),
        encode_packet(packets.DISCONNECT, b"\0\5\x11\0\0\0\1"),
        publish("a/+"),
        publish(""),
        publish("", topic_alias=1),
        publish(packet_id=0),
        publish(response_topic="#"),
        publish(content_type=["a", "b"]),
        publish(subscription_identifier=1),
        subscribe(),
        subscribe("$share/g/a", options=4),
    ),
    0x94: (publish(topic_alias=0), publish(topic_alias=17)),
    0x95: (b"\x30\xff\xff\xff\x7f", b"\x82\xff\xff\x7f", publish(user=[("", "")] * 1_001)),
}


def test_each_bad_packet_gets_its_code_and_a_reason(world):
    watcher = world.mqtt("#")
    for code, cases in BAD.items():
        for data in cases:
            got = (bad := world.mqtt()).ask(data + publish())
            assert (got.type, got.code, bool(got.why)) == (packets.DISCONNECT, code, True), data
            assert bad.next() is None
    assert watcher.is_quiet()


def test_a_bad_connect_is_refused(world):
    for version, data, code in (
        (4, b"GET / HTTP/1.1\r\n", None),
        (4, b"\x10\xff\xff\x7f", None),
        (4, connect(version=4, secret="alone"), None),
        (4, connect(version=0x86), 1),
        (4, connect(version=4, clean=False), 2),
        (3, connect(version=3), 2),
        (5, connect("x" * 256), 0x85),
        (5, connect(receive_maximum=0), 0x82),
        (5, connect(maximum_packet_size=10), 0x95),
        (5, connect(authentication_method="SCRAM-SHA-256"), 0x8C),
        (5, connect(will="$SYS/a"), 0x87),
        (5, connect(user="missing:"), 0x87),
    ):
        got = (bad := world.mqtt_socket(version)).ask(data)
        assert (got and got.code, bad.next()) == (code, None), data
    assert world.mqtt_socket().ask(connect()[:5]) is None


def test_a_packet_may_arrive_byte_by_byte(world):
    client = world.mqtt("t", version=3, name="old")
    for byte in publish(body=bytes(130), qos=0, version=3):
        client.send(bytes([byte]))
        world.run(0.01)
    assert client.next().body == bytes(130)


@pytest.mark.parametrize("seed", tiered(range(8), quick=1))
def test_random_packets_cause_no_defect_and_leave_no_session(world, seed, caplog):
    rng = Random(seed)
    for _ in range(40):
        wild = world.mqtt_socket(version := rng.choice((3, 4, 5, 5)))
        wild.may_read.clear()
        for kind in (packets.CONNECT, *rng.choices(TYPES[1:], k=12)):
            first, fields = sample_packet(rng, kind, version)
            data = bytes([first]) + with_size_prefix(fields)
            wild.send(mutate_bytes(rng, data) if rng.random() < 0.05 else data)
        world.run(rng.choice((0.005, 0.3)))
        wild.drop()
    world.wait(lambda: not world.parts(1).messaging.sessions)
    assert not [each for each in caplog.records if each.levelname == "ERROR"]
    assert world.mqtt("end").ask(publish("end", qos=0)).body == b"m"


def test_an_answer_that_cannot_end_its_delivery_closes_the_connection(world):
    """Ignoring it would leave the message in flight, until the client silently gets no more."""
    sender = world.mqtt()
    for qos, first in (1, 0x50), (1, 0x70), (2, 0x40), (2, 0x70):
        client = world.mqtt("t", options=qos)
        sender.ask(publish(qos=2, packet_id=first + qos))
        answer = bytes([first, 2]) + client.next().id.to_bytes(2)
        assert (client.ask(answer).code, client.next()) == (0x82, None)
