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
"""The transactions that may be open in one partition. The producer table has room for them all."""
ABORTED_TO_CLEAN: Final = 10_000
"""With this many aborted transactions in its Raft log, a partition has their records removed."""
ABORTED_MAX: Final = 50_000
"""With this many aborted transactions, no new one begins until the cleaner has caught up."""
REMEMBERED_MARKERS_MAX: Final = 64
"""A leader remembers the latest marker of this many producers, only to speed up coordinator queries."""


class _Replica(Protocol):
    """The parts of a `LocalPartition` that its transactions use."""

    group: ReplicatedGroup
    log: GroupLog
    proposer: Proposer
    number: int

    async def last_offset(self) -> Offset: ...

    def when_position_committed(self, end: Position) -> asyncio.Future[None] | None: ...


class CoordinatorQueries:
    """A leader's open queries to coordinators about whether a transaction is still running."""

    __slots__ = ("_group", "_latest_markers", "_open_queries")

    def __init__(self, group: ReplicatedGroup) -> None:
        self._group = group
        self._open_queries: dict[int, list[object]] = {}
        self._latest_markers: dict[int, tuple[int, int]] = {}
        """For each producer, the term and the serial of its latest marker, if this leader wrote it."""

    async def ask(self, producer_id: int, question: Callable[[], Awaitable[int]]) -> int:
        """Run a query, and return the transaction's serial. The caller must use it without waiting.

        Raises NotLeader or CONCURRENT_TRANSACTIONS if the transaction may have ended meanwhile.
        """
        group = self._group
        term = self._group.term
        with self._track_query(producer_id) as is_valid:
            serial = await question()
            if group.term != term:
                raise NotLeader(group.creation.group_id, group.term, group.leader)
            if not is_valid():
                # It may also be a late duplicate of an earlier marker, so the producer retries.
                raise StreamlogError(
                    Reason.CONCURRENT_TRANSACTIONS,
                    f"a transaction of producer {producer_id} has just ended; try again",
                    retry_after_ms=10,
                )
            return serial

    def invalidate(self, producer_id: int) -> None:
        """Make the open queries about a producer fail, because one of its markers has arrived."""
        self._open_queries.pop(producer_id, None)
        self._latest_markers.pop(producer_id, None)

    def record_marker(self, producer_id: int, serial: int) -> None:
        """Remember that this leader has ended a transaction that was open in its log."""
        self._latest_markers[producer_id] = self._group.term, serial
        if len(self._latest_markers) > REMEMBERED_MARKERS_MAX:
            del self._latest_markers[next(iter(self._latest_markers))]

    def latest_marker_serial(self, producer_id: int) -> int:
        """Return the serial of the producer's latest marker if this leader wrote it, and otherwise 0.

        No marker of a later transaction has arrived then. Such a transaction begins only after the
        recorded marker is stored. So no earlier leader can have had its marker, and this leader would
        have called `invalidate`.
        """
        term, serial = self._latest_markers.get(producer_id, (0, 0))
        return serial if term == self._group.term else 0

    @contextmanager
    def _track_query(self, producer_id: int) -> Iterator[Callable[[], bool]]:
        askers = self._open_queries.setdefault(producer_id, [])
        askers.append(None)
        try:
            yield lambda: self._open_queries.get(producer_id) is askers
        finally:
            askers.pop()
            if not askers and self._open_queries.get(producer_id) is askers:
                del self._open_queries[producer_id]


