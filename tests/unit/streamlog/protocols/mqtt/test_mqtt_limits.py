"""A client cannot make a node hold more memory than the limits allow."""

import gc
from collections import Counter
from random import Random

from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.packets import encode_packet
from tests.support.simulated.mqtt_world import (
    GOODBYE,
    PING,
    connect,
    publish,
)

PROTOCOLS = "streamlog.protocols"


def test_messages_in_flight_are_bounded(world, monkeypatch):
    monkeypatch.setattr(f"{PROTOCOLS}.mqtt.publishing.RECEIVE_MAX", 2)
    client = world.mqtt()
    for number in (1, 2, 2):
        assert client.ask(publish(qos=2, packet_id=number)).type == packets.PUBREC
    assert client.ask(encode_packet(packets.PUBREL, b"\0\1")).code == 0
    assert client.ask(publish(qos=2, packet_id=3)).type == packets.PUBREC
    assert client.ask(publish(packet_id=4)).code == 0x93
    (old := world.mqtt(version=4)).send(publish(version=4) * 3_000)
    world.wait(lambda: len(old.received) == 3_000)


def test_partly_received_packets_are_bounded_and_released(start, monkeypatch):
    monkeypatch.setattr(f"{PROTOCOLS}.messaging.resources.NODE_HELD_BYTES_MAX", 600_000)
    world, data = start(), publish(body=bytes(500_000))
    (first := world.mqtt()).send(data[:-1])
    world.run(1)
    assert "partly received" in world.mqtt().ask(data[:-1]).why
    for _ in range(2):
        assert first.ask(data[-1:], data[:-1]).type == packets.PUBACK


def test_a_slow_reader_gets_everything_in_order_and_delays_no_other(world):
    slow, fast, client = world.mqtt("t", options=0), world.mqtt("t", options=0), world.mqtt()
    slow.may_read.clear()
    bodies = [Random(n).randbytes(600_000 if n % 2 else 9) for n in range(20)]
    for body in bodies:
        assert client.ask(publish(body=body)).code == 0
        assert fast.next().body == body
        slow.send(PING)
    slow.may_read.set()
    got = [slow.next() for _ in bodies * 2]
    assert [each.body for each in got if each.type != packets.PINGRESP] == bodies


def test_a_reader_that_stays_behind_is_closed_if_the_node_needs_memory(world, monkeypatch):
    monkeypatch.setattr(f"{PROTOCOLS}.messaging.connection.NODE_UNREAD_BYTES_MAX", 50_000)
    slow, client = world.mqtt("t", options=0, will="will"), world.mqtt("will")
    slow.may_read.clear()
    for _ in range(20):
        client.ask(publish(body=bytes(600_000)))
    assert client.next().topic == "will"


def test_closed_connections_are_freed_without_the_garbage_collector(world):
    def alive():
        counts = Counter(map(type, gc.get_objects()))
        kinds = ("Connection", "Publishing", "Output", "Login", "Channel", "Client", "Session")
        return {
            cls: count
            for cls, count in counts.items()
            if str(cls.__module__).startswith("streamlog.") and cls.__name__.endswith(kinds)
        }

    with silence():  # This also collects what is left of the nodes of earlier tests.
        world.mqtt("t")
    gc.disable()
    try:
        before = alive()
        for end in (GOODBYE, publish("#"), publish("$SYS"), publish(qos=2), publish()[:3]):
            world.mqtt("t", will="will", keep_alive_s=1).send(publish(), end)
        world.mqtt_socket().send(connect(will="#"))
        world.amqp().ok("connection.close", 0)
        world.amqp().send(bytes(9))
        world.run(15)
        assert alive() == before
    finally:
        gc.enable()
