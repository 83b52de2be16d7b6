"""Keeps one Raft group's writes in order on their way to the disk.

Small writes go to the journal immediately. A large append is first written directly to its segment
file (the direct path). The group's later writes wait here until that file is fsynced, because a
group's writes must become durable in order. Other groups do not wait.

A truncation can cut direct appends that are not yet in the journal. Their remaining entries then
become ordinary journal appends. Their bytes in the segment may soon be overwritten, so no reference
to them may be journalled, and the truncation must not wait for a disk write either.

Invariants:
- A group's frames are enqueued in the order in which `submit` was called.
- `durable_index` is the index of a write below which everything is durable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from replication.errors import StorageFailed, violate
from replication.types import (
    EntryMeta,
    GroupId,
    HardState,
    LogPosition,
    Position,
    Term,
    WriteSequence,
)
from streamlog.model.batch import extend_checksum
from streamlog.storage.journal.frame import (
    APPEND_PREFIX_BYTES,
    AppendHead,
    FrameKind,
    encode_append_head,
)
from streamlog.storage.journal.journal import Journal, PendingFrame
from streamlog.storage.segments.segment_file import SegmentPlace
from streamlog.storage.storage_codec import (
    LogStartsAt,
    MembershipsAt,
    encode_log_starts,
    encode_memberships,
    log_starts_of,
)
from streamlog.storage.v1 import storage_pb2
from streamlog.storage.v1.storage_mapping import log_position_to_proto


@dataclass(frozen=True, slots=True)
class GroupState:
    """The state of a Raft group after one of its writes, which a checkpoint stores."""

    generation: int
    start: LogPosition
    end: LogPosition
    hard_state: HardState
    memberships: MembershipsAt
    terms: tuple[tuple[Term, Position], ...] = ()
    log_starts: LogStartsAt = ()
    lost: bool = False
    """Whether the replica may have forgotten a vote or an acknowledged entry."""


@dataclass(frozen=True, slots=True)
class DirectAppend:
    """A large append on its way to its segment file."""

    frames: Sequence[bytes]
    entries: Sequence[EntryMeta]
    begin: LogPosition
    place: SegmentPlace


@dataclass(slots=True, eq=False)
class Write:
    """One write of a Raft group, such as an append, a truncation or a vote, until it is durable."""

    sequence: WriteSequence | None
    """The number under which completion is reported, or None if nobody waits for it."""
    frames: Sequence[PendingFrame]
    direct: DirectAppend | None = None
    """Set until the bytes are known to be in the segment file. Until then `frames` is empty."""
    on_durable: Callable[[], None] | None = None
    index: int = 0
    lsn: int = 0
    """The LSN of the write's last frame, or 0 until it is durable."""
    state: GroupState | None = None
    """The group's state after this write. It is kept only while the group is being captured."""


def append_frames(
    group_id: GroupId,
    frames: Sequence[bytes],
    entries: Sequence[EntryMeta],
    begin: LogPosition,
    frame_bytes_max: int,
) -> list[PendingFrame]:
    """Pack the entries into one journal frame, or into several if one would be too large."""
    pending: list[PendingFrame] = []
    first, size, configures = 0, APPEND_PREFIX_BYTES, False
    base, term_before = begin.end, begin.term
    for stop, entry in enumerate(entries, start=1):
        size += len(frames[stop - 1])
        configures |= entry.membership is not None or entry.log_start is not None
        if stop == len(frames) or size + len(frames[stop]) > frame_bytes_max:
            head = AppendHead(base, entry.end, term_before, entry.term, configures)
            content = [encode_append_head(head), *frames[first:stop]]
            pending.append(PendingFrame(FrameKind.APPEND, group_id, content))
            first, size, configures = stop, APPEND_PREFIX_BYTES, False
            base, term_before = entry.end, entry.term
    return pending


def reference_frame(group_id: GroupId, direct: DirectAppend) -> PendingFrame:
    """Build the journal frame that refers to a large append whose bytes are fsynced."""
    crc = 0
    for frame in direct.frames:
        crc = extend_checksum(crc, frame)
    last = direct.entries[-1]
    message = storage_pb2.SegmentReference(
        segment_base=direct.place.segment_base,
        position=direct.place.position,
        length=direct.place.length,
        crc32c=crc,
        begin=log_position_to_proto(direct.begin),
        end=log_position_to_proto(LogPosition(last.term, last.end)),
        memberships=encode_memberships(
            [(e.base, e.membership) for e in direct.entries if e.membership is not None]
        ),
        log_starts=encode_log_starts(log_starts_of(direct.entries)),
    )
    return PendingFrame(FrameKind.REFERENCE, group_id, (message.SerializeToString(),))


