"""Defines the methods of AMQP 0-9-1, with RabbitMQ's extensions, and encodes their frames.

| part of a frame | bytes |
|---|---|
| type | 1 |
| channel | 2 |
| size of the payload | 4 |
| payload; that of a method is its class id (2), its method id (2) and its arguments | size |
| 0xCE | 1 |

Numbers are big-endian. Consecutive bits share a byte, beginning with its lowest bit.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Any, Final

from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.fields import AmqpFieldReader, encode_field

PROTOCOL_HEADER: Final = b"AMQP\x00\x00\x09\x01"
METHOD = 1
HEADER = 2
BODY = 3
HEARTBEAT = 8
FRAME_NAMES: Final = {
    METHOD: "a method",
    HEADER: "a content header",
    BODY: "a content body",
    HEARTBEAT: "a heartbeat",
}
FRAME_START: Final = struct.Struct(">BHI")
FRAME_BYTES_MAX: Final = 128 << 10
FRAME_END: Final = 0xCE
FRAME_OVERHEAD: Final = FRAME_START.size + 1

_TUNE_ARGUMENTS: Final = "channel_max:H frame_max:I heartbeat:H"
_CLOSE_ARGUMENTS: Final = "reply_code:H reply_text:s class_id:H method_id:H"
_EXCHANGE_BIND_ARGUMENTS: Final = "_:H destination:s source:s routing_key:s nowait arguments:F"
# fmt: off
_METHOD_TABLE: Final = (
    (10, 10, "connection.start", "version_major:B version_minor:B server_properties:F mechanisms:S locales:S"),
    (10, 11, "connection.start-ok", "client_properties:F mechanism:s response:S locale:s"),
    (10, 30, "connection.tune", _TUNE_ARGUMENTS),
    (10, 31, "connection.tune-ok", _TUNE_ARGUMENTS),
    (10, 40, "connection.open", "virtual_host:s _:s _"),
    (10, 41, "connection.open-ok", "_:s"),
    (10, 50, "connection.close", _CLOSE_ARGUMENTS),
    (10, 51, "connection.close-ok", ""),
    (10, 60, "connection.blocked", "reason:s"),
    (10, 61, "connection.unblocked", ""),
    (10, 70, "connection.update-secret", "new_secret:S reason:s"),
    (10, 71, "connection.update-secret-ok", ""),
    (20, 10, "channel.open", "_:s"),
    (20, 11, "channel.open-ok", "_:S"),
    (20, 20, "channel.flow", "active"),
    (20, 21, "channel.flow-ok", "active"),
    (20, 40, "channel.close", _CLOSE_ARGUMENTS),
    (20, 41, "channel.close-ok", ""),
    (40, 10, "exchange.declare", "_:H exchange:s exchange_type:s passive durable auto_delete internal nowait arguments:F"),
    (40, 11, "exchange.declare-ok", ""),
    (40, 20, "exchange.delete", "_:H exchange:s if_unused nowait"),
    (40, 21, "exchange.delete-ok", ""),
    (40, 30, "exchange.bind", _EXCHANGE_BIND_ARGUMENTS),
    (40, 31, "exchange.bind-ok", ""),
    (40, 40, "exchange.unbind", _EXCHANGE_BIND_ARGUMENTS),
    (40, 51, "exchange.unbind-ok", ""),
    (50, 10, "queue.declare", "_:H queue:s passive durable exclusive auto_delete nowait arguments:F"),
    (50, 11, "queue.declare-ok", "queue:s message_count:I consumer_count:I"),
    (50, 20, "queue.bind", "_:H queue:s exchange:s routing_key:s nowait arguments:F"),
    (50, 21, "queue.bind-ok", ""),
    (50, 30, "queue.purge", "_:H queue:s nowait"),
    (50, 31, "queue.purge-ok", "message_count:I"),
    (50, 40, "queue.delete", "_:H queue:s if_unused if_empty nowait"),
    (50, 41, "queue.delete-ok", "message_count:I"),
    (50, 50, "queue.unbind", "_:H queue:s exchange:s routing_key:s arguments:F"),
    (50, 51, "queue.unbind-ok", ""),
    (60, 10, "basic.qos", "prefetch_size:I prefetch_count:H global_"),
    (60, 11, "basic.qos-ok", ""),
    (60, 20, "basic.consume", "_:H queue:s consumer_tag:s no_local no_ack exclusive nowait arguments:F"),
    (60, 21, "basic.consume-ok", "consumer_tag:s"),
    (60, 30, "basic.cancel", "consumer_tag:s nowait"),
    (60, 31, "basic.cancel-ok", "consumer_tag:s"),
    (60, 40, "basic.publish", "_:H exchange:s routing_key:s mandatory immediate"),
    (60, 50, "basic.return", "reply_code:H reply_text:s exchange:s routing_key:s"),
    (60, 60, "basic.deliver", "consumer_tag:s delivery_tag:Q redelivered exchange:s routing_key:s"),
    (60, 70, "basic.get", "_:H queue:s no_ack"),
    (60, 71, "basic.get-ok", "delivery_tag:Q redelivered exchange:s routing_key:s message_count:I"),
    (60, 72, "basic.get-empty", "_:s"),
    (60, 80, "basic.ack", "delivery_tag:Q multiple"),
    (60, 90, "basic.reject", "delivery_tag:Q requeue"),
    (60, 100, "basic.recover-async", "requeue"),
    (60, 110, "basic.recover", "requeue"),
    (60, 111, "basic.recover-ok", ""),
    (60, 120, "basic.nack", "delivery_tag:Q multiple requeue"),
    (85, 10, "confirm.select", "nowait"),
    (85, 11, "confirm.select-ok", ""),
    (90, 10, "tx.select", ""),
    (90, 11, "tx.select-ok", ""),
    (90, 20, "tx.commit", ""),
    (90, 21, "tx.commit-ok", ""),
    (90, 30, "tx.rollback", ""),
    (90, 31, "tx.rollback-ok", ""),
)
"""The class id, method id, name and arguments of each AMQP method.

