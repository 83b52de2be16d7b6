"""Saves and loads the snapshot of one Raft group's state machine, and reports damage to it.

Each generation of the log has its own snapshot file (`snapshot_file`), so every call names a
generation. The caller must handle an install that replaces the log during a call.
"""

from __future__ import annotations

from replication.errors import DiskFull, LogCorrupt, StorageFailed
from replication.ports import Disk
from replication.types import GroupCreation, LogPosition, Position
from streamlog.storage import snapshot_file
from streamlog.storage.damage import DamagedLogRange
from streamlog.storage.group.group_files import LogHost
from streamlog.storage.segments.segment_file import SegmentIdentity
from streamlog.storage.segments.segment_logs import snapshot_path


class GroupSnapshot:
    """Gives access to the snapshot files of one Raft group."""

    def __init__(self, creation: GroupCreation, host: LogHost) -> None:
        self._creation = creation
        self._host = host

    async def save(self, generation: int, through: LogPosition, data: bytes) -> None:
        """Replace the snapshot, which is durable on return. Raises DiskFull or StorageFailed."""
        disk, path, identity = self._file_location(generation)
        try:
            if await disk.free_bytes() < len(data):
                raise DiskFull(len(data), await disk.free_bytes())
            await snapshot_file.save(disk, path, identity, through, data)
        except OSError as error:
            raise self._report_failure("saving a snapshot", error) from error

    async def load(self, generation: int, start: Position) -> tuple[LogPosition, bytes] | None:
        """Load the snapshot for a log that begins at `start`. See `snapshot_file.load_covering_log_start`.

        Raises LogCorrupt or StorageFailed.
        """
        disk, path, identity = self._file_location(generation)
        is_freed_by_snapshots = self._creation.freed_by_snapshots
        try:
            return await snapshot_file.load_covering_log_start(
                disk, path, identity, start, freed_by_snapshots=is_freed_by_snapshots
            )
        except OSError as error:
            raise self._report_failure("reading a snapshot", error) from error

    def report_damage(self, start: Position, error: LogCorrupt) -> None:
        """Report that the snapshot, which replaces the log's entries below `start`, is damaged."""
        self._host.segment_logs.resources.damage.report(
            DamagedLogRange(
                self._creation.group_id,
                Position(0),
                start,
                error.where,
                error.detail,
                of_snapshot=True,
            )
        )

    def on_replaced(self) -> None:
        """Mark a damaged snapshot as repaired, because a new snapshot was saved or installed."""
        self._host.segment_logs.resources.damage.clear_damage(
            self._creation.group_id, Position(0), repaired=True, of_snapshot=True
        )

    def _file_location(self, generation: int) -> tuple[Disk, str, SegmentIdentity]:
        segment_log_factory = self._host.segment_logs
        path = snapshot_path(self._creation.group_id, generation)
        return segment_log_factory.disk, path, segment_log_factory.identity(self._creation)

    def _report_failure(self, operation: str, error: OSError) -> StorageFailed:
        failure = StorageFailed(operation, str(error))
        self._host.fail(failure)
        return failure
