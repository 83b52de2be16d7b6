"""Holds the manifest and the files of one replica's history, and replaces files atomically.

    <generation>.history/manifest      a sealed file with the magic "SLHISTRY"
    <generation>.history/<serial>/     one segment file with its indexes

Crash safety depends on this order:
1. The new files are fsynced, and so is the directory that holds them.
2. The new manifest is renamed over the old one. This is the commit point.
3. Files that the manifest no longer lists are removed, once nobody reads them.

A crash leaves files that the manifest does not list, and `open` finds them. A manifest that is
missing or damaged leaves the history empty. `streamlog/storage/group/records` then finds out whether
any records are lost.

Invariants:
- The files are contiguous, and the last one ends at the offset of the position `end`.
- Nothing is written or removed after `close` has returned, so the owner can remove the directory.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from replication.errors import ReplicationError, StorageFailed
from replication.types import GroupCreation, Offset, Position
from streamlog.storage.history.history_file import (
    HistoryFile,
    HistoryFileDirectory,
    HistoryFileInfo,
    HistoryFileWriter,
    directory_name,
)
from streamlog.storage.log_file import read_file_with_log_identity, write_file_with_log_identity
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.segment_logs import (
    SegmentLogFactory,
    group_directory,
    history_directory,
)
from streamlog.storage.v1 import storage_pb2

MANIFEST: Final = "manifest"
MANIFEST_MAGIC: Final = b"SLHISTRY"


class HistoryClosed(ReplicationError):
    """A history can no longer be changed, because its log was deleted or replaced, or the node stops."""


@dataclass(frozen=True, slots=True)
class HistoryManifest:
    """The stored list of a history's files, with the range of offsets that the history covers.

    The message `HistoryManifest` in storage.proto describes the fields.
    """

    start: Offset = Offset(0)
    end: Position = Position(0)
    compacted_below: Offset = Offset(0)
    files: tuple[HistoryFileInfo, ...] = ()
    local_start: Offset = Offset(0)

    def encode(self) -> bytes:
        """Return the serialized HistoryManifest."""
        message = storage_pb2.HistoryManifest(
            start_offset=self.start,
            end_position=self.end,
            compacted_offset=self.compacted_below,
            local_start_offset=self.local_start,
        )
        for file in self.files:
            message.files.add(
                serial=file.serial,
                base_offset=file.base,
                end_offset=file.end,
                size_bytes=file.size_bytes,
                created_at_ms=file.created_at_ms,
                max_timestamp_ms=file.max_timestamp_ms,
                first_tombstone_offset=file.first_tombstone,
            )
        return message.SerializeToString()

    @classmethod
    def decode(cls, content: bytes) -> HistoryManifest:
        """Parse a serialized HistoryManifest. Raises DecodeError."""
        message = storage_pb2.HistoryManifest.FromString(content)
        files = tuple(
            HistoryFileInfo(
                file.serial,
                Offset(file.base_offset),
                Offset(file.end_offset),
                file.size_bytes,
                file.created_at_ms,
                file.max_timestamp_ms,
                Offset(file.first_tombstone_offset)
                if file.HasField("first_tombstone_offset")
                else None,
            )
            for file in message.files
        )
        start_offset = Offset(message.start_offset)
        compacted_offset = Offset(message.compacted_offset)
        return cls(
            start_offset,
            Position(message.end_position),
            compacted_offset,
            files,
            Offset(message.local_start_offset),
        )


_EMPTY: Final = HistoryManifest()


class ReplicaHistory:
    """The files of cleaned records (the history) that replace the beginning of one replica's Raft log.

    Each generation of the log has its own history. Only one task at a time may change a history.
    """

    def __init__(
        self,
        logs: SegmentLogFactory,
        creation: GroupCreation,
        generation: int,
        on_failed: Callable[[StorageFailed], None],
    ) -> None:
        """Make an empty history. `on_failed` is called if a write to the disk fails."""
        self._logs = logs
        self.creation = creation
        self._on_failed = on_failed
        self.path = history_directory(creation.group_id, generation)
        self.manifest = _EMPTY
        self.files: tuple[HistoryFile, ...] = ()
        self.end_offset = Offset(0)
        """The offset below which records are read from the history."""
        self.first_tombstone: Offset | None = None
        self.outgoing_install_count = 0
        """The number of snapshot installs that are sending this history."""
        self.closed = False
        self._unlisted_files: dict[str, HistoryFile | None] = {}
        """The directories of history files that the manifest does not list, and that must be removed.

        Each path maps to its `HistoryFile` if a reader may still use the file, and otherwise to None.
        """
        self._last_file_serial = 0
        self._lock = asyncio.Lock()

    async def open(self, log_end: Position) -> None:
        """Load the list of history files at startup. `log_end` is the end of the recovered Raft log.

        Raises StorageFailed or OSError.
        """
        disk = self._logs.disk
        if not (names := await disk.list_directory(self.path)):
            return
        # If the previous process was killed, the manifest's name may exist only in the page cache.
        await disk.sync_directory(self.path)
        manifest = await self._read_manifest()
        if manifest is not None and manifest.end <= log_end:
            files = [
                HistoryFile(self._file_directory(info.serial), info) for info in manifest.files
            ]
            self._use_manifest(manifest, files)
        self._last_file_serial = max((int(name) for name in names if name.isdecimal()), default=0)
        self._last_file_serial = max(
            [self._last_file_serial, *(info.serial for info in self.manifest.files)]
        )
        listed_paths = {file.directory.path for file in self.files}
        paths = (f"{self.path}/{name}" for name in names if name.isdecimal())
        self._unlisted_files = {path: None for path in paths if path not in listed_paths}

    async def close(self) -> None:
        """Wait for a change that is in progress, and close the files."""
        self.closed = True
        async with self._lock:
            for file in (*self.files, *self._unlisted_files.values()):
                if file is not None:
                    await file.log.close()
            if self._last_file_serial:
                await self._logs.resources.files.evict_directory(self.path)

    # Reading.

    @property
    def size_bytes(self) -> int:
        """The total size of the history's files."""
        return sum(info.size_bytes for info in self.manifest.files)

    @property
    def has_unlisted_files(self) -> bool:
        """Whether files that the manifest does not list are still on the disk."""
        return bool(self._unlisted_files)

    def file_of(self, offset: Offset) -> HistoryFile:
        """Return the history file that holds the offset. The caller must know that one does."""
        return self.files[bisect_right(self.files, offset, key=lambda file: file.info.base) - 1]

    @contextmanager
    def pin_files(self, *files: HistoryFile) -> Iterator[None]:
        """Keep these files on the disk during a `with` block, even if they are replaced."""
        for file in files:
            file.pin_count += 1
        try:
            yield
        finally:
            for file in files:
                file.pin_count -= 1

    # Changing. Each method raises HistoryClosed or StorageFailed.

    @asynccontextmanager
    async def locked_for_change(self) -> AsyncIterator[None]:
        """Lock the history for a `with` block that writes to its directory.

        Raises HistoryClosed if the history is closed. An OSError in the block is reported as a disk
        failure, and is raised as StorageFailed.
        """
        async with self._lock:
            if self.closed:
                raise HistoryClosed(f"the log of group {self.creation.group_id} was closed")
            try:
                yield
            except OSError as error:
                failure = StorageFailed(f"writing {self.path}", str(error))
                self._on_failed(failure)
                raise failure from error

    def new_file(self, base: Offset, created_at_ms: int) -> HistoryFileWriter:
        """Begin a new history file, and return its writer.

        Unless a `commit` lists the file first, `remove_unlisted_files` removes it. The writer's methods must be
        called within `locked_for_change`.
        """
        self._last_file_serial += 1
        writer = HistoryFileWriter(
            self._file_directory(self._last_file_serial),
            self._last_file_serial,
            base,
            created_at_ms,
        )
        self._unlisted_files[writer.directory.path] = None
        return writer

    async def commit(self, manifest: HistoryManifest, files: Sequence[HistoryFile]) -> None:
        """Make `files` the history's files, by durably storing a copy of `manifest` that lists them."""
        manifest = replace(manifest, files=tuple(file.info for file in files))
        disk = self._logs.disk
        async with self.locked_for_change():
            # If this call is cancelled, either manifest may be the valid one. Keep the files of both.
            for file in files:
                self._unlisted_files.pop(file.directory.path, None)
            if self.manifest is _EMPTY:
                await disk.make_directory(self.path)
                await disk.sync_directory(group_directory(self.creation.group_id))
            await disk.sync_directory(self.path)
            await self._write_manifest(manifest)
            listed_serials = {info.serial for info in manifest.files}
            for file in self.files:
                if file.info.serial not in listed_serials:
                    self._unlisted_files[file.directory.path] = file
            self._use_manifest(manifest, files)

    async def remove_unlisted_files(self) -> None:
        """Durably remove the files that the manifest does not list, except those that are in use."""
        unused_paths = [
            path
            for path, file in self._unlisted_files.items()
            if file is None or not file.pin_count
        ]
        if not unused_paths:
            return
        async with self.locked_for_change():
            for path in unused_paths:
                if (file := self._unlisted_files[path]) is not None:
                    await file.log.close()
                await self._logs.resources.files.evict_directory(path)
                await self._logs.disk.remove_tree(path)
            await self._logs.disk.make_directory(self.path)
            await self._logs.disk.sync_directory(self.path)
            for path in unused_paths:
                del self._unlisted_files[path]

    async def scrub_manifest(self) -> None:
        """Read the manifest from the disk, and write it again if it is damaged."""
        async with self.locked_for_change():
            if self.manifest is not _EMPTY and await self._read_manifest() != self.manifest:
                await self._write_manifest(self.manifest)

    def _use_manifest(self, manifest: HistoryManifest, files: Sequence[HistoryFile]) -> None:
        self.manifest = manifest
        self.files = tuple(files)
        self.end_offset = self.creation.offset_at(manifest.end)
        tombstone_offsets = (info.first_tombstone for info in manifest.files)
        self.first_tombstone = next(
            (offset for offset in tombstone_offsets if offset is not None), None
        )

    def _file_directory(self, serial: int) -> HistoryFileDirectory:
        logs = self._logs
        creation = self.creation
        settings = partial(logs.settings_of, creation)
        path = f"{self.path}/{directory_name(serial)}"
        identity = logs.identity(creation)
        return HistoryFileDirectory(logs.resources, path, identity, settings, creation.slot_bits)

    async def _write_manifest(self, manifest: HistoryManifest) -> None:
        path = f"{self.path}/{MANIFEST}"
        identity = self._logs.identity(self.creation)
        await write_file_with_log_identity(
            self._logs.disk, path, MANIFEST_MAGIC, identity, manifest.encode()
        )

    async def _read_manifest(self) -> HistoryManifest | None:
        """Return the manifest on the disk, or None if it is missing or damaged."""
        path = f"{self.path}/{MANIFEST}"
        identity = self._logs.identity(self.creation)
        try:
            content = await read_file_with_log_identity(
                self._logs.disk, path, MANIFEST_MAGIC, identity
            )
        except UnknownVersion as error:
            raise StorageFailed("reading a history", str(error)) from error
        except DamagedFile:
            return None
        return None if content is None else HistoryManifest.decode(content)
