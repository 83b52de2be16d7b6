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
    """An entry that is complete except for its position and term."""

    @property
    def span(self) -> int:
        """The number of offsets that the entry takes, from 1 to 16,384."""
        ...

    @property
    def size_bytes(self) -> int:
        """The size of the entry's frame."""
        ...

    def frame(self, base: Position, term: Term, *, slot_bits: int) -> bytes:
        """Return the bytes to store for this entry at the given position and term.

        `slot_bits` is that of the group's `GroupCreation`.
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
        """Term and vote, as last saved."""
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
        """Each term's first position, ascending, from the term of `start` on."""
        ...

    @property
    def memberships(self) -> Sequence[tuple[Position, Membership]]:
        """The configuration in effect at `start`, then each later one with its entry's position."""
        ...

    @property
    def log_starts(self) -> Sequence[tuple[Position, Position]]:
        """(entry position, new start) for each entry that advances the log's start, ordered by
        position.

        Entries that were already reported through `log_start_committed` are left out.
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
        """Whether durable data that may have recorded this replica's votes is unreadable.

        Such a replica no longer participates (`needs_install` is set), and a snapshot install does
        not revive it. A replica with a new id replaces it. The rest of its log can still be read.
        """
        ...

    def accept_loss(self) -> Awaitable[None]:
        """Continue with the remainder of the log, at an operator's request.

        `lost` is cleared immediately, and the change is durable when the returned awaitable is
        done. The awaitable may raise StorageFailed. Call this only if the log still exists.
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
        """Append frames that begin at `end`. Raises DiskFull before anything is appended."""
        ...

    def truncate(self, write: WriteSequence, end: Position) -> None:
        """Remove [end, ...). `end` must be an entry boundary."""
        ...

    def save_hard_state(self, write: WriteSequence, state: HardState) -> None:
        """Make term and vote durable."""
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

    async def save_snapshot(self, through: LogPosition, data: bytes) -> None:
        """Durably store a state machine's snapshot, which covers all entries below `through`.

        Whole segments below `through` are then deleted, which moves `start`.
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
        """Begin a snapshot install. The copy is built next to the current log.

        `history` is the `manifest` of the sender's HistoryCopy, if it has one.
        """
        ...

    async def copy_history(self) -> HistoryCopy | None:
        """Begin to send the log's history, or return None if it has none. Raises LogCorrupt."""
        ...

    def log_state(self, end: Position) -> bytes:
        """Return the serialized term table and producer state of the prefix [0, end).

        A snapshot install sends this state. `end` must be `start.end`.
        """
        ...


class HistoryCopy(Protocol):
    """The cleaned records that replace the beginning of a log, as a snapshot install sends them.

    Like a snapshot, a history stands for committed entries that the log need not have any more.
    Unlike one, it is too large for memory. Until `close`, the log keeps the entries from `start` on,
    unless the group deletes them.
    """

    @property
    def start(self) -> LogPosition:
        """The position at which the log continues the history."""
        ...

    @property
    def end_min(self) -> Position:
        """A committed position that the copied log must reach, for the history to be usable."""
        ...

    @property
    def log_state(self) -> bytes:
        """The state of the prefix below `start`. See `ReplicaLog.log_state`."""
        ...

    @property
    def manifest(self) -> bytes:
        """The description of the history, which only the storage understands."""
        ...

    @property
    def read_end(self) -> Position:
        """How far `read` has got, as a position in the log that the history replaces."""
        ...

    async def read(self, max_bytes: int) -> bytes:
        """Return the next whole frames, or nothing at the end. Raises LogCorrupt."""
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
        """Whether the part received so far is a usable log. See `HistoryCopy.end_min`."""
        ...

    @property
    def history_end(self) -> Offset:
        """The end of the history's frames that were received so far, or 0 if there are none."""
        ...

    async def write_history(self, frames: bytes) -> None:
        """Validate and store the frames of `HistoryCopy.read` from `history_end` on. Raises LogCorrupt."""
        ...

    async def write(self, frames: bytes) -> None:
        """Validate and store whole frames that begin at `end`.

        Raises LogCorrupt if they are invalid, or if part of the history is missing.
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

    def writes_completed(self, completed: Sequence[tuple[GroupId, WriteSequence]]) -> None:
        """Handle completed writes. `completed` has the newest durable write of each group."""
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
        """The journal positions that other nodes reported.

        They are saved with the logs, periodically and at a clean stop.
        """
        ...

    def mark_directory_outdated(self, heard_lsn: int) -> None:
        """Mark the data directory as an old copy, because a peer saw an LSN that is not stored
        here.

        The next start then assumes that any vote or acknowledgement may have been lost.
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
