"""An old copy of a data directory is put back: a volume's snapshot, say, or a backup.

It is always the directory of the one node that may rot, so that a minority of every partition's replicas
is harmed. The copy is one of a node that ran, and it is put back only when each of the other nodes has
on its platter that the node has got further since: what is known by fewer, or was not written down yet,
could be forgotten in a power cut of them all, and then nobody can tell.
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
    """Nothing in its journal is above."""


class OldCopies:
    """Copies the node's directory at one strike, and puts the copy back at a later one."""

    def __init__(
        self, cluster: SimCluster, invariants: Invariants, node: SimNode, trace: Trace
    ) -> None:
        self._cluster, self._invariants = cluster, invariants
        self._node, self._trace = node, trace
        self._copy: _Copy | None = None

    def faults(self) -> dict[str, Strike]:
        """By name."""
        return {"old copy": self._strike}

    def _strike(self, rng: random.Random) -> Heal | None:
        node, copy = self._node, self._copy
        if copy is None:
            parts = node.life.node.parts if node.life is not None and node.is_serving else None
            if parts is not None:
                self._copy = _Copy(node.disk.crash_image(rng), parts.store.journal.last_lsn)
            return None
        if node.retired or not all(
            _heard_lsn(other.disk, node.node_id) > copy.lsn
            for other in self._cluster.members()
            if other is not node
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
    """How far the disk's newest checkpoint, on the platter, knows another node's journal."""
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
