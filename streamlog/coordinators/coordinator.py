"""One replica of a partition of an internal topic, and while it leads, the coordinator of its keys.

Every replica replays the log. When this one leads and has applied all that was committed before its
term, it begins to coordinate (`begin`), and throws what it kept for that away when it leads no more.
Commands go through the runtime, which answers when all they saw is committed; questions go through a
read barrier, so that a coordinator that was deposed and does not know it answers nobody.

Invariant: `_lead` exists only in a term in which this replica leads.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from asyncio import Task
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, Generic, Protocol, TypeVar

from replication.errors import NotLeader, ReplicationError, StateMachineFailed
from replication.group import ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock
from replication.raft.effects import Role
from replication.runtime.limits import RuntimeLimits
from replication.runtime.machine import StateMachine
from replication.runtime.runtime import StateMachineRuntime
from replication.tasks import TaskOwner
from replication.types import Membership, NodeId, Offset, Term
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings

LEAD_RETRY_MS: Final = 100
"""Until a new leader asks again for what was committed before it."""


class Leading(Protocol):
    """What a leader knows beside the log, for one term: timers, streams."""

    def duties(self) -> Sequence[Coroutine[Any, Any, None]]:
        """Work that runs for as long as this node leads."""
        ...

    def end(self, reason: Exception) -> None:
        """This node leads no more."""
        ...


StateT = TypeVar("StateT")
CommandT = TypeVar("CommandT")
RecordT = TypeVar("RecordT")
LeadingT = TypeVar("LeadingT", bound=Leading)
Answer = TypeVar("Answer")


class Coordinator(ABC, Generic[StateT, CommandT, RecordT, LeadingT]):
    """The keys of one partition. Calls raise what the state machine refuses with, ReplicationError
    (NotLeader), and StreamlogError(LEADER_NOT_AVAILABLE) while a new leader begins."""

    def __init__(
        self,
        group: ReplicatedGroup,
        machine: StateMachine[StateT, CommandT, RecordT],
        codec: EntryCodec,
        clock: Clock,
        settings: LiveSettings,
    ) -> None:
        self.group = group
        self._clock, self._settings = clock, settings
        self._runtime = StateMachineRuntime(
            group,
            machine,
            codec,
            clock,
            limits=RuntimeLimits(
                parked_batches=1,  # Group commit: what comes meanwhile shares the next entry.
                snapshot_bytes=settings.now.snapshot_bytes,
                snapshot_records=settings.now.snapshot_records,
            ),
            on_failure=self._machine_failed,
        )
        self._runtime.subscribe(self)
        self._tasks = TaskOwner(self.task_failed)
        self._lead: LeadingT | None = None
        self._lead_term = Term(0)
        self._duties: list[Task[None]] = []

    # What each kind of coordinator says.

    @abstractmethod
    def begin(self) -> LeadingT:
        """This replica leads, and has applied all that was committed before its term."""

    @abstractmethod
    def follow(self, leading: LeadingT, records: Sequence[RecordT], state: StateT) -> None:
        """While it leads, these committed records led to `state`."""

    @abstractmethod
    def machine_failed(self, failure: StateMachineFailed) -> None:
        """The log can not be replayed here any more."""

    @abstractmethod
    def task_failed(self, error: BaseException) -> None:
        """A duty ended by a defect."""

    # For all of them.

    async def start(self) -> None:
        """Replay, follow, and lead when it is this replica's turn. Raises StateMachineFailed."""
        await self._runtime.start()
        self.group.add_observer(self)
        if self.group.established:
            self.leadership_established(self.group.term)

    async def stop(self) -> None:
        """End what leading began, follow no more."""
        self._step_down()
        await self._tasks.stop()
        await self._runtime.stop()

    @property
    def leads(self) -> bool:
        """It coordinates its keys now."""
        return self._lead is not None

    @property
    def term(self) -> Term:
        """Of the replica."""
        return self.group.term

    @property
    def state(self) -> StateT:
        """What is committed, as this replica has replayed it."""
        return self._runtime.state

    @property
    def applied(self) -> Offset:
        """Everything below this offset is in `state`."""
        return self._runtime.applied

    def leading(self) -> LeadingT:
        """Raises NotLeader, or LEADER_NOT_AVAILABLE while a new leader begins."""
        if self._lead is not None:
            return self._lead
        if self._runtime.failure is not None:
            raise self._runtime.failure
        if self.group.role is not Role.LEADER:
            raise self.not_leader()
        raise StreamlogError(
            Reason.LEADER_NOT_AVAILABLE,
            "the coordinator has just been elected and begins to lead",
            retry_after_ms=50,
        )

    async def execute(self, command: CommandT) -> object:
        """Decide on a command; its response, when all it saw and did is committed."""
        self.leading()
        return await self._runtime.execute(command, self._timeout_ms())

    async def read(self, function: Callable[[StateT], Answer]) -> Answer:
        """Evaluate a function on a state that holds all that was committed before the call."""
        self.leading()
        return await self._runtime.read(function, self._timeout_ms())

    def not_leader(self) -> NotLeader:
        """With the leader, as far as it is known."""
        return NotLeader(self.group.creation.group_id, self.group.term, self.group.leader)

    # AppliedListener.

    def records_applied(
        self, records: Sequence[tuple[Offset, RecordT]], state: StateT, end: Offset
    ) -> None:
        del end
        if self._lead is not None and records:
            self.follow(self._lead, [record for _, record in records], state)

    def state_replaced(self, state: StateT, end: Offset) -> None:
        del state, end
        self._step_down()

    # GroupObserver.

    def role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        del leader
        if role is not Role.LEADER or self._lead_term != term:
            self._step_down()

    def leadership_established(self, term: Term) -> None:
        self._tasks.start(self._begin(term), "begin to coordinate")

    def committed(self, end: Offset) -> None:
        pass

    def log_replaced(self) -> None:
        self._step_down()

    def membership_changed(self, membership: Membership, committed: bool) -> None:
        pass

    # Leading.

    async def _begin(self, term: Term) -> None:
        """Coordinate, as soon as all that was committed before this term is applied."""
        while self._leads_in(term):
            try:
                await self._runtime.read(lambda _: None, self._timeout_ms())
            except StateMachineFailed:
                return
            except ReplicationError:
                await asyncio.sleep(LEAD_RETRY_MS / 1_000)
                continue
            break
        if self._lead is not None or not self._leads_in(term):
            return
        lead = self._lead = self.begin()
        self._lead_term = term
        started = [self._tasks.start(duty, "duty of a coordinator") for duty in lead.duties()]
        self._duties = [task for task in started if task is not None]

    def _leads_in(self, term: Term) -> bool:
        return self.group.role is Role.LEADER and self.group.term == term

    def _step_down(self) -> None:
        lead, self._lead = self._lead, None
        duties, self._duties = self._duties, []
        for task in duties:
            task.cancel()
        if lead is not None:
            lead.end(self.not_leader())

    def _machine_failed(self, failure: StateMachineFailed) -> None:
        self._step_down()
        self.machine_failed(failure)

    def _timeout_ms(self) -> int:
        return self._settings.now.request_timeout_ms
