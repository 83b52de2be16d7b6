"""Encodes and decodes the fields and properties of MQTT's packets.

A packet has one byte with its type and flags, its remaining length as a "varint", and its fields.

| kind of field | bytes |
|---|---|
| 1, 2, 4 | an unsigned, big-endian integer of this many bytes |
| varint | one to four bytes with seven bits each, the lowest first. The high bit means "more". |
| binary, text | a length of two bytes, and the data. Text is UTF-8 without a null character. |
| properties (MQTT 5) | a varint with their size, and then the id and the value of each |
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from streamlog.protocols.mqtt.errors import (
    MqttError,
    MqttReasonCode,
    malformed_error,
    protocol_error,
)

WILL, CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = range(8)
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT, AUTH = range(8, 16)
"""MQTT's packet types. WILL is not a packet type, but identifies the properties of a will."""
REQUIRED_FLAGS: Final = {PUBREL: 2, SUBSCRIBE: 2, UNSUBSCRIBE: 2}
DUP: Final = 8
ITEMS_PER_PACKET_MAX: Final = 1_000
"""The most user properties, and the most topic filters, in one packet."""

Properties = dict[str, Any]
"""MQTT 5 properties by name. A property that occurs several times has a list, as "user" always does."""
_PUBLISH_AND_WILL: Final = (PUBLISH, WILL)
PROPERTIES: Final[dict[int, tuple[str, int | str, tuple[int, ...]]]] = {
    0x01: ("payload_format", 1, _PUBLISH_AND_WILL),
    0x02: ("message_expiry", 4, _PUBLISH_AND_WILL),
    0x03: ("content_type", "text", _PUBLISH_AND_WILL),
    0x08: ("response_topic", "text", _PUBLISH_AND_WILL),
    0x09: ("correlation_data", "binary", _PUBLISH_AND_WILL),
    0x0B: ("subscription_identifier", "varint", (PUBLISH, SUBSCRIBE)),
    0x11: ("session_expiry", 4, (CONNECT, DISCONNECT)),
    0x12: ("assigned_client_identifier", "text", (CONNACK,)),
    0x15: ("authentication_method", "text", (CONNECT,)),
    0x16: ("authentication_data", "binary", (CONNECT,)),
    0x17: ("request_problem_information", 1, (CONNECT,)),
    0x18: ("will_delay", 4, (WILL,)),
    0x19: ("request_response_information", 1, (CONNECT,)),
    0x1C: ("server_reference", "text", (DISCONNECT,)),
    0x1F: ("reason_string", "text", (CONNACK, *range(PUBACK, 8), SUBACK, UNSUBACK, DISCONNECT)),
    0x21: ("receive_maximum", 2, (CONNECT, CONNACK)),
    0x22: ("topic_alias_maximum", 2, (CONNECT, CONNACK)),
    0x23: ("topic_alias", 2, (PUBLISH,)),
    0x26: ("user", "pair", tuple(range(16))),
    0x27: ("maximum_packet_size", 4, (CONNECT, CONNACK)),
}
"""The MQTT 5 properties that a node reads or writes, by property identifier.

Each has its name, its field type, and the packet types that may carry it. A field type is an
integer's size in bytes, or a name such as "text".
"""
_PROPERTY_BY_NAME: Final = {
    name: (bytes([key]), kind) for key, (name, kind, _) in PROPERTIES.items()
}
_NONZERO_PROPERTIES: Final = ("subscription_identifier", "receive_maximum", "maximum_packet_size")


