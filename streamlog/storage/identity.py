"""Stores the identity of a data directory: its cluster id, node id and directory id.

`node.identity` is a sealed file (`sealed_file`) that holds a streamlog.storage.v1.NodeIdentity. It
is written when the directory is formatted. It is rewritten only to add a cluster id that was not
yet known, or when the running node finds it damaged. The directory id is also the journal's id, so
a journal file copied from another directory never passes a checksum.

`running` is an empty file that exists while a node runs. If a starting node finds it, the previous
shutdown was not clean.

Invariant: a directory that has other content but no identity is refused and never formatted. A
blank disk under an old node id must not pass as the old node.
"""

from __future__ import annotations

import errno
import re
from dataclasses import dataclass, replace
from typing import Final

from google.protobuf.message import DecodeError

from replication.ports import Disk, Random
from replication.types import DirectoryId, NodeId, join_128_bits, split_128_bits
from streamlog.storage.sealed_file import DamagedFile, read_sealed, write_sealed
from streamlog.storage.v1 import storage_pb2

PATH: Final = "node.identity"
RUNNING_PATH: Final = "running"
FORMAT_VERSION: Final = 1
_MAGIC: Final = b"SLIDENT\0"


class IdentityRefused(Exception):
    """The data directory cannot be used, because its node or cluster identity is wrong or unreadable."""

    def __init__(self, path: str, reason: str) -> None:
        self.path = path
        self.reason = reason
        super().__init__(f"{path}: {reason}")


@dataclass(frozen=True, slots=True)
class DataDirectoryIdentity:
    """The identity of a data directory, as the file `node.identity` stores it."""

    cluster_id: int
    """The id of the cluster: 128 random bits, or 0 if the node does not know its cluster yet."""
    node_id: NodeId
    directory_id: DirectoryId
    formatted_at_ms: int
    """When the data directory was formatted, in Unix milliseconds."""


async def format_directory(
    disk: Disk, random: Random, *, cluster_id: int, node_id: NodeId, wall_ms: int
) -> DataDirectoryIdentity:
    """Write the cluster id, the node id and a new directory id into an empty data directory, durably.

    Raises IdentityRefused if the directory is not empty or the node id is out of range, or OSError.
    """
    if not 1 <= node_id < 1 << 31:
        raise IdentityRefused(PATH, f"node id {node_id} is not in 1 to {(1 << 31) - 1}")
    # The lock file belongs to the Disk port, a temporary file to an earlier try, and a folder
    # node-ID to another node of this host.
    other_names = [
        name
        for name in await disk.list_directory("")
        if not name.startswith((".", "lock"))
        and name != f"{PATH}.tmp"
        and not re.fullmatch("node-[0-9]+", name)
    ]
    if other_names:
        raise IdentityRefused(
            PATH, f"the data directory is not empty: it holds {', '.join(other_names[:5])}"
        )
    identity = DataDirectoryIdentity(
        cluster_id=cluster_id,
        node_id=node_id,
        directory_id=DirectoryId(random.getrandbits(128) or 1),
        formatted_at_ms=wall_ms,
    )
    await write_identity(disk, identity)
    return identity


async def adopt_cluster(
    disk: Disk, identity: DataDirectoryIdentity, cluster_id: int
) -> DataDirectoryIdentity:
    """Record the cluster id in a directory that was formatted without one (cluster id 0).

    Raises IdentityRefused if the directory already belongs to another cluster, or OSError.
    """
    if identity.cluster_id == cluster_id:
        return identity
    if identity.cluster_id != 0:
        raise IdentityRefused(
            PATH,
            f"the data directory belongs to cluster {identity.cluster_id:032x}, not to "
            f"{cluster_id:032x}",
        )
    new_identity = replace(identity, cluster_id=cluster_id)
    await write_identity(disk, new_identity)
    return new_identity


async def write_identity(disk: Disk, identity: DataDirectoryIdentity) -> None:
    """Write the directory's identity, which is durable on return. Raises OSError."""
    cluster_high, cluster_low = split_128_bits(identity.cluster_id)
    directory_high, directory_low = split_128_bits(identity.directory_id)
    message = storage_pb2.NodeIdentity(
        format_version=FORMAT_VERSION,
        cluster_id_high=cluster_high,
        cluster_id_low=cluster_low,
        node_id=identity.node_id,
        directory_id_high=directory_high,
        directory_id_low=directory_low,
        formatted_at_ms=identity.formatted_at_ms,
    )
    await write_sealed(disk, PATH, _MAGIC, FORMAT_VERSION, message.SerializeToString())


async def load_identity(disk: Disk) -> DataDirectoryIdentity | None:
    """Return the directory's identity, or None if it has none.

    Raises IdentityRefused if the file is damaged or has a newer version, or OSError.
    """
    try:
        sealed_file = await read_sealed(disk, PATH, _MAGIC, FORMAT_VERSION)
        if sealed_file is None:
            return None
        message = storage_pb2.NodeIdentity.FromString(sealed_file.content)
    except (DamagedFile, DecodeError) as error:
        raise IdentityRefused(PATH, str(error)) from error
    if message.format_version != FORMAT_VERSION:
        raise IdentityRefused(
            PATH,
            f"data directory of format version {message.format_version}; this version knows "
            f"{FORMAT_VERSION}",
        )
    return DataDirectoryIdentity(
        cluster_id=join_128_bits(message.cluster_id_high, message.cluster_id_low),
        node_id=NodeId(message.node_id),
        directory_id=DirectoryId(
            join_128_bits(message.directory_id_high, message.directory_id_low)
        ),
        formatted_at_ms=message.formatted_at_ms,
    )


async def find_identity_damage(disk: Disk, identity: DataDirectoryIdentity) -> str | None:
    """Return why the identity file no longer holds `identity`, or None if it still does.

    A media error (EIO) counts as damage. Raises OSError for any other read error, and
    IdentityRefused if the path now leads to another node's directory.
    """
    try:
        stored_identity = await load_identity(disk)
    except IdentityRefused as error:
        return error.reason
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return str(error)
    if stored_identity is None:
        return "the file is gone"
    if stored_identity.directory_id != identity.directory_id:
        raise IdentityRefused(
            PATH,
            f"the file belongs to data directory {stored_identity.directory_id:032x}, and this node runs on"
            f" {identity.directory_id:032x}: another directory was put in its place",
        )
    return None if stored_identity == identity else "the file is outdated"


async def mark_running(disk: Disk) -> bool:
    """Durably create the marker file that says that the node is running. Raises OSError.

    Return True if the marker already existed, which means that the previous run did not stop cleanly.
    """
    try:
        file = await disk.open(RUNNING_PATH, create=True)
    except OSError as error:
        if error.errno != errno.EEXIST:
            raise
        return True
    await file.close()
    await disk.sync_directory("")
    return False


async def mark_stopped(disk: Disk) -> None:
    """Record a clean shutdown. Raises OSError."""
    await disk.remove(RUNNING_PATH)
    await disk.sync_directory("")
