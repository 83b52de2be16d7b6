"""Nodes in virtual time with MQTT and AMQP listeners, and connections that can send any bytes.

paho decodes the properties and the reason codes that a node sends, so they have paho's names.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace

from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode

from replication.ports import CallFailed
from streamlog.model.settings.address import MQTT, MQTT_TLS, ListenerConfig, host_of
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.packets import (
    MqttPacketReader,
    encode_field,
    encode_packet,
    encode_properties,
    with_size_prefix,
)
from tests.support.simulated.amqp_world import AmqpWorld
from tests.support.simulated.closed_world import ClosedWorld

PING, GOODBYE = encode_packet(packets.PINGREQ, b""), encode_packet(packets.DISCONNECT, b"")


def text(value):
    return b"" if value is None else encode_field("binary", value.encode())


def _properties(version, values):
    return with_size_prefix(encode_properties(values)) * (version == 5)


def connect(
    name="", version=5, user=None, secret=None, keep_alive_s=0, will=None, clean=True, **properties
):
    """Return a CONNECT. `will` is the topic of a will."""
    flags = 0x80 * (user is not None) | 0x40 * (secret is not None) | 4 * bool(will) | 2 * clean
    start = text("MQIsdp" if version & 0x7F == 3 else "MQTT") + bytes(
        [version, flags, 0, keep_alive_s]
    )
    last_words = _properties(version, {}) + text(will) + text("gone") if will else b""
    rest = text(name) + last_words + text(user) + text(secret)
    return encode_packet(packets.CONNECT, start + _properties(version, properties) + rest)


def publish(topic="t", body=b"m", qos=1, packet_id=1, version=5, retain=False, **properties):
    start = text(topic) + packet_id.to_bytes(2) * bool(qos) + _properties(version, properties)
    return bytes([0x30 | qos << 1 | retain]) + with_size_prefix(start + body)


def subscribe(*filters, options=1, version=5, **properties):
    rest = b"".join(text(each) + bytes([options]) for each in filters)
    return encode_packet(packets.SUBSCRIBE, b"\0\1" + _properties(version, properties) + rest)


class Packet:
    """A packet from the node. `body` is its payload, or the codes of a SUBACK."""

    def __init__(self, first, fields, version):
        reader, kind = MqttPacketReader(fields), first >> 4
        self.type, self.qos, self.code, self.properties = kind, first >> 1 & 3, 0, {}
        self.retain = first & 1
        self.topic = reader.read_field("text") if kind == packets.PUBLISH else None
        self.is_resumed = kind == packets.CONNACK and reader.read_field(1)
        self.id = (
            reader.read_field(2) if self.qos or packets.PUBACK <= kind <= packets.UNSUBACK else 0
        )
        if reader.remaining_bytes and kind not in (
            packets.PUBLISH,
            packets.SUBACK,
            packets.UNSUBACK,
        ):
            self.code = reader.read_field(1)
            if version == 5 and self.code != 1:
                ReasonCode(kind, identifier=self.code)  # It raises unless this type may have it.
        if (
            version == 5
            and reader.remaining_bytes
            and (data := reader.read_bytes(reader.read_field("varint")))
        ):
            self.properties = Properties(kind).unpack(with_size_prefix(data))[0].json()
        self.body, self.why = (
            reader.read_bytes(reader.remaining_bytes),
            self.properties.get("ReasonString", ""),
        )

    def __repr__(self):
        return repr(vars(self))[:500]


class MqttConnection:
    """`received` has the packets that were not taken yet."""

    def __init__(self, world, node, version):
        (address,) = (n.advertised for n in world.node(node).config.listeners if n.name == "mqtt")
        self._world, self._stream = world, world.network.connect(address).stream("/MQTT/Connection")
        self.received, self.may_read = [], asyncio.Event()
        self.may_read.set()
        self.reader = world.loop.create_task(self._read(version))

    async def _read(self, version):
        rest = bytearray()
        with suppress(CallFailed):
            while await self.may_read.wait() and (piece := await self._stream.receive()):
                rest += piece
                while (stop := sum(length := packets.decode_varint(rest, 1))) <= len(rest):
                    self.received.append(Packet(rest[0], bytes(rest[length[1] : stop]), version))
                    del rest[:stop]

    def send(self, *pieces):
        with suppress(CallFailed):
            for piece in pieces:
                self._world.complete(self._stream.send(piece))

    def next(self):
        """Return the next packet, or None if the node has hung up."""
        self._world.wait(lambda: bool(self.received) or self.reader.done())
        return self.received.pop(0) if self.received else self.reader.result()

    def ask(self, *pieces):
        self.send(*pieces)
        return self.next()

    def is_quiet(self):
        """Return whether the connection is open, and gets nothing within a second."""
        self._world.run(1)
        return self.ask(PING).type == packets.PINGRESP

    def hang_up(self):
        """Close the connection after the bytes that were sent, as a socket does."""
        self._world.complete(self._stream.done_sending())

    def drop(self):
        self._stream.cancel()


class MqttWorld(AmqpWorld):
    mqtt_protocol = MQTT

    def configured(self, number, config):
        address = f"{host_of(config.advertised or config.bind)}:1883"
        listener = ListenerConfig("mqtt", self.mqtt_protocol, address, address)
        return super().configured(number, replace(config, listeners=(*config.listeners, listener)))

    def mqtt_socket(self, version=5, node=1):
        """Return a connection that has sent nothing yet."""

        async def opening():
            await asyncio.sleep(0)
            return MqttConnection(self, node, version)

        return self.complete(opening())

    def mqtt(self, *filters, version=5, node=1, options=1, **fields):
        """Return a connected client that has subscribed to the filters."""
        client = self.mqtt_socket(version, node)
        assert (answer := client.ask(connect(version=version, **fields))).code == 0, answer
        if filters:
            answer = client.ask(subscribe(*filters, options=options, version=version))
            assert answer.body == bytes([options & 3] * len(filters)), answer
        return client


class SecuredMqttWorld(MqttWorld, ClosedWorld):
    mqtt_protocol = MQTT_TLS

    def configured(self, number, config):
        return super().configured(number, replace(config, tls_cert_file="c", tls_key_file="k"))
