"""Derives the terms and producers of a log's prefix, as a fold over its batch headers.

The state has two tables. The term table holds the first offset of each term. The producer table
holds each idempotent producer's newest epoch and last five batches, by which a retry is recognised.
The state also has the offset after the last data record, for conditional appends, the log's
cleaning orders (`orders`) and its transactions (`transactions`). Only those two are read from payloads.

    apply(...)            add an appended batch, and return its undo record
    undo(...)             remove a truncated batch, newest first
    freeze()              copy the current state, to be serialized later
    restore_log_state()   load a serialized state

Invariants:
- The state depends only on the log's prefix, so all replicas have the same state at the same
  offset.
- The tables are bounded. Terms and orders below the log's start are forgotten, except the last of
  each. At PRODUCERS_MAX, the producer whose last batch has the lowest offset is forgotten, unless
  it has an open transaction. Its next batch is refused unless it starts again at sequence 0.

If a truncation reaches below the undo records, everything but the terms and orders is unknown until
the state has been rebuilt from a saved state (see `exact`).

The state is serialized as `streamlog.v1.LogStateSnapshot`. That is the content of a `.state` file,
which is a sealed file (`streamlog/storage/sealed_file`) with the magic "SLLOGSTA".
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from replication.errors import invariant
from streamlog.model.batch import CONTROL, HAS_PRODUCER, BatchHeader
from streamlog.model.errors import Reason, StreamlogError
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.orders import CleaningOrder, pending_tier_erasures
from streamlog.storage.segments.transactions import NO_TRANSACTIONS, LogTransactions
from streamlog.v1 import batch_pb2

STATE_VERSION: Final = 4
"""The newest format version of a serialized `LogState`.

A state is written in the oldest version that can hold it, so that earlier releases can read it.
Version 2 added cleaning orders, version 3 transactions, and version 4 tiers.
"""
PRODUCER_BATCHES_MAX: Final = 5
PRODUCERS_MAX: Final = 2_000
"""The number of idempotent producers that a log remembers."""
TRIM_ORDERS_MAX: Final = 64
"""The number of cleaning orders that a log remembers if they only move its start.

Each supersedes the previous one, and a leader issues one at a time, so a truncation does not need the
older ones.
"""
SEQUENCE_COUNT: Final = 1 << 31
"""The number of distinct producer sequence numbers. They wrap around from 2^31 - 1 to 0."""

STATE_MAGIC: Final = b"SLLOGSTA"

_new_tuple: Final = tuple.__new__
"""Creates a named tuple from all its fields. Calling the class would run a Python function first."""


class ProducerBatch(NamedTuple):
    """The sequence numbers and offsets of a recent batch of an idempotent producer, to detect retries.

    The last sequence number and the last offset are inclusive.
    """

    base_sequence: int
    last_sequence: int
    base_offset: int
    last_offset: int
    max_timestamp_ms: int


class ProducerTableEntry(NamedTuple):
    """One producer's entry in the producer table. It has 1 to 5 batches, oldest first."""

    epoch: int
    batches: tuple[ProducerBatch, ...]


class ProducerUndo(NamedTuple):
    """The change that a batch made to the producer table, kept so that it can be undone."""

    producer_id: int
    before: ProducerTableEntry | None
    evicted: tuple[int, ProducerTableEntry] | None


class StateUndo(NamedTuple):
    """The changes that one appended batch made to a `LogState`, which a truncation may have to undo."""

    data_end: int
    producer: ProducerUndo | None
    transactions: LogTransactions | None = None


@dataclass(frozen=True, slots=True)
class FreshBatch:
    """The result of a sequence check if the batch is not a duplicate and should be appended."""


@dataclass(frozen=True, slots=True)
class DuplicateBatch:
    """The result of a sequence check for a batch that is already in the log, possibly uncommitted.

    Both offsets are inclusive.
    """

    base_offset: int
    last_offset: int
    max_timestamp_ms: int


