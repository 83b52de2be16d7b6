"""One record as protobuf bytes, at a tenth of a microsecond.

A producer encodes each record as it is sent, so that a batch is a serialized RecordSet at any
time, and so that its size is known exactly. Going through
generated classes costs two to four times as much (measured: 0.25-0.55 against 0.15 us).

The encoding is `streamlog.v1.Record` inside field 1 of `RecordSet`, fields in order, zeros left
out; a property test compares it with the generated classes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Final

from streamlog.client.arguments import any_milliseconds
from streamlog.model.errors import Reason
from streamlog.model.record_set import HEADERS_MAX
from streamlog.model.varint import varint

RECORDS_MAX: Final = 16_384
"""Records in one batch."""
HEADER_NAME_BYTES_MAX: Final = 255
BATCH_CONTENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""Largest uncompressed payload."""
TIMESTAMP_BITS: Final = 62
TIMESTAMP_MS_MAX: Final = 2**TIMESTAMP_BITS - 1
TIMESTAMP_MS_MIN: Final = -TIMESTAMP_MS_MAX
"""The difference of any two timestamps fits in the 64 bits of a record's delta."""

Headers = Iterable[tuple[str, bytes | None]] | Mapping[str, bytes | None]


_LOW: Final = tuple(varint(value) for value in range(128))
_LOW_OF_TWO: Final = tuple(bytes([value | 0x80]) for value in range(128))
VARINTS: Final = _LOW + tuple(low + high for high in _LOW[1:] for low in _LOW_OF_TWO)
"""Encodings of the numbers below RECORDS_MAX: lengths of most records, and every offset delta. Put
together of one and two bytes: every import pays for it, and 16,384 calls take six times as long."""

OFFSET_FIELDS: Final = (b"", *(b"\x20" + delta for delta in VARINTS[1:]))
"""Field offset_delta by its value."""

BYTES_LIKE: Final = bytes | bytearray | memoryview
_HEADERS_WANTED: Final = "give pairs of a name (str) and a value (bytes or None)"


def length_prefix(length: int) -> bytes:
    """A varint of any size."""
    return VARINTS[length] if length < RECORDS_MAX else varint(length)


def check_timestamp(timestamp: int | datetime) -> int:
    """The timestamp in milliseconds.

    Raises ValueError when it is out of its range, TypeError when it is no whole number and no
    datetime. To be asked before a record joins a batch: a node refuses a batch as a whole, and the
    records of others with it.
    """
    return any_milliseconds("timestamp_ms", timestamp, bits=TIMESTAMP_BITS)


def timestamp_field(delta_ms: int) -> bytes:
    """Field timestamp_delta_ms; nothing for zero."""
    if delta_ms == 0:
        return b""
    zigzag = delta_ms << 1 if delta_ms > 0 else (-delta_ms << 1) - 1
    return b"\x28" + length_prefix(zigzag)


def header_pairs(headers: Headers) -> list[tuple[str, bytes | None]]:
    """In a list of the client's own. Raises TypeError when they are no collection."""
    if isinstance(headers, Mapping):
        return list(headers.items())
    if isinstance(headers, str | BYTES_LIKE) or not isinstance(headers, Iterable):
        raise TypeError(f"headers are of type {type(headers).__name__}; {_HEADERS_WANTED}")
    return list(headers)


def reusable(headers: Headers | None) -> Headers | None:
    """For a record that may be encoded again, after a wait for room: an iterator would be empty."""
    return list(headers) if headers is not None and isinstance(headers, Iterator) else headers


def headers_fields(headers: Headers) -> bytes:
    """Field headers, repeated.

    Raises ValueError when a bound is exceeded, TypeError when they are not pairs of a str and bytes
    or None.
    """
    parts: list[bytes] = []
    for header in header_pairs(headers):
        if not isinstance(header, tuple | list) or len(header) != 2:
            raise TypeError(f"a header is of type {type(header).__name__}; {_HEADERS_WANTED}")
        name, value = header
        if not isinstance(name, str):
            raise TypeError(f"a header's name is {name!r}; {_HEADERS_WANTED}")
        if not isinstance(value, BYTES_LIKE | None):
            raise TypeError(
                f"the value of header {name!r} is of type {type(value).__name__}; {_HEADERS_WANTED}"
            )
        encoded_name = name.encode()
        if not 1 <= len(encoded_name) <= HEADER_NAME_BYTES_MAX:
            raise ValueError(
                f"{Reason.INVALID_BATCH.name}: header name of {len(encoded_name)} bytes; "
                f"allowed are 1 to {HEADER_NAME_BYTES_MAX}"
            )
        content = b"\x0a%b%b" % (length_prefix(len(encoded_name)), encoded_name)
        if value is not None:
            content += b"\x12%b%b" % (length_prefix(len(value)), value)
        parts.append(b"\x1a%b%b" % (length_prefix(len(content)), content))
    if len(parts) > HEADERS_MAX:
        raise ValueError(
            f"{Reason.INVALID_BATCH.name}: {len(parts)} headers; at most {HEADERS_MAX}"
        )
    return b"".join(parts)


def exact(value: bytes | bytearray | memoryview) -> bytes:
    """What is like bytes, as bytes: the length of a view is not always that of its bytes. Raises
    TypeError."""
    return b"%b" % value  # type: ignore[str-format]  # mypy knows bytes only


def encode_record(
    key: bytes | None, value: bytes | None, tail: bytes, offset_field: bytes
) -> bytes:
    """A record with its length and tag, as it stands in a RecordSet.

    `offset_field` is an element of OFFSET_FIELDS. `tail` holds the fields after offset_delta
    (the timestamp); headers, which come before it, are prepended by the caller to
    `offset_field`.
    """
    key_part = value_part = b""
    if key is not None:
        if type(key) is not bytes:
            key = exact(key)
        size = len(key)
        key_part = b"\x0a%b%b" % (VARINTS[size] if size < RECORDS_MAX else varint(size), key)
    if value is not None:
        if type(value) is not bytes:
            value = exact(value)
        size = len(value)
        value_part = b"\x12%b%b" % (VARINTS[size] if size < RECORDS_MAX else varint(size), value)
    length = len(key_part) + len(value_part) + len(offset_field) + len(tail)
    return b"\x0a%b%b%b%b%b" % (length_prefix(length), key_part, value_part, offset_field, tail)


def wrong_type(key: object, value: object) -> TypeError:
    """What to raise when key or value could not be encoded: the one that is not bytes, by name."""
    part, what = ("value", value) if value is not None else ("key", key)
    if isinstance(value, BYTES_LIKE):
        part, what = "key", key
    return TypeError(
        f"the {part} is of type {type(what).__name__}; give bytes or None, or give the producer a"
        f" {part}_serializer"
    )
