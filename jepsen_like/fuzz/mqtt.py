"""This target fuzzes the decoders of MQTT's packets, and the mapping of their properties.

Valid packets must be accepted, and mutated ones must either decode or be refused with a reason code.
The topic and the properties of a message must return unchanged from the record that stores it.
"""

from __future__ import annotations

from random import Random
from typing import Any, Final

from jepsen_like.fuzz.mutations import mutate_bytes
from jepsen_like.fuzz.runner import Check
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.mqtt_topics import topic_of_key
from streamlog.protocols.mqtt import packets, requests
from streamlog.protocols.mqtt.errors import MqttError
from streamlog.protocols.mqtt.messages import to_envelope, to_mqtt_properties
from streamlog.protocols.mqtt.packets import (
    MqttPacketReader,
    Properties,
    encode_field,
    encode_properties,
)
from streamlog.v1.record_pb2 import Record

TYPES: Final = (
    packets.CONNECT,
    packets.SUBSCRIBE,
    packets.UNSUBSCRIBE,
    *[packets.PUBLISH] * 4,
    *requests.CLIENT_REASON_CODES,
)
_TOPICS: Final = ("a", "a/b", "/", "v1.5/*", "$a", "é" * 127)
_FILTERS: Final = (*_TOPICS, "#", "+/b", "x" * 300)
_NAMES: Final = (
    "",
    "a",
    "b",
    "\n",
    "CC",
    "priority",
    "streamlog.qos",
    "x-correlation-id",
    "é" * 200,
)
_NOT_FORWARDED: Final = ("message_expiry", "topic_alias", "subscription_identifier")


def prepare() -> Check:
    """Return the check of one input."""
    return _check


def sample_properties(rng: Random, packet_type: int) -> Properties:
    """Return random properties that this type of packet may have."""
    values: dict[int | str, Any] = {
        1: rng.randrange(2),
        2: rng.randint(1, 16),
        4: rng.choice((1, 1_000, 0xFFFFFFFF)),
        "varint": rng.choice((1, 128, 0xFFFFFFF)),
        "text": rng.choice((*_TOPICS, "x" * 300)),
        "binary": rng.choice((b"", b"id", rng.randbytes(rng.randrange(300)))),
        "pair": [(rng.choice(_NAMES), rng.choice(_NAMES)) for _ in range(rng.randint(1, 4))],
    }
    allowed = [each for each in packets.PROPERTIES.values() if packet_type in each[2]]
    return {name: values[kind] for name, kind, _ in allowed if rng.random() < 0.2}


def sample_packet(rng: Random, packet_type: int, version: int) -> tuple[int, bytes]:
    """Return the first byte and the fields of a well-formed packet of a client."""

    def properties(of: int = packet_type) -> bytes:
        return packets.with_size_prefix(encode_properties(sample_properties(rng, of))) * (
            version == 5
        )

    first = packet_type << 4 | packets.REQUIRED_FLAGS.get(packet_type, 0)
    packet_id, qos = rng.randint(1, 4).to_bytes(2), rng.randrange(3)
    text = encode_field("text", rng.choice(_TOPICS))
    if packet_type == packets.CONNECT:
        name = encode_field("text", "MQIsdp" if version == 3 else "MQTT")
        start = name + bytes([version, 0xC4 | qos << 3 | rng.getrandbits(8) & 0x22, 0, 60])
        return first, start + properties() + text + properties(packets.WILL) + text * 4
    if packet_type == packets.PUBLISH:
        fields = text + packet_id * bool(qos) + properties() + rng.randbytes(rng.randrange(3))
        return first | qos << 1 | rng.randrange(2), fields
    if packet_type in requests.CLIENT_REASON_CODES:
        code = rng.choice(requests.CLIENT_REASON_CODES[packet_type]).to_bytes() * (version == 5)
        return first, packet_id * (packet_type != packets.DISCONNECT) + code + properties()
    text = encode_field("text", rng.choice(("", "", "$share/g/")) + rng.choice(_FILTERS))
    options = (qos | rng.choice((0, 8, 16, 32)) * (version == 5)).to_bytes()
    return first, packet_id + properties() + text + options * (packet_type == packets.SUBSCRIBE)


def _check(rng: Random) -> str:
    version = rng.choice((3, 4, 5, 5, 5))
    first, fields = sample_packet(rng, rng.choice(TYPES), version)
    _decode(first, fields, version)
    _check_peek(mutate_bytes(rng, bytes([first]) + packets.with_size_prefix(fields)), version)
    try:
        _decode(first, mutate_bytes(rng, fields), version)
    except MqttError:
        return "refused"
    return "accepted"


def _check_peek(data: bytes, version: int) -> None:
    """Whatever `peek_common_packet` accepts, with or without compiled code, must decode the same."""
    if packet := requests.peek_common_packet(bytearray(data), version):
        first, start, end = next(packets.iter_complete_packets(bytearray(data)))
        if first >> 4 == packets.PUBLISH:
            parts = requests.split_publish(first & 15, data[start:end], version)
        else:
            parts = b"", requests.decode_packet_id(data[start:end]), b"", data[start + 2 : end]
        assert packet == (first, *parts, end)


def _decode(first: int, fields: bytes, version: int) -> None:
    if (kind := first >> 4) == packets.CONNECT:
        reader = MqttPacketReader(fields)
        requests.read_connect(reader, requests.read_protocol_version(reader)[0])
    elif kind == packets.PUBLISH:
        topic, _, data, _ = requests.split_publish(first & 15, fields, version)
        given = MqttPacketReader(data).read_properties(kind) if data else {}
        record = to_envelope("c", first & 15, packets.decode_text(topic), given).serialize_record(
            b""
        )
        stored = Envelope.from_record(Record.FromString(record))
        assert topic_of_key(stored.routing_key).encode() == topic
        assert to_mqtt_properties(stored) == {
            k: v for k, v in given.items() if k not in _NOT_FORWARDED
        }
    elif kind == packets.DISCONNECT:
        requests.decode_reason_and_properties(kind, fields, version)
    else:
        requests.decode_packet_id(fields)
        decode = (
            requests.decode_reason_and_properties
            if kind <= packets.PUBCOMP
            else requests.decode_filters
        )
        decode(kind, fields[2:], version)
