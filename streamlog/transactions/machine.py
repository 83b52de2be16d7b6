"""The state machine of a transaction coordinator, which turns commands into records without I/O.

The commands move a transactional id between these phases:

    EMPTY, COMMITTED, ABORTED --Add--> OPEN --End, Interrupt, Init--> COMMITTING, ABORTING
    COMMITTING --Complete--> COMMITTED              ABORTING --Complete--> ABORTED

A producer instance is *fenced* by giving its transactional id a newer epoch. An instance that may
not have received its own newer epoch stays the entry's `predecessor`, so that it can ask again.

Invariants:
- A transaction's outcome is decided once, and a repeated End gets the same answer. For a commit,
  that holds even after other instances have written, because the entry's `committers` lists the
  latest instances that committed.
- No transaction begins before all markers of the one before it are stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, assert_never

from google.protobuf.message import DecodeError

from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.model import shares
from streamlog.model.errors import Reason, StreamlogError
from streamlog.transactions.state import (
    Entry,
    Expired,
    Extended,
    Phase,
    Producer,
    Record,
    TransactionTable,
)
from streamlog.transactions.v1 import transactions_mapping as mapping
from streamlog.transactions.v1 import transactions_pb2 as pb

EPOCH_MAX: Final = 32_766
"""The highest producer epoch, because Kafka's epochs have 16 bits.

After this epoch, the transactional id gets a new producer id.
"""
IDS_MAX: Final = 100_000
"""The most transactional ids of one coordinator."""
PARTITIONS_MAX: Final = 10_000
GROUPS_MAX: Final = 16
"""The most consumer groups in one transaction. PARTITIONS_MAX limits its partitions."""
COMMITTERS_MAX: Final = 16
"""How many earlier producer instances that committed are remembered for one transactional id.