class PartitionTransactions:
    """Writes the begin entries and markers of one partition.

    The methods raise a ReplicationError unless this replica leads, and TimeoutError if no majority
    confirms that it does.
    """

    __slots__ = ("_partition", "coordinator_queries")

    def __init__(self, partition: _Replica) -> None:
        self._partition = partition
        self.coordinator_queries = CoordinatorQueries(partition.group)

    def table(self) -> LogTransactions:
        """Return the transactions up to the log's end. Raises OVERLOADED while they are unknown."""
        return self._partition.log.segment_log.state.known_transactions() or NO_TRANSACTIONS

    def is_open(self, transactional_id: str, producer_id: int, epoch: int) -> bool:
        """Return whether this producer may append transactional batches without `begin`."""
        found = self.table().open.get(producer_id)
        return found is not None and (found.transactional_id, found.epoch) == (
            transactional_id,
            epoch,
        )

    def check_batch(self, draft: BatchDraft) -> None:
        """Raise INVALID_TRANSACTION_STATE unless a producer's batch fits its transaction, if any.

        Any writer can name a producer id. Its plain batch must not pass for a transaction's batch,
        which would then count as a duplicate and never be stored.
        """
        found = self.table().open.get(draft.producer_id)
        number = self._partition.number
        if not draft.format_and_flags & TRANSACTIONAL:
            if found is None:
                return
            why = f"has an open transaction in partition {number}, so its batches must belong to it"
        elif found is None or found.epoch != draft.producer_epoch:
            why = f"has no open transaction in partition {number}: abort it, and begin again"
        elif self._duplicates_earlier_batch(draft, found):
            why = f"has used this sequence number in partition {number} outside its transaction"
        else:
            return
        raise StreamlogError(
            Reason.INVALID_TRANSACTION_STATE,
            f"producer {draft.producer_id} with epoch {draft.producer_epoch} {why}",
        )

    def _duplicates_earlier_batch(self, draft: BatchDraft, found: OpenTransaction) -> bool:
        """Return whether the batch would count as a retry of one that is not in the transaction."""
        partition = self._partition
        try:
            seen = partition.log.check_sequence(
                draft.producer_id, draft.producer_epoch, draft.base_sequence, draft.span
            )
        except StreamlogError as error:
            return error.reason is Reason.DUPLICATE_SEQUENCE
        first = partition.group.creation.offset_at(found.position)
        return isinstance(seen, DuplicateBatch) and seen.base_offset < first

    async def begin(
        self,
        transactional_id: str,
        producer_id: int,
        epoch: int,
        ask_coordinator: Callable[[], Awaitable[int]],
    ) -> None:
        """Open the producer's transaction here, without waiting for the entry's commit.

        `ask_coordinator` returns the serial of the running transaction, or raises.
        """

        async def question() -> int:
            serial = await ask_coordinator()
            await self._abort_earlier(producer_id, serial)
            return serial

        self._check_room()
        serial = await self.coordinator_queries.ask(producer_id, question)
        if producer_id not in self.table().open:
            self._check_room()
            self._propose(
                TransactionBegin(
                    producer_id=producer_id,
                    producer_epoch=epoch,
                    serial=serial,
                    transactional_id=transactional_id,
                )
            )

    async def end(self, producer_id: int, serial: int, *, commit: bool) -> None:
        """Store an outcome that a coordinator has committed, and return when no replica can lose it.

        It succeeds also if the transaction has no batch here, or has ended before.
        """
        partition = self._partition
        self.coordinator_queries.invalidate(producer_id)
        found = self.table().open.get(producer_id)
        if found is not None and found.serial == serial:
            self._write_marker(found, commit=commit)
            self.coordinator_queries.record_marker(producer_id, serial)
        else:
            await partition.last_offset()  # A deposed leader would not know what is open.
            await self._abort_earlier(producer_id, serial)
        if (committed := partition.when_position_committed(partition.log.end.end)) is not None:
            await committed

    async def end_abandoned(self, abandoned: OpenTransaction, *, commit: bool) -> None:
        """End a transaction for which its coordinator will send no more markers, if it is open."""
        await self._partition.last_offset()  # A deposed leader has merely missed the marker.
        if self.table().open.get(abandoned.producer_id) == abandoned:
            await self.end(abandoned.producer_id, abandoned.serial, commit=commit)

    async def _abort_earlier(self, producer_id: int, serial: int) -> None:
        """Abort an earlier transaction that is still open, since a forced recovery lost its marker."""
        found = self.table().open.get(producer_id)
        if found is not None and found.serial < serial:
            await self._partition.last_offset()  # A deposed leader has merely missed the marker.
            if self.table().open.get(producer_id) == found:
                self._write_marker(found, commit=False)

    def _write_marker(self, ended: OpenTransaction, *, commit: bool) -> None:
        self._propose(
            TransactionMarker(
                committed=commit, producer_id=ended.producer_id, producer_epoch=ended.epoch
            )
        )

    def _propose(self, body: TransactionBegin | TransactionMarker) -> None:
        partition = self._partition
        partition.proposer.flush()  # A batch that waits there must not end up behind its marker.
        clock = partition.log.segment_log.directory.resources.clock
        draft = transaction_draft(partition.group.creation, body, clock.wall_ms())
        # Sent alone, a begin entry would make the batch behind it wait for a second fsync.
        proposal = partition.group.propose_control(draft, gather=isinstance(body, TransactionBegin))
        proposal.committed.add_done_callback(_ignore_result)

    def _check_room(self) -> None:
        table = self.table()
        number = self._partition.number
        if len(table.open) >= OPEN_TRANSACTIONS_MAX:
            why = f"partition {number} has {OPEN_TRANSACTIONS_MAX} open transactions, which is the limit"
        elif table.aborted_count >= ABORTED_MAX:
            why = f"partition {number} must first remove {ABORTED_MAX} aborted transactions"
        else:
            return
        raise StreamlogError(Reason.OVERLOADED, why, retry_after_ms=500)


def _ignore_result(committed: asyncio.Future[None]) -> None:
    """Discard a proposal's failure. Its dependents wait for a later position, and get it from there."""
    if not committed.cancelled():
        committed.exception()
