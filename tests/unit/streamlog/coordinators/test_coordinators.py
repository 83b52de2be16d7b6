"""The host of coordinators has a tenant that is no consumer group: counters by name.

It shows what every new kind (queues, transactions) gets: an internal topic, a state machine on each
partition, routing by key, snapshots, and a new leader that has all that was acknowledged.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeVar

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.errors import StateMachineFailed
from replication.group import ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock
from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.coordinators.routing import CoordinatorRouting
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.partitions import LocalPartitions
from streamlog.storage.entry_codec import BatchEntryCodec
from tests.support.simulated.node_world import NodeWorld

T = TypeVar("T")
Counts = Mapping[str, int]
Added = tuple[str, int]


class CounterMachine(StateMachine[Counts, Added, Added]):
    """Adds numbers to named counters; below zero is refused."""

    def initial(self) -> Counts:
        return {}

    def decide(self, state: Counts, command: Added) -> CommandDecision[Added]:
        name, number = command
        total = state.get(name, 0) + number
        if total < 0:
            raise StreamlogError(Reason.INVALID_REQUEST, f"{name} would be {total}")
        return CommandDecision((command,), total)

    def replay(self, state: Counts, record: Added, offset: Position) -> Counts:
        return {**state, record[0]: state.get(record[0], 0) + record[1]}

    def encode(self, record: Added) -> bytes:
        return json.dumps(record).encode()

    def decode(self, data: bytes) -> Added:
        name, number = json.loads(data)
        return name, number

    def snapshot(self, state: Counts) -> bytes:
        return json.dumps(state, sort_keys=True).encode()

    def restore(self, data: bytes) -> Counts:
        return dict(json.loads(data))


class CounterTerm:
    """Beats while its node leads."""

    def __init__(self) -> None:
        self.beats = 0
        self.ended: Exception | None = None

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        return [self._beat()]

    def end(self, reason: Exception) -> None:
        self.ended = reason

    async def _beat(self) -> None:
        while True:
            self.beats += 1
            await asyncio.sleep(0.1)


class CounterCoordinator(PartitionCoordinator[Counts, Added, Added, CounterTerm]):
    def __init__(
        self, group: ReplicatedGroup, codec: EntryCodec, clock: Clock, settings: LiveSettings
    ) -> None:
        super().__init__(group, CounterMachine(), codec, clock, settings)
        self.terms: list[CounterTerm] = []
        self.seen: list[Added] = []
        self.failures: list[BaseException] = []

    def create_leader_state(self) -> CounterTerm:
        self.terms.append(CounterTerm())
        return self.terms[-1]

    def update_leader_state(
        self, leading: CounterTerm, records: Sequence[Added], state: Counts
    ) -> None:
        self.seen += records

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        self.failures.append(failure)

    def on_task_failed(self, error: BaseException) -> None:
        self.failures.append(error)

    async def add(self, name: str, number: int) -> object:
        return await self.execute((name, number))

    async def total(self, name: str) -> int:
        return await self.read(lambda state: state.get(name, 0))


class Counters(CoordinatorSet[CounterCoordinator]):
    def __init__(self, world: CounterWorld, number: int) -> None:
        parts = world.parts(number)
        config = replace(
            world.node(number).config, groups_partitions=2, groups_replication_factor=3
        )
        self.settings = LiveSettings(config)
        self.clock = parts.clock
        topic = InternalTopic("__counters", self.settings, parts.cluster)
        super().__init__(topic, parts.cluster, parts.raft)
        partitions = LocalPartitions(number, parts.cluster.view, parts.raft)
        self.routing = CoordinatorRouting(self, partitions, "counter", _check_name)
        self.failures: list[BaseException] = []

    def create_coordinator(self, group: ReplicatedGroup) -> CounterCoordinator:
        return CounterCoordinator(group, BatchEntryCodec(), self.clock, self.settings)

    def on_failure(self, error: BaseException) -> None:
        self.failures.append(error)


def _check_name(name: str) -> None:
    if not name:
        raise StreamlogError(Reason.INVALID_REQUEST, "a counter has no name")


class CounterWorld(NodeWorld):
    """Three nodes with counters."""

    def __init__(self) -> None:
        super().__init__(snapshot_records=10, snapshot_bytes=16 << 10)
        self.counters: dict[int, Counters] = {}
        for number in (1, 2, 3):
            self.begin(number)

    def begin(self, number: int) -> None:
        self.wait(lambda: self.node(number).is_serving)
        made = self.counters[number] = Counters(self, number)
        self.on(number, made.start())

    def on(self, number: int, work: Coroutine[Any, Any, T]) -> T:
        """Run on the loop of a node."""
        life = self.node(number).life
        assert life is not None
        return self.scheduler.complete(life.loop.create_task(work), 60)

    def call(self, name: str, work: Callable[[CounterCoordinator], Coroutine[Any, Any, T]]) -> T:
        """Ask node after node, as a client does that is told who leads."""
        for _ in range(200):
            for number, counters in self.counters.items():
                if not self.node(number).is_serving:
                    continue
                try:
                    return self.on(number, counters.routing.call(name, work))
                except StreamlogError as error:
                    if error.reason not in {Reason.NOT_LEADER, Reason.LEADER_NOT_AVAILABLE}:
                        raise
            self.run(0.1)
        raise AssertionError("nobody leads")

    def leader_of(self, name: str) -> int:
        """The node that coordinates the counter."""
        self.call(name, lambda at: at.total(name))
        for number, counters in self.counters.items():
            for coordinator in counters.coordinators():
                leads = self.node(number).is_serving and coordinator.is_leading
                if leads and name in coordinator.state:
                    return number
        raise AssertionError("nobody leads")


@pytest.fixture
def world() -> Iterator[CounterWorld]:
    with silence():
        made = CounterWorld()
        yield made
        made.dispose()


@pytest.mark.long
def test_a_new_leader_has_what_was_acknowledged(world: CounterWorld) -> None:
    """Through snapshots, the death of the leader, and its return."""
    for number in range(1, 26):
        assert world.call("apples", lambda at: at.add("apples", 1)) == number
        world.call("pears", lambda at: at.add("pears", 2))
    first = world.leader_of("apples")
    coordinator = next(at for at in world.counters[first].coordinators() if "apples" in at.state)
    assert world.on(first, coordinator.group.log.load_snapshot()) is not None
    assert coordinator.seen.count(("apples", 1)) == 25

    world.cluster.kill(world.node(first), power_cut=True)
    assert world.call("apples", lambda at: at.total("apples")) == 25
    assert world.call("pears", lambda at: at.add("pears", 1)) == 51
    assert world.leader_of("apples") != first

    world.cluster.start(world.node(first))
    world.begin(first)

    def caught_up() -> bool:
        states = [at.state for at in world.counters[first].coordinators()]
        return {k: v for state in states for k, v in state.items()} == {"apples": 25, "pears": 51}

    world.wait(caught_up)
    assert not any(counters.failures for counters in world.counters.values())


def test_a_refused_command_changes_nothing(world: CounterWorld) -> None:
    """The machine's own error reaches the caller, and so does that of a key that can be none."""
    world.call("apples", lambda at: at.add("apples", 3))
    with pytest.raises(StreamlogError, match="apples would be -1"):
        world.call("apples", lambda at: at.add("apples", -4))
    assert world.call("apples", lambda at: at.total("apples")) == 3
    with pytest.raises(StreamlogError, match="no name"):
        world.call("", lambda at: at.total(""))


