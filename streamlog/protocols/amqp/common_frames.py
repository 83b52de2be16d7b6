"""Splits and builds the frames that a busy connection sends for every message.

Each function uses the compiled code if it is loaded, and is otherwise that code's reference. A
function that splits frames returns None for anything unusual, incomplete or wrong. The dispatcher
then handles those frames one by one, and reports any error.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from streamlog.extensions import compiled_wire
from streamlog.protocols.amqp.content import BASIC_CLASS_ID, HEADER_START, encode_content_frames
from streamlog.protocols.amqp.methods import (
    BODY,
    FRAME_END,
    FRAME_START,
    HEADER,
    METHOD,
    METHODS,
    encode_frame,
)

PUBLISH_METHOD_ID: Final = METHODS["basic.publish"].id.to_bytes(4)
ACK_FRAME: Final = Struct(">BHIIQBB")
_ACK_START: Final = METHOD, 13, METHODS["basic.ack"].id
"""The frame type, the payload's size and the method id of a `basic.ack`."""
_TAG_AND_REDELIVERED: Final = Struct(">Q?")

WholeMessage = tuple[int, bytes, bytes, bytes, int]
"""A message's channel, the payload of its `basic.publish`, its properties, its body, and its frames' size."""


def peek_message(buffer: bytearray, payload_bytes_max: int) -> WholeMessage | None:
    """Split the `basic.publish` at the start of the buffer, if its header and its whole body follow.

    The body must be empty or have one frame.
    """
    if codec := compiled_wire.codec:
        return codec.amqp_message(buffer, payload_bytes_max)
    payloads = list[bytes]()
    channel = int.from_bytes(buffer[1:3])
    end = body_size = 0
    for frame_type in METHOD, HEADER, BODY:
        if (start := end + FRAME_START.size) > len(buffer):
            return None
        *type_and_channel, size = FRAME_START.unpack_from(buffer, end)
        if (
            type_and_channel != [frame_type, channel]
            or size > payload_bytes_max
            or (end := start + size + 1) > len(buffer)
            or buffer[end - 1] != FRAME_END
        ):
            return None
        payloads.append(payload := bytes(buffer[start : end - 1]))
        if frame_type == METHOD and not payload.startswith(PUBLISH_METHOD_ID):
            return None
        if frame_type == HEADER:
            if size < HEADER_START.size:
                return None
            class_id, body_size = HEADER_START.unpack_from(payload)
            if class_id != BASIC_CLASS_ID:
                return None
            if not body_size:
                payloads.append(b"")
                break
    method, header, body = payloads
    properties = header[HEADER_START.size :]
    return (channel, method, properties, body, end) if len(body) == body_size else None


def peek_acks(buffer: bytearray, count_max: int) -> tuple[int, int, int] | None:
    """Return the channel, the first delivery tag and the number of the acks at the start of the buffer.

    The result covers only acks of one channel that have consecutive tags, and do not have `multiple`.
    """
    if codec := compiled_wire.codec:
        return codec.amqp_acks(buffer, count_max)
    first_channel = first_tag = count = 0
    while count < count_max and (count + 1) * ACK_FRAME.size <= len(buffer):
        frame_type, channel, size, method_id, tag, flags, end = ACK_FRAME.unpack_from(
            buffer, count * ACK_FRAME.size
        )
        if not count:
            first_channel = channel
            first_tag = tag
        is_single_ack = (frame_type, size, method_id) == _ACK_START and not flags
        if not is_single_ack or (channel, tag, end) != (
            first_channel,
            first_tag + count,
            FRAME_END,
        ):
            break
        count += 1
    return (first_channel, first_tag, count) if count else None


def encode_delivery(
    channel: int,
    method_start: bytes,
    delivery_tag: int,
    redelivered: bool,
    routing: bytes,
    properties: bytes,
    body: bytes,
    frame_bytes_max: int,
    /,
) -> bytes:
    """Return the frames of one `basic.deliver` with its content.

    `method_start` has the method's id and the consumer tag, and `routing` the exchange and the routing key.
    """
    if (codec := compiled_wire.codec) and (
        frames := codec.amqp_delivery(
            channel,
            method_start,
            delivery_tag,
            redelivered,
            routing,
            properties,
            body,
            frame_bytes_max,
        )
    ):
        return frames
    method = method_start + _TAG_AND_REDELIVERED.pack(delivery_tag, redelivered) + routing
    return encode_frame(METHOD, channel, method) + encode_content_frames(
        channel, properties, body, frame_bytes_max
    )
