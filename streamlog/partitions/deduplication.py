"""Drops produced records whose record ids were stored within the deduplication window (ADR 37).

Invariant: as in `partition`, nothing waits between the check and the proposal, and an offset is
reported only once it is committed. An appended batch commits after the stored originals of all the
records that were dropped from it.
"""

from __future__ import annotations

from dataclasses import replace

from streamlog.model import batch as format_
from streamlog.model.batch import BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import (
    decode_payload,
    encode_payload,
    new_compressor,
    new_decompressor,
)
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.proposer import PartitionAppendResult
from streamlog.partitions.record_ids import RecordIdIndexes, StoredRecordIds, valid_record_ids
from streamlog.storage.segments.log_state import FreshBatch
from streamlog.storage.validation import check_batch_size, invalid_field_error
from streamlog.v1.record_pb2 import Record, RecordSet


class Deduplicator:
    """Drops produced records whose record ids were already stored within the deduplication window."""

    def __init__(self, ids: RecordIdIndexes) -> None:
        self._record_id_indexes = ids
        self._compressor = new_compressor()
        self._decompressor = new_decompressor()

    def append(
        self,
        partition: LocalPartition,
        draft: BatchDraft,
        config: TopicConfig,
        expected_end_offset: int | None,
        now_ms: int,
        holder: str,
    ) -> PartitionAppendResult:
        """Append a batch like `LocalPartition.append`, but drop the records whose ids are already stored.

        The batch must be valid and have the flag DEDUPLICATE. `holder` is the user or topic that is charged
        for the memory in which the new record ids are kept. Raises StreamlogError.
        """
        if not config.deduplication_window_ms:
            raise StreamlogError(
                Reason.INVALID_BATCH,
                "a record has a record_id, and the topic's deduplication.window.ms is 0: set it,"
                " or send no id",
            )
        if draft.base_sequence:
            raise invalid_field_error("base_sequence of a batch with ids", draft.base_sequence, "0")
        partition.proposer.flush_producer(draft.producer_id)  # For `_is_new_batch`.
        window_start_ms = now_ms - config.deduplication_window_ms
        record_id_index = self._record_id_indexes.index(partition, window_start_ms)
        sent_record_set = decode_payload(
            draft.payload, draft.codec, draft.uncompressed_bytes, self._decompressor
        )
        if not (record_ids := valid_record_ids(sent_record_set)):
            raise StreamlogError(
                Reason.INVALID_BATCH,
                f"a batch with ids has at most {format_.IDS_PER_BATCH_MAX} records (this one"
                f" {draft.span}), each with a record_id of 1 to {format_.ID_BYTES_MAX} bytes",
            )
        offsets_by_id: dict[bytes, int] = {}
        new_records_by_id: dict[bytes, Record] = {}
        for record_id, record in zip(record_ids, sent_record_set.records, strict=True):
            offset, append_time_ms = record_id_index.positions.get(record_id, (0, window_start_ms))
            if (
                append_time_ms > window_start_ms
            ):  # An unknown id counts as one that has left the window.
                offsets_by_id[record_id] = offset
            else:
                new_records_by_id.setdefault(record_id, record)
        if not new_records_by_id:
            commit_future = partition.when_committed(max(offsets_by_id.values()) + 1)
            append_result = PartitionAppendResult(
                commit_future, offsets_by_id[record_ids[0]], duplicate=True
            )
        else:
            # A retry that arrives after the window stays whole, so its sequence identifies it.
            if _is_new_batch(partition, draft):
                if capacity_error := self._record_id_indexes.capacity_error(
                    record_id_index, len(new_records_by_id), holder
                ):
                    raise capacity_error
                if len(new_records_by_id) < len(record_ids):
                    draft = self._rebuild_batch_with(
                        draft, RecordSet(records=new_records_by_id.values())
                    )
                    check_batch_size(draft.payload, config.max_batch_bytes)
            # Stamping recomputes the checksum.
            draft = replace(draft, format_and_flags=draft.format_and_flags & ~format_.DEDUPLICATE)
            append_result = partition.append(
                draft,
                expected_end_offset=expected_end_offset,
                append_time_ms=now_ms,
                may_wait=False,
            )
            if append_result.error or append_result.duplicate:
                return append_result
            self._record_id_indexes.add(
                record_id_index,
                StoredRecordIds(
                    tuple(new_records_by_id), append_result.base_offset, now_ms, holder
                ),
            )
            offsets_by_id.update(
                (new_id, offset)
                for offset, new_id in enumerate(new_records_by_id, append_result.base_offset)
            )
            append_result.removed_duplicates = len(record_ids) - len(new_records_by_id)
        if len(new_records_by_id) < len(record_ids):
            append_result.offsets = [offsets_by_id[sent_id] for sent_id in record_ids]
        return append_result

    def _rebuild_batch_with(self, draft: BatchDraft, kept_record_set: RecordSet) -> BatchDraft:
        for index, record in enumerate(kept_record_set.records):
            record.offset_delta = index
        is_uncompressed = draft.codec == format_.CODEC_NONE
        encoded_payload = encode_payload(
            kept_record_set, None if is_uncompressed else self._compressor
        )
        flags = draft.format_and_flags & ~format_.CODEC_MASK
        return replace(
            draft,
            format_and_flags=flags | encoded_payload.codec << format_.CODEC_SHIFT,
            last_offset_delta=len(kept_record_set.records) - 1,
            record_count=len(kept_record_set.records),
            uncompressed_bytes=encoded_payload.uncompressed_bytes,
            payload=encoded_payload.payload,
        )


def _is_new_batch(partition: LocalPartition, draft: BatchDraft) -> bool:
    if not draft.has_producer:
        return True
    try:
        sequence_check = partition.log.check_sequence(
            draft.producer_id, draft.producer_epoch, 0, draft.span
        )
    except StreamlogError:
        return False
    return isinstance(sequence_check, FreshBatch)