@dataclass(frozen=True, slots=True)
class FrozenLogState:
    """An immutable copy of a LogState. It is cheap to take, and is serialized only when saved."""

    end_offset: int
    terms: tuple[tuple[int, int], ...]
    producers: dict[int, ProducerTableEntry]
    data_end: int
    orders: tuple[CleaningOrder, ...] = ()
    transactions: LogTransactions | None = None

    def serialize(self) -> bytes:
        """Return a deterministically serialized LogStateSnapshot."""
        version = 3 if self.transactions else 2 if self.orders else 1
        message = batch_pb2.LogStateSnapshot(
            format_version=STATE_VERSION if self.orders and self.orders[-1].tier else version,
            cleaning_orders=[order.encode() for order in self.orders],
            end_offset=self.end_offset,
            data_end_offset=self.data_end,
        )
        if self.transactions is not None:
            self.transactions.save(message.transactions)
        for term, start_offset in self.terms:
            message.terms.add(term=term, start_offset=start_offset)
        for producer_id in sorted(self.producers):
            state = self.producers[producer_id]
            entry = message.producers.add(producer_id=producer_id, producer_epoch=state.epoch)
            for batch in state.batches:
                entry.batches.add(
                    base_sequence=batch.base_sequence,
                    last_sequence=batch.last_sequence,
                    base_offset=batch.base_offset,
                    last_offset=batch.last_offset,
                    max_timestamp_ms=batch.max_timestamp_ms,
                )
        return message.SerializeToString(deterministic=True)


