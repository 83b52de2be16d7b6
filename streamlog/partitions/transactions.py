"""Begins and ends transactions in one partition's log. Only its leader can do either (ADR 58).

Before a transaction's first batch, the leader asks the coordinator whether the transaction is still
running. A transaction that began here after its marker would never end, and would hold all committed
readers up. `CoordinatorQueries` keeps an answer from being used once a marker has overtaken it.

Invariants:
- A transactional batch is stored only between its producer's begin entry and marker.
- A marker ends the transaction that it was sent for, so a late duplicate does nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from replication.errors import NotLeader
from replication.group import ReplicatedGroup
from replication.types import Offset, Position
from streamlog.model.batch import TRANSACTIONAL, BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.proposer import Proposer
from streamlog.storage.entry_codec import transaction_draft
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.log_state import DuplicateBatch
from streamlog.storage.segments.transactions import (
    NO_TRANSACTIONS,
    LogTransactions,
    OpenTransaction,
)
from streamlog.v1.batch_pb2 import TransactionBegin, TransactionMarker

OPEN_TRANSACTIONS_MAX: Final = 1_000
"""The most transactions that may be open in one partition.

The partition's table of idempotent producers has room for the producers of all of them.
"""
ABORTED_TO_CLEAN: Final = 10_000
"""With this many aborted transactions in its Raft log, a partition has their records removed."""
ABORTED_MAX: Final = 50_000
"""With this many aborted transactions, no new one begins until the cleaner has caught up."""
REMEMBERED_MARKERS_MAX: Final = 64
"""The most producers for which a partition's leader remembers the last transaction that it ended.

This only speeds up the queries to transaction coordinators.
"""


class _TransactionPartition(Protocol):
    """The parts of a `LocalPartition` that its transactions use."""

    group: ReplicatedGroup
    log: GroupLog
    proposer: Proposer
    number: int

    async def last_offset(self) -> Offset: ...

    def when_position_committed(self, end: Position) -> asyncio.Future[None] | None: ...


class CoordinatorQueries:
    """Tracks a leader's pending questions to transaction coordinators: is this transaction running?

    An answer is discarded if a commit or abort marker of the same producer arrives before it.
    """

    __slots__ = ("_group", "_latest_markers", "_open_queries")

    def __init__(self, group: ReplicatedGroup) -> None:
        self._group = group
        self._open_queries: dict[int, list[object]] = {}
        self._latest_markers: dict[int, tuple[int, int]] = {}
        """The Raft term and serial number of the last transaction that this leader ended, by producer id."""

    async def ask(self, producer_id: int, question: Callable[[], Awaitable[int]]) -> int:
        """Ask a coordinator through `question`, and return the running transaction's serial number.

        The caller must use the answer before its next `await`. Raises NotLeader or
        CONCURRENT_TRANSACTIONS if the transaction may have ended during the query.
        """
        group = self._group
        term = self._group.term
        with self._track_query(producer_id) as is_valid:
            transaction_serial = await question()
            if group.term != term:
                raise NotLeader(group.creation.group_id, group.term, group.leader)
            if not is_valid():
                # It may also be a late duplicate of an earlier marker, so the producer retries.
                raise StreamlogError(
                    Reason.CONCURRENT_TRANSACTIONS,
                    f"a transaction of producer {producer_id} has just ended; try again",
                    retry_after_ms=10,
                )
            return transaction_serial

    def invalidate_queries(self, producer_id: int) -> None:
        """Make the pending queries about a producer fail, because one of its transactions has ended."""
        self._open_queries.pop(producer_id, None)
        self._latest_markers.pop(producer_id, None)

    def record_marker(self, producer_id: int, transaction_serial: int) -> None:
        """Remember the serial number of the producer's transaction that this leader has just ended."""
        self._latest_markers[producer_id] = self._group.term, transaction_serial
        if len(self._latest_markers) > REMEMBERED_MARKERS_MAX:
            del self._latest_markers[next(iter(self._latest_markers))]

    def latest_marker_serial(self, producer_id: int) -> int:
        """Return the serial number of the producer's last transaction that this leader ended, or 0.

        A nonzero result proves that no later transaction of the producer has ended in this partition. A
        later one begins only after the recorded marker is stored. An earlier leader therefore cannot
        have received its marker, and this leader would have called `invalidate_queries`.
        """
        term, transaction_serial = self._latest_markers.get(producer_id, (0, 0))
        return transaction_serial if term == self._group.term else 0

    @contextmanager
    def _track_query(self, producer_id: int) -> Iterator[Callable[[], bool]]:
        pending_queries = self._open_queries.setdefault(producer_id, [])
        pending_queries.append(None)
        try:
            yield lambda: self._open_queries.get(producer_id) is pending_queries
        finally:
            pending_queries.pop()
            if not pending_queries and self._open_queries.get(producer_id) is pending_queries:
                del self._open_queries[producer_id]


