"""This module simulates one seed and returns its outcome.

| phase | ends when |
|---|---|
| close | In a secured cluster, every node knows the users of all clients. |
| found | The topic is created. |
| load | Its time is over. The nemesis strikes during this phase. |
| heal | The metadata has committed a decision and every partition a record, within 10 s. |
| own | Every partition of every consumer group has an owner, and every member knows what it owns. |
| finish | The producers have an outcome for everything that they sent. |
| work off | If there is a queue, its workers have emptied it. |
| end messaging | If there are exchanges or clients of a messaging protocol, all messages have arrived, and the closed connections have left nothing. |
| end transactions | If there are transactions, all have ended, the pipelines have copied everything, and all readers have it. |
| commit | The consumer groups have committed all acknowledged records, and their members have left. |
| drain | A reader has read every partition to its end. |
| rest | No replica is moving between nodes. |
| tier | If there is an object store, nothing waits to be moved or erased, and it holds no garbage. |
| clean | If there is a compacted topic, every cleaner has finished, and every replica is read. |
| settle | Replicas have the same committed end, and each coordinator's state matches its log. |

The checkers then examine the history. Only the seed and the code determine what happens.
"""

from __future__ import annotations

import asyncio
import gc
import hashlib
import logging
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Final, TypeVar

from jepsen_like.access.load import AccessLoad
from jepsen_like.checkers import check
from jepsen_like.checkers.history import Operation, to_json_lines
from jepsen_like.sim.checks import transactions as transaction_checks
from jepsen_like.sim.checks.coordinator_replay import CoordinatorReplay
from jepsen_like.sim.checks.group_rest import behind, unsettled
from jepsen_like.sim.checks.invariants import InvariantBroken, Invariants
from jepsen_like.sim.checks.mesh import misinformed, needless_neighbours
from jepsen_like.sim.checks.replicas import record_replicas, settled
from jepsen_like.sim.checks.tiers import Tiers, small_tiers
from jepsen_like.sim.clients.access_clients import AccessClients
from jepsen_like.sim.clients.compaction_clients import CompactionClients, short_waits
from jepsen_like.sim.clients.contention import Contention, Judgement
from jepsen_like.sim.clients.group_load import GroupLoad
from jepsen_like.sim.clients.group_operator import GroupOperator
from jepsen_like.sim.clients.queue_clients import QueueClients
from jepsen_like.sim.clients.recorder import Recorder
from jepsen_like.sim.clients.transaction_clients import TransactionClients, small_limits
from jepsen_like.sim.clients.transaction_load import SOURCE
from jepsen_like.sim.clients.workload import ADMIN_PATIENCE_MS, TOPIC, Workload
from jepsen_like.sim.cluster import BuildNode, SimCluster, SimNode
from jepsen_like.sim.faults.group_faults import GroupFaults
from jepsen_like.sim.faults.nemesis import Nemesis
from jepsen_like.sim.messaging.clients import MessagingClients
from jepsen_like.sim.mqtt.clients import MqttClients
from jepsen_like.sim.numbering import new_topics_with
from jepsen_like.sim.options import (
    COMPACTION_COUNTED,
    MESSAGING_COUNTED,
    MQTT_COUNTED,
    PROTOCOLS_COUNTED,
    ROT,
    TIERED_COUNTED,
    TRANSACTION_TOPICS,
    TRANSACTIONS_COUNTED,
    SimOptions,
    draw_options,
)
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.scheduler import Livelock, Scheduler, silence
from jepsen_like.sim.protocols.clients import ProtocolClients
from jepsen_like.sim.trace import EXPLAINED_BY_ROT, Trace, TraceLog
from streamlog.storage.damage import DamagedLogRange

T = TypeVar("T")

HEALED_WITHIN_S: Final = 10.0
"""The time within which a partition must serve again once it has a majority."""
FINISH_WITHIN_S: Final = 90.0
WORK_OFF_WITHIN_S: Final = 180.0
DRAIN_WITHIN_S: Final = 60.0
SETTLE_WITHIN_S: Final = 20.0
START_STAGGER_S: Final = 0.3
REST_WITHIN_S: Final = 60.0
SETTLE_POLL_S: Final = 0.1
REPAIRED_WITHIN_S: Final = 60.0
OWNED_SLACK_S: Final = 5.0
"""Extra time for members that are waiting between two retries."""
COMMIT_WITHIN_S: Final = 60.0
CLEANED_WITHIN_S: Final = 60.0
STABLE_WITHIN_S: Final = 20.0
"""The time within which an abandoned transaction must stop holding readers up."""
ENOUGH_TO_REPAIR: Final = 3
"""The number of nodes with which peers can replace data that one node cannot read."""
NOT_JUDGED: Final = "not judged"
"""The counter of append histories for which the search was undecided or unavailable."""
DISTRUSTED: Final = frozenset({"replica_distrusted"})
"""The event that is logged for each replica whose journal is damaged."""


