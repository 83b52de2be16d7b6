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

from streamlog.protocols.amqp1.errors import malformed

DEPTH_MAX: Final = 32
VALUES_MAX: Final = 10_000
"""The most elements of lists, maps and arrays that one reader decodes."""


class Symbol(str):
    """An AMQP symbol, which is a name from a fixed vocabulary."""

    __slots__ = ()


class Described(NamedTuple):
    """An AMQP described value, whose descriptor (a number or a symbol) gives its meaning."""

    descriptor: Any
    value: Any


class Encoded(NamedTuple):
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
NUMBERS: Final[dict[str, type]] = {
    name: type(name, (float if "float" in name else int,), {"__slots__": ()})
    for name in _NUMBER_TYPES
} | {"int64": int, "float64": float}
"""The Python class of each AMQP number type, by the messaging core's name for that type."""
_SHORT: Final = {"uint32": (0x52, "B"), "uint64": (0x53, "B"), "int32": (0x54, "b"), "int64": (0x55, "b")}  # fmt: skip
_UNPACK: Final = {
    code: (NUMBERS[name], struct.Struct(f">{form}").unpack_from, struct.calcsize(f">{form}"))
    for name, (code, form) in (*_NUMBER_TYPES.items(), *_SHORT.items())
}
_PACK: Final = {
    NUMBERS[name]: (code, struct.Struct(f">B{form}").pack)
    for name, (code, form) in _NUMBER_TYPES.items()
}
_CONSTANTS: Final = {
    0x40: None, 0x41: True, 0x42: False, 0x43: NUMBERS["uint32"](), 0x44: NUMBERS["uint64"](),
}  # fmt: skip
BINARY: Final = (0xA0, 0xB0)
STRING: Final = (0xA1, 0xB1)
_SYMBOL, _MAP, _ARRAY = (0xA3, 0xB3), (0xC1, 0xD1), (0xE0, 0xF0)
_COMPOUND: Final = (0xC0, 0xD0, *_MAP, *_ARRAY)
_KEPT: Final = (0x73, 0x74, 0x84, 0x94)


class Reader:
    """Reads consecutive values. Its methods raise Amqp1Error."""

    def __init__(self, data: bytes, at: int = 0) -> None:
        self._data, self.at = data, at
        # An array's elements may take no bytes, so a few bytes could otherwise cause much work.
        self._room = min(VALUES_MAX, len(data) + 256)

    def value(self) -> Any:
        """Decode the next value."""
        try:
            return self._value(0)
        except (IndexError, struct.error):
            raise malformed("a value is cut off") from None
        except (ValueError, TypeError):
            raise malformed("a string is not UTF-8, or a map has invalid keys") from None

    def skip(self) -> int:
        """Skip the next value without decoding it, and return the position of its content."""
        while self._data[self.at : self.at + 1] == b"\0":
            self.at += 1
            self._spend(1, 0)
            self.value()
        self.at += 1
        return self._pass(int.from_bytes(self._data[self.at - 1 : self.at]))

    def _pass(self, code: int) -> int:
        """Move past a value whose type code has been read, and return where its content begins."""
        start = self.at
        if code >= 0xA0:
            start += 4 if code & 0x10 else 1
            self.at = start + int.from_bytes(self._data[self.at : start])
        elif code >= 0x50:
            self.at += 1 << (code >> 4) - 5
        if self.at > len(self._data) or code < 0x40:
            raise malformed(f"a value with the code {code:#04x} is cut off or unknown")
        return start

    def _spend(self, count: int, depth: int) -> None:
        """Count decoded elements against the limits on their number and depth. Raises Amqp1Error."""
        self._room -= count
        if self._room < 0 or depth >= DEPTH_MAX:
            why = f"more elements than bytes, more than {VALUES_MAX:,}, or over {DEPTH_MAX} levels"
            raise malformed(f"a value has {why}")

    def _value(self, depth: int, code: int | None = None) -> Any:
        if code is None:
            code = self._data[self.at]
            self.at += 1
        if code in _CONSTANTS:
            return _CONSTANTS[code]
        if code in _UNPACK:
            kind, unpack, size = _UNPACK[code]
            self.at += size
            return kind(unpack(self._data, self.at - size)[0])
        if not code:
            self._spend(1, depth)
            return Described(self._value(depth + 1), self._value(depth + 1))
        if code in _COMPOUND:
            return self._compound(code, depth)
        content = self._data[self._pass(code) : self.at]
        return content.decode() if code in STRING else _simple(code, content)

    def _compound(self, code: int, depth: int) -> Any:
        data, first, start = self._data, self.at, self._pass(code)
        end, self.at = self.at, 2 * start - first
        self._spend(count := int.from_bytes(data[start : self.at]), depth)
        shared = None
        if code in _ARRAY and (count or self.at < end):
            if not data[self.at]:
                self.at += 1
                self._value(depth + 1)
            shared = data[self.at]
            self.at += 1
        items = [self._value(depth + 1, shared) for _ in range(count)]
        if self.at != end:
            raise malformed("the size of a list, a map or an array does not match its elements")
        if code in _ARRAY:
            return Array(items, bytes([code]) + data[first:end])
        return _map_of(items) if code in _MAP else items


