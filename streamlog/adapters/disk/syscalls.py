"""Wraps the file system calls that differ between platforms.

Linux is the production platform. There a durable write is one `pwritev` with RWF_DSYNC, and a read
that must not block is `preadv` with RWF_NOWAIT. If Python or the file system lacks these flags, a
durable write is a write followed by `fdatasync`, and every read goes to a thread.

Other platforms give the same guarantees with more calls. On macOS a plain fsync stops at the
drive's cache, so a durable write is a write followed by F_FULLFSYNC. Every read goes to a thread.

One call is preferred because a thread must reacquire the GIL after each system call. With `pwrite`
and then `fdatasync`, a busy event loop makes the thread wait twice, and the disk is idle between
the two calls.
"""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from collections.abc import Sequence
from typing import Protocol

from streamlog.extensions import compiled_frames

IOV_MAX = os.sysconf("SC_IOV_MAX")
"""The most buffers that one vectored call accepts (1,024 on Linux)."""

_UNSUPPORTED_ERRNOS = frozenset({errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS})
"""The errors that mean that a call or a flag is not supported."""

SCRATCH_BYTES = 1 << 20
"""The size of the reusable buffer for reads from the page cache."""


class FileSyscalls(Protocol):
    """The file system calls whose implementation depends on the platform. They raise only OSError."""

    def write(self, descriptor: int, buffers: Sequence[bytes], offset: int) -> None:
        """Write all of the buffers at the offset, into the page cache."""
        ...

    def write_durable(self, descriptor: int, buffers: Sequence[bytes], offset: int) -> None:
        """Write all the buffers, and return once they are on the disk."""
        ...

    def allocate(self, descriptor: int, size: int) -> None:
        """Grow the file to at least `size` bytes, with disk space allocated for all of them."""
        ...

    def sync_data(self, descriptor: int) -> None:
        """Flush the file's data and size to the disk."""
        ...

    def sync_directory(self, descriptor: int) -> None:
        """Flush the directory's entries to the disk."""
        ...

    def read_cached(self, descriptor: int, offset: int, length: int) -> bytes | None:
        """Read from the page cache without blocking, or return None if some bytes are not cached.

        The result is shorter than `length` only at the end of the file.
        """
        ...


def read_fully(descriptor: int, offset: int, length: int) -> bytes:
    """Read `length` bytes at `offset`. The result is shorter only at the end of the file."""
    chunk = os.pread(descriptor, length, offset)
    if len(chunk) == length or not chunk:
        return chunk
    chunks = [chunk]
    read_bytes = len(chunk)
    while read_bytes < length and (
        chunk := os.pread(descriptor, length - read_bytes, offset + read_bytes)
    ):
        chunks.append(chunk)
        read_bytes += len(chunk)
    return chunks[0] if len(chunks) == 1 else b"".join(chunks)


