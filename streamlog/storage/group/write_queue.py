"""Keeps one Raft group's writes in order on their way to the disk.

Small writes go to the journal immediately. A large append is first written directly to its segment
file (the direct path). The group's later writes wait here until that file is fsynced, because a
group's writes must become durable in order. Other groups do not wait.

A truncation can cut direct appends that are not yet in the journal. Their remaining entries then
become ordinary journal appends. Their bytes in the segment may soon be overwritten, so no reference
to them may be journalled, and the truncation must not wait for a disk write either.

Invariants:
- A group's frames are enqueued in the order in which `submit` was called.
- `durable_write_index` is the index of a write below which everything is durable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from replication.errors import StorageFailed, raise_violation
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
    AppendFramePrefix,
    FrameKind,
    encode_append_prefix,
)
from streamlog.storage.journal.journal import Journal, PendingFrame
from streamlog.storage.segments.segment_file import SegmentLocation
from streamlog.storage.storage_codec import (
    LogStartsAt,
    MembershipsAt,
    encode_log_starts,
    encode_memberships,
    log_start_moves_in,
)
from streamlog.storage.v1 import storage_pb2
from streamlog.storage.v1.storage_mapping import log_position_to_proto


@dataclass(frozen=True, slots=True)
class RaftGroupState:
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
    """A large append that bypasses the journal and is written straight to its segment file."""

    frames: Sequence[bytes]
    entries: Sequence[EntryMeta]
    begin: LogPosition
    place: SegmentLocation


@dataclass(slots=True, eq=False)
class GroupWrite:
    """A write of one Raft group on its way to the disk, such as an append, a truncation or a vote."""

    sequence: WriteSequence | None
    """The sequence number that identifies this write when Raft is told that it is durable.

    It is None if nobody waits for the write.
    """
    frames: Sequence[PendingFrame]
    direct: DirectAppend | None = None
    """The large append that bypasses the journal, for as long as its segment file is not fsynced.

    While it is set, `frames` is empty. It is None for all other writes.
    """
    on_durable: Callable[[], None] | None = None
    index: int = 0
    lsn: int = 0
    """The LSN of the write's last frame, or 0 until it is durable."""
    state: RaftGroupState | None = None
    """The Raft group's state after this write. It is kept only while a checkpoint is being prepared."""


def build_append_frames(
    group_id: GroupId,
    frames: Sequence[bytes],
    entries: Sequence[EntryMeta],
    previous_log_end: LogPosition,
    frame_bytes_max: int,
) -> list[PendingFrame]:
    """Pack the entries into one journal frame, or into several if one would be too large."""
    journal_frames: list[PendingFrame] = []
    first_index = 0
    size_bytes = APPEND_PREFIX_BYTES
    has_control_entry = False
    base = previous_log_end.end
    term_before = previous_log_end.term
    for end_index, entry in enumerate(entries, start=1):
        size_bytes += len(frames[end_index - 1])
        has_control_entry |= entry.membership is not None or entry.log_start is not None
        if end_index == len(frames) or size_bytes + len(frames[end_index]) > frame_bytes_max:
            prefix = AppendFramePrefix(base, entry.end, term_before, entry.term, has_control_entry)
            content = [encode_append_prefix(prefix), *frames[first_index:end_index]]
            journal_frames.append(PendingFrame(FrameKind.APPEND, group_id, content))
            first_index = end_index
            size_bytes = APPEND_PREFIX_BYTES
            has_control_entry = False
            base = entry.end
            term_before = entry.term
    return journal_frames


