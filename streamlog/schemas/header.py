"""Reads and writes the header that Confluent's serializers put in front of a key or a value.

| bytes | content |
|---|---|
| 0 | The magic byte, which is 0. |
| 1 to 4 | The schema id, as a signed big-endian integer that is not negative. |
| 5 and up | The payload. For Protobuf, it starts with the message indexes. |
"""

from __future__ import annotations

from typing import Final

HEADER_BYTES: Final = 5
SCHEMA_ID_MAX: Final = 2**31 - 1


def split_header(value: bytes) -> tuple[int, bytes] | None:
    """Split a key or value in Confluent's wire format into its schema id and its payload.

    Return None if it does not start with that format's five-byte header.
    """
    if len(value) < HEADER_BYTES or value[0] != 0:
        return None
    schema_id = int.from_bytes(value[1:HEADER_BYTES])
    return (schema_id, value[HEADER_BYTES:]) if schema_id <= SCHEMA_ID_MAX else None


def join_header(schema_id: int, payload: bytes) -> bytes:
    """Return the payload behind Confluent's five-byte header, which has a zero and the schema id."""
    if not 0 <= schema_id <= SCHEMA_ID_MAX:
        raise ValueError(f"The schema id {schema_id} must be between 0 and {SCHEMA_ID_MAX}.")
    return schema_id.to_bytes(HEADER_BYTES) + payload
