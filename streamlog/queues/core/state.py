"""Defines the replicated state of queues, and the state machine that maintains it.

The state machine only admits new queues and checks that each change follows the previous revision.
`QueueDispatcher` makes all other decisions.

Invariant: each record below a queue's read position is an unfinished message in the state, a
postponed message, or finished.
Invariant: a state, including the protobuf messages in it, is immutable.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, NamedTuple, TypeVar

from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.model import shares
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import Cursor, QueueChange, QueueHead, QueuesSnapshot
from streamlog.v1.queue_service_pb2 import QueueDefinition

QUEUES_MAX: Final = 1_024
"""The most queues of one coordinator. Their owners divide this limit (`streamlog.model.shares`).

Only a creation checks it, so a release with a lower limit still runs all the queues that exist.
Each change copies the table of queues, which takes about 5 microseconds at this size.
"""

READY: Final = 0
LEASED: Final = 1
DELAYED: Final = 2
DEAD: Final = 3
SENDING: Final = 4
"""The phase of a message in the batch that the queue is now appending to its dead-letter topic."""

PRECOMMIT_LEASE_NUMBER: Final = 1
"""The lease number of every lease that was granted under a reservation, before its own commit.

Any other lease is numbered by the revision of the queue's state that commits it. The two cannot
collide, because revision 1 creates a queue and leases nothing.
"""
IN_TRANSACTION: Final = 1 << 62
"""The value of `DeliveryState.holder` for a message that an open transaction has acknowledged.

See `core.staging`.
"""


def partition_map_key(partition: PartitionId) -> str:
    """Return the partition's key in the maps of QueueHead."""
    return f"{partition[0]}/{partition[1]}"


class MessageRange(NamedTuple):
    """A queue's summary of one record, or of consecutive records, so that it need not read them again.

    A range of several records is a *run*. Its messages have consecutive ids and offsets, and all have
    the same delivery state. A run has the offset and roughly the timestamp of its first message, and
    the size of its largest. Its messages never expire, and their keys and priorities are not known.
    """

    topic_id: int
    partition: int
    offset: int
    size_bytes: int
    key_hash: int
    """The hash of the key, or 0 if the record has no key."""
    priority: int
    timestamp_ms: int
    expires_at_ms: int
    """The expiry time, or 0 if the message never expires."""
    run: int = 0
    """The number of messages in a run, or 0 if this is not a run."""

    @property
    def length(self) -> int:
        """The number of messages in this range."""
        return self.run or 1

    @property
    def partition_id(self) -> PartitionId:
        """The topic id and the partition number. Hot paths read the two fields directly, for speed."""
        return self.topic_id, self.partition

    def subrange(self, skip_count: int, length: int) -> MessageRange:
        """Return the range of `length` messages that begins after this range's first `skip_count`."""
        if length == (self.run or 1):
            return self
        return MessageRange(
            self.topic_id,
            self.partition,
            self.offset + skip_count,
            self.size_bytes,
            self.key_hash,
            self.priority,
            self.timestamp_ms,
            self.expires_at_ms,
            length,
        )


def oldest_by_partition(messages: Iterable[MessageRange]) -> dict[PartitionId, MessageRange]:
    """Return the message with the lowest offset in each partition."""
    return {
        (message.topic_id, message.partition): message for message in sorted(messages, reverse=True)
    }


class DeliveryState(NamedTuple):
    """The delivery state of an open message, or of all messages of a run."""

    phase: int = READY
    attempts: int = 0
    lease: int = 0
    """The number that identifies the newest lease: the queue revision that granted it, or PRECOMMIT_LEASE_NUMBER."""
    first_at_ms: int = 0
    until_ms: int = 0
    """End of the lease or delay by the wall clock."""
    duration_ms: int = 0
    error: str = ""
    holder: int = 0
    """The id of the Redis consumer for which the message is a pending entry (`core.pending`), or 0.

    It is IN_TRANSACTION if an open transaction has acknowledged the message.
    """


class StreamConsumer(NamedTuple):
    """A named consumer of a Redis stream's consumer group."""

    id: int
    seen_at_ms: int
    active_at_ms: int = 0


class ResolvedOffsets(NamedTuple):
    """The offsets of a dead-letter partition that were redriven or purged; see `model.offset_ranges`."""

    bounds: tuple[int, ...] = ()
    recovery_epoch: int = 0


