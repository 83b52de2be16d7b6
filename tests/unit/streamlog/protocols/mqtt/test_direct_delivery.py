"""A message that needs no storage bypasses the hub's rounds, and keeps every promise of their path."""

import asyncio
from collections import Counter
from random import Random
from typing import Any

import pytest

from streamlog.messaging.connection.mqtt import direct
from streamlog.messaging.connection.mqtt.inbox import DeliveryInbox
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.model.access.entries import Quota
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.packets import encode_packet
from tests.support.simulated.closed_world import acl
from tests.support.simulated.mqtt_world import (
    MqttWorld,
    SecuredMqttWorld,
    publish,
    subscribe,
    text,
)

PERSISTENT = {"clean": False, "session_expiry": 1_000}


@pytest.fixture
def direct_bodies(monkeypatch):
    """The body of each delivery that has gone directly."""
    bodies, put_direct = [], DeliveryInbox.put_direct

    def putting(inbox, message, *options):
        bodies.append(message.body)
        put_direct(inbox, message, *options)

    monkeypatch.setattr(DeliveryInbox, "put_direct", putting)
    return bodies


def puback(packet):
    return encode_packet(packets.PUBACK, packet.id.to_bytes(2))


def core(world, node=1):
    return world.parts(node).messaging.core


def drain(world, client):
    """Acknowledge the client's deliveries until none is left, and return their bodies."""
    bodies = []
    while world.run(0.2) or client.received:
        taken, client.received = client.received, []
        bodies += [each.body for each in taken]
        client.send(*[puback(each) for each in taken if each.qos])
    return bodies


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize("qos", [0, 1])
def test_a_clean_session_gets_a_message_without_a_commit(world, direct_bodies, qos, version):
    subscriber, client = world.mqtt("a/+", version=version), world.mqtt(version=version)
    rows = core(world).hub_runner.hubs[0].state.rows
    edit_count = rows.edit_count
    client.send(publish("a/b", qos=qos, packet_id=7, version=version))
    packet = subscriber.next()
    assert (packet.topic, packet.qos, packet.body, direct_bodies) == ("a/b", qos, b"m", [b"m"])
    if qos:
        assert (client.next().id, subscriber.send(puback(packet))) == (7, None)
    assert subscriber.is_quiet()
    assert rows.edit_count == edit_count
    counts = core(world).destinations.counters
    assert (counts["published"], counts["delivered"], counts["acknowledged"]) == (1, 1, qos)


def test_options_and_properties_apply_as_on_the_hubs_path(world, direct_bodies):
    subscriber, client = world.mqtt(), world.mqtt("t", options=0b101)
    subscriber.ask(subscribe("t", options=0, subscription_identifier=3))
    subscriber.ask(subscribe("#", options=1, subscription_identifier=4))
    properties = {
        "content_type": "x",
        "correlation_data": b"\xff",
        "user": [("a", "1"), ("a", "2")],
    }
    assert client.ask(publish(body=b"direct", **properties)).type == packets.PUBACK
    assert client.ask(publish(body=b"stored", retain=True, **properties)).type == packets.PUBACK
    first, second = subscriber.next(), subscriber.next()
    assert (first.qos, first.properties) == (1, second.properties)
    assert sorted(first.properties["SubscriptionIdentifier"]) == [3, 4]
    assert direct_bodies == [b"direct"]
    assert client.is_quiet()


def test_only_a_session_that_outlasts_its_connection_has_its_messages_stored(world, direct_bodies):
    world.mqtt("t", name="d", **PERSISTENT).drop()
    (client := world.mqtt()).ask(publish(body=b"0"))
    clean = world.mqtt(name="d", clean=False)
    assert drain(world, clean) == [b"0"]
    client.ask(publish(body=b"1"))
    clean.drop()
    world.mqtt("t", name="d", **PERSISTENT), world.mqtt("t")
    assert client.ask(publish(body=b"2")).code == 0
    assert direct_bodies == [b"1"]
    world.cluster.kill(world.node(1), power_cut=True)
    world.cluster.start(world.node(1))
    world.run(3)
    assert world.mqtt(name="d", **PERSISTENT).next().body == b"2"


def test_a_persistent_session_gets_qos_0_directly_unless_it_is_offline(world, direct_bodies):
    subscriber, client = world.mqtt("t", name="d", **PERSISTENT), world.mqtt()
    world.mqtt("t", name="away", **PERSISTENT).drop()
    world.run(0.1)
    client.send(publish(qos=0))
    assert (subscriber.next().body, direct_bodies) == (b"m", [b"m"])


