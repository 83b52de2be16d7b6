"""Receives a snapshot install: a copy of a log, staged next to the log that it replaces.

Crash safety depends on this order:
1. The copy's bytes are fsynced in a staging directory, and its history in that of its generation.
2. That directory is renamed to the next generation.
3. The Raft group's directory is fsynced.
4. The INSTALLED frame becomes durable in the journal.

The old log is valid before that frame, and the new one after it. The other directory can be
removed, because the journal proves which one is valid.

Invariant: only complete, checked and contiguous frames are accepted.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from replication.errors import LogCorrupt, StorageFailed, invariant
from replication.ports import Disk
from replication.types import GroupCreation, LogPosition, Membership, Offset
from streamlog.storage import snapshot_file
from streamlog.storage.history.history import ReplicaHistory
from streamlog.storage.history.history_copy import IncomingHistory
from streamlog.storage.segments.orders import split_at_segment_starts
from streamlog.storage.segments.segment_log import SegmentLog
from streamlog.storage.segments.segment_logs import (
    SegmentLogFactory,
    group_directory,
    log_directory,
    snapshot_path,
    staging_directory,
)
from streamlog.storage.storage_codec import (
    LogStartsAt,
    MembershipsAt,
    encode_log_starts,
    encode_memberships,
    log_start_moves_in,
    pending_log_starts,
)
from streamlog.storage.v1 import storage_pb2
from streamlog.storage.v1.storage_mapping import log_position_to_proto, segment_checkpoint_to_proto

_WRITE_BYTES: Final = 1 << 20

SwitchToCopy = Callable[[storage_pb2.InstalledLog, SegmentLog, ReplicaHistory], Awaitable[None]]
"""Switches a log to its installed copy, and returns when the INSTALLED journal frame is durable."""


@dataclass(eq=False)
class StagedInstall:
    """A copy of a log that is being received into a staging directory.

    It implements replication.log.LogInstaller, and `begin_install` creates it.
    """

    logs: SegmentLogFactory
    creation: GroupCreation
    generation: int
    start: LogPosition
    memberships: MembershipsAt
    segments: SegmentLog
    incoming_history: IncomingHistory
    switch_to_copy: SwitchToCopy
    log_starts: LogStartsAt = ()
    has_ended: bool = False

    @property
    def end(self) -> LogPosition:
        return self.segments.end

    @property
    def may_finish(self) -> bool:
        return self.incoming_history.matches_cleaning_orders(self.segments.state.orders)

    @property
    def history_end(self) -> Offset:
        return self.incoming_history.end

    async def write_history(self, frames: bytes) -> None:
        await self.incoming_history.write(frames)

    async def write(self, frames: bytes) -> None:
        self.incoming_history.check_complete()
        entries, entry_frames = self.logs.codec.split(self.creation, frames)
        if not entries:
            return
        end = self.segments.end
        if entries[0].base != end.end or entries[0].term < end.term:
            raise LogCorrupt(
                self.creation.group_id,
                "a copy that is being received",
                f"frames from log position {entries[0].base}, term {entries[0].term} do not connect to "
                f"{end.end}, term {end.term}",
            )
        for segment_slice in split_at_segment_starts(entry_frames, entries):
            self.segments.append(entry_frames[segment_slice], entries[segment_slice])
        new_memberships = tuple(
            (entry.base, entry.membership) for entry in entries if entry.membership is not None
        )
        self.memberships = (*self.memberships, *new_memberships)
        self.log_starts = (*self.log_starts, *log_start_moves_in(entries))
        if self.segments.pending_bytes >= _WRITE_BYTES:
            try:
                await self.segments.write_pending_frames()
            except OSError as error:
                raise StorageFailed("writing a copy of a log", str(error)) from error

    async def finish(self) -> None:
        invariant(not self.has_ended, "an install ends once")
        self.has_ended = True
        group_id = self.creation.group_id
        disk = self.logs.disk
        staging_path = staging_directory(group_id, self.generation)
        final_path = log_directory(group_id, self.generation)
        await self.incoming_history.finish()
        try:
            durable_end = await self.segments.checkpoint()
            await self.segments.close()
            await disk.sync_directory(staging_path)
            # A crash, or a copy that could not be read back, can have left something there.
            await self.logs.resources.files.evict_directory(final_path)
            await disk.remove_tree(final_path)
            await disk.rename(staging_path, final_path)
            await disk.sync_directory(group_directory(group_id))
            segments = await self.logs.open(
                self.creation, final_path, start=self.start, checkpoint=durable_end
            )
        except OSError as error:
            raise StorageFailed("finishing an install", str(error)) from error
        installed_log = storage_pb2.InstalledLog(
            generation=self.generation,
            start=log_position_to_proto(self.start),
            durable=segment_checkpoint_to_proto(durable_end),
            memberships=encode_memberships(self.memberships),
            log_starts=encode_log_starts(pending_log_starts(self.log_starts, self.start.end)),
        )
        await self.switch_to_copy(installed_log, segments, self.incoming_history.history)

    async def abort(self) -> None:
        if self.has_ended:
            return
        self.has_ended = True
        await self.segments.close()
        await self.incoming_history.history.close()
        staging_path = staging_directory(self.creation.group_id, self.generation)
        try:
            await self.logs.disk.remove_tree(self.incoming_history.history.path)
            await self.logs.disk.remove_tree(staging_path)
            await remove_file(
                self.logs.disk, snapshot_path(self.creation.group_id, self.generation)
            )
        except OSError as error:
            raise StorageFailed("removing a copy of a log", str(error)) from error


async def begin_install(
    segment_log_factory: SegmentLogFactory,
    creation: GroupCreation,
    *,
    generation: int,
    start: LogPosition,
    membership: Membership,
    log_state: bytes,
    snapshot: bytes | None,
    incoming: IncomingHistory,
    take_over: SwitchToCopy,
) -> StagedInstall:
    """Begin to receive a snapshot install into a new staging directory, and return its installer.

    The files of any earlier attempt are removed first. Raises LogCorrupt or StorageFailed.
    """
    staging_path = staging_directory(creation.group_id, generation)
    try:
        # An earlier copy that could not be read back left its files open.
        for leftover_path in (staging_path, incoming.history.path):
            await segment_log_factory.resources.files.evict_directory(leftover_path)
            await segment_log_factory.disk.remove_tree(leftover_path)
        segments = await segment_log_factory.create(
            creation, staging_path, start=start, log_state=log_state
        )
        snapshot_file_path = snapshot_path(creation.group_id, generation)
        await remove_file(segment_log_factory.disk, snapshot_file_path)
        if snapshot is not None:
            await snapshot_file.save(
                segment_log_factory.disk,
                snapshot_file_path,
                segment_log_factory.identity(creation),
                start,
                snapshot,
            )
    except OSError as error:
        raise StorageFailed("beginning an install", str(error)) from error
    memberships = ((start.end, membership),)
    return StagedInstall(
        segment_log_factory, creation, generation, start, memberships, segments, incoming, take_over
    )


async def remove_file(disk: Disk, path: str) -> None:
    """Remove a file if it exists. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        await disk.remove(path)
