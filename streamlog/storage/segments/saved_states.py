"""Manages a log's `.state` files: the log state at the end of sealed segments and at the start.

Recovery begins from the newest one. So does the rebuild after a truncation that cannot be undone in
memory.
"""

from __future__ import annotations

from streamlog.storage.log_file import read_file_with_log_identity, write_file_with_log_identity
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.log_state import (
    STATE_MAGIC,
    FrozenLogState,
    LogState,
    restore_log_state,
    thaw_log_state,
)
from streamlog.storage.segments.segment_directory import SegmentDirectory
from streamlog.storage.segments.segment_file import STATE_SUFFIX, file_name


class SavedLogStates:
    """Manages a log's `.state` files, each of which holds the terms and producers up to some offset.

    It also keeps the states that are queued for `save_pending` to write.
    """

    def __init__(self, directory: SegmentDirectory) -> None:
        self._directory = directory
        self._unsaved_states: dict[int, FrozenLogState] = {}
        self._saved: dict[int, None] = {}

    def add(self, frozen: FrozenLogState) -> None:
        """Queue a log state to be written to a `.state` file at the next checkpoint."""
        self._unsaved_states[frozen.end_offset] = frozen

    def add_existing_file(self, end: int) -> None:
        """Register a `.state` file that recovery found on the disk."""
        self._saved[end] = None

    def truncate(self, end: int) -> None:
        """Discard the queued log states and `.state` files above `end`, after a truncation there."""
        for discarded_end in [
            state_end for state_end in (*self._unsaved_states, *self._saved) if state_end > end
        ]:
            self._unsaved_states.pop(discarded_end, None)
            self._discard(discarded_end)

    async def save(self, end: int, content: bytes) -> None:
        """Durably write a serialized log state to the `.state` file for `end`. Raises OSError."""
        directory = self._directory
        path = directory.path_of(end, STATE_SUFFIX)
        disk = directory.resources.disk
        identity = directory.identity
        await write_file_with_log_identity(disk, path, STATE_MAGIC, identity, content)
        self._saved[end] = None

    async def save_pending(self) -> None:
        """Write the queued log states to `.state` files. Raises OSError.

        A new file is discarded again if the log was truncated below its offset during the write.
        """
        for end, frozen_state in list(self._unsaved_states.items()):
            await self.save(end, frozen_state.serialize())
            if self._unsaved_states.get(end) is frozen_state:
                del self._unsaved_states[end]
            else:
                self._discard(end)
        self._unsaved_states = (
            self._unsaved_states or {}
        )  # A dict that was emptied keeps its former size.

    async def load_newest(self, lowest_end: int, highest_end: int) -> tuple[LogState, int] | None:
        """Return the newest readable log state whose end offset is in a range, together with that offset.

        The range includes both `lowest_end` and `highest_end`. Return None if there is no such state.
        Raises UnknownVersion or OSError.
        """
        for end in sorted({*self._saved, *self._unsaved_states}, reverse=True):
            if lowest_end <= end <= highest_end:
                state = await self._load(end)
                if state is not None:
                    return state, end
        return None

    async def delete_below(self, first_segment_base: int, former_start: int) -> None:
        """Remove the `.state` files that are no longer needed after the log's start has moved.

        `first_segment_base` is the base offset of the first remaining segment, and `former_start` is the log's
        start before the move. The files below either offset are removed, except the file at `first_segment_base`.
        Raises OSError.
        """
        for end in [
            state_end
            for state_end in self._saved
            if state_end < first_segment_base or first_segment_base < state_end < former_start
        ]:
            self._saved.pop(end, None)
            await self._directory.remove(file_name(end, STATE_SUFFIX))

    def _discard(self, end: int) -> None:
        self._saved.pop(end, None)
        self._directory.obsolete_files[file_name(end, STATE_SUFFIX)] = None

    async def _load(self, end: int) -> LogState | None:
        """Return the state that ends at `end`, or None if its file is missing or damaged."""
        frozen_state = self._unsaved_states.get(end)
        if frozen_state is not None:
            return thaw_log_state(frozen_state)
        directory = self._directory
        path = directory.path_of(end, STATE_SUFFIX)
        try:
            content = await read_file_with_log_identity(
                directory.resources.disk, path, STATE_MAGIC, directory.identity
            )
            if content is None:
                return None
            state, stored_end = restore_log_state(content, path)
        except UnknownVersion:
            raise
        except DamagedFile:
            return None
        return state if stored_end == end else None