class StepFailed(Exception):
    """A phase of the simulation failed or did not end in time."""


@dataclass(slots=True)
class Outcome:
    """An outcome holds the violations, trace, history and counters of one run."""

    seed: int
    options: SimOptions
    violations: list[str] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    history: list[Operation] = field(default_factory=list)
    access_history: list[Operation] = field(default_factory=list)
    traced: str = ""
    """The digest of the trace."""
    network: str = ""
    """The network's counters, as text."""
    events: int = 0
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    strikes: dict[str, int] = field(default_factory=dict)
    strikes_tried: int = 0
    """The number of strikes, including those that had no effect."""
    load_ms: float = 0.0
    """The time from the start of the load to the end of the run."""
    counts: dict[str, int] = field(default_factory=dict)

    @property
    def digest(self) -> str:
        """A digest of the trace, history, event count and time. Two runs of a seed must share it."""
        digest = hashlib.sha256(self.traced.encode())
        digest.update(to_json_lines([*self.history, *self.access_history]).encode())
        digest.update(f"{self.events} {self.virtual_s!r} {self.network}".encode())
        return digest.hexdigest()


_left: Final[list[object]] = []
"""Finished simulations that are kept alive, because their process is about to exit."""


class Simulation:
    """A simulation builds the cluster, clients and nemesis of one seed, and runs its phases."""

    def __init__(self, options: SimOptions, build_node: BuildNode) -> None:
        self.options = options
        self.load_began = 0.0
        """The virtual time at which the load began."""
        self.topic_id = 0
        """The id of the clients' topic, once it is created."""
        self.scheduler = Scheduler(options.seed)
        self.trace = Trace(self.scheduler)
        self.fabric = Fabric(self.scheduler, options.network())
        self.replay = CoordinatorReplay()
        self.invariants = Invariants(self.trace, self.replay.committed if options.groups else None)
        self.scheduler.after_turn = self.invariants.after_turn
        self.cluster = SimCluster(
            self.scheduler,
            self.fabric,
            self.trace,
            self.invariants,
            options=options,
            build_node=build_node,
        )
        self.recorder = Recorder(self.scheduler)
        self.workload = Workload(
            self.scheduler,
            self.fabric,
            self.trace,
            options,
            self.cluster.addresses,
            self.recorder,
            lambda number: self.invariants.commit_ends[self.topic_id, number],
        )
        self.contention = Contention(self.scheduler, self.fabric, options, self.cluster.addresses)
        self.groups = GroupLoad(
            self.scheduler,
            self.fabric,
            self.trace,
            options,
            self.cluster.addresses,
            self.recorder,
        )
        self.operator = GroupOperator(self.groups)
        self.access = AccessClients(self.cluster, self.workload) if options.closed else None
        self.queues = QueueClients(self.cluster, self.workload) if options.queues else None
        self.messaging: MessagingClients | MqttClients | ProtocolClients | None = None
        if options.messaging:
            self.messaging = MessagingClients(self.cluster, self.workload, self._until)
        elif options.mqtt:
            self.messaging = MqttClients(self.cluster, self.workload, self._until)
        elif options.protocols:
            self.messaging = ProtocolClients(self.cluster, self.workload, self._until)
        self.compaction: CompactionClients | None = None
        if options.compaction:
            self.compaction = CompactionClients(self.cluster, self.workload)
            self.invariants.on_committed = self.compaction.replicas.committed
            self.invariants.on_commit_end = self.compaction.replicas.commit_advanced
        compacted = self.compaction.replicas if self.compaction else None
        self.transactions: TransactionClients | None = None
        if options.transactions:
            self.transactions = TransactionClients(self.cluster, self.workload)
            compacted = self.transactions.replicas.table
        store = self.cluster.store
        self.tiers = Tiers(self.scheduler, self.cluster, store) if store else None
        if self.tiers and self.compaction:
            self.compaction.replicas.on_erased = self.tiers.erased
        self.nemesis = Nemesis(
            self.scheduler,
            self.fabric,
            self.cluster,
            self.invariants,
            trace=self.trace,
            options=options,
            groups=lambda fired: GroupFaults(
                self.groups, self.operator, self.trace, fired
            ).faults(),
            compacted=compacted,
            transactional=self.transactions.replicas if self.transactions else None,
        )

    def run(self) -> None:
        """Run all phases. Raises StepFailed or InvariantBroken."""
        options, scheduler = self.options, self.scheduler
        rng = scheduler.random("start")
        for node in self.cluster.nodes.values():
            delay = START_STAGGER_S * rng.random()
            scheduler.call_later(delay, lambda node=node: self._start(node))  # type: ignore[misc]
        if self.access is not None:
            self._complete("close", self.access.prepare(), ADMIN_PATIENCE_MS / 1000)
            self.access.start()
        with new_topics_with(options.slot_bits):
            self._complete("found", self.workload.create_topic(), 2 * ADMIN_PATIENCE_MS / 1000)
        self.topic_id = self.cluster.topic_id(TOPIC)
        if (queues := self.queues or self.messaging) is not None:
            self._complete("found", queues.create(), 2 * ADMIN_PATIENCE_MS / 1000)
            queues.start()
        if (clients := self.compaction or self.transactions) is not None:
            with new_topics_with(options.slot_bits):
                self._complete("found", clients.create(), 2 * ADMIN_PATIENCE_MS / 1000)
            clients.start()
        producers = self.workload.start_producers()
        consumers = self.workload.start_consumers()
        self.contention.start()
        if options.groups:
            self.groups.start()
            self.operator.start()
        self.load_began = scheduler.now
        self.nemesis.start()
        scheduler.run(scheduler.now + options.load_ms / 1000)
        self._calm()
        self.nemesis.heal_all()
        healed_s = scheduler.now
        settling = self._begin_to_settle()
        self._complete("heal", self.workload.probe(), HEALED_WITHIN_S)
        self._have_operator("nodes are not in service", self.nemesis.membership.into_service)
        self._own(healed_s, settling)
        if self.access is not None:
            self._complete("finish", self.access.finish(), FINISH_WITHIN_S)
        for task in producers:
            self._complete("finish", task, FINISH_WITHIN_S)
        for task in (
            *self.contention.tasks,
            *(self.compaction.finish() if self.compaction else ()),
        ):
            self._complete("finish", task, FINISH_WITHIN_S)
        self._work_off()
        self._end_transactions()
        self._commit()
        self.workload.working = False
        for task in consumers:
            self._complete("finish", task, FINISH_WITHIN_S)
        self._complete("drain", self.workload.drain(), DRAIN_WITHIN_S)
        contended = self.contention.drain()
        if contended is not None:
            self._complete("drain", contended, DRAIN_WITHIN_S)
        self._repair()
        self._have_operator("partitions move still", self.nemesis.membership.bring_to_rest)
        if self.tiers:
            self._until("not tiered", CLEANED_WITHIN_S, self.tiers.unfinished)
        self._clean()
        self._read_transactions()
        self._check_mesh()
        self._compare()
        self.invariants.settle()

    def _calm(self) -> None:
        self.groups.calm()
        self.contention.calm()
        if self.messaging is not None:
            self.messaging.stage.is_calm = True

    def _start(self, node: SimNode) -> None:
        if node.life is None:
            self.cluster.start(node)

    def _complete(self, phase: str, task: asyncio.Task[None], seconds: float) -> None:
        try:
            self.scheduler.complete(task, seconds)
        except TimeoutError:
            raise StepFailed(f"{phase} did not end within {seconds:.0f} s") from None
        except (InvariantBroken, Livelock):
            raise
        except Exception as error:
            raise StepFailed(f"{phase} failed: {error!r}") from error
        self.trace.add("simulation", f"{phase} done")

    def _owned_within_s(self) -> float:
        """Return how long consumer groups may take to stabilise after the faults are healed.

        A session and a revocation may both have to time out after the cluster serves again.
        """
        options = self.options
        return HEALED_WITHIN_S + OWNED_SLACK_S + (options.session_ms + options.rebalance_ms) / 1000

    def _begin_to_settle(self) -> list[Operation]:
        within_ms = round(1000 * self._owned_within_s())
        return [
            self.recorder.invoke("groups", "settle", number, number=within_ms, group=group)
            for group in self.groups.names
            if self.groups.living(group)
            for number in range(self.options.partitions)
        ]

    def _own(self, healed_s: float, settling: list[Operation]) -> None:
        """Wait until the consumer groups are stable, and record that in the history."""
        scheduler = self.scheduler
        if not self.options.groups:
            return
        deadline = healed_s + self._owned_within_s()
        while (waiting := unsettled(self.cluster, self.groups)) is not None:
            if scheduler.now > deadline:
                raise StepFailed(f"groups did not come to rest: {waiting}")
            scheduler.run(scheduler.now + SETTLE_POLL_S)
        for operation in settling:
            self.recorder.ok(operation)
        for task in self.operator.busy:
            self._complete("own", task, FINISH_WITHIN_S)
        self.trace.add("simulation", "own done")

    def _work_off(self) -> None:
        if self.queues is None and self.messaging is None:
            return
        members = self.cluster.members()
        if len(members) < self.options.nodes:  # The correct clocks may not be a majority.
            for node in members:
                self.cluster.jump_clock(node, 0.0)
        if self.messaging is not None:
            self._complete("end messaging", self.messaging.finish(), DRAIN_WITHIN_S)
        if self.queues is not None:
            self._complete("work off", self.queues.finish(), WORK_OFF_WITHIN_S)

    def _until(self, failure: str, seconds: float, waiting: Callable[[], str | None]) -> None:
        """Run until `waiting` describes nothing more to wait for."""
        deadline = self.scheduler.now + seconds
        while (what := waiting()) is not None:
            if self.scheduler.now > deadline:
                raise StepFailed(f"{failure} within {seconds:.0f} s: {what}")
            self.scheduler.run(self.scheduler.now + SETTLE_POLL_S)

    def _end_transactions(self) -> None:
        """Stop the writers, wait for the timeouts of their transactions, and finish the copying."""
        if (clients := self.transactions) is None:
            return
        for task in clients.finish_writers():
            self._complete("end transactions", task, FINISH_WITHIN_S)
        # These reads are no evidence, because a replica that is still being added may be empty.
        sources: list[transaction_checks.Read] = []
        read = partial(clients.replicas.read_finals, sources, [SOURCE])
        self._until("the sources are not stable", REPAIRED_WITHIN_S, read)
        for task in clients.finish_pipelines(sources):
            self._complete("end transactions", task, FINISH_WITHIN_S)
        self._complete("end transactions", clients.read_group_offsets(), STABLE_WITHIN_S)

    def _read_transactions(self) -> None:
        """Read every replica once it is cleaned, and wait until the readers have got that far."""
        if (clients := self.transactions) is None:
            return
        replicas, finals = clients.replicas, clients.evidence.finals
        self._until(
            "not stable and cleaned",
            CLEANED_WITHIN_S,
            lambda: (
                settled(self.cluster)
                or replicas.uncleaned()
                or replicas.read_finals(finals, TRANSACTION_TOPICS)
            ),
        )
        self._until("not read", STABLE_WITHIN_S, clients.reader_behind)

    def _check_mesh(self) -> None:
        """Wait until all nodes know the live nodes and the leaders without a full mesh."""
        if self.options.sparse:
            self._until(
                "the mesh has not settled",
                SETTLE_WITHIN_S,
                lambda: needless_neighbours(self.cluster) or misinformed(self.cluster),
            )

    def _clean(self) -> None:
        """Wait until the cleaners have finished, and read the replicas of the compacted topic."""
        if self.compaction is None:
            return
        deadline = self.scheduler.now + CLEANED_WITHIN_S
        while (waiting := settled(self.cluster) or self.compaction.read_replicas()) is not None:
            if self.scheduler.now > deadline:
                raise StepFailed(f"not cleaned within {CLEANED_WITHIN_S:.0f} s: {waiting}")
            self.scheduler.run(self.scheduler.now + SETTLE_POLL_S)
        for task in self.compaction.stop_readers():
            self._complete("clean", task, FINISH_WITHIN_S)

    def _commit(self) -> None:
        """Wait until the consumer groups have committed everything, then make their members leave."""
        if not self.options.groups:
            return
        deadline = self.scheduler.now + COMMIT_WITHIN_S
        while (waiting := behind(self.cluster, self.groups)) is not None:
            if self.scheduler.now > deadline:
                raise StepFailed(f"not committed within {COMMIT_WITHIN_S:.0f} s: {waiting}")
            self.scheduler.run(self.scheduler.now + SETTLE_POLL_S)
        for task in self.groups.go():
            self._complete("commit", task, COMMIT_WITHIN_S)
        self._complete("commit", self.operator.read_positions(), COMMIT_WITHIN_S)

    def _repair(self) -> None:
        """Wait until all corruption is found and repaired, unless its node refuses to continue.

        Damage from a failed read must also be repaired, if other nodes have the data.
        """
        deadline = self.scheduler.now + REPAIRED_WITHIN_S
        if any(self.nemesis.strikes[name] for name in (*ROT, "history rot")):
            self._scrub(self.nemesis.rot.node, deadline)
        repairable = self.options.aimed_disk_errors and self.options.nodes >= ENOUGH_TO_REPAIR
        while repairable and (damage := self._damage()):
            if self.scheduler.now >= deadline:
                raise StepFailed(f"not mended within {REPAIRED_WITHIN_S:.0f} s: {damage}")
            self.scheduler.run(self.scheduler.now + SETTLE_POLL_S)

    def _damage(self) -> list[DamagedLogRange]:
        """Return the unrepaired damage on all serving nodes."""
        return [
            damaged
            for node in self.cluster.members()
            if node.is_serving and node.life is not None
            if (member := node.life.node.parts) is not None
            for damaged in member.store.damage.unrepaired.values()
        ]

    def _scrub(self, node: SimNode, deadline: float) -> None:
        """Scrub the corrupted node until a round ends with its logs committed and undamaged."""
        scheduler = self.scheduler
        while not node.retired:
            life = node.life
            member = life.node.parts if life is not None and node.is_serving else None
            if life is not None and member is not None:
                groups = life.node.groups.values()
                everything = all(group.commit_end == group.log.end.end for group in groups)
                task = life.loop.create_task(member.cluster.scrubber.run_round())
                self._run_until_done(task, node, deadline)
                if task.done() and everything and not member.store.damage.unrepaired:
                    task.result()
                    self.trace.add("simulation", "scrub done")
                    return
            if scheduler.now >= deadline:
                damage = (
                    list(member.store.damage.unrepaired.values()) if member is not None else "down"
                )
                raise StepFailed(f"not mended within {REPAIRED_WITHIN_S:.0f} s: {damage}")
            scheduler.run(scheduler.now + SETTLE_POLL_S)

    def _run_until_done(self, task: asyncio.Task[T], node: SimNode, deadline: float) -> None:
        """Run until the node's task ends, its process ends, or the deadline passes."""
        life = node.life
        self.scheduler.run(deadline, lambda: task.done() or node.life is not life)

    def _have_operator(
        self, failure: str, work: Callable[[SimNode], Coroutine[None, None, bool]]
    ) -> None:
        """Retry an operator's `work` through a serving node until it returns True."""
        scheduler = self.scheduler
        deadline = scheduler.now + REST_WITHIN_S
        while True:
            serving = [node for node in self.cluster.members() if node.is_serving]
            for node in serving[:1]:
                life = node.life
                assert life is not None
                task = life.loop.create_task(work(node))
                self._run_until_done(task, node, deadline)
                if task.done() and task.result():
                    return
            if scheduler.now >= deadline:
                raise StepFailed(f"{failure} after {REST_WITHIN_S:.0f} s")
            scheduler.run(scheduler.now + SETTLE_POLL_S)

    def _compare(self) -> None:
        """Record the logs of all replicas in the history, as of a single moment."""
        scheduler = self.scheduler
        deadline = scheduler.now + REPAIRED_WITHIN_S
        self._settle()
        while not record_replicas(scheduler, self.cluster, self.recorder):
            if scheduler.now >= deadline:
                raise StepFailed(f"no moment to compare replicas within {REPAIRED_WITHIN_S:.0f} s")
            scheduler.run(scheduler.now + SETTLE_POLL_S)
            self._repair()
            self._settle()

    def _settle(self) -> None:
        deadline = self.scheduler.now + SETTLE_WITHIN_S
        while (waiting := settled(self.cluster)) is not None:
            if self.scheduler.now > deadline:
                raise StepFailed(f"not settled within {SETTLE_WITHIN_S:.0f} s: {waiting}")
            self.scheduler.run(self.scheduler.now + SETTLE_POLL_S)
        self.invariants.settle()
        while (wrong := self.replay.differing(self.cluster)) is not None:
            if self.scheduler.now > deadline:
                raise StepFailed(f"a coordinator's state is not the replay of its log: {wrong}")
            self.scheduler.run(self.scheduler.now + SETTLE_POLL_S)

    def dispose(self) -> None:
        """Release all processes. The caller must collect the garbage within `silence`."""
        self.fabric.on_handler_error = None
        self.scheduler.let_go(
            [*self.cluster.loops, *self.workload.loops, *self.groups.loops, *self.contention.loops]
        )


