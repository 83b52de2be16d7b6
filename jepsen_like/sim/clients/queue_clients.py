"""This module runs the `jepsen_like.queues` workload in a simulation, and disturbs its workers."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from jepsen_like.queues.checks import Event, violations
from jepsen_like.queues.load import BRAKES, CHANGES, QueueLoad
from jepsen_like.sim.clients.workload import Client as Process
from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from replication.errors import ReplicationError
from replication.group import ReplicatedGroup
from streamlog.client import Client
from streamlog.client.queues.queue import AsyncMessage
from streamlog.queues.core.state import PRECOMMIT_LEASE_NUMBER

MESSAGES_PER_RECORD: Final = 4
"""The ratio of messages to `records_per_producer`, so that shrinking also reduces messages."""
BURST: Final = 4
DEPOSE_AFTER: Final = {"reject": 0.15, "got": 0.02}
"""The probability that the coordinators change just after an event of this kind."""
DEPOSE_AT_EARLY_LEASE: Final = 0.3
"""The probability that they change at once when a worker gets a message before its commit."""


class _Scenario(NamedTuple):
    """The kind of queue that a seed has, and how badly its workers behave."""

    order: str
    changes: dict[str, tuple[str | int, ...]]
    """The settings that the operator changes, with their possible values."""
    trouble: float
    life_s_max: float
    """The longest time until a worker is killed or frozen."""


SCENARIOS: Final = (
    # Early leases need a queue that keeps up. A new coordinator releases reserved messages early
    # only if all workers report to it, so these workers seldom die.
    _Scenario("none", CHANGES | {"priority.levels": (1,)}, trouble=0.1, life_s_max=120.0),
    _Scenario("none", CHANGES | BRAKES, trouble=0.6, life_s_max=8.0),
    _Scenario("key", CHANGES | BRAKES, trouble=0.6, life_s_max=8.0),
)


class QueueClients:
    """This class runs a queue's clients, kills and freezes workers, and keeps their own history."""

    def __init__(self, cluster: SimCluster, workload: Workload) -> None:
        self._cluster, self._workload, self._options = cluster, workload, workload.options
        self._scheduler, self._fabric = workload.scheduler, workload.fabric
        self._rng = self._scheduler.random("queues")
        self._scenario = self._rng.choice(SCENARIOS)
        self._events: list[Event] = []
        self._workers: dict[str, Process] = {}
        self._loads: list[QueueLoad] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._operator, self._load = self._process("queue operator")
        self._is_calm = False
        self.counts: Counter[str] = Counter()

    def create(self) -> asyncio.Task[None]:
        """Start a task that creates the topics and the queue."""
        options, order = self._options, self._scenario.order
        creating = self._load.create(options.partitions, options.replication_factor, order)
        return self._operator.loop.create_task(creating)

    def start(self) -> None:
        """Start the senders, the workers and the changes of settings."""
        count = MESSAGES_PER_RECORD * self._options.records_per_producer
        pause_s = BURST * self._options.record_pause_ms / MESSAGES_PER_RECORD / 1_000
        sending = self._load.send(count, self._rng.choice([10, 100]), BURST, pause_s)
        few = count // BURST // 2, 2 * pause_s
        clocks_jump = any("clock" in fault for fault in self._options.faults)
        scheduling = self._load.schedule(*few, clocks_jump=clocks_jump)
        work = sending, scheduling, self._load.repeat(*few), self._alter()
        self._tasks += map(self._operator.loop.create_task, work)
        for _ in range(self._rng.randint(3, 5)):
            self._start_worker()

    def finish(self) -> asyncio.Task[None]:
        """Start a task that waits for an empty queue, and adds violations to the workload's
        defects.
        """
        return self._operator.loop.create_task(self._finish())

    async def _finish(self) -> None:
        self._is_calm = True
        for load in self._loads:
            load.trouble = 0
        await asyncio.gather(*self._tasks)
        remains = await self._load.drain()
        self._workload.defects += violations(self._events, remains)
        self.counts["queue messages"] = len(remains.records)
        self.counts["dead letters"] = len(remains.dead_letters)
        for worker in self._workers.values():
            self._scheduler.call_later(0, partial(self._kill, worker))

    async def _alter(self) -> None:
        while not self._is_calm:
            await self._load.alter(self._scenario.changes)
            await asyncio.sleep(self._rng.random())

    def _process(self, name: str) -> tuple[Process, QueueLoad]:
        def note(event: Event) -> None:
            self._events.append(event)
            self._workload.trace.add(name, f"{event.what} {event.message}")
            if self._options.faults and self._rng.random() < DEPOSE_AFTER.get(event.what, 0):
                commit_s = (self._options.sync_ms + self._options.delay_ms) / 1_000
                self._scheduler.call_later(4 * commit_s * self._rng.random(), self._depose)

        process = self._workload.client(name, "worker")
        client = Client(self._workload.addresses, environment=process.environment)
        rng = self._scheduler.random(f"{name} load")
        trouble, drift = self._scenario.trouble, self._options.drift
        return process, QueueLoad(client, note, rng, trouble, drift, self._disturb)

    def _disturb(self, message: AsyncMessage) -> bool:
        is_early = message.receipt.endswith(PRECOMMIT_LEASE_NUMBER.to_bytes(8))
        may_strike = is_early and self._options.faults and not self._is_calm
        if not may_strike or self._rng.random() >= DEPOSE_AT_EARLY_LEASE:
            return False
        self._scheduler.call_later(0, self._depose)
        return True

    def _depose(self) -> None:
        """Transfer the coordinators' leaderships, as other faults rarely hit a dead letter in
        flight or an uncommitted lease.
        """
        for node in self._cluster.running():
            if node.is_serving and node.life and (parts := node.life.node.parts):
                for each in parts.queues.coordinators.coordinators():
                    if each.is_leading:
                        node.life.loop.create_task(self._hand_over(each.group))

    async def _hand_over(self, group: ReplicatedGroup) -> None:
        if others := [each for each in group.membership.voters if each.node_id != group.leader]:
            with suppress(ReplicationError):
                await group.transfer_leadership(self._rng.choice(others).node_id)

    def _start_worker(self) -> None:
        self.counts["workers"] += 1
        worker, load = self._process(f"worker{self.counts['workers']}")
        self._workers[worker.name] = worker
        self._loads.append(load)
        task = worker.loop.create_task(load.work(self._rng.choice([2, 8])))
        task.add_done_callback(
            lambda _: self._workload.defects.append(f"{worker.name}: {task.exception()!r}")
        )
        self._strike_later(worker)

    def _strike_later(self, worker: Process) -> None:
        life_s = self._scenario.life_s_max * self._rng.random()
        self._scheduler.call_later(life_s, partial(self._strike, worker))

    def _strike(self, worker: Process) -> None:
        if self._is_calm:
            return
        if self._rng.random() < 0.6:
            self._kill(worker)
            self._start_worker()
            return
        self._workload.trace.add(worker.name, "freezes")
        self._scheduler.pause(worker.loop)
        self._fabric.pause(worker.name)
        self._scheduler.call_later(3 * self._rng.random(), partial(self._thaw, worker))

    def _thaw(self, worker: Process) -> None:
        if worker.name in self._workers:
            self._fabric.resume(worker.name)
            self._scheduler.resume(worker.loop)
            self._strike_later(worker)

    def _kill(self, worker: Process) -> None:
        self._workload.trace.add(worker.name, "dies")
        self._scheduler.drop(worker.loop)
        self._scheduler.bury([self._workers.pop(worker.name)])
        self._fabric.process_gone(worker.network, power_cut=self._rng.random() < 0.5)
