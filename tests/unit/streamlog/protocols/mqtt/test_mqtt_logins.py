"""Logins to a secured MQTT listener, permissions and quotas."""

import pytest

from streamlog.model.access.entries import Quota, User
from streamlog.protocols.mqtt import packets
from tests.support.simulated.closed_world import PASSWORD
from tests.support.simulated.mqtt_world import (
    GOODBYE,
    PING,
    SecuredMqttWorld,
    connect,
    publish,
    subscribe,
)

WRITE = "WRITE exchange default/amq.topic"


def test_passwords_and_api_keys_are_checked_and_audited(start):
    world = start(SecuredMqttWorld)
    world.mqtt(user="/:admin", secret=PASSWORD, version=4, name="lamp")
    assert world.events("login")[-1]["client_id"] == "lamp"
    world.mqtt(secret=world.admin)
    for version, user, secret, code in (
        (5, "admin", "wrong", 0x86),
        (4, "admin", "wrong", 4),
        (5, "admin", None, 0x87),
        (4, None, None, 5),
    ):
        assert world.mqtt_socket(version).ask(connect("c", version, user, secret)).code == code
    assert world.events("login_refused")


def test_a_password_needs_tls_even_where_logins_are_optional(start, monkeypatch):
    monkeypatch.setattr(SecuredMqttWorld, "mqtt_protocol", "mqtt")
    world = start(SecuredMqttWorld, authentication="optional")
    world.mqtt()
    assert "needs TLS" in world.mqtt_socket().ask(connect(user="admin", secret=PASSWORD)).why


def test_a_user_needs_permissions_and_is_disconnected_when_removed(start):
    world = start(SecuredMqttWorld)
    ann = world.mqtt(secret=(key := world.user("ann")))
    assert ann.ask(subscribe("x" * 256, "t")).body == b"\x8f\x87"
    for qos in (1, 2):
        assert ann.ask(publish(qos=qos)).code == 0x87
        assert ann.ask(publish("$reply/streamlog.topic.orders", qos=qos)).code == 0x87
        assert world.mqtt(version=4, user="", secret=key).ask(publish(qos=qos, version=4)) is None
    world.alter(remove=[User("ann", ())])
    assert ann.next().code == 0x87


def held_up(world, **fields):
    """Return a client whose next message waits about five seconds for its quota."""
    ann = world.mqtt(secret=world.user("ann", WRITE), **fields)
    world.alter(Quota("ann", 10_000))
    ann.ask(publish(body=bytes(60_000)))
    return ann


def test_only_a_client_that_is_being_read_can_miss_its_keep_alive(start):
    ann = held_up(world := start(SecuredMqttWorld), keep_alive_s=1)
    ann.send(publish())
    world.run(3)
    assert not ann.received
    assert ann.next().type == packets.PUBACK
    world.run(1.3)
    assert not ann.received
    assert ann.next().code == 0x8D


def test_each_ping_behind_a_message_that_is_held_up_is_answered_once(start):
    ann = held_up(world := start(SecuredMqttWorld), keep_alive_s=10)
    for data in (publish(body=bytes(200)) + PING, publish(packet_id=2) + PING + PING[:1], PING[1:]):
        ann.send(data)
        world.run(1.3)
        assert [ann.received.pop().type, *ann.received] == [packets.PINGRESP]
    assert [ann.next().type, ann.next().type] == [packets.PUBACK] * 2
    assert (ann.is_quiet(), ann.received) == (True, [])


def test_a_ping_that_the_node_cannot_see_yet_is_answered_too(start):
    ann = held_up(world := start(SecuredMqttWorld), keep_alive_s=2)
    ann.send(publish(body=bytes(1_000), qos=0) * 100, PING)
    world.run(4)
    assert 2 <= [each.type for each in ann.received].count(packets.PINGRESP) <= 4


@pytest.mark.parametrize("farewell", [GOODBYE, b""], ids=["disconnect", "takeover"])
def test_a_disconnect_that_is_held_up_counts_before_the_next_connect(start, farewell):
    world = start(SecuredMqttWorld)
    watcher, ann = world.mqtt("will", secret=world.admin), held_up(world, name="c", will="will")
    ann.send(publish() + farewell)
    world.mqtt(name="c", secret=world.api_key("ann"))
    assert watcher.is_quiet() == bool(farewell)


def test_a_disconnect_counts_although_a_message_before_it_is_held_up(start):
    world = start(SecuredMqttWorld)
    watcher, ann = world.mqtt("will", secret=world.admin), held_up(world, will="will")
    ann.send(publish() + GOODBYE)
    ann.hang_up()
    world.run(1)
    ann.drop()  # A listener cancels the handler some seconds after its client has left.
    assert watcher.is_quiet()


@pytest.mark.parametrize("user", ["b8:27:eb:12:34:56", "urn:dev:7", "x" * 300 + ":y"])
def test_a_name_that_is_not_checked_may_contain_colons(world, user):
    reader = world.mqtt("t")
    assert world.mqtt(user=user).ask(publish()).code == 0
    assert reader.next().topic == "t"


def test_a_prefix_must_name_a_virtual_host_if_it_stands_alone_or_the_name_is_checked(start):
    world = start(SecuredMqttWorld)
    world.call("CreateVirtualHost", world.admin, vhost="shop")
    world.mqtt(user="shop:7", secret=world.admin)
    world.mqtt(user="b8:27", secret=world.admin)
    assert [each.vhost for each in world.parts(1).messaging.sessions.values()] == ["shop", "/"]
    for user, secret in ("shpo:admin", PASSWORD), ("shpo:", world.admin):
        assert "'shpo' not found" in world.mqtt_socket().ask(connect(user=user, secret=secret)).why