class LogState:
    """The terms and producers of a log, updated with every append and truncation."""

    __slots__ = (
        "_are_producers_unsorted",
        "_data_end",
        "_producers",
        "_term_starts",
        "_terms",
        "exact",
        "orders",
        "transactions",
    )

    def __init__(
        self,
        terms: Sequence[tuple[int, int]] = (),
        producers: Mapping[int, ProducerTableEntry] | None = None,
        data_end: int = 0,
        orders: Sequence[CleaningOrder] = (),
        transactions: LogTransactions | None = None,
    ) -> None:
        self.transactions = transactions
        """The log's open and aborted transactions, or None if the log has never had a transaction.

        The value is not valid while the state is being rebuilt, which is while `exact` is False.
        """
        self.orders = list(orders)
        """The log's cleaning orders, oldest first.

        The list is changed in place, and stays valid while the rest of the state is being rebuilt.
        """
        self._terms = [term for term, _ in terms]
        self._term_starts = [start for _, start in terms]
        self._producers = dict(producers or {})
        """Producers ordered by their last batch, oldest first, unless `_are_producers_unsorted` is set."""
        self._are_producers_unsorted = bool(producers)
        self._data_end = data_end
        self.exact = True
        """Whether the producers, transactions and `data_end` are valid, and need no rebuild from the files.

        It is False from a truncation that is too deep to undo until `adopt` is called. The terms and the
        cleaning orders are always valid.
        """

    @property
    def last_term(self) -> int:
        """Term of the last batch; 0 when there was none."""
        return self._terms[-1] if self._terms else 0

    @property
    def terms(self) -> list[tuple[int, int]]:
        """Pairs of a term and its first offset, in ascending order."""
        return list(zip(self._terms, self._term_starts, strict=True))

    @property
    def data_end(self) -> int:
        """The offset after the last data record, or 0 if there is none.

        Raises StreamlogError(OVERLOADED) while the state is being rebuilt.
        """
        if not self.exact:
            raise _rebuilding_error()
        return self._data_end

    def known_transactions(self) -> LogTransactions | None:
        """Return the log's open and aborted transactions, or None if the log has never had a transaction.

        Raises StreamlogError(OVERLOADED) while the state is being rebuilt after a truncation.
        """
        if self.transactions is not None and not self.exact:
            raise _rebuilding_error()
        return self.transactions

    def producers(self) -> Mapping[int, ProducerTableEntry]:
        """Return each producer's epoch and recent batches. The mapping is live, so do not keep it."""
        return self._producers

    def producer(self, producer_id: int) -> ProducerTableEntry | None:
        return self._producers.get(producer_id)

    def term_of(self, offset: int) -> int:
        """Return the Raft term of the batch that holds `offset`, or 0 if it is too old to be known."""
        index = bisect_right(self._term_starts, offset) - 1
        return self._terms[index] if index >= 0 else 0

    def apply(self, header: BatchHeader, buffer: bytes, byte_position: int = 0) -> StateUndo | None:
        """Update the terms, producers and transactions for a batch that was appended to the log.

        The batch begins at `byte_position` in `buffer`. Return what `undo` needs to revert the update, or
        None while the state is being rebuilt.
        """
        if not self._terms or header.term != self._terms[-1]:
            invariant(header.term > self.last_term, "terms ascend", term=header.term)
            self._terms.append(header.term)
            self._term_starts.append(header.raft_positions()[0])
        flags = header.format_and_flags
        previous_transactions = self.transactions
        if flags & CONTROL:
            self._apply_control_record(header, buffer, byte_position)
        if not self.exact:
            return None
        previous_data_end = self._data_end
        producer_undo = None
        if not flags & CONTROL:
            self._data_end = header.base_offset + header.last_offset_delta + 1
            if flags & HAS_PRODUCER:
                producer_undo = self._record_producer_batch(header)
        return _new_tuple(StateUndo, (previous_data_end, producer_undo, previous_transactions))

    def _apply_control_record(self, header: BatchHeader, buffer: bytes, byte_position: int) -> None:
        record = batch_pb2.ControlRecord.FromString(header.payload(buffer, byte_position))
        match record.type:
            case batch_pb2.CONTROL_TYPE_CLEANING_ORDER:
                self.orders.append(CleaningOrder.decode(record.body))
                if (
                    len(self.orders) > TRIM_ORDERS_MAX
                    and not self.orders[-TRIM_ORDERS_MAX].defines_partition_start
                ):
                    del self.orders[-TRIM_ORDERS_MAX]
            case (
                batch_pb2.CONTROL_TYPE_TRANSACTION_BEGIN | batch_pb2.CONTROL_TYPE_TRANSACTION_MARKER
            ):
                self.transactions = (self.transactions or NO_TRANSACTIONS).with_control_record(
                    record, header
                )

    def _record_producer_batch(self, header: BatchHeader) -> ProducerUndo:
        producer_id = header.producer_id
        fields = (
            header.base_sequence,
            (header.base_sequence + header.last_offset_delta) % SEQUENCE_COUNT,
            header.base_offset,
            header.base_offset + header.last_offset_delta,
            header.max_timestamp_ms,
        )
        batch = _new_tuple(ProducerBatch, fields)
        previous_entry = self._producers.pop(producer_id, None)
        evicted_producer = None
        if previous_entry is None:
            batches: tuple[ProducerBatch, ...] = (batch,)
            if len(self._producers) >= PRODUCERS_MAX:
                evicted_producer = self._evict_oldest_producer()
        elif previous_entry.epoch != header.producer_epoch:
            batches = (batch,)
        else:
            batches = (*previous_entry.batches[1 - PRODUCER_BATCHES_MAX :], batch)
        self._producers[producer_id] = _new_tuple(
            ProducerTableEntry, (header.producer_epoch, batches)
        )
        return _new_tuple(ProducerUndo, (producer_id, previous_entry, evicted_producer))

    def undo(self, undo: StateUndo | None) -> None:
        """Revert the changes that the newest batch made to the producers, transactions and `data_end`.

        If `undo` is None, those changes are unknown, and the state must be rebuilt from the files. The
        terms and the cleaning orders are reverted separately, by `truncate`.
        """
        if not self.exact:
            return
        if undo is None:
            # The batch was applied while the state was being rebuilt, so its effect is unknown.
            self.forget()
            return
        self._data_end, self.transactions = undo.data_end, undo.transactions
        producer_undo = undo.producer
        if producer_undo is None:
            return
        self._producers.pop(producer_undo.producer_id)
        if producer_undo.before is not None:
            self._producers[producer_undo.producer_id] = producer_undo.before
        if producer_undo.evicted is not None:
            producer_id, evicted_entry = producer_undo.evicted
            self._producers[producer_id] = evicted_entry
        self._are_producers_unsorted = True

    def truncate(self, end: int) -> None:
        """Forget the Raft terms and the cleaning orders that begin at or above `end`."""
        del self.orders[self._count_orders_below(end) :]
        kept_term_count = bisect_left(self._term_starts, end)
        del self._terms[kept_term_count:], self._term_starts[kept_term_count:]

    def forget_below(self, start: int) -> None:
        """Forget the terms, cleaning orders and aborted transactions before the log's new start."""
        self.forget_aborted_below(start)
        if orders_below_start := self.orders[: self._count_orders_below(start)]:
            # The object store may have yet to carry out an erasure that has left the log.
            kept_orders = [
                order
                for order in pending_tier_erasures(orders_below_start)
                if order is not orders_below_start[-1]
            ]
            self.orders[: len(orders_below_start) - 1] = kept_orders
        first_kept_index = max(0, bisect_right(self._term_starts, start - 1) - 1)
        del self._terms[:first_kept_index], self._term_starts[:first_kept_index]

    def forget_aborted_below(self, start: int) -> None:
        """Forget the aborted transactions that ended before the log's start.

        This may be needed again after `undo` or `adopt`, which can bring such transactions back.
        """
        if self.transactions is not None:
            self.transactions = self.transactions.without_aborted_below(start)

    def _count_orders_below(self, position: int) -> int:
        return bisect_left(self.orders, position, key=lambda order: order.position)

    def forget(self) -> None:
        """Mark the producers and transactions as unknown, after a truncation that `undo` cannot revert.

        They must then be rebuilt from the files. The terms and the cleaning orders stay valid.
        """
        self._producers = {}
        self.exact = False

    def adopt(self, rebuilt: LogState) -> None:
        """Take the producers, transactions and `data_end` from a state that was rebuilt from the files.

        `rebuilt` must end at the same position as this state.
        """
        self._producers = rebuilt._producers
        self._are_producers_unsorted = rebuilt._are_producers_unsorted
        self._data_end, self.transactions = rebuilt._data_end, rebuilt.transactions
        self.exact = True

    def check_sequence(
        self, producer_id: int, epoch: int, base_sequence: int, record_count: int
    ) -> FreshBatch | DuplicateBatch:
        """Check the epoch and sequence number of a batch of `record_count` records before it is appended.

        Raises StreamlogError with PRODUCER_FENCED, OUT_OF_ORDER_SEQUENCE (with expected_sequence),
        DUPLICATE_SEQUENCE, or OVERLOADED while the table is being rebuilt.
        """
        if not self.exact:
            raise _rebuilding_error()
        producer = self._producers.get(producer_id)
        if (
            producer is not None
            and epoch < producer.epoch
            and not self._is_epoch_confirmed(producer_id, epoch)
        ):
            raise StreamlogError(
                Reason.PRODUCER_FENCED,
                f"producer {producer_id} has epoch {producer.epoch}, the batch has {epoch}",
                {"producer_epoch": str(producer.epoch)},
            )
        if producer is None or epoch != producer.epoch:
            if base_sequence != 0:
                raise _out_of_order_error(producer_id, epoch, base_sequence, 0)
            return FreshBatch()
        last_sequence = (base_sequence + record_count - 1) % SEQUENCE_COUNT
        for batch in producer.batches:
            if (batch.base_sequence, batch.last_sequence) == (base_sequence, last_sequence):
                return DuplicateBatch(batch.base_offset, batch.last_offset, batch.max_timestamp_ms)
        expected_sequence = (producer.batches[-1].last_sequence + 1) % SEQUENCE_COUNT
        if base_sequence == expected_sequence:
            return FreshBatch()
        sequence_lag = (expected_sequence - base_sequence) % SEQUENCE_COUNT
        if sequence_lag < SEQUENCE_COUNT // 2:
            raise StreamlogError(
                Reason.DUPLICATE_SEQUENCE,
                f"sequence {base_sequence} of producer {producer_id} is older than its last "
                f"{PRODUCER_BATCHES_MAX} batches; {expected_sequence} comes next",
                {"expected_sequence": str(expected_sequence)},
            )
        raise _out_of_order_error(producer_id, epoch, base_sequence, expected_sequence)

    def _is_epoch_confirmed(self, producer_id: int, epoch: int) -> bool:
        """Return whether the producer has an open transaction that a coordinator began with this epoch.

        Such an epoch overrides a higher one in the producer table, because any client can write any
        epoch in a batch outside a transaction.
        """
        transaction = (self.transactions or NO_TRANSACTIONS).open.get(producer_id)
        return transaction is not None and transaction.epoch == epoch

    def freeze(self, end_offset: int) -> FrozenLogState | None:
        """Return an immutable copy of this state, or None while the state is being rebuilt."""
        if not self.exact:
            return None
        producers = dict(self._producers)
        orders = tuple(self.orders)
        return FrozenLogState(
            end_offset, tuple(self.terms), producers, self._data_end, orders, self.transactions
        )

    def _evict_oldest_producer(self) -> tuple[int, ProducerTableEntry]:
        if self._are_producers_unsorted:
            producers_oldest_first = sorted(
                self._producers.items(),
                key=lambda id_and_entry: id_and_entry[1].batches[-1].last_offset,
            )
            self._producers = dict(producers_oldest_first)
            self._are_producers_unsorted = False
        open_transactions = (self.transactions or NO_TRANSACTIONS).open
        first_producer_id = next(iter(self._producers))
        oldest_producer_id = next(
            (
                producer_id
                for producer_id in self._producers
                if producer_id not in open_transactions
            ),
            first_producer_id,
        )
        return oldest_producer_id, self._producers.pop(oldest_producer_id)


