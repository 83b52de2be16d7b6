"""Encodes and decodes Kafka's messages, following the `wire` fields of the generated dataclasses.

Numbers are big-endian.

| kind | in older versions | in flexible versions (KIP-482) |
|---|---|---|
| integers, bool, uuid | 1 to 8 bytes, 1, 16 | the same |
| string | int16 length, UTF-8 | unsigned varint of length + 1, UTF-8 |
| bytes, array | int32 length, content | unsigned varint of length + 1, content |
| null | length -1 | varint 0 |
| structure that may be null | int8: -1, or 1 and the structure | the same |
| end of a structure | | tagged fields: skipped when read, none written |

Invariant: decoding creates at most ELEMENTS_MAX elements and one copy of the bytes. Nothing is
allocated merely because a length field asks for it.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import Field, field, fields
from functools import cache
from itertools import groupby
from operator import attrgetter
from typing import Any, ClassVar, Final, NamedTuple, TypeVar

from replication.pieces import LARGE_PIECE_BYTES
from streamlog.model.varint import varint

ELEMENTS_MAX: Final = 65_536
"""The limit on the total number of array elements and tagged fields in a message."""
STRING_BYTES_MAX: Final = 2**15 - 1
_NO_SUCH_VERSION: Final = 2**15
_STRUCT_FORMATS: Final = {
    "int8": "b",
    "int16": "h",
    "uint16": "H",
    "int32": "i",
    "int64": "q",
    "float64": "d",
    "bool": "?",
    "uuid": "16s",
}
_INT16: Final = struct.Struct(">h")
_INT32: Final = struct.Struct(">i")
_ONE_BYTE_LENGTH_PREFIXES: Final = tuple(varint(size + 1) for size in range(0x7F))


class Malformed(Exception):
    """The bytes are not a valid Kafka message. The error's text quotes only lengths, never content."""


class Message:
    """The base class of the body of a Kafka request or response, which excludes the header."""

    __slots__ = ()
    KEY: ClassVar[int]
    VERSIONS: ClassVar[range]
    FLEXIBLE: ClassVar[range] = range(0)


MessageT = TypeVar("MessageT", bound=Message)


def wire(
    kind: object,
    default: object,
    *,
    since: int = 0,
    before: int = _NO_SUCH_VERSION,
    null_since: int = _NO_SUCH_VERSION,
    after: str = "",
    tag: int | None = None,
) -> Any:
    """Declare a dataclass field of a Kafka message, with its type and the versions that have it.

    `kind` is a type name such as "int32" or "string", a dataclass, or a list of either for an array.
    `after` names the preceding field on the wire, if that differs from the order in the class.
    A field with a `tag` is written only if it differs from its default.
    Fields of bytes are left out of the repr, because they carry records and secrets.
    """
    metadata = {
        "kind": kind,
        "versions": range(since, before),
        "null_since": null_since,
        "after": after,
        "tag": tag,
    }
    if isinstance(default, type):
        return field(default_factory=default, metadata=metadata)
    return field(default=default, repr=kind != "bytes", metadata=metadata)


def encode(message: Message, version: int, header: bytes = b"") -> bytes:
    """Encode a message, without the fields that the version lacks.

    None is written as empty where the version does not allow null. A string is truncated at
    STRING_BYTES_MAX, because an error message may quote a string that is already that long.
    """
    return b"".join(encode_parts(message, version, header))


def encode_parts(message: Message, version: int, header: bytes = b"") -> list[bytes]:
    """Encode a message like `encode`, but do not join its fields, and so copy none of them."""
    parts = [header]
    message_class: type = type(message)
    _structure_codec(message_class, version, version in message.FLEXIBLE).write(
        parts.append, message
    )
    return parts


def encode_array_element(element: object, message_class: type[Message], version: int) -> bytes:
    """Encode one element of an array field ahead of time, for a message of the class `message_class`.

    The returned bytes may be put into that array in place of the element.
    """
    parts: list[bytes] = []
    element_class: type = type(element)
    _structure_codec(element_class, version, version in message_class.FLEXIBLE).write(
        parts.append, element
    )
    return b"".join(parts)


