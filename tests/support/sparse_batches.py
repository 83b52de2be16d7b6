"""Builds sparse batches, which no producer can send."""

from streamlog.model import batch as format_
from streamlog.model.kafka_records import KafkaRecord, encode_kafka_record
from streamlog.v1.record_pb2 import RecordSet

FIRST_MS = 1_700_000_000_000


def sparse_draft(deltas, span, *, topic_id=1, kafka=False, padding=0, first_ms=FIRST_MS):
    """A record's value and id are its delta in digits, and it is that many milliseconds late."""
    values = {each: b"%d" % each + b" " * padding for each in deltas}
    if kafka:
        records = (KafkaRecord(each, each, None, values[each], []) for each in deltas)
        payload = b"".join(map(encode_kafka_record, records))
    else:
        fields = [
            {"value": value, "record_id": b"%d" % at, "offset_delta": at, "timestamp_delta_ms": at}
            for at, value in values.items()
        ]
        payload = RecordSet(records=fields).SerializeToString()
    version = format_.KAFKA_FORMAT_VERSION if kafka else format_.FORMAT_VERSION
    draft = format_.BatchDraft(
        topic_id=topic_id,
        partition=0,
        format_and_flags=version | format_.CODEC_NONE << format_.CODEC_SHIFT,
        last_offset_delta=span - 1,
        record_count=len(deltas),
        first_timestamp_ms=first_ms,
        max_timestamp_ms=first_ms + max(deltas, default=0),
        uncompressed_bytes=len(payload),
        payload=payload,
        payload_checksum=0,
    )
    draft.payload_checksum = format_.payload_crc32c(draft, payload)
    return draft