def thaw_log_state(frozen: FrozenLogState) -> LogState:
    """Return a mutable `LogState` with the contents of a `FrozenLogState`."""
    return LogState(
        frozen.terms, frozen.producers, frozen.data_end, frozen.orders, frozen.transactions
    )


def _rebuilding_error() -> StreamlogError:
    return StreamlogError(
        Reason.OVERLOADED, "the log's state is being rebuilt; try again", retry_after_ms=50
    )


def _out_of_order_error(
    producer_id: int, epoch: int, actual_sequence: int, expected_sequence: int
) -> StreamlogError:
    return StreamlogError(
        Reason.OUT_OF_ORDER_SEQUENCE,
        f"sequence {actual_sequence} of producer {producer_id}, epoch {epoch}; expected {expected_sequence}",
        {"expected_sequence": str(expected_sequence)},
    )


def restore_log_state(data: bytes, location: str) -> tuple[LogState, int]:
    """Parse a LogStateSnapshot, and return the state and its exclusive end offset.

    Raises DamagedFile or UnknownVersion, with `location` as the location.
    """
    try:
        message = batch_pb2.LogStateSnapshot.FromString(data)
        orders = [CleaningOrder.decode(body) for body in message.cleaning_orders]
    except DecodeError as error:
        raise DamagedFile(location, f"not a LogStateSnapshot: {error}") from error
    if message.format_version > STATE_VERSION:
        raise UnknownVersion(location, message.format_version, STATE_VERSION)
    producers: dict[int, ProducerTableEntry] = {}
    for entry in message.producers:
        batches = tuple(
            ProducerBatch(
                batch.base_sequence,
                batch.last_sequence,
                batch.base_offset,
                batch.last_offset,
                batch.max_timestamp_ms,
            )
            for batch in entry.batches
        )
        if not 1 <= len(batches) <= PRODUCER_BATCHES_MAX:
            raise DamagedFile(location, f"{len(batches)} batches of producer {entry.producer_id}")
        producers[entry.producer_id] = ProducerTableEntry(entry.producer_epoch, batches)
    terms = [(term.term, term.start_offset) for term in message.terms]
    state = LogState(terms, producers, message.data_end_offset, orders)
    if message.HasField("transactions"):
        state.transactions = LogTransactions.restore(message.transactions)
    return state, message.end_offset