def decode(kind: type[MessageT], version: int, data: bytes, at: int = 0) -> MessageT:
    """Decode a message, and ignore trailing bytes as Kafka does. Raises Malformed."""
    return KafkaMessageReader(data, at).read_message(kind, version)


class KafkaMessageReader:
    """Decodes the fields of a Kafka message from bytes, in order. Every method can raise Malformed."""

    __slots__ = ("data", "element_count", "position", "shares_large_blobs")

    def __init__(self, data: bytes, at: int = 0) -> None:
        self.data = data
        self.position = at
        self.element_count = 0
        self.shares_large_blobs = False

    def read_message(self, message_class: type[MessageT], version: int) -> MessageT:
        structure_class: type = message_class
        message: MessageT = _structure_codec(
            structure_class, version, version in message_class.FLEXIBLE
        ).read(self)
        return message

    def read_bytes(self, size: int) -> bytes:
        start = self.position
        self.position = self.position + size
        if self.position > len(self.data):
            raise self.truncated_data_error(size)
        return self.data[start : self.position]

    def read_blob(self, size: int) -> bytes | memoryview:
        """Read a field of bytes. With `shares_large_blobs`, a large one is a view of the data."""
        if size < LARGE_PIECE_BYTES or not self.shares_large_blobs:
            return self.read_bytes(size)
        self.position += size
        if self.position > len(self.data):
            raise self.truncated_data_error(size)
        return memoryview(self.data)[self.position - size : self.position]

    def truncated_data_error(self, size: int) -> Malformed:
        """Return the error for a value of `size` bytes that runs past the end of the data.

        `position` must already have been advanced past that value.
        """
        return Malformed(
            f"{size} bytes are expected at byte {self.position - size} of {len(self.data)}"
        )

    def read_varint(self) -> int:
        value = 0
        for shift in (0, 7, 14, 21, 28):
            self.position += 1
            try:
                byte = self.data[self.position - 1]
            except IndexError:
                raise self.truncated_data_error(1) from None
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
        raise Malformed(f"the varint before byte {self.position} has more than five bytes")

    def read_string(self, size: int) -> str:
        if size > STRING_BYTES_MAX:
            raise Malformed(f"a string of {size} bytes, at most {STRING_BYTES_MAX} are allowed")
        try:
            return self.read_bytes(size).decode()
        except UnicodeDecodeError:
            raise Malformed(f"the string before byte {self.position} is not UTF-8") from None

    def count_elements(self, count: int) -> range:
        """Add `count` to the decoded array elements and tagged fields, and return `range(count)`.

        Raises Malformed if the message then has more than ELEMENTS_MAX of them.
        """
        self.element_count += count
        if self.element_count > ELEMENTS_MAX:
            raise Malformed(f"{self.element_count} elements, at most {ELEMENTS_MAX} are allowed")
        return range(count)

    def skip_tagged_fields(self) -> None:
        if self.position < len(self.data) and not self.data[self.position]:
            self.position += 1
            return
        for _ in self.count_elements(self.read_varint()):
            self.read_varint()
            self.read_bytes(self.read_varint())


_WriteBytes = Callable[[bytes], None]


class _Codec(NamedTuple):
    """A pair of functions that decode and encode one Kafka wire type in one API version."""

    read: Callable[[KafkaMessageReader], Any]
    write: Callable[[_WriteBytes, Any], None]