Such an instance can repeat its commit request and get the same answer, although it was replaced.
"""
SNAPSHOT_FORMAT_VERSION: Final = 1


@dataclass(frozen=True, slots=True)
class _Command:
    transactional_id: str
    now_ms: int


@dataclass(frozen=True, slots=True)
class InitProducer(_Command):
    """The command that gives a transactional id to a new producer instance.

    It aborts any running transaction of that id. The response is the id's `Entry`.
    """

    timeout_ms: int
    user: str
    resumes: Producer | None
    """The producer id and epoch of a running producer that only wants a new epoch, or else None.

    Such a request cannot fence another instance of the producer.
    """
    spare_id: int | None = None


@dataclass(frozen=True, slots=True)
class AddToTransaction(_Command):
    """The command that adds partitions and consumer groups to a transaction before it writes to them.

    The response is the transaction's serial number.
    """

    producer: Producer
    partitions: Sequence[tuple[int, int]]
    groups: Sequence[str]
    marked_serial: int | None = None
    """The serial number of the id's previous transaction if all its markers are stored, or else None.

    That transaction then counts as complete without a separate `CompleteTransaction` command.
    """


@dataclass(frozen=True, slots=True)
class EndTransaction(_Command):
    """Commits or aborts a transaction. The response is the Producer with which the instance continues."""

    producer: Producer
    commit: bool
    new_epoch: bool
    """Whether each transaction has its own epoch (KIP-890), which fences its late requests."""
    spare_id: int | None = None
    marked_serial: int | None = None
    """The serial number of the id's ending transaction if all its markers are stored, or else None.

    That transaction then counts as complete without a separate `CompleteTransaction` command.
    """


@dataclass(frozen=True, slots=True)
class InterruptTransaction(_Command):
    """Aborts a running transaction for a timeout or an operator. The response is the Entry, if any."""

    serial: int
    spare_id: int | None = None


@dataclass(frozen=True, slots=True)
class CompleteTransaction(_Command):
    """Records that all markers of a transaction are stored."""

    serial: int


@dataclass(frozen=True, slots=True)
class ExpireTransactionalId(_Command):
    """Forgets a transactional id if it has been unused for `unused_ms`."""

    unused_ms: int


TransactionCommand = (
    InitProducer
    | AddToTransaction
    | EndTransaction
    | InterruptTransaction
    | CompleteTransaction
    | ExpireTransactionalId
)


class ProducerIdNeeded(Exception):
    """Raised when a command needs an unused producer id. Repeat the command with one as `spare_id`."""


class TransactionMachine(StateMachine[TransactionTable, TransactionCommand, Record]):
    """The state machine of one partition of `__transactions`."""

    def initial(self) -> TransactionTable:
        return TransactionTable()

    def decide(
        self, state: TransactionTable, command: TransactionCommand
    ) -> CommandDecision[Record]:
        """Return the command's records and response. Raises StreamlogError or ProducerIdNeeded."""
        entry = state.get(command.transactional_id)
        if entry is not None and isinstance(command, AddToTransaction | EndTransaction):
            entry = _completed_entry(entry, command.marked_serial) or entry
        match command:
            case InitProducer():
                return _decide_init(entry, command) if entry else _decide_first_init(state, command)
            case AddToTransaction():
                return _decide_add(
                    require_current_producer(entry, command.transactional_id, command.producer),
                    command,
                )
            case EndTransaction():
                return _decide_end(entry, command)
            case InterruptTransaction() | CompleteTransaction() | ExpireTransactionalId():
                record = _decide_coordinator_command(entry, command) if entry else None
                return CommandDecision((record,) if record else (), record or entry)
            case _:
                assert_never(command)

    def replay(self, state: TransactionTable, record: Record, offset: Position) -> TransactionTable:
        del offset
        return state.with_record(record)

    def encode(self, record: Record) -> bytes:
        return mapping.record_to_proto(record).SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> Record:
        """Parse a record from the log. Raises ValueError."""
        try:
            record = mapping.record_from_proto(pb.TransactionRecord.FromString(data))
        except DecodeError:
            record = None
        if record is None:
            raise ValueError(
                "a record of __transactions is not understood; was the node downgraded?"
            )
        return record

    def snapshot(self, state: TransactionTable) -> bytes:
        snapshot_proto = pb.TransactionSnapshot(format_version=SNAPSHOT_FORMAT_VERSION)
        for entry in sorted(state, key=lambda entry: entry.transactional_id):
            mapping.entry_to_proto(entry, snapshot_proto.entries.add())
        return snapshot_proto.SerializeToString(deterministic=True)

    def restore(self, data: bytes) -> TransactionTable:
        """Rebuild the state from a snapshot. Raises ValueError or DecodeError."""
        snapshot_proto = pb.TransactionSnapshot.FromString(data)
        if snapshot_proto.format_version != SNAPSHOT_FORMAT_VERSION:
            raise ValueError(
                f"a snapshot of __transactions has format version {snapshot_proto.format_version}, and this"
                f" release reads {SNAPSHOT_FORMAT_VERSION}; was the node downgraded?"
            )
        return TransactionTable.from_entries(map(mapping.entry_from_proto, snapshot_proto.entries))


def require_current_producer(
    entry: Entry | None, transactional_id: str, producer: Producer
) -> Entry:
    """Return a transactional id's state, or raise StreamlogError if `producer` is fenced or unknown."""
    if entry is None:
        raise StreamlogError(
            Reason.UNKNOWN_TRANSACTIONAL_ID,
            f"the transactional id {transactional_id!r} is not initialized, or has expired:"
            " initialize the producer again",
        )
    if producer == entry.producer:
        return entry
    if producer == entry.predecessor and entry.was_interrupted:
        raise StreamlogError(
            Reason.TRANSACTION_TIMED_OUT,
            f"the transaction of {transactional_id!r} was aborted, by an operator or because it took"
            f" longer than its timeout of {entry.timeout_ms} ms: nothing of it counts",
        )
    explanation = (
        "has a newer producer: stop this one, and give each running producer an id of its own"
    )
    if producer == entry.predecessor:
        explanation = (
            "has ended this epoch: continue with the epoch that the coordinator returned last"
        )
    raise StreamlogError(
        Reason.PRODUCER_FENCED,
        f"the transactional id {transactional_id!r} {explanation}",
        {"producer_epoch": str(entry.producer.epoch)},
    )


