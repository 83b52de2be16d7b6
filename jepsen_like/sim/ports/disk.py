"""This module simulates a data directory, as a `replication.ports.Disk` over a `Volume`.

A `SimDisk` is one process's view of the volume. Three methods give the next process's disk:

- `crash(rng)` cuts the power. `volume` describes what survives.
- `crash_image(rng)` returns the same result, but leaves this disk running.
- `process_killed()` ends only the process, so the page cache survives.

The disk works on any asyncio loop. It waits for latencies with timers, so it uses virtual time if
the loop does. Even a latency of 0 yields to the loop once.

Callers may rely on these semantics, and on no others:

1. The operations on one file take effect in the order of the calls. Reads see a write as soon as it
   is called, but it is durable only after a later sync has completed.
2. `write_durable` is durable when it completes. An earlier crash tears it like any other write.
3. Cancelling a caller does not undo an operation.
4. After the process has ended, every operation on an old handle raises OSError(ESTALE), including
   those that were in progress.

Faults are injected through the `faults` attribute, which is a `DiskFaults`.
"""

from __future__ import annotations

import asyncio
import errno
import math
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from jepsen_like.sim.ports.content import Content
from jepsen_like.sim.ports.volume import Directory, Inode, Volume, os_error

UNLIMITED_BYTES: Final = 1 << 60


@dataclass(frozen=True, slots=True)
class DiskLatency:
    """Each operation's latency is drawn uniformly from one of these ranges, in milliseconds."""

    read_ms: tuple[float, float] = (0.0, 0.0)
    write_ms: tuple[float, float] = (0.0, 0.0)
    sync_ms: tuple[float, float] = (0.0, 0.0)
    """The latency of syncs, durable writes and directory syncs."""
    directory_ms: tuple[float, float] = (0.0, 0.0)


NO_LATENCY: Final = DiskLatency()


@dataclass(frozen=True, slots=True)
class DiskOperation:
    """This describes an operation to a fault hook, before the operation takes effect."""

    kind: str
    """One of open, list, mkdir, rename, remove, remove_tree, sync_directory, free, lock, read,
    read_nowait, write, write_durable, sync, truncate, size and close.
    """
    path: str
    offset: int = 0
    length: int = 0


@dataclass(slots=True)
class DiskFaults:
    """These settings make a disk misbehave. They may be changed at any time."""

    hook: Callable[[DiskOperation], OSError | None] | None = None
    """Called before every operation. If it returns an error, the operation raises it.

    A failed operation has no effect, except that a failed sync permanently loses the pending writes
    (see `Inode.lose_pending`).
    """
    capacity_bytes: int = UNLIMITED_BYTES
    """The size beyond which writes and extensions raise OSError(ENOSPC)."""
    asked_for_space: Callable[[], None] | None = None
    """Called when the node queries the free space."""
    slowdown: float = 1.0
    """The factor by which every latency is multiplied."""
    extra_ms: float = 0.0
    """The time that is added to each read, write and sync of a file."""
    witness: Callable[[str, Inode, int, bytes], None] | None = None
    """Called with the path, inode, offset and data of every write, before it takes effect."""
    cold_read_probability: float = 0.0
    """The probability that `read_nowait` returns None, as if the page cache were cold."""


@dataclass(slots=True)
class DiskCounters:
    """These counters record the operations on a disk."""

    reads: int = 0
    writes: int = 0
    syncs: int = 0
    bytes_written: int = 0
    operations: dict[str, int] = field(default_factory=dict)


