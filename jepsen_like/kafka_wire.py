"""These helpers implement a client's side of Kafka's protocol on the simulated network.

aiokafka encodes and decodes the record batches.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

import google_crc32c
from aiokafka.record.default_records import DefaultRecordBatchBuilder
from aiokafka.record.memory_records import MemoryRecords

from streamlog.protocols.kafka.codec import Message, decode, encode
from streamlog.protocols.kafka.connection import SERVICE
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsResponse
from streamlog.protocols.kafka.messages.sasl_authenticate import SaslAuthenticateRequest
from streamlog.protocols.kafka.messages.sasl_handshake import SaslHandshakeRequest
from streamlog.protocols.kafka.service import METHOD

STREAM: Final = f"/{SERVICE}/{METHOD}"
COMPRESSIONS: Final = ("none", "gzip", "snappy", "lz4", "zstd")
NO_PRODUCER: Final = (-1, -1, -1)

Keyed = tuple[bytes | None, Sequence[tuple[str, bytes]]]
"""A record's key and headers."""


def login_requests(token: str) -> list[Message]:
    """Return the SASL requests that log in with an API key."""
    bearer = f"n,,\x01auth=Bearer {token}\x01\x01".encode()
    return [SaslHandshakeRequest("OAUTHBEARER"), SaslAuthenticateRequest(bearer)]


def request_frame(body: Message, version: int, correlation_id: int, client_id: bytes) -> bytes:
    """Encode a request with its header."""
    header = struct.pack(">hhih", body.KEY, version, correlation_id, len(client_id)) + client_id
    return encode(body, version, header + bytes(version in body.FLEXIBLE))


def response_of(request: Message, version: int, frame: bytes) -> Any:
    """Decode the response to a request. Raises Malformed."""
    name = type(request).__name__.replace("Request", "Response")
    kind = getattr(sys.modules[request.__module__], name)
    version = version if version in kind.VERSIONS else 0
    has_tags = version in kind.FLEXIBLE and kind is not ApiVersionsResponse
    return decode(kind, version, frame, 4 + has_tags)


def batch_of(
    values: Sequence[bytes | None],
    compression: str,
    timestamp_ms: int,
    producer: tuple[int, int, int],
    keyed: Sequence[Keyed] = (),
    *,
    transactional: bool = False,
) -> bytes:
    """Encode a record batch. `producer` holds the producer's id, epoch and sequence number."""
    codec = COMPRESSIONS.index(compression)
    builder = DefaultRecordBatchBuilder(2, codec, transactional, *producer, 1 << 30)
    for number, value in enumerate(values):
        key, headers = keyed[number] if keyed else (None, ())
        builder.append(number, timestamp_ms, key, value, list(headers))
    batch = builder.build()
    if COMPRESSIONS[batch[22] & 7] == "gzip":
        batch[65:69] = bytes(4)  # Zero gzip's timestamp, which no seed determines.
    return with_crc(bytes(batch))


def with_crc(batch: bytes) -> bytes:
    """Return a modified batch with its checksum recomputed."""
    return batch[:17] + int(google_crc32c.value(batch[21:])).to_bytes(4) + batch[21:]


def values_of(batches: bytes) -> Iterator[tuple[int, bytes | None]]:
    """Yield the offset and value of each record in the batches."""
    return ((offset, value) for offset, _, value, _, _ in fetched_batches(batches)[0])


def fetched_batches(batches: bytes) -> tuple[list[tuple[int, Any, Any, int, Any]], int]:
    """Return each record's offset, key, value, timestamp and headers, and the batches' end."""
    reader, end = MemoryRecords(batches), 0
    records: list[tuple[int, Any, Any, int, Any]] = []
    while batch := reader.next_batch():
        if not batch.validate_crc():
            raise ValueError("a fetched batch has a wrong CRC")
        if not batch.is_control_batch:
            records += ((r.offset, r.key, r.value, r.timestamp, r.headers) for r in batch)
        end = batch.next_offset
    return records, end