def test_what_leading_began_ends_with_it(world: CounterWorld) -> None:
    """Leadership is handed over: the duties of the old term stop, and it is told why."""
    world.call("apples", lambda at: at.add("apples", 1))
    before = world.leader_of("apples")
    coordinator = next(at for at in world.counters[before].coordinators() if "apples" in at.state)
    term = coordinator.terms[-1]
    world.wait(lambda: term.beats > 1)
    other = next(number for number in world.counters if number != before)
    target = world.parts(other).cluster.view.node(other)  # type: ignore[arg-type]
    assert target is not None
    world.on(before, coordinator.group.transfer_leadership(target.node_id))
    world.wait(lambda: term.ended is not None)
    beats = term.beats
    world.run(1)
    assert term.beats == beats
    assert not coordinator.is_leading
    assert world.call("apples", lambda at: at.add("apples", 1)) == 2
    assert coordinator.failures == []


@pytest.mark.long
def test_coordinators_start_when_the_metadata_catches_up_with_their_replicas(world):
    """A node whose metadata log was damaged can start with replicas of a topic that it does not know."""
    cluster = world.parts(3).cluster
    outdated = cluster.view.state, cluster.view.metadata_offset
    world.call("apples", lambda at: at.add("apples", 1))
    world.run(1)
    current = cluster.view.state, cluster.view.metadata_offset

    async def install(state, end):
        for listener in (cluster.view, cluster._replicas):
            listener.on_state_replaced(state, end)
        await asyncio.sleep(0.1)

    world.on(3, world.counters[3].stop())
    world.on(3, install(*outdated))
    world.begin(3)
    world.run(0.1)
    assert not world.counters[3].coordinators()
    world.on(3, install(*current))
    assert len(world.counters[3].coordinators()) == 2
