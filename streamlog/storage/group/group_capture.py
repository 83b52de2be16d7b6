"""Captures a Raft group for a checkpoint: its state after some write, with its files fsynced.

Writes continue while the segment log is fsynced, and the segment log returns the end that it had at
some moment during that call. The first write after which the log had that end determines which
journal frames are covered. The state after each write is therefore kept for the duration of the
call. If a truncation happens meanwhile, the end no longer identifies a moment, and the capture is
repeated.

Invariant: everything that is covered is durable in the journal when `capture` returns. A checkpoint
never runs ahead of the journal.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from replication.errors import invariant
from replication.types import GroupCreation, Position
from replication.v1.membership_mapping import group_creation_to_proto
from streamlog.storage import storage_codec
from streamlog.storage.group.group_files import SegmentFileWorker
from streamlog.storage.group.log_start import LogStartMover
from streamlog.storage.group.write_queue import GroupWrite, RaftGroupState, WriteQueue
from streamlog.storage.segments.segment_file import SegmentCheckpoint
from streamlog.storage.v1 import storage_pb2
from streamlog.storage.v1.storage_mapping import (
    hard_state_to_proto,
    log_position_to_proto,
    segment_checkpoint_to_proto,
)


@dataclass(frozen=True, slots=True)
class CapturedGroupState:
    """The state of a Raft group as a checkpoint stores it."""

    lsn: int
    """The LSN of the last journal frame whose changes this state includes."""
    end: Position
    """The offset up to which the segment files are fsynced."""
    message: bytes
    """A serialized GroupCheckpoint."""


class GroupStateCapturer:
    """Tracks one Raft group's writes, so that its checkpointed state matches its fsynced files."""

    def __init__(
        self,
        creation: GroupCreation,
        base_lsn: int,
        *,
        files: SegmentFileWorker,
        queue: WriteQueue,
        start: LogStartMover,
        state: Callable[[], RaftGroupState],
    ) -> None:
        """Create the tracker. The group's initial state includes the journal up to `base_lsn`."""
        self._creation = creation
        self._base_lsn = base_lsn
        self._files = files
        self._queue = queue
        self._start = start
        self._current_state = state
        self._last_write = GroupWrite(None, (), lsn=base_lsn)
        self._writes_during_capture: list[GroupWrite] | None = None
        self._truncation_count = 0

    def record_write(self, write: GroupWrite) -> None:
        """Record the group's newest write. The group's state must already reflect it."""
        if self._writes_during_capture is not None:
            write.state = self._current_state()
            self._writes_during_capture.append(write)
        self._last_write = write

    def on_truncated(self) -> None:
        """Note that the log was truncated, which makes a running `capture` call start over."""
        self._truncation_count += 1

    async def capture(self) -> CapturedGroupState:
        """Fsync the Raft group's segment files, and return the matching state for a checkpoint.

        Raises StorageFailed.
        """
        while (sync_result := await self._files.run_exclusively(self._sync_segment_files)) is None:
            pass
        await self._queue.wait_until_durable(self._queue.last_write_index)
        durable_end, write = sync_result
        state = write.state
        write.state = None
        assert state is not None
        lsn = max(write.lsn, self._base_lsn)
        end = durable_end.end.end if durable_end is not None else Position(0)
        message = self._build_checkpoint_message(state, durable_end, lsn)
        return CapturedGroupState(lsn, end, message.SerializeToString(deterministic=True))

    async def _sync_segment_files(self) -> tuple[SegmentCheckpoint | None, GroupWrite] | None:
        """Fsync the segment files. Return the durable end of the log, and the write that ended there.

        Return None if the log was truncated during the fsync.
        """
        first_write = self._last_write
        if first_write.lsn:
            # Copy the write, so that a later capture does not find this state on it.
            first_write = GroupWrite(None, (), lsn=first_write.lsn)
        first_write.state = self._current_state()
        self._writes_during_capture = writes = [first_write]
        segments = self._files.segments
        truncations_before = self._truncation_count
        durable_end = await segments.checkpoint() if segments is not None else None
        self._writes_during_capture = None
        if self._truncation_count != truncations_before:
            return None
        if durable_end is None:
            return None, first_write
        matching_writes = [
            write
            for write in writes
            if write.state is not None and write.state.end == durable_end.end
        ]
        invariant(matching_writes, "a checkpoint ends where some write ended", end=durable_end.end)
        assert matching_writes[0].state is not None
        self._start.on_checkpoint_prepared(matching_writes[0].state.start.end, durable_end.end.end)
        return durable_end, matching_writes[0]

    def _build_checkpoint_message(
        self, state: RaftGroupState, segment_checkpoint: SegmentCheckpoint | None, lsn: int
    ) -> storage_pb2.GroupCheckpoint:
        message = storage_pb2.GroupCheckpoint(
            creation=group_creation_to_proto(self._creation),
            lsn=lsn,
            generation=state.generation,
            hard_state=hard_state_to_proto(state.hard_state),
            start=log_position_to_proto(state.start),
            memberships=storage_codec.encode_memberships(state.memberships),
            terms=storage_codec.encode_terms(state.terms),
            needs_install=segment_checkpoint is None,
            log_starts=storage_codec.encode_log_starts(state.log_starts),
            lost=state.lost,
        )
        if segment_checkpoint is not None:
            segment_checkpoint_to_proto(segment_checkpoint, message.durable)
        return message
