"""Decodes and validates the packets that a client sends. Every function raises MqttError."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from streamlog.extensions import compiled_wire
from streamlog.messaging.session import SubscribeOptions
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.mqtt_topics import pattern_of_filter
from streamlog.model.messaging.names import NAME_BYTES_MAX
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.errors import (
    MqttError,
    MqttReasonCode,
    malformed_error,
    protocol_error,
)
from streamlog.protocols.mqtt.packets import (
    MqttPacketReader,
    Properties,
    check_item_count,
    decode_varint,
)

VERSION_NAMES: Final = {3: "MQTT 3.1", 4: "MQTT 3.1.1", 5: "MQTT 5"}
FIELDS_BYTES_MAX: Final = 128 << 10
"""The size limit for the properties of a PUBLISH, and for every other packet as a whole."""
_COMMON_FIRST_BYTES: Final = frozenset((*range(0x30, 0x36), 0x40, 0x50, 0x62, 0x70))
_BRIDGE_FLAG: Final = 0x80
"""The bit that Mosquitto's bridges add to the protocol level if their setting `try_private` is on."""
_PUBLISH_ACK_CODES: Final = b"\x00\x10\x80\x83\x87\x90\x91\x97\x99"
CLIENT_REASON_CODES: Final = {
    packets.PUBACK: _PUBLISH_ACK_CODES,
    packets.PUBREC: _PUBLISH_ACK_CODES,
    packets.PUBREL: b"\x00\x92",
    packets.PUBCOMP: b"\x00\x92",
    packets.DISCONNECT: b"\x00\x04\x80\x81\x82\x83\x90\x93\x94\x95\x96\x97\x98\x99",
}
"""The reason codes that a client may send."""


class ConnectWill(NamedTuple):
    """The will message of a CONNECT. It is published if the client leaves without a normal DISCONNECT."""

    flags: int
    """The QoS and the retain flag, as the first byte of a PUBLISH would have them."""
    properties: Properties
    topic: str
    payload: bytes


@dataclass(slots=True)
class ConnectPacket:
    """A decoded CONNECT packet, without its protocol name and version."""

    clean_start: bool
    keep_alive_s: int
    properties: Properties
    client_id: str
    will: ConnectWill | None
    user: str
    password: str | None = field(repr=False)


def read_protocol_version(reader: MqttPacketReader) -> tuple[int, bool]:
    """Read the start of a CONNECT. Return the protocol level, and whether the client is a bridge."""
    protocol_name = reader.read_field("text")
    level_byte = int(reader.read_field(1))
    level = level_byte & ~_BRIDGE_FLAG
    if protocol_name not in ("MQTT", "MQIsdp"):
        raise malformed_error(f"the protocol name is {protocol_name[:20]!a}, and must be MQTT")
    if level not in VERSION_NAMES or (level == 3) != (protocol_name == "MQIsdp"):
        error_message = f"level {level_byte} of {protocol_name} is not supported; use one of {', '.join(VERSION_NAMES.values())}"
        raise MqttError(MqttReasonCode.UNSUPPORTED_PROTOCOL_VERSION, error_message)
    return level, level_byte != level


def read_connect(reader: MqttPacketReader, version: int) -> ConnectPacket:
    """Read the fields of a CONNECT that follow the protocol version, which `read_protocol_version` has read."""
    flags = reader.read_field(1)
    keep_alive_s = reader.read_field(2)
    will = None
    will_flags = flags >> 2 & 6 | flags >> 5 & 1
    if flags & 1 or will_flags >= 6 or (will_flags and not flags & 4):
        raise malformed_error(f"the flags {flags:#04x} of CONNECT are invalid")
    if version < 5 and flags & 0xC0 == 0x40:
        raise malformed_error("before MQTT 5, a password needs a user name")
    properties = reader.read_properties(packets.CONNECT) if version == 5 else {}
    client_id = reader.read_field("text")
    if flags & 4:
        will_properties = reader.read_properties(packets.WILL) if version == 5 else {}
        will = ConnectWill(
            will_flags, will_properties, reader.read_field("text"), reader.read_field("binary")
        )
    user = reader.read_field("text") if flags & 0x80 else ""
    password = reader.read_field("binary").decode(errors="replace") if flags & 0x40 else None
    reader.check_no_bytes_left()
    return ConnectPacket(bool(flags & 2), keep_alive_s, properties, client_id, will, user, password)


