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
    parts = [header]
    kind: type = type(message)
    _structure_codec(kind, version, version in message.FLEXIBLE).write(parts.append, message)
    return b"".join(parts)


def encode_array_element(item: object, message: type[Message], version: int) -> bytes:
    """Encode one element of an array field ahead of time, for a message of the class `message`.

    The returned bytes may be put into that array in place of the element.
    """
    parts: list[bytes] = []
    kind: type = type(item)
    _structure_codec(kind, version, version in message.FLEXIBLE).write(parts.append, item)
    return b"".join(parts)


def decode(kind: type[MessageT], version: int, data: bytes, at: int = 0) -> MessageT:
    """Decode a message, and ignore trailing bytes as Kafka does. Raises Malformed."""
    return KafkaMessageReader(data, at).read_message(kind, version)


class KafkaMessageReader:
    """Decodes the fields of a Kafka message from bytes, in order. Every method can raise Malformed."""

    __slots__ = ("data", "element_count", "position")

    def __init__(self, data: bytes, at: int = 0) -> None:
        self.data = data
        self.position = at
        self.element_count = 0

    def read_message(self, kind: type[MessageT], version: int) -> MessageT:
        structure: type = kind
        message: MessageT = _structure_codec(structure, version, version in kind.FLEXIBLE).read(
            self
        )
        return message

    def read_bytes(self, size: int) -> bytes:
        start = self.position
        self.position = self.position + size
        if self.position > len(self.data):
            raise self.truncated_data_error(size)
        return self.data[start : self.position]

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
def _structure_codec(kind: type, version: int, flexible: bool) -> _Codec:
    """Build the codec of a message or structure class for one version. The result is cached."""
    in_order = [each for each in fields(kind) if not each.metadata["after"]]
    for each in fields(kind):
        if after := each.metadata["after"]:
            in_order.insert([other.name for other in in_order].index(after) + 1, each)
    present = [each for each in in_order if version in each.metadata["versions"]]
    tagged = [each for each in present if each.metadata["tag"] is not None]
    present = [each for each in present if each not in tagged]
    # Consecutive fields of fixed size are one step, with one `struct` call.
    reads: list[tuple[Any, struct.Struct | None, Any]] = []
    writes: list[tuple[Callable[[object], Any], struct.Struct | None, Any]] = []
    for is_fixed, run in groupby(present, lambda each: _has_fixed_size(each.metadata["kind"])):
        if is_fixed:
            kinds = {each.name: each.metadata["kind"] for each in run}
            form = struct.Struct(">" + "".join(_STRUCT_FORMATS[each] for each in kinds.values()))
            reads.append((tuple(kinds), form, None))
            writes.append((attrgetter(*kinds), form, len(kinds) > 1))
            continue
        for each in run:
            spec = each.metadata
            codec = _field_codec(spec["kind"], version, flexible, version >= spec["null_since"])
            reads.append((each.name, None, codec.read))
            writes.append((attrgetter(each.name), None, codec.write))
    if not tagged:
        return _Codec(_structure_reader(kind, reads, flexible), _structure_writer(writes, flexible))
    untagged = _Codec(_structure_reader(kind, reads, False), _structure_writer(writes, False))
    return _with_tagged_fields(untagged, tagged, version)


def _with_tagged_fields(untagged: _Codec, tagged: list[Field[Any]], version: int) -> _Codec:
    """Wrap a structure's codec so that it also reads and writes the structure's tagged fields (KIP-482).

    `tagged` must be sorted by tag.
    """
    known = {
        each.metadata["tag"]: (each, _field_codec(each.metadata["kind"], version, True))
        for each in tagged
    }

    def read(reader: KafkaMessageReader) -> object:
        value = untagged.read(reader)
        for _ in reader.count_elements(reader.read_varint()):
            tag = reader.read_varint()
            data = reader.read_bytes(reader.read_varint())
            if tag in known:
                each, codec = known[tag]
                setattr(value, each.name, codec.read(KafkaMessageReader(data)))
        return value

    def write(put: _WriteBytes, value: object) -> None:
        untagged.write(put, value)
        sections = []
        for tag, (each, codec) in known.items():
            if (given := getattr(value, each.name)) != each.default:
                parts: list[bytes] = []
                codec.write(parts.append, given)
                sections.append(varint(tag) + varint(sum(map(len, parts))) + b"".join(parts))
        put(varint(len(sections)) + b"".join(sections))

    return _Codec(read, write)


