"""Stores the cluster layer's state on this node's disk, in the sealed file `cluster.state`.

After a restart, the file says which cluster the directory belongs to and which replicas must exist.
A replica that was once created and is now missing has lost data. If it were recreated, it would
vote without remembering its earlier votes, so it stays out and is reported.

Invariants:
- `bootstrap_record` is set once and never changes.
- `metadata_group_created` is reset only together with a new `metadata_replica_id`.
- `created_through` never decreases.
- The file is replaced atomically, by one save at a time.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import Any, Final

from replication.errors import StorageFailed, invariant
from replication.ports import Disk
from replication.types import GroupId, Position, ReplicaId
from streamlog.cluster.metadata.state import BootstrapRecord
from streamlog.cluster.v1 import local_state_pb2 as pb
from streamlog.cluster.v1.metadata_mapping import (
    bootstrap_record_from_proto,
    bootstrap_record_to_proto,
)
from streamlog.storage.sealed_file import DamagedFile, read_sealed, write_sealed

PATH: Final = "cluster.state"
FORMAT_VERSION: Final = 1
RECOVERY_ADVICE: Final = (
    "Put this node's own file back as it was; if it is lost, start a node in its place, on an empty"
    " data directory and under a node id that was never used"
)
_MAGIC: Final = b"SLCLSTR\0"


@dataclass(frozen=True, slots=True)
class LocalState:
    """The content of the file `cluster.state`: the node's cluster, and which replicas it has created."""

    bootstrap_record: BootstrapRecord | None = None
    """The cluster that the node belongs to, or None while the directory is blank."""
    metadata_replica_id: ReplicaId | None = None
    """The id of the node's replica of the metadata (Raft group 0)."""
    metadata_group_created: bool = False
    created_through: Position = Position(0)
    """The metadata offset below which all creations and removals of replicas were carried out."""
    waiting: tuple[tuple[GroupId, ReplicaId], ...] = ()
    """The replicas that this node has not created yet, although they were assigned to it earlier.

    Each is a pair of Raft group id and replica id, and was assigned below the metadata offset
    `created_through`. An older replica of the same partition had yet to leave this node, or was
    leaving it when this state was saved.
    """
    creations_forgotten: bool = False
    """Whether part of the journal was unreadable. Replicas that were created after
    `created_through` was saved may then have left no trace.
    """


class LocalStateFile:
    """Loads and saves the file `cluster.state`, which names this node's cluster and created replicas."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._state = LocalState()
        self._lock = asyncio.Lock()

    @property
    def state(self) -> LocalState:
        """The content of `cluster.state` as it was last loaded or saved."""
        return self._state

    async def load(self) -> None:
        """Read `cluster.state`. If it is missing, the node has not joined a cluster yet.

        Raises StorageFailed if the file is damaged or has a newer format, because the node then no longer
        knows which replicas must exist. Also raises OSError.
        """
        try:
            sealed_file = await read_sealed(self._disk, PATH, _MAGIC, FORMAT_VERSION)
        except DamagedFile as error:
            raise StorageFailed(
                "reading the node's state", f"{error}. {RECOVERY_ADVICE}"
            ) from error
        if sealed_file is None:
            return
        message = pb.LocalState.FromString(sealed_file.content)
        self._state = LocalState(
            bootstrap_record_from_proto(message.bootstrap_record)
            if message.HasField("bootstrap_record")
            else None,
            ReplicaId(message.metadata_replica_id) if message.metadata_replica_id else None,
            message.metadata_group_created,
            Position(message.created_through),
            tuple(
                (GroupId(waiting_replica.group_id), ReplicaId(waiting_replica.replica_id))
                for waiting_replica in message.waiting
            ),
            message.creations_forgotten,
        )

    async def save(self, **changes: Any) -> None:
        """Change the given fields of `LocalState`, and write the file durably. Raises OSError."""
        async with self._lock:
            old_state = self._state
            new_state = replace(self._state, **changes)
            if new_state == old_state:
                return
            invariant(
                old_state.bootstrap_record in {None, new_state.bootstrap_record},
                "a node changed its cluster",
            )
            invariant(old_state.created_through <= new_state.created_through, "a mark moved back")
            message = pb.LocalState(
                metadata_replica_id=new_state.metadata_replica_id or 0,
                metadata_group_created=new_state.metadata_group_created,
                created_through=new_state.created_through,
                waiting=[
                    pb.WaitingReplica(group_id=group_id, replica_id=replica_id)
                    for group_id, replica_id in new_state.waiting
                ],
                creations_forgotten=new_state.creations_forgotten,
            )
            if new_state.bootstrap_record is not None:
                message.bootstrap_record.CopyFrom(
                    bootstrap_record_to_proto(new_state.bootstrap_record)
                )
            content = message.SerializeToString(deterministic=True)
            await write_sealed(self._disk, PATH, _MAGIC, FORMAT_VERSION, content)
            self._state = new_state
