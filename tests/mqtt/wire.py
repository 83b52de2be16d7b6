"""A client that sends exactly the packets that a test names, and checks each packet it receives."""

import itertools
import secrets
import socket
from contextlib import suppress

from tests.mqtt.packets import (
    CONNACK,
    CONNECT,
    DISCONNECT,
    PINGREQ,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    SUBSCRIBE,
    UNSUBACK,
    UNSUBSCRIBE,
    V5,
    Reader,
    binary,
    packet,
    parse,
    property_list,
    string,
)


def unique():
    return secrets.token_hex(8)


def text(messages):
    return b"".join(each.body for each in messages).decode()


def will(topic, body="w", qos=1, retain=False, **properties):
    return 0x04 | qos << 3 | retain << 5, properties, string(topic) + string(body)


class Packets:
    """Builds a client's packets in one version. MQTT 3.1.1 leaves all properties out."""

    def __init__(self, version):
        self.version = version

    def properties(self, **properties):
        return property_list(properties if self.version == V5 else None)

    def connect(
        self,
        client_id="c",
        *,
        clean=True,
        will=None,
        login=(),
        keep_alive=0,
        flags=0,
        tail=b"",
        **properties,
    ):
        """Build a CONNECT. `flags` and `tail` are added to what the other arguments need."""
        payload = b"" if client_id is None else string(client_id)
        if will:
            flags |= will[0]
            payload += self.properties(**will[1]) + will[2]
        flags |= clean << 1 | (0, 0x80, 0xC0)[len(login)]
        header = string("MQTT") + bytes([self.version, flags]) + keep_alive.to_bytes(2)
        return packet(
            CONNECT, header, self.properties(**properties), payload, *map(string, login), tail
        )

    def publish(self, topic, body="a", qos=1, packet_id=1, retain=False, dup=False, **properties):
        header = string(topic) + packet_id.to_bytes(2) * bool(qos) + self.properties(**properties)
        return packet(PUBLISH | dup << 3 | qos << 1 | retain, header, binary(body))

    def subscribe(self, *filters, packet_id=1, **properties):
        """Build a SUBSCRIBE from pairs of a filter and its byte of options."""
        payload = [string(each) + bytes([options]) for each, options in filters]
        return packet(SUBSCRIBE, packet_id.to_bytes(2), self.properties(**properties), *payload)

    def unsubscribe(self, *filters, packet_id=1):
        return packet(UNSUBSCRIBE, packet_id.to_bytes(2), self.properties(), *map(string, filters))


class Wire:
    """One connection. Packets that arrive before a test asks for their kind wait in `backlog`."""

    def __init__(self, address, version, wait_s, tls=None):
        self.socket = socket.create_connection(address, wait_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=address[0])
        self.version, self.packets, self.backlog = version, Packets(version), []
        self._file, self._ids = self.socket.makefile("rb"), itertools.count(1_000)
        self._asked, self._has_connack, self._has_ended, self._marker = {}, False, False, ""

    def send(self, *packets):
        self.socket.sendall(b"".join(packets))

    def read(self):
        """Return the next packet from the socket, or None if the server has closed it."""
        first = b""
        with suppress(ConnectionResetError):
            first = self._file.read(1)
        if not first:
            return None
        reader = Reader(self._file.read)
        content = reader.take(reader.varint())
        found = parse(self.version, first[0], content)
        assert not self._has_ended, f"{found} follows the server's last packet."
        assert (found.kind == CONNACK) != self._has_connack, "Exactly the first packet is CONNACK."
        assert len(packet(0, content)) <= self._asked.get("size_max", 1 << 29), found
        self._has_connack = True
        self._has_ended = found.kind == DISCONNECT or (found.kind == CONNACK and found.code)
        return found

    def next(self, kind, packet_id=None):
        """Return the next packet of a kind, which must have this id."""
        while not (found := [each for each in self.backlog if each.kind == kind]):
            arrived = self.read()
            assert arrived, f"The connection closed after {self.backlog}."
            self.backlog.append(arrived)
        self.backlog.remove(found[0])
        assert packet_id in {None, found[0].id}
        return found[0]

    def connect(self, client_id=None, **options):
        self.id, self._asked = unique() if client_id is None else client_id, options
        self.send(self.packets.connect(self.id, **options))
        self.connack = self.next(CONNACK)
        return self.connack

    def subscribe(self, topic_filter, options=1, **properties):
        assert self.try_subscribe((topic_filter, options), **properties).codes == [options & 3]
        return self

    def try_subscribe(self, *filters, **properties):
        packet_id = next(self._ids)
        self.send(self.packets.subscribe(*filters, packet_id=packet_id, **properties))
        return self.next(SUBACK, packet_id)

    def unsubscribe(self, *filters):
        packet_id = next(self._ids)
        self.send(self.packets.unsubscribe(*filters, packet_id=packet_id))
        return self.next(UNSUBACK, packet_id)

    def publish(self, topic, body="a", qos=1, packet_id=None, **options):
        """Publish a message, complete its exchange of packets, and return the first answer."""
        packet_id = packet_id or next(self._ids)
        self.send(self.packets.publish(topic, body, qos, packet_id, **options))
        if not qos:
            return None
        answer = self.next(PUBACK if qos == 1 else PUBREC, packet_id)
        if qos == 2 and answer.code < 0x80:
            assert self.answer(PUBREL, packet_id).next(PUBCOMP, packet_id).code == 0
        return answer

    def answer(self, kind, packet_id, *code):
        self.send(packet(kind, packet_id.to_bytes(2), bytes(code)))
        return self

    def acknowledge(self, message):
        if message.qos == 2:
            assert self.answer(PUBREC, message.id).next(PUBREL, message.id).code == 0
        if message.qos:
            self.answer(PUBACK if message.qos == 1 else PUBCOMP, message.id)
        return message

    def receive(self):
        return self.acknowledge(self.next(PUBLISH))

    def drain(self, at_least=0):
        """Acknowledge and return all messages that were confirmed to their publishers so far.

        The client sends a marker to itself and reads up to it, so a test can show without a timeout
        that a message was not delivered. Both brokers keep this order across topics.
        """
        messages = [self.receive() for _ in range(at_least)]
        if not self._marker:
            self._marker = f"allowed/{unique()}"
            self.subscribe(self._marker)
        self.publish(self._marker, body := unique())
        while (message := self.receive()).body != body.encode():
            messages.append(message)
        assert self.backlog == []
        return messages

    def only(self):
        """Wait for a message, and check that there is no other."""
        (message,) = self.drain(1)
        return message

    def ping(self):
        self.send(packet(PINGREQ))
        self.next(PINGRESP)
        return self

    def disconnect(self, code=0, **properties):
        """Send DISCONNECT, and wait until the server has closed the connection."""
        details = bytes([code]) + property_list(properties) if code or properties else b""
        self.send(packet(DISCONNECT, details))
        while self.read():
            pass

    def drop(self):
        """End the connection without DISCONNECT, and wait until the server has noticed."""
        self.socket.shutdown(socket.SHUT_WR)
        while self.read():
            pass

    def closing_code(self):
        """Wait until the server closes the connection, and return its error code if it sent one."""
        assert self.backlog == []
        if not (last := self.read()):
            return None
        assert last.kind in {CONNACK, DISCONNECT}, f"The server answered with {last}."
        assert last.code, f"The server answered with {last}."
        assert self.read() is None
        return last.code

    def close(self):
        self._file.close()
        self.socket.close()