@pytest.mark.parametrize("obstacle", ["shared", "expiry", "many"])
def test_other_messages_take_the_hubs_path(world, direct_bodies, monkeypatch, obstacle):
    monkeypatch.setattr(direct, "RECIPIENTS_MAX", 2)
    filters = {"shared": ["t", "$share/g/t"], "expiry": ["t"], "many": ["t"] * 3}[obstacle]
    subscribers = [world.mqtt(each) for each in filters]
    client = world.mqtt()
    for _ in range(2):
        client.ask(publish(**{"message_expiry": 9} if obstacle == "expiry" else {}))
        assert [each.next().body for each in subscribers] == [b"m"] * len(filters)
    assert not direct_bodies


def test_a_change_of_subscriptions_applies_to_the_next_message(world):
    first, client = world.mqtt("t"), world.mqtt()
    client.ask(publish(body=b"1"))
    second = world.mqtt()
    client.ask(publish(body=b"2"))
    second.ask(subscribe("t"))
    assert drain(world, first) == [b"1", b"2"]
    client.ask(publish(body=b"3"))
    assert drain(world, first) == [b"3"]
    first.ask(encode_packet(packets.UNSUBSCRIBE, b"\0\1\0" + text("t")))
    client.ask(publish(body=b"4"))
    assert (drain(world, first), drain(world, second)) == ([], [b"3", b"4"])


def hold_notifications(world, monkeypatch):
    """Keep the hub's notifications from the node's connections until the returned list has an item."""
    call, may_answer = HubClient.call, []

    async def calling(hub_client, method, *arguments):
        response = await call(hub_client, method, *arguments)
        while method == "ListenToHub" and response.notices and not may_answer:
            await asyncio.sleep(0.01)
        return response

    monkeypatch.setattr(HubClient, "call", calling)
    world.run(2.5)
    return may_answer


def test_a_message_does_not_overtake_one_that_the_node_has_yet_to_fetch(world, monkeypatch):
    subscriber, client = world.mqtt("t"), world.mqtt()
    may_answer = hold_notifications(world, monkeypatch)
    client.ask(publish(body=b"1", retain=True))
    client.ask(publish(body=b"2"))
    may_answer.append(True)
    assert drain(world, subscriber) == [b"1", b"2"]


def test_a_connection_that_was_taken_over_cannot_publish(world, monkeypatch):
    subscriber, former = world.mqtt("t"), world.mqtt(name="d")
    hold_notifications(world, monkeypatch)
    world.mqtt(name="d")
    assert former.ask(publish()).type == packets.DISCONNECT
    assert subscriber.is_quiet()


def test_a_subscription_counts_until_its_end_is_committed(world, direct_bodies, monkeypatch):
    leaving, client = world.mqtt("t", name="d", **PERSISTENT), world.mqtt("t")
    monkeypatch.setattr(Hub, "_commit_until_done", lambda *_: asyncio.sleep(99))
    leaving.send(encode_packet(packets.UNSUBSCRIBE, b"\0\1\0" + text("t")))
    world.run(0.1)
    client.send(publish())
    assert client.is_quiet()
    assert not direct_bodies


def test_a_slow_subscribers_backlog_goes_to_the_hub_and_back(world, direct_bodies, monkeypatch):
    monkeypatch.setattr(direct, "WAITING_BYTES_MAX", 1_000)
    subscriber, client = world.mqtt("t", receive_maximum=1), world.mqtt()
    bodies = [b"%d" % number for number in range(20)]
    for body in bodies[:-1]:
        client.ask(publish(body=body))
    assert 2 < len(direct_bodies) < 10
    for body in bodies[:12]:
        packet = subscriber.next()
        assert packet.body == body
        subscriber.send(puback(packet))
    client.ask(publish(body=bodies[-1]))
    assert drain(world, subscriber) == bodies[12:]
    client.ask(publish(body=b"again"))
    assert direct_bodies[-1] == b"again"


@pytest.mark.parametrize("qos", [1, 2])
def test_a_stored_delivery_gets_another_packet_id_if_a_direct_one_has_its_own(world, qos):
    subscriber, client = world.mqtt("t", options=2), world.mqtt()
    client.ask(publish(body=b"direct"))
    client.ask(publish(body=b"stored", qos=qos, retain=True))
    first, second = subscriber.next(), subscriber.next()
    assert first.id != second.id
    if qos == 2:
        release = subscriber.ask(encode_packet(packets.PUBREC, second.id.to_bytes(2)))
        assert (release.type, release.id, release.code) == (packets.PUBREL, second.id, 0)
    completion = packets.PUBACK if qos == 1 else packets.PUBCOMP
    subscriber.send(encode_packet(completion, second.id.to_bytes(2)))
    assert subscriber.is_quiet()
    assert not core(world).hub_runner.hubs[0].state.mailboxes.non_empty_mailboxes


