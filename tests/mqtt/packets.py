"""Writes a client's packets, valid or not, and reads a server's packets strictly.

This module shares no code with streamlog's codec. Properties are dictionaries, in which a list
stands for a property that is repeated. They are None in MQTT 3.1.1, which has no properties.
"""

from dataclasses import dataclass, field
from io import BytesIO
from typing import Any

V3, V5 = 4, 5
"""The protocol levels of MQTT 3.1.1 and 5.0."""

# A packet's kind is its first byte, including the reserved flags.
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC = 0x10, 0x20, 0x30, 0x40, 0x50
PUBREL, PUBCOMP, SUBSCRIBE, SUBACK, UNSUBSCRIBE = 0x62, 0x70, 0x82, 0x90, 0xA2
UNSUBACK, PINGREQ, PINGRESP, DISCONNECT, AUTH = 0xB0, 0xC0, 0xD0, 0xE0, 0xF0
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 0x04, 0x08, 0x10, 0x20

REASON_CODES = {
    CONNACK: "00 80 81 82 83 84 85 86 87 88 89 8A 8C 90 95 97 99 9A 9B 9C 9D 9F",
    PUBACK: "00 10 80 83 87 90 91 97 99",
    PUBREC: "00 10 80 83 87 90 91 97 99",
    PUBREL: "00 92",
    PUBCOMP: "00 92",
    SUBACK: "00 01 02 80 83 87 8F 91 97 9E A1 A2",
    UNSUBACK: "00 11 80 83 87 8F 91",
    DISCONNECT: "00 80 81 82 83 87 89 8B 8D 8E 8F 90 93 94 95 96 97 98 99 9A 9B 9C 9D 9E 9F A0 A1 A2",
}
RETURN_CODES = {CONNACK: "00 01 02 03 04 05", SUBACK: "00 01 02 80"}
PROPERTIES: dict[str, tuple[int, Any, set[int]]] = {
    "is_text": (0x01, 1, {PUBLISH}),
    "expiry": (0x02, 4, {PUBLISH}),
    "content_type": (0x03, "text", {PUBLISH}),
    "response_topic": (0x08, "text", {PUBLISH}),
    "correlation": (0x09, "binary", {PUBLISH}),
    "subscription_ids": (0x0B, "varint", {PUBLISH}),
    "session_expiry": (0x11, 4, {CONNACK}),
    "assigned_id": (0x12, "text", {CONNACK}),
    "server_keep_alive": (0x13, 2, {CONNACK}),
    "authentication_method": (0x15, "text", set()),
    "wants_problems": (0x17, 1, set()),
    "will_delay": (0x18, 4, set()),
    "wants_response_information": (0x19, 1, set()),
    "response_information": (0x1A, "text", {CONNACK}),
    "server_reference": (0x1C, "text", {CONNACK, DISCONNECT}),
    "reason": (0x1F, "text", set(REASON_CODES)),
    "receive_max": (0x21, 2, {CONNACK}),
    "alias_max": (0x22, 2, {CONNACK}),
    "alias": (0x23, 2, {PUBLISH}),
    "qos_max": (0x24, 1, {CONNACK}),
    "has_retain": (0x25, 1, {CONNACK}),
    "pairs": (0x26, "pair", {PUBLISH, *REASON_CODES}),
    "size_max": (0x27, 4, {CONNACK}),
    "has_wildcards": (0x28, 1, {CONNACK}),
    "has_subscription_ids": (0x29, 1, {CONNACK}),
    "has_shared": (0x2A, 1, {CONNACK}),
}
"""Each property's identifier, its type or size, and the packets in which a server may send it."""


def varint(number):
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def binary(value):
    return value.encode() if isinstance(value, str) else value


def string(value):
    return len(binary(value)).to_bytes(2) + binary(value)


