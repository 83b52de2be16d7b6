"""Encodes one record as protobuf bytes, without the generated classes.

The producer encodes each record when it is sent. A batch is thus always a serialized RecordSet
whose exact size is known. This takes about 0.15 µs, while the generated classes take 0.25 to 0.55
µs.

The encoding is `streamlog.v1.Record` inside field 1 of `RecordSet`, with fields in order and zeros
omitted. A property test compares it with the generated classes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, Final

from streamlog.client.arguments import to_unix_ms
from streamlog.model.errors import Reason
from streamlog.model.record_set import HEADERS_MAX
from streamlog.model.varint import varint

RECORDS_MAX: Final = 16_384
"""The most records in one batch."""
HEADER_NAME_BYTES_MAX: Final = 255
BATCH_CONTENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The most bytes that the records of one batch may have before compression."""
TIMESTAMP_BITS: Final = 62
TIMESTAMP_MS_MAX: Final = 2**TIMESTAMP_BITS - 1
TIMESTAMP_MS_MIN: Final = -TIMESTAMP_MS_MAX
"""The lowest timestamp. The range is such that any difference fits in a record's 64-bit delta."""

Headers = Iterable[tuple[str, bytes | None]] | Mapping[str, bytes | None]


_ONE_BYTE_VARINTS: Final = tuple(varint(value) for value in range(128))
_CONTINUATION_BYTES: Final = tuple(bytes([value | 0x80]) for value in range(128))
VARINTS: Final = _ONE_BYTE_VARINTS + tuple(
    low + high for high in _ONE_BYTE_VARINTS[1:] for low in _CONTINUATION_BYTES
)
"""The encodings of the numbers below RECORDS_MAX, which cover most lengths and all offset deltas.

The table is assembled from single bytes because every import pays for it, and 16,384 calls of
`varint` take six times as long.
"""

OFFSET_FIELDS: Final = (b"", *(b"\x20" + delta for delta in VARINTS[1:]))
"""A table of a record's encoded protobuf field `offset_delta`, indexed by the delta."""

BYTES_LIKE: Final = bytes | bytearray | memoryview
_HEADERS_HINT: Final = "give pairs of a name (str) and a value (bytes or None)"


def encode_varint_cached(length: int) -> bytes:
    """Encode a number as a protobuf varint. Small numbers come from a precomputed table."""
    return VARINTS[length] if length < RECORDS_MAX else varint(length)


def check_timestamp(timestamp: int | datetime) -> int:
    """Validate a timestamp, and return it in milliseconds. Raises TypeError or ValueError.

    Call this before the record joins a batch. A node refuses a batch as a whole, including the
    records of other callers.
    """
    return to_unix_ms("timestamp_ms", timestamp, bits=TIMESTAMP_BITS)


def timestamp_field(delta_ms: int) -> bytes:
    """Encode a record's protobuf field `timestamp_delta_ms`. A delta of 0 gives no bytes."""
    if delta_ms == 0:
        return b""
    zigzag = delta_ms << 1 if delta_ms > 0 else (-delta_ms << 1) - 1
    return b"\x28" + encode_varint_cached(zigzag)


def header_pairs(headers: Headers) -> list[tuple[str, bytes | None]]:
    """Copy headers into a list of pairs. Raises TypeError if they are not a collection."""
    if isinstance(headers, Mapping):
        return list(headers.items())
    if isinstance(headers, str | BYTES_LIKE) or not isinstance(headers, Iterable):
        raise TypeError(f"headers are of type {type(headers).__name__}; {_HEADERS_HINT}")
    return list(headers)


def copied_headers(headers: Headers) -> list[tuple[str, bytes | None]]:
    """Copy headers together with their values, so that the caller may reuse its buffers."""
    return list(map(_copy_header, header_pairs(headers)))


def _copy_header(header: Any) -> Any:
    """Return an immutable copy of a (name, value) header.

    A malformed header is returned unchanged, so that the producer reports the error later.
    """
    if not isinstance(header, tuple | list) or len(header) != 2:
        return header
    name, value = header
    return name, copy_if_buffer(value)


