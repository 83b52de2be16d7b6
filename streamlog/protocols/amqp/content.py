"""Encodes a message's content: one header frame with its properties, and the frames of its body.

| part of a header frame's payload | bytes |
|---|---|
| class id, which is 60, and a weight of 0 | 2 and 2 |
| size of the body | 8 |
| flags that say which properties follow, beginning with the highest bit | 2 |
| the properties | the rest |
"""

from __future__ import annotations

from dataclasses import replace
from struct import Struct
from typing import Final

from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.fields import AmqpFieldReader, encode_field
from streamlog.protocols.amqp.methods import (
    BODY,
    FRAME_BYTES_MAX,
    FRAME_OVERHEAD,
    FRAME_START,
    HEADER,
    encode_frame,
)

BASIC_CLASS_ID: Final = 60
HEADER_START: Final = Struct(">H2xQ")
_HEADER_FRAME_START: Final = Struct(">BHIH2xQ")
OMITTED_COUNT_HEADER: Final = "x-omitted-headers"
_PROPERTY_KINDS: Final = {
    "content_type": "s",
    "content_encoding": "s",
    "headers": "F",
    "delivery_mode": "B",
    "priority": "B",
    "correlation_id": "s",
    "reply_to": "s",
    "expiration": "s",
    "message_id": "s",
    "timestamp": "Q",
    "type": "s",
    "user_id": "s",
    "app_id": "s",
    "cluster_id": "s",
}
_PROPERTIES: Final = [
    (0x8000 >> index, *each) for index, each in enumerate(_PROPERTY_KINDS.items())
]


def decode_envelope(exchange: str, routing_key: str, data: bytes) -> Envelope:
    """Build a message's `Envelope` from the properties in its content header frame. Raises AmqpError."""
    reader = AmqpFieldReader(data)
    if (flags := reader.read_field("H")) & 0b11:
        raise AmqpError(
            AmqpReplyCode.FRAME_ERROR, f"the flags {flags:#06x} name an unknown property"
        )
    properties = {
        name: reader.read_field(field_type)
        for flag, name, field_type in _PROPERTIES
        if flags & flag
    }
    reader.check_no_bytes_left()
    headers = properties.pop("headers", None)
    return Envelope(exchange, routing_key, properties, headers)


def encode_properties(envelope: Envelope) -> bytes:
    """Encode a message's property flags and properties for a content header frame.

    A record from a topic can have more headers than fit in a frame, and clients would disconnect at each
    delivery of that record. So the largest headers are left out, and the header `x-omitted-headers` says
    how many.
    """
    encoded_properties = _encode_all_properties(envelope)
    if (
        excess_bytes := FRAME_OVERHEAD
        + HEADER_START.size
        + len(encoded_properties)
        - FRAME_BYTES_MAX
    ) <= 0:
        return encoded_properties
    kept_headers = dict(envelope.headers or {})
    header_sizes = sorted(
        (len(encode_field("F", {name: kept_headers[name]})) - 4, name) for name in kept_headers
    )
    excess_bytes = excess_bytes + len(encode_field("F", {OMITTED_COUNT_HEADER: 0}))
    header_count = len(kept_headers)
    while excess_bytes > 0:
        header_bytes, name = header_sizes.pop()
        excess_bytes -= header_bytes
        del kept_headers[name]
    return _encode_all_properties(
        replace(
            envelope,
            headers={**kept_headers, OMITTED_COUNT_HEADER: header_count - len(kept_headers)},
        )
    )


def _encode_all_properties(envelope: Envelope) -> bytes:
    values_by_property = {**envelope.properties, "headers": envelope.headers}
    flags = 0
    encoded_properties = b""
    for flag, name, field_type in _PROPERTIES:
        if (value := values_by_property.get(name)) is not None:
            flags |= flag
            encoded_properties += encode_field(field_type, value)
    return flags.to_bytes(2) + encoded_properties


def encode_content_frames(
    channel: int, properties: bytes, body: bytes, frame_bytes_max: int
) -> bytes:
    """Return the header frame and the body frames, each of which has at most `frame_bytes_max`."""
    body_size = len(body)
    body_bytes_per_frame = frame_bytes_max - FRAME_OVERHEAD
    header_start = _HEADER_FRAME_START.pack(
        HEADER, channel, 12 + len(properties), BASIC_CLASS_ID, body_size
    )
    if 0 < body_size <= body_bytes_per_frame:
        body_start = FRAME_START.pack(BODY, channel, body_size)
        return b"".join((header_start, properties, b"\xce", body_start, body, b"\xce"))
    body_frames = (
        encode_frame(BODY, channel, body[piece_start : piece_start + body_bytes_per_frame])
        for piece_start in range(0, body_size, body_bytes_per_frame)
    )
    return b"".join((header_start, properties, b"\xce", *body_frames))
