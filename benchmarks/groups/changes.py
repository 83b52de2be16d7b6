"""This module times a consumer group's recovery after a member arrives, leaves, dies or freezes.

The members that stay share one process, and the member that changes has its own. A partition that is
assigned gets a record at once. All other partitions get one now and then, which shows that they were
read throughout. At the end, every partition gets a record, and the measurement fails unless all of
them are delivered.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import signal
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from benchmarks.groups.members import COMMITS_WARM_UP_S, MemberProcess
from benchmarks.groups.reading import Change, Reading
from benchmarks.processes import cpu_seconds

CANARIES_PER_S = 50
"""This many records per second go to the partitions in turn, whatever happens."""
SETTLED_FOR_S = 1.0
"""A consumer group is left alone for this long before each change."""


class GroupSystem(Protocol):
    """This protocol adapts one system. `benchmarks.clients.{module}` runs its members."""

    module: str

    def arguments(self, group: str, topic: str, names: str, count: int) -> list[object]:
        """Return the arguments of a process with `count` members."""
        ...

    def produce(self, topic: str, partitions: Iterable[int]) -> None:
        """Send one record to each partition without waiting. Its value is the time in seconds."""
        ...


@dataclass(frozen=True, slots=True)
class Took:
    """These are the figures of one change."""

    seconds: float
    moved: int
    """This many partitions were assigned."""
    stayed_worst_s: float
    """This is the highest latency of a record in the partitions that kept their owner."""


@dataclass(slots=True)
class Figures:
    """These are the figures of one consumer group, by change."""

    took: dict[str, Took] = field(default_factory=dict)
    commits_per_s: float = 0.0
    """This is the rate of all members together, if the plan has commits."""
    nodes_cpu_us: float = 0.0
    """This is the nodes' CPU time for each of those commits, if the plan has their process ids."""


@dataclass(frozen=True, slots=True)
class Plan:
    """A plan says what happens to a consumer group."""

    members: int
    partitions: int
    with_arrival: bool = False
    """One more member arrives, and leaves gracefully."""
    with_deaths: bool = False
    """One member is killed, and another is frozen."""
    commits_s: float = 0.0
    """At the end, the commits of all members are timed for this long."""
    within_s: float = 60.0
    """A step that takes longer than this fails."""
    node_pids: tuple[int, ...] = ()


class Watch:
    """A watch listens to the members, and produces the records that show that they read."""

    def __init__(self, system: GroupSystem, topic: str, partitions: int) -> None:
        self._system, self._topic = system, topic
        self.reading = Reading(partitions)
        self.committed: list[list[int]] = []
        """Each entry has a member's timed commits, its last offset, and the one read back."""
        self._changed = asyncio.Event()

    def on_line(self, kind: str, at_s: float, rest: list[str]) -> None:
        """Handle a line from a member process."""
        member, *numbers = rest
        match kind:
            case "assigned":
                needed = self.reading.assigned(member, [int(number) for number in numbers])
                self._system.produce(self._topic, needed)
            case "revoked":
                self.reading.revoked(member, [int(number) for number in numbers])
            case "committed":
                self.committed.append([int(number) for number in numbers])
            case "read":
                self.reading.read(member, int(numbers[0]), float(numbers[1]), at_s)
        self._changed.set()

    async def canaries(self) -> None:
        """Send records to the partitions in turn, until this is cancelled."""
        for number in itertools.count():
            self._system.produce(self._topic, [number % self.reading.partitions])
            await asyncio.sleep(1 / CANARIES_PER_S)

    async def all_read(self, within_s: float, processes: Iterable[MemberProcess]) -> None:
        """Wait until all partitions are read. Raises RuntimeError if that fails."""
        try:
            async with asyncio.timeout(within_s):
                while not self.reading.all_read:
                    self._changed.clear()
                    with contextlib.suppress(TimeoutError):
                        await asyncio.wait_for(self._changed.wait(), 1.0)
                    for process in processes:
                        if process.has_ended:
                            raise RuntimeError(f"{process.name} ended: {process.words()}")
        except TimeoutError:
            words = "; ".join(process.words()[-500:] for process in processes)
            raise RuntimeError(
                f"not read again within {within_s:.0f} s: {self.reading.missing()} {words}"
            ) from None

    async def balanced(self, members: int, within_s: float) -> None:
        """Wait until each member has its share. At first, the earliest members own everything."""
        await self._until(lambda: self.reading.is_balanced(members), within_s)

    async def all_committed(self, members: int, within_s: float) -> None:
        """Wait until this many members have reported their commits, and check the stored offsets."""
        await self._until(lambda: len(self.committed) == members, within_s)
        for _, last, stored in self.committed:
            if stored != last:
                raise RuntimeError(f"offset {last} was committed, {stored} was read back")

    async def _until(self, condition: Callable[[], bool], within_s: float) -> None:
        async with asyncio.timeout(within_s):
            while not condition():
                self._changed.clear()
                await self._changed.wait()

    async def everything_is_read(self, within_s: float, processes: list[MemberProcess]) -> None:
        """Send a record to each partition, and wait until all of them are delivered."""
        self.reading.begin(time.monotonic())
        self.reading.awaited.update(self.reading.owner)
        self._system.produce(self._topic, range(self.reading.partitions))
        await self.all_read(within_s, processes)


