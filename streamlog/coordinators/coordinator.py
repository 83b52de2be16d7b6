"""A replica of an internal topic's partition, which coordinates its keys while it leads.

Every replica replays the log. A leader begins to coordinate once it has applied everything that was
committed before its term, and discards its leader state when it steps down.

A command is answered only when everything that it depends on is committed. A query passes a read
barrier, so a deposed coordinator that has not noticed its deposition answers nobody.

Invariant: `_leader_state` exists only during a term in which this replica leads.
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
from replication.ports import Clock, ComputeWorker
from replication.raft.effects import Role
from replication.runtime.limits import RuntimeLimits
from replication.runtime.machine import StateMachine
from replication.runtime.runtime import StateMachineRuntime
from replication.tasks import TaskOwner
from replication.types import Membership, NodeId, Position, Term
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings

READ_BARRIER_RETRY_MS: Final = 100
"""How long a new leader waits before it retries its first read barrier."""


class LeaderState(Protocol):
    """The state that a leader keeps in memory for one term, such as timers and streams."""

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        """Return the background tasks that run for as long as this node leads."""
        ...

    def end(self, reason: Exception) -> None:
        """Release everything, because this node no longer leads."""
        ...


StateT = TypeVar("StateT")
CommandT = TypeVar("CommandT")
RecordT = TypeVar("RecordT")
LeadingT = TypeVar("LeadingT", bound=LeaderState)
Answer = TypeVar("Answer")


class PartitionCoordinator(ABC, Generic[StateT, CommandT, RecordT, LeadingT]):
    """The base class of a coordinator, which serves the keys of one partition.

    Calls raise the state machine's errors, or a ReplicationError such as NotLeader. While a new
    leader is starting, they raise StreamlogError(LEADER_NOT_AVAILABLE).
    """

    def __init__(
        self,
        group: ReplicatedGroup,
        machine: StateMachine[StateT, CommandT, RecordT],
        codec: EntryCodec,
        clock: Clock,
        settings: LiveSettings,
        worker: ComputeWorker | None = None,
    ) -> None:
        """Create the coordinator of one partition's replica, `group`, without starting it.

        If a `worker` is given, snapshots are encoded on it, off the event loop. Pass one if the state is
        large and fully immutable.
        """
        self.group = group
        self._clock = clock
        self._settings = settings
        self._runtime = StateMachineRuntime(
            group,
            machine,
            codec,
            clock,
            limits=RuntimeLimits(
                parked_batches=1,  # Commands that arrive during a commit share the next entry.
                snapshot_bytes=settings.current.snapshot_bytes,
                snapshot_records=settings.current.snapshot_records,
            ),
            on_failure=self._step_down_and_report,
            worker=worker,
        )
        self._runtime.subscribe(self)
        self._tasks = TaskOwner(self.on_task_failed)
        self._leader_state: LeadingT | None = None
        self._leader_term = Term(0)
        self._leader_tasks: list[Task[None]] = []

    # Methods that each subclass implements.

    @abstractmethod
    def create_leader_state(self) -> LeadingT:
        """Create the leader state. Everything committed before this term has been applied."""

    @abstractmethod
    def update_leader_state(
        self, leader_state: LeadingT, records: Sequence[RecordT], state: StateT
    ) -> None:
        """Update the leader state for newly committed records, which produced `state`."""

    @abstractmethod
    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        """Report that this replica can no longer replay the log."""

    @abstractmethod
    def on_task_failed(self, error: BaseException) -> None:
        """Report an unexpected exception in a background task."""

    # Methods that all coordinators share.

    async def start(self) -> None:
        """Replay the log, and coordinate whenever this replica leads. Raises StateMachineFailed."""
        await self._runtime.start()
        self.group.add_observer(self)
        if self.group.is_established_leader:
            self.on_leadership_established(self.group.term)

    async def stop(self) -> None:
        """Stop coordinating and stop replaying the log."""
        self._step_down()
        await self._tasks.stop()
        await self._runtime.stop()

    @property
    def is_leading(self) -> bool:
        """Whether this replica is coordinating its keys now."""
        return self._leader_state is not None

    @property
    def term(self) -> Term:
        """The replica's current Raft term."""
        return self.group.term

    @property
    def state(self) -> StateT:
        """The committed state, as far as this replica has replayed it."""
        return self._runtime.state

    @property
    def applied_end(self) -> Position:
        """The exclusive end of the entries that `state` includes."""
        return self._runtime.applied

    def leader_state(self) -> LeadingT:
        """Return the leader state.

        Raises NotLeader, or LEADER_NOT_AVAILABLE while a new leader is starting.
        """
        if self._leader_state is not None:
            return self._leader_state
        if self._runtime.failure is not None:
            raise self._runtime.failure
        if self.group.role is not Role.LEADER:
            raise self.not_leader_error()
        raise StreamlogError(
            Reason.LEADER_NOT_AVAILABLE,
            "the coordinator has just been elected and is still starting",
            retry_after_ms=50,
        )

    async def execute(self, command: CommandT) -> object:
        """Run a command, and return its response once everything it read and wrote is committed."""
        self.leader_state()
        return await self._runtime.execute(command, self._timeout_ms())

    async def read(self, function: Callable[[StateT], Answer]) -> Answer:
        """Evaluate a function on a state that includes everything committed before the call."""
        self.leader_state()
        return await self._runtime.read(function, self._timeout_ms())

    def not_leader_error(self) -> NotLeader:
        """Return a NotLeader error that names the leader, if it is known."""
        return NotLeader(self.group.creation.group_id, self.group.term, self.group.leader)

    # AppliedListener.

    def on_records_applied(
        self, records: Sequence[tuple[Position, RecordT]], state: StateT, end: Position
    ) -> None:
        del end
        if self._leader_state is not None and records:
            self.update_leader_state(self._leader_state, [record for _, record in records], state)

    def on_state_replaced(self, state: StateT, end: Position) -> None:
        del state, end
        self._step_down()

    # GroupObserver.

    def on_role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        del leader
        if role is not Role.LEADER or self._leader_term != term:
            self._step_down()

    def on_leadership_established(self, term: Term) -> None:
        self._tasks.start(self._start_leading(term), "begin to coordinate")

    def on_commit_advanced(self, end: Position) -> None:
        pass

    def on_log_replaced(self) -> None:
        self._step_down()

    def on_membership_changed(self, membership: Membership, committed: bool) -> None:
        pass

    # Leading.

    async def _start_leading(self, term: Term) -> None:
        """Start coordinating once everything committed before this term is applied."""
        while self._leads_in(term):
            try:
                await self._runtime.read(lambda _: None, self._timeout_ms())
            except StateMachineFailed:
                return
            except ReplicationError:
                await asyncio.sleep(READ_BARRIER_RETRY_MS / 1_000)
                continue
            break
        if self._leader_state is not None or not self._leads_in(term):
            return
        leader_state = self._leader_state = self.create_leader_state()
        self._leader_term = term
        started_tasks = [
            self._tasks.start(background_coroutine, "duty of a coordinator")
            for background_coroutine in leader_state.background_tasks()
        ]
        self._leader_tasks = [task for task in started_tasks if task is not None]

    def _leads_in(self, term: Term) -> bool:
        return self.group.role is Role.LEADER and self.group.term == term

    def _step_down(self) -> None:
        leader_state = self._leader_state
        self._leader_state = None
        leader_tasks = self._leader_tasks
        self._leader_tasks = []
        for task in leader_tasks:
            task.cancel()
        if leader_state is not None:
            leader_state.end(self.not_leader_error())

    def _step_down_and_report(self, failure: StateMachineFailed) -> None:
        self._step_down()
        self.on_machine_failed(failure)

    def _timeout_ms(self) -> int:
        return self._settings.current.request_timeout_ms
