"""Sends and receives a whole history in a snapshot install.

The sender names its manifest, and then sends the frames of the listed files in order. The receiver
writes the same files for the next generation of its log. They count only once that generation does.

Invariant: a replica never joins a part of one history to a part of another. That is how a deleted
key would come back: one part has an old value, and the other has lost the tombstone.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace

from google.protobuf.message import DecodeError

from replication.errors import LogCorrupt
from replication.types import LogPosition, Offset, Position
from streamlog.model.batch import CorruptFrame, iterate_frames
from streamlog.storage.history.history import HistoryManifest, ReplicaHistory
from streamlog.storage.history.history_file import HistoryFile, HistoryFileWriter
from streamlog.storage.segments.orders import NO_ORDER, CleaningOrder


class OutgoingHistory:
    """Reads a replica's history files for a snapshot install, as they were when the install began.

    It implements replication.log.HistoryCopy.
    """

    def __init__(
        self, history: ReplicaHistory, start: LogPosition, end_min: Position, local_start: Offset
    ) -> None:
        self.start = start
        self.end_min = end_min
        self.log_state = b""
        """The serialized producer and transaction state of the log at `start`, for the receiver.

        `StoredRecords.copy_history` fills it in, once the history's files are protected from removal.
        """
        self.manifest = replace(history.manifest, local_start=local_start).encode()
        self._history = history
        self._unsent_files = list(reversed(history.files))
        self._offset = history.files[0].info.base if history.files else Offset(0)
        self._file_pins = ExitStack()
        self._file_pins.enter_context(history.pin_files(*history.files))
        history.outgoing_install_count += 1

    @property
    def read_end(self) -> Position:
        return self._history.creation.first_position(self._offset)

    async def read(self, max_bytes: int) -> bytes:
        if not self._unsent_files:
            return b""
        file = self._unsent_files[-1]
        frames = await file.read(self._offset, max_bytes)
        for _, header in iterate_frames(frames):
            self._offset = Offset(header.end_offset)
        if self._offset == file.info.end:
            self._unsent_files.pop()
        return frames

    def skip_to(self, offset: Offset) -> None:
        self._offset = max(self._offset, offset)
        while self._unsent_files and self._unsent_files[-1].info.end <= offset:
            self._unsent_files.pop()

    def close(self) -> None:
        self._history.outgoing_install_count -= 1
        self._file_pins.close()


class IncomingHistory:
    """Writes the history that a snapshot install receives into a new, empty history."""

    def __init__(self, history: ReplicaHistory, manifest: bytes) -> None:
        """Prepare to receive the files that the sender's serialized `manifest` lists.

        `manifest` is empty if the sender has no history. Raises LogCorrupt if it is malformed.
        """
        self.history = history
        try:
            self._manifest = HistoryManifest.decode(manifest)
        except DecodeError as error:
            raise self._mismatch_error(f"its manifest is malformed: {error}") from error
        self._files: list[HistoryFile] = []
        self._writer: HistoryFileWriter | None = None
        self.end = Offset(0)
        """The offset up to which the history's frames have been received and written."""

    async def write(self, frames: bytes) -> None:
        """Store the next frames, which all belong to one file. Raises LogCorrupt or StorageFailed.

        A sender that continues an interrupted copy may repeat frames, which are left out.
        """
        if not (frames := self._drop_repeated_frames(frames)):
            return
        if len(self._files) == len(self._manifest.files):
            raise self._mismatch_error("it has more frames than its manifest lists")
        info = self._manifest.files[len(self._files)]
        writer = self._writer = self._writer or self.history.new_file(info.base, info.created_at_ms)
        async with self.history.locked_for_change():
            await writer.append(frames)
            self.end = writer.end
            if writer.end < info.end:
                return
            if (writer.end, writer.size_bytes) != (info.end, info.size_bytes):
                raise self._mismatch_error(
                    f"a file ends at offset {writer.end}, which {info} does not"
                )
            self._files.append(await writer.finish(info.first_tombstone, info.max_timestamp_ms))
            self._writer = None

    def _drop_repeated_frames(self, frames: bytes) -> bytes:
        try:
            new_frame_positions = (
                byte_position
                for byte_position, header in iterate_frames(frames)
                if header.end_offset > self.end
            )
            return frames[next(new_frame_positions, len(frames)) :]
        except CorruptFrame as error:
            raise self._mismatch_error(error.detail) from error

    def matches_cleaning_orders(self, orders: Sequence[CleaningOrder]) -> bool:
        """Return whether the received log has the cleaning orders that produced the received history.

        The orders must cover everything that the sender has rewritten or moved to the object store.
        """
        last_order = orders[-1] if orders else NO_ORDER
        manifest = self._manifest
        return (
            last_order.rewrite_below >= manifest.end
            and last_order.needed_on_disk_from >= manifest.local_start
        )

    def check_complete(self) -> None:
        """Raise LogCorrupt unless all files that the sender's manifest lists have arrived."""
        if (received_file_count := len(self._files)) < len(self._manifest.files):
            raise self._mismatch_error(
                f"only {received_file_count} of {len(self._manifest.files)} files arrived"
            )

    async def finish(self) -> None:
        """Make the history durable. Raises LogCorrupt or StorageFailed."""
        self.check_complete()
        if self._manifest.end:
            await self.history.commit(replace(self._manifest, local_start=Offset(0)), self._files)

    def _mismatch_error(self, detail: str) -> LogCorrupt:
        return LogCorrupt(
            self.history.creation.group_id, "a history that is being received", detail
        )
