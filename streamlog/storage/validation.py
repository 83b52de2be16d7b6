"""Validates a producer's whole batch before any of it is stored.

The checksum, the decompression and the parse take one C call each. No Python code runs per record,
so only the numbering of the first and the last record is checked. A batch that passes can be served
to any client: it has the stated number of records, it decompresses to the stated size, and its
checksum is the producer's.

Producers' headers are not trusted, because a false count would shift every later offset. Records
are not renumbered here, because that is per-record work and would break the producer's checksum.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.batch import (
    APPEND_TIME,
    CODEC_NONE,
    CODEC_SHIFT,
    CODEC_ZSTD,
    CONTROL,
    DEDUPLICATE,
    ENCRYPTED,
    FORMAT_VERSION,
    HAS_DELETE_HORIZON,
    HAS_PRODUCER,
    KNOWN_FLAGS,
    PAYLOAD_BYTES_MAX,
    RECORDS_PER_BATCH_MAX,
    TRANSACTIONAL,
    VERSION_MASK,
    BatchDraft,
    draft_from_message,
    payload_crc32c,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import MalformedPayload, decode_payload, new_decompressor
from streamlog.v1 import batch_pb2

SEQUENCE_MAX: Final = 2**31 - 1
TIMESTAMP_MS_MAX: Final = 2**62 - 1
"""The largest absolute timestamp. The difference of any two then fits in a record's 64-bit delta.
"""

_REFUSED_FLAGS: Final = (
    (APPEND_TIME, "append time is a topic setting, and a producer cannot request it"),
    (CONTROL, "only the leader writes control batches"),
    (TRANSACTIONAL, "a transactional batch needs a request with a transactional id"),
    (HAS_DELETE_HORIZON, "only the broker sets the delete horizon"),
    (ENCRYPTED, "encrypted payloads are not supported by this version"),
)
_CODEC_MASK: Final = 0xF
_TIMESTAMP_RANGE_TEXT: Final = "-2^62 + 1 to 2^62 - 1"


class BatchValidator:
    """Validates batches, and reuses one decompressor for all of them."""

    def __init__(self) -> None:
        self._decompressor = new_decompressor()

    def validate(
        self,
        batch: batch_pb2.RecordBatch,
        *,
        topic_id: int,
        max_batch_bytes: int,
        from_record_service: bool = False,
        allowed_flags: int = 0,
    ) -> BatchDraft:
        """Validate a producer's batch, and return it as a `BatchDraft` for appending to this topic.

        `from_record_service` means that a node built the batch from records that it had already parsed,
        so the batch is not decompressed and parsed again. `allowed_flags` are batch flags to accept
        although producers may not normally set them.

        Raises StreamlogError with BATCH_TOO_LARGE (the payload exceeds `max_batch_bytes`),
        CORRUPT_BATCH (wrong checksum), or INVALID_BATCH (anything else; the message names the value and
        its range).
        """
        payload = batch.payload
        check_batch_size(payload, max_batch_bytes)
        draft = draft_from_message(batch, payload, topic_id)
        _check_flags(draft.format_and_flags & ~allowed_flags)
        _check_header_ranges(draft)
        checksum = payload_crc32c(draft, payload)
        if checksum != draft.payload_checksum:
            raise StreamlogError(
                Reason.CORRUPT_BATCH,
                f"payload_crc32c is {draft.payload_checksum:#010x}, header and payload give "
                f"{checksum:#010x}",
            )
        if not from_record_service:
            self._check_content(draft)
        return draft

    def _check_content(self, draft: BatchDraft) -> None:
        codec = draft.format_and_flags >> CODEC_SHIFT & _CODEC_MASK
        try:
            record_set = decode_payload(
                draft.payload, codec, draft.uncompressed_bytes, self._decompressor, spare_headers=0
            )
        except MalformedPayload as error:
            raise StreamlogError(Reason.INVALID_BATCH, str(error)) from error
        records = record_set.records
        if len(records) != draft.record_count:
            raise invalid_field_error(
                "record_count", draft.record_count, f"{len(records)}, as in the payload"
            )
        first_offset_delta = records[0].offset_delta
        last_offset_delta = records[-1].offset_delta
        if first_offset_delta != 0 or last_offset_delta != draft.last_offset_delta:
            raise StreamlogError(
                Reason.INVALID_BATCH,
                f"records are numbered {first_offset_delta} to {last_offset_delta}, they must be numbered 0 to "
                f"{draft.last_offset_delta}",
            )
        # Subscribers receive the payload unchanged, and would mistake extra fields for the node's.
        record_set.ClearField("records")
        if extra_field_bytes := record_set.ByteSize():
            raise invalid_field_error(
                "the size of the payload's fields beside records", extra_field_bytes, "0"
            )


def check_batch_size(payload: bytes, max_batch_bytes: int) -> None:
    """Raise BATCH_TOO_LARGE if the payload exceeds `max_batch_bytes`."""
    if len(payload) > max_batch_bytes:
        raise StreamlogError(
            Reason.BATCH_TOO_LARGE,
            f"the batch's payload has {len(payload)} bytes, the topic takes at most "
            f"{max_batch_bytes} (max.batch.bytes)",
            {"max_batch_bytes": str(max_batch_bytes)},
        )


def _check_flags(flags: int) -> None:
    version = flags & VERSION_MASK
    if version != FORMAT_VERSION:
        raise invalid_field_error("format version", version, f"{FORMAT_VERSION}")
    if flags & ~(known_flags := KNOWN_FLAGS | DEDUPLICATE):
        raise invalid_field_error("format_and_flags", flags, f"known flags only, {known_flags:#x}")
    for flag, reason in _REFUSED_FLAGS:
        if flags & flag:
            raise StreamlogError(Reason.INVALID_BATCH, f"flag {flag:#x} is set: {reason}")
    codec = flags >> CODEC_SHIFT & _CODEC_MASK
    if codec not in {CODEC_NONE, CODEC_ZSTD}:
        raise invalid_field_error("codec", codec, f"{CODEC_NONE} (none) or {CODEC_ZSTD} (zstd)")


def _check_header_ranges(draft: BatchDraft) -> None:
    record_count = draft.record_count
    if not 1 <= record_count <= RECORDS_PER_BATCH_MAX:
        raise invalid_field_error("record_count", record_count, f"1 to {RECORDS_PER_BATCH_MAX}")
    if draft.last_offset_delta != record_count - 1:
        raise invalid_field_error(
            "last_offset_delta",
            draft.last_offset_delta,
            f"{record_count - 1}, one below record_count",
        )
    if not 0 <= draft.uncompressed_bytes <= PAYLOAD_BYTES_MAX:
        raise invalid_field_error(
            "uncompressed_bytes", draft.uncompressed_bytes, f"0 to {PAYLOAD_BYTES_MAX}"
        )
    if abs(draft.first_timestamp_ms) > TIMESTAMP_MS_MAX:
        raise invalid_field_error(
            "first_timestamp_ms", draft.first_timestamp_ms, _TIMESTAMP_RANGE_TEXT
        )
    if abs(draft.max_timestamp_ms) > TIMESTAMP_MS_MAX:
        raise invalid_field_error("max_timestamp_ms", draft.max_timestamp_ms, _TIMESTAMP_RANGE_TEXT)
    if draft.format_and_flags & HAS_PRODUCER:
        if draft.producer_epoch > SEQUENCE_MAX:
            raise invalid_field_error(
                "producer_epoch", draft.producer_epoch, f"0 to {SEQUENCE_MAX}"
            )
        if draft.base_sequence > SEQUENCE_MAX:
            raise invalid_field_error("base_sequence", draft.base_sequence, f"0 to {SEQUENCE_MAX}")


def invalid_field_error(name: str, value: int, allowed_values: str) -> StreamlogError:
    """Return the INVALID_BATCH error for a field that is out of range."""
    return StreamlogError(Reason.INVALID_BATCH, f"{name} is {value}, it must be {allowed_values}")
