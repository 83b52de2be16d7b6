"""The MQTT sessions, will and retained message of an archive.

The client sends single packets, because a library would not stop in the middle of a QoS 2 exchange.
"""

import socket
from contextlib import contextmanager
from dataclasses import replace

from jepsen_like.sim.mqtt import packets
from jepsen_like.sim.mqtt.evidence import NEVER, WILLS, Message, Terms
from jepsen_like.sim.mqtt.packets import PUBACK, PUBCOMP, PUBREC, PUBREL
from tests.support.processes.node_processes import WAIT_SECONDS

KEPT = Terms(clean_start=False, expiry_s=NEVER)
WILL = 99
DUP, RETAIN = 8, 1


class _Device:
    def __init__(self, connection):
        self._connection, self._buffer, self.send = connection, bytearray(), connection.sendall

    def expect(self, kind):
        while (found := next(packets.take_packets(self._buffer), None)) is None:
            data = self._connection.recv(4096)
            assert data, "the node has closed the connection"
            self._buffer += data
        assert found[0] == kind, found
        return found[1:]

    def answer(self, kind, packet_id):
        self.send(packets.packet(kind, packet_id.to_bytes(2)))

    def subscribe(self, topic_filter):
        self.send(packets.change(KEPT, 1, topic_filter, 2))
        assert self.expect(packets.SUBACK)[1][-1] == 2

    def publish(self, topic, number, qos, **options):
        """Publish a number, which is also the packet id, and do not send PUBREL."""
        self.send(packets.publish(KEPT, number, Message(number, "", topic, qos, **options)))
        code = self.expect(PUBACK if qos == 1 else PUBREC)[1][2:3]
        assert int.from_bytes(code) < packets.FIRST_ERROR

    def receive(self, topic, number, qos, flags=0):
        """Check the next message, and return its packet id."""
        found, body = self.expect(packets.PUBLISH)
        name, packet_id, payload = packets.read_publish(KEPT, qos, body)
        assert (name, payload, found) == (topic, b"%d" % number, qos << 1 | flags)
        return packet_id


@contextmanager
def _device(cluster, client_id, terms=KEPT, *, is_resumed=False):
    host, _, port = cluster.listeners["mqtt"][1].rpartition(":")
    with socket.create_connection((host, int(port)), WAIT_SECONDS) as connection:
        (device := _Device(connection)).send(packets.connect(client_id, terms, WILL, ()))
        assert device.expect(packets.CONNACK)[1][:2] == bytes([is_resumed, 0])
        yield device


def fill_devices(cluster):
    """Leave a message in each stage of delivery, and return the packet ids of those in flight."""
    with _device(cluster, "mortal", replace(KEPT, will_qos=1, will_delay_s=NEVER - 1)):
        pass
    with _device(cluster, "worker") as worker:
        worker.subscribe("$share/workers/jobs")
    with (
        _device(cluster, "sensor") as sensor,
        _device(cluster, "lamp", replace(KEPT, receive_max=3)) as lamp,
    ):
        lamp.subscribe("room/+")
        sensor.publish("room/ü", 1, 1)
        lamp.answer(PUBACK, lamp.receive("room/ü", 1, 1))
        in_flight = []
        for number, qos in ((2, 2), (3, 2), (4, 1)):
            sensor.publish("room/ü", number, qos)
            in_flight.append(lamp.receive("room/ü", number, qos))
        lamp.answer(PUBREC, in_flight[0])
        lamp.expect(PUBREL)
        sensor.publish("room/waiting", 5, 2)
        sensor.publish("state/v1.5", 6, 1, retain=True)
        sensor.publish("jobs", 7, 1)
    return in_flight


def check_devices(cluster, in_flight):
    """Resume the sessions that `fill_devices` has left."""
    with _device(cluster, "sensor", is_resumed=True) as sensor:
        sensor.publish("room/waiting", 5, 2, sends=1)  # The session must recognize this repetition.
        sensor.publish("room/new", 8, 2)
    with _device(cluster, "worker", is_resumed=True) as worker:
        worker.receive("jobs", 7, 1)
    with _device(cluster, "lamp", is_resumed=True) as lamp:
        released = int.from_bytes(lamp.expect(PUBREL)[1][:2])
        repeated = [lamp.receive("room/ü", 3, 2, DUP), lamp.receive("room/ü", 4, 1, DUP)]
        assert [released, *repeated] == in_flight
        lamp.answer(PUBCOMP, released)
        lamp.receive("room/waiting", 5, 2)
        lamp.receive("room/new", 8, 2)
        lamp.subscribe("state/#")
        lamp.receive("state/v1.5", 6, 1, RETAIN)
        lamp.subscribe(WILLS)
        with _device(cluster, "mortal", Terms()):  # The end of a session ends its will's delay.
            lamp.receive(WILLS, WILL, 1)


def check_restored_devices(cluster):
    """Resume the sessions from a backup, which has neither wills nor packet ids."""
    with _device(cluster, "worker", is_resumed=True) as worker:
        worker.receive("jobs", 7, 1)
    with _device(cluster, "lamp", is_resumed=True) as lamp:
        lamp.receive("room/ü", 3, 2)
        lamp.receive("room/ü", 4, 1)
        lamp.receive("room/waiting", 5, 2)
        lamp.subscribe("state/#")
        lamp.receive("state/v1.5", 6, 1, RETAIN)
        with _device(cluster, "new") as sensor:
            sensor.publish("room/new", 8, 1)
        lamp.receive("room/new", 8, 1)
