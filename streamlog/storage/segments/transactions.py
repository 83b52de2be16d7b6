"""Tracks the transactions in a partition's log, and hides the batches of aborted ones (ADR 58).

Two control entries enclose a producer's transactional batches: a *begin* and a *marker*, which has
the outcome. `LogTransactions` is the fold of those entries, and is a part of the log's state.

A marker is written only after its coordinator has committed the outcome. So readers may rely on a
marker that is not committed itself.

Invariant: a `LogTransactions` never changes. A reader keeps the one that it began with, whatever is
truncated or cleaned while it waits for the disk.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from replication.types import Position
from streamlog.model import batch as format_
from streamlog.model.batch import BatchDraft, BatchHeader, iterate_frames, payload_crc32c
from streamlog.v1 import batch_pb2


class OpenTransaction(NamedTuple):
    """A transaction that has begun in this log, and has no commit or abort marker there yet."""

    producer_id: int
    epoch: int
    serial: int
    """The transaction's sequence number within its transactional id."""
    transactional_id: str
    position: Position
    """The position of the begin entry."""
    began_at_ms: int


class AbortedRange(NamedTuple):
    """The positions of an aborted transaction's marker and of its begin entry."""

    end: Position
    begin: Position


@dataclass(frozen=True, slots=True)
class LogTransactions:
    """An immutable table of the open and the aborted transactions in a partition's log."""

    open: Mapping[int, OpenTransaction] = field(default_factory=dict)
    """The open transactions by producer id, oldest first."""
    aborted: Mapping[int, tuple[AbortedRange, ...]] = field(default_factory=dict)
    """The aborted transactions of each producer, oldest first."""
    aborted_count: int = 0
    aborted_end: Position = Position(0)
    """No batch at or above this position is aborted."""

    @property
    def oldest(self) -> OpenTransaction | None:
        """The open transaction that began first."""
        return next(iter(self.open.values()), None)

    def with_control_record(
        self, record: batch_pb2.ControlRecord, header: BatchHeader
    ) -> LogTransactions:
        """Return a copy updated by this control record, which begins or ends a transaction."""
        position = Position(header.raft_positions()[0])
        if record.type == batch_pb2.CONTROL_TYPE_TRANSACTION_BEGIN:
            begin = batch_pb2.TransactionBegin.FromString(record.body)
            opened = _open_transaction_of(begin, position, header.max_timestamp_ms)
            if opened.producer_id in self.open:
                return self
            return replace(self, open={**self.open, opened.producer_id: opened})
        marker = batch_pb2.TransactionMarker.FromString(record.body)
        still_open = dict(self.open)
        if (ended := still_open.pop(marker.producer_id, None)) is None:
            return self
        if marker.committed:
            return replace(self, open=still_open)
        ranges = *self.aborted.get(ended.producer_id, ()), AbortedRange(position, ended.position)
        aborted = {**self.aborted, ended.producer_id: ranges}
        return LogTransactions(still_open, aborted, self.aborted_count + 1, position)

    def without_aborted_below(self, start: int) -> LogTransactions:
        """Return a copy without the aborted transactions whose markers are below the log's new start.

        A transaction whose marker is exactly at the start is kept, because replaying that marker would
        add the transaction again.
        """
        aborted = {
            producer_id: kept
            for producer_id, ranges in self.aborted.items()
            if (kept := tuple(each for each in ranges if each.end >= start))
        }
        return _build_transactions(self.open, aborted)

    def abort_marker_positions(self) -> Iterator[Position]:
        """Yield the positions of all abort markers, in no particular order."""
        return (each.end for ranges in self.aborted.values() for each in ranges)

    def hide_aborted_records(self, frames: bytes) -> bytes:
        """Return frames of the Raft log, with each aborted batch replaced by a batch without records."""
        pieces: list[bytes] = []
        copied = 0
        for at, header in iterate_frames(frames):
            if (position := header.raft_positions()[0]) >= self.aborted_end:
                break
            if header.format_and_flags & format_.TRANSACTIONAL:
                ranges = self.aborted.get(header.producer_id, ())
                found = bisect_right(ranges, position, key=lambda each: each.end)
                if found < len(ranges) and ranges[found].begin < position:
                    pieces += frames[copied:at], _empty_batch_like(header)
                    copied = at + header.frame_bytes
        return b"".join((*pieces, frames[copied:])) if pieces else frames

    def save(self, message: batch_pb2.TransactionTable) -> None:
        """Write the transactions into the protobuf message."""
        message.SetInParent()
        for each in self.open.values():
            begin = batch_pb2.TransactionBegin(
                producer_id=each.producer_id,
                producer_epoch=each.epoch,
                serial=each.serial,
                transactional_id=each.transactional_id,
            )
            message.open.add(begin=begin, position=each.position, began_at_ms=each.began_at_ms)
        for producer_id in sorted(self.aborted):
            for end, position in self.aborted[producer_id]:
                message.aborted.add(producer_id=producer_id, first_offset=position, last_offset=end)

    @classmethod
    def restore(cls, message: batch_pb2.TransactionTable) -> LogTransactions:
        """Build the transactions from their protobuf message."""
        still_open = {
            each.begin.producer_id: _open_transaction_of(
                each.begin, Position(each.position), each.began_at_ms
            )
            for each in message.open
        }
        aborted: dict[int, list[AbortedRange]] = {}
        for each in message.aborted:
            found = AbortedRange(Position(each.last_offset), Position(each.first_offset))
            aborted.setdefault(each.producer_id, []).append(found)
        return _build_transactions(
            still_open, {key: tuple(ranges) for key, ranges in aborted.items()}
        )


NO_TRANSACTIONS: Final = LogTransactions()


def _build_transactions(
    still_open: Mapping[int, OpenTransaction], aborted: Mapping[int, tuple[AbortedRange, ...]]
) -> LogTransactions:
    end = max((ranges[-1].end for ranges in aborted.values()), default=Position(0))
    return LogTransactions(still_open, aborted, sum(map(len, aborted.values())), end)


def _open_transaction_of(
    begin: batch_pb2.TransactionBegin, position: Position, at_ms: int
) -> OpenTransaction:
    return OpenTransaction(
        begin.producer_id,
        begin.producer_epoch,
        begin.serial,
        begin.transactional_id,
        position,
        at_ms,
    )


def _empty_batch_like(header: BatchHeader) -> bytes:
    """Return an empty batch that covers the same offsets, as compaction leaves one."""
    draft = BatchDraft(
        topic_id=header.topic_id,
        partition=header.partition,
        format_and_flags=format_.FORMAT_VERSION | format_.CODEC_NONE << format_.CODEC_SHIFT,
        last_offset_delta=header.last_offset_delta,
        record_count=0,
        first_timestamp_ms=0,
        max_timestamp_ms=0,
        uncompressed_bytes=0,
        payload=b"",
        payload_checksum=0,
    )
    draft.payload_checksum = payload_crc32c(draft, b"")
    return draft.frame(header.raft_positions()[0], header.term, slot_bits=header.slot_bits)
