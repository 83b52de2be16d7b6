"""The basic types of replication: identifiers, log positions and configurations.

Raft counts *positions*, and users count *offsets*. A batch is one Raft entry, and takes one offset per
record. A control entry takes one position. `GroupCreation` converts between the two. Ends are
exclusive everywhere, so an empty log that starts at 0 also ends at 0.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, NewType, TypeVar, dataclass_transform

NodeId = NewType("NodeId", int)
"""A node of the cluster, 1 to 2^31-1, chosen by the operator."""

ReplicaId = NewType("ReplicaId", int)
"""One replica within its group, from 1; never reused."""

GroupId = NewType("GroupId", int)
"""One Raft group, 0 (metadata) to 2^63-1; never reused."""

Term = NewType("Term", int)
"""A Raft term, from 1; 0 stands for "before the first"."""

Position = NewType("Position", int)
"""An index into a Raft log, from 0. Unlike an offset, it always counts control entries too."""

Offset = NewType("Offset", int)
"""The number of a record in its partition, from 0, as clients count."""

WriteSequence = NewType("WriteSequence", int)
"""The number of a write to one group's log. It counts from 1 after each start of the process.

Writes become durable in order: when write n is durable, so is every earlier write.
"""

DirectoryId = NewType("DirectoryId", int)
"""The identity of a data directory: 128 random bits, generated when it is formatted."""

METADATA_GROUP = GroupId(0)
NO_TERM = Term(0)
INTERNED_REPLICAS_MAX: Final = 1 << 16


T = TypeVar("T")


@dataclass_transform(frozen_default=True, order_default=True)
def value_object(cls: type[T]) -> type[T]:
    """Make `cls` a dataclass that only the type checker treats as frozen.

    Use this decorator for classes that are instantiated for every batch. A dataclass that is frozen at
    run time takes three times as long to construct.
    """
    return dataclass(slots=True, order=True, unsafe_hash=True)(cls)


@value_object
class LogPosition:
    """A point in a Raft log: the exclusive end of an entry, with that entry's term.

    Positions compare by term first, as logs do in Raft's election restriction.

    Invariant (log matching): if two logs of one group have an entry that ends at the same position,
    they are identical up to that position.
    """

    term: Term
    """The term of the last entry below `end`, or 0 for an empty log."""
    end: Position
    """The log position just after the last entry that this point includes."""


@dataclass(frozen=True, slots=True)
class HardState:
    """A replica's term and vote. They are fsynced before any reply that depends on them."""

    term: Term
    vote: ReplicaId | None


@dataclass(frozen=True, slots=True, order=True)
class Replica:
    """A member of a group, with the node and the data directory that store its log."""

    replica_id: ReplicaId
    node_id: NodeId
    directory_id: DirectoryId


@dataclass(frozen=True, slots=True)
class Membership:
    """The voters and learners of a Raft group, which Raft calls its configuration.

    While `old_voters` is not empty, the group is in joint consensus (Raft thesis section 4.3).

    Invariant: the tuples are sorted by replica id, and no replica is both a voter and a learner. An old
    voter may be a learner of the new configuration.
    """

    voters: tuple[Replica, ...]
    old_voters: tuple[Replica, ...] = ()
    learners: tuple[Replica, ...] = ()
    version: int = 0
    """The version number that the requester of a membership change gave to this configuration.

    A leader refuses a change to a lower version, so one that knows only an older request cannot undo a
    newer one.
    """

    @property
    def joint(self) -> bool:
        """Whether two configurations are in effect, so that decisions need a majority of each."""
        return bool(self.old_voters)

    def replicas(self) -> tuple[Replica, ...]:
        """Return every member once, sorted by replica id."""
        if not self.learners and not self.old_voters:
            return self.voters
        replicas_by_id = {
            replica.replica_id: replica
            for replica in (*self.learners, *self.old_voters, *self.voters)
        }
        return tuple(replicas_by_id[replica_id] for replica_id in sorted(replicas_by_id))

    def is_voter(self, replica_id: ReplicaId) -> bool:
        """Return whether the replica is a voter in the new or the old configuration."""
        return replica_id in [voter.replica_id for voter in self.voters + self.old_voters]

    def find(self, replica_id: ReplicaId) -> Replica | None:
        """Return the member with this id, or None."""
        for replica in (*self.voters, *self.old_voters, *self.learners):
            if replica.replica_id == replica_id:
                return replica
        return None


