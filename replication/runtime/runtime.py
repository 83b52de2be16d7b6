"""Runs one replicated state machine on one Raft group.

    execute ─▶ queue ─▶ decide on the speculative state ─▶ one entry ─▶ commit ─▶ replay ─▶ reply

On every replica, `AppliedState` replays the committed log. On the leader, this module decides
commands against the speculative state, which is the committed state plus the records that the
leader has appended. The commands of one event loop iteration are batched into one entry.

Invariants:

1. A speculative state exists only while this node leads, an entry of its term is committed, and
   everything below that entry has been replayed. It is discarded when the node stops leading, and
   is later rebuilt from the committed state.
2. A reply is sent only when everything that the decision saw is committed and replayed here. A
   reply that does not depend on a new entry also waits for a read barrier (Raft thesis section
   6.4), so that a deposed leader cannot reply from stale state. This applies to refusals too.
3. A command whose entry was not appended fails with a definite error. A command whose entry was
   appended, but is not known to be committed, fails with an indefinite error.

The design follows Kafka's CoordinatorRuntime. Replies wait for the replay, and not only for the
commit, so that a caller can read its own write from `state`.
"""

from __future__ import annotations

import asyncio
from asyncio import Future, Task
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from replication.background import start_background
from replication.errors import (
    CommitTimedOut,
    LeadershipLost,
    NotLeader,
    Overloaded,
    ReplicationError,
    StateMachineFailed,
    invariant,
)
from replication.group import Proposal, ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock, ComputeWorker
from replication.raft.effects import Role
from replication.runtime.applied import AppliedListener, AppliedState
from replication.runtime.limits import ENTRY_RECORDS_MAX, RuntimeLimits
from replication.runtime.machine import StateMachine
from replication.types import Membership, NodeId, Position, Term

State = TypeVar("State")
Command = TypeVar("Command")
Record = TypeVar("Record")
Answer = TypeVar("Answer")


@dataclass(slots=True)
class _PendingCommand(Generic[Command]):
    """A submitted command and the future of its response."""

    command: Command
    answer: Future[object]
    appended: bool = False


@dataclass(slots=True)
class _CommandOutcome(Generic[Command]):
    """A command's response or error, which is held back until the state it was based on is committed."""

    pending: _PendingCommand[Command]
    response: object
    refusal: Exception | None

    def reply(self) -> None:
        if self.pending.answer.done():
            return
        if self.refusal is not None:
            self.pending.answer.set_exception(self.refusal)
        else:
            self.pending.answer.set_result(self.response)


@dataclass(slots=True)
class _CommandBatch(Generic[Command]):
    """The commands whose records went into one log entry, with their responses, awaiting its commit."""

    proposal: Proposal
    outcomes: list[_CommandOutcome[Command]]
    committed: bool = False


@dataclass(slots=True)
class _SpeculativeState(Generic[State]):
    """The leader's state with its uncommitted records applied, against which new commands are decided."""

    term: Term
    state: State
    end: Position
    """The exclusive end of the entries that this state includes."""


