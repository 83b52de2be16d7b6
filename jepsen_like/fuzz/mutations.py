"""These functions make small random changes to valid bytes, text and protobuf messages."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

_WORDS: Final = (
    *(bytes([byte]) for byte in b"\0\n\r\t \"'\\,=.:@/-_*+?%|()[]{}09aZ\x7f\x80\xff"),
    *(word.encode() for word in ("é", "İ", "²", "٣", "😀", "\ufeff", "\u2028", "..", "__", "=2C")),
    *(b"-1", b"1e999", b"NaN", b"0x", b"\\ud800", b"\xed\xa0\x80", b"\xff\xff\xff\xff"),
)
_REPEATS: Final = (2, 2, 3, 3, 16, 64, 256, 1_100, 5_000)
"""Repeat counts that exceed name lengths, Python's recursion limit, and `int`'s limit on digits."""
_RANGES: Final = {
    FieldDescriptor.CPPTYPE_INT32: (-(2**31), 2**31),
    FieldDescriptor.CPPTYPE_INT64: (-(2**63), 2**63),
    FieldDescriptor.CPPTYPE_UINT32: (0, 2**32),
    FieldDescriptor.CPPTYPE_UINT64: (0, 2**64),
    FieldDescriptor.CPPTYPE_ENUM: (-1, 10),
}
_COPIED_BYTES_MAX: Final = 64 << 10


def _few(rng: Random) -> range:
    return range(rng.choice((1, 1, 1, 2, 2, 4)))


def mutate_bytes(rng: Random, data: bytes) -> bytes:
    """Return the data with bits flipped, parts dropped, repeated or replaced, or the end cut off."""
    for _ in _few(rng):
        start = rng.randint(0, len(data))
        end = start + rng.choice((0, 1, 1, 1, 2, 4, 8))
        part = data[start:end]
        match rng.randrange(9):
            case 0 | 1:
                part = bytes(byte ^ 1 << rng.randrange(8) for byte in part)
            case 2:
                part = b""
            case 3:
                part = (part or rng.choice(_WORDS)) * rng.choice(_REPEATS)
            case 4:
                part = data[rng.randint(0, len(data)) :][: rng.randrange(32)]
            case 5:
                part = rng.choice(_WORDS)
            case 6:
                part = rng.randbytes(len(part) or 2)
            case 7 if part:  # A longer encoding of the same varint.
                part = bytes([part[0] | 0x80, 0]) + part[1:]
            case _:
                end = len(data)
        data = data[:start] + part + data[end:]
    return data


def mutate_text(rng: Random, text: str, errors: str = "ignore") -> str:
    """Return mutated text. Use "surrogateescape" for text that may hold any bytes, like arguments."""
    return mutate_bytes(rng, text.encode(errors=errors)).decode(errors=errors)


def mutate_number(rng: Random, number: int, start: int, end: int) -> int:
    """Return a number in [start, end) that is near `number`, zero, a bound or a power of two."""
    near = rng.choice((number, 0, end, 1 << rng.randrange(end.bit_length())))
    return (near + rng.randint(-2, 2) - start) % (end - start) + start


def mutate_fields(rng: Random, message: Message) -> None:
    """Set, clear or repeat a few fields, at any depth."""
    for _ in _few(rng):
        if places := list(_places(message)):
            _mutate_field(rng, *rng.choice(places))


def mutate_message(rng: Random, sample: Message) -> bytes:
    """Return a mutated, serialized copy of a message. One in five is mutated as bytes."""
    if rng.random() < 0.2:
        return mutate_bytes(rng, sample.SerializeToString(deterministic=True))
    message = type(sample)()
    message.CopyFrom(sample)
    mutate_fields(rng, message)
    return message.SerializeToString(deterministic=True)


def _is_map(field: Any) -> bool:
    return bool(field.message_type and field.message_type.GetOptions().map_entry)


def _places(message: Message) -> Iterator[tuple[Message, Any]]:
    yield from ((message, field) for field in message.DESCRIPTOR.fields)
    for field, value in message.ListFields():
        if field.message_type and not _is_map(field):
            for inner in [value] if isinstance(value, Message) else value[:8]:
                yield from _places(inner)


def _mutate_field(rng: Random, message: Message, field: Any) -> None:
    value = getattr(message, field.name)
    if rng.random() < 0.1:
        message.ClearField(field.name)
    elif isinstance(value, int | float | str | bytes):
        setattr(message, field.name, _scalar(rng, field, value))
    elif isinstance(value, Message):
        mutate_fields(rng, value)
    elif _is_map(field):
        key, text = rng.choice(sorted(value.items()) or [("", "")])
        value[rng.choice((key, key, mutate_text(rng, key)))] = mutate_text(rng, text)
    elif value and rng.random() < 0.5:
        copies = min(rng.choice(_REPEATS), _COPIED_BYTES_MAX // message.ByteSize())
        value.extend([rng.choice(value)] * copies)
    elif field.message_type:
        mutate_fields(rng, value.add())
    else:
        value.append(_scalar(rng, field, value.pop() if value else None))


def _scalar(rng: Random, field: Any, value: Any) -> object:
    match field.type:
        case FieldDescriptor.TYPE_BOOL:
            return not value
        case FieldDescriptor.TYPE_DOUBLE:
            return float(rng.choice(("nan", "inf", "-inf", "0", "1e308")))
        case FieldDescriptor.TYPE_STRING:
            return mutate_text(rng, value or "")
        case FieldDescriptor.TYPE_BYTES:
            return mutate_bytes(rng, value or b"")
    return mutate_number(rng, value or 0, *_RANGES[field.cpp_type])