@cache
def _structure_codec(structure_class: type, version: int, flexible: bool) -> _Codec:
    """Build the codec of a message or structure class for one version. The result is cached."""
    ordered_fields = [
        message_field
        for message_field in fields(structure_class)
        if not message_field.metadata["after"]
    ]
    for message_field in fields(structure_class):
        if previous_name := message_field.metadata["after"]:
            ordered_fields.insert(
                [placed_field.name for placed_field in ordered_fields].index(previous_name) + 1,
                message_field,
            )
    present_fields = [
        message_field
        for message_field in ordered_fields
        if version in message_field.metadata["versions"]
    ]
    tagged_fields = [
        message_field
        for message_field in present_fields
        if message_field.metadata["tag"] is not None
    ]
    present_fields = [
        message_field for message_field in present_fields if message_field not in tagged_fields
    ]
    # Consecutive fields of fixed size are one step, with one `struct` call.
    read_steps: list[tuple[Any, struct.Struct | None, Any]] = []
    write_steps: list[tuple[Callable[[object], Any], struct.Struct | None, Any]] = []
    for is_fixed, consecutive_fields in groupby(
        present_fields, lambda message_field: _has_fixed_size(message_field.metadata["kind"])
    ):
        if is_fixed:
            wire_types_by_field = {
                message_field.name: message_field.metadata["kind"]
                for message_field in consecutive_fields
            }
            fixed_fields_struct = struct.Struct(
                ">"
                + "".join(_STRUCT_FORMATS[wire_type] for wire_type in wire_types_by_field.values())
            )
            read_steps.append((tuple(wire_types_by_field), fixed_fields_struct, None))
            write_steps.append(
                (
                    attrgetter(*wire_types_by_field),
                    fixed_fields_struct,
                    len(wire_types_by_field) > 1,
                )
            )
            continue
        for message_field in consecutive_fields:
            field_metadata = message_field.metadata
            codec = _field_codec(
                field_metadata["kind"], version, flexible, version >= field_metadata["null_since"]
            )
            read_steps.append((message_field.name, None, codec.read))
            write_steps.append((attrgetter(message_field.name), None, codec.write))
    if not tagged_fields:
        return _Codec(
            _structure_reader(structure_class, read_steps, flexible),
            _structure_writer(write_steps, flexible),
        )
    untagged_codec = _Codec(
        _structure_reader(structure_class, read_steps, False), _structure_writer(write_steps, False)
    )
    return _with_tagged_fields(untagged_codec, tagged_fields, version)


def _with_tagged_fields(
    untagged_codec: _Codec, tagged_fields: list[Field[Any]], version: int
) -> _Codec:
    """Wrap a structure's codec so that it also reads and writes the structure's tagged fields (KIP-482).

    `tagged_fields` must be sorted by tag.
    """
    fields_by_tag = {
        tagged_field.metadata["tag"]: (
            tagged_field,
            _field_codec(tagged_field.metadata["kind"], version, True),
        )
        for tagged_field in tagged_fields
    }

    def read(reader: KafkaMessageReader) -> object:
        value = untagged_codec.read(reader)
        for _ in reader.count_elements(reader.read_varint()):
            tag = reader.read_varint()
            data = reader.read_bytes(reader.read_varint())
            if tag in fields_by_tag:
                tagged_field, codec = fields_by_tag[tag]
                setattr(value, tagged_field.name, codec.read(KafkaMessageReader(data)))
        return value

    def write(put: _WriteBytes, value: object) -> None:
        untagged_codec.write(put, value)
        encoded_tagged_fields = []
        for tag, (tagged_field, codec) in fields_by_tag.items():
            if (field_value := getattr(value, tagged_field.name)) != tagged_field.default:
                parts: list[bytes] = []
                codec.write(parts.append, field_value)
                encoded_tagged_fields.append(
                    varint(tag) + varint(sum(map(len, parts))) + b"".join(parts)
                )
        put(varint(len(encoded_tagged_fields)) + b"".join(encoded_tagged_fields))

    return _Codec(read, write)


def _has_fixed_size(wire_type: object) -> bool:
    return isinstance(wire_type, str) and wire_type in _STRUCT_FORMATS


def _structure_reader(
    structure_class: type, steps: list[tuple[Any, struct.Struct | None, Any]], flexible: bool
) -> Callable[[KafkaMessageReader], Any]:
    """Return a function that decodes an instance of the dataclass `structure_class` by running `steps` in order.

    A step reads either one variable-size field, as (name, None, reader), or several fixed-size fields
    at once, as (names, struct, None).
    """

    def read(reader: KafkaMessageReader) -> object:
        value = structure_class()
        data = reader.data
        for field_name_or_names, fixed_fields_struct, read_field in steps:
            if fixed_fields_struct is None:
                setattr(value, field_name_or_names, read_field(reader))
                continue
            byte_position = reader.position
            reader.position = byte_position + fixed_fields_struct.size
            if reader.position > len(data):
                raise reader.truncated_data_error(fixed_fields_struct.size)
            for index, field_value in enumerate(
                fixed_fields_struct.unpack_from(data, byte_position)
            ):
                setattr(value, field_name_or_names[index], field_value)
        if flexible:
            reader.skip_tagged_fields()
        return value

    return read


