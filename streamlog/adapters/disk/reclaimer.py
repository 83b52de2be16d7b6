"""Frees the space of large deleted files a little at a time.

A file system that frees a large file at once holds up every fsync meanwhile. On ext4 with the
`discard` option, deleting one segment delays the journal, and so every producer, by over 100 ms.
The reclaimer therefore keeps a deleted file open, and shortens it step by step on its own thread.

The file's name is gone before `remove` returns, so callers see an ordinary deletion. If the process
ends first, the operating system frees the rest.

Invariant: a file is shortened only if nobody else can still read it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import stat
import sys
import threading
from collections import deque
from pathlib import Path
from typing import Final

TRUNCATE_STEP_BYTES: Final = 1 << 20
PAUSE_SECONDS: Final = 0.005
WAITING_FILES_MAX: Final = 16
WAITING_BYTES_MAX: Final = 2 << 30
FREE_SPACE_FACTOR: Final = 10
"""Deleted files are freed gradually only while the free space is this many times their size."""


class SpaceReclaimer:
    """Deletes files, and frees the space of large ones gradually on a background thread.

    A file's space is freed at once instead if too many files or bytes are waiting, or if the disk is
    nearly full. The methods block, so call them from any thread except the event loop's.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._files_to_truncate: deque[tuple[int, int]] = deque()
        """The descriptor and size in bytes of each deleted file whose space is not yet freed, oldest first.

        The background thread is truncating the first one.
        """
        self._thread: threading.Thread | None = None
        self._closing = threading.Event()

    def remove(self, path: Path) -> None:
        """Delete a file. Raises OSError as `unlink` does."""
        descriptor = _open_if_large(path)
        is_queued_for_truncation = False
        try:
            path.unlink()
            is_queued_for_truncation = descriptor is not None and self._try_enqueue(descriptor)
        finally:
            if descriptor is not None and not is_queued_for_truncation:
                os.close(descriptor)

    def remove_large_files(self, directory: Path) -> None:
        """Delete the large files below a directory, before the caller deletes the whole tree."""
        if directory.is_symlink():
            return
        for parent, _, names in os.walk(directory):
            for path in (Path(parent, name) for name in names):
                with contextlib.suppress(FileNotFoundError):
                    if path.lstat().st_size > TRUNCATE_STEP_BYTES:
                        self.remove(path)

    def close(self, timeout_seconds: float) -> None:
        """Free the remaining space of all deleted files at once, and wait for the thread to end."""
        self._closing.set()
        if (thread := self._thread) is not None:
            thread.join(timeout_seconds)

    def _try_enqueue(self, descriptor: int) -> bool:
        """Queue a deleted file to be truncated gradually, and return whether it was queued.

        It is not queued if it is still in use, if the queue is full, or if disk space is short.
        """
        try:
            file_stats, file_system_stats = os.fstat(descriptor), os.fstatvfs(descriptor)
        except OSError:
            return False
        if file_stats.st_nlink or not _is_only_descriptor(descriptor):
            return False
        waiting_bytes_max = min(
            WAITING_BYTES_MAX,
            file_system_stats.f_bavail * file_system_stats.f_frsize // FREE_SPACE_FACTOR,
        )
        with self._lock:
            waiting_bytes = sum(size for _, size in self._files_to_truncate) + file_stats.st_size
            if (
                len(self._files_to_truncate) >= WAITING_FILES_MAX
                or waiting_bytes > waiting_bytes_max
            ):
                return False
            self._files_to_truncate.append((descriptor, file_stats.st_size))
            if len(self._files_to_truncate) == 1:
                self._thread = threading.Thread(
                    target=self._truncate_queued_files, name="reclaimer", daemon=True
                )
                self._thread.start()
        return True

    def _truncate_queued_files(self) -> None:
        """Truncate the queued deleted files step by step, oldest first, until the queue is empty."""
        while True:
            descriptor, remaining_bytes = self._files_to_truncate[0]
            # The name is gone, so an error here loses nothing. Closing frees whatever is left.
            with contextlib.suppress(OSError):
                while (
                    remaining_bytes := remaining_bytes - TRUNCATE_STEP_BYTES
                ) > 0 and not self._closing.wait(PAUSE_SECONDS):
                    os.ftruncate(descriptor, remaining_bytes)
            with contextlib.suppress(OSError):
                os.close(descriptor)
            with self._lock:
                self._files_to_truncate.popleft()
                if not self._files_to_truncate:
                    return


def _open_if_large(path: Path) -> int | None:
    """Open a regular file of more than TRUNCATE_STEP_BYTES, and return its descriptor.

    Return None for any other file, or on an error.
    """
    try:
        file_stats = path.lstat()
        if stat.S_ISREG(file_stats.st_mode) and file_stats.st_size > TRUNCATE_STEP_BYTES:
            return os.open(path, os.O_WRONLY | os.O_NOFOLLOW)
    except OSError:
        pass
    return None


def _is_only_descriptor(descriptor: int) -> bool:
    """Return whether it is certain that no other descriptor, in any process, has this file open.

    The test is to take a write lease, which Linux grants only in that case. Other systems and some file
    systems have no leases, so the result there is False.
    """
    if sys.platform != "linux":
        return False
    try:
        # An open during the lease sends a signal. The default, SIGIO, would end the process.
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError:
        return False
    return True