def copy_if_buffer(value: Any) -> Any:
    """Copy a bytearray or a memoryview to immutable bytes. Return any other value unchanged."""
    return bytes(value) if isinstance(value, BYTES_LIKE) else value


def reusable_headers(headers: Headers | None) -> Headers | None:
    """Turn an iterator of headers into a list, so that the record can be encoded again."""
    return list(headers) if headers is not None and isinstance(headers, Iterator) else headers


def encode_headers(headers: Headers) -> bytes:
    """Encode a record's headers as its repeated protobuf field `headers`.

    Raises ValueError if a limit is exceeded, or TypeError unless each header is a pair of a str and
    bytes or None.
    """
    encoded_headers: list[bytes] = []
    for header in header_pairs(headers):
        if not isinstance(header, tuple | list) or len(header) != 2:
            raise TypeError(f"a header is of type {type(header).__name__}; {_HEADERS_HINT}")
        name, value = header
        if not isinstance(name, str):
            raise TypeError(f"a header's name is {name!r}; {_HEADERS_HINT}")
        if not isinstance(value, BYTES_LIKE | None):
            raise TypeError(
                f"the value of header {name!r} is of type {type(value).__name__}; {_HEADERS_HINT}"
            )
        encoded_name = name.encode()
        if not 1 <= len(encoded_name) <= HEADER_NAME_BYTES_MAX:
            raise ValueError(
                f"{Reason.INVALID_BATCH.name}: header name of {len(encoded_name)} bytes; "
                f"allowed are 1 to {HEADER_NAME_BYTES_MAX}"
            )
        encoded_header = b"\x0a%b%b" % (encode_varint_cached(len(encoded_name)), encoded_name)
        if value is not None:
            encoded_header += b"\x12%b%b" % (encode_varint_cached(len(value)), value)
        encoded_headers.append(
            b"\x1a%b%b" % (encode_varint_cached(len(encoded_header)), encoded_header)
        )
    if len(encoded_headers) > HEADERS_MAX:
        raise ValueError(
            f"{Reason.INVALID_BATCH.name}: {len(encoded_headers)} headers; at most {HEADERS_MAX}"
        )
    return b"".join(encoded_headers)


def to_bytes(value: bytes | bytearray | memoryview) -> bytes:
    """Convert a bytes-like object to bytes. Raises TypeError for anything else.

    Callers need this to measure the value, because the `len` of a memoryview may count larger items.
    """
    return b"%b" % value  # type: ignore[str-format]  # mypy knows bytes only


def encode_record(
    key: bytes | None, value: bytes | None, tail: bytes, offset_field: bytes
) -> bytes:
    """Encode a record with its tag and length, as it appears in a RecordSet.

    `offset_field` is an element of OFFSET_FIELDS, to which the caller prepends any headers. `tail`
    holds the fields after `offset_delta`, such as the timestamp.
    """
    key_part = value_part = b""
    if key is not None:
        if type(key) is not bytes:
            key = to_bytes(key)
        size_bytes = len(key)
        key_part = b"\x0a%b%b" % (
            VARINTS[size_bytes] if size_bytes < RECORDS_MAX else varint(size_bytes),
            key,
        )
    if value is not None:
        if type(value) is not bytes:
            value = to_bytes(value)
        size_bytes = len(value)
        value_part = b"\x12%b%b" % (
            VARINTS[size_bytes] if size_bytes < RECORDS_MAX else varint(size_bytes),
            value,
        )
    record_size_bytes = len(key_part) + len(value_part) + len(offset_field) + len(tail)
    return b"\x0a%b%b%b%b%b" % (
        encode_varint_cached(record_size_bytes),
        key_part,
        value_part,
        offset_field,
        tail,
    )


def wrong_type_error(key: object, value: object) -> TypeError:
    """Return the error for a key or value that is not bytes, naming which one it is."""
    part_name, invalid_object = ("value", value) if value is not None else ("key", key)
    if isinstance(value, BYTES_LIKE):
        part_name = "key"
        invalid_object = key
    return TypeError(
        f"the {part_name} is of type {type(invalid_object).__name__}; give bytes or None, or give the producer a"
        f" {part_name}_serializer"
    )
