"""Which replica of the metadata is asked for, and what is removed, when a journal was damaged."""

from __future__ import annotations

from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest

from jepsen_like.sim.ports.disk import SimDisk
from replication.types import (
    METADATA_GROUP,
    DirectoryId,
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    ReplicaId,
)
from replication.types import Replica as Place
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.metadata.records import RegisterNode
from streamlog.cluster.metadata.state import BootstrapRecord
from streamlog.cluster.metadata_replica import MetadataReplicaOpener
from streamlog.cluster.problems import NodeProblems

BOOTSTRAP_RECORD = BootstrapRecord(
    5, Membership((Place(ReplicaId(4), NodeId(1), DirectoryId(11)),))
)


@dataclass
class _Metadata:
    """Gives out ids, and remembers which replicas it was told are lost."""

    next_id: int = 6
    told: list[int] = field(default_factory=list)

    async def execute(self, command: RegisterNode, timeout_ms: float) -> SimpleNamespace:
        self.told.append(command.lost_metadata_replica)
        self.next_id += 1
        return SimpleNamespace(
            node=SimpleNamespace(metadata_replica_id=ReplicaId(self.next_id - 1))
        )


@dataclass
class _Host:
    """Of one replica of the metadata, which is lost."""

    group: Any
    removed: list[GroupId] = field(default_factory=list)

    @property
    def groups(self) -> dict[GroupId, Any]:
        return {} if self.removed else {METADATA_GROUP: self.group}

    async def create(self, creation: GroupCreation, *, campaign: bool) -> SimpleNamespace:
        assert self.removed
        assert not campaign
        return SimpleNamespace(creation=creation)

    async def remove(self, group_id: GroupId) -> None:
        self.removed.append(group_id)


@pytest.mark.parametrize(
    ("noted", "was_made", "told", "then"),
    [
        (4, True, [4], 6),
        (6, False, [], 6),
        (6, True, [6], 6 + 1),
    ],
    ids=["lost", "crashed before the next was made", "the next one was made, and is gone"],
)
async def test_no_replica_is_made_twice(
    noted: int, was_made: bool, told: list[int], then: int
) -> None:
    """Replica 4 is what the damaged journal remembers. One that was made in its place may have
    voted, so it is not made again, blank, under its id."""
    local = LocalStateFile(SimDisk())
    await local.save(
        bootstrap_record=BOOTSTRAP_RECORD,
        metadata_replica_id=ReplicaId(noted),
        metadata_group_created=was_made,
    )
    group = SimpleNamespace(
        creation=SimpleNamespace(local_replica_id=ReplicaId(4)), log=SimpleNamespace(lost=True)
    )
    metadata, host = _Metadata(next_id=then), _Host(group)
    replica = MetadataReplicaOpener(
        SimpleNamespace(node_id=NodeId(1), directory_id=DirectoryId(11), cluster_id=5),
        local,
        host,  # type: ignore[arg-type]
        metadata,  # type: ignore[arg-type]
        lambda _: RegisterNode(5, NodeId(1), "a:1", "", DirectoryId(11), 1, 0),
        NodeProblems(),
    )
    made = await replica.open(BOOTSTRAP_RECORD)
    assert metadata.told == told
    assert host.removed == [METADATA_GROUP]
    assert made.creation.local_replica_id == local.state.metadata_replica_id == then
    assert local.state.metadata_group_created