def test_direct_messages_that_end_with_their_session_are_counted(world):
    subscriber, client = world.mqtt("t", receive_maximum=1), world.mqtt()
    for _ in range(3):
        client.ask(publish())
    subscriber.drop()
    world.run(1)
    assert core(world).destinations.counters["expired"] == 3
    assert core(world).hub_clients.untaken_bytes == 0


def test_permissions_and_quotas_apply(start, direct_bodies):
    world = start(SecuredMqttWorld)
    reader = world.mqtt("t", secret=world.user("bob", "READ mqtt_topic t"))
    writer = world.mqtt(secret=world.user("ann", "WRITE mqtt_topic t"))
    assert (writer.ask(publish()).code, reader.next().body) == (0, b"m")
    world.alter(Quota("ann", produce_bytes_per_second=1_000))
    began = world.scheduler.now
    for _ in range(6):
        writer.ask(publish(body=bytes(1_000)))
    assert world.scheduler.now - began > 3
    assert len(drain(world, reader)) == len(direct_bodies) - 1 == 6
    world.alter(denial := acl("bob", "READ mqtt_topic t", deny=True))
    admin = world.mqtt("t", secret=world.admin, options=0)
    admin.send(publish(body=b"denied", qos=0))
    world.alter(remove=[denial])
    admin.send(publish(body=b"allowed", qos=0))
    assert drain(world, reader) == [b"allowed"]
    world.alter(acl("ann", "WRITE mqtt_topic t", deny=True))
    assert writer.ask(publish()).code == 0x87


def test_a_replicated_hub_confirms_that_it_leads_before_a_puback(direct_bodies):
    world = MqttWorld(nodes=3, mqtt_session_partitions=0)
    try:
        world.mqtt()
        (node,) = [number for number in (1, 2, 3) if core(world, number).hub_runner.hubs]
        subscriber, client = world.mqtt("t", node=node), world.mqtt(node=node)
        client.send(publish(body=b"0", qos=0))
        assert client.ask(publish(body=b"1")).code == 0
        assert (drain(world, subscriber), direct_bodies) == ([b"0", b"1"], [b"0"])
        distant = [world.mqtt(f"u/{number}", node=node % 3 + 1) for number in range(4)]
        for number, each in enumerate(distant):  # Their connections have numbers of this node's.
            client.send(publish(f"u/{number}", qos=0))
            assert drain(world, each) == [b"m"]
    finally:
        world.dispose()


@pytest.mark.parametrize("seed", range(6))
def test_random_clients_get_everything_once_and_in_order(world, direct_bodies, monkeypatch, seed):
    """Retained messages, late acknowledgements and new subscribers keep switching the paths."""
    monkeypatch.setattr(direct, "WAITING_BYTES_MAX", 1_500 * 10 ** (seed % 2))
    rng, publishers, sent = Random(seed), [world.mqtt(), world.mqtt()], list[int]()
    readers: list[tuple[Any, ...]] = []

    def serve(reader, count):
        client, receive_max, got, unanswered, _ = reader
        taken, client.received = client.received, []
        got += [int(each.body) for each in taken if each.type == packets.PUBLISH]
        unanswered += [each for each in taken if each.qos]
        assert len({each.id for each in unanswered}) == len(unanswered) <= receive_max
        client.send(*map(puback, unanswered[:count]))
        del unanswered[:count]

    for step in range(250):
        if step % 60 == 0:
            client = world.mqtt(receive_maximum=(receive_max := rng.choice([1, 3, 100])))
            client.send(subscribe("t/+"))
            readers.append((client, receive_max, [], [], len(sent)))
        publisher, burst = rng.randrange(2), b""
        for _ in range(rng.choice([1, 1, 3])):
            retain, body = rng.random() < 0.04, b"%d" % len(sent)
            burst += publish(f"t/{publisher}", body, packet_id=len(sent) + 1, retain=retain)
            sent.append(publisher)
        publishers[publisher].send(burst)
        for _ in range(rng.choice([0, 1, 4, 20])):
            world.run(rng.choice([0.001, 0.01]))
            for reader in readers:
                serve(reader, rng.choice([0, 100, 100]))
    while world.run(0.1) or any(reader[0].received or reader[3] for reader in readers):
        for reader in readers:
            serve(reader, 100)
    assert Counter(each.code for client in publishers for each in client.received).keys() <= {
        0,
        0x10,
    }
    for *_, got, _, subscribed_at in readers:
        assert set(got) >= set(range(subscribed_at + 30, len(sent)))
        for publisher in (0, 1):
            numbers = [number for number in got if sent[number] == publisher]
            assert numbers == sorted(set(numbers))
    assert 5 < len(direct_bodies) < sum(len(reader[2]) for reader in readers) - 50
