"""This workload runs consumer groups whose members join and leave.

Each member is its own process, and `group_faults` acts on it from outside, as on a node. A member
may be asked to leave, or may hang, freeze or crash. Some return under the same instance id.
`group_operator` inspects and changes the consumer groups meanwhile.

Invariant: `processes` holds every member's process that has not ended.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass, field
from typing import Final

from jepsen_like.sim.clients.client_adapter import client_environment, logged_in
from jepsen_like.sim.clients.coordinator_calls import CoordinatorCalls
from jepsen_like.sim.clients.group_member import PATTERN, TOPIC, GroupMember, Temper
from jepsen_like.sim.clients.group_tap import GroupTap
from jepsen_like.sim.clients.library_member import LibraryMember
from jepsen_like.sim.clients.raw_member import RawMember
from jepsen_like.sim.clients.recorder import Recorder
from jepsen_like.sim.clients.users import credential_of
from jepsen_like.sim.kafka.classic_member import ClassicMember
from jepsen_like.sim.kafka.client import KafkaClient
from jepsen_like.sim.kafka.polling_member import PollingMember
from jepsen_like.sim.options import SimOptions
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.fabric import Fabric
from jepsen_like.sim.ports.loop import SimLoop
from jepsen_like.sim.ports.network import SimNetwork
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.trace import Trace
from streamlog.client.transport import Environment

JOIN_WITHIN_S: Final = 1.0
AWAY_S: Final = (0.0, 1.5)
"""The range of the time for which a departed member stays away."""
STATIC_SHARE: Final = 0.4
RUDE_SHARE: Final = 0.4


@dataclass(slots=True)
class ClientProcess:
    """A client process holds its event loop, network, environment and tap."""

    name: str
    loop: SimLoop
    network: SimNetwork
    environment: Environment
    tap: GroupTap


@dataclass(slots=True)
class MemberProcess:
    """A member process is a client process that runs one member of a consumer group."""

    process: ClientProcess
    number: int
    temper: Temper
    member: GroupMember
    task: asyncio.Task[None]
    frozen: bool = False

    @property
    def member_id(self) -> str:
        """The member's current id in its consumer group."""
        return self.member.member_id


