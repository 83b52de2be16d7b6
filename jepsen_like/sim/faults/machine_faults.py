"""These faults make a machine's disk slow or full, or its wall clock wrong."""

from __future__ import annotations

import random
from typing import Final

from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.ports.clock import EPOCH_MS
from jepsen_like.sim.ports.disk import UNLIMITED_BYTES
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace
from streamlog.storage.disk_space import RESERVE_PATH as RESERVE

CLOCK_JUMP_MS_MAX: Final = 3_600_000.0
STROBE_PAUSES_S: Final = (0.01, 0.05, 0.2)
"""The possible pauses between two jumps of a strobing clock."""
RESERVE_TAKEN: Final = (0.0, 0.5, 1.0)
"""The possible fractions of a node's released reserve that other programs take."""
WRONG_CLOCKS_MS: Final = (30 * 86_400_000.0, -float(EPOCH_MS))
"""Clock offsets of a month ahead and back to 1970. Both exceed every topic's retention."""


class MachineFaults:
    """This class injects faults into the nodes' disks and clocks."""

    def __init__(
        self, scheduler: Scheduler, cluster: SimCluster, trace: Trace, fired: Fired
    ) -> None:
        self._scheduler, self._cluster = scheduler, cluster
        self._trace, self._fired = trace, fired

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {
            "slow disk": self._slow_disk,
            "full disk": self._full_disk,
            "clock jump": self._jump,
            "clock strobe": self._strobe,
            "wrong clock": self._set_wrong,
        }

    def _slow_disk(self, rng: random.Random) -> Heal:
        node = rng.choice(list(self._cluster.nodes.values()))
        faults = node.disk.faults  # survives the node's lives
        faults.extra_ms = rng.choice([10.0, 100.0, 1_000.0])
        self._trace.add(f"node {node.node_id}", f"disk is {faults.extra_ms:.0f} ms slower")

        def heal() -> None:
            faults.extra_ms = 0.0
            self._trace.add(f"node {node.node_id}", "disk is as fast as before")

        return heal

    def _full_disk(self, rng: random.Random) -> Heal | None:
        """Fill a node's disk completely, and possibly take the reserve that the node releases.

        The fault counts when the node notices it, and from then on the node refuses records.
        """
        node = rng.choice(list(self._cluster.nodes.values()))
        faults, volume = node.disk.faults, node.disk.volume
        reserve = len(volume.file(RESERVE).content) if RESERVE in volume.root.entries else 0
        faults.capacity_bytes = volume.used_bytes() - int(reserve * rng.choice(RESERVE_TAKEN))
        self._trace.add(f"node {node.node_id}", "disk is full")

        def learned() -> None:
            faults.asked_for_space = None
            self._fired("full disk")
            self._trace.add(f"node {node.node_id}", "knows that its disk is full")

        faults.asked_for_space = learned

        def heal() -> None:
            faults.capacity_bytes, faults.asked_for_space = UNLIMITED_BYTES, None
            self._trace.add(f"node {node.node_id}", "disk has room again")

        return heal

    def _strobe(self, rng: random.Random) -> Heal:
        """Make a node's wall clock jump back and forth until the strike heals."""
        node = rng.choice(list(self._cluster.nodes.values()))
        offset_ms = CLOCK_JUMP_MS_MAX * (2 * rng.random() - 1)
        pause_s = rng.choice(STROBE_PAUSES_S)
        striking = True

        def turn(*, away: bool) -> None:
            if striking:
                self._cluster.jump_clock(node, offset_ms if away else 0.0)
                self._scheduler.call_later(pause_s, lambda: turn(away=not away))

        def heal() -> None:
            nonlocal striking
            striking = False
            self._cluster.jump_clock(node, 0.0)

        turn(away=True)
        return heal

    def _jump(self, rng: random.Random) -> Heal:
        node = rng.choice(list(self._cluster.nodes.values()))
        self._cluster.jump_clock(node, CLOCK_JUMP_MS_MAX * (2 * rng.random() - 1))
        return lambda: self._cluster.jump_clock(node, 0.0)

    def _set_wrong(self, rng: random.Random) -> Heal:
        """Set a node's wall clock wrong, until the healing of another clock fault corrects it.

        The victim is always the same node, because two wrong clocks could be a majority.
        """
        nodes = list(self._cluster.nodes.values())
        node = self._scheduler.random("wrong clock").choice(nodes)
        self._cluster.jump_clock(node, rng.choice(WRONG_CLOCKS_MS))
        return lambda: None
