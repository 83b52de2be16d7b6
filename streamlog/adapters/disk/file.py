"""Implements an open file whose operations take effect in the order of the calls.

Operations run concurrently if their order cannot be observed: two reads, or a read and a write of
different bytes. Any other operation waits for the earlier ones that it conflicts with. A slow read
of old data therefore never delays an append, and a sync never overtakes earlier writes.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from streamlog.adapters.disk.io_threads import DiskJob, DiskThreads, IoThreadPool
from streamlog.adapters.disk.syscalls import FileSyscalls, read_fully

UNBOUNDED: Final = 1 << 63
"""The end of a range that extends to the end of the file, however large the file becomes."""


class _Operation:
    """An unfinished read or write of a byte range, with the later operations that must wait for it."""

    __slots__ = ("blocker_count", "end", "job", "mutates", "start", "threads", "waiting_operations")

    def __init__(self, start: int, end: int, *, mutates: bool, threads: IoThreadPool) -> None:
        self.start = start
        self.end = end
        self.mutates = mutates
        self.threads = threads
        self.waiting_operations: list[_Operation] = []
        self.blocker_count = 0
        self.job: DiskJob | None = None

    def conflicts_with(self, other_operation: _Operation) -> bool:
        """Return whether the two operations must run in order.

        They must if both change the file, or if one changes bytes that the other reads.
        """
        if self.mutates and other_operation.mutates:
            return True
        if not (self.mutates or other_operation.mutates):
            return False
        return self.start < other_operation.end and other_operation.start < self.end


class RealFile:
    """Implements `replication.ports.DiskFile` on a file descriptor.

    Invariant: `_pending_operations` holds the unfinished operations in call order. An operation is
    submitted to a thread only when all earlier conflicting operations have finished.
    """

    def __init__(
        self,
        path: str,
        descriptor: int,
        calls: FileSyscalls,
        threads: DiskThreads,
        *,
        journal: bool,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._path = path
        self._descriptor = descriptor
        self._syscalls = calls
        self._threads = threads
        self._durable_write_pool = threads.journal if journal else threads.writes
        self._pending_operations: list[_Operation] = []
        self._close_future: asyncio.Future[None] | None = None
        self._flush_error: OSError | None = None

    @property
    def path(self) -> str:
        return self._path

    def read_nowait(self, offset: int, length: int) -> bytes | None:
        self._check_open()
        end = offset + length
        for operation in self._pending_operations:
            if operation.mutates and operation.start < end and offset < operation.end:
                return None
        return self._syscalls.read_cached(self._descriptor, offset, length)

    async def read(self, offset: int, length: int) -> bytes:
        def work() -> bytes:
            return read_fully(self._descriptor, offset, length)

        operation = _Operation(offset, offset + length, mutates=False, threads=self._threads.reads)
        return cast("bytes", await self._schedule_operation(operation, work))

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        def work() -> None:
            self._check_no_flush_failed()
            self._syscalls.write(self._descriptor, buffers, offset)

        await self._run_mutation(offset, offset + _total_bytes(buffers), self._threads.writes, work)

    async def write_durable(self, offset: int, buffers: Sequence[bytes]) -> None:
        def work() -> None:
            self._check_no_flush_failed()
            try:
                self._syscalls.write_durable(self._descriptor, buffers, offset)
            except OSError as error:
                self._flush_error = error
                raise

        await self._run_mutation(
            offset, offset + _total_bytes(buffers), self._durable_write_pool, work
        )

    async def sync(self) -> None:
        def work() -> None:
            self._check_no_flush_failed()
            try:
                self._syscalls.sync_data(self._descriptor)
            except OSError as error:
                self._flush_error = error
                raise

        await self._run_mutation(0, 0, self._threads.syncs, work)

    async def truncate(self, size: int) -> None:
        def work() -> None:
            self._check_no_flush_failed()
            if size < os.fstat(self._descriptor).st_size:
                os.ftruncate(self._descriptor, size)
            elif size:
                self._syscalls.allocate(self._descriptor, size)

        await self._run_mutation(size, UNBOUNDED, self._threads.writes, work)

    async def size(self) -> int:
        def work() -> int:
            return os.fstat(self._descriptor).st_size

        operation = _Operation(0, UNBOUNDED, mutates=False, threads=self._threads.reads)
        return cast("int", await self._schedule_operation(operation, work))

    async def close(self) -> None:
        if self._close_future is None:
            operation = _Operation(0, UNBOUNDED, mutates=True, threads=self._threads.housekeeping)
            self._close_future = self._schedule_operation(
                operation, lambda: os.close(self._descriptor)
            )
        await asyncio.shield(self._close_future)

    async def _run_mutation(
        self, start: int, end: int, thread_pool: IoThreadPool, work: Callable[[], None]
    ) -> None:
        await self._schedule_operation(
            _Operation(start, end, mutates=True, threads=thread_pool), work
        )

    def _schedule_operation(
        self, operation: _Operation, work: Callable[[], object]
    ) -> asyncio.Future[Any]:
        """Submit the operation as soon as all earlier conflicting operations have finished."""
        self._check_open()
        future: asyncio.Future[Any] = self._loop.create_future()

        def finished() -> None:
            self._pending_operations.remove(operation)
            operation.job = None  # Break the cycle that would keep the buffers alive.
            for waiting_operation in operation.waiting_operations:
                waiting_operation.blocker_count -= 1
                if waiting_operation.blocker_count == 0 and waiting_operation.job is not None:
                    waiting_operation.threads.submit(waiting_operation.job)

        operation.job = DiskJob(work, future, finished, is_skippable=not operation.mutates)
        for earlier_operation in self._pending_operations:
            if operation.conflicts_with(earlier_operation):
                earlier_operation.waiting_operations.append(operation)
                operation.blocker_count += 1
        self._pending_operations.append(operation)
        if operation.blocker_count == 0:
            operation.threads.submit(operation.job)
        return future

    def _check_open(self) -> None:
        if self._close_future is not None:
            raise OSError(errno.EBADF, "the file was closed", self._path)

    def _check_no_flush_failed(self) -> None:
        """Raise if an earlier fsync of this file has failed.

        The kernel may have discarded the unwritten data then, so a later fsync could wrongly succeed.
        """
        if self._flush_error is not None:
            raise OSError(errno.EIO, f"an earlier flush failed: {self._flush_error}", self._path)


def _total_bytes(buffers: Sequence[bytes]) -> int:
    return sum(map(len, buffers))