def decode_varint(data: bytes | bytearray, position: int) -> tuple[int, int]:
    """Decode the variable byte integer at `position`, and return its value and the position after it.

    If the integer has not arrived completely, return 0 and a position beyond the end of the data.
    """
    value = 0
    for index, byte in enumerate(data[position : position + 4]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, position + index + 1
    if len(data) >= position + 4:
        raise malformed_error("a variable byte integer is longer than four bytes")
    return 0, len(data) + 1


def decode_text(data: bytes) -> str:
    """Decode an MQTT UTF-8 string whose length prefix has been removed. Raises MqttError if invalid."""
    if (text := data.decode(errors="replace")).encode() != data or "\0" in text:
        raise malformed_error("a string is not valid UTF-8, or contains a null character")
    return text


class MqttPacketReader:
    """Reads the fields of a packet. Its methods raise MqttError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.remaining_bytes = len(data)

    def read_bytes(self, size: int) -> bytes:
        """Return the next `size` bytes of the packet. Raises MqttError if fewer remain."""
        if size > self.remaining_bytes:
            raise malformed_error(
                f"a field needs {size} bytes, but only {self.remaining_bytes} remain"
            )
        position = len(self._data) - self.remaining_bytes
        self.remaining_bytes -= size
        return self._data[position : position + size]

    def read_field(self, field_type: int | str) -> Any:
        """Read the next field.

        `field_type` is an integer's size in bytes, or "varint", "binary", "text" or "pair" (of two texts).
        """
        if isinstance(field_type, int):
            return int.from_bytes(self.read_bytes(field_type))
        if field_type == "pair":
            return self.read_field("text"), self.read_field("text")
        if field_type == "varint":
            value, end = decode_varint(
                self._data, position := len(self._data) - self.remaining_bytes
            )
            if self.read_bytes(end - position) != encode_varint(value):
                raise malformed_error(
                    f"the variable byte integer {value} has more bytes than it needs"
                )
            return value
        data = self.read_bytes(int.from_bytes(self.read_bytes(2)))
        return decode_text(data) if field_type == "text" else data

    def read_properties(self, packet_type: int) -> Properties:
        """Read a length-prefixed MQTT 5 property list, and check that it suits this type of packet."""
        reader = MqttPacketReader(self.read_bytes(self.read_field("varint")))
        properties = Properties()
        while reader.remaining_bytes:
            name, field_type, allowed_packet_types = PROPERTIES.get(
                property_id := reader.read_field(1), ("", "", ())
            )
            if packet_type not in allowed_packet_types:
                raise malformed_error(
                    f"the property {property_id:#04x} is not allowed in this packet"
                )
            value = reader.read_field(field_type)
            if name == "user":
                properties.setdefault(name, []).append(value)
                check_item_count("user properties", len(properties[name]))
            elif name in properties:
                raise protocol_error(f"the property {name} occurs twice")
            elif (field_type == 1 and value > 1) or (not value and name in _NONZERO_PROPERTIES):
                raise protocol_error(f"the property {name} must not be {value}")
            else:
                properties[name] = value
        return properties

    def check_no_bytes_left(self) -> None:
        """Raise MqttError if any bytes remain after the packet's last field."""
        if self.remaining_bytes:
            raise malformed_error(f"a packet has {self.remaining_bytes} bytes after its last field")


def check_item_count(item_name: str, count: int) -> None:
    """Raise MqttError if a packet has more than ITEMS_PER_PACKET_MAX user properties or filters."""
    if count > ITEMS_PER_PACKET_MAX:
        raise MqttError(
            MqttReasonCode.PACKET_TOO_LARGE,
            f"a packet may have at most {ITEMS_PER_PACKET_MAX:,} {item_name}",
        )


def encode_varint(value: int) -> bytes:
    """Encode a variable byte integer."""
    return (
        value.to_bytes()
        if value < 0x80
        else bytes([value & 0x7F | 0x80]) + encode_varint(value >> 7)
    )


def encode_field(field_type: int | str, value: Any) -> bytes:
    """Encode a field. Text from other protocols is made valid for MQTT, and cut off if necessary."""
    if isinstance(field_type, int):
        return int.to_bytes(value, field_type)
    if field_type == "pair":
        return encode_field("text", value[0]) + encode_field("text", value[1])
    if field_type == "varint":
        return encode_varint(value)
    if field_type == "text":
        value = value.replace("\0", "?").encode(errors="replace")[:0xFFFF]
        value = value.decode(errors="ignore").encode()
    return len(value).to_bytes(2) + bytes(value)


def encode_properties(properties: Properties) -> bytes:
    """Encode MQTT 5 properties, without the length prefix that precedes them in a packet."""
    parts = []
    for name, value in properties.items():
        property_id, field_type = _PROPERTY_BY_NAME[name]
        for single_value in value if isinstance(value, list) else [value]:
            parts += [property_id, encode_field(field_type, single_value)]
    return b"".join(parts)


def with_size_prefix(data: bytes) -> bytes:
    """Return the data, prefixed with its size as a varint."""
    return encode_varint(len(data)) + data


def encode_packet(packet_type: int, fields: bytes) -> bytes:
    """Prepend MQTT's fixed header (type, required flags and remaining length) to encoded fields."""
    return (packet_type << 4 | REQUIRED_FLAGS.get(packet_type, 0)).to_bytes() + with_size_prefix(
        fields
    )


def iter_complete_packets(data: bytearray, position: int = 0) -> Iterator[tuple[int, int, int]]:
    """Yield (first byte, body start, body end) for each complete packet in `data` from `position`."""
    while position < len(data):
        first_byte, (remaining_length, body_start) = (
            data[position],
            decode_varint(data, position + 1),
        )
        if (position := body_start + remaining_length) <= len(data):
            yield first_byte, body_start, position
