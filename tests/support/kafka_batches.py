"""Kafka's batches, written field by field so that each can be wrong, and read by aiokafka."""

import struct
from typing import Any, NamedTuple

import google_crc32c
from aiokafka import codec
from aiokafka.record.memory_records import MemoryRecords

BASE_MS = 1_700_000_000_000
COMPRESSIONS: dict[str, Any] = {
    "none": bytes,
    "gzip": codec.gzip_encode,
    "snappy": codec.snappy_encode,
    "lz4": codec.lz4_encode,
    "zstd": codec.zstd_encode,
}
"""In the order of their numbers."""


class Event(NamedTuple):
    value: bytes | None = b"v"
    key: bytes | None = None
    headers: tuple[tuple[Any, bytes | None], ...] = ()
    timestamp_ms: int = BASE_MS


KINDS = [
    Event(b"text " * 100, b"key", timestamp_ms=BASE_MS + 5),
    Event(None, b"", (("a", b"\0\xff"), ("a", b""), ("none", None)), BASE_MS - 70),
    Event(b"", None, timestamp_ms=BASE_MS + 900),
    Event(bytes(range(256)), None, (("größe", b"1"),)),
]
ODD_HEADERS = (
    ("", b"no name"),
    ("n" * 1_000, None),
    (b"gr\xf6\xdfe", b"not text"),
    *((f"hop-{number}", b"") for number in range(1_000)),
)
"""Kafka accepts these, and the native producer does not."""
ODD_HEADERS_AS_TEXT = (*ODD_HEADERS[:2], ("gr\ufffd\ufffde", b"not text"), *ODD_HEADERS[3:])


def varint(number):
    rest, encoded = 2 * number if number >= 0 else -2 * number - 1, b""
    while rest > 127:
        rest, encoded = rest // 128, encoded + bytes([rest % 128 + 128])
    return encoded + bytes([rest])


def sized(content):
    content = content.encode() if isinstance(content, str) else content
    return varint(-1) if content is None else varint(len(content)) + content


def record(event, number=0, first_ms=BASE_MS):
    headers = b"".join(sized(name) + sized(value) for name, value in event.headers)
    place = b"\0" + varint(event.timestamp_ms - first_ms) + varint(number)
    return sized(
        place + sized(event.key) + sized(event.value) + varint(len(event.headers)) + headers
    )


def batch(events=(Event(),), compression="none", *, payload=None, magic=2, **changed):  # noqa: B008
    fields = {
        "attributes": list(COMPRESSIONS).index(compression),
        "last_offset_delta": len(events) - 1,
        "first_ms": events[0].timestamp_ms,
        "max_ms": max(each.timestamp_ms for each in events),
        "producer": -1,
        "epoch": 0 if "producer" in changed else -1,
        "sequence": -1,
        "count": len(events),
    } | changed
    if payload is None:
        records = (record(each, n, fields["first_ms"]) for n, each in enumerate(events))
        payload = COMPRESSIONS[compression](b"".join(records))
    checked = struct.pack(">hiqqqhii", *fields.values()) + payload
    return (
        struct.pack(">qiibI", 0, len(checked) + 9, -1, magic, google_crc32c.value(checked))
        + checked
    )


def read_batches(data):
    """Events by offset."""
    events, batches = {}, MemoryRecords(data)
    while found := batches.next_batch():
        assert found.validate_crc()
        events |= {r.offset: Event(r.value, r.key, tuple(r.headers), r.timestamp) for r in found}
    return events


def native_events(records):
    """The same of the native client's records."""
    return {r.offset: Event(r.value, r.key, tuple(r.headers), r.timestamp_ms) for r in records}
