"""Encodes and decodes the type system of AMQP 1.0 (part 1 of the specification).

A value begins with a one-byte code, whose upper half gives the layout. Numbers are big-endian.

| upper half | what follows the code |
|---|---|
| 0 | a descriptor, and the value that it describes |
| 4 to 9 | 0, 1, 2, 4, 8 or 16 bytes |
| A, B | a size of 1 or 4 bytes, and that many bytes |
| C, D | a size and a count of 1 or 4 bytes each, and the elements of a list or a map |
| E, F | a size, a count, one code, and the elements of an array without their codes |

A decoded value keeps its type. A plain `int` is a long, and a plain `float` is a double.
"""

from __future__ import annotations

import struct
from typing import Any, Final, NamedTuple
from uuid import UUID

from streamlog.protocols.amqp1.errors import malformed_error

DEPTH_MAX: Final = 32
VALUES_MAX: Final = 10_000
"""The most elements of lists, maps and arrays that one reader decodes."""


class Symbol(str):
    """An AMQP symbol, which is a name from a fixed vocabulary."""

    __slots__ = ()


class DescribedValue(NamedTuple):
    """An AMQP described value, whose descriptor (a number or a symbol) gives its meaning."""

    descriptor: Any
    value: Any


class OpaqueAmqpValue(NamedTuple):
    """A value that is passed on without being decoded, such as a decimal or a character."""

    data: bytes


class Array(NamedTuple):
    """An AMQP array: its decoded elements, without their descriptor, and its encoded bytes."""

    elements: list[Any]
    data: bytes


_NUMBER_TYPES: Final = {
    "uint8": (0x50, "B"), "uint16": (0x60, "H"), "uint32": (0x70, "I"), "uint64": (0x80, "Q"),
    "int8": (0x51, "b"), "int16": (0x61, "h"), "int32": (0x71, "i"), "int64": (0x81, "q"),
    "float32": (0x72, "f"), "float64": (0x82, "d"), "timestamp": (0x83, "q"),
}  # fmt: skip
NUMBER_CLASSES: Final[dict[str, type]] = {
    name: type(name, (float if "float" in name else int,), {"__slots__": ()})
    for name in _NUMBER_TYPES
} | {"int64": int, "float64": float}
"""The Python class of each AMQP number type, by the messaging core's name for that type."""
_SHORT_NUMBER_TYPES: Final = {"uint32": (0x52, "B"), "uint64": (0x53, "B"), "int32": (0x54, "b"), "int64": (0x55, "b")}  # fmt: skip
_UNPACKER_BY_CODE: Final = {
    code: (NUMBER_CLASSES[name], struct.Struct(f">{form}").unpack_from, struct.calcsize(f">{form}"))
    for name, (code, form) in (*_NUMBER_TYPES.items(), *_SHORT_NUMBER_TYPES.items())
}
_PACKER_BY_CLASS: Final = {
    NUMBER_CLASSES[name]: (code, struct.Struct(f">B{form}").pack)
    for name, (code, form) in _NUMBER_TYPES.items()
}
_CONSTANTS: Final = {
    0x40: None, 0x41: True, 0x42: False, 0x43: NUMBER_CLASSES["uint32"](), 0x44: NUMBER_CLASSES["uint64"](),
}  # fmt: skip
BINARY_CODES: Final = (0xA0, 0xB0)
STRING_CODES: Final = (0xA1, 0xB1)
_SYMBOL_CODES = (0xA3, 0xB3)
_MAP_CODES = (0xC1, 0xD1)
_ARRAY_CODES = (0xE0, 0xF0)
_COMPOUND_CODES: Final = (0xC0, 0xD0, *_MAP_CODES, *_ARRAY_CODES)
_OPAQUE_CODES: Final = (0x73, 0x74, 0x84, 0x94)