class SimDisk:
    """A simulated disk is one process's data directory, kept in memory."""

    def __init__(
        self,
        rng: random.Random | None = None,
        *,
        volume: Volume | None = None,
        latency: DiskLatency = NO_LATENCY,
        faults: DiskFaults | None = None,
    ) -> None:
        self.volume = volume if volume is not None else Volume()
        self.latency = latency
        self.faults = faults if faults is not None else DiskFaults()
        self.counters = DiskCounters()
        self._rng = rng if rng is not None else random.Random(0)
        self._ended = False
        self._locked = False

    # The end of the process.

    def crash(self, rng: random.Random) -> SimDisk:
        """Cut the power, and return the disk that the next process finds. This one becomes
        unusable.
        """
        image = self.crash_image(rng)
        self._ended = True
        return image

    def crash_image(self, rng: random.Random) -> SimDisk:
        """Return the disk that a power cut would leave now, without affecting this one."""
        return self._successor(self.volume.after_power_cut(rng))

    def process_killed(self) -> SimDisk:
        """End the process, and return a disk on which all of its writes are still visible."""
        self._ended = True
        return self._successor(self.volume)

    def _successor(self, volume: Volume) -> SimDisk:
        return SimDisk(self._rng, volume=volume, latency=self.latency, faults=self.faults)

    @property
    def ended(self) -> bool:
        """Whether the process that used this disk has ended."""
        return self._ended

    # Methods for tests and faults only.

    def flip_bits(self, path: str, offset: int, mask: int = 0x01) -> None:
        """Corrupt one byte, both in the page cache and on the platter."""
        inode = self.volume.file(path)
        for content in (inode.content, inode.durable):
            rotten = bytes(byte ^ mask for byte in content.read(offset, 1))
            content.write(offset, rotten)

    def files(self) -> list[str]:
        """Return the sorted paths of all files."""
        found: list[str] = []
        _list_files(self.volume.root, "", found)
        return sorted(found)

    def content(self, path: str) -> bytes:
        """Return a file's bytes as processes see them."""
        content = self.volume.file(path).content
        return content.read(0, len(content))

    def put(self, path: str, data: bytes) -> None:
        """Create or replace a file durably, together with its directories."""
        *parents, name = path.split("/")
        directory = self.volume.root
        for parent in parents:
            node = directory.entries.get(parent)
            if node is None:
                node = Directory()
                directory.entries[parent] = directory.durable[parent] = node
            assert isinstance(node, Directory)
            directory = node
        inode = Inode(Content(data), Content(data))
        directory.entries[name] = directory.durable[name] = inode

    # replication.ports.Disk.

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> SimFile:
        """Open or create a file. `journal` makes no difference here."""
        del journal
        self.check(DiskOperation("open", path))
        if create:
            directory, name = self.volume.parent(path)
            if name in directory.entries:
                raise os_error(errno.EEXIST, path)
            inode = Inode()
            directory.link(name, inode)
        else:
            inode = self.volume.file(path)
        await self.wait(self.latency.directory_ms, path)
        return SimFile(self, path, inode, writable=writable)

    async def list_directory(self, path: str) -> Sequence[str]:
        """Return the sorted names in a directory, or none if it does not exist."""
        self.check(DiskOperation("list", path))
        try:
            names = sorted(self.volume.directory(path).entries)
        except FileNotFoundError:
            names = []
        await self.wait(self.latency.directory_ms, path)
        return names

    async def make_directory(self, path: str) -> None:
        """Create a directory and its parents. Each is durable once its own parent is synced."""
        self.check(DiskOperation("mkdir", path))
        directory = self.volume.root
        for name in path.split("/"):
            if name in {"", "."}:
                continue
            node = directory.entries.get(name)
            if node is None:
                node = Directory()
                directory.link(name, node)
            elif not isinstance(node, Directory):
                raise os_error(errno.ENOTDIR, path)
            directory = node
        await self.wait(self.latency.directory_ms, path)

    async def rename(self, source: str, target: str) -> None:
        """Rename like the system call, which may replace a file or an empty directory."""
        self.check(DiskOperation("rename", source))
        node = self.volume.find(source)
        source_directory, source_name = self.volume.parent(source)
        target_directory, target_name = self.volume.parent(target)
        existing = target_directory.entries.get(target_name)
        if existing is not None and existing is not node:
            if isinstance(node, Directory) and not isinstance(existing, Directory):
                raise os_error(errno.ENOTDIR, target)
            if isinstance(existing, Directory):
                if not isinstance(node, Directory):
                    raise os_error(errno.EISDIR, target)
                if existing.entries:
                    raise os_error(errno.ENOTEMPTY, target)
        source_directory.rename(source_name, target_directory, target_name)
        await self.wait(self.latency.directory_ms, source)

    async def remove(self, path: str) -> None:
        """Remove a file. Open handles keep working."""
        self.check(DiskOperation("remove", path))
        self.volume.file(path)
        directory, name = self.volume.parent(path)
        directory.unlink(name)
        await self.wait(self.latency.directory_ms, path)

    async def remove_tree(self, path: str) -> None:
        """Remove a tree name by name, so that a crash may leave any part of it."""
        self.check(DiskOperation("remove_tree", path))
        try:
            node = self.volume.directory(path)
        except FileNotFoundError:
            await self.wait(self.latency.directory_ms, path)
            return
        _empty(node)
        directory, name = self.volume.parent(path)
        directory.unlink(name)
        await self.wait(self.latency.directory_ms, path)

    async def sync_directory(self, path: str) -> None:
        """Make durable the directory's changes that preceded this call."""
        self.check(DiskOperation("sync_directory", path))
        directory = self.volume.directory(path)
        changes = tuple(directory.pending)
        await self.wait(self.latency.sync_ms, path)
        directory.make_durable(changes)

    async def free_bytes(self) -> int:
        """Return the capacity minus the sizes of all files."""
        self.check(DiskOperation("free", ""))
        await self.wait(self.latency.directory_ms, "")
        if self.faults.asked_for_space is not None:
            self.faults.asked_for_space()
        return max(0, self.faults.capacity_bytes - self.volume.used_bytes())

    async def lock(self) -> None:
        """Lock the directory until the process ends."""
        self.check(DiskOperation("lock", ""))
        if self._locked:
            raise os_error(errno.EAGAIN, "")
        self._locked = True
        await self.wait(self.latency.directory_ms, "")

    # For SimFile.

    def check(self, operation: DiskOperation) -> None:
        """Count an operation. Raises OSError if a fault fails it or the process has ended."""
        if self._ended:
            raise os_error(errno.ESTALE, operation.path)
        counts = self.counters.operations
        counts[operation.kind] = counts.get(operation.kind, 0) + 1
        hook = self.faults.hook
        if hook is not None:
            error = hook(operation)
            if error is not None:
                raise error

    def check_space(self, path: str, growth: int) -> None:
        """Raise OSError(ENOSPC) if the volume cannot grow by `growth` bytes."""
        capacity = self.faults.capacity_bytes
        if (
            growth > 0
            and capacity < UNLIMITED_BYTES
            and (self.volume.used_bytes() + growth > capacity)
        ):
            raise os_error(errno.ENOSPC, path)

    def draw_ms(self, interval: tuple[float, float], *, slow: bool = False) -> float:
        """Draw a latency from a range, and apply the current faults to it."""
        low, high = interval
        drawn = low if high <= low else low + (high - low) * self._rng.random()
        return drawn * self.faults.slowdown + (self.faults.extra_ms if slow else 0.0)

    def cold(self) -> bool:
        """Decide whether a `read_nowait` misses the page cache."""
        probability = self.faults.cold_read_probability
        return probability > 0 and self._rng.random() < probability

    async def wait(self, interval: tuple[float, float], path: str) -> None:
        """Wait for a latency that is drawn from the range."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[None] = loop.create_future()
        loop.call_later(self.draw_ms(interval) / 1000, _wake, future)
        await future
        if self._ended:
            raise os_error(errno.ESTALE, path)


class SimFile:
    """This class implements `replication.ports.DiskFile` on a simulated disk."""

    def __init__(self, disk: SimDisk, path: str, inode: Inode, *, writable: bool) -> None:
        self._disk = disk
        self._path = path
        self._inode = inode
        self._writable = writable
        self._closed = False
        self._busy_until = 0.0

    @property
    def path(self) -> str:
        """The path under which the file was opened."""
        return self._path

    def read_nowait(self, offset: int, length: int) -> bytes | None:
        """Return the bytes at once, or None with the probability `cold_read_probability`."""
        self._check(DiskOperation("read_nowait", self._path, offset, length))
        if self._disk.cold():
            return None
        return self._slice(offset, length)

    async def read(self, offset: int, length: int) -> bytes:
        """Return the bytes, including those of every write that was called earlier."""
        self._check(DiskOperation("read", self._path, offset, length))
        self._disk.counters.reads += 1
        data = self._slice(offset, length)
        await self._finish(self._disk.latency.read_ms, slow=True)
        return data

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        """Write to the page cache."""
        data = self._take(DiskOperation("write", self._path, offset, _total(buffers)), buffers)
        self._inode.write(offset, data)
        await self._finish(self._disk.latency.write_ms, slow=True)

    async def write_durable(self, offset: int, buffers: Sequence[bytes]) -> None:
        """Write to the page cache, and return once the bytes are on the platter."""
        operation = DiskOperation("write_durable", self._path, offset, _total(buffers))
        data = self._take(operation, buffers)
        index = self._inode.write(offset, data)
        self._disk.counters.syncs += 1
        inode = self._inode
        await self._finish(
            self._disk.latency.sync_ms, lambda: inode.make_write_durable(index), slow=True
        )

    async def sync(self) -> None:
        """Return once everything that was written before the call is on the platter."""
        try:
            self._check(DiskOperation("sync", self._path))
        except OSError:
            self._inode.lose_pending()
            raise
        self._disk.counters.syncs += 1
        inode, below = self._inode, self._inode.changes
        await self._finish(self._disk.latency.sync_ms, lambda: inode.make_durable(below), slow=True)

    async def truncate(self, size: int) -> None:
        """Set the file's size, which is durable only after a sync."""
        self._check(DiskOperation("truncate", self._path, size))
        self._check_writable()
        self._disk.check_space(self._path, size - len(self._inode.content))
        self._inode.truncate(size)
        await self._finish(self._disk.latency.write_ms, slow=True)

    async def size(self) -> int:
        """Return the file's size in bytes."""
        self._check(DiskOperation("size", self._path))
        size = len(self._inode.content)
        await self._finish(self._disk.latency.read_ms)
        return size

    async def close(self) -> None:
        """Close the file, unless it is already closed."""
        if self._closed:
            return
        self._closed = True
        self._disk.check(DiskOperation("close", self._path))
        await self._finish((0.0, 0.0))

    def _check(self, operation: DiskOperation) -> None:
        if self._closed:
            raise os_error(errno.EBADF, self._path)
        if operation.offset < 0 or operation.length < 0:
            raise os_error(errno.EINVAL, self._path)
        self._disk.check(operation)

    def _check_writable(self) -> None:
        if not self._writable:
            raise os_error(errno.EBADF, self._path)

    def _slice(self, offset: int, length: int) -> bytes:
        return self._inode.content.read(offset, length)

    def _take(self, operation: DiskOperation, buffers: Sequence[bytes]) -> bytes:
        self._check(operation)
        self._check_writable()
        end = operation.offset + operation.length
        self._disk.check_space(self._path, end - len(self._inode.content))
        counters = self._disk.counters
        counters.writes += 1
        counters.bytes_written += operation.length
        data = bytes(buffers[0]) if len(buffers) == 1 else b"".join(buffers)
        witness = self._disk.faults.witness
        if witness is not None:
            witness(self._path, self._inode, operation.offset, data)
        return data

    async def _finish(
        self,
        interval: tuple[float, float],
        effect: Callable[[], None] | None = None,
        *,
        slow: bool = False,
    ) -> None:
        """Wait for the operation's turn and latency. `effect` runs even if the caller is cancelled."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        latency = self._disk.draw_ms(interval, slow=slow) / 1000
        future: asyncio.Future[None] = loop.create_future()
        if self._busy_until <= now and latency <= 0:
            loop.call_soon(self._complete, future, effect)
        else:
            after_the_last = math.nextafter(self._busy_until, math.inf)
            self._busy_until = max(now + latency, self._busy_until + latency, after_the_last)
            loop.call_at(self._busy_until, self._complete, future, effect)
        await future

    def _complete(self, future: asyncio.Future[None], effect: Callable[[], None] | None) -> None:
        if self._disk.ended:
            if not future.done():
                future.set_exception(os_error(errno.ESTALE, self._path))
            return
        if effect is not None:
            effect()
        _wake(future)


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def _total(buffers: Sequence[bytes]) -> int:
    return sum(len(buffer) for buffer in buffers)


def _empty(directory: Directory) -> None:
    for name, node in list(directory.entries.items()):
        if isinstance(node, Directory):
            _empty(node)
        directory.unlink(name)


def _list_files(directory: Directory, prefix: str, found: list[str]) -> None:
    for name, node in directory.entries.items():
        if isinstance(node, Directory):
            _list_files(node, f"{prefix}{name}/", found)
        else:
            found.append(prefix + name)
