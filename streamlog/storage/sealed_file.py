"""Reads and writes sealed files: small checksummed files that are replaced atomically.

The identity, checkpoints and snapshots are sealed files. The magic, checksum, format version and
length precede the content (docs/internals/formats-journal.md).

A file is written to `<path>.tmp`, fsynced and renamed, and then the directory is fsynced. After a
crash the path holds the old content (or nothing, if there was none) or the new content, never a
part.
"""

from __future__ import annotations

import errno
import struct
from typing import Final, NamedTuple

import google_crc32c

from replication.ports import Disk, DiskFile

_HEAD: Final = struct.Struct("<8sIIQ")
HEAD_BYTES: Final = _HEAD.size
_VERSION_AND_LENGTH_LAYOUT: Final = struct.Struct("<IQ")
_TEMPORARY_SUFFIX: Final = ".tmp"
_WRITE_BYTES: Final = 1 << 20


class DamagedFile(Exception):
    """A file's content fails its checks, such as its checksum, magic or length."""

    def __init__(self, path: str, detail: str) -> None:
        self.path = path
        self.detail = detail
        super().__init__(f"{path}: {detail}")


class UnknownVersion(DamagedFile):
    """The file was written by a newer version of the software."""

    def __init__(self, path: str, version: int, known: int) -> None:
        self.version = version
        self.known = known
        super().__init__(path, f"format version {version}; this version knows 1 to {known}")


class SealedContent(NamedTuple):
    """The format version and the content of a small checksummed file, as read from the disk."""

    version: int
    content: bytes


async def create_or_replace(disk: Disk, path: str, *, journal: bool = False) -> DiskFile:
    """Create an empty file, replacing any left by an earlier attempt. Raises OSError."""
    try:
        return await disk.open(path, create=True, journal=journal)
    except OSError as error:
        if error.errno != errno.EEXIST:
            raise
        await disk.remove(path)
        return await disk.open(path, create=True, journal=journal)


async def write_sealed(
    disk: Disk, path: str, magic: bytes, version: int, content: bytes, prefix: bytes = b""
) -> None:
    """Atomically and durably replace the file at `path` with a checksummed header and the content.

    `prefix` is written just before the content, so that the caller need not copy a large content to
    join the two. Raises OSError.
    """
    temporary_path = path + _TEMPORARY_SUFFIX
    file = await create_or_replace(disk, temporary_path)
    try:
        await file.write(0, [_encode_header(magic, version, content, prefix)])
        for content_position in range(-len(prefix), len(content), _WRITE_BYTES):
            chunk = (
                prefix * (content_position < 0)
                + content[max(0, content_position) : content_position + _WRITE_BYTES]
            )
            await file.write(_HEAD.size + len(prefix) + content_position, [chunk])
        await file.sync()
    finally:
        await file.close()
    await disk.rename(temporary_path, path)
    await disk.sync_directory(path.rpartition("/")[0])


async def read_sealed(
    disk: Disk, path: str, magic: bytes, version_max: int
) -> SealedContent | None:
    """Read a file that `write_sealed` wrote, and verify its checksum. Return None if it does not exist.

    Raises DamagedFile or OSError.
    """
    try:
        file = await disk.open(path, writable=False)
    except FileNotFoundError:
        return None
    try:
        data = await file.read(0, await file.size())
    finally:
        await file.close()
    return unseal(data, path, magic, version_max)


def seal(magic: bytes, version: int, content: bytes) -> bytes:
    """Return the content behind a header with the magic, a checksum, the version and the length."""
    return _encode_header(magic, version, content) + content


def _encode_header(magic: bytes, version: int, content: bytes, prefix: bytes = b"") -> bytes:
    header_after_crc = _VERSION_AND_LENGTH_LAYOUT.pack(version, len(prefix) + len(content))
    crc = google_crc32c.extend(google_crc32c.value(header_after_crc + prefix), content)
    return magic + int(crc).to_bytes(4, "little") + header_after_crc


def unseal(data: bytes, path: str, magic: bytes, version_max: int) -> SealedContent:
    """Verify the header and checksum that `seal` added to `data`, and return the version and content.

    Raises DamagedFile, which names `path`.
    """
    if len(data) < _HEAD.size:
        raise DamagedFile(path, f"{len(data)} bytes, at least {_HEAD.size} expected")
    found_magic, crc, version, length = _HEAD.unpack_from(data)
    if found_magic != magic:
        raise DamagedFile(path, f"magic {found_magic!r}, expected {magic!r}")
    if google_crc32c.value(data[12:]) != crc:
        raise DamagedFile(path, "the checksum does not match")
    if length != len(data) - _HEAD.size:
        raise DamagedFile(path, f"{len(data) - _HEAD.size} bytes of content, {length} expected")
    if not 1 <= version <= version_max:
        raise UnknownVersion(path, version, version_max)
    return SealedContent(version, data[_HEAD.size :])
