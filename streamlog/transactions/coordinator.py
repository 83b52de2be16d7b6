"""The coordinator of the transactional ids in one partition of `__transactions`.

While it leads, each active transaction has a task that drives it to its end. The task aborts the
transaction at its timeout, has its markers sent once the outcome is committed, and records that they
are stored. A new leader starts such tasks from the state, so any step may happen twice.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final, cast

from replication.cluster_clock import ClusterClock
from replication.errors import ReplicationError, StateMachineFailed
from replication.group import ReplicatedGroup
from replication.intervals import run_periodically
from replication.log import EntryCodec
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import NODE_TRANSACTIONAL_ID_PREFIX
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.transactions import machine
from streamlog.transactions.machine import (
    AddToTransaction,
    CompleteTransaction,
    EndTransaction,
    ExpireTransactionalId,
    InitProducer,
    InterruptTransaction,
    ProducerIdNeeded,
    TransactionCommand,
    TransactionMachine,
)
from streamlog.transactions.pause import CommitPause
from streamlog.transactions.state import Entry, Phase, Producer, Record, TransactionTable

MARKER_WAIT_S: Final = 2.0
"""How many seconds a request waits for its producer's previous transaction to finish ending.

A transaction has ended when its commit or abort markers are stored.
"""
COMPLETE_DELAY_S: Final = 0.05
"""The seconds between storing a transaction's markers and recording that it is complete.

If the producer's next transaction begins sooner, no separate record of completion is needed.
"""
RETRY_S: Final = 0.2
EXPIRE_CHECK_MS: Final = 600_000
CONCURRENT_ID_EXPIRATIONS_MAX: Final = 500

_LOG = logging.getLogger(__name__)


@dataclass(slots=True)
class TransactionCounters:
    """Counts the transactions that a node's coordinators have committed or aborted since it started."""

    committed: int = 0
    aborted: int = 0
    timed_out: int = 0
    """The transactions that a timeout or an operator has aborted. They also count in `aborted`."""


@dataclass(slots=True)
class _ActiveTransaction:
    """The in-memory state that a leader keeps for a transaction that is running or ending."""

    serial: int
    is_decided: asyncio.Event = field(default_factory=asyncio.Event)
    markers_stored: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] | None = None

    def finish(self) -> None:
        """Cancel the transaction's task, and let the waiting requests continue."""
        self.markers_stored.set()
        if self.task is not None:
            self.task.cancel()


class _LeaderState:
    """What a transaction coordinator keeps in memory while it leads, such as its active transactions."""

    def __init__(self, expire: Callable[[], Awaitable[None]]) -> None:
        self.active: dict[str, _ActiveTransaction] = {}
        self.newest_connection_ms: dict[str, float] = {}
        """When each producer opened the newest connection on which it added to a transaction.

        The keys are transactional ids, and the values are monotonic milliseconds.
        """
        self.pause = CommitPause()
        self._expire_unused_ids = expire

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        return [run_periodically(self._expire_unused_ids, lambda: EXPIRE_CHECK_MS)]

    def end(self, reason: Exception) -> None:
        del reason
        self.pause.end()
        for transaction in self.active.values():
            transaction.finish()


