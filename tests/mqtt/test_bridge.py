"""A Mosquitto at the edge forwards messages in both directions, with a bridge's default settings."""

from contextlib import contextmanager

import pytest

from benchmarks.peers.mosquitto import Mosquitto
from tests.mqtt.brokers import MOSQUITTO, PASSWORD, USER, Broker
from tests.mqtt.wire import text, unique
from tests.support.brokers import running_peer


@contextmanager
def running_edge(directory, centre, name, settings):
    edge, (host, port) = Mosquitto(directory), centre.address()
    edge.settings = ["allow_anonymous true", "connection up", f"address {host}:{port}"]
    edge.settings += [f"remote_clientid {name}", *settings]
    if centre.ca_file:
        edge.settings += [f"bridge_cafile {centre.ca_file}", f"remote_username {USER}"]
        edge.settings += [f"remote_password {PASSWORD}"]
    with running_peer(edge):
        yield Broker(MOSQUITTO, {"mqtt": edge.mqtt_addresses})


@pytest.mark.parametrize("kind", ["default", "mqttv31", "mqttv50", "secured"])
def test_a_bridge_forwards_each_message_once(request, broker, connect, topic, tmp_path, kind):
    name, settings = f"edge.{unique()}", [f"topic {topic}/# both 2"]
    if kind.startswith("mqtt"):
        settings.append(f"bridge_protocol_version {kind}")
    if kind == "secured":
        broker, connect_up = request.getfixturevalue("secured"), request.getfixturevalue("log_in")
    else:
        connect_up = connect
    watcher = connect_up().subscribe(f"$SYS/broker/connection/{name}/state")
    above = connect_up().subscribe(f"{topic}/#", 2)
    above.publish(f"{topic}/first", "ready", retain=True)
    assert above.receive().body == b"ready"
    with running_edge(tmp_path, broker, name, settings) as edge:
        assert watcher.receive().body == b"1"
        below = connect(to=edge).subscribe(f"{topic}/#", 2)
        assert below.receive().body == b"ready"
        # An echo of an earlier message would arrive before the next message.
        for number, sender in enumerate((below, above, below, above, below)):
            sender.publish(f"{topic}/{number}", str(number), qos=1 + number // 2 % 2, retain=True)
            assert text([above.receive(), below.receive()]) == str(number) * 2
        for late in connect(to=edge), connect_up():
            assert sorted(text(late.subscribe(f"{topic}/+").drain(6))) == sorted("ready01234")
    assert watcher.receive().body == b"0"