class PostponedRange(NamedTuple):
    """The offsets within which a queue has skipped the messages of one key and priority.

    The queue reads them again when the key has room. See `core.postponed`.
    """

    key_hash: int
    priority: int
    start: int
    end: int
    messages: int
    timestamp_ms: int


Row = TypeVar("Row", MessageRange, DeliveryState)
Key = TypeVar("Key", str, int)
Value = TypeVar("Value", int, bytes)
Cursors = Mapping[PartitionId, tuple[int, ...]]
"""The next offset to read in each partition, for each priority."""


@dataclass(frozen=True)
class QueueState:
    """The committed state of one queue: its definition, read positions and unfinished messages.

    Each range of messages is keyed by the id of its first message. Ids increase in the order of
    reading, except that reserved offsets get theirs in advance. The `QueueHead` and the definition stay
    serialized, because each takes a kilobyte when it is parsed.
    """

    head_data: bytes
    definition_data: bytes
    cursors: Cursors
    messages: dict[int, MessageRange]
    deliveries: dict[int, DeliveryState]
    resolved: Mapping[PartitionId, ResolvedOffsets] = field(default_factory=dict)
    owner: Owner = field(default_factory=Owner)
    """The user on whose behalf the queue works. The user's name is empty if the queue has no owner."""
    holders: Mapping[bytes, StreamConsumer] = field(default_factory=dict)
    session_locks: Mapping[str, int] = field(default_factory=dict)
    session_states: Mapping[str, bytes] = field(default_factory=dict)
    postponed: Mapping[PartitionId, Sequence[PostponedRange]] = field(default_factory=dict)
    staged: Mapping[int, bytes] = field(default_factory=dict)

    def first_unfinished(self) -> dict[PartitionId, int]:
        """Return the offset in each partition below which the queue has finished with all records."""
        first_offsets = {partition: min(cursor) for partition, cursor in self.cursors.items()}
        for partition, ranges in self.postponed.items():
            first_offsets[partition] = min(
                first_offsets[partition], *(postponed_range.start for postponed_range in ranges)
            )
        for message in self.messages.values():
            if (partition := (message.topic_id, message.partition)) in first_offsets:
                first_offsets[partition] = min(first_offsets[partition], message.offset)
        return first_offsets

    @property
    def head(self) -> QueueHead:
        """A newly parsed `QueueHead`, which has the queue's name, id, revision and counters."""
        return QueueHead.FromString(self.head_data)

    @property
    def definition(self) -> QueueDefinition:
        """A new copy of the queue's definition."""
        return QueueDefinition.FromString(self.definition_data)

    @cached_property
    def snapshot(self) -> bytes:
        """The serialized state. It is cached, so idle queues add no work to a snapshot."""
        deliveries = dict(sorted(self.deliveries.items()))
        change = build_change(
            self.head, self.cursors, dict(sorted(self.messages.items())), deliveries
        )
        add_postponed_ranges(change, self.postponed)
        add_definition(change, self.definition, self.owner)
        add_resolved_dead_letters(change, self.resolved)
        add_stream_consumers(change, self.holders)
        change.session_locks.update(self.session_locks)
        change.session_states.update(self.session_states)
        change.staged.update(self.staged)
        return QueuesSnapshot(queues=[change]).SerializeToString(deterministic=True)


QueueStates = Mapping[str, QueueState]
_EMPTY_QUEUE_STATE: Final = QueueState(b"", b"", {}, {}, {})


