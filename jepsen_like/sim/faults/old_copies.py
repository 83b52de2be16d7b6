"""This fault restores an old copy of a data directory, such as a volume snapshot or a backup.

The victim is always the one node that may be corrupted, so only a minority of each partition's
replicas is harmed. The copy is taken while the node runs. It is restored only after each of its
neighbours has durably recorded that the victim got further. Otherwise, a power cut of all nodes could
erase that knowledge, and nobody could detect the old copy.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from jepsen_like.sim.checks.invariants import Invariants
from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.faults.fault import Heal, Strike
from jepsen_like.sim.faults.rot import CHECKPOINT
from jepsen_like.sim.ports.disk import SimDisk
from jepsen_like.sim.ports.volume import Inode
from jepsen_like.sim.trace import Trace
from replication.types import NodeId
from streamlog.storage import checkpoint
from streamlog.storage.sealed_file import HEAD_BYTES
from streamlog.storage.v1 import storage_pb2


@dataclass(frozen=True, slots=True)
class _Copy:
    disk: SimDisk
    lsn: int
    """An upper bound on the LSNs in the copy's journal."""
    distant: frozenset[NodeId]
    """The nodes that got no heartbeats from the victim when the copy was taken."""


class OldCopies:
    """This class copies the node's directory at one strike, and restores it at a later one."""

    def __init__(
        self, cluster: SimCluster, invariants: Invariants, node: SimNode, trace: Trace
    ) -> None:
        self._cluster, self._invariants = cluster, invariants
        self._node, self._trace = node, trace
        self._copy: _Copy | None = None

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {"old copy": self._strike}

    def _strike(self, rng: random.Random) -> Heal | None:
        node, copy = self._node, self._copy
        if copy is None:
            parts = node.life.node.parts if node.life is not None and node.is_serving else None
            if parts is not None:
                others = frozenset(parts.cluster.view.other_nodes())
                distant = others.difference(parts.raft.neighbours())
                image = node.disk.crash_image(rng)
                self._copy = _Copy(image, parts.store.journal.last_lsn, distant)
            return None
        if node.retired or not all(
            _heard_lsn(other.disk, node.node_id) > copy.lsn
            for other in self._cluster.members()
            if other is not node and other.node_id not in copy.distant
        ):
            return None
        if node.life is not None:
            self._cluster.kill(node, power_cut=True)
        self._invariants.disk_replaced(node.node_id)
        node.disk, self._copy = copy.disk, None
        node.outdated = True
        self._trace.add(f"node {node.node_id}", f"gets an old copy back, of frame {copy.lsn}")

        def heal() -> None:
            if node.life is None:
                self._cluster.start(node)

        return heal


def _heard_lsn(disk: SimDisk, node_id: NodeId) -> int:
    """Return the LSN that the disk's newest durable checkpoint records for another node."""
    try:
        platter = disk.volume.directory(checkpoint.DIRECTORY).durable
    except FileNotFoundError:
        return 0
    newest = platter.get(max((name for name in platter if name.endswith(CHECKPOINT)), default=""))
    if not isinstance(newest, Inode):
        return 0
    content = newest.durable.read(HEAD_BYTES, len(newest.durable))
    heard = storage_pb2.Checkpoint.FromString(content).heard
    return next((each.lsn for each in heard if each.node_id == node_id), 0)