@lru_cache(INTERNED_REPLICAS_MAX)
def interned_replica(replica_id: ReplicaId, node_id: NodeId, directory_id: DirectoryId) -> Replica:
    """Return a cached `Replica` with these ids, so that thousands of partitions share a few objects."""
    return Replica(replica_id, node_id, directory_id)


def sorted_membership(
    voters: tuple[Replica, ...],
    old_voters: tuple[Replica, ...],
    learners: tuple[Replica, ...],
    version: int,
) -> Membership:
    """Build a Membership from replicas in any order."""
    return Membership(
        tuple(sorted(voters)), tuple(sorted(old_voters)), tuple(sorted(learners)), version
    )


@dataclass(frozen=True, slots=True)
class PeerJournalPosition:
    """How far another node's journal was durable, as that node last reported.

    A node sends votes and acknowledgements only once they are durable. If its journal later ends before
    this position, its data directory is an old copy that has lost some of them.
    """

    boot_id: int
    """The random id of the process run that reported the position, or 0 if no report was received."""
    lsn: int


NO_JOURNAL_POSITION = PeerJournalPosition(0, 0)


@dataclass(frozen=True, slots=True)
class GroupCreation:
    """The parameters with which a replica of a Raft group was created, such as its topic and partition.

    They are written to the journal once, before the replica's first vote.
    """

    group_id: GroupId
    membership: Membership
    local_replica_id: ReplicaId
    kind: str
    """The purpose of the log: "metadata" or "partition"."""
    topic_id: int = 0
    partition: int = 0
    freed_by_snapshots: bool = False
    """Whether each replica compacts its own log behind the snapshots of its state machine.

    Such a log may begin anywhere up to the end of the newest snapshot, and is incomplete without
    that snapshot. In contrast, a log of records begins at a position that the group has agreed on.
    """
    slot_bits: int = 0
    """The number of low bits of a log position that count control entries. The rest is the offset.

    Each batch of records ends at a position whose low bits are 0. The control entries that follow it
    only increment those bits, so they take no offset unless the bits overflow before the next batch.
    With 0 bits, positions and offsets are equal.
    """

    def offset_at(self, position: Position) -> Offset:
        """Convert a Raft log position to a record offset, by dropping its count of control entries."""
        return Offset(position >> self.slot_bits)

    def slot_of(self, position: Position) -> int:
        """Return the position's low bits, which count the control entries since the last offset."""
        return position & (1 << self.slot_bits) - 1

    def first_position(self, offset: Offset) -> Position:
        """Convert an offset to the lowest Raft log position that maps to it.

        The entries of all lower offsets end at that position.
        """
        return Position(offset << self.slot_bits)

    def last_position(self, offset: Offset) -> Position:
        """Convert an offset to the highest Raft log position that maps to it.

        That position lies within the entry that holds the offset, however many control entries precede
        the entry.
        """
        return Position((offset + 1 << self.slot_bits) - 1)

    def batch_end(self, base: Position, span: int) -> Position:
        """Return the log position at which batches end that begin at `base` and take `span` offsets."""
        return Position((base >> self.slot_bits) + span << self.slot_bits)

    def offsets_between(self, start: Position, end: Position) -> int:
        """Return how many offsets the entries from `start` to `end` take, or 0 if `end` is lower."""
        return max(0, (end >> self.slot_bits) - (start >> self.slot_bits))


@value_object
class EntryMeta:
    """The metadata that replication needs about one entry. The entry's bytes stay in the log.

    `membership` and `log_start` are set only for control entries of the respective kind.
    """

    base: Position
    end: Position
    term: Term
    size_bytes: int
    control: bool = False
    membership: Membership | None = None
    log_start: Position | None = None
    parsed: object = field(default=None, compare=False, repr=False)
    """The header that the codec read from the frame, so that the log need not read it again."""


def split_128_bits(id_value: int) -> tuple[int, int]:
    """Split a 128-bit id into its high and low 64 bits, for storing it in messages and files."""
    return id_value >> 64, id_value & (1 << 64) - 1


def join_128_bits(high_bits: int, low_bits: int) -> int:
    """Join the high and low 64 bits of a 128-bit id. This is the inverse of `split_128_bits`."""
    return high_bits << 64 | low_bits