def check_connect(connect_packet: ConnectPacket, version: int) -> None:
    """Raise MqttError if a CONNECT asks for enhanced authentication, or has an invalid client id."""
    if "authentication_method" in connect_packet.properties:
        error_message = (
            "enhanced authentication is not supported; send a password or a token as the password"
        )
        raise MqttError(MqttReasonCode.BAD_AUTHENTICATION_METHOD, error_message)
    if "authentication_data" in connect_packet.properties:
        raise protocol_error("CONNECT has authentication data, but no authentication method")
    min_bytes = 0 if version == 5 or (version == 4 and connect_packet.clean_start) else 1
    if not min_bytes <= (size := len(connect_packet.client_id.encode())) <= NAME_BYTES_MAX:
        error_message = f"the client id has {size} bytes, and this session needs {min_bytes} to {NAME_BYTES_MAX}"
        raise MqttError(MqttReasonCode.CLIENT_IDENTIFIER_NOT_VALID, error_message)


def split_publish(flags: int, data: bytes, version: int) -> tuple[bytes, int, bytes, bytes]:
    """Split a PUBLISH into its topic, packet id, properties and payload.

    The topic and the properties stay encoded. The properties are b"" if there are none.
    """
    if flags & 6 == 6 or flags & 14 == packets.DUP:
        raise malformed_error("a PUBLISH has QoS 3, or has QoS 0 and the DUP flag")
    topic_end = 2 + int.from_bytes(data[:2])
    properties_end = packet_id_end = topic_end + 2 if flags & 6 else topic_end
    if version == 5:
        properties_end = (
            packet_id_end + 1
            if data[packet_id_end : packet_id_end + 1] == b"\0"
            else sum(decode_varint(data, packet_id_end))
        )
    if properties_end > len(data):
        raise malformed_error("a PUBLISH ends within its topic, packet identifier or properties")
    if properties_end - packet_id_end > FIELDS_BYTES_MAX:
        error_message = f"the properties have {properties_end - packet_id_end:,} bytes, and the limit is {FIELDS_BYTES_MAX:,}"
        raise MqttError(MqttReasonCode.PACKET_TOO_LARGE, error_message)
    if not (packet_id := int.from_bytes(data[topic_end:packet_id_end])) and flags & 6:
        raise protocol_error("a packet identifier must not be 0")
    return (
        data[2:topic_end],
        packet_id,
        data[packet_id_end:properties_end] if properties_end > packet_id_end + 1 else b"",
        data[properties_end:],
    )


def peek_common_packet(
    buffer: bytearray, version: int
) -> tuple[int, bytes, int, bytes, bytes, int] | None:
    """Split the packet at the start of the buffer without removing it, if it is of the most common kind.

    That is a small PUBLISH that is not sent again, or an acknowledgement with only a packet id. Return
    its first byte, the four parts that `split_publish` gives, and its size. Return None for any other
    packet, and for one that is incomplete or malformed.
    """
    if (codec := compiled_wire.codec) is not None and (
        packet := codec.mqtt_packet(buffer, version == 5)
    ):
        return packet
    if len(buffer) < 4 or (first_byte := buffer[0]) not in _COMMON_FIRST_BYTES:
        return None
    start, end = 2, 2 + buffer[1]
    if buffer[1] >= 0x80:
        start, end = 3, 3 + (buffer[1] & 0x7F | buffer[2] << 7)
    if end > len(buffer) or (start == 3 and not 0 < buffer[2] < 0x80):
        return None
    try:
        if first_byte >> 4 == packets.PUBLISH:
            return (
                first_byte,
                *split_publish(first_byte & 15, bytes(buffer[start:end]), version),
                end,
            )
        return (first_byte, b"", decode_packet_id(buffer[2:4]), b"", b"", 4) if end == 4 else None
    except MqttError:
        return None


