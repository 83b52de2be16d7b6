"""Describes the batches of segment files, for `streamlog log dump`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError, Message

from replication.types import METADATA_GROUP
from streamlog.cluster.v1.metadata_pb2 import MetadataRecord
from streamlog.model.batch import KAFKA_FORMAT_VERSION, BatchHeader
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.kafka_records import records_of
from streamlog.model.record_set import MalformedPayload
from streamlog.model.text import text_of
from streamlog.tools.log_inspection.segment_batches import (
    DamagedSegment,
    SegmentBatches,
    place_text,
)


def segment_files(paths: list[Path]) -> list[Path]:
    """Return the given files, and the segment files below given directories, sorted by name.

    Raises CommandFailed if a path is missing or a directory has no segments.
    """
    files: list[Path] = []
    for path in paths:
        if not path.exists():
            raise CommandFailed(f"{path}: No such file or directory", EXIT_USAGE)
        if path.is_dir():
            found = sorted(path.rglob("*.segment"))
            if not found:
                raise CommandFailed(
                    f"{path} holds no segment files (*.segment); a node's most recent "
                    "writes are still in its journal",
                    EXIT_USAGE,
                )
            files += found
        else:
            files.append(path)
    return files


def dump_file(path: Path, *, records: bool) -> Iterator[str | dict[str, Any]]:
    """Yield a description of a segment file, and then each batch in its JSON form.

    Raises CommandFailed at the first damage.
    """
    try:
        segment = SegmentBatches(path)
        identity, start = segment.info.identity, place_text(segment.end, segment.slot_bits)
        yield (
            f"group {identity.group_id}, topic {identity.topic_id}, partition {identity.partition},"
            f" from {start}"
        )
        for batch in segment.batches():
            header = batch.header
            base, end = header.positions()
            line: dict[str, Any] = {
                "position": batch.position,
                "bytes": header.frame_bytes,
                "base_offset": header.base_offset,
                "end_offset": end >> header.slot_bits,
                "term": header.term,
                "records": header.record_count,
                "control": header.control,
                "max_timestamp_ms": header.max_timestamp_ms,
            }
            if header.slot_bits:
                line["log_positions"] = [base, end]
            if header.version == KAFKA_FORMAT_VERSION:
                line["format"] = "kafka"
            if header.has_producer:
                line["producer"] = [
                    header.producer_id,
                    header.producer_epoch,
                    header.base_sequence,
                ]
            if records and not header.control:
                line["values"] = _values(header, batch.payload, identity.group_id == METADATA_GROUP)
            yield line
    except DamagedSegment as error:
        raise CommandFailed(f"{path}: {error}") from error
    except OSError as error:
        raise CommandFailed(f"{path}: {error.strerror}") from error


def _values(header: BatchHeader, payload: bytes, is_metadata: bool) -> list[dict[str, Any]]:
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
            **text_of("key", record.key if record.HasField("key") else None),
            **text_of("value", record.value if record.HasField("value") else None),
        }
        for record in records
    ]


def _without_secrets(value: bytes) -> bytes:
    """Remove the secrets from a metadata record.

    Dumps end up in tickets, and SCRAM keys let an attacker guess passwords.
    """
    record = MetadataRecord.FromString(value)
    if not record.HasField("access_changed"):
        return value
    record.DiscardUnknownFields()
    _clear_bytes(record)
    return record.SerializeToString()


def _clear_bytes(message: Message) -> None:
    """Clear all bytes fields recursively. Every secret is stored in such a field."""
    for field, content in message.ListFields():
        if field.type == field.TYPE_BYTES:
            message.ClearField(field.name)
        elif field.type == field.TYPE_MESSAGE:
            for part in [content] if isinstance(content, Message) else content:
                _clear_bytes(part)