def require_added_to_transaction(
    entry: Entry, partitions: Sequence[tuple[int, int]], groups: Sequence[str]
) -> int:
    """Return the serial of the running transaction, which must have these partitions and groups.

    Raises INVALID_TRANSACTION_STATE if no transaction is running, or one of them was not added to it.
    """
    if entry.phase is not Phase.OPEN or any(_not_yet_added(entry, partitions, groups)):
        raise StreamlogError(
            Reason.INVALID_TRANSACTION_STATE,
            f"{entry.transactional_id!r} has no running transaction to which this partition or group"
            " was added: abort, and begin another",
        )
    return entry.serial


def _decide_first_init(state: TransactionTable, command: InitProducer) -> CommandDecision[Record]:
    total_id_count = sum(state.ids_per_user.values())
    user_id_count = state.ids_per_user.get(command.user, 0)
    if not shares.available_to_user(IDS_MAX, total_id_count, user_id_count):
        raise StreamlogError(
            Reason.TOO_MANY_TRANSACTIONAL_IDS,
            f"this coordinator has {total_id_count} of at most {IDS_MAX} transactional ids"
            f"{shares.describe_user_share(command.user, user_id_count)}: reuse ids, or lower transactional.id.expiration.ms",
        )
    if command.spare_id is None:
        raise ProducerIdNeeded
    entry = Entry(
        command.transactional_id,
        Producer(command.spare_id, 0),
        command.timeout_ms,
        command.user,
        command.now_ms,
        predecessor=command.resumes,
    )
    return CommandDecision((entry,), entry)


def _decide_init(entry: Entry, command: InitProducer) -> CommandDecision[Record]:
    if command.resumes is not None:
        if command.resumes == entry.predecessor:
            return CommandDecision((), entry)
        require_current_producer(entry, command.transactional_id, command.resumes)
    entry = replace(
        entry,
        producer=_next_epoch(entry.producer, command.spare_id),
        predecessor=command.resumes,
        timeout_ms=command.timeout_ms,
        changed_at_ms=command.now_ms,
        phase=Phase.ABORTING if entry.phase is Phase.OPEN else entry.phase,
        was_interrupted=False,
        committers=_next_committers(entry),
    )
    return CommandDecision((entry,), entry)


def _next_committers(entry: Entry) -> tuple[Producer, ...]:
    """Return the recent producer instances that committed, including the one about to be replaced.

    The list lets such an instance repeat its commit, and get the same answer.
    """
    if entry.writer is None or not entry.phase.is_commit or entry.writer in entry.committers:
        return entry.committers
    return (*entry.committers, entry.writer)[-COMMITTERS_MAX:]


def _decide_add(entry: Entry, command: AddToTransaction) -> CommandDecision[Record]:
    _check_not_ending(entry)
    partitions, groups = _not_yet_added(entry, command.partitions, command.groups)
    for count, limit, resource_noun in (
        (len(entry.partitions) + len(partitions), PARTITIONS_MAX, "partitions"),
        (len(entry.groups) + len(groups), GROUPS_MAX, "consumer groups"),
    ):
        if count > limit:
            error_message = f"the transaction would have {count} {resource_noun}, and at most {limit} are allowed"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    if entry.phase is not Phase.OPEN:
        new_entry = replace(_next_transaction(entry, command), partitions=partitions, groups=groups)
        return CommandDecision((new_entry,), new_entry.serial)
    if not (partitions or groups):
        return CommandDecision((), entry.serial)
    extension_record = Extended(entry.transactional_id, partitions, groups)
    return CommandDecision((extension_record,), entry.serial)


def _decide_end(entry: Entry | None, command: EndTransaction) -> CommandDecision[Record]:
    if entry is not None and _is_repeated_end(entry, command):
        has_bumped_epoch = command.new_epoch and command.producer == entry.predecessor
        return CommandDecision((), entry.producer if has_bumped_epoch else command.producer)
    entry = require_current_producer(entry, command.transactional_id, command.producer)
    if entry.phase is not Phase.OPEN:
        if command.commit or not command.new_epoch:
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_STATE,
                f"{entry.transactional_id!r} has no running transaction to"
                f" {'commit' if command.commit else 'abort'}: its state is {entry.phase.name.lower()}",
            )
        # The producer cannot know whether a batch is still on its way, so its epoch must end.
        _check_not_ending(entry)
        entry = _next_transaction(entry, command)
    phase = Phase.COMMITTING if command.commit else Phase.ABORTING
    entry = replace(entry, phase=phase, changed_at_ms=command.now_ms)
    if command.new_epoch:
        next_producer = _next_epoch(entry.producer, command.spare_id)
        entry = replace(entry, producer=next_producer, predecessor=entry.producer)
    return CommandDecision((entry,), entry.producer)


