"""Encodes and decodes frames, and the composite types that they and messages consist of.

| part of a frame | bytes |
|---|---|
| size of the whole frame | 4 |
| offset of the performative, in units of 4 bytes | 1 |
| type, which is 0 for AMQP and 1 for SASL | 1 |
| channel | 2 |
| performative, and for a transfer a piece of the message | the rest, which a heartbeat lacks |
"""

from __future__ import annotations

from struct import Struct
from types import SimpleNamespace
from typing import Any, Final

from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error, malformed_error
from streamlog.protocols.amqp1.values import (
    NUMBER_CLASSES,
    Amqp1ValueReader,
    Array,
    DescribedValue,
    Symbol,
    encode,
    symbol_array,
)

AMQP_HEADER: Final = b"AMQP\x00\x01\x00\x00"
SASL_HEADER: Final = b"AMQP\x03\x01\x00\x00"
FRAME_START: Final = Struct(">IBBH")
HEARTBEAT: Final = FRAME_START.pack(8, 2, 0, 0)
FRAME_BYTES_MIN: Final = 512
FRAME_BYTES_MAX: Final = 128 << 10
SERIAL_MASK: Final = (1 << 32) - 1
"""The bit mask that makes AMQP 1.0 delivery ids and delivery counts wrap around at 32 bits."""

_TYPE_BY_LETTER: Final[dict[str, type]] = {
    "B": NUMBER_CLASSES["uint8"], "H": NUMBER_CLASSES["uint16"], "I": NUMBER_CLASSES["uint32"], "Q": NUMBER_CLASSES["uint64"],
    "T": NUMBER_CLASSES["timestamp"], "?": bool, "s": str, "y": Symbol, "b": bytes, "m": dict,
    "Y": Array, "C": DescribedValue, "*": object,
}  # fmt: skip
"""The Python type for each letter in `_COMPOSITES`.

Y stands for any number of symbols, and C for a composite. A trailing ! marks a mandatory field.
"""
_TERMINUS_FIELDS: Final = (
    "address:s durable:I expiry_policy:y timeout:I dynamic:? node_properties:m"
)
_CAPABILITY_FIELDS: Final = "offered:Y desired:Y properties:m"
_COMPOSITES: Final = {
    0x10: "open container_id:s! hostname:s max_frame_size:I channel_max:H idle_time_out:I"
    f" outgoing_locales:Y incoming_locales:Y {_CAPABILITY_FIELDS}",
    0x11: "begin remote_channel:H next_outgoing_id:I! incoming_window:I! outgoing_window:I!"
    f" handle_max:I {_CAPABILITY_FIELDS}",
    0x12: "attach name:s! handle:I! is_receiver:?! snd_settle_mode:B rcv_settle_mode:B source:C"
    " target:C unsettled:m incomplete_unsettled:? initial_delivery_count:I max_message_size:Q"
    f" {_CAPABILITY_FIELDS}",
    0x13: "flow next_incoming_id:I incoming_window:I! next_outgoing_id:I! outgoing_window:I!"
    " handle:I delivery_count:I link_credit:I available:I drain:? echo:? properties:m",
    0x14: "transfer handle:I! delivery_id:I delivery_tag:b message_format:I settled:? more:?"
    " rcv_settle_mode:B state:C resume:? aborted:? batchable:?",
    0x15: "disposition is_receiver:?! first:I! last:I settled:? state:C batchable:?",
    0x16: "detach handle:I! closed:? error:C",
    0x17: "end error:C",
    0x18: "close error:C",
    0x1D: "error condition:y! description:s info:m",
    0x23: "received section_number:I section_offset:Q",
    0x24: "accepted",
    0x25: "rejected error:C",
    0x26: "released",
    0x27: "modified delivery_failed:? undeliverable_here:? annotations:m",
    0x28: f"source {_TERMINUS_FIELDS} distribution_mode:y filter:m default_outcome:C outcomes:Y"
    " capabilities:Y",
    0x29: f"target {_TERMINUS_FIELDS} capabilities:Y",
    0x30: "coordinator capabilities:Y",
    0x31: "declare global_id:*",
    0x32: "discharge txn_id:b! fail:?",
    0x33: "declared txn_id:b!",
    0x34: "transactional-state txn_id:b! outcome:C",
    0x40: "sasl-mechanisms mechanisms:Y",
    0x41: "sasl-init mechanism:y! response:b hostname:s",
    0x42: "sasl-challenge challenge:b!",
    0x43: "sasl-response response:b!",
    0x44: "sasl-outcome code:B! data:b",
    0x70: "header durable:? priority:B ttl:I first_acquirer:? delivery_count:I",
    0x73: "properties message_id:* user_id:b to:s subject:s reply_to:s correlation_id:*"
    " content_type:y content_encoding:y absolute_expiry_time:T creation_time:T group_id:s"
    " group_sequence:I reply_to_group_id:s",
}


class Composite(SimpleNamespace):
    """A decoded AMQP 1.0 composite, such as a performative, with an attribute for each field.

    An absent field is None, or () if it holds symbols.
    """

    kind: str