def simulate(
    seed: int, options: SimOptions | None = None, *, process_ends: bool = False
) -> Outcome:
    """Run and check one seed.

    With `process_ends`, the simulation is not disposed of, which saves a tenth of the time.
    """
    from streamlog.node.node import build_node  # The same builder as in `streamlog server`.

    outcome = Outcome(seed, options if options is not None else draw_options(seed))
    began = time.process_time()
    if process_ends:
        gc.disable()
        simulation = Simulation(outcome.options, build_node)
        _left.append(simulation)
        _run(outcome, simulation)
    else:
        with _undisturbed(), silence():
            simulation = Simulation(outcome.options, build_node)
            try:
                _run(outcome, simulation)
            finally:
                simulation.dispose()
                del simulation
    outcome.cpu_s = time.process_time() - began
    return outcome


def _run(outcome: Outcome, simulation: Simulation) -> None:
    log, clients = TraceLog(simulation.trace), simulation.messaging
    with (
        _logging_to(log),
        small_tiers() if simulation.tiers else nullcontext(),
        clients.patches() if clients else nullcontext(),
        short_waits() if simulation.compaction else nullcontext(),
        small_limits(simulation.transactions.load) if simulation.transactions else nullcontext(),
    ):
        try:
            simulation.run()
        except (InvariantBroken, StepFailed, Livelock) as violation:
            outcome.violations.append(f"{type(violation).__name__}: {violation}")
        except Exception as defect:  # A seed that cannot be checked has not passed.
            outcome.violations.append(f"the simulator failed: {defect!r}")
    outcome.violations.extend(simulation.cluster.all_failures())
    outcome.violations.extend(simulation.workload.defects)
    outcome.violations.extend(simulation.groups.defects)
    outcome.violations.extend(simulation.contention.defects)
    outcome.violations.extend(simulation.operator.defects)
    nodes = simulation.cluster.nodes.values()
    rotten = {f"node {node.node_id}" for node in nodes if node.rotten or node.outdated}
    outcome.violations.extend(
        f"logged: {who} {what}"
        for who, event, what in log.errors
        if who not in rotten or event not in EXPLAINED_BY_ROT
    )
    _conclude(outcome, simulation)
    if simulation.tiers is not None:
        outcome.violations.extend(simulation.tiers.violations)
        outcome.strikes |= {name: simulation.tiers.counts[name] for name in TIERED_COUNTED}
        outcome.counts["objects written"] = simulation.tiers.counts["put"]
    if clients is not None:
        outcome.violations.extend(clients.violations())
        counted = (*MESSAGING_COUNTED, *MQTT_COUNTED, *PROTOCOLS_COUNTED)
        for name, number in clients.load.counts.items():
            (outcome.strikes if name in counted else outcome.counts)[name] = number
    if simulation.compaction is not None:
        _conclude_compaction(outcome, simulation.compaction, simulation.invariants)
    if simulation.transactions is not None:
        _conclude_transactions(outcome, simulation.transactions, simulation.invariants)
    if simulation.access is not None:
        _conclude_access(outcome, simulation.access.load)
    outcome.counts["replicas lost"] = sum(event in DISTRUSTED for _, event, _ in log.errors)


