"""Limits the number of open segment files, so that thousands work under `ulimit -n 1024`.

A file is opened at its first use and stays open until it is evicted, least recently used first. A
file in use is never closed. A file that was written is fsynced before it is evicted, so that no
failed writeback goes unnoticed. When every file is in use, the next caller waits, so the limit
always holds.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from replication.errors import invariant
from replication.ports import Disk, DiskFile

OPEN_FILES_MAX: Final = 512
"""Default number of segment files that a node keeps open."""


class _OpenFile:
    """An open file in the cache, with its number of users and whether it needs an fsync."""

    __slots__ = ("dirty", "file", "forgotten", "users")

    def __init__(self, file: DiskFile) -> None:
        self.file = file
        self.users = 0
        self.dirty = False
        self.forgotten = False


class FileCache:
    """An LRU cache of open files by path. At most `limit` are open or being opened."""

    def __init__(self, disk: Disk, limit: int = OPEN_FILES_MAX) -> None:
        invariant(limit >= 1, "at least one file can be open", limit=limit)
        self._disk = disk
        self._limit = limit
        self._open_files: OrderedDict[str, _OpenFile] = OrderedDict()
        self._pending_opens: dict[str, asyncio.Future[None]] = {}
        self._open_count = 0
        """The number of descriptors in use, including files that are being opened or closed."""
        self._waiters: OrderedDict[int, asyncio.Future[None]] = OrderedDict()
        self._next_descriptor_waiter_id = 0

    @property
    def limit(self) -> int:
        """The maximum number of open files."""
        return self._limit

    @property
    def open_count(self) -> int:
        """The number of file descriptors in use, including those of files being opened or closed."""
        return self._open_count

    def get_if_open(self, path: str) -> DiskFile | None:
        """Return the file if it is open. It may be used only until the caller's next `await`."""
        entry = self._open_files.get(path)
        if entry is None:
            return None
        self._open_files.move_to_end(path)
        return entry.file

    @asynccontextmanager
    async def use_file(
        self, path: str, *, create: bool = False, write: bool = False
    ) -> AsyncIterator[DiskFile]:
        """Keep the file open during a `with` block. With `write`, it is fsynced before eviction."""
        entry = await self._acquire_file(path, create=create)
        if write:
            entry.dirty = True
        try:
            yield entry.file
        finally:
            await self._release_file(path, entry)

    async def sync(self, path: str) -> None:
        """Make what was written to the file durable (fdatasync)."""
        entry = await self._acquire_file(path, create=False)
        entry.dirty = False
        try:
            await entry.file.sync()
        except BaseException:  # After a cancellation, too, the outcome is unknown.
            entry.dirty = True
            raise
        finally:
            await self._release_file(path, entry)

    async def forget(self, path: str) -> None:
        """Close a file that is going to be removed or moved, as soon as nobody uses it."""
        pending_open = self._pending_opens.get(path)
        if pending_open is not None:
            await asyncio.wait((pending_open,))
        entry = self._open_files.pop(path, None)
        if entry is None:
            return
        entry.forgotten = True
        if entry.users == 0:
            await self._close(entry)

    async def evict_directory(self, directory: str) -> None:
        """Close the files of a directory that is being, or has been, removed or replaced."""
        cached_paths = dict.fromkeys((*self._open_files, *self._pending_opens))
        for path in [path for path in cached_paths if path.startswith(f"{directory}/")]:
            await self.forget(path)

    async def close(self) -> None:
        """Close every file; none may be in use."""
        while self._open_files:
            _, entry = self._open_files.popitem(last=False)
            invariant(entry.users == 0, "no file is in use at the end", path=entry.file.path)
            if entry.dirty:
                await entry.file.sync()
            await self._close(entry)

    async def _acquire_file(self, path: str, *, create: bool) -> _OpenFile:
        while True:
            entry = self._open_files.get(path)
            if entry is not None:
                invariant(not create, "the file is there already", path=path)
                self._open_files.move_to_end(path)
                entry.users += 1
                return entry
            pending_open = self._pending_opens.get(path)
            if pending_open is None:
                break
            await asyncio.wait((pending_open,))
        open_future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._pending_opens[path] = open_future
        try:
            await self._reserve_descriptor()
            try:
                entry = _OpenFile(await self._disk.open(path, create=create))
            except BaseException:
                self._free_descriptor()
                raise
            entry.users = 1
            self._open_files[path] = entry
            return entry
        finally:
            del self._pending_opens[path]
            open_future.set_result(None)

    async def _release_file(self, path: str, entry: _OpenFile) -> None:
        entry.users -= 1
        if entry.users > 0:
            return
        if entry.forgotten:
            await self._close(entry)
        else:
            invariant(self._open_files.get(path) is entry, "an open file is known", path=path)
            # A waiter can now close this file and take its descriptor.
            self._wake_one_waiter()

    async def _reserve_descriptor(self) -> None:
        """Reserve one descriptor, and close the least recently used file if necessary."""
        while self._open_count >= self._limit:
            path_to_close = next(
                (path for path, open_file in self._open_files.items() if open_file.users == 0), None
            )
            if path_to_close is None:
                await self._wait_for_descriptor()
                continue
            entry = self._open_files[path_to_close]
            if entry.dirty:
                await self.sync(path_to_close)
                continue
            del self._open_files[path_to_close]
            await self._close(entry)
        self._open_count += 1

    async def _close(self, entry: _OpenFile) -> None:
        try:
            await entry.file.close()
        finally:
            self._free_descriptor()

    def _free_descriptor(self) -> None:
        self._open_count -= 1
        self._wake_one_waiter()

    async def _wait_for_descriptor(self) -> None:
        waiter_id = self._next_descriptor_waiter_id
        self._next_descriptor_waiter_id += 1
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters[waiter_id] = waiter
        try:
            await waiter
        except asyncio.CancelledError:
            self._waiters.pop(waiter_id, None)
            self._wake_one_waiter()  # If this waiter was already woken, pass the wakeup on.
            raise

    def _wake_one_waiter(self) -> None:
        while self._waiters:
            _, waiter = self._waiters.popitem(last=False)
            if not waiter.done():
                waiter.set_result(None)
                return
