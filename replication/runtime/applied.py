"""The committed side of the runtime: it applies committed records to the state machine.

This runs on every replica, including learners. One task reads committed entries in order, replays
their records and takes snapshots. It yields to the event loop after each chunk.

The leader replays each record a second time here, having replayed it once when it decided the
command. For a commit of one consumer offset, that costs 20 µs, while replicating it costs 1,000 µs.
In return, the leader serves state that was read from its log, as on every follower. A record that
does not read back as it was written is thus detected immediately, and not by the next leader.

Invariant: `state` is the fold of `replay` over the committed records below `end`. `end` never
decreases, except when a snapshot install has replaced the log.

Invariant: a record is never skipped. A failure to read, decode or replay stops the state machine
permanently, with the reason in `failure`. Damage to the local disk is the exception: the task waits
while the log's owner, which has been notified, repairs it from a peer.
"""

from __future__ import annotations

import asyncio
from asyncio import Task
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Generic, Protocol, TypeVar

from replication.background import is_defect, start_background
from replication.errors import DiskFull, LogCorrupt, StateMachineFailed, invariant
from replication.group import ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import ComputeWorker
from replication.runtime.limits import RuntimeLimits
from replication.runtime.machine import StateMachine
from replication.types import LogPosition, Position, Term
from replication.wakeup import Wakeup

State = TypeVar("State")
StateSeen = TypeVar("StateSeen", contravariant=True)
Record = TypeVar("Record")
RecordSeen = TypeVar("RecordSeen", contravariant=True)


REPAIR_PAUSE_MS: Final = 100.0
"""How long to wait before trying again to read damaged entries."""


class AppliedListener(Protocol[StateSeen, RecordSeen]):
    """A listener for the committed records that a state machine has applied.

    Its methods are called synchronously and in log order, and must not block or raise.
    """

    def on_records_applied(
        self, records: Sequence[tuple[Position, RecordSeen]], state: StateSeen, end: Position
    ) -> None:
        """Handle committed records that resulted in `state`. Everything below `end` is applied.

        `records` is empty if only control entries were applied.
        """
        ...

    def on_state_replaced(self, state: StateSeen, end: Position) -> None:
        """Handle a state restored from a snapshot, which may skip any number of records."""
        ...


