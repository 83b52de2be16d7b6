"""Names, creates, recycles and zeroes journal files.

A file is zero-filled before its first use. A write into blocks that are already allocated and
written needs no metadata update, which halves the tail latency of a flush.

To recycle a file, its header block is durably rewritten with the new sequence number, and then the
file is renamed. A crash between these steps leaves a file whose name and header differ. Such a file
holds nothing that is needed, and is recycled again.

Invariant: only a file that no retained checkpoint needs is passed to `recycle` or `fill_with_zeros`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from replication.ports import Disk, DiskFile
from streamlog.storage.disk_space import NO_SPACE_ERRNOS
from streamlog.storage.journal.frame import BLOCK_BYTES, encode_file_header
from streamlog.storage.sealed_file import create_or_replace

DIRECTORY: Final = "journal"
_SUFFIX: Final = ".journal"
_UNFINISHED_SUFFIX: Final = ".new"
_ZEROS: Final = bytes(1 << 20)
_SYNC_BYTES: Final = 4 << 20
"""Zeros are fsynced in portions of this size, so that a flush never queues behind a whole file."""

ZeroingPacer = Callable[[DiskFile], Awaitable[None]]
"""A callback that is awaited between two writes of zeros to a file, and may slow them down."""


@dataclass(frozen=True, slots=True)
class OpenJournalFile:
    """An open journal file with its sequence number. Its header is written, so it can take frames."""

    sequence: int
    file: DiskFile


def journal_file_path(sequence: int) -> str:
    """Return the path of a journal file, relative to the data directory."""
    return f"{DIRECTORY}/{sequence:016x}{_SUFFIX}"


def parse_sequence_number(name: str) -> int | None:
    """Return the sequence number in a file name, or None if it is not a journal file's name."""
    stem = name.removesuffix(_SUFFIX)
    if stem == name or len(stem) != 16:
        return None
    try:
        return int(stem, 16)
    except ValueError:
        return None


async def list_sequences(disk: Disk) -> Sequence[int]:
    """Return the sequence numbers of all journal files in ascending order."""
    names = await disk.list_directory(DIRECTORY)
    return sorted(
        sequence for sequence in map(parse_sequence_number, names) if sequence is not None
    )


async def remove_unfinished_files(disk: Disk) -> None:
    """Remove files whose zero-filling a crash interrupted; they never held a frame."""
    for name in await disk.list_directory(DIRECTORY):
        if name.endswith(_UNFINISHED_SUFFIX):
            await disk.remove(f"{DIRECTORY}/{name}")


async def create(
    disk: Disk, journal_id: int, sequence: int, file_bytes: int, pace: ZeroingPacer
) -> OpenJournalFile:
    """Create a zero-filled file, which is durable on return. Raises OSError."""
    path = journal_file_path(sequence)
    unfinished_path = path + _UNFINISHED_SUFFIX
    file = await create_or_replace(disk, unfinished_path, journal=True)
    try:
        await file.truncate(file_bytes)
        for byte_position in range(0, file_bytes, len(_ZEROS)):
            if byte_position:
                await pace(file)
            await file.write(byte_position, [_ZEROS[: file_bytes - byte_position]])
        await file.write(0, [encode_file_header(journal_id, sequence, file_bytes)])
        await file.sync()
    except OSError as error:
        if error.errno in NO_SPACE_ERRNOS:
            await disk.remove(unfinished_path)  # It may occupy the last free space.
        raise
    finally:
        # The descriptor keeps the old path in its errors; a fresh one is opened below.
        await file.close()
    await disk.rename(unfinished_path, path)
    await disk.sync_directory(DIRECTORY)
    return OpenJournalFile(sequence, await disk.open(path, journal=True))


async def recycle(
    disk: Disk, journal_id: int, old_sequence: int, sequence: int, file_bytes: int
) -> OpenJournalFile:
    """Reuse an old file under a new sequence number, which is durable on return. Raises OSError."""
    old_path = journal_file_path(old_sequence)
    path = journal_file_path(sequence)
    file = await disk.open(old_path, journal=True)
    try:
        old_file_bytes = await file.size()
        await file.write_durable(0, [encode_file_header(journal_id, sequence, file_bytes)])
        if old_file_bytes < file_bytes:
            # The configured size has grown, or a crash lost an earlier extension.
            await file.write(old_file_bytes, [bytes(file_bytes - old_file_bytes)])
            await file.sync()
    finally:
        await file.close()
    await disk.rename(old_path, path)
    await disk.sync_directory(DIRECTORY)
    return OpenJournalFile(sequence, await disk.open(path, journal=True))


async def fill_with_zeros(disk: Disk, sequence: int, throttle_zeroing: ZeroingPacer) -> None:
    """Durably overwrite everything after a file's header with zeros. Raises OSError.

    Parts that hold only zeros are not written again, so a file that was hardly used costs little.
    """
    file = await disk.open(journal_file_path(sequence), journal=True)
    try:
        unsynced_bytes = 0
        for byte_position in range(BLOCK_BYTES, await file.size(), len(_ZEROS)):
            data = await file.read(byte_position, len(_ZEROS))
            zeros = _ZEROS[: len(data)]
            if data != zeros:
                if unsynced_bytes:
                    await throttle_zeroing(file)
                await file.write(byte_position, [zeros])
                unsynced_bytes += len(zeros)
            if unsynced_bytes >= _SYNC_BYTES:
                await file.sync()
                unsynced_bytes = 0
        await file.sync()  # Zeros that a killed process wrote may exist only in the page cache.
    finally:
        await file.close()


def first_frame_offset() -> int:
    """Return the byte position of the first frame in every file."""
    return BLOCK_BYTES


async def rewrite_durably(disk: Disk, sequence: int, position: int, data: bytes) -> None:
    """Write bytes that were read from a journal file back to the same place, and make them durable.

    After a process was killed, such bytes may exist only in the page cache. Bytes that were already on
    the disk stay intact even if a crash interrupts this write, because they do not change. Raises
    OSError.
    """
    file = await disk.open(journal_file_path(sequence), journal=True)
    try:
        await file.write_durable(position, [data])
    finally:
        await file.close()
