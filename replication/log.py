"""The interfaces that replication requires of a node's storage and of the entry codec.

`streamlog/storage` implements the storage and `streamlog/model` the codec. Replication imports
neither. The storage must guarantee the following:

1. The writes of one group become durable in the order of their WriteSequence. Completions are
   reported on the event loop, in one batch per flush, and only after the calls that made the writes
   have returned.
2. A read sees an append as soon as `append` has returned, whether or not it is durable.
3. After a failed fsync, no write is ever reported complete again, and `LogListener.storage_failed`
   is called once.
4. After a crash, a log contains every write that was reported complete, and a prefix of the later
   writes. A torn or corrupt entry is never returned.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from typing import Protocol

from replication.raft.effects import ControlBody
from replication.types import (
    EntryMeta,
    GroupCreation,
    GroupId,
    HardState,
    LogPosition,
    Membership,
    NodeId,
    Offset,
    PeerJournalPosition,
    Position,
    Term,
    WriteSequence,
)


class EntryDraft(Protocol):
    """A Raft entry that is ready to append, but has not been given its position and term yet."""

    @property
    def span(self) -> int:
        """The number of offsets that the entry takes, from 1 to 16,384."""
        ...

    @property
    def size_bytes(self) -> int:
        """The number of bytes that the entry takes in the log."""
        ...

    def frame(self, base: Position, term: Term, *, slot_bits: int) -> bytes:
        """Return the bytes to store for this entry at the given position and term.

        `slot_bits` says how the group's positions map to offsets. See `GroupCreation.slot_bits`.
        """
        ...


class EntryCodec(Protocol):
    """Encodes entries as frames, and decodes them."""

    def control(self, group: GroupCreation, body: ControlBody, wall_ms: int) -> EntryDraft:
        """Build a control entry, which occupies one position."""
        ...

    def records(self, group: GroupCreation, values: Sequence[bytes], wall_ms: int) -> EntryDraft:
        """Build one entry that has a record with a null key for each of 1 to 16,384 values."""
        ...

    def split(
        self, group: GroupCreation, frames: bytes
    ) -> tuple[tuple[EntryMeta, ...], tuple[bytes, ...]]:
        """Validate consecutive frames, and return the metadata and the bytes of each.

        The checks cover lengths, frame CRC, topic id, partition and contiguity. Raises LogCorrupt.
        """
        ...

    def values(self, frames: bytes) -> Sequence[tuple[Position, bytes]]:
        """Return the position and value of each record, skipping control entries."""
        ...


class ReplicaLog(Protocol):
    """The log of one group on this node. It covers the half-open range [start, end)."""

    @property
    def creation(self) -> GroupCreation:
        """The parameters with which the replica was created, as stored in the journal."""
        ...

    @property
    def hard_state(self) -> HardState:
        """The replica's Raft term and vote, as last saved."""
        ...

    @property
    def start(self) -> LogPosition:
        """The first stored position, and the term of the entry before it (0 if there is none)."""
        ...

    @property
    def end(self) -> LogPosition:
        """The exclusive end and the last entry's term, whether or not they are durable yet."""
        ...

    @property
    def terms(self) -> Sequence[tuple[Term, Position]]:
        """A (term, first position) pair for each Raft term in the log, in ascending order."""
        ...

    @property
    def memberships(self) -> Sequence[tuple[Position, Membership]]:
        """The Raft group's memberships in this log, as (position, membership) pairs in log order.

        The first is the membership at the log's start. Each later one has the position of its entry.
        """
        ...

    @property
    def log_starts(self) -> Sequence[tuple[Position, Position]]:
        """The control entries that trim the beginning of the log and have not taken effect yet.

        They are in log order. Each item is (position of the control entry, new start of the log). An
        entry takes effect through `log_start_committed`.
        """
        ...

    @property
    def needs_install(self) -> bool:
        """Whether the log was damaged or lost.

        The replica then neither votes nor acknowledges until a complete copy is installed.
        """
        ...

    @property
    def lost(self) -> bool:
        """Whether this replica may have forgotten its votes, because stored data is unreadable.

        A lost replica no longer participates in Raft (`needs_install` is set), even after a snapshot
        install. A replica with a new id replaces it. Whatever is left of its log can still be read.
        """
        ...

    def accept_loss(self) -> Awaitable[None]:
        """Let a replica that may have forgotten its votes continue with what is left of its log.

        An operator requests this in a forced recovery. `lost` is cleared immediately, and the change is
        durable when the returned awaitable is done. The awaitable may raise StorageFailed. Call this
        only if the log still exists.
        """
        ...

    def term_at(self, end: Position) -> Term | None:
        """Return the term of the entry that contains position `end - 1`.

        Return `start.term` at the log's start, and None below the start or above the end.
        """
        ...

    def check_room(self, size_bytes: int) -> None:
        """Raise DiskFull or Overloaded if there is no room to append `size_bytes` of data entries.

        Call this before the core assigns positions to an entry, because the entry cannot be refused
        afterwards.
        """
        ...

    def append(
        self, write: WriteSequence, frames: Sequence[bytes], entries: Sequence[EntryMeta]
    ) -> None:
        """Append entries at the log's end, as the write with the sequence number `write`.

        Raises DiskFull before anything is appended.
        """
        ...

    def truncate(self, write: WriteSequence, end: Position) -> None:
        """Remove all entries from the position `end` on. `end` must be an entry boundary."""
        ...

    def save_hard_state(self, write: WriteSequence, state: HardState) -> None:
        """Start a write that makes the replica's Raft term and vote durable."""
        ...

    def read_nowait(self, start: Position, end: Position, max_bytes: int) -> bytes | None:
        """Return whole frames, beginning with the one that contains `start`, without blocking.

        No frame at or above `end` is included. The result has at most `max_bytes`, but at least one
        frame. It is empty at the end of the log, and None if the read would have to wait for the
        disk.

        Raises OffsetOutOfRange below the log's start or above its end, and LogCorrupt if validation
        fails.
        """
        ...

    async def read(self, start: Position, end: Position, max_bytes: int) -> bytes:
        """Read like `read_nowait`, but wait for the disk if necessary."""
        ...

    def log_start_committed(self, start: Position) -> None:
        """Apply a committed control entry that moved the log's start.

        Later reads below `start` fail, and whole segments below it are deleted.
        """
        ...

    async def save_snapshot(self, end_position: LogPosition, data: bytes) -> None:
        """Durably store a state machine's snapshot, which covers all entries below `end_position`.

        Whole segments below `end_position` are then deleted, which moves `start`.
        """
        ...

    async def load_snapshot(self) -> tuple[LogPosition, bytes] | None:
        """Return the newest snapshot, validated, or None if there is none and the log begins at 0.

        Raises LogCorrupt if the state below the log's start is unavailable.
        """
        ...

    async def begin_install(
        self,
        start: LogPosition,
        membership: Membership,
        log_state: bytes,
        snapshot: bytes | None,
        history: bytes = b"",
    ) -> LogInstaller:
        """Begin to receive a copy of the leader's log (a snapshot install), next to the current log.

        `history` is the sender's `HistoryCopy.manifest`, if the sender has a history.
        """
        ...

    async def copy_history(self) -> HistoryCopy | None:
        """Return a reader of the log's cleaned records, for sending them in a snapshot install.

        Return None if the log has no such history. Raises LogCorrupt.
        """
        ...

    def log_state(self, end: Position) -> bytes:
        """Return the serialized terms and producer state that result from all entries below `end`.

        A snapshot install sends this state. `end` must be the log's start position.
        """
        ...