def coalesce_buffers(buffers: Sequence[bytes]) -> Sequence[bytes]:
    """Drop empty buffers and join adjacent ones, so that at most IOV_MAX remain for one system call.

    When there are that many buffers, they are small, so joining them is cheaper than a second durable
    write.
    """
    if all(buffers) and len(buffers) <= IOV_MAX:
        return buffers
    nonempty_buffers = [buffer for buffer in buffers if buffer]
    buffers_per_group = -(-len(nonempty_buffers) // IOV_MAX)
    if buffers_per_group <= 1:
        return nonempty_buffers
    return [
        b"".join(nonempty_buffers[start_index : start_index + buffers_per_group])
        for start_index in range(0, len(nonempty_buffers), buffers_per_group)
    ]


def _write_fully(descriptor: int, buffers: Sequence[bytes], offset: int, flags: int | None) -> None:
    """Write all the buffers, and repeat the system call if it writes only a part of them.

    A partial write happens above 2 GiB, after a signal, or when the disk fills up. In the last case the
    next system call raises the error.
    """
    remaining_buffers: Sequence[bytes | memoryview] = coalesce_buffers(buffers)
    end_offset = offset + sum(map(len, remaining_buffers))
    while remaining_buffers:
        if flags is None:
            written_bytes = os.pwritev(descriptor, remaining_buffers, offset)
        else:
            written_bytes = os.pwritev(descriptor, remaining_buffers, offset, flags)
        if written_bytes == 0:
            raise OSError(errno.EIO, "the disk took no bytes of a write")
        offset += written_bytes
        remaining_buffers = (
            _unwritten_buffers(remaining_buffers, written_bytes) if offset < end_offset else ()
        )


def _unwritten_buffers(
    buffers: Sequence[bytes | memoryview], written_bytes: int
) -> list[bytes | memoryview]:
    """Return what remains of the buffers after their first `written_bytes`."""
    for index, buffer in enumerate(buffers):
        if written_bytes < len(buffer):
            return [memoryview(buffer)[written_bytes:], *buffers[index + 1 :]]
        written_bytes -= len(buffer)
    return []


def _write_zeros(descriptor: int, size: int) -> None:
    """Extend the file with zeros to `size` bytes."""
    current_size_bytes = os.fstat(descriptor).st_size
    while current_size_bytes < size:
        current_size_bytes += os.pwrite(
            descriptor, bytes(min(SCRATCH_BYTES, size - current_size_bytes)), current_size_bytes
        )


class PortableSyscalls:
    """Implements `FileSyscalls` for platforms other than Linux. It is slower, but equally safe."""

    def write(self, descriptor: int, buffers: Sequence[bytes], offset: int) -> None:
        _write_fully(descriptor, buffers, offset, None)

    def write_durable(self, descriptor: int, buffers: Sequence[bytes], offset: int) -> None:
        _write_fully(descriptor, buffers, offset, None)
        self.sync_data(descriptor)

    def allocate(self, descriptor: int, size: int) -> None:
        _write_zeros(descriptor, size)

    def sync_data(self, descriptor: int) -> None:
        full_fsync_command: int | None = getattr(fcntl, "F_FULLFSYNC", None)
        if full_fsync_command is None:
            os.fsync(descriptor)
        else:
            fcntl.fcntl(descriptor, full_fsync_command)

    def sync_directory(self, descriptor: int) -> None:
        self.sync_data(descriptor)

    def read_cached(self, descriptor: int, offset: int, length: int) -> bytes | None:
        del descriptor, offset, length
        return None


if sys.platform == "linux":

    class LinuxCalls:
        """Implements `FileSyscalls` with one system call per operation where possible.

        `read_cached` is not thread-safe, so call it only on the event loop's thread.
        """

        def __init__(self) -> None:
            self._scratch_buffer = bytearray(SCRATCH_BYTES)
            # A Python that was built against old headers, as conda-forge's is, lacks these flags.
            self._supports_nowait = hasattr(os, "RWF_NOWAIT")
            self._supports_dsync = hasattr(os, "RWF_DSYNC")

        def write(self, descriptor: int, buffers: Sequence[bytes], offset: int) -> None:
            _write_fully(descriptor, buffers, offset, None)

        def write_durable(self, descriptor: int, buffers: Sequence[bytes], offset: int) -> None:
            if self._supports_dsync:
                try:
                    _write_fully(descriptor, buffers, offset, os.RWF_DSYNC)
                    return
                except OSError as error:
                    if error.errno not in _UNSUPPORTED_ERRNOS:
                        raise
                    self._supports_dsync = False  # The file system or sandbox refuses the flag.
            _write_fully(descriptor, buffers, offset, None)
            os.fdatasync(descriptor)

        def allocate(self, descriptor: int, size: int) -> None:
            try:
                os.posix_fallocate(descriptor, 0, size)
            except OSError as error:
                if error.errno not in _UNSUPPORTED_ERRNOS:
                    raise
                _write_zeros(descriptor, size)  # The file system lacks fallocate.

        def sync_data(self, descriptor: int) -> None:
            os.fdatasync(descriptor)

        def sync_directory(self, descriptor: int) -> None:
            os.fsync(descriptor)

        def read_cached(self, descriptor: int, offset: int, length: int) -> bytes | None:
            if not self._supports_nowait:
                return None
            if (codec := compiled_frames.codec) and (
                data := codec.read_cached(descriptor, offset, length)
            ):
                return data
            # Reusing the buffer avoids zeroing a new one. Only the bytes read are copied out.
            scratch = self._scratch_buffer if length <= SCRATCH_BYTES else bytearray(length)
            with memoryview(scratch) as scratch_view, scratch_view[:length] as view:
                try:
                    read_bytes = os.preadv(descriptor, [view], offset, os.RWF_NOWAIT)
                except BlockingIOError:
                    return None
                except OSError as error:
                    if error.errno not in _UNSUPPORTED_ERRNOS:
                        raise
                    # The file system lacks RWF_NOWAIT, so all further reads go to a thread.
                    self._supports_nowait = False
                    return None
                if read_bytes < length and offset + read_bytes < os.fstat(descriptor).st_size:
                    return None
                return bytes(view[:read_bytes])


def platform_syscalls() -> FileSyscalls:
    """Return the implementation of `FileSyscalls` for this platform."""
    if sys.platform == "linux":
        return LinuxCalls()
    return PortableSyscalls()
