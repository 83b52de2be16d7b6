"""One process a data directory.

The lock is on the directory itself, which nobody deletes under a running node by accident, and on the
file `lock` in it, which says who has it and is what nodes of older versions look at. Both are flocks:
the kernel gives them back however the process ends.
"""

from __future__ import annotations

import errno
import fcntl
import os
from contextlib import suppress
from pathlib import Path

LOCK_FILE = "lock"


class DirectoryLock:
    """Held until `release`.

    Raises BlockingIOError when another process has it; OSError when there is no such directory.
    """

    def __init__(self, root: Path, *, shared: bool = False) -> None:
        """`shared`: with others that only read, of a directory that may have no lock file."""
        self._root = root
        self._descriptors: list[int] = []
        how = (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB
        try:
            directory = self._opened(root, os.O_RDONLY | os.O_DIRECTORY)
            try:
                fcntl.flock(directory, how)
            except BlockingIOError:
                raise
            except OSError:
                pass  # a file system, like NFS, that locks files only
            if not shared:
                self._lock_file()
            else:
                with suppress(FileNotFoundError):
                    fcntl.flock(self._opened(root / LOCK_FILE, os.O_RDONLY), how)
        except BlockingIOError:
            self.release()
            raise _taken(root) from None
        except BaseException:
            self.release()
            raise

    def renew(self) -> None:
        """Make a lock file again that was deleted. Raises BlockingIOError when another process was faster,
        FileNotFoundError when the directory is not the one at its path any more."""
        directory, file = self._descriptors
        if not os.path.samestat(self._root.stat(), os.fstat(directory)):
            raise FileNotFoundError(errno.ENOENT, "another one is in its place", str(self._root))
        with suppress(FileNotFoundError):
            if os.path.samestat((self._root / LOCK_FILE).stat(), os.fstat(file)):
                return
        try:
            self._lock_file()
        except BlockingIOError:
            os.close(self._descriptors.pop())
            raise _taken(self._root) from None
        self._descriptors.remove(file)
        os.close(file)

    def _lock_file(self) -> None:
        file = self._opened(self._root / LOCK_FILE, os.O_RDWR | os.O_CREAT)
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(file, 0)
        os.pwrite(file, f"{os.getpid()}\n".encode(), 0)

    def _opened(self, path: Path, flags: int) -> int:
        descriptor = os.open(path, flags | os.O_CLOEXEC, 0o640)
        self._descriptors.append(descriptor)
        return descriptor

    def release(self) -> None:
        """Others may have it."""
        descriptors, self._descriptors = self._descriptors, []
        for descriptor in descriptors:
            os.close(descriptor)


def _taken(root: Path) -> BlockingIOError:
    holder = _holder(root)
    message = f"another process has the data directory{holder and f' ({holder})'}"
    return BlockingIOError(errno.EAGAIN, message, str(root))


def _holder(root: Path) -> str:
    """As the lock file says it; empty when it is gone."""
    try:
        return f"process {int((root / LOCK_FILE).read_text()[:20])}"
    except (OSError, ValueError):
        return ""
