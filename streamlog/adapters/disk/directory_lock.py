"""Ensures that only one process uses a data directory at a time.

The process takes two flocks, which the kernel releases however the process ends. One is on the
directory itself, which is unlikely to be deleted by accident. The other is on the file `lock`,
which holds the owner's process id and is the only lock that older releases check.
"""

from __future__ import annotations

import errno
import fcntl
import os
from contextlib import suppress
from pathlib import Path

LOCK_FILE = "lock"


class DirectoryLock:
    """A lock on a data directory, held from construction until `release`.

    The constructor raises BlockingIOError if another process holds the lock, and OSError if the
    directory does not exist.
    """

    def __init__(self, root: Path, *, shared: bool = False) -> None:
        """Lock the directory. A `shared` lock allows other shared locks, and creates no lock file."""
        self._root = root
        self._descriptors: list[int] = []
        lock_flags = (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB
        try:
            directory_descriptor = self._open_descriptor(root, os.O_RDONLY | os.O_DIRECTORY)
            try:
                fcntl.flock(directory_descriptor, lock_flags)
            except BlockingIOError:
                raise
            except OSError:
                pass  # Some file systems, such as NFS, can lock only files.
            if not shared:
                self._acquire_lock_file()
            else:
                with suppress(FileNotFoundError):
                    fcntl.flock(self._open_descriptor(root / LOCK_FILE, os.O_RDONLY), lock_flags)
        except BlockingIOError:
            self.release()
            raise _in_use_error(root) from None
        except BaseException:
            self.release()
            raise

    def renew(self) -> None:
        """Recreate the lock file if it was deleted.

        Raises:
            BlockingIOError: Another process has locked a new lock file first.
            FileNotFoundError: The directory was removed or replaced.
        """
        directory_descriptor, lock_file_descriptor = self._descriptors
        if not os.path.samestat(self._root.stat(), os.fstat(directory_descriptor)):
            raise FileNotFoundError(errno.ENOENT, "the directory was replaced", str(self._root))
        with suppress(FileNotFoundError):
            if os.path.samestat((self._root / LOCK_FILE).stat(), os.fstat(lock_file_descriptor)):
                return
        try:
            self._acquire_lock_file()
        except BlockingIOError:
            os.close(self._descriptors.pop())
            raise _in_use_error(self._root) from None
        self._descriptors.remove(lock_file_descriptor)
        os.close(lock_file_descriptor)

    def _acquire_lock_file(self) -> None:
        lock_file_descriptor = self._open_descriptor(self._root / LOCK_FILE, os.O_RDWR | os.O_CREAT)
        fcntl.flock(lock_file_descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(lock_file_descriptor, 0)
        os.pwrite(lock_file_descriptor, f"{os.getpid()}\n".encode(), 0)

    def _open_descriptor(self, path: Path, flags: int) -> int:
        descriptor = os.open(path, flags | os.O_CLOEXEC, 0o640)
        self._descriptors.append(descriptor)
        return descriptor

    def release(self) -> None:
        descriptors = self._descriptors
        self._descriptors = []
        for descriptor in descriptors:
            os.close(descriptor)


def _in_use_error(root: Path) -> BlockingIOError:
    holder = _lock_holder_text(root)
    message = f"another process is using the data directory{holder and f' ({holder})'}"
    return BlockingIOError(errno.EAGAIN, message, str(root))


def _lock_holder_text(root: Path) -> str:
    """Name the process in the lock file, or return "" if the file is missing or unreadable."""
    try:
        return f"process {int((root / LOCK_FILE).read_text()[:20])}"
    except (OSError, ValueError):
        return ""
