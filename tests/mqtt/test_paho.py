"""Everyday scenarios with paho-mqtt, in both versions and over TCP, TLS and WebSocket."""

import os
from functools import partial

import pytest

from tests.mqtt.brokers import MOSQUITTO
from tests.mqtt.packets import V3, V5
from tests.mqtt.wire import unique
from tests.support.brokers import WAIT_S

both_versions = pytest.mark.parametrize("version", [V3, V5], ids=["v3", "v5"])


@pytest.fixture(params=["mqtt", "mqtts", "ws", pytest.param("wss", marks=pytest.mark.exhaustive)])
def device(request, devices, broker, version):
    if request.param in {"mqtts", "wss"}:
        return partial(
            devices,
            request.getfixturevalue("secured"),
            version=version,
            transport=request.param[:-1],
        )
    return partial(devices, broker, version=version, transport=request.param)


@both_versions
def test_small_and_large_messages_at_each_qos(broker, device, topic):
    sensor, reader = device(), device().subscribe(f"{topic}/+", 2)
    # Mosquitto reads only about 40 kB a second from a WebSocket.
    size = 300 if (broker.name, sensor.paho.transport) == (MOSQUITTO, "websockets") else 200_000
    for qos in range(3):
        for body in b"", os.urandom(size):
            sensor.publish(f"{topic}/°C", body, qos)
            message = reader.receive()
            assert (message.topic, message.qos, message.payload) == (f"{topic}/°C", qos, body)


@both_versions
def test_lost_connection_leaves_a_retained_will(device, topic):
    lamp = device(will=(topic, "off", 1, True))
    lamp.publish(topic, "on", retain=True)
    watcher = device().subscribe(topic)
    assert watcher.text(1) == "on"
    lamp.drop()
    assert watcher.text(1) == device().subscribe(topic).text(1) == "off"


@both_versions
def test_sleeping_device_gets_its_commands(device, topic):
    device(name := unique()).subscribe(topic, 2).close()
    controller = device()
    for body in "abc":
        controller.publish(topic, body, 2)
    awake = device(name)
    assert (awake.is_resumed, awake.text(3)) == (True, "abc")


def test_takeover_keeps_the_subscriptions(device, topic):
    old = device(name := unique()).subscribe(topic)
    (new := device(name)).publish(topic, "a")
    assert old.endings.get(timeout=WAIT_S) is not None
    assert (new.is_resumed, new.text(1), old.inbox.empty()) == (True, "a", True)


def test_workers_share_a_subscription(device, topic):
    first, second = (device().subscribe(f"$share/workers/{topic}") for _ in range(2))
    sender = device()
    for body in "abcd":
        sender.publish(topic, body)
    assert {first.text(2), second.text(2)} == {"ac", "bd"}
    first.unsubscribe(f"$share/workers/{topic}")
    for body in "ef":
        sender.publish(topic, body)
    assert second.text(2) == "ef"


def test_request_and_response(device, topic):
    service, caller = device().subscribe(topic), device().subscribe(f"{topic}/reply")
    pairs = [("unit", "°C"), ("unit", "K")]
    caller.publish(
        topic, "?", ResponseTopic=f"{topic}/reply", CorrelationData=b"\xff\0", UserProperty=pairs
    )
    asked = service.receive().properties
    assert asked.UserProperty == pairs
    service.publish(asked.ResponseTopic, "21", CorrelationData=asked.CorrelationData)
    reply = caller.receive()
    assert (reply.payload, reply.properties.CorrelationData) == (b"21", b"\xff\0")
