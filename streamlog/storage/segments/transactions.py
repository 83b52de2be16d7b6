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
    """The log position of the control entry that began the transaction."""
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
    """The position of the newest abort marker, so no batch at or above it is aborted."""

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
            new_transaction = _open_transaction_of(begin, position, header.max_timestamp_ms)
            if new_transaction.producer_id in self.open:
                return self
            return replace(self, open={**self.open, new_transaction.producer_id: new_transaction})
        marker = batch_pb2.TransactionMarker.FromString(record.body)
        open_by_producer = dict(self.open)
        if (ended_transaction := open_by_producer.pop(marker.producer_id, None)) is None:
            return self
        if marker.committed:
            return replace(self, open=open_by_producer)
        ranges = (
            *self.aborted.get(ended_transaction.producer_id, ()),
            AbortedRange(position, ended_transaction.position),
        )
        aborted_by_producer = {**self.aborted, ended_transaction.producer_id: ranges}
        return LogTransactions(
            open_by_producer, aborted_by_producer, self.aborted_count + 1, position
        )

    def without_aborted_below(self, log_start: int) -> LogTransactions:
        """Return a copy without the aborted transactions whose markers are below the log's new start.

        A transaction whose marker is exactly at the start is kept, because replaying that marker would
        add the transaction again.
        """
        ranges_by_producer = {
            producer_id: remaining_ranges
            for producer_id, ranges in self.aborted.items()
            if (
                remaining_ranges := tuple(
                    aborted_range for aborted_range in ranges if aborted_range.end >= log_start
                )
            )
        }
        return _build_transactions(self.open, ranges_by_producer)

    def abort_marker_positions(self) -> Iterator[Position]:
        """Yield the positions of all abort markers, in no particular order."""
        return (aborted_range.end for ranges in self.aborted.values() for aborted_range in ranges)

    def hide_aborted_records(self, frames: bytes) -> bytes:
        """Return frames of the Raft log, with each aborted batch replaced by a batch without records."""
        output_chunks: list[bytes] = []
        copied_bytes = 0
        for byte_position, header in iterate_frames(frames):
            if (position := header.raft_positions()[0]) >= self.aborted_end:
                break
            if header.format_and_flags & format_.TRANSACTIONAL:
                aborted_ranges = self.aborted.get(header.producer_id, ())
                range_index = bisect_right(
                    aborted_ranges, position, key=lambda aborted_range: aborted_range.end
                )
                if (
                    range_index < len(aborted_ranges)
                    and aborted_ranges[range_index].begin < position
                ):
                    output_chunks += frames[copied_bytes:byte_position], _empty_batch_like(header)
                    copied_bytes = byte_position + header.frame_bytes
        return b"".join((*output_chunks, frames[copied_bytes:])) if output_chunks else frames

    def save(self, message: batch_pb2.TransactionTable) -> None:
        """Write the transactions into the protobuf message."""
        message.SetInParent()
        for transaction in self.open.values():
            begin = batch_pb2.TransactionBegin(
                producer_id=transaction.producer_id,
                producer_epoch=transaction.epoch,
                serial=transaction.serial,
                transactional_id=transaction.transactional_id,
            )
            message.open.add(
                begin=begin, position=transaction.position, began_at_ms=transaction.began_at_ms
            )
        for producer_id in sorted(self.aborted):
            for marker_position, begin_position in self.aborted[producer_id]:
                message.aborted.add(
                    producer_id=producer_id,
                    first_offset=begin_position,
                    last_offset=marker_position,
                )

    @classmethod
    def restore(cls, message: batch_pb2.TransactionTable) -> LogTransactions:
        """Build the transactions from their protobuf message."""
        open_transactions = {
            open_entry.begin.producer_id: _open_transaction_of(
                open_entry.begin, Position(open_entry.position), open_entry.began_at_ms
            )
            for open_entry in message.open
        }
        ranges_by_producer: dict[int, list[AbortedRange]] = {}
        for aborted_entry in message.aborted:
            aborted_range = AbortedRange(
                Position(aborted_entry.last_offset), Position(aborted_entry.first_offset)
            )
            ranges_by_producer.setdefault(aborted_entry.producer_id, []).append(aborted_range)
        return _build_transactions(
            open_transactions,
            {producer_id: tuple(ranges) for producer_id, ranges in ranges_by_producer.items()},
        )


NO_TRANSACTIONS: Final = LogTransactions()


def _build_transactions(
    open_transactions: Mapping[int, OpenTransaction],
    ranges_by_producer: Mapping[int, tuple[AbortedRange, ...]],
) -> LogTransactions:
    aborted_end = max(
        (ranges[-1].end for ranges in ranges_by_producer.values()), default=Position(0)
    )
    return LogTransactions(
        open_transactions,
        ranges_by_producer,
        sum(map(len, ranges_by_producer.values())),
        aborted_end,
    )


def _open_transaction_of(
    begin: batch_pb2.TransactionBegin, position: Position, began_at_ms: int
) -> OpenTransaction:
    return OpenTransaction(
        begin.producer_id,
        begin.producer_epoch,
        begin.serial,
        begin.transactional_id,
        position,
        began_at_ms,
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