class Amqp1ValueReader:
    """Decodes AMQP 1.0 values from bytes, one after another. Malformed data raises Amqp1Error."""

    def __init__(self, data: bytes, at: int = 0) -> None:
        self._data = data
        self.position = at
        # An array's elements may take no bytes, so a few bytes could otherwise cause much work.
        self._remaining_element_budget = min(VALUES_MAX, len(data) + 256)

    def read_value(self) -> Any:
        """Decode the next value."""
        try:
            return self._decode_value(0)
        except (IndexError, struct.error):
            raise malformed_error("a value is cut off") from None
        except (ValueError, TypeError):
            raise malformed_error("a string is not UTF-8, or a map has invalid keys") from None

    def skip_value(self) -> int:
        """Skip the next value without decoding it, and return the position of its content."""
        while self._data[self.position : self.position + 1] == b"\0":
            self.position += 1
            self._count_elements(1, 0)
            self.read_value()
        self.position += 1
        return self._skip_content(int.from_bytes(self._data[self.position - 1 : self.position]))

    def _skip_content(self, type_code: int) -> int:
        """Move past a value whose type code has been read, and return where its content begins."""
        content_start = self.position
        if type_code >= 0xA0:
            content_start += 4 if type_code & 0x10 else 1
            self.position = content_start + int.from_bytes(
                self._data[self.position : content_start]
            )
        elif type_code >= 0x50:
            self.position += 1 << (type_code >> 4) - 5
        if self.position > len(self._data) or type_code < 0x40:
            raise malformed_error(f"a value with the code {type_code:#04x} is cut off or unknown")
        return content_start

    def _count_elements(self, count: int, depth: int) -> None:
        """Count decoded elements against the limits on their number and depth. Raises Amqp1Error."""
        self._remaining_element_budget -= count
        if self._remaining_element_budget < 0 or depth >= DEPTH_MAX:
            problem = (
                f"more elements than bytes, more than {VALUES_MAX:,}, or over {DEPTH_MAX} levels"
            )
            raise malformed_error(f"a value has {problem}")

    def _decode_value(self, depth: int, type_code: int | None = None) -> Any:
        if type_code is None:
            type_code = self._data[self.position]
            self.position += 1
        if type_code in _CONSTANTS:
            return _CONSTANTS[type_code]
        if type_code in _UNPACKER_BY_CODE:
            number_class, unpack, size = _UNPACKER_BY_CODE[type_code]
            self.position += size
            return number_class(unpack(self._data, self.position - size)[0])
        if not type_code:
            self._count_elements(1, depth)
            return DescribedValue(self._decode_value(depth + 1), self._decode_value(depth + 1))
        if type_code in _COMPOUND_CODES:
            return self._decode_compound(type_code, depth)
        content = self._data[self._skip_content(type_code) : self.position]
        return (
            content.decode() if type_code in STRING_CODES else _decode_primitive(type_code, content)
        )

    def _decode_compound(self, type_code: int, depth: int) -> Any:
        data = self._data
        size_position = self.position
        content_start = self._skip_content(type_code)
        end = self.position
        self.position = 2 * content_start - size_position
        self._count_elements(count := int.from_bytes(data[content_start : self.position]), depth)
        element_code = None
        if type_code in _ARRAY_CODES and (count or self.position < end):
            if not data[self.position]:
                self.position += 1
                self._decode_value(depth + 1)
            element_code = data[self.position]
            self.position += 1
        elements = [self._decode_value(depth + 1, element_code) for _ in range(count)]
        if self.position != end:
            raise malformed_error(
                "the size of a list, a map or an array does not match its elements"
            )
        if type_code in _ARRAY_CODES:
            return Array(elements, bytes([type_code]) + data[size_position:end])
        return _items_to_map(elements) if type_code in _MAP_CODES else elements


def _items_to_map(keys_and_values: list[Any]) -> dict[Any, Any]:
    keys = keys_and_values[::2]
    # A client can choose other keys, such as UUIDs, so that their hashes collide.
    if len(keys) > 100 and not all(isinstance(key, (str, int, bytes)) for key in keys):
        raise malformed_error(
            "a map with over 100 keys must have text, integers or bytes as its keys"
        )
    return dict(zip(keys, keys_and_values[1::2], strict=True))


def _decode_primitive(code: int, content: bytes) -> Any:
    if code in BINARY_CODES:
        return content
    if code in _SYMBOL_CODES:
        return Symbol(content.decode())
    if code in _OPAQUE_CODES:
        return OpaqueAmqpValue(bytes([code]) + content)
    match code:
        case 0x45:
            return []
        case 0x56:
            return content != b"\0"
        case 0x98:
            return UUID(bytes=content)
    raise malformed_error(f"{code:#04x} is not the code of a type")


def encode(value: Any) -> bytes:
    """Encode a Python value in AMQP 1.0's type system. Any value from `Amqp1ValueReader` is accepted."""
    if code_and_packer := _PACKER_BY_CLASS.get(type(value)):
        return code_and_packer[1](code_and_packer[0], value)
    match value:
        case None:
            encoded_value = b"\x40"
        case bytes():
            encoded_value = _encode_variable_width(0xA0, value)
        case bool():
            encoded_value = b"\x41" if value else b"\x42"
        case str():
            encoded_value = _encode_variable_width(
                0xA3 if type(value) is Symbol else 0xA1, value.encode(errors="replace")
            )
        case list():
            encoded_value = (
                _encode_compound(0xC0, len(value), b"".join(map(encode, value)))
                if value
                else b"\x45"
            )
        case dict():
            encoded_entries = [
                encode(key) + encode(entry_value) for key, entry_value in value.items()
            ]
            encoded_value = _encode_compound(0xC1, 2 * len(value), b"".join(encoded_entries))
        case DescribedValue(descriptor, described_value):
            is_one_byte_descriptor = isinstance(descriptor, int) and 0 <= descriptor < 256
            encoded_value = (
                bytes([0, 0x53, descriptor])
                if is_one_byte_descriptor
                else b"\0" + encode(descriptor)
            ) + encode(described_value)
        case _:
            encoded_value = b"\x98" + value.bytes if isinstance(value, UUID) else value.data
    return encoded_value


def symbol_array(names: list[str]) -> Array:
    """Build an AMQP array of symbols from these names."""
    return array_of(Symbol, names)


def array_of(element_type: type, values: list[Any]) -> Array:
    """Build an AMQP array. `element_type` is the elements' type: Symbol, str, UUID or one of NUMBER_CLASSES."""
    if element_type is UUID:
        code = 0x98
        encoded_elements = [value.bytes for value in values]
    elif element_type in _PACKER_BY_CLASS:
        code, pack = _PACKER_BY_CLASS[element_type]
        encoded_elements = [pack(code, value)[1:] for value in values]
    else:
        code = 0xB3 if element_type is Symbol else 0xB1
        encoded_elements = [
            len(encoded_text).to_bytes(4) + encoded_text for encoded_text in map(str.encode, values)
        ]
    return Array(
        values, _encode_compound(0xE0, len(values), bytes([code]) + b"".join(encoded_elements))
    )


def _encode_variable_width(code: int, content: bytes) -> bytes:
    if len(content) < 256:
        return bytes((code, len(content))) + content
    return struct.pack(">BI", code | 0x10, len(content)) + content


def _encode_compound(code: int, count: int, content: bytes) -> bytes:
    return _encode_variable_width(code, count.to_bytes(1 if len(content) < 255 else 4) + content)