class StateMachineRuntime(Generic[State, Command, Record]):
    """Executes commands and reads on one state machine. Call it only on the node's event loop."""

    def __init__(
        self,
        group: ReplicatedGroup,
        machine: StateMachine[State, Command, Record],
        codec: EntryCodec,
        clock: Clock,
        *,
        limits: RuntimeLimits | None = None,
        on_failure: Callable[[StateMachineFailed], None] | None = None,
        worker: ComputeWorker | None = None,
    ) -> None:
        """Create the runtime. `on_failure` is called once if the machine fails on this node.

        With a `worker`, snapshots are serialized and parsed off the event loop. Give one only if no
        part of a state is ever changed in place.
        """
        self._group = group
        self._machine = machine
        self._codec = codec
        self._clock = clock
        self._limits = limits or RuntimeLimits()
        self._on_failure = on_failure
        self._applied = AppliedState(
            group, machine, codec, self._limits, worker or ComputeWorker(), self._on_machine_failed
        )
        self._applied.subscribe(self)
        self._command_queue: deque[_PendingCommand[Command]] = deque()
        self._unanswered_batches: deque[_CommandBatch[Command]] = deque()
        self._apply_waiters: list[tuple[Position, Future[None]]] = []
        self._cached_speculative_state: _SpeculativeState[State] | None = None
        self._first_commit_of_term: tuple[Term, Position] | None = None
        self._is_queue_drain_scheduled = False
        self._stopped = False
        self._read_barrier_tasks: dict[Task[None], None] = {}
        self._log_replacement_count = 0

    # The public interface.

    @property
    def group(self) -> ReplicatedGroup:
        """The Raft group on which the machine runs."""
        return self._group

    @property
    def state(self) -> State:
        """The committed state as this replica has replayed it."""
        return self._applied.state

    @property
    def applied(self) -> Position:
        """The log position below which all records are applied to `state`."""
        return self._applied.end

    @property
    def failure(self) -> StateMachineFailed | None:
        """The error that stopped the state machine on this node, or None."""
        return self._applied.failure

    def subscribe(self, listener: AppliedListener[State, Record]) -> None:
        """Register a listener, which is notified of everything that is applied from now on."""
        self._applied.subscribe(listener)

    async def start(self) -> None:
        """Restore the newest snapshot and follow the log. Raises StateMachineFailed."""
        self._group.add_observer(self)
        self._group.set_snapshot_source(self._applied)
        await self._applied.start()
        self._schedule_drain()

    async def stop(self) -> None:
        """Stop replaying the log, and fail all pending commands and reads."""
        self._stopped = True
        self._cached_speculative_state = None
        await self._applied.stop()
        tasks = list(self._read_barrier_tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._fail_queued_commands(self._not_leader_error())
        while self._unanswered_batches:
            self._fail_batch(self._unanswered_batches.popleft(), self._leadership_lost_error())
        self._wake_apply_waiters()

    async def execute(self, command: Command, timeout_ms: float) -> object:
        """Execute a command on the leader, and return its response once its records are applied.

        Raises the state machine's own error if the machine refuses the command. NotLeader, Overloaded,
        DiskFull and StateMachineFailed mean that the command had no effect. After LeadershipLost,
        CommitTimedOut or StorageFailed, the command's outcome is unknown.
        """
        self._check_running()
        if self._group.role is not Role.LEADER:
            raise self._not_leader_error()
        if len(self._command_queue) >= self._limits.queued_commands:
            raise Overloaded(
                f"queue of commands of group {self._group.creation.group_id}",
                len(self._command_queue),
                self._limits.queued_commands,
            )
        loop = asyncio.get_running_loop()
        pending_command = _PendingCommand(command, loop.create_future())
        self._command_queue.append(pending_command)
        self._schedule_drain()
        timer = loop.call_later(
            timeout_ms / 1_000, self._time_out_command, pending_command, timeout_ms
        )
        try:
            return await pending_command.answer
        finally:
            timer.cancel()

    def _time_out_command(
        self, pending_command: _PendingCommand[Command], timeout_ms: float
    ) -> None:
        """Fail a command that has timed out. If it is still queued, it will be skipped."""
        timeout_error = CommitTimedOut(self._group.creation.group_id, timeout_ms)
        _CommandOutcome(
            pending_command,
            None,
            timeout_error if pending_command.appended else self._not_leader_error(),
        ).reply()

    async def read(
        self, function: Callable[[State], Answer], timeout_ms: float, *, linearizable: bool = True
    ) -> Answer:
        """Evaluate a function on the committed state.

        With `linearizable`, the state includes everything that was committed before the call.
        Without it, any replica answers from what it has replayed so far.

        Raises NotLeader (also if a majority did not confirm in time), Overloaded or
        StateMachineFailed.
        """
        self._check_running()
        if linearizable:
            if len(self._apply_waiters) >= self._limits.queued_commands:
                raise Overloaded(
                    "queue of reads", len(self._apply_waiters), self._limits.queued_commands
                )
            try:
                async with asyncio.timeout(timeout_ms / 1_000):
                    commit_end = await self._group.read_barrier()
                    await self._wait_until_applied(commit_end)
            except TimeoutError:
                raise self._not_leader_error() from None
            self._check_running()
        return function(self._applied.state)

    # GroupObserver.

    def on_role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        del leader
        speculative_state = self._cached_speculative_state
        if speculative_state is not None and (
            role is not Role.LEADER or speculative_state.term != term
        ):
            self._cached_speculative_state = None
        self._schedule_drain()

    def on_leadership_established(self, term: Term) -> None:
        del term
        self._schedule_drain()

    def on_commit_advanced(self, end: Position) -> None:
        del end
        self._applied.wake()

    def on_log_replaced(self) -> None:
        self._log_replacement_count += 1
        self._cached_speculative_state = None
        self._applied.on_log_replaced()

    def on_membership_changed(self, membership: Membership, committed: bool) -> None:
        pass

    # AppliedListener.

    def on_records_applied(
        self, records: Sequence[tuple[Position, Record]], state: State, end: Position
    ) -> None:
        del records, state, end
        self._reply_to_applied_batches()
        self._wake_apply_waiters()
        if self._command_queue:
            self._schedule_drain()

    def on_state_replaced(self, state: State, end: Position) -> None:
        del state, end
        self._cached_speculative_state = None
        self._reply_to_applied_batches()
        self._wake_apply_waiters()

    # The leader's side.

    def _schedule_drain(self) -> None:
        if not self._is_queue_drain_scheduled:
            self._is_queue_drain_scheduled = True
            asyncio.get_running_loop().call_soon(self._drain_queue)

    def _drain_queue(self) -> None:
        """Run the next batch of queued commands, unless too many batches already await their commit."""
        self._is_queue_drain_scheduled = False
        if not self._command_queue:
            return
        if self._stopped or self._group.role is not Role.LEADER:
            self._fail_queued_commands(self._not_leader_error())
            return
        if self._applied.failure is not None:
            self._fail_queued_commands(self._applied.failure)
            return
        speculative_state = self._speculative_state()
        if (
            speculative_state is None
            or len(self._unanswered_batches) >= self._limits.parked_batches
        ):
            return  # This runs again once the leader is established or records are applied.
        self._decide_batch(speculative_state)
        if self._command_queue:
            self._schedule_drain()

    def _speculative_state(self) -> _SpeculativeState[State] | None:
        """Return the state that includes this leader's uncommitted records.

        Return None until a new leader has replayed all entries of earlier terms.
        """
        term = self._group.term
        if (
            self._cached_speculative_state is not None
            and self._cached_speculative_state.term == term
        ):
            return self._cached_speculative_state
        if not self._group.is_established_leader:
            return None
        if self._first_commit_of_term is None or self._first_commit_of_term[0] != term:
            self._first_commit_of_term = (term, self._group.commit_end)
        # Above that position, only this runtime appends data entries in this term, and it has
        # appended none yet.
        if self._applied.end < self._first_commit_of_term[1]:
            return None
        self._cached_speculative_state = _SpeculativeState(
            term, self._applied.state, self._applied.end
        )
        return self._cached_speculative_state

    def _decide_batch(self, speculative_state: _SpeculativeState[State]) -> None:
        """Run the oldest queued commands through the state machine, and propose their records as one entry.

        If they produce no records, they are answered once a majority has confirmed this leader.
        """
        base_position = self._group.log.end.end
        state = speculative_state.state
        batch_records = list[bytes]()
        size_bytes = 0
        outcomes: list[_CommandOutcome[Command]] = []
        while self._command_queue and len(outcomes) < self._limits.batch_commands:
            if size_bytes >= self._limits.batch_bytes:
                break
            pending_command = self._command_queue.popleft()
            if pending_command.answer.done() and not pending_command.answer.cancelled():
                continue  # It timed out. A command whose caller was cancelled still runs.
            try:
                decision = self._machine.decide(state, pending_command.command)
                encoded_records = [self._machine.encode(record) for record in decision.records]
                if batch_records and len(batch_records) + len(encoded_records) > ENTRY_RECORDS_MAX:
                    self._command_queue.appendleft(pending_command)
                    break
                next_state = state
                for record_position, record in enumerate(
                    decision.records, start=base_position + len(batch_records)
                ):
                    next_state = self._machine.replay(next_state, record, Position(record_position))
            except Exception as refusal:
                outcomes.append(_CommandOutcome(pending_command, None, refusal))
                continue
            state = next_state
            batch_records += encoded_records
            size_bytes += sum(len(value) for value in encoded_records)
            pending_command.appended = bool(encoded_records)
            outcomes.append(_CommandOutcome(pending_command, decision.response, None))
        if batch_records:
            self._propose_batch(speculative_state, base_position, state, batch_records, outcomes)
        elif outcomes:
            self._start_read_barrier_task(speculative_state, outcomes)

    def _propose_batch(
        self,
        speculative_state: _SpeculativeState[State],
        base_position: Position,
        state_after_batch: State,
        encoded_records: list[bytes],
        outcomes: list[_CommandOutcome[Command]],
    ) -> None:
        try:
            draft = self._codec.records(
                self._group.creation, encoded_records, self._clock.wall_ms()
            )
            proposal = self._group.propose(draft)
        except Exception as error:
            for outcome in outcomes:
                outcome.pending.appended = False
                _CommandOutcome(outcome.pending, None, error).reply()
            return
        invariant(proposal.base == base_position, "an entry went elsewhere", base=proposal.base)
        speculative_state.state, speculative_state.end = state_after_batch, proposal.end
        batch = _CommandBatch(proposal, outcomes)
        self._unanswered_batches.append(batch)
        proposal.committed.add_done_callback(
            lambda commit_future: self._on_proposal_ended(batch, commit_future)
        )

    def _on_proposal_ended(
        self, batch: _CommandBatch[Command], commit_future: Future[None]
    ) -> None:
        """Handle the commit of a batch's log entry, or fail its commands if the outcome is unknown."""
        if batch not in self._unanswered_batches:
            return
        leadership_lost_error = LeadershipLost(self._group.creation.group_id, batch.proposal.term)
        failure = leadership_lost_error if commit_future.cancelled() else commit_future.exception()
        if failure is None:
            batch.committed = True
            self._applied.wake()
            self._reply_to_applied_batches()
            return
        self._unanswered_batches.remove(batch)
        if (
            self._cached_speculative_state is not None
            and self._cached_speculative_state.term == batch.proposal.term
        ):
            self._cached_speculative_state = None
        self._fail_batch(
            batch, failure if isinstance(failure, Exception) else leadership_lost_error
        )
        self._schedule_drain()

    def _fail_batch(self, batch: _CommandBatch[Command], error: Exception) -> None:
        """Fail the commands of a batch with `error`.

        Commands that appended no records get NotLeader instead, because they certainly had no effect.
        """
        for outcome in batch.outcomes:
            failure = error if outcome.pending.appended else self._not_leader_error()
            _CommandOutcome(outcome.pending, None, failure).reply()

    def _reply_to_applied_batches(self) -> None:
        while self._unanswered_batches:
            batch = self._unanswered_batches[0]
            if not batch.committed or self._applied.end < batch.proposal.end:
                return
            self._unanswered_batches.popleft()
            for outcome in batch.outcomes:
                outcome.reply()
            if self._command_queue:
                self._schedule_drain()

    def _start_read_barrier_task(
        self, speculative_state: _SpeculativeState[State], outcomes: list[_CommandOutcome[Command]]
    ) -> None:
        """Start a task that replies to commands which appended no records.

        The task first confirms that this node still leads, and that the state which the commands saw is
        committed.
        """
        task = start_background(
            self._reply_after_read_barrier(speculative_state.term, speculative_state.end, outcomes),
            "confirmation of commands",
        )
        self._read_barrier_tasks[task] = None
        task.add_done_callback(
            lambda finished_task: self._on_read_barrier_task_done(outcomes, finished_task)
        )

    def _on_read_barrier_task_done(
        self, outcomes: list[_CommandOutcome[Command]], task: Task[None]
    ) -> None:
        del self._read_barrier_tasks[task]
        if task.cancelled():  # The runtime is stopping, and the task has not replied.
            for outcome in outcomes:
                _CommandOutcome(outcome.pending, None, self._not_leader_error()).reply()

    async def _reply_after_read_barrier(
        self, term: Term, observed_end: Position, outcomes: list[_CommandOutcome[Command]]
    ) -> None:
        failure: Exception | None = None
        replacement_count = self._log_replacement_count
        try:
            async with asyncio.timeout(self._limits.barrier_timeout_ms / 1_000):
                await self._group.read_barrier()
                await self._wait_until_applied(observed_end)
            self._check_running()
            # The entries below `observed_end` are those that the decision saw only if neither the term nor
            # the log has been replaced.
            if self._group.term != term or self._log_replacement_count != replacement_count:
                failure = self._not_leader_error()
        except TimeoutError:
            failure = self._not_leader_error()
        except ReplicationError as error:
            failure = error
        for outcome in outcomes:
            if failure is None:
                outcome.reply()
            else:
                _CommandOutcome(outcome.pending, None, failure).reply()

    # Waiting and failing.

    async def _wait_until_applied(self, end: Position) -> None:
        """Wait until everything below `end` is replayed, or until the runtime has stopped."""
        if self._applied.end >= end or self._has_ended():
            return
        waiter: Future[None] = asyncio.get_running_loop().create_future()
        self._apply_waiters.append((end, waiter))
        await waiter

    def _wake_apply_waiters(self) -> None:
        remaining_waiters: list[tuple[Position, Future[None]]] = []
        for end, waiter in self._apply_waiters:
            if waiter.done():
                continue
            if self._applied.end >= end or self._has_ended():
                waiter.set_result(None)
            else:
                remaining_waiters.append((end, waiter))
        self._apply_waiters = remaining_waiters

    def _has_ended(self) -> bool:
        return self._stopped or self._applied.failure is not None

    def _on_machine_failed(self, failure: StateMachineFailed) -> None:
        """Fail everything that is pending, because the machine cannot continue on this node."""
        self._cached_speculative_state = None
        self._fail_queued_commands(failure)
        while self._unanswered_batches:
            self._fail_batch(self._unanswered_batches.popleft(), self._leadership_lost_error())
        self._wake_apply_waiters()
        if self._on_failure is not None:
            self._on_failure(failure)

    def _fail_queued_commands(self, error: Exception) -> None:
        while self._command_queue:
            _CommandOutcome(self._command_queue.popleft(), None, error).reply()

    def _check_running(self) -> None:
        if self._applied.failure is not None:
            raise self._applied.failure
        if self._stopped:
            raise self._not_leader_error()

    def _not_leader_error(self) -> NotLeader:
        return NotLeader(self._group.creation.group_id, self._group.term, self._group.leader)

    def _leadership_lost_error(self) -> LeadershipLost:
        return LeadershipLost(self._group.creation.group_id, self._group.term)