class HistoryCopy(Protocol):
    """Reads a log's history (the cleaned records that replace its beginning) for a snapshot install.

    Like a snapshot, a history stands for committed entries that the log may no longer have. Unlike a
    snapshot, it is too large for memory. Until `close`, the log keeps its entries from `start` on,
    unless the Raft group deletes them.
    """

    @property
    def start(self) -> LogPosition:
        """The log position at which the history ends and the Raft log's entries begin."""
        ...

    @property
    def end_min(self) -> Position:
        """The log position that a snapshot install must at least reach for this history to be usable.

        The entries below it are committed. The receiver needs those from `start` on, besides the history.
        """
        ...

    @property
    def log_state(self) -> bytes:
        """The serialized terms and producer state at `start`. See `ReplicaLog.log_state`."""
        ...

    @property
    def manifest(self) -> bytes:
        """The serialized list of the history's files. Replication passes it on without parsing it."""
        ...

    @property
    def read_end(self) -> Position:
        """The log position up to which `read` has returned the history's records."""
        ...

    async def read(self, max_bytes: int) -> bytes:
        """Return the history's next whole frames, or no bytes at its end. Raises LogCorrupt."""
        ...

    def skip_to(self, offset: Offset) -> None:
        """Skip the frames that end at or below this offset, because the receiver already has them."""
        ...

    def close(self) -> None:
        """Release the history's files."""
        ...