class AppliedState(Generic[State, Record]):
    """Maintains a state machine's committed state by replaying its group's log."""

    def __init__(
        self,
        group: ReplicatedGroup,
        machine: StateMachine[State, Any, Record],
        codec: EntryCodec,
        limits: RuntimeLimits,
        worker: ComputeWorker,
        on_failure: Callable[[StateMachineFailed], None],
    ) -> None:
        self._group = group
        self._machine = machine
        self._codec = codec
        self._limits = limits
        self._worker = worker
        self._on_failure = on_failure
        self.state: State = machine.initial()
        self.end = Position(0)
        self._last_applied_term = Term(0)
        self.failure: StateMachineFailed | None = None
        self._listeners: list[AppliedListener[State, Record]] = []
        self._replay_wakeup = Wakeup()
        self._is_log_replaced = False
        self._log_replacement_count = 0
        self._needs_install = False
        """Whether the snapshot is damaged, so that replay must wait for a snapshot install."""
        self._snapshot_end = Position(0)
        self._is_snapshot_requested = False
        """Whether a snapshot must be saved from memory, because the stored snapshot or log is damaged."""
        self._bytes_since_snapshot = self._snapshot_size_bytes = 0
        self._records_since_snapshot = 0
        self._task: Task[None] | None = None

    def subscribe(self, listener: AppliedListener[State, Record]) -> None:
        """Register a listener, which is notified of everything that is applied from now on."""
        self._listeners.append(listener)

    async def start(self) -> None:
        """Restore the newest snapshot and start replaying. Raises StateMachineFailed."""
        try:
            await self._restore_snapshot()
        except Exception as error:
            raise self._record_failure(error) from error
        self._task = start_background(self._replay_forever(), "replay of a state machine")

    async def stop(self) -> None:
        """Stop replaying. The state keeps its current value."""
        if self._task is None:
            return
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    def wake(self) -> None:
        """Wake the replay task, for example because the commit position has advanced."""
        self._replay_wakeup.notify()

    def on_log_replaced(self) -> None:
        """Handle a snapshot install, by restoring the state from the new log's snapshot.

        The present state is kept instead if the new log contains the entries that produced it.
        """
        self._is_log_replaced = True
        self._log_replacement_count += 1
        self.wake()

    def save_snapshot_soon(self, end_position: Position) -> bool:
        """Schedule a snapshot. See `SnapshotSource.save_snapshot_soon`."""
        is_replay_running = self._task is not None and not self._task.done()
        if not is_replay_running or self._needs_install or self.end < end_position:
            return False
        self._is_snapshot_requested = True
        self.wake()
        return True

    async def _replay_forever(self) -> None:
        try:
            while True:
                if self._is_log_replaced:
                    await self._restore_snapshot()
                elif self._needs_install:
                    await self._replay_wakeup.wait()
                elif self._is_snapshot_requested:
                    await self._save_snapshot()
                elif self.end < self._group.commit_end:
                    await self._apply_chunk()
                    await asyncio.sleep(0)
                else:
                    await self._replay_wakeup.wait()
        except Exception as error:
            self._on_failure(self.failure or self._record_failure(error))
            if is_defect(error):
                raise

    def _record_failure(self, error: Exception) -> StateMachineFailed:
        self.failure = StateMachineFailed(self._group.creation.group_id, self.end, error)
        return self.failure

    def _matches_new_log(self) -> bool:
        """Return whether a newly installed log contains the entries that produced the current state.

        By Raft's log matching property, that is so if the new log has the same term at the last applied
        position. The state is then kept, because restoring the new log's snapshot would show readers an
        older state.
        """
        return (
            self._is_log_replaced and self._group.log.term_at(self.end) == self._last_applied_term
        )

    async def _restore_snapshot(self) -> None:
        """Load the newest snapshot, or the initial state if the log was never trimmed."""
        if self._matches_new_log():
            self._needs_install = self._is_log_replaced = False
            return
        initial_replacement_count = self._log_replacement_count
        try:
            snapshot = await self._group.log.load_snapshot()
        except LogCorrupt:
            if initial_replacement_count == self._log_replacement_count:
                group = self._group
                if not group.log.needs_install and len(group.membership.replicas()) == 1:
                    raise
                # A snapshot install will bring another snapshot. Do not wait for it here, because
                # it may depend on what the node does next: a node that must register gets no
                # install before it has registered.
                self._needs_install = True
                self._is_log_replaced = False
            return
        log_start = self._group.log.start.end
        state = self._machine.initial()
        if snapshot is not None and initial_replacement_count == self._log_replacement_count:
            state = await self._worker.run(partial(self._machine.restore, snapshot[1]))
        if initial_replacement_count != self._log_replacement_count:
            return  # The log was replaced again. `_is_log_replaced` is set, so the loop retries.
        if snapshot is None:
            invariant(log_start == 0, "a trimmed log has no snapshot", start=log_start)
            self.state, self.end = state, Position(0)
            self._last_applied_term = Term(0)
        else:
            snapshot_end = snapshot[0]
            invariant(
                log_start <= snapshot_end.end, "the snapshot ends below the log", start=log_start
            )
            self.state, self.end = state, snapshot_end.end
            self._last_applied_term = snapshot_end.term
        self._needs_install = self._is_log_replaced = False
        self._snapshot_end = self.end
        self._bytes_since_snapshot = self._records_since_snapshot = 0
        for listener in self._listeners:
            listener.on_state_replaced(self.state, self.end)

    async def _apply_chunk(self) -> None:
        group = self._group
        initial_replacement_count = self._log_replacement_count
        applied_end = self.end
        commit_end = group.commit_end
        if applied_end < group.log.start.end:
            # An install replaced the log. `on_log_replaced` follows once that is durable.
            await self._replay_wakeup.wait()
            return
        try:
            frames = group.log.read_nowait(applied_end, commit_end, self._limits.chunk_bytes)
            if frames is None:
                frames = await group.log.read(applied_end, commit_end, self._limits.chunk_bytes)
        except LogCorrupt:
            await asyncio.sleep(REPAIR_PAUSE_MS / 1_000)
            return
        if initial_replacement_count != self._log_replacement_count:
            return
        entries, _ = self._codec.split(group.creation, frames)
        invariant(entries, "committed entries can not be read", begin=applied_end, end=commit_end)
        invariant(entries[0].base == applied_end, "entries do not connect", base=entries[0].base)
        decode = self._machine.decode
        try:
            records = [(offset, decode(value)) for offset, value in self._codec.values(frames)]
        except Exception as error:
            # A newer version may have written the record, so this is no defect of the node.
            raise self._record_failure(error) from error
        state = self._machine.replay_all(self.state, records)
        self.state, self.end, self._last_applied_term = state, entries[-1].end, entries[-1].term
        self._bytes_since_snapshot += len(frames)
        self._records_since_snapshot += len(records)
        for listener in self._listeners:
            listener.on_records_applied(records, self.state, self.end)
        # A large state is saved less often, or saving it would cost far more than its changes do.
        if (
            self._bytes_since_snapshot
            >= max(self._limits.snapshot_bytes, self._snapshot_size_bytes)
            or self._records_since_snapshot >= self._limits.snapshot_records
        ):
            await self._save_snapshot()

    async def _save_snapshot(self) -> None:
        """Save a snapshot of the state, so that the log before it can be deleted.

        No records are applied meanwhile.
        """
        self._bytes_since_snapshot = self._records_since_snapshot = 0
        was_requested = self._is_snapshot_requested
        self._is_snapshot_requested = False
        term = self._group.log.term_at(self.end)
        is_newer = self.end > self._snapshot_end
        if term is None or self._is_log_replaced or not (is_newer or was_requested):
            return
        snapshot_end = LogPosition(term, self.end)
        snapshot_data = await self._worker.run(partial(self._machine.snapshot, self.state))
        if self._is_log_replaced or self._group.log.term_at(self.end) != term:
            return  # An install has brought another log meanwhile, with its own snapshot.
        try:
            await self._group.log.save_snapshot(snapshot_end, snapshot_data)
        except DiskFull:
            return  # Keep the log for now, and retry after another snapshot interval.
        self._snapshot_end = snapshot_end.end
        self._snapshot_size_bytes = len(snapshot_data)