def _map_of(items: list[Any]) -> dict[Any, Any]:
    keys = items[::2]
    # A client can choose other keys, such as UUIDs, so that their hashes collide.
    if len(keys) > 100 and not all(isinstance(each, (str, int, bytes)) for each in keys):
        raise malformed("a map with over 100 keys must have text, integers or bytes as its keys")
    return dict(zip(keys, items[1::2], strict=True))


def _simple(code: int, content: bytes) -> Any:
    if code in BINARY:
        return content
    if code in _SYMBOL:
        return Symbol(content.decode())
    if code in _KEPT:
        return Encoded(bytes([code]) + content)
    match code:
        case 0x45:
            return []
        case 0x56:
            return content != b"\0"
        case 0x98:
            return UUID(bytes=content)
    raise malformed(f"{code:#04x} is not the code of a type")


def encode(value: Any) -> bytes:
    """Return the encoding of any value that a Reader can return."""
    if packing := _PACK.get(type(value)):
        return packing[1](packing[0], value)
    match value:
        case None:
            data = b"\x40"
        case bytes():
            data = _sized(0xA0, value)
        case bool():
            data = b"\x41" if value else b"\x42"
        case str():
            data = _sized(0xA3 if type(value) is Symbol else 0xA1, value.encode(errors="replace"))
        case list():
            data = _counted(0xC0, len(value), b"".join(map(encode, value))) if value else b"\x45"
        case dict():
            pairs = [encode(key) + encode(each) for key, each in value.items()]
            data = _counted(0xC1, 2 * len(value), b"".join(pairs))
        case Described(name, inner):
            is_small = isinstance(name, int) and 0 <= name < 256
            data = (bytes([0, 0x53, name]) if is_small else b"\0" + encode(name)) + encode(inner)
        case _:
            data = b"\x98" + value.bytes if isinstance(value, UUID) else value.data
    return data


def symbols(names: list[str]) -> Array:
    """Return an array of symbols."""
    return array_of(Symbol, names)


def array_of(kind: type, values: list[Any]) -> Array:
    """Return an array of symbols, strings, UUIDs, or one of the types in NUMBERS."""
    if kind is UUID:
        code, parts = 0x98, [each.bytes for each in values]
    elif kind in _PACK:
        code, pack = _PACK[kind]
        parts = [pack(code, each)[1:] for each in values]
    else:
        code = 0xB3 if kind is Symbol else 0xB1
        parts = [len(each).to_bytes(4) + each for each in map(str.encode, values)]
    return Array(values, _counted(0xE0, len(values), bytes([code]) + b"".join(parts)))


def _sized(code: int, content: bytes) -> bytes:
    if len(content) < 256:
        return bytes((code, len(content))) + content
    return struct.pack(">BI", code | 0x10, len(content)) + content


def _counted(code: int, count: int, content: bytes) -> bytes:
    return _sized(code, count.to_bytes(1 if len(content) < 255 else 4) + content)