@dataclass(slots=True)
class GroupLoad:
    """This class starts, disturbs and replaces the members of all simulated consumer groups."""

    scheduler: Scheduler
    fabric: Fabric
    trace: Trace
    options: SimOptions
    addresses: list[str]
    recorder: Recorder
    loops: list[SimLoop] = field(default_factory=list)
    processes: list[MemberProcess] = field(default_factory=list)
    active: bool = False
    """Whether members that leave are replaced."""
    topic_id: int = 0
    """The id of the topic that the members read, or 0 until a member has learned it."""
    closed: dict[str, None] = field(default_factory=dict)
    """The consumer groups that no member may join at present."""
    _lives: int = 0
    _ended: list[GroupMember] = field(default_factory=list)

    @property
    def names(self) -> list[str]:
        """The names of the consumer groups that have members."""
        return [f"group{number}" for number in range(self.options.groups)]

    @property
    def defects(self) -> list[str]:
        """The defects that past and present members have found."""
        members = [*self._ended, *(each.member for each in self.processes)]
        return [defect for member in members for defect in member.defects]

    # Phases.

    def start(self) -> None:
        """Schedule the members' first joins."""
        if not self.options.groups:
            return
        self.active = True
        rng = self.scheduler.random("members")
        for group in self.names:
            for number in range(self.options.members):
                self._join_later(group, number, self._temper(group, number, rng), rng)

    def calm(self) -> None:
        """End all freezes and hangs, and stop replacing members that have left."""
        self.active = False
        for each in self.processes:
            self.thaw(each)
            each.member.hung_until_ms = float("-inf")

    def go(self) -> list[asyncio.Task[None]]:
        """Ask all members to leave, and return their tasks."""
        for each in self.processes:
            each.member.going = True
        return [each.task for each in self.processes]

    def living(self, group: str) -> list[MemberProcess]:
        """Return the processes of a consumer group's members."""
        return [each for each in self.processes if each.temper.group == group]

    # Members.

    def _temper(self, group: str, number: int, rng: random.Random) -> Temper:
        options = self.options
        by_pattern = rng.random() < 0.3
        return Temper(
            group=group,
            topics=() if by_pattern else (TOPIC,),
            pattern=PATTERN if by_pattern else "",
            instance_id=f"{group}-{number}" if rng.random() < STATIC_SHARE else "",
            assignor=rng.choice(["", "", "sticky", "range"]),
            session_ms=options.session_ms,
            rebalance_ms=options.rebalance_ms,
            tick_ms=rng.choice([60.0, 120.0, 250.0]),
            rude=rng.random() < RUDE_SHARE,
            library=rng.random() < options.library_share,
        )

    def _join_later(self, group: str, number: int, temper: Temper, rng: random.Random) -> None:
        self.scheduler.call_later(
            JOIN_WITHIN_S * rng.random(), lambda: self._join(group, number, temper)
        )

    def _join(self, group: str, number: int, temper: Temper) -> None:
        if not self.active:
            return
        if group in self.closed:
            self._come_back(number, temper)
            return
        self._lives += 1
        process = self.process(f"{group}m{number}.{self._lives}", "member", reads=temper.library)
        member = self._member(process, number, temper)
        task = process.loop.create_task(member.run())
        joined = MemberProcess(process, number, temper, member, task)
        self.processes.append(joined)
        task.add_done_callback(lambda _: self._left(joined))

    def _member(self, process: ClientProcess, number: int, temper: Temper) -> GroupMember:
        rng = self.scheduler.random(f"{process.name} load")
        is_classic = temper.group == self.options.classic_group
        if is_classic or self.options.speaks_kafka(number):
            client = KafkaClient(process.network, self.options, "member", rng)
            return (ClassicMember if is_classic else PollingMember)(temper, client, process.tap)
        if temper.library:
            bootstrap = ",".join(self.addresses)
            return LibraryMember(temper, bootstrap, process.environment, process.tap, rng)
        return RawMember(temper, self.calls(process), process.tap, rng)

    def _left(self, each: MemberProcess) -> None:
        """Replace a member whose task has ended, and record a defect if the task failed."""
        if each not in self.processes:
            return
        self._forget(each)
        if not each.task.cancelled() and (error := each.task.exception()) is not None:
            each.member.defects.append(f"{each.process.name} failed: {error!r}")
        self._come_back(each.number, each.temper)

    def _forget(self, each: MemberProcess) -> None:
        self.processes.remove(each)
        self._ended.append(each.member)

    def _come_back(self, number: int, temper: Temper) -> None:
        """Schedule a replacement for a member after a random delay."""
        low, high = AWAY_S
        away_s = low + (high - low) * self.scheduler.random(f"away {self._lives}").random()
        self.scheduler.call_later(away_s, lambda: self._join(temper.group, number, temper))

    # Faults of members.

    def freeze(self, each: MemberProcess, seconds: float) -> None:
        """Pause a member's process for `seconds`, like SIGSTOP."""
        each.frozen = True
        self.scheduler.pause(each.process.loop)
        self.fabric.pause(each.process.name)
        self.trace.add(each.process.name, f"is frozen for {seconds * 1000:.0f} ms")
        self.scheduler.call_later(seconds, lambda: self.thaw(each))

    def thaw(self, each: MemberProcess) -> None:
        """Resume a member's process, like SIGCONT."""
        if each.frozen and each in self.processes:
            each.frozen = False
            self.fabric.resume(each.process.name)
            self.scheduler.resume(each.process.loop)
            self.trace.add(each.process.name, "goes on")

    def crash(self, each: MemberProcess, *, silent: bool) -> None:
        """Kill a member's process. With `silent`, its host does not reset the connections."""
        self._forget(each)
        process = each.process
        self.scheduler.drop(process.loop)
        self.scheduler.bury([each])
        self.fabric.process_gone(process.network, power_cut=silent)
        self.trace.add(process.name, "dies silently" if silent else "dies")
        self._come_back(each.number, each.temper)

    # Processes.

    def process(self, name: str, user: str, *, reads: bool = False) -> ClientProcess:
        """Create a client process. `reads` says whether it reads the partitions that it is granted."""
        loop = self.scheduler.new_loop(name)
        self.loops.append(loop)
        network = SimNetwork(self.fabric, name, loop)
        clock = SimClock(loop)
        tap = GroupTap(name, self.recorder, clock, reads=reads)
        environment = client_environment(network, clock, self.scheduler.random(name), tap)
        environment = logged_in(environment, credential_of(self.options, user))
        return ClientProcess(name, loop, network, environment, tap)

    def calls(self, process: ClientProcess) -> CoordinatorCalls:
        """Return a raw client through which the process can call coordinators."""
        rng = self.scheduler.random(f"{process.name} calls")
        return CoordinatorCalls(process.environment, self.addresses, rng)

    def known_topic_id(self) -> int:
        """Return the id of the topic that the members read, or 0 if none has learned it yet."""
        if not self.topic_id:
            found = (each.process.tap.topic_id for each in self.processes)
            self.topic_id = next((topic_id for topic_id in found if topic_id), 0)
        return self.topic_id
