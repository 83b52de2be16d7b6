"""Reads and writes checkpoints, which hold the log state that recovery need not replay.

A checkpoint is a sealed file (see `sealed_file`; the magic is SLCHECK and a zero byte) named
`checkpoint/<generation, 16 hex digits>.checkpoint`. It holds a streamlog.storage.v1.Checkpoint. Two
generations are kept, together with the journal files that the older one needs. If the newest file
is damaged, recovery begins at the previous one and replays more of the journal.

Invariants:
- A checkpoint is written only after everything it names is fsynced, and every journal frame that it
  covers is durable.
- Journal files are released only after the checkpoint is durable.

A Raft group is captured only if it has changed. The serialized messages of the other groups are
reused, so the cost of a checkpoint grows with the number of active groups.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from replication.errors import StorageFailed
from replication.ports import Disk
from replication.types import GroupId, join_128_bits
from streamlog.model.varint import varint
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion, read_sealed, write_sealed
from streamlog.storage.v1 import storage_pb2

DIRECTORY: Final = "checkpoint"
GENERATIONS_KEPT: Final = 2
FORMAT_VERSION: Final = 1
_MAGIC: Final = b"SLCHECK\0"
_SUFFIX: Final = ".checkpoint"
_GROUPS_TAG: Final = storage_pb2.Checkpoint.GROUPS_FIELD_NUMBER << 3 | 2


@dataclass(frozen=True, slots=True)
class LoadedCheckpoint:
    """The newest readable checkpoint, and the damaged ones that were skipped."""

    message: storage_pb2.Checkpoint | None
    """The parsed checkpoint, or None if there is no checkpoint at all."""
    content: bytes
    """The serialized form of `message`."""
    newest_generation: int
    damage_reasons: Sequence[str]


def checkpoint_path(generation: int) -> str:
    """Return the path of a checkpoint, relative to the data directory."""
    return f"{DIRECTORY}/{generation:016x}{_SUFFIX}"


async def write(
    disk: Disk, message: storage_pb2.Checkpoint, groups: Mapping[GroupId, bytes]
) -> int:
    """Write a checkpoint file, remove outdated checkpoints, and return the new file's size in bytes.

    `groups` holds serialized GroupCheckpoints. They are appended to the message without being parsed,
    because a bytes field and a message field have the same wire format. Raises OSError.
    """
    parts = [message.SerializeToString(deterministic=True)]
    for group_id in sorted(groups):
        parts.append(bytes((_GROUPS_TAG,)) + varint(len(groups[group_id])))
        parts.append(groups[group_id])
    content = b"".join(parts)
    await write_serialized(disk, message.generation, content)
    return len(content)


async def write_serialized(disk: Disk, generation: int, content: bytes) -> None:
    """Write an already serialized checkpoint, and remove outdated checkpoints. Raises OSError.

    Recovery uses this function to rewrite the checkpoint that it has loaded. The loaded file may exist
    only in the page cache, and its content must be durable before recovery removes or truncates any
    file.
    """
    await disk.make_directory(DIRECTORY)
    await disk.sync_directory("")
    await write_sealed(disk, checkpoint_path(generation), _MAGIC, FORMAT_VERSION, content)
    for existing_generation in await _list_generations(disk):
        if existing_generation <= generation - GENERATIONS_KEPT:
            await disk.remove(checkpoint_path(existing_generation))


async def load_newest(disk: Disk, directory_id: int | None) -> LoadedCheckpoint:
    """Load the newest checkpoint that passes its checks.

    A checkpoint of another data directory counts as damaged, unless `directory_id` is None. Raises
    OSError, UnknownVersion, or StorageFailed if checkpoints exist but none can be read.
    """
    generations = await _list_generations(disk)
    damage_reasons: list[str] = []
    for generation in sorted(generations, reverse=True):
        path = checkpoint_path(generation)
        try:
            sealed_file = await read_sealed(disk, path, _MAGIC, FORMAT_VERSION)
            if sealed_file is None:
                raise DamagedFile(path, "the file is gone")
            message = storage_pb2.Checkpoint.FromString(sealed_file.content)
            stored_directory_id = join_128_bits(message.directory_id_high, message.directory_id_low)
            if directory_id is not None and stored_directory_id not in {0, directory_id}:
                raise DamagedFile(
                    path, f"is of directory {stored_directory_id:032x}, not {directory_id:032x}"
                )
        except UnknownVersion:
            raise
        except (DamagedFile, DecodeError) as error:
            damage_reasons.append(str(error))
            continue
        return LoadedCheckpoint(message, sealed_file.content, max(generations), damage_reasons)
    if damage_reasons:
        raise StorageFailed("recovery", f"no checkpoint can be read: {'; '.join(damage_reasons)}")
    return LoadedCheckpoint(None, b"", 0, ())


async def _list_generations(disk: Disk) -> list[int]:
    generations: list[int] = []
    for name in await disk.list_directory(DIRECTORY):
        stem = name.removesuffix(_SUFFIX)
        if stem != name:
            try:
                generations.append(int(stem, 16))
            except ValueError:
                continue  # Not a checkpoint's name; left alone.
    return generations
