"""Reads and writes a state machine's snapshot. Each generation of a Raft group's log has one.

The snapshot is a sealed log file (see `log_file`; the magic is `SLSNAPS` and a zero byte). It is
stored next to the generation's segment directory and has the same number. After the identity it
holds, little-endian: u64 end offset, u64 term of the entry before it, then the state machine's
bytes.
"""

from __future__ import annotations

import struct
from typing import Final

from replication.errors import LogCorrupt, StorageFailed
from replication.ports import Disk
from replication.types import LogPosition, Position, Term
from streamlog.storage.log_file import read_file_with_log_identity, write_file_with_log_identity
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.segment_file import SegmentIdentity

_MAGIC: Final = b"SLSNAPS\0"
_HEAD: Final = struct.Struct("<QQ")


async def save(
    disk: Disk, path: str, identity: SegmentIdentity, through: LogPosition, data: bytes
) -> None:
    """Durably replace a state machine's snapshot file with `data`, its state at the position `through`.

    Raises OSError.
    """
    await write_file_with_log_identity(
        disk, path, _MAGIC, identity, data, _HEAD.pack(through.end, through.term)
    )


async def load_covering_log_start(
    disk: Disk, path: str, identity: SegmentIdentity, start: Position, *, freed_by_snapshots: bool
) -> tuple[LogPosition, bytes] | None:
    """Load a state machine's snapshot, and check that it covers the entries below the log's `start`.

    Return None if no snapshot is needed. That is the case if the file is missing or unreadable and the
    log begins at 0, or if the file is missing and the log is not `freed_by_snapshots`. Raises the same
    errors as `load`, and LogCorrupt if there is a gap between the snapshot and the log.
    """
    try:
        snapshot = await load(disk, path, identity)
    except LogCorrupt:
        if start == 0:
            return None
        raise
    snapshot_end = snapshot[0].end if snapshot is not None else None
    check_reaches_log_start(
        snapshot_end, path, identity, start, freed_by_snapshots=freed_by_snapshots
    )
    return snapshot


def check_reaches_log_start(
    snapshot_end: Position | None,
    path: str,
    identity: SegmentIdentity,
    log_start: Position,
    *,
    freed_by_snapshots: bool,
) -> None:
    """Raise LogCorrupt if there is a gap between the snapshot's `snapshot_end` and the log's `log_start`.

    `snapshot_end` is None if there is no snapshot.
    """
    if snapshot_end is None and log_start > 0 and freed_by_snapshots:
        detail = f"is missing, and the log begins at offset {log_start}"
        raise LogCorrupt(identity.group_id, path, detail)
    if snapshot_end is not None and snapshot_end < log_start:
        detail = (
            f"ends at offset {snapshot_end}, and the log begins at {log_start}, so it is outdated"
        )
        raise LogCorrupt(identity.group_id, path, detail)


async def load(
    disk: Disk, path: str, identity: SegmentIdentity
) -> tuple[LogPosition, bytes] | None:
    """Return the snapshot's position and bytes, or None if there is no snapshot.

    Raises LogCorrupt, OSError, or StorageFailed if a newer release wrote it.
    """
    try:
        content = await read_file_with_log_identity(disk, path, _MAGIC, identity)
    except UnknownVersion as error:
        raise StorageFailed("reading a snapshot", str(error)) from error
    except DamagedFile as error:
        raise LogCorrupt(identity.group_id, path, error.detail) from error
    if content is None:
        return None
    end, term = _HEAD.unpack_from(content)
    return LogPosition(Term(term), Position(end)), content[_HEAD.size :]