def property_list(properties):
    if properties is None:
        return b""
    data = b""
    for name, values in properties.items():
        identifier, form, _ = PROPERTIES[name]
        for value in values if isinstance(values, list) else [values]:
            data += bytes([identifier])
            if form == "pair":
                data += string(value[0]) + string(value[1])
            elif form == "varint":
                data += varint(value)
            else:
                data += value.to_bytes(form) if isinstance(form, int) else string(value)
    return varint(len(data)) + data


def packet(first_byte, *parts):
    return bytes([first_byte]) + varint(sum(map(len, parts))) + b"".join(parts)


class Reader:
    """Reads MQTT's data types through a function that returns the next bytes."""

    def __init__(self, read):
        self._read = read

    def take(self, count):
        data = self._read(count)
        assert len(data) == count, "The packet ends too early."
        return data

    def number(self, size):
        return int.from_bytes(self.take(size))

    def varint(self):
        data = self.take(1)
        while data[-1] >= 128:
            data += self.take(1)
        number = sum(byte % 128 << 7 * index for index, byte in enumerate(data))
        assert varint(number) == data[:4], "A number has more bytes than it needs."
        return number

    def binary(self):
        return self.take(self.number(2))

    def text(self):
        text = self.binary().decode()
        assert "\0" not in text
        return text

    def pair(self):
        return self.text(), self.text()

    def properties(self, kind):
        found, data = {}, BytesIO(self.take(self.varint()))
        reader = Reader(data.read)
        while identifier := data.read(1):
            (name,) = (name for name, row in PROPERTIES.items() if row[0] == identifier[0])
            _, form, kinds = PROPERTIES[name]
            assert kind in kinds, f"The packet {kind:#x} must not have the property {name}."
            value = reader.number(form) if isinstance(form, int) else getattr(reader, form)()
            if name in {"pairs", "subscription_ids"}:
                found.setdefault(name, []).append(value)
            else:
                assert name not in found
                found[name] = value
        return found


@dataclass
class Packet:
    kind: int
    id: int = 0
    codes: list[int] = field(default_factory=list)
    properties: dict[str, Any] = field(default_factory=dict)
    is_resumed: bool = False
    topic: str = ""
    body: bytes = b""
    qos: int = 0
    retain: bool = False
    dup: bool = False

    @property
    def code(self):
        return self.codes[0] if self.codes else 0


def parse(version, first_byte, content):
    """Return a server's packet, and fail if it breaks a rule of the format."""
    kind = PUBLISH if first_byte & 0xF0 == PUBLISH else first_byte
    found, data = Packet(kind), BytesIO(content)
    reader, has_properties = Reader(data.read), version == V5 and kind != PINGRESP
    assert kind in {PUBLISH, PINGRESP, *REASON_CODES}, f"A server must not send {kind:#x}."
    assert version == V5 or kind != DISCONNECT
    if kind == CONNACK:
        flags, *found.codes = reader.take(2)
        assert flags <= (found.code == 0)
        found.is_resumed = bool(flags)
    elif kind == PUBLISH:
        found.dup, found.retain = bool(first_byte & 8), bool(first_byte & 1)
        found.qos, found.topic = first_byte >> 1 & 3, reader.text()
        assert found.dup <= found.qos <= 2
        assert not {"+", "#"} & set(found.topic)
    if found.qos or PUBACK <= kind <= UNSUBACK:
        found.id = reader.number(2)
        assert found.id
    if version == V5 and kind in {PUBACK, PUBREC, PUBREL, PUBCOMP, DISCONNECT}:
        found.codes = list(data.read(1))
        has_properties = data.tell() < len(content)
    if has_properties:
        found.properties = reader.properties(kind)
    if kind == PUBLISH:
        found.body = data.read()
    elif kind in {SUBACK, UNSUBACK}:
        found.codes = list(data.read())
    assert not data.read(), f"{found} is too long."
    allowed = (REASON_CODES if version == V5 else RETURN_CODES).get(kind, "")
    assert set(found.codes) <= set(bytes.fromhex(allowed)), f"{found} has an undefined code."
    return found
