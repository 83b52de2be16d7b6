"""Payloads with a right checksum that would harm the node or their readers."""

from __future__ import annotations

import pytest

from streamlog.model.batch import RECORDS_PER_BATCH_MAX
from streamlog.model.errors import StreamlogError
from streamlog.model.record_set import HEADERS_MAX
from streamlog.storage.validation import BatchValidator
from streamlog.v1.record_pb2 import Header, Record, RecordSet
from streamlog.v1.record_service_pb2 import SubscribeResponse
from tests.support.processes.raw_client import good_batch


def validate(payload: bytes, count: int = 1) -> None:
    batch = good_batch(count, payload=payload, uncompressed_bytes=len(payload))
    BatchValidator().validate(batch, topic_id=1, max_batch_bytes=16 << 20)


def record_set(count: int, headers: int, value: bytes = b"") -> bytes:
    records = RecordSet(records=[Record(value=value, headers=[Header()] * headers)] * count)
    records.records[-1].offset_delta = count - 1
    return records.SerializeToString()


@pytest.mark.parametrize("record", [b"\x0a\x00", b"\x8a\x00\x00"])
def test_a_million_records_are_refused_before_they_are_parsed(record: bytes) -> None:
    """A few KiB of zstd hold 32 million, for which protobuf takes gigabytes."""
    with pytest.raises(StreamlogError, match="more than 16384 records"):
        validate(record * 1_000_000)


@pytest.mark.parametrize(
    ("count", "headers", "message"),
    [(4, 250_000, "more than 510 fields in a record"), (4_000, 256, "256 headers, at most 255")],
)
def test_a_million_headers_are_refused(count: int, headers: int, message: str) -> None:
    """In a few records or in many."""
    with pytest.raises(StreamlogError, match=message):
        validate(record_set(count, headers), count)


@pytest.mark.parametrize(
    ("count", "headers"), [(RECORDS_PER_BATCH_MAX, 1), (100, HEADERS_MAX), (2, HEADERS_MAX)]
)
def test_batches_at_the_limits_pass_the_count(count: int, headers: int) -> None:
    """Line feeds look like the tags of records, so these are counted."""
    validate(record_set(count, headers, b"\n" * (2_000_000 // count)), count)


def test_a_producer_can_not_add_fields_to_what_subscribers_get() -> None:
    """They would take the partition for the node's word."""
    with pytest.raises(StreamlogError, match="fields beside records is 3, it must be 0"):
        validate(record_set(1, 0) + SubscribeResponse(partition=7).SerializeToString())