def decode_packet_id(data: bytes | bytearray) -> int:
    """Decode the packet id with which a packet's fields begin."""
    if len(data) < 2:
        raise malformed_error("a packet ends before its packet identifier")
    if not (packet_id := data[0] << 8 | data[1]):
        raise protocol_error("a packet identifier must not be 0")
    return packet_id


def decode_reason_and_properties(
    packet_type: int, data: bytes, version: int
) -> tuple[int, Properties]:
    """Decode the reason code and properties of a DISCONNECT, PUBACK, PUBREC, PUBREL or PUBCOMP.

    Both are optional, and default to success and no properties.
    """
    reader = MqttPacketReader(data)
    code = reader.read_field(1) if version == 5 and reader.remaining_bytes else 0
    properties = (
        reader.read_properties(packet_type) if version == 5 and reader.remaining_bytes else {}
    )
    reader.check_no_bytes_left()
    if code not in CLIENT_REASON_CODES[packet_type]:
        raise protocol_error(f"a client may not send the reason code {code:#04x} in this packet")
    return code, properties


def decode_filters(
    packet_type: int, data: bytes, version: int
) -> list[SubscribeOptions | MqttError]:
    """Decode the topic filters of a SUBSCRIBE or UNSUBSCRIBE, given the data after its packet id.

    A filter that is too long appears in the list as an MqttError, so that only that filter fails.
    """
    reader = MqttPacketReader(data)
    filters = list[SubscribeOptions | MqttError]()
    properties = reader.read_properties(packet_type) if version == 5 else {}
    while reader.remaining_bytes:
        filter_text = reader.read_field("text")
        options_byte = reader.read_field(1) if packet_type == packets.SUBSCRIBE else 0
        if options_byte > (0x3F if version == 5 else 2):
            raise malformed_error(f"the subscription options {options_byte:#04x} use reserved bits")
        filters.append(
            _parse_filter(filter_text, options_byte, properties.get("subscription_identifier", 0))
        )
        check_item_count("topic filters", len(filters))
    if not filters:
        raise protocol_error("a SUBSCRIBE or UNSUBSCRIBE needs at least one topic filter")
    return filters


def with_bridge_options(subscription_options: SubscribeOptions) -> SubscribeOptions:
    """Return a subscription with the options for an MQTT bridge: No Local and Retain As Published.

    A shared subscription does not get No Local, which MQTT forbids for it.
    """
    return subscription_options._replace(
        no_local=not subscription_options.group, retain_as_published=True
    )


def _parse_filter(
    topic_filter: str, options_byte: int, subscription_identifier: int
) -> SubscribeOptions | MqttError:
    qos = options_byte & 3
    no_local = bool(options_byte & 4)
    retain_handling = options_byte >> 4
    share_name = ""
    if 3 in (qos, retain_handling):
        raise protocol_error("the QoS and the retain handling of a subscription must be 0, 1 or 2")
    if topic_filter.startswith("$share/"):
        share_name, _, topic_filter = topic_filter.removeprefix("$share/").partition("/")
        if not (share_name and topic_filter) or "+" in share_name or "#" in share_name:
            raise malformed_error(
                "a shared subscription is $share/NAME/FILTER, without + or # in NAME"
            )
        if no_local:
            raise protocol_error("a shared subscription must not have the option No Local")
    if (size := max(len(topic_filter.encode()), len(share_name.encode()))) > NAME_BYTES_MAX:
        error_message = (
            f"a topic filter or share name has {size:,} bytes, and the limit is {NAME_BYTES_MAX}"
        )
        return MqttError(MqttReasonCode.TOPIC_FILTER_INVALID, error_message)
    try:
        pattern = pattern_of_filter(topic_filter)
    except StreamlogError as error:
        raise malformed_error(error.message) from error
    return SubscribeOptions(
        pattern,
        share_name,
        qos,
        no_local,
        bool(options_byte & 8),
        retain_handling,
        subscription_identifier,
    )