@contextmanager
def _logging_to(handler: logging.Handler) -> Iterator[None]:
    """Send all log records to `handler` only.

    Another handler might keep a record, which would keep the frames of dead processes alive.
    """
    root = logging.getLogger()
    before, root.handlers = root.handlers, [handler]
    try:
        yield
    finally:
        root.handlers = before


def _conclude(outcome: Outcome, simulation: Simulation) -> None:
    history = simulation.recorder.history
    judged = Judgement()
    if not outcome.violations:
        outcome.violations.extend(str(violation) for violation in check(history))
        judged = simulation.contention.judge()
        outcome.violations.extend(judged.violations)
    outcome.history = history
    outcome.trace = simulation.trace.lines
    outcome.events = simulation.scheduler.events
    outcome.virtual_s = simulation.scheduler.now
    counters = simulation.fabric.counters
    outcome.strikes = {
        **simulation.nemesis.strikes,
        **simulation.cluster.witnessed(),
        **simulation.workload.witnessed,
        "message lost": counters.messages_lost,
        "message overtaken": counters.messages_overtaken,
        "handshake failed": counters.handshakes_failed,
    }
    outcome.strikes_tried = simulation.nemesis.number
    outcome.load_ms = 1000 * max(0.0, simulation.scheduler.now - simulation.load_began)
    outcome.counts = {
        "operations": sum(o.kind == "invoke" for o in history),
        "acknowledged": sum(o.what == "send" and o.kind == "ok" for o in history),
        "refused": sum(o.what == "send" and o.kind == "fail" for o in history),
        "unknown": sum(o.what == "send" and o.kind == "info" for o in history),
        "refusals": sum(node.retired for node in simulation.cluster.nodes.values()),
        "lives": sum(node.lives for node in simulation.cluster.nodes.values()),
        "elections": simulation.invariants.elections,
        "grants": sum(o.what == "grant" for o in history),
        "commits": sum(o.what == "commit" and o.kind == "ok" for o in history),
        "commits refused": sum(o.what == "commit" and o.kind == "fail" for o in history),
        "coordinator records": simulation.replay.records,
        "scrubs": sum(
            node.life.node.parts.cluster.scrubber.complete_round_count
            for node in simulation.cluster.nodes.values()
            if node.life is not None and node.life.node.parts is not None
        ),
        "invariant checks": simulation.invariants.checks,
        "states compared": simulation.invariants.machines.compared,
        "messages": counters.messages,
        "connections broken": counters.connections_broken,
        "contended": judged.operations,
        NOT_JUDGED: judged.unknown,
        **(simulation.queues.counts if simulation.queues else {}),
    }
    outcome.traced = simulation.trace.digest()
    outcome.network = repr(counters)


