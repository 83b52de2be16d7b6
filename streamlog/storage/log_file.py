"""Reads and writes the checksummed files that belong to one log, such as saved states and snapshots.

They have the format of `sealed_file`. From format version 2 on, the content begins with the log's
identity. A file of another log, put here by a misdirected write or by an operator, is therefore not
mistaken for this log's own. See docs/internals/formats-journal.md.
"""

from __future__ import annotations

import struct
from typing import Final

from replication.ports import Disk
from replication.types import GroupId, join_128_bits, split_128_bits
from streamlog.storage.sealed_file import DamagedFile, read_sealed, write_sealed
from streamlog.storage.segments.segment_file import SegmentIdentity

LOG_FILE_VERSION: Final = 2
_VERSION_WITHOUT_IDENTITY: Final = 1
_IDENTITY: Final = struct.Struct("<QQQIQ")


async def write_file_with_log_identity(
    disk: Disk,
    path: str,
    magic: bytes,
    identity: SegmentIdentity,
    content: bytes,
    prefix: bytes = b"",
) -> None:
    """Durably replace a log's snapshot or `.state` file with the log's identity and this content.

    Raises OSError.
    """
    encoded_identity = _IDENTITY.pack(
        *split_128_bits(identity.cluster_id),
        identity.topic_id,
        identity.partition,
        identity.group_id,
    )
    await write_sealed(disk, path, magic, LOG_FILE_VERSION, content, encoded_identity + prefix)


async def read_file_with_log_identity(
    disk: Disk, path: str, magic: bytes, identity: SegmentIdentity | None
) -> bytes | None:
    """Return the content of a log's snapshot or `.state` file, or None if the file does not exist.

    The file must belong to the log with this `identity`, unless that is None. Raises DamagedFile,
    UnknownVersion or OSError.
    """
    sealed_file = await read_sealed(disk, path, magic, LOG_FILE_VERSION)
    if sealed_file is None:
        return None
    if sealed_file.version == _VERSION_WITHOUT_IDENTITY:
        return sealed_file.content
    if len(sealed_file.content) < _IDENTITY.size:
        raise DamagedFile(path, f"{len(sealed_file.content)} bytes of content, too few")
    cluster_id_high, cluster_id_low, topic_id, partition, group_id = _IDENTITY.unpack_from(
        sealed_file.content
    )
    stored_identity = SegmentIdentity(
        join_128_bits(cluster_id_high, cluster_id_low), topic_id, partition, GroupId(group_id)
    )
    if identity not in {None, stored_identity}:
        raise DamagedFile(path, f"belongs to {stored_identity}, not to {identity}")
    return sealed_file.content[_IDENTITY.size :]