class QueueMachine(StateMachine[QueueStates, QueueChange, QueueChange]):
    """The replicated state machine of one partition of `__queues`.

    A command is one queue's `QueueChange`. It is appended only if it follows the queue's last revision,
    and the response says whether it was.
    """

    def initial(self) -> QueueStates:
        return {}

    def decide(self, state: QueueStates, command: QueueChange) -> CommandDecision[QueueChange]:
        head = command.head
        existing_queue = state.get(head.name)
        if head.revision > 1:
            expected_id_and_revision = existing_queue and (
                existing_queue.head.queue_id,
                existing_queue.head.revision + 1,
            )
            should_apply = expected_id_and_revision == (head.queue_id, head.revision)
        elif existing_queue is None:
            _check_queue_limit(state, head.name, command.owner.user)
            should_apply = True
        elif existing_queue.definition != command.definition:
            error_message = f"queue {head.name} exists with other bindings, settings or labels"
            raise StreamlogError(Reason.QUEUE_EXISTS, error_message, {"queue": head.name})
        else:
            should_apply = False
        return CommandDecision((command,) if should_apply else (), should_apply)

    def replay(self, state: QueueStates, record: QueueChange, offset: Position) -> QueueStates:
        name = record.head.name
        new_state = dict(state)
        if record.deleted:
            new_state.pop(name, None)
        else:
            new_state[name] = _apply_change(state.get(name, _EMPTY_QUEUE_STATE), record)
        return new_state

    def encode(self, record: QueueChange) -> bytes:
        return record.SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> QueueChange:
        return QueueChange.FromString(data)

    def snapshot(self, state: QueueStates) -> bytes:
        return b"".join(state[name].snapshot for name in sorted(state))

    def restore(self, data: bytes) -> QueueStates:
        queues = QueuesSnapshot.FromString(data).queues
        return {queue.head.name: _apply_change(_EMPTY_QUEUE_STATE, queue) for queue in queues}


def build_change(
    head: QueueHead,
    cursors: Cursors,
    opened_ranges: Mapping[int, MessageRange],
    deliveries: Mapping[int, DeliveryState],
) -> QueueChange:
    """Build the `QueueChange` record that stores these read positions, messages and delivery states."""
    return QueueChange(
        head=head,
        cursors=[
            {"topic_id": topic_id, "partition": partition_number, "offsets": offsets}
            for (topic_id, partition_number), offsets in sorted(cursors.items())
        ],
        opened=_to_columns(MessageRange, opened_ranges),
        deliveries=_to_columns(DeliveryState, deliveries),
    )


def add_definition(change: QueueChange, definition: QueueDefinition, owner: Owner) -> None:
    """Store a definition and its owner in the change."""
    change.definition.CopyFrom(definition)
    if owner.user:
        change.owner.CopyFrom(owner)


def add_postponed_ranges(
    change: QueueChange, ranges: Mapping[PartitionId, Sequence[PostponedRange]]
) -> None:
    """Add the offset ranges of postponed messages to each read position in a `QueueChange`."""
    for cursor in change.cursors if ranges else ():
        for postponed_range in ranges.get((cursor.topic_id, cursor.partition), ()):
            cursor.postponed.add(**postponed_range._asdict())


def add_resolved_dead_letters(
    change: QueueChange, resolved_by_partition: Mapping[PartitionId, ResolvedOffsets]
) -> None:
    """Add the offsets of the redriven or purged dead letters to a `QueueChange`."""
    for (topic_id, partition_number), resolved_offsets in sorted(resolved_by_partition.items()):
        change.resolved.add(
            topic_id=topic_id, partition=partition_number, **resolved_offsets._asdict()
        )


def add_stream_consumers(
    change: QueueChange, consumers_by_name: Mapping[bytes, StreamConsumer | None]
) -> None:
    """Add the consumers of a Redis consumer group to a `QueueChange`. None marks a deleted consumer."""
    for name, consumer in sorted(consumers_by_name.items()):
        change.holders.add(name=name, **(consumer._asdict() if consumer else {"deleted": True}))


def _check_queue_limit(state: QueueStates, name: str, user: str) -> None:
    if len(state) < QUEUES_MAX:
        return
    user_queue_count = sum(queue.owner.user == user for queue in state.values())
    if not shares.available_to_user(QUEUES_MAX, len(state), user_queue_count):
        error_message = (
            f"the coordinator of {name} has {len(state)} queues, and its limit is {QUEUES_MAX}"
        )
        error_message += shares.describe_user_share(user, user_queue_count)
        raise StreamlogError(Reason.TOO_MANY_QUEUES, error_message, {"queue": name})


