"""Defines cleaning orders: the control entries with which a leader tells replicas what to remove.

The leader alone looks at clocks and settings (`streamlog/partitions/cleaning_plan`), and each
replica carries out the committed orders in its own time (`streamlog/storage/history`). An order
repeats the limits of all earlier ones, so the newest committed order says everything, except for
erasures. A log's orders are part of its log state, so they survive restarts and snapshot installs.

Invariant: no limit ever decreases, and `tombstones_below <= required_below <= compact_below`.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple

from replication.types import EntryMeta, GroupId, Offset, Position
from streamlog.model.batch import BatchHeader, read_header
from streamlog.storage.v1 import storage_pb2
from streamlog.v1 import batch_pb2


class CompactionMark(NamedTuple):
    """An offset up to which the leader has ordered compaction, and when (in Unix milliseconds).

    Once every replica is required to have compacted up to the offset, `since_ms` changes to the time at
    which that requirement began.
    """

    offset: Offset
    since_ms: int


@dataclass(frozen=True, slots=True)
class Erasure:
    """The keys whose records must be erased, as salted digests, so that the keys are not stored again."""

    salt: bytes
    digests: frozenset[bytes]

    @classmethod
    def from_keys(cls, keys: Sequence[bytes], salt: bytes) -> Erasure:
        """Build the set of salted SHA-256 digests that identifies these record keys for erasure."""
        return cls(salt, frozenset(hashlib.sha256(salt + key).digest() for key in keys))

    def covers(self, key: bytes) -> bool:
        """Return whether this is one of the erased keys."""
        return hashlib.sha256(self.salt + key).digest() in self.digests


class TierStamp(NamedTuple):
    """Identifies one attempt of a leader to change a partition's objects in the object store.

    The stamp is part of the name of each object that the attempt writes.
    """

    term: int
    serial: int
    attempt: int


@dataclass(frozen=True, slots=True)
class Tier:
    """Summarizes a partition's records in the object store, and names the catalog that lists the objects.

    `Tier` in storage.proto describes the fields.
    """

    stamp: TierStamp
    end: Offset = Offset(0)
    size_bytes: int = 0
    object_count: int = 0
    max_timestamp_ms: int = 0
    holes_end: Offset = Offset(0)
    created_at: Position = Position(0)
    erased_through: Position = Position(0)
    erasing_through: Position = Position(0)
    erasing_from: Offset = Offset(0)

    def to_proto(self) -> storage_pb2.Tier:
        """Convert the tier to its protobuf message."""
        return storage_pb2.Tier(
            **self.stamp._asdict(),
            end_offset=self.end,
            size_bytes=self.size_bytes,
            object_count=self.object_count,
            max_timestamp_ms=self.max_timestamp_ms,
            holes_end_offset=self.holes_end,
            created_at=self.created_at,
            erased_through=self.erased_through,
            erasing_through=self.erasing_through,
            erasing_from_offset=self.erasing_from,
        )

    @classmethod
    def from_proto(cls, message: storage_pb2.Tier) -> Tier:
        """Build a tier from its protobuf message."""
        return cls(
            TierStamp(message.term, message.serial, message.attempt),
            Offset(message.end_offset),
            message.size_bytes,
            message.object_count,
            message.max_timestamp_ms,
            Offset(message.holes_end_offset),
            Position(message.created_at),
            Position(message.erased_through),
            Position(message.erasing_through),
            Offset(message.erasing_from_offset),
        )


@dataclass(frozen=True, slots=True)
class CleaningOrder:
    """A cleaning order: a control entry that tells the replicas which records to remove or rewrite.

    The message `CleaningOrder` in storage.proto describes the fields.
    """

    position: Position = Position(0)
    start: Offset = Offset(0)
    data_start: Offset = Offset(0)
    rewrite_below: Position = Position(0)
    compact_below: Offset = Offset(0)
    required_below: Offset = Offset(0)
    tombstones_below: Offset = Offset(0)
    marks: tuple[CompactionMark, ...] = ()
    erasure: Erasure | None = None
    tier: Tier | None = None
    last_erasure: Position = Position(0)

    @property
    def defines_partition_start(self) -> bool:
        """Whether the partition's first offset comes from cleaning orders, instead of from the Raft log.

        That is the case once old records may have moved to the history or to the object store.
        """
        return self.rewrite_below > 0 or self.tier is not None

    @property
    def tier_end(self) -> Offset:
        """The offset below which the object store has all retained records."""
        return self.tier.end if self.tier else Offset(0)

    @property
    def needed_on_disk_from(self) -> Offset:
        """The offset from which every replica must have the records on its disk."""
        return max(self.start, self.tier_end)

    def missing_offsets(self, history_end: int, log_start: int) -> range:
        """Return the offsets that a replica needs, but has in neither its history nor its Raft log."""
        if not self.defines_partition_start:
            return range(0)
        return range(max(self.needed_on_disk_from, history_end), log_start)

    def encode(self) -> bytes:
        """Return the serialized CleaningOrder."""
        return storage_pb2.CleaningOrder(
            position=self.position,
            start_offset=self.start,
            data_start_offset=self.data_start,
            rewrite_below=self.rewrite_below,
            compact_below=self.compact_below,
            required_below=self.required_below,
            tombstones_below=self.tombstones_below,
            marks=[
                storage_pb2.CleaningMark(offset=offset, since_ms=since_ms)
                for offset, since_ms in self.marks
            ],
            erasure_salt=self.erasure.salt if self.erasure else b"",
            erased_digests=sorted(self.erasure.digests) if self.erasure else (),
            tier=self.tier.to_proto() if self.tier else None,
            last_erasure=self.last_erasure,
        ).SerializeToString()

    @classmethod
    def decode(cls, body: bytes) -> CleaningOrder:
        """Parse a serialized CleaningOrder. Raises DecodeError."""
        message = storage_pb2.CleaningOrder.FromString(body)
        digests = frozenset(message.erased_digests)
        return cls(
            Position(message.position),
            Offset(message.start_offset),
            Offset(message.data_start_offset),
            Position(message.rewrite_below),
            Offset(message.compact_below),
            Offset(message.required_below),
            Offset(message.tombstones_below),
            tuple(CompactionMark(Offset(mark.offset), mark.since_ms) for mark in message.marks),
            Erasure(message.erasure_salt, digests) if digests else None,
            Tier.from_proto(message.tier) if message.HasField("tier") else None,
            Position(message.last_erasure),
        )


NO_ORDER: Final = CleaningOrder()
"""The empty cleaning order, which applies until a log has its first one. It removes nothing."""


def cleaning_order_in_frame(
    header: BatchHeader, buffer: bytes, byte_position: int
) -> CleaningOrder | None:
    """Return the cleaning order in the validated frame at byte `byte_position`, or None if the frame holds none."""
    if not header.control:
        return None
    record = batch_pb2.ControlRecord.FromString(header.payload(buffer, byte_position))
    is_order = record.type == batch_pb2.CONTROL_TYPE_CLEANING_ORDER
    return CleaningOrder.decode(record.body) if is_order else None


def split_at_segment_starts(frames: Sequence[bytes], entries: Sequence[EntryMeta]) -> list[slice]:
    """Return slices of the frames, split before each frame that must begin a new segment."""
    split_indexes = [
        index
        for index in range(1, len(frames))
        if entries[index].control and must_begin_segment(frames[index])
    ]
    return [slice(begin, end) for begin, end in pairwise([0, *split_indexes, len(frames)])]


def must_begin_segment(frame: bytes) -> bool:
    """Return whether the frame must begin a new segment: it orders the rewrite of all earlier records.

    Each replica can then delete all segments that hold the rewritten records, which is necessary to
    erase keys completely.
    """
    order = cleaning_order_in_frame(read_header(frame), frame, 0)
    return order is not None and order.rewrite_below == order.position


def newest_committed_order(orders: Sequence[CleaningOrder], commit_end: Position) -> CleaningOrder:
    """Return the newest of a log's cleaning orders that lies below `commit_end`."""
    for order in reversed(orders):
        if order.position < commit_end:
            return order
    return NO_ORDER


def pending_tier_erasures(orders: Sequence[CleaningOrder]) -> list[CleaningOrder]:
    """Return the cleaning orders whose erased keys have yet to be removed from the object store."""
    if not orders or (tier := orders[-1].tier) is None:
        return []
    return [
        order
        for order in orders
        if order.erasure and order.tier and order.position > tier.erased_through
    ]


class LogsToClean:
    """The logs that the node's cleaner must visit, because they may have a new cleaning order."""

    def __init__(self) -> None:
        self.since_ms: dict[GroupId, float] = {}
        """Maps each Raft group that waits for the cleaner to the monotonic time at which it was first added.

        `take_all` empties the map.
        """
        self._log_added = asyncio.Event()

    def add(self, group_id: GroupId, now_ms: float) -> None:
        """Note that this log may have something to clean."""
        self.since_ms.setdefault(group_id, now_ms)
        self._log_added.set()

    async def wait(self) -> None:
        """Wait until a log has been added since the last `take_all`."""
        await self._log_added.wait()

    def take_all(self) -> dict[GroupId, float]:
        """Remove and return all listed logs, each with the monotonic time at which it was first added."""
        since_ms_by_group = self.since_ms
        self.since_ms = {}
        self._log_added.clear()
        return since_ms_by_group