An argument is NAME:KIND, with the kinds that the module `fields` lists, or only NAME for a bit.
The name `_` marks a reserved argument.
"""
# fmt: on
_RESERVED_FIELD_VALUES: Final = {"H": 0, "s": "", "S": b"", "": False}


@dataclass(frozen=True, slots=True)
class AmqpMethodDefinition:
    """The definition of one AMQP method, such as `basic.publish`."""

    name: str
    id: int
    """The AMQP class id in the upper 16 bits and the method id in the lower 16 bits.

    These are the first four bytes of a method frame's payload.
    """
    fields: tuple[tuple[str, str], ...]
    """The name of each argument and its type letter, such as "s" for a short string or "" for a bit."""


METHODS: Final = {
    name: AmqpMethodDefinition(
        name, group << 16 | number, tuple(f.partition(":")[::2] for f in fields.split())
    )
    for group, number, name, fields in _METHOD_TABLE
}
_METHODS_BY_ID: Final = {method.id: method for method in METHODS.values()}


def decode_method(payload: bytes) -> tuple[str, dict[str, Any]]:
    """Decode a method frame's payload into the method's name and its arguments. Raises AmqpError."""
    reader = AmqpFieldReader(payload)
    if (method := _METHODS_BY_ID.get(class_and_method_id := reader.read_field("I"))) is None:
        raise AmqpError(
            AmqpReplyCode.FRAME_ERROR,
            f"class {class_and_method_id >> 16} has no method {class_and_method_id & 0xFFFF}",
        )
    arguments: dict[str, Any] = {}
    bit_flags = bit_mask = 0
    for name, field_type in method.fields:
        if field_type:
            arguments[name] = reader.read_field(field_type)
            bit_mask = 0
        else:
            bit_flags, bit_mask = (
                (bit_flags, bit_mask << 1) if bit_mask else (reader.read_field("B"), 1)
            )
            arguments[name] = bool(bit_flags & bit_mask)
    reader.check_no_bytes_left()
    arguments.pop("_", None)
    return method.name, arguments


def encode_method_frame(channel: int, name: str, *arguments: object) -> bytes:
    """Encode an AMQP method as a frame. Pass its arguments in wire order, without the reserved ones."""
    method = METHODS[name]
    values = iter(arguments)
    payload = bytearray(method.id.to_bytes(4))
    bit_mask = 0
    for field_name, field_type in method.fields:
        value = _RESERVED_FIELD_VALUES[field_type] if field_name == "_" else next(values)
        bit_mask = 0 if field_type else bit_mask << 1 or 1
        if field_type:
            payload += encode_field(field_type, value)
        elif bit_mask == 1:
            payload.append(bool(value))
        elif value:
            payload[-1] |= bit_mask
    return encode_frame(METHOD, channel, bytes(payload))


def encode_frame(kind: int, channel: int, payload: bytes) -> bytes:
    """Wrap a payload in an AMQP frame of the given type: method, content header, body or heartbeat."""
    return b"%b%b\xce" % (FRAME_START.pack(kind, channel, len(payload)), payload)