async def measure_changes(
    system: GroupSystem, group: str, topic: str, plan: Plan, directory: Path
) -> Figures:
    """Make all changes of the plan in one consumer group, one after the other."""
    figures = Figures()
    watch = Watch(system, topic, plan.partitions)
    names = itertools.count(1)
    log = directory / f"{group}.log"

    async def start(name: str, count: int) -> MemberProcess:
        arguments = system.arguments(group, topic, name, count)
        return await MemberProcess.start(name, system.module, arguments, log, watch.on_line)

    crowd = await start("crowd", plan.members)

    @asynccontextmanager
    async def one_more() -> AsyncIterator[MemberProcess]:
        """Yield a member that has joined from its own process, and measure the first such arrival."""
        await asyncio.sleep(SETTLED_FOR_S)
        member = await start(f"single-{next(names)}", 1)
        try:
            part = plan.partitions // (plan.members + 1)
            # Lines that tell of the arrival may come before this one goes on: what they tell
            # must count already. When it began is corrected as soon as the member told.
            change = watch.reading.begin(time.monotonic(), joined=f"{member.name}-0", part=part)
            change.at_s = await member.tell("go")
            await watch.all_read(plan.within_s, [crowd, member])
            figures.took.setdefault("arrives", _took(change))
            await watch.everything_is_read(plan.within_s, [crowd, member])
            await asyncio.sleep(SETTLED_FOR_S)
            yield member
        finally:
            await member.end()

    async def gone(what: str, change: Change) -> None:
        await watch.all_read(plan.within_s, [crowd])
        figures.took[what] = _took(change)
        await watch.everything_is_read(plan.within_s, [crowd])

    canaries = asyncio.ensure_future(watch.canaries())
    try:
        watch.reading.begin(time.monotonic())
        await crowd.tell("go")
        await watch.balanced(plan.members, plan.within_s)
        await watch.all_read(plan.within_s, [crowd])
        await watch.everything_is_read(plan.within_s, [crowd])
        if plan.with_arrival:
            async with one_more() as member:
                change = watch.reading.begin(time.monotonic())
                change.at_s = await member.tell("leave")
                watch.reading.gone(f"{member.name}-0")
                await gone("leaves", change)
        deaths = {"is killed": signal.SIGKILL, "is frozen": signal.SIGSTOP}
        for what, number in deaths.items() if plan.with_deaths else ():
            async with one_more() as member:
                change = watch.reading.begin(time.monotonic())
                member.signal(number)
                watch.reading.gone(f"{member.name}-0")
                await gone(what, change)
        if plan.commits_s:
            await crowd.say(f"commit {plan.commits_s}")
            await asyncio.sleep(COMMITS_WARM_UP_S)  # The members do not count these commits.
            nodes_cpu_s = cpu_seconds(plan.node_pids)
            await watch.all_committed(plan.members, plan.within_s)
            commits = sum(count for count, _, _ in watch.committed)
            figures.commits_per_s = commits / plan.commits_s
            figures.nodes_cpu_us = (
                (cpu_seconds(plan.node_pids) - nodes_cpu_s) / max(1, commits) * 1e6
            )
    finally:
        canaries.cancel()
        await crowd.end()
    return figures


def _took(change: Change) -> Took:
    return Took(change.read_again_s - change.at_s, change.moved, change.stayed_worst_s)
