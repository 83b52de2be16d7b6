"""This module passes MQTT messages on to their topic's only subscriber, without storing them."""

from __future__ import annotations

from benchmarks.peers.prototype.log import Connection
from streamlog.protocols.mqtt import packets

Subscribers = dict[bytes, Connection]


class MqttConnection(Connection):
    """This connection understands only packets of less than 128 bytes."""

    def __init__(self, subscribers: Subscribers) -> None:
        self._subscribers = subscribers

    def data_received(self, data: bytes) -> None:
        data, start = bytes(self.buffer) + data, 0
        messages, replies, topic = [], [], b""
        while start + 2 <= len(data) and (end := start + 2 + data[start + 1]) <= len(data):
            packet, start = data[start:end], end
            if packet[0] >> 4 == packets.PUBLISH:
                topic = packet[2 : (id_start := 4 + packet[3])]
                messages.append(packet)
                if packet[0] & 2:
                    replies.append(b"\x40\2" + packet[id_start : id_start + 2])
            elif packet[0] >> 4 == packets.CONNECT:
                replies.append(b"\x20\2\0\0")
            elif packet[0] >> 4 == packets.SUBSCRIBE:
                self._subscribers[packet[4:-1]] = self
                replies.append(b"\x90\3" + packet[2:4] + packet[-1:])
        self.buffer[:] = data[start:]
        if messages:
            self._subscribers[topic].write(b"".join(messages))
        if replies:
            self.write(b"".join(replies))
