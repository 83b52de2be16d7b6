"""Implements the disk port for the files under one root directory.

Paths are relative to the root, use "/", and cannot leave the root. Blocking calls run on the
threads of `io_threads`. Running out of file descriptors does not count as a disk failure: the
operation waits until a descriptor is free.
"""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TypeVar

from streamlog.adapters.disk.directory_lock import DirectoryLock
from streamlog.adapters.disk.file import RealFile
from streamlog.adapters.disk.io_threads import DiskJob, DiskThreads
from streamlog.adapters.disk.reclaimer import SpaceReclaimer
from streamlog.adapters.disk.syscalls import FileSyscalls, platform_syscalls
from streamlog.adapters.process import OUT_OF_DESCRIPTORS_ERRNOS

JOIN_TIMEOUT_SECONDS = 5.0
LOCK_CHECK_INTERVAL_SECONDS = 2.0
NO_DESCRIPTOR_RETRY_SECONDS = 0.1
"""The pause before a disk operation is retried after the process has run out of file descriptors."""

Result = TypeVar("Result")


class RealDisk:
    """Implements `replication.ports.Disk` with the files under one directory.

    Use it from only one event loop, and call `close` at the end.
    """

    def __init__(
        self, root: Path, *, reserve_bytes: int = 0, calls: FileSyscalls | None = None
    ) -> None:
        """Create the disk, without accessing the file system yet.

        Args:
            root: The data directory. It is created, with its parents, when it is first needed.
            reserve_bytes: An amount that `free_bytes` subtracts from the free space. It is separate from
                the space that the storage engine reserves for Raft votes and deletions.
            calls: The system calls to use. The default is those of this platform.
        """
        self._root = root
        self._reserve_bytes = reserve_bytes
        self._syscalls = platform_syscalls() if calls is None else calls
        self._threads: DiskThreads | None = None
        self._lock: DirectoryLock | None = None
        self._space_reclaimer = SpaceReclaimer()
        self.descriptor_wait_count = 0
        """How many times a disk operation had to wait because the process had run out of file descriptors."""

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> RealFile:
        flags = os.O_RDWR if writable else os.O_RDONLY
        if create:
            flags |= os.O_CREAT | os.O_EXCL
        full_path = self._resolve_path(path)

        async def attempt() -> int:
            open_future = self._submit_housekeeping_job(lambda: os.open(full_path, flags, 0o640))
            try:
                return await asyncio.shield(open_future)
            except asyncio.CancelledError:
                open_future.add_done_callback(_close_abandoned_descriptor)
                raise

        descriptor = await self._retry_until_descriptor_free(attempt)
        return RealFile(
            path, descriptor, self._syscalls, self._get_or_start_io_threads(), journal=journal
        )

    async def list_directory(self, path: str) -> Sequence[str]:
        full_path = self._resolve_path(path)

        def work() -> list[str]:
            try:
                return sorted(entry.name for entry in full_path.iterdir())
            except FileNotFoundError:
                return []

        return await self._run_on_thread(work)

    async def make_directory(self, path: str) -> None:
        full_path = self._resolve_path(path)
        await self._run_on_thread(lambda: full_path.mkdir(parents=True, exist_ok=True))

    async def rename(self, source: str, target: str) -> None:
        source_path = self._resolve_path(source)
        target_path = self._resolve_path(target)
        await self._run_on_thread(lambda: source_path.replace(target_path))

    async def remove(self, path: str) -> None:
        full_path = self._resolve_path(path)
        await self._run_on_thread(lambda: self._space_reclaimer.remove(full_path))

    async def remove_tree(self, path: str) -> None:
        full_path = self._resolve_path(path)

        def work() -> None:
            self._space_reclaimer.remove_large_files(full_path)
            try:
                shutil.rmtree(full_path)
            except FileNotFoundError:
                if full_path.exists():
                    raise

        await self._run_on_thread(work)

    async def sync_directory(self, path: str) -> None:
        full_path = self._resolve_path(path)

        def work() -> None:
            descriptor = os.open(full_path, os.O_RDONLY | os.O_DIRECTORY)
            try:
                self._syscalls.sync_directory(descriptor)
            finally:
                os.close(descriptor)

        await self._run_on_thread(work)

    async def free_bytes(self) -> int:
        def work() -> int:
            file_system_stats = os.statvfs(self._root)
            return max(
                0, file_system_stats.f_bavail * file_system_stats.f_frsize - self._reserve_bytes
            )

        return await self._run_on_thread(work)

    async def lock(self) -> None:
        if self._lock is None:
            self._lock = await self._run_on_thread(self._take_lock)

    async def wait_for_lock_loss(self) -> OSError:
        """Wait until this process loses its lock on the directory, and return the cause."""
        while True:
            await asyncio.sleep(LOCK_CHECK_INTERVAL_SECONDS)
            if self._lock is not None:
                try:
                    await self._run_on_thread(self._lock.renew)
                except (BlockingIOError, FileNotFoundError) as error:
                    return error

    async def close(self) -> None:
        """Stop the threads after the submitted work, and release the lock."""
        threads = self._threads
        self._threads = None
        if threads is not None:
            for thread_pool in threads.all_pools():
                thread_pool.stop()

            def join() -> None:
                for group in threads.all_pools():
                    group.join(JOIN_TIMEOUT_SECONDS)
                self._space_reclaimer.close(JOIN_TIMEOUT_SECONDS)

            await asyncio.to_thread(join)
        lock = self._lock
        self._lock = None
        if lock is not None:
            lock.release()

    def _take_lock(self) -> DirectoryLock:
        self._root.mkdir(parents=True, exist_ok=True)
        return DirectoryLock(self._root)

    def _resolve_path(self, path: str) -> Path:
        if path.startswith("/") or ".." in path.split("/"):
            raise OSError(errno.EINVAL, "the path leaves the data directory", path)
        return self._root / path

    def _get_or_start_io_threads(self) -> DiskThreads:
        if self._threads is None:
            self._threads = DiskThreads.start(asyncio.get_running_loop())
        return self._threads

    def _submit_housekeeping_job(self, work: Callable[[], Result]) -> asyncio.Future[Result]:
        future: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._get_or_start_io_threads().housekeeping.submit(DiskJob(work, future, _do_nothing))
        return future

    async def _run_on_thread(self, work: Callable[[], Result]) -> Result:
        return await self._retry_until_descriptor_free(lambda: self._submit_housekeeping_job(work))

    async def _retry_until_descriptor_free(
        self, attempt: Callable[[], Awaitable[Result]]
    ) -> Result:
        """Run `attempt`, and repeat it for as long as it fails for lack of file descriptors.

        The wait happens on the event loop, because the I/O threads must stay free to close other files.
        """
        while True:
            try:
                return await attempt()
            except OSError as error:
                if error.errno not in OUT_OF_DESCRIPTORS_ERRNOS:
                    raise
            self.descriptor_wait_count += 1
            await asyncio.sleep(NO_DESCRIPTOR_RETRY_SECONDS)


def _do_nothing() -> None:
    """Serve as the completion callback of directory operations, which no other operation waits for."""


def _close_abandoned_descriptor(open_future: asyncio.Future[int]) -> None:
    """Close a file whose caller was cancelled while a thread was opening it."""
    if not open_future.cancelled() and open_future.exception() is None:
        os.close(open_future.result())
