"""These faults make disk operations fail with EIO. Each is counted when an operation fails.

| fault | what fails | what a node may do |
|---|---|---|
| EIO on read | A read of a running or starting node. | It repairs a log's data from a peer, or else ends. |
| EIO on write | A write, durable or not. | It ends. |
| EIO on fsync | A sync of a file or directory. A file's pending writes are lost. | It ends. |
| EIO on open | The opening of any file. | It reacts as to a failed read, or ends. |

A strike arms the disk so that the next operation of one kind fails, unless the strike heals first.
Few reads reach the disk, because recent data is in memory and most other data is in the page cache.
With `aimed_disk_errors`, four of five strikes are therefore aimed at reads and opens. Half of those
kill the node's process, and hit the next process while it starts. The others make the page cache
cold, and stay armed for longer than a strike lasts.

A node that ends must report a typed error (`cluster.DISK_ERRORS`), and is then restarted.
"""

from __future__ import annotations

import errno
import random
from collections.abc import Callable
from typing import Final

from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.options import SimOptions
from jepsen_like.sim.ports.disk import DiskOperation
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace

FAILING: Final = {
    "read": "EIO on read",
    "write": "EIO on write",
    "write_durable": "EIO on write",
    "sync": "EIO on fsync",
    "sync_directory": "EIO on fsync",
    "open": "EIO on open",
}
"""The name of the fault for each kind of operation (`disk.DiskOperation`)."""
AIMED: Final = ("read", "open")
AIMED_PROBABILITY: Final = 0.8
AT_START_PROBABILITY: Final = 0.5
START_OPERATIONS: Final = 16
"""The number of a starting node's first operations of a kind, among which one fails."""
WAITS_S: Final = 3.0
"""How long an aimed strike waits for an operation."""
ENDS_MS: Final = (100.0, 600.0)
"""The range of the delay between an aimed failure and the restart of a node that it ended."""


class FailingDisks:
    """This class injects I/O errors into the nodes' disks.

    Invariant: a node in `_aimed` has a failure pending, and no other strike touches its disk.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        cluster: SimCluster,
        options: SimOptions,
        trace: Trace,
        fired: Fired,
    ) -> None:
        self._scheduler, self._cluster = scheduler, cluster
        self._options, self._trace, self._fired = options, trace, fired
        self._aimed: dict[int, SimNode] = {}
        """The victim of each aimed strike, by the strike's number."""
        self._number = 0

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {"failing disk": self._strike}

    def calm(self) -> None:
        """Disarm all aimed failures that are still pending."""
        for number in list(self._aimed):
            self._disarm(number)

    def _strike(self, rng: random.Random) -> Heal | None:
        waiting = [node.node_id for node in self._aimed.values()]
        nodes = [
            node
            for node in self._cluster.running()
            if node.is_serving and not node.disk_fails and node.node_id not in waiting
        ]
        if not nodes:
            return None
        node, kind = rng.choice(nodes), rng.choice(tuple(FAILING))
        if self._options.aimed_disk_errors and rng.random() < AIMED_PROBABILITY:
            self._aim(rng, node, rng.choice(AIMED))
            return lambda: None
        self._trace.add(f"node {node.node_id}", f"a {kind} will fail")
        node.disk_fails = True
        self._arm(node, kind, lambda: None)

        def heal() -> None:
            node.disk.faults.hook = None
            self._end(node)

        return heal

    def _aim(self, rng: random.Random, node: SimNode, kind: str) -> None:
        at_start = rng.random() < AT_START_PROBABILITY
        passed_over = rng.randrange(START_OPERATIONS) if at_start else 0
        low, high = ENDS_MS
        ends_s = (low + (high - low) * rng.random()) / 1000
        number = self._number
        self._number += 1
        self._aimed[number] = node
        node.disk.faults.cold_read_probability = 1.0
        where = f"number {passed_over} of the next start" if at_start else "the next one"
        self._trace.add(f"node {node.node_id}", f"a {kind} will fail, {where}")

        def failed() -> None:
            self._disarm(number)
            node.disk_fails = True
            self._scheduler.call_later(ends_s, lambda: self._end(node))

        self._arm(node, kind, failed, passed_over)
        self._scheduler.call_later(WAITS_S, lambda: self._disarm(number))
        if at_start:
            self._cluster.kill(node, power_cut=False)
            self._cluster.start(node)

    def _arm(
        self, node: SimNode, kind: str, failed: Callable[[], None], passed_over: int = 0
    ) -> None:
        """Make an operation of this kind fail, after `passed_over` of them have succeeded."""
        faults, left = node.disk.faults, [passed_over]  # faults survive the node's lives

        def hook(operation: DiskOperation) -> OSError | None:
            if operation.kind != kind:
                return None
            if left[0]:
                left[0] -= 1
                return None
            faults.hook = None
            self._fired(FAILING[kind])
            self._fired("failing disk")
            self._trace.add(f"node {node.node_id}", f"{kind} of {operation.path} fails")
            failed()
            return OSError(errno.EIO, "injected", operation.path)

        faults.hook = hook

    def _disarm(self, number: int) -> None:
        node = self._aimed.pop(number, None)
        if node is not None:
            node.disk.faults.hook = None
            node.disk.faults.cold_read_probability = self._options.cold_read_probability

    def _end(self, node: SimNode) -> None:
        """End the fault, and restart the node if it has failed."""
        if node.life is not None and node.life.node.failure is not None:
            self._cluster.kill(node, power_cut=False)
        node.disk_fails = False
        if node.life is None:
            self._cluster.start(node)