class WriteQueue:
    """Passes one Raft group's writes to the journal in order, and reports their completion."""

    def __init__(
        self,
        group_id: GroupId,
        journal: Journal,
        frame_bytes_max: int,
        on_completed: Callable[[GroupId, WriteSequence], None],
    ) -> None:
        self._group_id = group_id
        self._journal = journal
        self._frame_bytes_max = frame_bytes_max
        self._on_completed = on_completed
        self._waiting: list[Write] = []
        self._settling: list[tuple[int, asyncio.Future[None]]] = []
        self._failure: StorageFailed | None = None
        self._last_enqueued: Write | None = None
        self._skipped: list[tuple[Write | None, Write]] = []
        self.last_index = 0
        self.durable_index = 0

    def submit(self, write: Write) -> None:
        """Queue a write. Raises StorageFailed."""
        if self._failure is not None:
            raise self._failure
        self.last_index += 1
        write.index = self.last_index
        if self._waiting or write.direct is not None:
            self._waiting.append(write)
        else:
            self._enqueue(write)

    @property
    def has_direct_appends(self) -> bool:
        """Whether a direct append is waiting for its fsync. Other writes wait only behind one."""
        return bool(self._waiting)

    def direct_appends(self) -> list[Write]:
        """Return the direct appends that are not yet in their segment files, in order."""
        return [write for write in self._waiting if write.direct is not None]

    def direct_written(self, covered: Sequence[Write]) -> None:
        """Journal the references to fsynced direct appends, and the writes that waited for them.

        Appends that a truncation has meanwhile turned into journal appends get no reference.
        """
        for write in covered:
            if write.direct is not None:
                write.frames = (reference_frame(self._group_id, write.direct),)
                write.direct = None
        self._release()

    def cut(self, end: Position) -> None:
        """Truncate the waiting writes at `end`. Afterwards no direct append is waiting."""
        clipped = False
        for write in self._waiting:
            direct = write.direct
            if direct is None:
                # Appends that follow a truncated one are entirely above the cut.
                if clipped and write.frames[0].kind is FrameKind.APPEND:
                    write.frames = ()
                continue
            kept = sum(1 for entry in direct.entries if entry.end <= end)
            clipped = clipped or kept < len(direct.entries)
            write.direct = None
            if kept:
                write.frames = append_frames(
                    self._group_id,
                    direct.frames[:kept],
                    direct.entries[:kept],
                    direct.begin,
                    self._frame_bytes_max,
                )
        self._release()

    async def settled(self, index: int) -> None:
        """Wait until the write with this index is durable. Raises StorageFailed."""
        if self._failure is not None:
            raise self._failure
        if self.durable_index >= index:
            return
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._settling.append((index, done))
        await done

    def fail(self, error: StorageFailed) -> None:
        """Fail all waiters and all later writes."""
        self._failure = error
        while self._settling:
            _, done = self._settling.pop(0)
            if not done.done():
                done.set_exception(error)

    def _release(self) -> None:
        """Pass the waiting writes to the journal, up to the first unfinished direct append."""
        while self._waiting and self._waiting[0].direct is None:
            write = self._waiting.pop(0)
            if write.frames:
                self._enqueue(write)
            else:
                # A truncation removed the whole append. It takes the LSN of the previous write,
                # and its completion is reported together with that of the truncation.
                self._skipped.append((self._last_enqueued, write))

    def _enqueue(self, write: Write) -> None:
        if not write.frames:
            violate("a write has frames", index=write.index)
        self._last_enqueued = write
        write.frames[-1].on_durable = partial(self._durable, write)
        for frame in write.frames:
            self._journal.enqueue(frame)

    def _durable(self, write: Write, last_frame: PendingFrame) -> None:
        write.lsn = last_frame.lsn
        write.frames = ()  # The log keeps its last write, so release the bytes.
        self.durable_index = write.index
        for before, skipped in self._skipped:
            skipped.lsn = before.lsn if before is not None else 0
        self._skipped.clear()
        if write.on_durable is not None:
            write.on_durable()
            write.on_durable = None
        if write.sequence is not None:
            self._on_completed(self._group_id, write.sequence)
        pending = self._settling
        for _ in range(len(pending)):
            index, done = pending.pop(0)
            if index > write.index:
                pending.append((index, done))
            elif not done.done():
                done.set_result(None)