def _structure_writer(
    steps: list[tuple[Callable[[object], Any], struct.Struct | None, Any]], flexible: bool
) -> Callable[[_WriteBytes, Any], None]:
    """Return a function that encodes a Kafka structure by running `steps` in order.

    A step writes either one variable-size field, as (getter, None, writer), or fixed-size fields, as
    (getter, struct, whether the getter returns several values).
    """

    def write(put: _WriteBytes, value: object) -> None:
        if type(value) is bytes:
            put(value)
            return
        for get_field_values, fixed_fields_struct, writer_or_is_tuple in steps:
            if fixed_fields_struct is None:
                writer_or_is_tuple(put, get_field_values(value))
            else:
                put(
                    fixed_fields_struct.pack(*get_field_values(value))
                    if writer_or_is_tuple
                    else fixed_fields_struct.pack(get_field_values(value))
                )
        if flexible:
            put(b"\0")

    return write


def _field_codec(wire_type: Any, version: int, flexible: bool, nullable: bool = False) -> _Codec:
    if isinstance(wire_type, type):
        structure_codec = _structure_codec(wire_type, version, flexible)
        return _nullable_codec(structure_codec) if nullable else structure_codec
    if not _has_fixed_size(wire_type):
        element_codec = (
            _field_codec(wire_type[0], version, flexible) if isinstance(wire_type, list) else None
        )
        return _length_prefixed_codec(wire_type == "string", element_codec, flexible, nullable)
    value_struct = struct.Struct(">" + _STRUCT_FORMATS[wire_type])
    pack = value_struct.pack
    unpack = value_struct.unpack
    size = value_struct.size
    return _Codec(
        lambda reader: unpack(reader.read_bytes(size))[0], lambda put, value: put(pack(value))
    )


def _nullable_codec(structure_codec: _Codec) -> _Codec:
    read_structure, write_structure = structure_codec

    def write(put: _WriteBytes, value: object) -> None:
        put(b"\xff" if value is None else b"\1")
        if value is not None:
            write_structure(put, value)

    return _Codec(
        lambda reader: read_structure(reader) if reader.read_bytes(1) < b"\x80" else None, write
    )


def _length_prefixed_codec(
    is_string: bool, element_codec: _Codec | None, flexible: bool, nullable: bool
) -> _Codec:
    """Return the codec of a length-prefixed value: a string, an array of items, or bytes."""
    length_format = _INT16 if is_string else _INT32
    read_element, write_element = element_codec or (None, None)
    encoded_null = (
        varint(0 if nullable else 1) if flexible else length_format.pack(-1 if nullable else 0)
    )

    def read(reader: KafkaMessageReader) -> object:
        data = reader.data
        byte_position = reader.position
        if not flexible:
            (size,) = length_format.unpack(reader.read_bytes(length_format.size))
        elif byte_position < len(data) and (size := data[byte_position] - 1) < 0x7F:
            reader.position = byte_position + 1
        else:
            size = reader.read_varint() - 1
        if size < 0:
            if not nullable:
                raise Malformed(f"the field before byte {reader.position} must not be null")
            return None
        if read_element is None:
            return reader.read_string(size) if is_string else reader.read_blob(size)
        elements = []
        for _ in reader.count_elements(size):
            elements.append(read_element(reader))  # noqa: PERF401 - a comprehension is one more call
        return elements

    def write(put: _WriteBytes, value: Any) -> None:
        if value is None:
            put(encoded_null)
            return
        if is_string:
            value = _truncated_utf8(value)
        size = len(value)
        if not flexible:
            put(length_format.pack(size))
        else:
            put(_ONE_BYTE_LENGTH_PREFIXES[size] if size < 0x7F else varint(size + 1))
        if write_element is None:
            put(value)
        else:
            for element in value:
                write_element(put, element)

    return _Codec(read, write)


def _truncated_utf8(text: str) -> bytes:
    data = text.encode()
    if len(data) > STRING_BYTES_MAX:
        return data[:STRING_BYTES_MAX].decode(errors="ignore").encode()
    return data
