"""The nemesis draws from the seed which fault strikes when, and for how long.

| faults | module |
|---|---|
| processes | `process_faults` |
| the network | `network_faults` |
| certificates | `certificate_faults` |
| disk errors, disk delays and clocks | `machine_faults`, `failing_disk` |
| silent damage to stored data | `rot`, `old_copies` |
| operators' requests | `membership_faults` |
| consumer groups | `group_faults` |
| absent replicas of a compacted topic | `compaction_faults` |
| leaders that lose a transaction's entries | `transaction_faults` |
| the object store | `store_faults` |

A *strike* is one occurrence of a fault. Each fault is a function that strikes and returns a
function that heals it. Strikes overlap freely. At the end, all are healed and the nodes are
started, so the cluster must recover.

A fault is counted when it takes effect, which is usually when it strikes. Those in COUNTED_LATER
count when a disk operation fails, a node notices its full disk, or a node accepts an operator's
request.

Each strike has its own source of random numbers, named by its number, and its time does not depend
on what other strikes do. Omitting a strike (`options.without`, `skip`, `strikes_max`) therefore
leaves the others unchanged, as far as the cluster's state allows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

from jepsen_like.sim.checks.compacted_replicas import CompactedReplicas
from jepsen_like.sim.checks.invariants import Invariants
from jepsen_like.sim.checks.transaction_replicas import TransactionReplicas
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.faults.certificate_faults import CertificateFaults
from jepsen_like.sim.faults.compaction_faults import CompactionFaults
from jepsen_like.sim.faults.failing_disk import FailingDisks
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.faults.machine_faults import MachineFaults
from jepsen_like.sim.faults.membership_faults import MembershipFaults
from jepsen_like.sim.faults.network_faults import NetworkFaults
from jepsen_like.sim.faults.old_copies import OldCopies
from jepsen_like.sim.faults.process_faults import ProcessFaults
from jepsen_like.sim.faults.rot import Rot
from jepsen_like.sim.faults.store_faults import store_faults
from jepsen_like.sim.faults.transaction_faults import TransactionFaults
from jepsen_like.sim.options import COUNTED_LATER, STRUCK, SimOptions
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace


class Nemesis:
    """The nemesis injects faults from `start` until `heal_all`.

    Invariant: `_open` holds every strike that is not healed yet, in the order of striking.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        fabric: Fabric,
        cluster: SimCluster,
        invariants: Invariants,
        *,
        trace: Trace,
        options: SimOptions,
        groups: Callable[[Fired], Mapping[str, Strike]] | None = None,
        compacted: CompactedReplicas | None = None,
        transactional: TransactionReplicas | None = None,
    ) -> None:
        """Collect all faults. `groups` builds those of consumer groups, if there are any."""
        self.strikes: Counter[str] = Counter(dict.fromkeys(STRUCK, 0))
        self.number = 0
        """The number of strikes so far, including those that had no effect."""
        self._scheduler, self._fabric, self._cluster = scheduler, fabric, cluster
        self._trace, self._options = trace, options
        self._open: dict[int, Heal] = {}
        self._active = False
        self.rot = Rot(scheduler, cluster, options, trace, self._fired)
        self.membership = MembershipFaults(cluster, options, trace, self._fired)
        self.failing = FailingDisks(scheduler, cluster, options, trace, self._fired)
        self._processes = ProcessFaults(scheduler, cluster, invariants, trace, self._fired)
        self._compaction = compacted and CompactionFaults(
            scheduler, fabric, cluster, compacted, options=options, trace=trace, fired=self._fired
        )
        hosts = [node.host for node in cluster.nodes.values()]
        self._faults: dict[str, Strike] = {
            **self._processes.faults(),
            **NetworkFaults(fabric, hosts, options, trace).faults(),
            **CertificateFaults(fabric, hosts, trace).faults(),
            **MachineFaults(scheduler, cluster, trace, self._fired).faults(),
            **self.failing.faults(),
            **self.rot.faults(),
            **OldCopies(cluster, invariants, self.rot.node, trace).faults(),
            **self.membership.faults(),
            **(store_faults(cluster.store) if cluster.store else {}),
            **(groups(self._fired) if groups is not None else {}),
            **(self._compaction.faults() if self._compaction else {}),
        }
        if transactional is not None:
            self._faults |= TransactionFaults(
                scheduler, fabric, cluster, transactional, trace=trace, fired=self._fired
            ).faults()

    def start(self) -> None:
        """Begin to strike."""
        if self._options.faults:
            self._active = True
            self._next()

    def heal_all(self) -> None:
        """Stop striking, heal all active strikes, and start every node."""
        self._active = False
        self._processes.stop_rolling()
        self.failing.calm()
        if self._compaction:
            self._compaction.calm()
        for number in list(self._open):
            self._heal(number)
        self._fabric.unblock_all()
        for node in self._cluster.nodes.values():
            self._cluster.resume(node)
            self._processes.start_when_stopped(node)
        self._trace.add("nemesis", "everything is healed")

    def _next(self) -> None:
        options, number = self._options, self.number
        if options.strikes_max is not None and number >= options.strikes_max:
            return
        low, high = options.fault_pause_ms
        pause_ms = low + (high - low) * self._scheduler.random(f"pause {number}").random()
        self._scheduler.call_later(pause_ms / 1000, self._strike)

    def _strike(self) -> None:
        if not self._active:
            return
        options, number = self._options, self.number
        self.number += 1
        rng = self._scheduler.random(f"strike {number}")
        name = rng.choice(options.faults)
        low, high = options.fault_length_ms
        length_ms = low + (high - low) * rng.random()
        self.rot.remember()
        if name not in options.without and number not in options.skip:
            strike = self._faults.get(name)
            heal = strike(rng) if strike is not None else None
            if heal is not None:
                if name not in COUNTED_LATER:
                    self._fired(name)
                self._open[number] = heal
                self._trace.add("nemesis", f"strike {number}: {name}, for {length_ms:.0f} ms")
                self._scheduler.call_later(length_ms / 1000, lambda: self._heal(number))
        self._next()

    def _fired(self, name: str) -> None:
        self.strikes[name] += 1

    def _heal(self, number: int) -> None:
        heal = self._open.pop(number, None)
        if heal is not None:
            heal()