def build_reference_frame(group_id: GroupId, direct_append: DirectAppend) -> PendingFrame:
    """Build the journal frame that records where in a segment file a large, fsynced append lies."""
    crc = 0
    for frame in direct_append.frames:
        crc = extend_checksum(crc, frame)
    last_entry = direct_append.entries[-1]
    message = storage_pb2.SegmentReference(
        segment_base=direct_append.place.segment_base,
        position=direct_append.place.position,
        length=direct_append.place.length,
        crc32c=crc,
        begin=log_position_to_proto(direct_append.begin),
        end=log_position_to_proto(LogPosition(last_entry.term, last_entry.end)),
        memberships=encode_memberships(
            [
                (entry.base, entry.membership)
                for entry in direct_append.entries
                if entry.membership is not None
            ]
        ),
        log_starts=encode_log_starts(log_start_moves_in(direct_append.entries)),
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
        self._waiting_writes: list[GroupWrite] = []
        self._durability_waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._failure: StorageFailed | None = None
        self._last_enqueued_write: GroupWrite | None = None
        self._truncated_writes: list[tuple[GroupWrite | None, GroupWrite]] = []
        self.last_write_index = 0
        self.durable_write_index = 0

    def submit(self, write: GroupWrite) -> None:
        """Queue a write. Raises StorageFailed."""
        if self._failure is not None:
            raise self._failure
        self.last_write_index += 1
        write.index = self.last_write_index
        if self._waiting_writes or write.direct is not None:
            self._waiting_writes.append(write)
        else:
            self._enqueue_in_journal(write)

    @property
    def has_direct_appends(self) -> bool:
        """Whether a large append that bypasses the journal still waits for the fsync of its segment file.

        Only such an append makes other writes wait in this queue.
        """
        return bool(self._waiting_writes)

    def direct_appends(self) -> list[GroupWrite]:
        """Return the large appends that wait to be written straight to their segment files, in order."""
        return [write for write in self._waiting_writes if write.direct is not None]

    def on_direct_appends_synced(self, direct_writes: Sequence[GroupWrite]) -> None:
        """Handle the fsync of large appends that were written straight to their segment files.

        The journal gets a reference to each append, and then the writes that waited behind the appends.
        An append that a truncation has meanwhile turned into an ordinary journal write gets no
        reference.
        """
        for write in direct_writes:
            if write.direct is not None:
                write.frames = (build_reference_frame(self._group_id, write.direct),)
                write.direct = None
        self._enqueue_ready_writes()

    def truncate(self, end: Position) -> None:
        """Cut the queued appends off at `end`, and pass all queued writes to the journal.

        The rest of a large append then goes through the journal too, instead of bypassing it.
        """
        was_truncated = False
        for write in self._waiting_writes:
            direct_append = write.direct
            if direct_append is None:
                # Appends that follow a truncated one are entirely above the cut.
                if was_truncated and write.frames[0].kind is FrameKind.APPEND:
                    write.frames = ()
                continue
            kept_count = sum(1 for entry in direct_append.entries if entry.end <= end)
            was_truncated = was_truncated or kept_count < len(direct_append.entries)
            write.direct = None
            if kept_count:
                write.frames = build_append_frames(
                    self._group_id,
                    direct_append.frames[:kept_count],
                    direct_append.entries[:kept_count],
                    direct_append.begin,
                    self._frame_bytes_max,
                )
        self._enqueue_ready_writes()

    async def wait_until_durable(self, write_index: int) -> None:
        """Wait until the write with this index is durable. Raises StorageFailed."""
        if self._failure is not None:
            raise self._failure
        if self.durable_write_index >= write_index:
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._durability_waiters.append((write_index, waiter))
        await waiter

    def fail(self, error: StorageFailed) -> None:
        """Fail all waiters and all later writes."""
        self._failure = error
        while self._durability_waiters:
            _, waiter = self._durability_waiters.pop(0)
            if not waiter.done():
                waiter.set_exception(error)

    def _enqueue_ready_writes(self) -> None:
        """Pass the queued writes to the journal, up to the first large append that is not fsynced yet."""
        while self._waiting_writes and self._waiting_writes[0].direct is None:
            write = self._waiting_writes.pop(0)
            if write.frames:
                self._enqueue_in_journal(write)
            else:
                # A truncation removed the whole append. It takes the LSN of the previous write,
                # and its completion is reported together with that of the truncation.
                self._truncated_writes.append((self._last_enqueued_write, write))

    def _enqueue_in_journal(self, write: GroupWrite) -> None:
        if not write.frames:
            raise_violation("a write has frames", index=write.index)
        self._last_enqueued_write = write
        write.frames[-1].on_durable = partial(self._on_write_durable, write)
        for frame in write.frames:
            self._journal.enqueue(frame)

    def _on_write_durable(self, write: GroupWrite, last_frame: PendingFrame) -> None:
        write.lsn = last_frame.lsn
        write.frames = ()  # The log keeps its last write, so release the bytes.
        self.durable_write_index = write.index
        for previous_write, truncated_write in self._truncated_writes:
            truncated_write.lsn = previous_write.lsn if previous_write is not None else 0
        self._truncated_writes.clear()
        if write.on_durable is not None:
            write.on_durable()
            write.on_durable = None
        if write.sequence is not None:
            self._on_completed(self._group_id, write.sequence)
        waiters = self._durability_waiters
        for _ in range(len(waiters)):
            index, waiter = waiters.pop(0)
            if index > write.index:
                waiters.append((index, waiter))
            elif not waiter.done():
                waiter.set_result(None)
