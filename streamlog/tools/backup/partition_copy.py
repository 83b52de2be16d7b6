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
from streamlog.tools.backup.calls import Calls
from streamlog.tools.backup.repository import PartWriter
from streamlog.tools.backup.sieving import sieved

CHUNK_BYTES: Final = 8 << 20
JOINED_CHUNKS: Final = 16
"""This many small chunks of similar size are copied again as one, which keeps manifests short."""
BLOAT_MAX: Final = 3
"""A compacted partition is copied from scratch when its copy exceeds its size by this factor."""

Counted = Callable[[int, int, int], None]
"""A callback for progress, which gets numbers of offsets, records and bytes."""


def still_valid(
    saved: SavedPartition, before: Bounds, now: Bounds, *, compacts: bool
) -> SavedPartition:
    """Return the part of an earlier backup's partition copy that a backup at a later cut can reuse."""
    size_bytes = sum(each.part.length for each in saved.chunks)
    is_bloated = compacts and size_bytes > BLOAT_MAX * now.size_bytes + CHUNK_BYTES
    if is_bloated or before.recovery_epoch != now.recovery_epoch:
        return SavedPartition()
    # The copy lacks the records of these transactions, which may have been committed since.
    ended = (each.first_offset for each in before.unfinished if each not in now.unfinished)
    limit = min(ended, default=now.end)
    chunks = [each for each in saved.chunks if now.start < each.end <= limit]
    return SavedPartition(
        chunks=chunks[: _first_to_join(chunks)], compacted_below=saved.compacted_below
    )


def _first_to_join(chunks: Sequence[Chunk]) -> int:
    """Return the index of the first trailing small chunk to copy again as part of one larger chunk.

    Chunks are joined only if the result is much larger than each of them.
    """
    first, total_bytes, largest_bytes = len(chunks), 0, 0
    for index in reversed(range(len(chunks))):
        if (size_bytes := chunks[index].part.length) > CHUNK_BYTES // 4:
            break
        total_bytes, largest_bytes = total_bytes + size_bytes, max(largest_bytes, size_bytes)
        if len(chunks) - index >= JOINED_CHUNKS and total_bytes >= 4 * largest_bytes:
            first = index
    return first


class PartitionCopy:
    """Copies one partition into a backup, by appending chunks to `saved`.

    Invariant: at every moment, a copy for a later cut can continue from `saved`.
    """

    def __init__(self, topic: Topic, number: int, saved: SavedPartition) -> None:
        self.topic, self.number, self._saved = topic, number, saved
        self._bounds = bounds = topic.partitions[number]
        self._stable_end = min(
            (each.first_offset for each in bounds.unfinished), default=bounds.end
        )
        self._begin_at(saved.chunks[-1].end if saved.chunks else bounds.start)

    @property
    def offsets_left(self) -> int:
        """The number of offsets that remain to be copied before the cut."""
        return self._bounds.end - self._chunk.end

    async def run(self, calls: Calls, writer: PartWriter, counted: Counted) -> bool:
        """Copy the partition up to the cut. Return False if it stopped early and needs a later cut."""
        saved, end, fits = self._saved, self._bounds.end, True
        request = ReadFramesRequest(
            topic_id=self.topic.topic_id, partition=self.number, bounds=self._bounds
        )
        while (offset := self._chunk.end) < end:
            request.offset = offset
            answer = await calls.at_leader(self.topic.name, request, ReadFramesResponse)
            if not (saved.chunks or self._frames):
                saved.compacted_below = answer.compacted_below
            elif answer.tombstones_below > max(offset, saved.compacted_below):
                saved.Clear()
                return False
            if answer.cleaned_below > self._stable_end:
                end, fits = self._stable_end, False
            # The records of open transactions are copied again later, so they begin a chunk.
            self._take(
                answer.frames, self._stable_end if offset < self._stable_end else end, counted
            )
            if self._chunk.end == offset:
                fits = False
                break
            if len(self._frames) >= CHUNK_BYTES or self._chunk.end == self._stable_end:
                await self._store(writer)
        await self._store(writer)
        return fits

    def _take(self, frames: bytes, limit: int, counted: Counted) -> None:
        """Add the frames that end at or below `limit` to the chunk."""
        chunk, offset = self._chunk, self._chunk.end
        end, records, size_bytes = offset, 0, 0
        try:
            for at, header in iterate_frames(frames):
                if header.end_offset > limit:
                    break
                check_frame(frames, at, header)
                end, size_bytes = header.end_offset, at + header.frame_bytes
                records += 0 if header.control else header.record_count
        except CorruptFrame as error:
            where = f"partition {self.number} of topic {self.topic.name}"
            raise CommandFailed(
                f"the records of {where} arrived damaged at offset {end}: {error.detail}"
            ) from None
        frames = frames[:size_bytes]
        if frames and read_header(frames).base_offset < offset:  # It was trimmed, or merged.
            frames, removed = sieved(frames, offset, end)
            records -= removed
        self._frames += frames
        chunk.end, chunk.records = end, chunk.records + records
        counted(end - offset, records, len(frames))

    async def _store(self, writer: PartWriter) -> None:
        if self._frames:
            chunk, frames = self._chunk, bytes(self._frames)
            self._begin_at(chunk.end)
            chunk.part.CopyFrom(await writer.add(frames))
            self._saved.chunks.append(chunk)

    def _begin_at(self, offset: int) -> None:
        self._chunk, self._frames = Chunk(base=offset, end=offset), bytearray()