class _CompositeLayout:
    """The descriptor code, name and fields of one composite type, parsed from `_COMPOSITES`."""

    def __init__(self, code: int, text: str) -> None:
        self.code, (self.kind, *field_specs) = code, text.split()
        type_letters_by_field = dict(field_spec.split(":") for field_spec in field_specs)
        self.fields = [
            (name, _TYPE_BY_LETTER[type_letters[0]])
            for name, type_letters in type_letters_by_field.items()
        ]
        self.mandatory_fields = [
            name for name, form in type_letters_by_field.items() if "!" in form
        ]
        default_values = {
            name: () if form == "Y" else None for name, form in type_letters_by_field.items()
        }
        self.composite_class: type[Composite] = type(
            self.kind, (Composite,), {**default_values, "kind": self.kind}
        )


_LAYOUT_BY_KIND: Final = {
    each.kind: each for each in map(_CompositeLayout, _COMPOSITES, _COMPOSITES.values())
}
_LAYOUT_BY_DESCRIPTOR: Final = {
    key: each for each in _LAYOUT_BY_KIND.values() for key in (each.code, f"amqp:{each.kind}:list")
}


def parse_composite(value: Any) -> Composite:
    """Convert a decoded described list to a `Composite`, and check its fields. Raises Amqp1Error."""
    is_described = type(value) is DescribedValue and isinstance(value.descriptor, (int, str))
    layout = _LAYOUT_BY_DESCRIPTOR.get(value.descriptor) if is_described else None
    if layout is None or type(value.value) is not list:
        raise malformed_error(f"{value!a:.80} is not a composite of a known type")
    values_by_name = vars(composite := layout.composite_class())
    for (name, field_type), field_value in zip(layout.fields, value.value, strict=False):
        if field_value is None:
            continue
        if field_type is Array:
            values_by_name[name] = (
                field_value.elements if type(field_value) is Array else [field_value]
            )
            is_valid = all(isinstance(element, str) for element in values_by_name[name])
        else:
            values_by_name[name] = (
                parse_composite(field_value) if field_type is DescribedValue else field_value
            )
            is_valid = isinstance(field_value, field_type)
        if not is_valid:
            raise malformed_error(
                f"{name} of {layout.kind} is {field_value!a:.60}, which is no {field_type.__name__}"
            )
    for name in layout.mandatory_fields:
        if name not in values_by_name:
            raise malformed_error(f"{layout.kind} lacks the mandatory field {name}")
    return composite


def build_composite(kind: str, /, **fields: Any) -> DescribedValue:
    """Build an AMQP composite value, such as `source` or `attach`, that is ready for `encode`.

    Each keyword argument is a field, and is converted to that field's AMQP type.
    """
    layout = _LAYOUT_BY_KIND[kind]
    values = list[Any]()
    for name, form in layout.fields:
        if not fields:
            break
        if isinstance(value := fields.pop(name, None), Composite):
            value = build_composite(value.kind, **vars(value))
        elif not (value is None or isinstance(value, form)):
            value = symbol_array(value) if form is Array else form(value)
        values.append(value)
    assert not fields, fields
    return DescribedValue(layout.code, values)


def build_error_composite(error: Amqp1Error) -> DescribedValue:
    """Convert an error to AMQP's `error` type. Its text is cut to fit the smallest allowed frame."""
    text = str(error).encode(errors="replace")[:380].decode(errors="ignore")
    info = {Symbol("invalid-field"): Symbol(error.field)} if error.field else None
    return build_composite("error", condition=error.code.value, description=text, info=info)


def encode_frame(channel: int, kind: str, payload: bytes = b"", /, **fields: Any) -> bytes:
    """Encode a performative, such as `attach` or `transfer`, and an optional payload as one frame."""
    body = encode(build_composite(kind, **fields)) + payload
    return FRAME_START.pack(8 + len(body), 2, kind.startswith("sasl"), channel) + body


def encode_frame_with_all_fields(
    channel: int, performative: str, payload: bytes = b"", /, **fields: Any
) -> bytes:
    """Encode a frame including its trailing null fields, which some clients require."""
    return encode_frame(
        channel,
        performative,
        payload,
        **{_LAYOUT_BY_KIND[performative].fields[-1][0]: None} | fields,
    )


def decode_frame(data: bytes) -> tuple[int, Composite | None, bytes]:
    """Return the channel, performative and payload of a whole frame. Raises Amqp1Error."""
    size, data_offset_words, frame_type, channel = FRAME_START.unpack_from(data)
    if not 8 <= 4 * data_offset_words <= size:
        raise Amqp1Error(
            Amqp1Condition.FRAMING_ERROR,
            f"the data offset {data_offset_words} is outside its frame",
        )
    if 4 * data_offset_words == size:
        return channel, None, b""
    frame = parse_composite((reader := Amqp1ValueReader(data, 4 * data_offset_words)).read_value())
    if frame_type != frame.kind.startswith("sasl"):
        raise Amqp1Error(
            Amqp1Condition.FRAMING_ERROR, f"{frame.kind} has the frame type {frame_type}"
        )
    return channel, frame, data[reader.position :]
