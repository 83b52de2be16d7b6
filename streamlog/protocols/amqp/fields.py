"""Encodes the fields of methods and of message properties, and the values in their tables.

| kind of field | encoding | Python's type |
|---|---|---|
| B, H, I, Q | an unsigned integer of 1, 2, 4 or 8 bytes | int |
| s | a length of one byte, and text | str |
| S | a length of four bytes, and data | bytes |
| F | a length of four bytes, and pairs of a name (s) and a value | Table |

A value begins with a letter for its type. The letters are RabbitMQ's, which all clients use, and
not those of the specification.
"""

from __future__ import annotations

from struct import Struct
from typing import Any, Final

from streamlog.model.messaging.values import Scalar, Table, Value, to_text
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode

NESTING_MAX: Final = 32
"""The most levels of tables and arrays, counting the outermost table."""
_KEEP_INVALID_UTF8: Final = "surrogateescape"
_TEXT_LETTER, _NULL_LETTER = ord("S"), ord("V")
_INTEGER_WIDTHS: Final = {"B": 1, "H": 2, "I": 4, "Q": 8}
_NUMBER_TYPE_BY_LETTER: Final[dict[bytes, tuple[str | type, Struct]]] = {
    b"t": (bool, Struct(">?")),
    b"b": ("int8", Struct(">b")),
    b"B": ("uint8", Struct(">B")),
    b"s": ("int16", Struct(">h")),
    b"u": ("uint16", Struct(">H")),
    b"I": ("int32", Struct(">i")),
    b"i": ("uint32", Struct(">I")),
    b"L": (int, Struct(">q")),  # Some clients send the specification's letter.
    b"l": (int, Struct(">q")),
    b"f": ("float32", Struct(">f")),
    b"d": (float, Struct(">d")),
    b"D": ("decimal", Struct(">BI")),
    b"T": ("timestamp", Struct(">Q")),
}
_LETTER_BY_NUMBER_TYPE: Final = {
    kind: (letter, form) for letter, (kind, form) in _NUMBER_TYPE_BY_LETTER.items()
}


