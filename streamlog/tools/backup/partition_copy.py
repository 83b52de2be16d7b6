"""Brings the saved copy of one partition up to a cut.

The cluster does not wait for a backup, so retention and the cleaner can overtake it:

| what has happened | why it matters | what the copy does |
|---|---|---|
| Records after the cut have replaced some before it. | Their keys would be missing. | It asks for a later cut. |
| Retention has deleted records of the cut. | Saved offsets may point at them. | It asks for a later cut. |
| Tombstones were removed before they were saved. | Deleted keys would come back. | It begins again. |
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from streamlog.backup.v1.backup_service_pb2 import ReadFramesRequest, ReadFramesResponse
from streamlog.backup.v1.manifest_pb2 import Chunk, SavedPartition
from streamlog.backup.v1.state_pb2 import Bounds, Topic
from streamlog.model.batch import CorruptFrame, check_frame, iterate_frames, read_header
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.backup.calls import BackupClient
from streamlog.tools.backup.record_removal import remove_records
from streamlog.tools.backup.repository import BackupDataWriter

CHUNK_BYTES: Final = 8 << 20
CHUNKS_TO_JOIN_MIN: Final = 16
"""The minimum number of small pieces of a partition's backup that are copied again as one piece.

The pieces (chunks) must have similar sizes. Merging them keeps manifests short.
"""
BLOAT_FACTOR_MAX: Final = 3
"""How many times larger than a compacted partition its backup may grow before it is made from scratch."""

ProgressCallback = Callable[[int, int, int], None]
"""A callback that gets the numbers of offsets, records and bytes that a backup has just copied."""


def reusable_chunks(
    saved_partition: SavedPartition,
    previous_bounds: Bounds,
    current_bounds: Bounds,
    *,
    compacts: bool,
) -> SavedPartition:
    """Return the chunks of a partition's previous backup that the next backup need not copy again.

    `previous_bounds` and `current_bounds` describe the partition's log at the time of each backup.
    """
    size_bytes = sum(chunk.part.length for chunk in saved_partition.chunks)
    is_bloated = (
        compacts and size_bytes > BLOAT_FACTOR_MAX * current_bounds.size_bytes + CHUNK_BYTES
    )
    if is_bloated or previous_bounds.recovery_epoch != current_bounds.recovery_epoch:
        return SavedPartition()
    # The copy lacks the records of these transactions, which may have been committed since.
    ended_first_offsets = (
        transaction.first_offset
        for transaction in previous_bounds.unfinished
        if transaction not in current_bounds.unfinished
    )
    limit_offset = min(ended_first_offsets, default=current_bounds.end)
    chunks = [
        chunk
        for chunk in saved_partition.chunks
        if current_bounds.start < chunk.end <= limit_offset
    ]
    return SavedPartition(
        chunks=chunks[: _first_chunk_to_merge(chunks)],
        compacted_below=saved_partition.compacted_below,
    )


def _first_chunk_to_merge(chunks: Sequence[Chunk]) -> int:
    """Return the index from which small trailing chunks should be merged, or `len(chunks)` for none.

    They are merged by copying their records again, and only if the result is much larger than each of
    them.
    """
    first_index = len(chunks)
    total_bytes = 0
    largest_bytes = 0
    for index in reversed(range(len(chunks))):
        if (size_bytes := chunks[index].part.length) > CHUNK_BYTES // 4:
            break
        total_bytes = total_bytes + size_bytes
        largest_bytes = max(largest_bytes, size_bytes)
        if len(chunks) - index >= CHUNKS_TO_JOIN_MIN and total_bytes >= 4 * largest_bytes:
            first_index = index
    return first_index


class PartitionBackup:
    """Copies one partition's batches to the object store, and lists them in the backup's manifest.

    The batches are stored in chunks of consecutive offsets. `saved` is the partition's entry in the
    manifest. Invariant: that entry is always in a state from which another attempt, up to a later end
    offset, can continue.
    """

    def __init__(self, topic: Topic, number: int, saved: SavedPartition) -> None:
        self.topic = topic
        self.number = number
        self._saved = saved
        self._log_bounds = bounds = topic.partitions[number]
        self._last_stable_offset = min(
            (transaction.first_offset for transaction in bounds.unfinished), default=bounds.end
        )
        self._begin_chunk_at(saved.chunks[-1].end if saved.chunks else bounds.start)

    @property
    def offsets_left(self) -> int:
        """The number of offsets that remain to be copied to reach the backup's end offset."""
        return self._log_bounds.end - self._chunk.end

    async def run(
        self, calls: BackupClient, writer: BackupDataWriter, on_progress: ProgressCallback
    ) -> bool:
        """Copy the partition up to the backup's end offset, and return whether the copy is complete.

        False means that retention or compaction removed needed records, so a newer snapshot must be
        taken.
        """
        saved_partition = self._saved
        end_offset = self._log_bounds.end
        is_complete = True
        request = ReadFramesRequest(
            topic_id=self.topic.topic_id, partition=self.number, bounds=self._log_bounds
        )
        while (offset := self._chunk.end) < end_offset:
            request.offset = offset
            response = await calls.call_leader(self.topic.name, request, ReadFramesResponse)
            if not (saved_partition.chunks or self._frames):
                saved_partition.compacted_below = response.compacted_below
            elif response.tombstones_below > max(offset, saved_partition.compacted_below):
                saved_partition.Clear()
                return False
            if response.cleaned_below > self._last_stable_offset:
                end_offset = self._last_stable_offset
                is_complete = False
            # The records of open transactions are copied again later, so they begin a chunk.
            self._add_frames(
                response.frames,
                self._last_stable_offset if offset < self._last_stable_offset else end_offset,
                on_progress,
            )
            if self._chunk.end == offset:
                is_complete = False
                break
            if len(self._frames) >= CHUNK_BYTES or self._chunk.end == self._last_stable_offset:
                await self._store_chunk(writer)
        await self._store_chunk(writer)
        return is_complete

    def _add_frames(self, frames: bytes, limit_offset: int, on_progress: ProgressCallback) -> None:
        """Verify the fetched batches up to `limit_offset`, and buffer them for the next upload."""
        chunk = self._chunk
        offset = self._chunk.end
        end_offset = offset
        record_count = 0
        size_bytes = 0
        try:
            for byte_position, header in iterate_frames(frames):
                if header.end_offset > limit_offset:
                    break
                check_frame(frames, byte_position, header)
                end_offset = header.end_offset
                size_bytes = byte_position + header.frame_bytes
                record_count += 0 if header.control else header.record_count
        except CorruptFrame as error:
            partition_label = f"partition {self.number} of topic {self.topic.name}"
            raise CommandFailed(
                f"the records of {partition_label} arrived damaged at offset {end_offset}: {error.detail}"
            ) from None
        frames = frames[:size_bytes]
        if frames and read_header(frames).base_offset < offset:  # It was trimmed, or merged.
            frames, removed_count = remove_records(frames, offset, end_offset)
            record_count -= removed_count
        self._frames += frames
        chunk.end, chunk.records = end_offset, chunk.records + record_count
        on_progress(end_offset - offset, record_count, len(frames))

    async def _store_chunk(self, writer: BackupDataWriter) -> None:
        if self._frames:
            chunk = self._chunk
            frames = bytes(self._frames)
            self._begin_chunk_at(chunk.end)
            chunk.part.CopyFrom(await writer.add(frames))
            self._saved.chunks.append(chunk)

    def _begin_chunk_at(self, offset: int) -> None:
        self._chunk = Chunk(base=offset, end=offset)
        self._frames = bytearray()
