"""Wraps the disk port to time its durable operations and to count their failures.

The wrapper measures the real and the simulated disk in the same way, without involving the storage
code. A duration is the time that the node waits, which includes the delay until the event loop
receives the result.

Invariant: the wrapper changes no call, no order of calls and no error.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from replication.ports import Clock, Disk, DiskFile
from streamlog.model.histogram import Histogram

DURABLE_OPERATIONS: Final = ("journal", "direct", "sync", "directory")
"""The durable operations: a journal flush, a large append straight to its segment, an fsync of a
file, and an fsync of a directory.
"""


class DiskCounters:
    """The latency histograms and failure counts of a node's fsyncs and durable writes."""

    def __init__(self) -> None:
        self.durations_ms = {operation: Histogram() for operation in DURABLE_OPERATIONS}
        self.failures = dict.fromkeys(DURABLE_OPERATIONS, 0)
        """Durable operations that raised an OSError, by operation."""


class MeasuredDisk:
    """Wraps a `replication.ports.Disk` to time fsyncs and durable writes, and to count their errors."""

    def __init__(self, disk: Disk, clock: Clock, counters: DiskCounters) -> None:
        self._disk = disk
        self._clock = clock
        self._counters = counters
        # These operations are not measured, so they need no wrapper.
        self.list_directory = disk.list_directory
        self.make_directory = disk.make_directory
        self.rename = disk.rename
        self.remove = disk.remove
        self.remove_tree = disk.remove_tree
        self.free_bytes = disk.free_bytes
        self.lock = disk.lock

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> DiskFile:
        file = await self._disk.open(path, create=create, writable=writable, journal=journal)
        if not writable:
            return file
        return _MeasuredFile(file, self._clock, self._counters, "journal" if journal else "direct")

    async def sync_directory(self, path: str) -> None:
        timer = _OperationTimer(self._clock, self._counters, "directory")
        try:
            await self._disk.sync_directory(path)
        except OSError:
            timer.record_failure()
            raise
        timer.record_success()


class _MeasuredFile:
    """A `replication.ports.DiskFile` that times durable writes and passes other calls through."""

    def __init__(self, file: DiskFile, clock: Clock, counters: DiskCounters, durable: str) -> None:
        self._file = file
        self._clock = clock
        self._counters = counters
        self._write_metric_label = durable
        self.path = file.path
        self.read_nowait: Callable[[int, int], bytes | None] = file.read_nowait
        self.read = file.read
        self.write = file.write
        self.truncate = file.truncate
        self.size = file.size
        self.close = file.close

    async def write_durable(self, offset: int, buffers: Sequence[bytes]) -> None:
        timer = _OperationTimer(self._clock, self._counters, self._write_metric_label)
        try:
            await self._file.write_durable(offset, buffers)
        except OSError:
            timer.record_failure()
            raise
        timer.record_success()

    async def sync(self) -> None:
        timer = _OperationTimer(self._clock, self._counters, "sync")
        try:
            await self._file.sync()
        except OSError:
            timer.record_failure()
            raise
        timer.record_success()


class _OperationTimer:
    """Times one fsync or durable write, from the creation of this object."""

    __slots__ = ("_clock", "_counters", "_operation", "_started_at_ms")

    def __init__(self, clock: Clock, counters: DiskCounters, operation: str) -> None:
        self._clock = clock
        self._counters = counters
        self._operation = operation
        self._started_at_ms = clock.monotonic_ms()

    def record_success(self) -> None:
        elapsed_ms = self._clock.monotonic_ms() - self._started_at_ms
        self._counters.durations_ms[self._operation].add(elapsed_ms)

    def record_failure(self) -> None:
        self._counters.failures[self._operation] += 1
