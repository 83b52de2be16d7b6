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
from replication.ports import Clock, Worker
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
class _Pending(Generic[Command]):
    """A submitted command and the future of its response."""

    command: Command
    answer: Future[object]
    appended: bool = False


@dataclass(slots=True)
class _Outcome(Generic[Command]):
    """The response to a command or its refusal, which is delivered once it is certain."""

    pending: _Pending[Command]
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
class _Batch(Generic[Command]):
    """An appended entry and the outcomes of the commands that wait for it."""

    proposal: Proposal
    outcomes: list[_Outcome[Command]]
    committed: bool = False


@dataclass(slots=True)
class _Speculation(Generic[State]):
    """The state that results once everything that this leader has appended is committed."""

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
        worker: Worker | None = None,
    ) -> None:
        """Create the runtime. `on_failure` is called once if the machine fails on this node.

        With a `worker`, snapshots are serialized and parsed off the event loop. Give one only if no
        part of a state is ever changed in place.
        """
        self._group, self._machine, self._codec, self._clock = group, machine, codec, clock
        self._limits = limits or RuntimeLimits()
        self._on_failure = on_failure
        self._applied = AppliedState(
            group, machine, codec, self._limits, worker or Worker(), self._failed
        )
        self._applied.subscribe(self)
        self._queue: deque[_Pending[Command]] = deque()
        self._parked: deque[_Batch[Command]] = deque()
        self._waiting: list[tuple[Position, Future[None]]] = []
        self._speculation: _Speculation[State] | None = None
        self._established: tuple[Term, Position] | None = None
        self._drain_scheduled = False
        self._stopped = False
        self._confirmations: dict[Task[None], None] = {}
        self._replacements = 0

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
        """Everything below this position is in `state`."""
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
        self._group.use_snapshots_of(self._applied)
        await self._applied.start()
        self._schedule_drain()

    async def stop(self) -> None:
        """Stop replaying the log, and fail all pending commands and reads."""
        self._stopped = True
        self._speculation = None
        await self._applied.stop()
        tasks = list(self._confirmations)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._refuse_queue(self._not_leader())
        while self._parked:
            self._fail_batch(self._parked.popleft(), self._lost())
        self._wake_waiting()

    async def execute(self, command: Command, timeout_ms: float) -> object:
        """Execute a command on the leader, and return the machine's response once it is certain.

        Raises the machine's own error if it refuses the command. NotLeader, Overloaded, DiskFull
        and StateMachineFailed mean that the command had no effect. After LeadershipLost,
        CommitTimedOut or StorageFailed, its outcome is unknown.
        """
        self._check_running()
        if self._group.role is not Role.LEADER:
            raise self._not_leader()
        if len(self._queue) >= self._limits.queued_commands:
            raise Overloaded(
                f"queue of commands of group {self._group.creation.group_id}",
                len(self._queue),
                self._limits.queued_commands,
            )
        loop = asyncio.get_running_loop()
        pending = _Pending(command, loop.create_future())
        self._queue.append(pending)
        self._schedule_drain()
        timer = loop.call_later(timeout_ms / 1_000, self._time_out, pending, timeout_ms)
        try:
            return await pending.answer
        finally:
            timer.cancel()

    def _time_out(self, pending: _Pending[Command], timeout_ms: float) -> None:
        """Fail a command that has timed out. If it is still queued, it will be skipped."""
        late = CommitTimedOut(self._group.creation.group_id, timeout_ms)
        _Outcome(pending, None, late if pending.appended else self._not_leader()).reply()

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
            if len(self._waiting) >= self._limits.queued_commands:
                raise Overloaded("queue of reads", len(self._waiting), self._limits.queued_commands)
            try:
                async with asyncio.timeout(timeout_ms / 1_000):
                    end = await self._group.read_barrier()
                    await self._applied_to(end)
            except TimeoutError:
                raise self._not_leader() from None
            self._check_running()
        return function(self._applied.state)

    # GroupObserver.

    def role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        del leader
        speculation = self._speculation
        if speculation is not None and (role is not Role.LEADER or speculation.term != term):
            self._speculation = None
        self._schedule_drain()

    def leadership_established(self, term: Term) -> None:
        del term
        self._schedule_drain()

    def committed(self, end: Position) -> None:
        del end
        self._applied.wake()

    def log_replaced(self) -> None:
        self._replacements += 1
        self._speculation = None
        self._applied.log_replaced()

    def membership_changed(self, membership: Membership, committed: bool) -> None:
        pass

    # AppliedListener.

    def records_applied(
        self, records: Sequence[tuple[Position, Record]], state: State, end: Position
    ) -> None:
        del records, state, end
        self._reply_to_applied()
        self._wake_waiting()
        if self._queue:
            self._schedule_drain()

    def state_replaced(self, state: State, end: Position) -> None:
        del state, end
        self._speculation = None
        self._reply_to_applied()
        self._wake_waiting()

    # The leader's side.

    def _schedule_drain(self) -> None:
        if not self._drain_scheduled:
            self._drain_scheduled = True
            asyncio.get_running_loop().call_soon(self._drain)

    def _drain(self) -> None:
        """Decide the queued commands, as far as the limits allow."""
        self._drain_scheduled = False
        if not self._queue:
            return
        if self._stopped or self._group.role is not Role.LEADER:
            self._refuse_queue(self._not_leader())
            return
        if self._applied.failure is not None:
            self._refuse_queue(self._applied.failure)
            return
        speculation = self._speculate()
        if speculation is None or len(self._parked) >= self._limits.parked_batches:
            return  # This runs again once the leader is established or records are applied.
        self._decide_batch(speculation)
        if self._queue:
            self._schedule_drain()

    def _speculate(self) -> _Speculation[State] | None:
        """Return this term's speculative state, or None until the earlier entries are replayed."""
        term = self._group.term
        if self._speculation is not None and self._speculation.term == term:
            return self._speculation
        if not self._group.established:
            return None
        if self._established is None or self._established[0] != term:
            self._established = (term, self._group.commit_end)
        # Above that position, only this runtime appends data entries in this term, and it has
        # appended none yet.
        if self._applied.end < self._established[1]:
            return None
        self._speculation = _Speculation(term, self._applied.state, self._applied.end)
        return self._speculation

    def _decide_batch(self, speculation: _Speculation[State]) -> None:
        """Decide the first queued commands, and append their records as one log entry."""
        base = self._group.log.end.end
        state, values, size_bytes = speculation.state, list[bytes](), 0
        outcomes: list[_Outcome[Command]] = []
        while self._queue and len(outcomes) < self._limits.batch_commands:
            if size_bytes >= self._limits.batch_bytes:
                break
            pending = self._queue.popleft()
            if pending.answer.done() and not pending.answer.cancelled():
                continue  # It timed out. A command whose caller was cancelled still runs.
            try:
                decision = self._machine.decide(state, pending.command)
                encoded = [self._machine.encode(record) for record in decision.records]
                if values and len(values) + len(encoded) > ENTRY_RECORDS_MAX:
                    self._queue.appendleft(pending)
                    break
                after = state
                for index, record in enumerate(decision.records, start=base + len(values)):
                    after = self._machine.replay(after, record, Position(index))
            except Exception as refusal:
                outcomes.append(_Outcome(pending, None, refusal))
                continue
            state = after
            values += encoded
            size_bytes += sum(len(value) for value in encoded)
            pending.appended = bool(encoded)
            outcomes.append(_Outcome(pending, decision.response, None))
        if values:
            self._append(speculation, base, state, values, outcomes)
        elif outcomes:
            self._confirm(speculation, outcomes)

    def _append(
        self,
        speculation: _Speculation[State],
        base: Position,
        state: State,
        values: list[bytes],
        outcomes: list[_Outcome[Command]],
    ) -> None:
        try:
            draft = self._codec.records(self._group.creation, values, self._clock.wall_ms())
            proposal = self._group.propose(draft)
        except Exception as error:
            for outcome in outcomes:
                outcome.pending.appended = False
                _Outcome(outcome.pending, None, error).reply()
            return
        invariant(proposal.base == base, "an entry went elsewhere", base=proposal.base)
        speculation.state, speculation.end = state, proposal.end
        batch = _Batch(proposal, outcomes)
        self._parked.append(batch)
        proposal.committed.add_done_callback(lambda done: self._proposal_ended(batch, done))

    def _proposal_ended(self, batch: _Batch[Command], done: Future[None]) -> None:
        """Handle the commit of an entry, or the end of the wait for it with an unknown outcome."""
        if batch not in self._parked:
            return
        error = LeadershipLost(self._group.creation.group_id, batch.proposal.term)
        failure = error if done.cancelled() else done.exception()
        if failure is None:
            batch.committed = True
            self._applied.wake()
            self._reply_to_applied()
            return
        self._parked.remove(batch)
        if self._speculation is not None and self._speculation.term == batch.proposal.term:
            self._speculation = None
        self._fail_batch(batch, failure if isinstance(failure, Exception) else error)
        self._schedule_drain()

    def _fail_batch(self, batch: _Batch[Command], error: Exception) -> None:
        """Fail a batch. Commands without records get NotLeader, as they certainly had no effect."""
        for outcome in batch.outcomes:
            failure = error if outcome.pending.appended else self._not_leader()
            _Outcome(outcome.pending, None, failure).reply()

    def _reply_to_applied(self) -> None:
        while self._parked:
            batch = self._parked[0]
            if not batch.committed or self._applied.end < batch.proposal.end:
                return
            self._parked.popleft()
            for outcome in batch.outcomes:
                outcome.reply()
            if self._queue:
                self._schedule_drain()

    def _confirm(self, speculation: _Speculation[State], outcomes: list[_Outcome[Command]]) -> None:
        """Reply to commands that appended nothing, once the state that they saw is confirmed."""
        task = start_background(
            self._confirmed(speculation.term, speculation.end, outcomes), "confirmation of commands"
        )
        self._confirmations[task] = None
        task.add_done_callback(lambda done: self._confirmation_ended(outcomes, done))

    def _confirmation_ended(self, outcomes: list[_Outcome[Command]], task: Task[None]) -> None:
        del self._confirmations[task]
        if task.cancelled():  # The runtime is stopping, and the task has not replied.
            for outcome in outcomes:
                _Outcome(outcome.pending, None, self._not_leader()).reply()

    async def _confirmed(
        self, term: Term, seen: Position, outcomes: list[_Outcome[Command]]
    ) -> None:
        failure: Exception | None = None
        replacements = self._replacements
        try:
            async with asyncio.timeout(self._limits.barrier_timeout_ms / 1_000):
                await self._group.read_barrier()
                await self._applied_to(seen)
            self._check_running()
            # The entries below `seen` are those that the decision saw only if neither the term nor
            # the log has been replaced.
            if self._group.term != term or self._replacements != replacements:
                failure = self._not_leader()
        except TimeoutError:
            failure = self._not_leader()
        except ReplicationError as error:
            failure = error
        for outcome in outcomes:
            if failure is None:
                outcome.reply()
            else:
                _Outcome(outcome.pending, None, failure).reply()

    # Waiting and failing.

    async def _applied_to(self, end: Position) -> None:
        """Wait until everything below `end` is replayed, or until the runtime has stopped."""
        if self._applied.end >= end or self._ended():
            return
        waiter: Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((end, waiter))
        await waiter

    def _wake_waiting(self) -> None:
        still: list[tuple[Position, Future[None]]] = []
        for end, waiter in self._waiting:
            if waiter.done():
                continue
            if self._applied.end >= end or self._ended():
                waiter.set_result(None)
            else:
                still.append((end, waiter))
        self._waiting = still

    def _ended(self) -> bool:
        return self._stopped or self._applied.failure is not None

    def _failed(self, failure: StateMachineFailed) -> None:
        """Fail everything that is pending, because the machine cannot continue on this node."""
        self._speculation = None
        self._refuse_queue(failure)
        while self._parked:
            self._fail_batch(self._parked.popleft(), self._lost())
        self._wake_waiting()
        if self._on_failure is not None:
            self._on_failure(failure)

    def _refuse_queue(self, error: Exception) -> None:
        while self._queue:
            _Outcome(self._queue.popleft(), None, error).reply()

    def _check_running(self) -> None:
        if self._applied.failure is not None:
            raise self._applied.failure
        if self._stopped:
            raise self._not_leader()

    def _not_leader(self) -> NotLeader:
        return NotLeader(self._group.creation.group_id, self._group.term, self._group.leader)

    def _lost(self) -> LeadershipLost:
        return LeadershipLost(self._group.creation.group_id, self._group.term)
