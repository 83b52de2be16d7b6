"""Encodes Raft entries as batches. The replication layer is given this codec.

A control entry is a batch of one offset whose payload is a `ControlRecord`. A state machine's entry
is a batch of records with null keys. Frames that arrive from a peer are split here, and the
checksum, identity and position of each are checked. Only control frames are parsed further.

`streamlog/model/batch` defines the bytes of a frame, and `replication.log.EntryCodec` the contract.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, assert_never

from google.protobuf.message import DecodeError

from replication.errors import LogCorrupt
from replication.raft.effects import ControlBody, LeaderNoOp, LogStartMoved
from replication.types import EntryMeta, GroupCreation, GroupId, Membership, Position, Term
from replication.v1 import membership_pb2
from replication.v1.membership_mapping import membership_from_proto, membership_to_proto
from streamlog.extensions import compiled_frames
from streamlog.model.batch import (
    CODEC_NONE,
    CONTROL,
    NEWEST_FORMAT_VERSION,
    VERSION_MASK,
    BatchDraft,
    BatchHeader,
    CorruptFrame,
    check_frame,
    draft_of_payload,
    iterate_frames,
    read_header,
)
from streamlog.model.record_set import (
    MalformedPayload,
    batch_draft_from_values,
    decode_payload,
    new_compressor,
    new_decompressor,
)
from streamlog.storage.segments.orders import CleaningOrder
from streamlog.v1 import batch_pb2

CONTROL_VERSION: Final = 1
"""The newest version of a known control record's body that this code understands."""
_LOG_STATE_PARSERS: Final[Mapping[int, Callable[[bytes], object]]] = {
    batch_pb2.CONTROL_TYPE_CLEANING_ORDER: CleaningOrder.decode,
    batch_pb2.CONTROL_TYPE_TRANSACTION_BEGIN: batch_pb2.TransactionBegin.FromString,
    batch_pb2.CONTROL_TYPE_TRANSACTION_MARKER: batch_pb2.TransactionMarker.FromString,
}
"""Parsers, by control type, that validate cleaning orders and the control records of transactions.

`LogState` parses these records again later, at a point where parsing must not fail.
"""


def topic_id_for_frames(group: GroupCreation) -> int:
    """Return the topic id to write into a Raft group's batches, or the group's id if it has no topic."""
    return group.topic_id if group.kind == "partition" else int(group.group_id)


class BatchEntryCodec:
    """Encodes Raft entries as record batches, and decodes them. It implements `EntryCodec`.

    Use one instance per event loop, because each instance owns a zstd context.
    """

    def __init__(self) -> None:
        self._compressor = new_compressor()
        self._decompressor = new_decompressor()

    def control(self, group: GroupCreation, body: ControlBody, wall_ms: int) -> BatchDraft:
        """Build the control batch for a leader's no-op, a membership change or a move of the log's start.

        The batch's timestamp is `wall_ms`.
        """
        record = batch_pb2.ControlRecord(version=CONTROL_VERSION)
        match body:
            case LeaderNoOp():
                record.type = batch_pb2.CONTROL_TYPE_LEADER_NO_OP
            case Membership():
                record.type = batch_pb2.CONTROL_TYPE_MEMBERSHIP
                record.body = membership_to_proto(body).SerializeToString()
            case LogStartMoved():
                record.type = batch_pb2.CONTROL_TYPE_LOG_START
                record.body = batch_pb2.LogStart(start_offset=body.start).SerializeToString()
            case _:
                assert_never(body)
        return _control_draft(group, record, wall_ms)

    def records(self, group: GroupCreation, values: Sequence[bytes], wall_ms: int) -> BatchDraft:
        """Build one batch that holds each of the 1 to 16,384 values as a record without a key."""
        return batch_draft_from_values(
            values,
            topic_id=topic_id_for_frames(group),
            partition=group.partition,
            timestamp_ms=wall_ms,
            compressor=self._compressor,
        )

    def split(
        self, group: GroupCreation, frames: bytes
    ) -> tuple[tuple[EntryMeta, ...], tuple[bytes, ...]]:
        """Split concatenated frames, and return the metadata and the bytes of each frame.

        Raises LogCorrupt if a frame has a wrong length, CRC, topic or partition, or does not begin
        where the previous frame ends.
        """
        topic_id = topic_id_for_frames(group)
        if (codec := compiled_frames.codec) and (
            compiled_result := codec.split_frames(
                frames, topic_id, group.partition, group.slot_bits, BatchHeader, EntryMeta
            )
        ):
            return compiled_result
        entries: list[EntryMeta] = []
        entry_frames: list[bytes] = []
        frame_start_byte = 0
        expected_base_position = -1
        last_term = 0
        try:
            while frame_start_byte < len(frames):
                header = read_header(frames, frame_start_byte)
                check_frame(frames, frame_start_byte, header)
                frame_end_byte = frame_start_byte + header.frame_bytes
                frame = (
                    frames
                    if frame_end_byte - frame_start_byte == len(frames)
                    else frames[frame_start_byte:frame_end_byte]
                )
                if header.topic_id != topic_id or header.partition != group.partition:
                    raise CorruptFrame(
                        frame_start_byte,
                        f"of topic {header.topic_id}, partition {header.partition}; expected "
                        f"topic {topic_id}, partition {group.partition}",
                    )
                if header.slot_bits != group.slot_bits:
                    error_message = f"has {header.slot_bits} slot bits, not {group.slot_bits}"
                    raise CorruptFrame(frame_start_byte, error_message)
                if (
                    base := header.raft_positions()[0]
                ) != expected_base_position and expected_base_position >= 0:
                    raise CorruptFrame(
                        frame_start_byte, f"begins at {base}, not at {expected_base_position}"
                    )
                if header.term < last_term or header.term == 0:
                    raise CorruptFrame(frame_start_byte, f"term {header.term} after {last_term}")
                entry = entry_meta(group.group_id, frame, header)
                entries.append(entry)
                entry_frames.append(frame)
                frame_start_byte = frame_end_byte
                expected_base_position = entry.end
                last_term = entry.term
        except CorruptFrame as error:
            location = f"byte {error.position} of a run of {len(frames)}"
            raise LogCorrupt(group.group_id, location, error.detail) from error
        return tuple(entries), tuple(entry_frames)

    def values(self, frames: bytes) -> Sequence[tuple[Position, bytes]]:
        """Return the offset and value of each record. Control entries are skipped.

        The frames must already have been checked, by `split` or by the log that they were read
        from. Raises LogCorrupt if a payload cannot be decoded.
        """
        offsets_and_values: list[tuple[Position, bytes]] = []
        for frame_start_byte, header in iterate_frames(frames):
            if header.control:
                continue
            try:
                record_set = decode_payload(
                    header.payload(frames, frame_start_byte),
                    header.codec,
                    header.uncompressed_bytes,
                    self._decompressor,
                )
            except MalformedPayload as error:
                raise LogCorrupt(
                    GroupId(header.topic_id), f"offset {header.base_offset}", str(error)
                ) from error
            base_offset = header.base_offset
            offsets_and_values.extend(
                (Position(base_offset + record.offset_delta), record.value)
                for record in record_set.records
            )
        return offsets_and_values