class TransactionCoordinator(
    PartitionCoordinator[TransactionTable, TransactionCommand, Record, _LeaderState]
):
    """Begins, commits and aborts the transactions of the ids in one partition of `__transactions`.

    Its methods raise StreamlogError or a ReplicationError.
    """

    def __init__(
        self,
        group: ReplicatedGroup,
        codec: EntryCodec,
        clock: ClusterClock,
        settings: LiveSettings,
        counters: TransactionCounters,
        new_producer_id: Callable[[], Awaitable[int]],
        send_markers: Callable[[Entry], Awaitable[None]],
    ) -> None:
        """Create the coordinator of one partition of `__transactions`.

        The callback `send_markers` must return only once all markers of an ending transaction are
        stored.
        """
        super().__init__(group, TransactionMachine(), codec, clock, settings)
        self._deletion_time_ms = clock.deletion_time_ms
        self._counters = counters
        self._new_producer_id = new_producer_id
        self._send_markers = send_markers

    # Requests of producers.

    async def init_producer(
        self,
        transactional_id: str,
        timeout_ms: int,
        user: str,
        resumed_producer: Producer | None = None,
    ) -> Producer:
        """Give a transactional id to a new producer instance, once its last transaction has ended."""
        if transactional_id.startswith(NODE_TRANSACTIONAL_ID_PREFIX):
            error_message = f"transactional ids that begin with {NODE_TRANSACTIONAL_ID_PREFIX!r} are reserved for the nodes"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        max_timeout_ms = self._settings.current.transaction_max_timeout_ms
        if not 1 <= timeout_ms <= max_timeout_ms:
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_TIMEOUT,
                f"the transaction timeout is {timeout_ms} ms, and must be from 1 to {max_timeout_ms} ms,"
                " which is the nodes' transaction.max.timeout.ms",
            )
        return await self.take_over(transactional_id, timeout_ms, user, resumed_producer)

    async def take_over(
        self,
        transactional_id: str,
        timeout_ms: int,
        user: str = "",
        resumed_producer: Producer | None = None,
    ) -> Producer:
        """Give a transactional id to a new producer instance, without validating the id or timeout."""
        await self._require_markers_stored(
            transactional_id
        )  # Otherwise each retry would use up another epoch.
        entry = cast(
            "Entry",
            await self._run_command(
                InitProducer(transactional_id, self._now_ms(), timeout_ms, user, resumed_producer)
            ),
        )
        await self._require_markers_stored(transactional_id)
        return entry.producer

    async def add_to_transaction(
        self,
        transactional_id: str,
        producer: Producer,
        partitions: Sequence[tuple[int, int]],
        groups: Sequence[str],
        connected_at_ms: float | None = None,
    ) -> int:
        """Add partitions and consumer groups to a producer's transaction, which begins if necessary.

        Return the transaction's serial number. `connected_at_ms` is the monotonic time at which the
        producer opened its connection.
        """
        await self._wait_for_markers(transactional_id)
        if connected_at_ms is not None and not self.is_connection_outdated(
            transactional_id, connected_at_ms
        ):
            # An End that is decided after this command must already find its connection outdated.
            leader_state = self.leader_state()
            entry = self.state.get(transactional_id)
            if entry is not None and entry.producer == producer:
                leader_state.newest_connection_ms[transactional_id] = connected_at_ms
        command = AddToTransaction(
            transactional_id,
            self._now_ms(),
            producer,
            partitions,
            groups,
            self._serial_with_stored_markers(transactional_id),
        )
        return cast("int", await self._run_command(command))

    async def confirm_added_to_transaction(
        self,
        transactional_id: str,
        producer: Producer,
        partitions: Sequence[tuple[int, int]],
        groups: Sequence[str],
        marked_serial: int,
    ) -> int:
        """Check that the producer's open transaction includes these partitions and consumer groups.

        Return the transaction's serial number. A majority of replicas normally confirms the answer,
        because a deposed coordinator could otherwise let a transaction begin in a partition after its
        commit or abort marker. That step is skipped if the transaction is newer than `marked_serial`.
        That is the serial number in the latest marker that the asking partition has stored for this
        producer, or 0 if it is unknown.
        """

        def checked_transaction_serial(entry: Entry | None) -> int:
            entry = machine.require_current_producer(entry, transactional_id, producer)
            return machine.require_added_to_transaction(entry, partitions, groups)

        with suppress(StreamlogError):  # A majority confirms every refusal.
            if (
                marked_serial
                and (serial := checked_transaction_serial(self.state.get(transactional_id)))
                > marked_serial
            ):
                return serial
        return checked_transaction_serial(
            await self.read(lambda state: state.get(transactional_id))
        )

    def is_connection_outdated(self, transactional_id: str, connected_at_ms: float) -> bool:
        """Return whether the producer has used a connection that it opened later than `connected_at_ms`.

        The producer may then have abandoned the older connection.
        """
        leader_state = self._leader_state
        return leader_state is not None and connected_at_ms < leader_state.newest_connection_ms.get(
            transactional_id, connected_at_ms
        )

    async def end_transaction(
        self, transactional_id: str, producer: Producer, *, commit: bool, new_epoch: bool
    ) -> Producer:
        """Commit or abort a transaction, and return the producer id and epoch with which to continue.

        Unless a partition is slow, readers see the outcome by the time this returns.
        """
        marked_serial = self._serial_with_stored_markers(transactional_id)
        next_producer = await self._run_command(
            EndTransaction(
                transactional_id,
                self._now_ms(),
                producer,
                commit,
                new_epoch,
                marked_serial=marked_serial,
            )
        )
        await self._wait_for_markers(transactional_id)
        return cast("Producer", next_producer)

    # Requests of operators.

    async def current_state(self) -> TransactionTable:
        """Return the up-to-date state of all transactional ids of this coordinator.

        The transactions whose markers are all stored are first recorded as ended.
        """
        completions = [
            self._run_command(
                CompleteTransaction(transactional_id, self._now_ms(), transaction.serial)
            )
            for transactional_id, transaction in self.leader_state().active.items()
            if transaction.markers_stored.is_set()
        ]
        await asyncio.gather(*completions, return_exceptions=True)  # Their own tasks try again.
        return await self.read(lambda state: state)

    async def interrupt(self, transactional_id: str, producer_id: int, serial: int) -> Phase | None:
        """Abort a transaction if it is running, and return its phase, or None if it is not known.

        Raises INVALID_TRANSACTION_STATE if it is being committed.
        """
        entry = (await self.current_state()).get(transactional_id)
        if (
            entry is not None
            and entry.is_latest_transaction(producer_id, serial)
            and entry.phase is Phase.OPEN
        ):
            entry = cast(
                "Entry | None",
                await self._run_command(
                    InterruptTransaction(transactional_id, self._now_ms(), serial)
                ),
            )
        if entry is None or not entry.is_latest_transaction(producer_id, serial):
            return None
        if entry.phase is Phase.COMMITTING:
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_STATE,
                f"the transaction of {transactional_id!r} is committed, so it cannot be aborted any more",
            )
        await self._wait_for_markers(transactional_id)
        return entry.phase

    def active_transactions(self) -> list[Entry]:
        """Return the transactions that are running or ending, if this replica leads."""
        transactional_ids = self._leader_state.active if self._leader_state is not None else ()
        return [
            entry
            for transactional_id in transactional_ids
            if (entry := self.state.get(transactional_id)) is not None
        ]

    # Requests of backups.

    def pause_commits(self, cut_id: int) -> None:
        """Make further commits wait until `resume_commits`, or for a few seconds at most."""
        self.leader_state().pause.begin(cut_id)

    async def wait_for_commits(self) -> None:
        """Return once all commits that were accepted before the call have their markers stored."""
        leader_state = self.leader_state()
        # This command changes nothing, but it is decided after those that are queued.
        await self._run_command(CompleteTransaction("", self._now_ms(), 0))
        for entry in self.active_transactions():
            if entry.phase is Phase.COMMITTING:
                await self._require_markers_stored(entry.transactional_id)
        if self.leader_state() is not leader_state:
            raise self.not_leader_error()

    async def resume_commits(self, cut_id: int) -> None:
        """End the pause of commits for a backup's cut.

        Raise an error if the pause has not lasted, because it timed out or the leader changed. A commit
        may then have been accepted meanwhile.
        """
        leader_state = self.leader_state()
        if leader_state.pause.cut_id != cut_id:
            raise leader_unavailable_error(
                "a transaction coordinator could not stay paused for the whole cut"
            )
        leader_state.pause.end()
        await self.read(lambda _: None)
        if self.leader_state() is not leader_state:
            raise self.not_leader_error()

    # Hooks of Coordinator.

    def create_leader_state(self) -> _LeaderState:
        leader_state = _LeaderState(self._expire_unused_ids)
        for entry in self.state:
            if entry.phase.is_active:
                elapsed_ms = max(0, self._now_ms() - entry.began_at_ms)
                self._track_transaction(leader_state, entry, entry.timeout_ms - elapsed_ms)
            if entry.writer == entry.producer:
                # The producer may have added to its transaction on a connection to another node.
                leader_state.newest_connection_ms[entry.transactional_id] = (
                    self._clock.monotonic_ms()
                )
        return leader_state

    def update_leader_state(
        self, leader_state: _LeaderState, records: Sequence[Record], state: TransactionTable
    ) -> None:
        for transactional_id in dict.fromkeys(record.transactional_id for record in records):
            entry = state.get(transactional_id)
            transaction = leader_state.active.get(transactional_id)
            is_active = entry is not None and entry.phase.is_active
            if transaction is not None and not (
                is_active and entry and entry.serial == transaction.serial
            ):
                leader_state.active.pop(transactional_id).finish()
            if is_active and entry is not None:
                self._track_transaction(leader_state, entry, entry.timeout_ms)
            if entry is None:
                leader_state.newest_connection_ms.pop(transactional_id, None)

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        report_failure(failure)

    def on_task_failed(self, error: BaseException) -> None:
        report_failure(error)

    # Driving transactions to their end.

    def _track_transaction(
        self, leader_state: _LeaderState, entry: Entry, remaining_ms: float
    ) -> None:
        """Make sure that an active transaction has a task that drives it to its end.

        Wake that task if the transaction's commit or abort is decided.
        """
        transactional_id = entry.transactional_id
        if (transaction := leader_state.active.get(transactional_id)) is None:
            transaction = leader_state.active[transactional_id] = _ActiveTransaction(entry.serial)
            transaction.task = self._tasks.start(
                self._drive_to_completion(transactional_id, transaction, remaining_ms),
                "transaction",
            )
        if entry.phase.is_ending:
            transaction.is_decided.set()

    async def _drive_to_completion(
        self, transactional_id: str, transaction: _ActiveTransaction, remaining_ms: float
    ) -> None:
        """Abort a transaction at its timeout unless it has ended, send its markers, and complete it."""
        if not await _is_set_within(transaction.is_decided, remaining_ms / 1_000):
            await self._retry_until_done(
                InterruptTransaction(transactional_id, self._now_ms(), transaction.serial)
            )
            await transaction.is_decided.wait()
        entry = self.state.get(transactional_id)
        assert entry is not None
        self._count_outcome(entry)
        await self._send_markers(entry)
        transaction.markers_stored.set()
        await asyncio.sleep(COMPLETE_DELAY_S)  # The next transaction cancels this task.
        await self._retry_until_done(
            CompleteTransaction(transactional_id, self._now_ms(), transaction.serial)
        )

    def _count_outcome(self, entry: Entry) -> None:
        if entry.phase is Phase.COMMITTING:
            self._counters.committed += 1
        elif entry.phase is Phase.ABORTING:
            self._counters.aborted += 1
        if entry.was_interrupted:
            self._counters.timed_out += 1
            _LOG.warning(
                "transaction_interrupted",
                extra={"transactional_id": entry.transactional_id, "timeout_ms": entry.timeout_ms},
            )

    async def _retry_until_done(self, command: TransactionCommand) -> None:
        """Repeat a command until it is committed. The task is cancelled when the term ends."""
        while True:
            with suppress(ReplicationError, StreamlogError):
                await self._run_command(command)
                return
            await asyncio.sleep(RETRY_S)

    async def _expire_unused_ids(self) -> None:
        if (now_ms := self._deletion_time_ms()) is None:
            return
        expiration_ms = self._settings.current.transactional_id_expiration_ms
        expire_commands: list[ExpireTransactionalId] = []
        for bucket in self.state.buckets:
            await asyncio.sleep(0)
            expire_commands += [
                ExpireTransactionalId(transactional_id, now_ms, expiration_ms)
                for transactional_id, entry in bucket.items()
                if machine.is_expired(entry, now_ms, expiration_ms)
            ]
        for batch_start in range(0, len(expire_commands), CONCURRENT_ID_EXPIRATIONS_MAX):
            await asyncio.gather(
                *map(
                    self._retry_until_done,
                    expire_commands[batch_start : batch_start + CONCURRENT_ID_EXPIRATIONS_MAX],
                )
            )

    # Helpers.

    async def _run_command(self, command: TransactionCommand) -> object:
        """Execute a command. A majority confirms every answer, including a refusal."""
        if isinstance(command, EndTransaction) and command.commit:
            await self.leader_state().pause.wait()
        try:
            return await self.execute(command)
        except ProducerIdNeeded:
            assert isinstance(command, InitProducer | EndTransaction | InterruptTransaction)
            return await self._run_command(replace(command, spare_id=await self._new_producer_id()))

    async def _wait_for_markers(self, transactional_id: str) -> bool:
        """Wait briefly for the markers of an ending transaction. Return False if some are missing."""
        transaction = (
            None if self._leader_state is None else self._leader_state.active.get(transactional_id)
        )
        if transaction is None or not transaction.is_decided.is_set():
            return True
        return await _is_set_within(transaction.markers_stored, MARKER_WAIT_S)

    def _serial_with_stored_markers(self, transactional_id: str) -> int | None:
        """Return the serial of an id's ending transaction if all its markers are stored, or else None."""
        transaction = (
            None if self._leader_state is None else self._leader_state.active.get(transactional_id)
        )
        return (
            transaction.serial
            if transaction is not None and transaction.markers_stored.is_set()
            else None
        )

    async def _require_markers_stored(self, transactional_id: str) -> None:
        if not await self._wait_for_markers(transactional_id):
            raise machine.still_ending_error(transactional_id)
        self.leader_state()

    def _now_ms(self) -> int:
        return self._clock.wall_ms()


async def _is_set_within(event: asyncio.Event, seconds: float) -> bool:
    if not event.is_set():
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await event.wait()
    return event.is_set()


def report_failure(error: BaseException) -> None:
    """Log that a coordinator cannot replay its log, or that one of its tasks has crashed."""
    if isinstance(error, ReplicationError):
        _LOG.error("transaction_coordinator_failed", extra={"reason": str(error)})
    else:
        _LOG.error("transaction_task_failed", exc_info=error)
