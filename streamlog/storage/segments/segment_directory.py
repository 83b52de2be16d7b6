"""Represents the directory of one log's segments, with the identity and terms that they share.

Files that a truncation made obsolete wait in `obsolete_files` until the truncation is durable. Written,
created and removed files are remembered until `sync`.
"""

from __future__ import annotations

from replication.errors import LogCorrupt
from replication.types import Position
from streamlog.model.batch import BatchHeader, CorruptFrame
from streamlog.storage.damage import DamagedLogRange
from streamlog.storage.segments.log_state import LogState
from streamlog.storage.segments.segment_file import (
    SEGMENT_SUFFIX,
    SegmentIdentity,
    check_frame_belongs_to_log,
    file_name,
)
from streamlog.storage.segments.segment_resources import SegmentResources, SettingsSource


class SegmentDirectory:
    """The directory that holds one log's segment files, with the state that those segments share."""

    def __init__(
        self,
        resources: SegmentResources,
        path: str,
        identity: SegmentIdentity,
        settings: SettingsSource,
        slot_bits: int = 0,
    ) -> None:
        """Describe the directory at `path`. `settings` returns the topic's current segment settings.

        It is called whenever a segment may be full, because topic settings can change, and because a
        node opens its logs before it knows the topics.
        """
        self.resources = resources
        self.path = path
        self.identity = identity
        self.settings = settings
        self.slot_bits = slot_bits
        self.state = LogState()
        """Terms and producers up to the log's end."""
        self.truncations = 0
        """The number of times that the log was truncated or its start was moved.

        Code compares the count before and after an `await`, to detect that the log changed meanwhile.
        """
        self.closed = False
        """Whether the log is closed. Missing files then do not count as damage."""
        self.obsolete_files: dict[str, None] = {}
        """Names of files to remove before anything is written."""
        self.needs_directory_sync = False
        """Whether files were created or removed since the last `sync`."""
        self.unsynced_files: dict[str, None] = {}
        """Names of files that were written since the last `sync`."""

    def path_of(self, offset: int, suffix: str = SEGMENT_SUFFIX) -> str:
        return f"{self.path}/{file_name(offset, suffix)}"

    async def remove(self, name: str) -> None:
        """Remove a file, if it is there. Raises OSError."""
        path = f"{self.path}/{name}"
        await self.resources.files.forget(path)
        try:
            await self.resources.disk.remove(path)
            self.needs_directory_sync = True
        except FileNotFoundError:
            pass
        self.unsynced_files.pop(name, None)
        self.obsolete_files.pop(name, None)

    async def sync(self) -> None:
        """Fsync the files that were written, and then the directory if files were created or removed."""
        for name in list(self.unsynced_files):
            await self.resources.files.sync(f"{self.path}/{name}")
            self.unsynced_files.pop(name, None)
        self.unsynced_files = (
            self.unsynced_files or {}
        )  # A dict that was emptied keeps its former size.
        if self.needs_directory_sync:
            await self.resources.disk.sync_directory(self.path)
            self.needs_directory_sync = False

    def term_matches_at(self, offset: int, term: int) -> bool:
        """Return whether the log's entry at `offset` has this term. Return True if its term is not known.

        In Raft, two entries with the same offset and term are identical.
        """
        return self.state.term_of(offset) in {0, term}

    def check_term(self, header: BatchHeader, position: int = 0) -> None:
        """Raise CorruptFrame if the frame's term is not the one that the log has recorded for its offset.

        `position` is the byte position to name in the error.
        """
        base, _ = header.raft_positions()
        if not self.term_matches_at(base, header.term):
            expected_term = self.state.term_of(base)
            raise CorruptFrame(position, f"is of term {header.term}, not {expected_term}")

    def check_frame_identity(self, header: BatchHeader, base: int, position: int) -> None:
        """Raise CorruptFrame unless the frame is of this log, begins at `base` and has the right term.

        `position` is the byte position to name in the error.
        """
        check_frame_belongs_to_log(header, self.identity, base, position)
        self.check_term(header, position)

    def report_damage(self, base: int, end: int, location: str, detail: str) -> LogCorrupt:
        """Report the segment [base, end) for repair, and return the error for the failed read.

        Nothing is reported if the log has meanwhile been closed, because it was deleted or
        replaced.
        """
        group_id = self.identity.group_id
        if not self.closed:
            self.resources.damage.report(
                DamagedLogRange(
                    group_id,
                    Position(base),
                    Position(end),
                    location,
                    detail,
                    slot_bits=self.slot_bits,
                )
            )
        return LogCorrupt(group_id, location, detail)