class AmqpFieldReader:
    """Decodes AMQP 0-9-1 fields from bytes, one after another. Malformed data raises AmqpError."""

    __slots__ = ("_data", "_nesting_depth", "_position")

    def __init__(self, data: bytes, depth: int = 0) -> None:
        self._data = data
        self._position = 0
        self._nesting_depth = depth

    def read_field(self, field_type: str) -> Any:
        """Decode the next field, whose `field_type` is a letter such as "H" (16-bit integer) or "F" (table).

        The module's docstring lists all letters.
        """
        if field_type == "s":
            return self._read_bytes(self._read_bytes(1)[0]).decode("utf-8", _KEEP_INVALID_UTF8)
        if field_type == "S":
            return self._read_size_prefixed()
        if field_type == "F":
            return self._nested_reader().read_table()
        return int.from_bytes(self._read_bytes(_INTEGER_WIDTHS[field_type]))

    def read_table(self) -> Table:
        """Decode the rest of the data as the name-value pairs of a field table.

        Most headers have text or null as their value, so these two are decoded without further calls.
        """
        table: Table = {}
        data = self._data
        byte_position = self._position
        end = len(self._data)
        while byte_position < end:
            if (type_position := byte_position + 1 + data[byte_position]) >= end:
                raise _field_too_long_error()
            name = data[byte_position + 1 : type_position].decode("utf-8", _KEEP_INVALID_UTF8)
            value: Value
            if (type_letter := data[type_position]) == _TEXT_LETTER:
                start = type_position + 5
                if (byte_position := start + int.from_bytes(data[type_position + 1 : start])) > end:
                    raise _field_too_long_error()
                value = data[start:byte_position].decode("utf-8", _KEEP_INVALID_UTF8)
            elif type_letter == _NULL_LETTER:
                value = None
                byte_position = type_position + 1
            else:
                self._position = type_position
                value = self._read_value()
                byte_position = self._position
            table.setdefault(name, value)
        self._position = byte_position
        return table

    def read_array(self) -> list[Value]:
        """Return the rest of the data as the values of an array."""
        values = []
        while self._position < len(self._data):
            values.append(self._read_value())
        return values

    def check_no_bytes_left(self) -> None:
        """Raise AmqpError if any bytes remain after the last field."""
        if leftover_bytes := len(self._data) - self._position:
            raise AmqpError(
                AmqpReplyCode.FRAME_ERROR,
                f"a frame has {leftover_bytes} bytes after its last field",
            )

    def _read_value(self) -> Value:
        if (type_letter := self._read_bytes(1)) == b"S":
            return to_text(self._read_size_prefixed())
        if type_letter == b"V":
            return None
        if type_letter in _NUMBER_TYPE_BY_LETTER:
            number_type, number_struct = _NUMBER_TYPE_BY_LETTER[type_letter]
            unpacked_values = number_struct.unpack(self._read_bytes(number_struct.size))
            number: Any = unpacked_values if number_type == "decimal" else unpacked_values[0]
            return Scalar(number_type, number) if isinstance(number_type, str) else number
        if type_letter == b"F":
            return self._nested_reader().read_table()
        if type_letter == b"A":
            return self._nested_reader().read_array()
        if type_letter == b"x":
            return self._read_size_prefixed()
        raise AmqpError(
            AmqpReplyCode.FRAME_ERROR, f"a table has a value of the unknown type {type_letter!r}"
        )

    def _nested_reader(self) -> AmqpFieldReader:
        if self._nesting_depth >= NESTING_MAX:
            raise AmqpError(
                AmqpReplyCode.FRAME_ERROR, f"a table has more than {NESTING_MAX} levels"
            )
        return AmqpFieldReader(self._read_size_prefixed(), self._nesting_depth + 1)

    def _read_size_prefixed(self) -> bytes:
        return self._read_bytes(int.from_bytes(self._read_bytes(4)))

    def _read_bytes(self, size: int) -> bytes:
        start = self._position
        self._position = stop = start + size
        if stop > len(self._data):
            raise _field_too_long_error()
        return self._data[start:stop]


def _field_too_long_error() -> AmqpError:
    return AmqpError(AmqpReplyCode.FRAME_ERROR, "a field is longer than its frame or its table")


def encode_field(field_type: str, value: Any) -> bytes:
    """Encode an AMQP field, whose `field_type` is a letter such as "s" (short string) or "F" (table).

    A short string is cut off at 255 bytes. Only a message from another protocol can have a longer one.
    """
    if field_type == "s":
        data = value.encode("utf-8", _KEEP_INVALID_UTF8)[:255]
        return b"%c%b" % (len(data), data)
    if field_type == "F":
        parts: list[bytes] = []
        for name, entry_value in value.items():
            data = name.encode("utf-8", _KEEP_INVALID_UTF8)[:255]
            parts += (
                len(data).to_bytes(),
                data,
                b"V" if entry_value is None else _encode_value(entry_value),
            )
        return _with_size_prefix(b"".join(parts))
    return (
        _with_size_prefix(value)
        if field_type == "S"
        else int.to_bytes(value, _INTEGER_WIDTHS[field_type])
    )


def _encode_value(value: Value) -> bytes:
    if isinstance(value, str):
        return b"S" + _with_size_prefix(value.encode("utf-8", _KEEP_INVALID_UTF8))
    if value is None:
        return b"V"
    if isinstance(value, dict):
        return b"F" + encode_field("F", value)
    if isinstance(value, list):
        return b"A" + _with_size_prefix(b"".join(map(_encode_value, value)))
    if isinstance(value, bytes):
        return b"x" + _with_size_prefix(value)
    if isinstance(value, Scalar):
        type_letter, number_struct = _LETTER_BY_NUMBER_TYPE[
            int if value.kind == "int64" else value.kind
        ]
        return type_letter + number_struct.pack(
            *(value.value if value.kind == "decimal" else [value.value])
        )
    type_letter, number_struct = _LETTER_BY_NUMBER_TYPE[type(value)]
    return type_letter + number_struct.pack(value)


def _with_size_prefix(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data
