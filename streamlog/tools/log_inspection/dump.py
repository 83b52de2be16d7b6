"""Describes the batches of segment files, for `streamlog log dump`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from google.protobuf.message import DecodeError, Message

from replication.types import METADATA_GROUP
from streamlog.cluster.v1.metadata_pb2 import MetadataRecord
from streamlog.model.batch import KAFKA_FORMAT_VERSION, TRANSACTIONAL, BatchHeader
from streamlog.model.command_failure import CommandFailed
from streamlog.model.kafka_records import records_of
from streamlog.model.record_set import MalformedPayload
from streamlog.model.text import bytes_as_json_field
from streamlog.storage.segments.orders import CleaningOrder, cleaning_order_in_frame
from streamlog.tools.log_inspection.current_files import FileToDump
from streamlog.tools.log_inspection.segment_batches import (
    DamagedSegment,
    SegmentBatchReader,
    position_text,
)
from streamlog.v1 import batch_pb2


def dump_file(file: FileToDump, *, records: bool) -> Iterator[str | dict[str, Any]]:
    """Yield a heading for a segment file, and then a JSON-ready dict for each of its batches.

    Records before `file.start_position` or `file.start_offset` are left out, but control batches
    are not. With `records`, each dict also lists the keys and values of its batch. Raises
    CommandFailed at the first damage.
    """
    path = file.path
    try:
        segment = SegmentBatchReader(path)
        identity, start_text = segment.info.identity, position_text(segment.end, segment.slot_bits)
        yield (
            f"group {identity.group_id}, topic {identity.topic_id}, partition {identity.partition},"
            f" from {start_text}"
        )
        for batch in segment.batches():
            header = batch.header
            base_position, end_position = header.raft_positions()
            is_below_log_start = (
                end_position <= file.start_position or header.end_offset <= file.start_offset
            )
            if is_below_log_start and not header.control:
                continue
            batch_json: dict[str, Any] = {
                "position": batch.position,
                "bytes": header.frame_bytes,
                "base_offset": header.base_offset,
                "end_offset": end_position >> header.slot_bits,
                "term": header.term,
                "records": header.record_count,
                "control": header.control,
                "max_timestamp_ms": header.max_timestamp_ms,
            }
            if header.slot_bits:
                batch_json["log_positions"] = [base_position, end_position]
            if header.version == KAFKA_FORMAT_VERSION:
                batch_json["format"] = "kafka"
            if header.has_producer:
                batch_json["producer"] = [
                    header.producer_id,
                    header.producer_epoch,
                    header.base_sequence,
                ]
            if header.format_and_flags & TRANSACTIONAL and not header.control:
                batch_json["transactional"] = True
            if header.control and (event := _transaction_event(batch.payload)) is not None:
                batch_json["transaction"] = event
            if (order := cleaning_order_in_frame(header, batch.frame, 0)) is not None:
                batch_json["order"] = _cleaning_order_json(order, header.slot_bits)
            if records and not header.control:
                record_dicts = _records_json(
                    header, batch.payload, identity.group_id == METADATA_GROUP
                )
                batch_json["values"] = [
                    record for record in record_dicts if record["offset"] >= file.start_offset
                ]
            yield batch_json
    except (DamagedSegment, DecodeError) as error:
        raise CommandFailed(f"{path}: {error}") from error
    except OSError as error:
        raise CommandFailed(f"{path}: {error.strerror}") from error


def _cleaning_order_json(order: CleaningOrder, slot_bits: int) -> dict[str, Any]:
    """Describe a leader's instruction to compact or trim its log, as a dict for JSON output.

    Log positions are converted to offsets. Erased keys are only counted.
    """
    return {
        "start": order.start,
        "rewrite_below": order.rewrite_below >> slot_bits,
        "compact_below": order.compact_below,
        "required_below": order.required_below,
        "tombstones_below": order.tombstones_below,
        "marks": [mark._asdict() for mark in order.marks],
        "erased_keys": len(order.erasure.digests) if order.erasure else 0,
        **({"in_store_below": order.tier.end} if order.tier else {}),
    }


def _transaction_event(payload: bytes) -> dict[str, Any] | None:
    """Describe a control entry that begins, commits or aborts a transaction, as a dict for JSON.

    Return None for any other control entry.
    """
    record = batch_pb2.ControlRecord.FromString(payload)
    if record.type == batch_pb2.CONTROL_TYPE_TRANSACTION_BEGIN:
        begin = batch_pb2.TransactionBegin.FromString(record.body)
        return {
            "event": "begin",
            "producer_id": begin.producer_id,
            "producer_epoch": begin.producer_epoch,
            "transactional_id": begin.transactional_id,
            "serial": begin.serial,
        }
    if record.type == batch_pb2.CONTROL_TYPE_TRANSACTION_MARKER:
        marker = batch_pb2.TransactionMarker.FromString(record.body)
        return {
            "event": "commit" if marker.committed else "abort",
            "producer_id": marker.producer_id,
            "producer_epoch": marker.producer_epoch,
        }
    return None


def _records_json(header: BatchHeader, payload: bytes, is_metadata: bool) -> list[dict[str, Any]]:
    """Return the records of a batch in their JSON form. Raises DamagedSegment."""
    try:
        records = list(records_of(header, payload))
        for record in records if is_metadata else ():
            record.value = _without_secrets(record.value)
    except (MalformedPayload, DecodeError) as error:
        raise DamagedSegment(str(error)) from error
    return [
        {
            "offset": header.base_offset + record.offset_delta,
            **bytes_as_json_field("key", record.key if record.HasField("key") else None),
            **bytes_as_json_field("value", record.value if record.HasField("value") else None),
        }
        for record in records
    ]


def _without_secrets(encoded_record: bytes) -> bytes:
    """Remove the secrets from a metadata record.

    Dumps end up in tickets, and SCRAM keys let an attacker guess passwords.
    """
    record = MetadataRecord.FromString(encoded_record)
    if not record.HasField("access_changed"):
        return encoded_record
    record.DiscardUnknownFields()
    _clear_bytes_fields(record)
    return record.SerializeToString()


def _clear_bytes_fields(message: Message) -> None:
    """Clear all bytes fields recursively. Every secret is stored in such a field."""
    for field, field_value in message.ListFields():
        if field.type == field.TYPE_BYTES:
            message.ClearField(field.name)
        elif field.type == field.TYPE_MESSAGE:
            for nested_message in (
                [field_value] if isinstance(field_value, Message) else field_value
            ):
                _clear_bytes_fields(nested_message)