class PartitionTransactions:
    """Writes the entries that begin, commit and abort transactions in one partition's log.

    The methods raise a ReplicationError unless this replica leads, and TimeoutError if no majority
    confirms its leadership.
    """

    __slots__ = ("_partition", "coordinator_queries")

    def __init__(self, partition: _TransactionPartition) -> None:
        self._partition = partition
        self.coordinator_queries = CoordinatorQueries(partition.group)

    def table(self) -> LogTransactions:
        """Return the partition's open and aborted transactions, including uncommitted entries.

        Raises OVERLOADED while they are being rebuilt after a truncation of the log.
        """
        return self._partition.log.segment_log.state.known_transactions() or NO_TRANSACTIONS

    def is_open(self, transactional_id: str, producer_id: int, epoch: int) -> bool:
        """Return whether this producer, with this epoch, has an open transaction in the partition.

        If so, it may append transactional batches without calling `begin`.
        """
        transaction = self.table().open.get(producer_id)
        return transaction is not None and (transaction.transactional_id, transaction.epoch) == (
            transactional_id,
            epoch,
        )

    def check_batch(self, draft: BatchDraft) -> None:
        """Raise INVALID_TRANSACTION_STATE unless the batch matches its producer's transaction state.

        A batch must be transactional exactly when its producer has a transaction open here. Any client
        can use any producer id, so a plain batch could otherwise take a transaction's sequence number.
        The transaction's own batch would then count as a duplicate, and never be stored.
        """
        transaction = self.table().open.get(draft.producer_id)
        partition_number = self._partition.number
        if not draft.format_and_flags & TRANSACTIONAL:
            if transaction is None:
                return
            problem = f"has an open transaction in partition {partition_number}, so its batches must belong to it"
        elif transaction is None or transaction.epoch != draft.producer_epoch:
            problem = f"has no open transaction in partition {partition_number}: abort it, and begin again"
        elif self._duplicates_earlier_batch(draft, transaction):
            problem = f"has used this sequence number in partition {partition_number} outside its transaction"
        else:
            return
        raise StreamlogError(
            Reason.INVALID_TRANSACTION_STATE,
            f"producer {draft.producer_id} with epoch {draft.producer_epoch} {problem}",
        )

    def _duplicates_earlier_batch(self, draft: BatchDraft, transaction: OpenTransaction) -> bool:
        """Return whether the batch would count as a retry of one that is not in the transaction."""
        partition = self._partition
        try:
            sequence_check = partition.log.check_sequence(
                draft.producer_id, draft.producer_epoch, draft.base_sequence, draft.span
            )
        except StreamlogError as error:
            return error.reason is Reason.DUPLICATE_SEQUENCE
        first_offset = partition.group.creation.offset_at(transaction.position)
        return (
            isinstance(sequence_check, DuplicateBatch) and sequence_check.base_offset < first_offset
        )

    async def begin(
        self,
        transactional_id: str,
        producer_id: int,
        epoch: int,
        ask_coordinator: Callable[[], Awaitable[int]],
    ) -> None:
        """Append the entry that opens a producer's transaction here, without waiting for its commit.

        `ask_coordinator` returns the serial number of the running transaction, or raises if it has
        ended.
        """

        async def question() -> int:
            transaction_serial = await ask_coordinator()
            await self._abort_earlier_transaction(producer_id, transaction_serial)
            return transaction_serial

        self._check_transaction_limits()
        serial = await self.coordinator_queries.ask(producer_id, question)
        if producer_id not in self.table().open:
            self._check_transaction_limits()
            self._propose(
                TransactionBegin(
                    producer_id=producer_id,
                    producer_epoch=epoch,
                    serial=serial,
                    transactional_id=transactional_id,
                )
            )

    async def end(self, producer_id: int, serial: int, *, commit: bool) -> None:
        """Append a transaction's commit or abort marker, and return once a majority has stored it.

        The coordinator must already have committed that outcome. The call also succeeds if the
        transaction has no batch here, or has already ended.
        """
        partition = self._partition
        self.coordinator_queries.invalidate_queries(producer_id)
        transaction = self.table().open.get(producer_id)
        if transaction is not None and transaction.serial == serial:
            self._write_marker(transaction, commit=commit)
            self.coordinator_queries.record_marker(producer_id, serial)
        else:
            await partition.last_offset()  # A deposed leader would not know what is open.
            await self._abort_earlier_transaction(producer_id, serial)
        if (commit_future := partition.when_position_committed(partition.log.end.end)) is not None:
            await commit_future

    async def end_abandoned(self, transaction: OpenTransaction, *, commit: bool) -> None:
        """End a transaction that is still open here, but for which no more markers will arrive."""
        await self._partition.last_offset()  # A deposed leader has merely missed the marker.
        if self.table().open.get(transaction.producer_id) == transaction:
            await self.end(transaction.producer_id, transaction.serial, commit=commit)

    async def _abort_earlier_transaction(self, producer_id: int, transaction_serial: int) -> None:
        """Abort the producer's open transaction if it is older than the one with the number `transaction_serial`.

        Such a transaction stays open if a forced recovery has lost its marker.
        """
        transaction = self.table().open.get(producer_id)
        if transaction is not None and transaction.serial < transaction_serial:
            await self._partition.last_offset()  # A deposed leader has merely missed the marker.
            if self.table().open.get(producer_id) == transaction:
                self._write_marker(transaction, commit=False)

    def _write_marker(self, transaction: OpenTransaction, *, commit: bool) -> None:
        self._propose(
            TransactionMarker(
                committed=commit,
                producer_id=transaction.producer_id,
                producer_epoch=transaction.epoch,
            )
        )

    def _propose(self, control_entry: TransactionBegin | TransactionMarker) -> None:
        partition = self._partition
        partition.proposer.flush()  # A batch that waits there must not end up behind its marker.
        clock = partition.log.segment_log.directory.resources.clock
        draft = transaction_draft(partition.group.creation, control_entry, clock.wall_ms())
        # Sent alone, a begin entry would make the batch behind it wait for a second fsync.
        proposal = partition.group.propose_control(
            draft, gather=isinstance(control_entry, TransactionBegin)
        )
        proposal.committed.add_done_callback(_ignore_result)

    def _check_transaction_limits(self) -> None:
        transaction_table = self.table()
        partition_number = self._partition.number
        if len(transaction_table.open) >= OPEN_TRANSACTIONS_MAX:
            error_message = f"partition {partition_number} has {OPEN_TRANSACTIONS_MAX} open transactions, which is the limit"
        elif transaction_table.aborted_count >= ABORTED_MAX:
            error_message = (
                f"partition {partition_number} must first remove {ABORTED_MAX} aborted transactions"
            )
        else:
            return
        raise StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=500)


def _ignore_result(commit_future: asyncio.Future[None]) -> None:
    """Retrieve and discard a proposal's exception, so that asyncio does not log it.

    Callers that depend on the proposal wait for a later log position, and get the failure from that
    wait.
    """
    if not commit_future.cancelled():
        commit_future.exception()