def cleaning_order_draft(group: GroupCreation, order: CleaningOrder, wall_ms: int) -> BatchDraft:
    """Build the control entry of a cleaning order."""
    record = batch_pb2.ControlRecord(
        type=batch_pb2.CONTROL_TYPE_CLEANING_ORDER, version=CONTROL_VERSION, body=order.encode()
    )
    return _control_draft(group, record, wall_ms)


def transaction_draft(
    group: GroupCreation,
    body: batch_pb2.TransactionBegin | batch_pb2.TransactionMarker,
    wall_ms: int,
) -> BatchDraft:
    """Build the control entry that begins or ends a transaction."""
    record = batch_pb2.ControlRecord(version=CONTROL_VERSION, body=body.SerializeToString())
    is_begin = isinstance(body, batch_pb2.TransactionBegin)
    record.type = (
        batch_pb2.CONTROL_TYPE_TRANSACTION_BEGIN
        if is_begin
        else batch_pb2.CONTROL_TYPE_TRANSACTION_MARKER
    )
    return _control_draft(group, record, wall_ms)


def _control_draft(
    group: GroupCreation, record: batch_pb2.ControlRecord, wall_ms: int
) -> BatchDraft:
    return draft_of_payload(
        record.SerializeToString(),
        topic_id=topic_id_for_frames(group),
        partition=group.partition,
        record_count=1,
        timestamp_ms=wall_ms,
        codec=CODEC_NONE,
        flags=CONTROL,
    )


def entry_meta(group_id: GroupId, frame: bytes, header: BatchHeader) -> EntryMeta:
    """Return what Raft needs to know about a stored batch, such as its positions, term and size.

    The payload is parsed only for a control batch. Raises LogCorrupt for an unknown version of the
    batch format or of a control record.
    """
    version = header.format_and_flags & VERSION_MASK
    if not 1 <= version <= NEWEST_FORMAT_VERSION:
        raise LogCorrupt(
            group_id,
            f"offset {header.base_offset}",
            f"format version {version}; this node knows {NEWEST_FORMAT_VERSION}",
        )
    membership: Membership | None = None
    log_start: Position | None = None
    is_control = bool(header.format_and_flags & CONTROL)
    if is_control:
        membership, log_start = _parse_control_record(group_id, frame, header)
    base, end = header.raft_positions()
    return EntryMeta(
        Position(base),
        Position(end),
        Term(header.term),
        header.frame_bytes,
        is_control,
        membership,
        log_start,
        header,
    )


def _parse_control_record(
    group_id: GroupId, frame: bytes, header: BatchHeader
) -> tuple[Membership | None, Position | None]:
    location = f"offset {header.base_offset}"
    try:
        record = batch_pb2.ControlRecord.FromString(header.payload(frame, 0))
        is_known_type = record.type in {
            batch_pb2.CONTROL_TYPE_LEADER_NO_OP,
            batch_pb2.CONTROL_TYPE_MEMBERSHIP,
            batch_pb2.CONTROL_TYPE_LOG_START,
            *_LOG_STATE_PARSERS,
        }
        if is_known_type and record.version > CONTROL_VERSION:
            raise LogCorrupt(
                group_id,
                location,
                f"control record of type {record.type}, version {record.version}; this node "
                f"knows up to {CONTROL_VERSION}",
            )
        if record.type == batch_pb2.CONTROL_TYPE_MEMBERSHIP:
            message = membership_pb2.Membership.FromString(record.body)
            return membership_from_proto(message), None
        if record.type == batch_pb2.CONTROL_TYPE_LOG_START:
            return None, Position(batch_pb2.LogStart.FromString(record.body).start_offset)
        if record.type in _LOG_STATE_PARSERS:
            _LOG_STATE_PARSERS[record.type](record.body)
    except DecodeError as error:
        raise LogCorrupt(group_id, location, f"malformed control record: {error}") from error
    return None, None