def _apply_change(old_state: QueueState, change: QueueChange) -> QueueState:
    cursors = dict(old_state.cursors)
    postponed_ranges = old_state.postponed
    for cursor in change.cursors:
        cursors[cursor.topic_id, cursor.partition] = tuple(cursor.offsets)
        if not cursor.offsets:
            del cursors[cursor.topic_id, cursor.partition]
        if postponed_ranges or cursor.postponed:
            postponed_ranges = _updated_postponed_ranges(postponed_ranges, cursor)
    messages = old_state.messages.copy()
    deliveries = old_state.deliveries.copy()
    messages.update(_from_columns(MessageRange, change.opened))
    deliveries.update(_from_columns(DeliveryState, change.deliveries))
    for id_ in change.closed:
        messages.pop(id_, None)
        deliveries.pop(id_, None)
    head_data = change.head.SerializeToString(deterministic=True)
    definition = old_state.definition_data
    owner = old_state.owner
    if change.HasField("definition"):
        definition = change.definition.SerializeToString(deterministic=True)
        # The state gets a copy, because a part of a protobuf message keeps all of it in memory.
        owner = deepcopy(change.owner) if change.HasField("owner") else _EMPTY_QUEUE_STATE.owner
    resolved_by_partition = dict(old_state.resolved)
    for resolved_entry in change.resolved:
        resolved_by_partition[resolved_entry.topic_id, resolved_entry.partition] = ResolvedOffsets(
            tuple(resolved_entry.bounds), resolved_entry.recovery_epoch
        )
        if not resolved_entry.bounds:
            del resolved_by_partition[resolved_entry.topic_id, resolved_entry.partition]
    stream_consumers = (
        _updated_stream_consumers(old_state, change) if change.holders else old_state.holders
    )
    session_locks = _apply_map_changes(old_state.session_locks, change.session_locks)
    session_states = _apply_map_changes(old_state.session_states, change.session_states)
    staged_acks = (
        _apply_map_changes(old_state.staged, change.staged) if change.staged else old_state.staged
    )
    messages_and_deliveries = (
        messages or {},
        deliveries or {},
    )  # A dict that was emptied keeps its former size.
    return QueueState(
        head_data,
        definition,
        cursors,
        *messages_and_deliveries,
        resolved_by_partition,
        owner,
        stream_consumers,
        session_locks,
        session_states,
        postponed_ranges,
        staged_acks,
    )


def _updated_postponed_ranges(
    old_ranges: Mapping[PartitionId, Sequence[PostponedRange]], cursor: Cursor
) -> Mapping[PartitionId, Sequence[PostponedRange]]:
    partition = (cursor.topic_id, cursor.partition)
    new_ranges = dict(old_ranges)
    new_ranges[partition] = [
        PostponedRange._make(getattr(stored_range, name) for name in PostponedRange._fields)
        for stored_range in cursor.postponed
    ]
    if not (cursor.offsets and cursor.postponed):
        del new_ranges[partition]
    return new_ranges


def _apply_map_changes(
    old_mapping: Mapping[Key, Value], changes: Mapping[Key, Value]
) -> Mapping[Key, Value]:
    """Return a mapping with these changes applied. An empty value deletes its key."""
    if not changes:
        return old_mapping
    new_mapping = dict(old_mapping)
    for key, value in sorted(changes.items()):
        new_mapping[key] = value
        if not value:
            del new_mapping[key]
    return new_mapping


def _updated_stream_consumers(
    old_state: QueueState, change: QueueChange
) -> dict[bytes, StreamConsumer]:
    consumers_by_name = dict(old_state.holders)
    for consumer in change.holders:
        consumers_by_name[consumer.name] = StreamConsumer(
            consumer.id, consumer.seen_at_ms, consumer.active_at_ms
        )
        if consumer.deleted:
            del consumers_by_name[consumer.name]
    return consumers_by_name


def _to_columns(row_type: type[Row], rows: Mapping[int, Row]) -> dict[str, Any]:
    columns = dict(zip(row_type._fields, zip(*rows.values(), strict=True), strict=False))
    if not any(
        columns.get(last_field := row_type._fields[-1], ())
    ):  # Older releases lack `run` and `holder`.
        columns.pop(last_field, None)
    return {**columns, "id": tuple(rows)}


def _from_columns(row_type: type[Row], columns: Any) -> Iterator[tuple[int, Row]]:
    if not columns.id:
        return iter(())
    zeros = [0] * len(columns.id)
    rows = zip(*[getattr(columns, name)[:] or zeros for name in row_type._fields], strict=True)
    return zip(columns.id, map(row_type._make, rows), strict=True)