def _conclude_compaction(
    outcome: Outcome, compaction: CompactionClients, invariants: Invariants
) -> None:
    outcome.violations.extend(compaction.violations())
    compaction.counts["history installed"] = invariants.histories_installed
    for name, number in compaction.counts.items():
        (outcome.strikes if name in COMPACTION_COUNTED else outcome.counts)[name] = number
    outcome.traced += hashlib.sha256(repr(compaction.replicas.evidence).encode()).hexdigest()


def _conclude_transactions(
    outcome: Outcome, clients: TransactionClients, invariants: Invariants
) -> None:
    outcome.violations.extend(transaction_checks.violations(clients.evidence))
    clients.count_outcomes()
    clients.counts["history installed"] = invariants.histories_installed
    for name, number in clients.counts.items():
        (outcome.strikes if name in TRANSACTIONS_COUNTED else outcome.counts)[name] = number
    outcome.traced += hashlib.sha256(repr(clients.evidence).encode()).hexdigest()


def _conclude_access(outcome: Outcome, load: AccessLoad) -> None:
    outcome.access_history = history = load.recording.history
    outcome.violations.extend(load.defects)
    if not outcome.violations:
        outcome.violations.extend(str(violation) for violation in check(history))
    outcome.strikes.update(load.changes)
    outcome.strikes["refused, no right"] = sum(
        o.what == "use" and o.kind == "fail" for o in history
    )
    outcome.counts["guests let in"] = sum(o.what == "use" and o.kind == "ok" for o in history)
    outcome.counts["delivered to guests"] = sum(o.what == "deliver" for o in history)


@contextmanager
def _undisturbed() -> Iterator[None]:
    """Disable garbage collection while a simulation runs.

    The timing of a collection depends on what ran before, and a collection runs code, such as that
    of abandoned coroutines. Existing objects are frozen, because scanning all modules in the final
    collection would take a tenth of a simulation's time.
    """
    enabled = gc.isenabled()
    gc.disable()
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()
        if enabled:
            gc.enable()
