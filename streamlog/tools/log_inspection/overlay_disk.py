"""Presents a directory as a disk whose changes stay in memory.

The store's own code reads a node's files through it. A whole recovery can run on it, although that
writes checkpoints and segments. Each file is held in memory from its first changed byte on, which
in practice is the end of a few segments.

Invariant: real files are opened only for reading.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NoReturn

FREE_BYTES: Final = 1 << 50
"""The free space that the disk reports."""


class OverlayFile:
    """A `replication.ports.DiskFile` that reads a real file, but keeps all changes in memory.

    Everything from the first changed byte on is held in memory.
    """

    def __init__(self, path: str, origin: Path, size: int, on_read: Callable[[int], None]) -> None:
        """Create a file whose first `size` bytes are read from the real file `origin`."""
        self.path = path
        self._real_path = origin
        self._unchanged_prefix_bytes = size
        self._on_bytes_read = on_read
        self._memory_tail = bytearray()

    def read_nowait(self, offset: int, length: int) -> bytes:
        """Read `length` bytes, or fewer at the end of the file. Raises OSError."""
        data = b""
        if real_file_bytes := max(0, min(length, self._unchanged_prefix_bytes - offset)):
            self._on_bytes_read(real_file_bytes)
            with self._real_path.open("rb", buffering=0) as file:
                data = os.pread(file.fileno(), real_file_bytes, offset)
        tail_start_index = max(0, offset - self._unchanged_prefix_bytes)
        return (
            data + self._memory_tail[tail_start_index : tail_start_index + length - real_file_bytes]
        )

    async def read(self, offset: int, length: int) -> bytes:
        return self.read_nowait(offset, length)

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        data = b"".join(buffers)
        if self.read_nowait(offset, len(data)) == data:
            return  # Recovery rewrites most of what it has read.
        if offset < self._unchanged_prefix_bytes:
            self._memory_tail[:0] = self.read_nowait(offset, self._unchanged_prefix_bytes - offset)
            self._unchanged_prefix_bytes = offset
        tail_start_index = offset - self._unchanged_prefix_bytes
        self._memory_tail.extend(bytes(max(0, tail_start_index - len(self._memory_tail))))
        self._memory_tail[tail_start_index : tail_start_index + len(data)] = data

    async def write_durable(self, offset: int, buffers: Sequence[bytes]) -> None:
        await self.write(offset, buffers)

    async def sync(self) -> None:
        pass

    async def truncate(self, size: int) -> None:
        self._unchanged_prefix_bytes = min(self._unchanged_prefix_bytes, size)
        del self._memory_tail[size - self._unchanged_prefix_bytes :]
        self._memory_tail.extend(
            bytes(size - self._unchanged_prefix_bytes - len(self._memory_tail))
        )

    async def size(self) -> int:
        return self._unchanged_prefix_bytes + len(self._memory_tail)

    async def close(self) -> None:
        pass


class OverlayDisk:
    """A `replication.ports.Disk` that reads a real directory, but keeps all changes in memory.

    It supports only what recovery needs. It refuses to lock, to remove trees and to rename directories.
    """

    def __init__(self, root: Path, on_read: Callable[[int], None] = lambda _: None) -> None:
        """Create a disk over the directory `root`.

        `on_read` is called with the number of bytes of each read from a real file.
        """
        self._root = root
        self._on_bytes_read = on_read
        self._files: dict[str, OverlayFile | None] = {}
        """The files that were opened or changed. None marks a removed file."""
        self._created_directories: dict[str, None] = {}
        """The directories that were created."""

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> OverlayFile:
        del writable, journal
        file = self._find_file(path)
        if create:
            if file is not None:
                raise OSError(errno.EEXIST, os.strerror(errno.EEXIST), path)
            file = self._files[path] = OverlayFile(path, self._root / path, 0, self._on_bytes_read)
        return file or _raise_not_found(path)

    async def list_directory(self, path: str) -> Sequence[str]:
        try:
            names = {entry.name for entry in (self._root / path).iterdir()}
        except FileNotFoundError:
            names = set()
        presence_by_path = dict.fromkeys(self._created_directories, True)
        presence_by_path |= {name: file is not None for name, file in self._files.items()}
        for changed_path, is_present in presence_by_path.items():
            parent, _, name = changed_path.rpartition("/")
            if parent == path:
                (names.add if is_present else names.discard)(name)
        return sorted(names)

    async def make_directory(self, path: str) -> None:
        while path:
            if not (self._root / path).is_dir():
                self._created_directories[path] = None
            path = path.rpartition("/")[0]

    async def rename(self, source: str, target: str) -> None:
        file = self._find_file(source) or _raise_not_found(source)
        file.path = target
        self._files |= {source: None, target: file}

    async def remove(self, path: str) -> None:
        self._files[path] = None if self._find_file(path) else _raise_not_found(path)

    async def remove_tree(self, path: str) -> None:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS), path)

    async def sync_directory(self, path: str) -> None:
        if path not in self._created_directories and not (self._root / path).is_dir():
            _raise_not_found(path)

    async def free_bytes(self) -> int:
        return FREE_BYTES

    async def lock(self) -> None:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS), str(self._root))

    def _find_file(self, path: str) -> OverlayFile | None:
        """Return the file with its changes, or None if it does not exist. Raises OSError."""
        if path not in self._files:
            real_path = self._root / path
            try:
                size = real_path.stat().st_size
            except FileNotFoundError:
                return None
            if not real_path.is_file():
                raise OSError(errno.EISDIR, "not a regular file", path)
            self._files[path] = OverlayFile(path, real_path, size, self._on_bytes_read)
        return self._files[path]


def _raise_not_found(path: str) -> NoReturn:
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
