"""Room on the disk of the data directory: what is free, and what of it is held for the node itself.

Other programs fill disks too. So the reserve is a real file, `reserve`, whose blocks nobody else can
take. An operation that finds no space gets some of them and is done again; when there is room, the
reserve is filled up. What a full disk means:

| what | without room |
|---|---|
| records | refused, before they get a place in a log (`check`) |
| metadata, positions of groups: logs that snapshots keep short | taken as long as a quarter of the reserve is left, so that topics can be deleted |
| what was taken: segments, checkpoints, votes | lives on the reserve; when that is used up too, it waits |
| the next file of the journal | as well, but does not wait: one may be released meanwhile |

Invariant: fsyncs and durable writes are never done again. Space must not be what they fail for, so
files are written, or allocated, first.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from replication.background import start_background
from replication.errors import DiskFull
from replication.ports import Disk, File

NO_SPACE: Final = (errno.ENOSPC, errno.EDQUOT)
"""The disk is full, or what this user may have of it."""
PATH: Final = "reserve"
GIVEN_BYTES_MIN: Final = 1 << 20
"""Given up at a time, or as much as is asked for: others may take it."""
LEFT_TO_OTHERS: Final = 8
"""One in so many parts of the reserve stays free while it is filled up."""
ESSENTIAL_PART: Final = 4
"""One in so many parts of the reserve is for what was taken, and for starts: each may need a file of
the journal."""
LOOK_EVERY_S: Final = 1.0
LOOK_AGAIN_BYTES: Final = 8 << 20
"""Appended bytes after which the free space is looked at without waiting for the next time."""
PAUSE_S: Final = 0.5
"""Between two tries of what waits for room."""

ResultT = TypeVar("ResultT")


class DiskSpace:
    """What is known of the free space, and the reserve. Others write to the disk, too, so it is looked
    at each second; what is appended between two looks is subtracted."""

    def __init__(
        self,
        disk: Disk,
        reserve_bytes: int,
        *,
        on_full: Callable[[str], None] = lambda _: None,
        on_room: Callable[[], None] = lambda: None,
    ) -> None:
        """`on_full` hears, again and again, that records are refused, and why; `on_room` that they are
        not."""
        self._disk = disk
        self._reserve_bytes = reserve_bytes
        self._on_full, self._on_room = on_full, on_room
        self._file: File | None = None
        self._held_bytes = 0
        self._changing = asyncio.Lock()
        self._free_bytes = 0
        self._appended_bytes = 0
        self._much_appended = asyncio.Event()
        self._watch: asyncio.Task[None] | None = None
        self._is_full = False

    async def start(self, on_failed: Callable[[OSError], None]) -> None:
        """Fill the reserve, and look after it from now on. Raises OSError."""
        await self._look()
        self._watch = start_background(self._look_on(on_failed), "free space of the disk")

    async def stop(self) -> None:
        """Leave the reserve as it is."""
        if self._watch is not None:
            self._watch.cancel()
            await asyncio.wait([self._watch])
        async with self._changing:
            if self._file is not None:
                await self._file.close()
                self._file = None

    def hold(self, reserve_bytes: int) -> None:
        """From now on the reserve is to be so large."""
        self._reserve_bytes = reserve_bytes

    @property
    def free_bytes(self) -> int:
        """Left on the disk, the reserve included, as far as is known."""
        return max(0, self._free_bytes - self._appended_bytes)

    @property
    def is_full(self) -> bool:
        """Records are refused, or were a moment ago."""
        return self._is_full

    @property
    def held_bytes(self) -> int:
        """Of the reserve, at present."""
        return self._held_bytes

    def check(self, size_bytes: int, *, essential: bool = False) -> None:
        """Raises DiskFull when so much must not be appended; `essential`: to a log that must go on."""
        kept = self._reserve_bytes // ESSENTIAL_PART if essential else self._reserve_bytes
        free = self.free_bytes
        if free - size_bytes < kept:
            raise DiskFull(size_bytes, max(0, free - kept))

    def appended(self, size_bytes: int) -> None:
        """Count bytes that will be written to segments."""
        self._appended_bytes += size_bytes
        if self._appended_bytes >= LOOK_AGAIN_BYTES:
            self._much_appended.set()

    async def give_up(self, size_bytes: int) -> bool:
        """Let an operation that found no space have part of the reserve; False: nothing is left."""
        async with self._changing:
            file = await self._opened()
            if file is None or not self._held_bytes:
                self._tell_full()
                return False
            left = max(0, self._held_bytes - max(size_bytes, GIVEN_BYTES_MIN))
            await file.truncate(left)
            self._held_bytes = left
            self._free_bytes = left  # Nothing else is.
        self._tell_full()
        return True

    async def _look_on(self, on_failed: Callable[[OSError], None]) -> None:
        try:
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_EVERY_S):
                        await self._much_appended.wait()
                self._much_appended.clear()
                await self._look()
        except OSError as error:
            on_failed(error)

    async def _look(self) -> None:
        before = self._appended_bytes
        async with self._changing:
            free = await self._disk.free_bytes()
            if self._held_bytes != self._reserve_bytes:
                free -= await self._resize(free)
            self._free_bytes = free + self._held_bytes
        # What was appended before may not be written yet: half of it stays counted.
        self._appended_bytes = self._appended_bytes - before + before // 2
        # Full is it for a while: records that are refused and taken in turn are no news.
        enough = self._reserve_bytes + (
            self._reserve_bytes // LEFT_TO_OTHERS if self._is_full else 0
        )
        if self._free_bytes < enough:
            self._tell_full()
        else:
            self._is_full = False
            self._on_room()

    async def _resize(self, free_bytes: int) -> int:
        """Let the reserve be as large as it is to be, as far as there is room; returns its growth."""
        file = await self._opened(create=self._reserve_bytes > 0)
        if file is None:
            return 0
        before = self._held_bytes
        room = free_bytes - self._reserve_bytes // LEFT_TO_OTHERS
        after = min(self._reserve_bytes, before + max(0, room))
        if after != before:
            try:
                await file.truncate(after)
            except OSError as error:  # Somebody was faster.
                if error.errno not in NO_SPACE:
                    raise
                await file.truncate(before)
                return 0
            self._held_bytes = after
        return after - before

    async def _opened(self, *, create: bool = False) -> File | None:
        """The reserve; None when there is none, and no room for one."""
        if self._file is not None:
            return self._file
        try:
            self._file = await self._disk.open(PATH)
        except FileNotFoundError:
            if not create:
                return None
            try:
                self._file = await self._disk.open(PATH, create=True)
            except OSError as error:
                if error.errno not in NO_SPACE:
                    raise
                return None
        self._held_bytes = await self._file.size()
        with suppress(OSError):  # A copy of the directory may have a hole here.
            await self._file.truncate(self._held_bytes)
        return self._file

    def _tell_full(self) -> None:
        self._is_full = True
        self._on_full(
            f"the disk is full: {self.free_bytes >> 20} MiB are left, and disk.reserve.bytes"
            f" ({self._reserve_bytes >> 20} MiB) is for the node itself. Records are refused, reads go"
            " on. Make room: remove other programs' files, delete topics, or lower retention.ms"
        )


class PatientDisk:
    """`replication.ports.Disk` on another one, where what finds no space gets some of the reserve, or
    waits for room."""

    def __init__(self, disk: Disk, space: DiskSpace) -> None:
        self._disk, self._space = disk, space
        self._waits = True
        # These need no space, or are not to be done again.
        self.list_directory = disk.list_directory
        self.sync_directory = disk.sync_directory
        self.lock = disk.lock

    def wait_no_more(self) -> None:
        """Let what finds no space fail from now on: the node stops, and does it after the next start."""
        self._waits = False

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> File:
        opening = partial(self._disk.open, path, create=create, writable=writable, journal=journal)
        file = await self.with_room(opening, waits=not journal)
        return _PatientFile(file, self, waits=not journal) if writable else file

    async def make_directory(self, path: str) -> None:
        await self.with_room(partial(self._disk.make_directory, path))

    async def rename(self, source: str, target: str) -> None:
        await self.with_room(partial(self._disk.rename, source, target))

    async def remove(self, path: str) -> None:
        await self.with_room(partial(self._disk.remove, path))

    async def remove_tree(self, path: str) -> None:
        await self.with_room(partial(self._disk.remove_tree, path))

    async def free_bytes(self) -> int:
        return await self._disk.free_bytes() + self._space.held_bytes

    async def with_room(
        self,
        operation: Callable[[], Awaitable[ResultT]],
        size_bytes: int = 0,
        *,
        waits: bool = True,
    ) -> ResultT:
        """Do it, again while there is no space for it. Raises OSError for all else."""
        while True:
            try:
                return await operation()
            except OSError as error:
                if error.errno not in NO_SPACE:
                    raise
                if await self._space.give_up(size_bytes):
                    continue
                if not (waits and self._waits):
                    raise
                await asyncio.sleep(PAUSE_S)


class _PatientFile:
    """`replication.ports.File`; only what takes new space takes the detour.

    Nobody writes to a file before an earlier write to it has ended, so the order stays.
    """

    def __init__(self, file: File, disk: PatientDisk, *, waits: bool) -> None:
        self._file, self._disk, self._waits = file, disk, waits
        self.path = file.path
        self.read_nowait: Callable[[int, int], bytes | None] = file.read_nowait
        self.read = file.read
        self.write_durable = file.write_durable
        self.sync = file.sync
        self.size = file.size
        self.close = file.close

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        try:
            await self._file.write(offset, buffers)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            again = partial(self._file.write, offset, buffers)
            await self._disk.with_room(again, sum(map(len, buffers)), waits=self._waits)

    async def truncate(self, size: int) -> None:
        await self._disk.with_room(partial(self._file.truncate, size), waits=self._waits)
