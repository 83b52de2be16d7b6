"""Validates a batch in Kafka's format, and compresses or decompresses it as its topic requires.

Small batches are checked on the event loop by the compiled codec, and all others on the worker.

Invariant: readers of both protocols can read every batch that `validate_kafka_batch` accepts.
"""

from __future__ import annotations

from typing import Final

from replication.ports import ComputeWorker
from streamlog.client import compiled
from streamlog.model.batch import CODEC_NONE, BatchDraft, payload_crc32c
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.kafka_compression import decompress
from streamlog.model.kafka_records import check_kafka_records
from streamlog.model.record_set import MalformedPayload
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.compression import BatchRecoder
from streamlog.partitions.keys import first_without_key, refuse_keyless_record
from streamlog.storage.validation import TIMESTAMP_MS_MAX, check_batch_size, invalid_field_error

ON_LOOP_BYTES_MAX: Final = 1024 * 1024
"""The largest uncompressed batch to check on the event loop, in one call of the compiled codec."""
ON_LOOP_COMPRESSED_BYTES_MAX: Final = 8 * 1024
ON_LOOP_INFLATED_BYTES_MAX: Final = 64 * 1024
"""The most bytes that a Kafka batch may decompress to on the event loop.

Decompressing up to this size costs less than handing the work to a thread.
"""


async def validate_kafka_batch(
    draft: BatchDraft, config: TopicConfig, worker: ComputeWorker, compacted_topic: str = ""
) -> BatchDraft:
    """Check every record of a batch in Kafka's format, and return the batch as its topic stores it.

    `compacted_topic` is the topic's name if the topic is compacted, in which case every record needs a
    key. Raises BATCH_TOO_LARGE or INVALID_BATCH.
    """
    payload = draft.payload
    codec = draft.codec
    check_batch_size(payload, config.max_batch_bytes)
    if codec == CODEC_NONE:
        can_check_on_event_loop = (
            config.compression_type != "zstd" and len(payload) <= ON_LOOP_BYTES_MAX
        )
    else:
        can_check_on_event_loop = (
            config.compression_type != "none" and len(payload) <= ON_LOOP_COMPRESSED_BYTES_MAX
        )
    if can_check_on_event_loop:
        try:
            uncompressed_payload = decompress(payload, codec, ON_LOOP_INFLATED_BYTES_MAX)
        except MalformedPayload:
            pass  # The worker decides whether it is large or invalid.
        else:
            if timestamp_deltas := _check_with_compiled_codec(draft, uncompressed_payload):
                return _complete_draft(
                    draft, uncompressed_payload, compacted_topic, *timestamp_deltas
                )
    return await worker.run(lambda: _validate_on_worker(draft, config, compacted_topic))


def _validate_on_worker(draft: BatchDraft, config: TopicConfig, compacted_topic: str) -> BatchDraft:
    try:
        uncompressed_payload = decompress(draft.payload, draft.codec)
        timestamp_deltas = _check_with_compiled_codec(
            draft, uncompressed_payload
        ) or check_kafka_records(uncompressed_payload, draft.record_count)
    except MalformedPayload as error:
        raise StreamlogError(Reason.INVALID_BATCH, str(error)) from None
    draft = _complete_draft(draft, uncompressed_payload, compacted_topic, *timestamp_deltas)
    # Use a new recoder, because threads cannot share one.
    return draft if config.compression_type == "producer" else BatchRecoder().recode(draft, config)


def _check_with_compiled_codec(
    draft: BatchDraft, uncompressed_payload: bytes
) -> tuple[int, int] | None:
    return (
        compiled.codec.check_kafka_records(uncompressed_payload, draft.record_count)
        if compiled.codec
        else None
    )


def _complete_draft(
    draft: BatchDraft,
    uncompressed_payload: bytes,
    compacted_topic: str,
    min_delta_ms: int,
    max_delta_ms: int,
) -> BatchDraft:
    """Check a Kafka batch's keys and timestamps, and set its largest timestamp, size and checksum.

    The largest timestamp is computed from the records, because some producers leave it out of the
    header.
    """
    if compacted_topic:
        refuse_keyless_record(
            compacted_topic, first_without_key(uncompressed_payload, is_kafka=True)
        )
    for delta_ms in (0, min_delta_ms, max_delta_ms):
        if abs(timestamp_ms := draft.first_timestamp_ms + delta_ms) > TIMESTAMP_MS_MAX:
            raise invalid_field_error("a timestamp", timestamp_ms, "-2^62 + 1 to 2^62 - 1")
    draft.max_timestamp_ms = draft.first_timestamp_ms + max_delta_ms
    draft.uncompressed_bytes = len(uncompressed_payload)
    draft.payload_checksum = payload_crc32c(draft, draft.payload)
    return draft