def _has_fixed_size(kind: object) -> bool:
    return isinstance(kind, str) and kind in _STRUCT_FORMATS


def _structure_reader(
    kind: type, steps: list[tuple[Any, struct.Struct | None, Any]], flexible: bool
) -> Callable[[KafkaMessageReader], Any]:
    """Return a function that decodes an instance of the dataclass `kind` by running `steps` in order.

    A step reads either one variable-size field, as (name, None, reader), or several fixed-size fields
    at once, as (names, struct, None).
    """

    def read(reader: KafkaMessageReader) -> object:
        value = kind()
        data = reader.data
        for names, form, read_field in steps:
            if form is None:
                setattr(value, names, read_field(reader))
                continue
            at = reader.position
            reader.position = at + form.size
            if reader.position > len(data):
                raise reader.truncated_data_error(form.size)
            for index, number in enumerate(form.unpack_from(data, at)):
                setattr(value, names[index], number)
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
        for get, form, how in steps:
            if form is None:
                how(put, get(value))
            else:
                put(form.pack(*get(value)) if how else form.pack(get(value)))
        if flexible:
            put(b"\0")

    return write


def _field_codec(kind: Any, version: int, flexible: bool, nullable: bool = False) -> _Codec:
    if isinstance(kind, type):
        structure = _structure_codec(kind, version, flexible)
        return _nullable_codec(structure) if nullable else structure
    if not _has_fixed_size(kind):
        item = _field_codec(kind[0], version, flexible) if isinstance(kind, list) else None
        return _length_prefixed_codec(kind == "string", item, flexible, nullable)
    form = struct.Struct(">" + _STRUCT_FORMATS[kind])
    pack = form.pack
    unpack = form.unpack
    size = form.size
    return _Codec(
        lambda reader: unpack(reader.read_bytes(size))[0], lambda put, value: put(pack(value))
    )


def _nullable_codec(structure: _Codec) -> _Codec:
    read_structure, write_structure = structure

    def write(put: _WriteBytes, value: object) -> None:
        put(b"\xff" if value is None else b"\1")
        if value is not None:
            write_structure(put, value)

    return _Codec(
        lambda reader: read_structure(reader) if reader.read_bytes(1) < b"\x80" else None, write
    )


def _length_prefixed_codec(
    is_string: bool, item: _Codec | None, flexible: bool, nullable: bool
) -> _Codec:
    """Return the codec of a length-prefixed value: a string, an array of items, or bytes."""
    length = _INT16 if is_string else _INT32
    read_item, write_item = item or (None, None)
    null = varint(0 if nullable else 1) if flexible else length.pack(-1 if nullable else 0)

    def read(reader: KafkaMessageReader) -> object:
        data = reader.data
        at = reader.position
        if not flexible:
            (size,) = length.unpack(reader.read_bytes(length.size))
        elif at < len(data) and (size := data[at] - 1) < 0x7F:
            reader.position = at + 1
        else:
            size = reader.read_varint() - 1
        if size < 0:
            if not nullable:
                raise Malformed(f"the field before byte {reader.position} must not be null")
            return None
        if read_item is None:
            return reader.read_string(size) if is_string else reader.read_bytes(size)
        items = []
        for _ in reader.count_elements(size):
            items.append(read_item(reader))  # noqa: PERF401 - a comprehension is one more call
        return items

    def write(put: _WriteBytes, value: Any) -> None:
        if value is None:
            put(null)
            return
        if is_string:
            value = _truncated_utf8(value)
        size = len(value)
        if not flexible:
            put(length.pack(size))
        else:
            put(_ONE_BYTE_LENGTH_PREFIXES[size] if size < 0x7F else varint(size + 1))
        if write_item is None:
            put(value)
        else:
            for each in value:
                write_item(put, each)

    return _Codec(read, write)


def _truncated_utf8(text: str) -> bytes:
    data = text.encode()
    if len(data) > STRING_BYTES_MAX:
        return data[:STRING_BYTES_MAX].decode(errors="ignore").encode()
    return data
