"""Finds the messages that waited on disk for MQTT subscribers, so that a restore can send them.

A backup saves `__mailboxes` like any other topic. The restored hub writes a log of its own, so each
saved chunk is sent with its messages. Their offsets are scattered, so they are read from a
temporary file.
"""

from __future__ import annotations

import tempfile
from bisect import bisect_right
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import IO, Final

from streamlog.backup.v1.manifest_pb2 import Manifest, SavedTopic
from streamlog.backup.v1.state_pb2 import State
from streamlog.messaging.hub.chunk_index import decode_index, message_from_record
from streamlog.messaging.v1.saved_pb2 import SavedPiece
from streamlog.model.batch import BatchHeader, iterate_frames
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import MAILBOXES_TOPIC
from streamlog.model.record_set import decode_payload, new_decompressor
from streamlog.tools.backup.repository import BackupRepository
from streamlog.v1.record_pb2 import Record

CACHED_BATCHES: Final = 128


def needed_mailbox_topics(manifest: Manifest, state: State) -> list[SavedTopic]:
    """Return the backup's `__mailboxes` topic in a list, or [] if `state` has no MQTT backlog on disk."""
    is_needed = any(hub_entry.HasField("chunk") for hub_entry in state.hub)
    return [
        saved_topic
        for saved_topic in manifest.topics
        if is_needed and saved_topic.topic.name == MAILBOXES_TOPIC
    ]


class SavedMqttBacklogs:
    """The backed-up messages that waited on disk for MQTT subscribers, kept in a temporary file.

    They are the records of the internal topic `__mailboxes`, and are looked up by partition and offset.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._decompressor = new_decompressor()
        self._batches: list[tuple[tuple[int, int], int, int, BatchHeader]] = []
        """The index of the batches in the temporary file, in ascending order.

        Each item is ((partition, base offset), file position of the payload, payload size, header).
        """
        self._cached_batch_records = lru_cache(CACHED_BATCHES)(self._decode_batch)

    def add(self, partition: int, frames: bytes) -> None:
        """Append a partition's next backed-up batches to the temporary file. Raises OSError."""
        for byte_position, header in iterate_frames(frames):
            if header.record_count and not header.control:
                file_position = self._file.tell()
                size_bytes = self._file.write(header.payload(frames, byte_position))
                self._batches.append(
                    ((partition, header.base_offset), file_position, size_bytes, header)
                )
        self._file.flush()

    def fill_in_backlog_messages(self, hub_entry: SavedPiece) -> SavedPiece:
        """Return an item of saved MQTT state with the on-disk messages that it refers to filled in.

        An item without such references, which are called a chunk, is returned unchanged.
        """
        if not hub_entry.HasField("chunk"):
            return hub_entry
        filled_entry = SavedPiece(chunk={}, number=hub_entry.number, copies=hub_entry.copies)
        for index_entry in decode_index(hub_entry.chunk.index):
            batch_index = (
                bisect_right(
                    self._batches,
                    partition_and_offset := (hub_entry.hub, index_entry.offset),
                    key=lambda batch: batch[0],
                )
                - 1
            )
            record = (
                self._cached_batch_records(batch_index).get(partition_and_offset)
                if batch_index >= 0
                else None
            )
            if (message := message_from_record(record, index_entry)) is not None:
                qos, retain, identifiers = index_entry.options
                copy = filled_entry.backlog.add(message=message).copies.add(qos=qos, retain=retain)
                copy.mailbox[:] = hub_entry.copies[0].mailbox
                copy.identifiers[:] = identifiers
        return filled_entry

    def _decode_batch(self, index: int) -> dict[tuple[int, int], Record]:
        (partition, base_offset), file_position, size_bytes, header = self._batches[index]
        self._file.seek(file_position)
        decode_arguments = header.codec, header.uncompressed_bytes, self._decompressor
        records = decode_payload(self._file.read(size_bytes), *decode_arguments).records
        return {(partition, base_offset + record.offset_delta): record for record in records}


@asynccontextmanager
async def load_saved_backlogs(
    repository: BackupRepository, topics: Sequence[SavedTopic]
) -> AsyncIterator[SavedMqttBacklogs]:
    """Download the backed-up MQTT backlogs into a temporary file, and yield them for lookups.

    `topics` comes from `needed_mailbox_topics`. Raises CommandFailed or StoreFailed.
    """
    with tempfile.SpooledTemporaryFile(1 << 20) as file:
        backlogs = SavedMqttBacklogs(file)
        partitions = [
            numbered_partition
            for topic in topics
            for numbered_partition in enumerate(topic.partitions)
        ]
        for partition_id, chunk in [
            (partition_id, chunk)
            for partition_id, partition in partitions
            for chunk in partition.chunks
        ]:
            frames = await repository.read(chunk.part, "the waiting messages of MQTT sessions")
            try:
                backlogs.add(partition_id, frames)
            except OSError as error:
                error_message = f"the waiting messages of MQTT sessions do not fit into a temporary file: {error}"
                raise CommandFailed(
                    f"{error_message}; set TMPDIR to a folder with more room"
                ) from None
        yield backlogs