class LogInstaller(Protocol):
    """Stores the copy of a log that a snapshot install delivers."""

    @property
    def end(self) -> LogPosition:
        """The end of the entries received so far."""
        ...

    @property
    def may_finish(self) -> bool:
        """Whether enough of the log has arrived for the copy to replace this replica's log.

        A copy that includes a history must reach `HistoryCopy.end_min`.
        """
        ...

    @property
    def history_end(self) -> Offset:
        """The offset up to which the sender's history (its cleaned records) has arrived, or 0."""
        ...

    async def write_history(self, frames: bytes) -> None:
        """Validate and store the next frames of the sender's history (its cleaned records).

        Frames below `history_end` are already stored, and are skipped. Raises LogCorrupt.
        """
        ...

    async def write(self, frames: bytes) -> None:
        """Validate and store the next complete frames of the Raft log, which must begin at `self.end`.

        Raises LogCorrupt if the frames are invalid, or if `write_history` has not received all of the
        sender's cleaned records yet.
        """
        ...

    async def finish(self) -> None:
        """Durably replace the log with the copy.

        The steps are: fsync, rename, fsync the directory, and write `Installed` to the journal.
        When the call returns, the properties of ReplicaLog describe the new log.
        """
        ...

    async def abort(self) -> None:
        """Delete the partial copy."""
        ...


class LogListener(Protocol):
    """Receives write completions and failures from the storage, on the event loop."""

    def writes_completed(self, completed_writes: Sequence[tuple[GroupId, WriteSequence]]) -> None:
        """Handle completed writes. `completed_writes` has the newest durable write of each group."""
        ...

    def storage_failed(self, error: Exception) -> None:
        """Handle a disk failure. No write completes after this call."""
        ...


class ReplicaLogStore(Protocol):
    """Stores the logs of all groups of a node."""

    async def start(self, listener: LogListener) -> None:
        """Recover the logs. Afterwards `logs` contains every group created on this node."""
        ...

    @property
    def logs(self) -> dict[GroupId, ReplicaLog]:
        """The log of each group."""
        ...

    @property
    def durable_lsn(self) -> int:
        """The newest durable log sequence number, counted over the life of the data directory.

        Every vote and acknowledgement of the node's replicas is at or below it. It is 0 if the
        store has no such counter.
        """
        ...

    @property
    def peer_journals(self) -> dict[NodeId, PeerJournalPosition]:
        """How far each other node has reported its own journal to be durable.

        The store saves these positions periodically and at a clean stop.
        """
        ...

    def mark_directory_outdated(self, heard_lsn: int) -> None:
        """Mark the data directory as an old copy, because a peer has seen a later LSN from this node.

        At its next start, the node then assumes that any of its votes or acknowledgements may have been
        lost.
        """
        ...

    async def create(self, creation: GroupCreation) -> ReplicaLog:
        """Create a log, and return when its creation is durable. The call is idempotent."""
        ...

    async def delete(self, group_id: GroupId) -> None:
        """Journal the deletion, then remove the files. An unknown group is ignored."""
        ...

    async def stop(self) -> None:
        """Flush all writes and record a clean shutdown."""
        ...
