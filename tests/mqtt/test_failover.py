"""A node is killed while paho clients on all three nodes publish and receive."""

from itertools import product
from threading import Event

import pytest

from streamlog.client.sync import Client
from tests.mqtt.brokers import running
from tests.mqtt.packets import V3, V5
from tests.support.brokers import STREAMLOG
from tests.support.patience import PATIENT, wait_until

NODES = 1, 2, 3
WINDOW = 10
MESSAGES_PER_PHASE = 100


class Sensor:
    """Keeps WINDOW numbered messages under way until `stop` is set. Only paho repeats them."""

    def __init__(self, device, topic, qos, stop):
        self.device, self.topic, self.qos, self._stop = device, topic, qos, stop
        self.sent, self.codes = 0, []
        device.paho.on_publish = self._confirmed
        self._send()

    def _send(self):
        self.sent += 1
        self.device.paho.publish(self.topic, str(self.sent), self.qos)

    def _confirmed(self, *event):
        while self.sent - len(self.codes) <= WINDOW and not self._stop.is_set():
            self._send()
        self.codes.append(event[3])

    def check(self, messages):
        """Check that all numbers first arrived in order, and at QoS 2 that none arrived again."""
        numbers = [int(body) for topic, body in messages if topic == self.topic]
        firsts = numbers if self.qos == 2 else list(dict.fromkeys(numbers))
        assert firsts == list(range(1, self.sent + 1)), self.topic


def wait_for_progress(sensors):
    goals = {each: each.sent + MESSAGES_PER_PHASE for each in sensors}
    wait_until(lambda: all(each.sent >= goal for each, goal in goals.items()))


@pytest.fixture
def broker(tmp_path):
    with running(STREAMLOG, tmp_path) as started:
        yield started


@pytest.mark.parametrize(
    ("role", "version"),
    [
        ("leader", V5),
        pytest.param("leader", V3, marks=pytest.mark.exhaustive),
        pytest.param("follower", V5, marks=pytest.mark.exhaustive),
        pytest.param("follower", V3, marks=pytest.mark.exhaustive),
    ],
)
def test_streamlog_loses_nothing_with_a_node(broker, devices, role, version):
    """The role is the killed node's in `__messaging`. Its clients resume on the next node."""

    def device(name, node):
        return devices(broker, f"{name}-{node}", node=node, version=version, reconnects=True)

    with Client(broker.cluster.bootstrap, policy=PATIENT) as client:
        admin, stop = client.admin(), Event()
        admin.create_topic("readings", partitions=3, replication_factor=3)
        admin.declare_binding("amq.topic", "readings", key="sensors.#", destination_kind="topic")
        readers = [device("reader", node).subscribe("sensors/#", 2) for node in NODES]
        leader = admin.describe_topic("__messaging").partitions[0].leader_node_id
        victim = leader if role == "leader" else leader % 3 + 1
        survivor = victim % 3 + 1
        device("sleeper", victim).subscribe("sensors/#", 2).close()
        watcher = device("watcher", survivor).subscribe("sensors/status", 2)
        lamp = devices(broker, node=victim, will=("sensors/status", "gone", 2))
        lamp.publish("lamp", "on", retain=True)
        sensors = [
            Sensor(device(f"sensor-{qos}", node), f"sensors/{node}/{qos}", qos, stop)
            for node, qos in product(NODES, (1, 2))
        ]

        wait_for_progress(sensors)
        broker.cluster.kill(victim)
        wait_for_progress(sensors)
        stop.set()
        wait_until(lambda: all(len(each.codes) == each.sent for each in sensors))

        failures = {(e.qos, code.value) for e in sensors for code in e.codes if code.is_failure}
        assert failures <= {(2, 0x92)}  # It answers a PUBREL whose first PUBCOMP was lost.
        assert watcher.text(1) == "gone"
        assert watcher.subscribe("lamp").text(1) == "on"
        assert [each.endings.empty() for each in readers] == [node != victim for node in NODES]
        watcher.publish("sensors/end", "", 2)
        for reader in *readers, devices(broker, f"sleeper-{victim}", node=survivor):
            check(sensors, received_by(reader))
        records = client.read("readings")
        check(
            sensors,
            [((each.key or b"").decode().replace(".", "/"), each.value) for each in records],
        )


def received_by(reader):
    messages = []
    while (message := reader.receive()).topic != "sensors/end":
        messages.append((message.topic, message.payload))
    return messages


def check(sensors, messages):
    assert messages.count(("sensors/status", b"gone")) == 1
    for sensor in sensors:
        sensor.check(messages)