def _is_repeated_end(entry: Entry, command: EndTransaction) -> bool:
    """Return whether a commit or an abort repeats one that the producer has already made."""
    if command.commit and command.producer in entry.committers:
        return True
    is_decided = entry.phase not in (Phase.EMPTY, Phase.OPEN)
    return (
        is_decided and command.producer == entry.writer and command.commit == entry.phase.is_commit
    )


def _decide_coordinator_command(
    entry: Entry, command: InterruptTransaction | CompleteTransaction | ExpireTransactionalId
) -> Record | None:
    match command:
        case InterruptTransaction() if entry.phase is Phase.OPEN and entry.serial == command.serial:
            return replace(
                entry,
                phase=Phase.ABORTING,
                producer=_next_epoch(entry.producer, command.spare_id),
                predecessor=entry.producer,
                was_interrupted=True,
                changed_at_ms=command.now_ms,
            )
        case CompleteTransaction():
            return _completed_entry(entry, command.serial)
        case ExpireTransactionalId() if is_expired(entry, command.now_ms, command.unused_ms):
            return Expired(entry.transactional_id)
        case _:
            return None


def _completed_entry(entry: Entry, serial: int | None) -> Entry | None:
    """Return an id's state with its ending transaction marked as committed or aborted.

    Return None unless the transaction with this serial is waiting for its markers.
    """
    if entry.serial != serial or not entry.phase.is_ending:
        return None
    phase = Phase.COMMITTED if entry.phase.is_commit else Phase.ABORTED
    return replace(entry, phase=phase, partitions=(), groups=())


def is_expired(entry: Entry, now_ms: int, unused_ms: int) -> bool:
    """Return whether a transactional id has been unused for long enough to be forgotten."""
    return not entry.phase.is_active and now_ms - entry.changed_at_ms >= unused_ms


def _next_transaction(entry: Entry, command: AddToTransaction | EndTransaction) -> Entry:
    return replace(
        entry,
        phase=Phase.OPEN,
        serial=entry.serial + 1,
        began_at_ms=command.now_ms,
        changed_at_ms=command.now_ms,
        writer=entry.producer,
        predecessor=None,
        was_interrupted=False,
    )


def _not_yet_added(
    entry: Entry, partitions: Sequence[tuple[int, int]], groups: Sequence[str]
) -> tuple[tuple[tuple[int, int], ...], tuple[str, ...]]:
    existing_partitions = frozenset(entry.partitions) if len(partitions) > 1 else entry.partitions
    return (
        tuple(
            partition
            for partition in dict.fromkeys(partitions)
            if partition not in existing_partitions
        ),
        tuple(group for group in dict.fromkeys(groups) if group not in entry.groups),
    )


def _check_not_ending(entry: Entry) -> None:
    if entry.phase.is_ending:
        raise still_ending_error(entry.transactional_id)


def still_ending_error(transactional_id: str) -> StreamlogError:
    """Return the error for a request that must wait for the markers of the last transaction."""
    return StreamlogError(
        Reason.CONCURRENT_TRANSACTIONS,
        f"the last transaction of {transactional_id!r} is still being ended; try again",
        retry_after_ms=20,
    )


def _next_epoch(producer: Producer, unused_producer_id: int | None) -> Producer:
    """Return the producer's next epoch, with a new producer id after EPOCH_MAX.

    Raises ProducerIdNeeded.
    """
    if producer.epoch < EPOCH_MAX:
        return Producer(producer.producer_id, producer.epoch + 1)
    if unused_producer_id is None:
        raise ProducerIdNeeded
    return Producer(unused_producer_id, 0)
