"""Advances the start of a log in such a way that recovery never needs a removed file.

1. A committed control entry, a snapshot or a cleaning requests a new start, which is journalled.
2. That frame becomes durable, and a durable checkpoint covers everything below the new start.
3. The segment log moves its start and removes the whole segments below it.

A truncation lowers the end that the checkpoint is known to cover. The log keeps its old start until
step 3, so the entries between the two starts can still be read.

If a log is trimmed constantly, its requested start may always lie beyond the last checkpoint. The log
then moves to the start that this checkpoint has stored instead.
"""

from __future__ import annotations

from collections.abc import Callable

from replication.errors import LogCorrupt, StorageFailed
from replication.types import GroupId, LogPosition, Position
from streamlog.storage.group.group_files import LogHost, SegmentFileWorker


class LogStartMover:
    """Trims the beginning of one log, but only once recovery no longer needs the trimmed segments."""

    def __init__(
        self,
        group_id: GroupId,
        requested_start: LogPosition,
        files: SegmentFileWorker,
        host: LogHost,
        on_moved: Callable[[], None],
    ) -> None:
        self.requested_start = requested_start
        """The position at which the log should start, as it was last written to the journal.

        The segments below it are removed later, once a checkpoint covers them.
        """
        self._group_id = group_id
        self._file_worker = files
        self._host = host
        self._on_moved = on_moved
        self._is_new_start_durable = True
        end = files.segments.end.end if files.segments is not None else Position(0)
        self._checkpointed_end = end
        self._captured_end = end
        """The position up to which the checkpoint that is now being written covers the log."""
        self._checkpointed_start = self._captured_start = Position(0)
        """The log's start position in the last durable checkpoint, and in the one now being written."""
        self.is_moving = False
        """Whether segments below the start are being removed."""

    @property
    def checkpointed_end(self) -> Position:
        """The position up to which a durable checkpoint covers the log."""
        return self._checkpointed_end

    def request_start(self, start: LogPosition) -> Callable[[], None]:
        """Record the position at which the log should start.

        Return a callback, which the caller must run once the new start is durable in the journal.
        """
        self.requested_start = start
        self._is_new_start_durable = False

        def durable() -> None:
            self._is_new_start_durable = self.requested_start == start
            self.move_in_background()

        return durable

    def on_truncated(self, end: Position) -> None:
        """Handle a truncation, after which checkpoints no longer cover the log from `end` on."""
        self._checkpointed_end = min(self._checkpointed_end, end)
        self._captured_end = min(self._captured_end, end)

    def on_checkpoint_prepared(self, start: Position, end: Position) -> None:
        """Record the log's start and end as the checkpoint that is now being written stores them."""
        self._captured_start = start
        self._captured_end = end

    def on_checkpointed(self, end: Position) -> None:
        """Note that a durable checkpoint covers the log up to `end`, and trim the log if now safe."""
        self._checkpointed_end = min(end, self._captured_end)
        self._checkpointed_start = self._captured_start
        self.move_in_background()

    def on_log_replaced(self, start: LogPosition, end: Position) -> None:
        """Forget earlier requests and checkpoints, because a snapshot install has replaced the log.

        The new log begins at `start`, and is fsynced up to `end`.
        """
        self.requested_start = start
        self._is_new_start_durable = True
        self._checkpointed_end = self._captured_end = end
        self._checkpointed_start = self._captured_start = Position(0)

    def move_in_background(self) -> None:
        """Start a task that moves the log's start, if a durable checkpoint allows the move."""
        if self._may_move():
            self._host.spawn(self.move_if_safe(), f"move the start of group {self._group_id}")

    async def move_if_safe(self) -> None:
        """Move the log's start and remove the segments below it, if a durable checkpoint allows that."""
        if not self._may_move():
            return

        async def job() -> None:
            segments = self._file_worker.segments
            if segments is None or not self._may_move():
                return
            self.is_moving = True
            try:
                await segments.move_start(self._target_start())
            finally:
                self.is_moving = False
            self._on_moved()

        try:
            await self._file_worker.run_exclusively(job)
        except (StorageFailed, LogCorrupt):
            return  # The error was already reported. The move is retried after a repair.

    def _target_start(self) -> Position:
        """Return the position to which the log's start can safely move.

        That is the requested start once it is journalled and a checkpoint covers it. Until then it is
        the start that the last checkpoint stored.
        """
        is_covered = (
            self._is_new_start_durable and self.requested_start.end <= self._checkpointed_end
        )
        return self.requested_start.end if is_covered else self._checkpointed_start

    def _may_move(self) -> bool:
        segments = self._file_worker.segments
        return (
            segments is not None
            and segments.start.end < self._target_start() <= self._checkpointed_end
        )
