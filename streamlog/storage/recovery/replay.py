"""Replays one Raft group's journal frames in memory, before any of its files is touched.

The replay begins with the group's checkpoint and applies the later frames in order. It determines
which entries survive, where each one is stored, and up to which offset the segment files can be
trusted. A truncation removes entries and lowers the trusted end. A reference to a large append
raises it again, because the segment file was fsynced up to there before the reference was written.
Surviving entries above the trusted end are in the journal, and recovery rewrites them to the files.

After an unreadable part of the journal a group is lost, because its promises in that part, such as
a vote, are unknown. Its log stays as it was before the gap, for an operator who has no better copy.
Replay of the log resumes only when a frame shows that no entries were lost, or that an installed
copy replaced the log.

Invariants:
- `trusted <= end`, and the pieces are contiguous from `valid_file_end` to `end`.
- A bad checksum in a segment counts as corruption only below `valid_file_end`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from replication.errors import LogCorrupt
from replication.log import EntryCodec
from replication.types import (
    GroupCreation,
    GroupId,
    HardState,
    LogPosition,
    Position,
    ReplicaId,
    Term,
)
from replication.v1 import membership_pb2
from replication.v1.membership_mapping import group_creation_from_proto
from streamlog.storage import storage_codec
from streamlog.storage.journal.frame import (
    APPEND_PREFIX_BYTES,
    FrameKind,
    decode_append_prefix,
    decode_hard_state,
    decode_truncate,
)
from streamlog.storage.journal.scan import ScannedFrame
from streamlog.storage.segments.segment_file import SegmentCheckpoint
from streamlog.storage.storage_codec import (
    LogStartsAt,
    MembershipsAt,
    decode_memberships,
)
from streamlog.storage.v1 import storage_pb2
from streamlog.storage.v1.storage_mapping import (
    hard_state_from_proto,
    log_position_from_proto,
    segment_checkpoint_from_proto,
)

EMPTY_LOG = LogPosition(Term(0), Position(0))
NO_SEGMENTS = SegmentCheckpoint(EMPTY_LOG, Position(0), 0)
_LOG_FRAME_KINDS: Final = frozenset(
    {FrameKind.APPEND, FrameKind.TRUNCATE, FrameKind.REFERENCE, FrameKind.LOG_START}
)
"""The kinds of journal frame that can be replayed only if the log's earlier frames were readable."""


@dataclass(frozen=True, slots=True)
class JournalledEntries:
    """Consecutive Raft entries that one journal frame holds, with their location in the journal."""

    begin: LogPosition
    end: LogPosition
    """The log position after the last of these entries, ignoring any later truncation."""
    file_sequence: int
    position: int
    """The byte position of the first entry in the file."""
    length: int
    lsn: int
    keep_below: Position | None = None
    """If set, a later truncation left only the entries that end at or below this offset."""

    @property
    def kept_end(self) -> Position:
        """The exclusive end of the entries that no later truncation removed."""
        return self.end.end if self.keep_below is None else self.keep_below


class GroupReplay:
    """The state of one Raft group while its journal frames are replayed in memory."""

    def __init__(self, creation: GroupCreation, covered_lsn: int, codec: EntryCodec) -> None:
        """Begin the replay with the empty state of a new Raft group, which no checkpoint lists yet."""
        self.creation = creation
        self._codec = codec
        self.checkpointed_lsn = covered_lsn
        self.generation = 1
        self.hard_state = HardState(Term(0), None)
        self.start = EMPTY_LOG
        self.starts = [EMPTY_LOG]
        """Every position at which the log has started since the checkpoint."""
        self.memberships: MembershipsAt = ((Position(0), creation.membership),)
        self.log_starts: LogStartsAt = ()
        """The control entries that move the log's start, and that may not have taken effect yet.

        Each is a pair of the entry's position and the new start.
        """
        self.durable_end = NO_SEGMENTS
        """The position up to which the segment files are known to be fsynced.

        It comes from the checkpoint, or from a later journal frame that refers to a large append.
        """
        self.valid_file_end = Position(0)
        """The end of the valid data in the segment files: `durable_end`, lowered by later truncations."""
        self.terms: Sequence[tuple[Term, Position]] = ()
        """Pairs of a Raft term and its first position, as the checkpoint stored them.

        They are valid from the log's start in that checkpoint up to `terms_end`.
        """
        self.terms_end = Position(0)
        self.pieces: list[JournalledEntries] = []
        self.references: list[storage_pb2.SegmentReference] = []
        """The journal's references to large appends, which were written straight to segment files."""
        self.is_deleted = False
        self.damage: str | None = None
        self.lost_reason: str | None = None
        """Why the replica may have forgotten a vote or an acknowledged entry, or None."""
        self._is_after_journal_gap = False
        """Whether unreadable journal frames may have changed the log.

        While this is true, frames that append to the log, truncate it or move its start are skipped, until
        one of them proves that no entries were lost.
        """

    @staticmethod
    def from_checkpoint(
        message: storage_pb2.GroupCheckpoint, begin_lsn: int, codec: EntryCodec
    ) -> GroupReplay:
        """Return a replay that begins with the state that a checkpoint has stored for a Raft group."""
        covered_lsn = max(message.lsn, begin_lsn)
        replay = GroupReplay(group_creation_from_proto(message.creation), covered_lsn, codec)
        replay.generation = message.generation
        replay.hard_state = hard_state_from_proto(message.hard_state)
        replay.start = log_position_from_proto(message.start)
        replay.starts = [replay.start]
        replay.memberships = decode_memberships(message.memberships)
        replay.log_starts = storage_codec.decode_log_starts(message.log_starts)
        replay.durable_end = segment_checkpoint_from_proto(message.durable)
        replay.valid_file_end = replay.terms_end = replay.durable_end.end.end
        replay.terms = storage_codec.decode_terms(message.terms)
        if message.needs_install:
            replay.damage = "it was damaged before"
        if message.lost:
            replay.lost_reason = "part of the journal could not be read at an earlier start"
        return replay

    @property
    def group_id(self) -> GroupId:
        return self.creation.group_id

    @property
    def end(self) -> Position:
        """Exclusive end of the log as replayed so far."""
        return self.pieces[-1].kept_end if self.pieces else self.valid_file_end

    def mark_damaged(self, reason: str) -> None:
        """Note why the group cannot be recovered from this node alone."""
        if self.damage is None:
            self.damage = reason

    def mark_lost(self, reason: str) -> None:
        """Mark the replica as lost, as unreadable journal frames may have held its votes or entries."""
        self._is_after_journal_gap = True
        if self.lost_reason is None:
            self.lost_reason = reason

    def apply_frame(self, frame: ScannedFrame) -> None:
        """Apply the group's next frame. Frames that the checkpoint covers are skipped."""
        if frame.header.lsn <= self.checkpointed_lsn or self.is_deleted:
            return
        content = frame.content
        if (
            self._is_after_journal_gap
            and frame.header.kind in _LOG_FRAME_KINDS
            and not self._resume_if_contiguous(frame)
        ):
            return
        match frame.header.kind:
            case FrameKind.APPEND:
                self._replay_append(frame)
            case FrameKind.TRUNCATE:
                self._replay_truncation(Position(decode_truncate(content)))
            case FrameKind.HARD_STATE:
                term, vote = decode_hard_state(content)
                self.hard_state = HardState(Term(term), None if vote is None else ReplicaId(vote))
            case FrameKind.REFERENCE:
                self._replay_direct_append(storage_pb2.SegmentReference.FromString(content))
            case FrameKind.INSTALLED:
                self._replay_install(storage_pb2.InstalledLog.FromString(content))
            case FrameKind.LOG_START:
                message = storage_pb2.LogStartMoved.FromString(content)
                self.start = log_position_from_proto(message.start)
                self.starts.append(self.start)
            case FrameKind.DELETED:
                self.is_deleted = True
            case FrameKind.CREATED:
                pass  # The creation is idempotent.
            case FrameKind.MARK:
                raise AssertionError("marks belong to no group")

    def _resume_if_contiguous(self, frame: ScannedFrame) -> bool:
        """Return whether a frame after unreadable journal frames appends exactly at the log's known end.

        If so, the log has lost no entries, and its replay resumes. This relies on Raft's log matching
        property: two logs with an entry of the same term and the same end are identical below that
        entry.
        """
        match frame.header.kind:
            case FrameKind.APPEND:
                prefix = decode_append_prefix(frame.content)
                append_start = LogPosition(Term(prefix.term_before), Position(prefix.base))
            case FrameKind.REFERENCE:
                message = storage_pb2.SegmentReference.FromString(frame.content)
                append_start = log_position_from_proto(message.begin)
            case _:
                return False
        self._is_after_journal_gap = append_start != self._end_position()
        return not self._is_after_journal_gap

    def _end_position(self) -> LogPosition | None:
        """Return the log's end with its term, or None if a truncation made the term unknown."""
        if self.pieces:
            last_append = self.pieces[-1]
            return last_append.end if last_append.keep_below is None else None
        return self.durable_end.end if self.valid_file_end == self.durable_end.end.end else None

    def _replay_append(self, frame: ScannedFrame) -> None:
        if self.damage is not None:
            return
        prefix = decode_append_prefix(frame.content)
        if prefix.base != self.end:
            self.mark_damaged(
                f"journal frame {frame.header.lsn} appends at {prefix.base}, the log ends at "
                f"{self.end}"
            )
            return
        if prefix.holds_control:
            try:
                entries, _ = self._codec.split(self.creation, frame.content[APPEND_PREFIX_BYTES:])
            except LogCorrupt as error:
                self.mark_damaged(str(error))
                return
            self.memberships = (
                *self.memberships,
                *(
                    (entry.base, entry.membership)
                    for entry in entries
                    if entry.membership is not None
                ),
            )
            self.log_starts = (*self.log_starts, *storage_codec.log_start_moves_in(entries))
        self.pieces.append(
            JournalledEntries(
                begin=LogPosition(Term(prefix.term_before), Position(prefix.base)),
                end=LogPosition(Term(prefix.term), Position(prefix.end)),
                file_sequence=frame.file_sequence,
                position=frame.content_position + APPEND_PREFIX_BYTES,
                length=frame.header.length - APPEND_PREFIX_BYTES,
                lsn=frame.header.lsn,
            )
        )

    def _replay_truncation(self, end: Position) -> None:
        while self.pieces and self.pieces[-1].begin.end >= end:
            self.pieces.pop()
        if self.pieces and self.pieces[-1].kept_end > end:
            self.pieces[-1] = replace(self.pieces[-1], keep_below=end)
        self.references = [
            reference for reference in self.references if reference.end.end_offset <= end
        ]
        self.valid_file_end = min(self.valid_file_end, end)
        self.terms_end = min(self.terms_end, end)
        self.memberships = (
            self.memberships[0],
            *(entry for entry in self.memberships[1:] if entry[0] < end),
        )
        self.log_starts = tuple(entry for entry in self.log_starts if entry[0] < end)

    def _replay_direct_append(self, message: storage_pb2.SegmentReference) -> None:
        if self.damage is not None:
            return
        if message.begin.end_offset != self.end:
            self.mark_damaged(
                f"a reference appends at {message.begin.end_offset}, the log ends at {self.end}"
            )
            return
        self.pieces.clear()
        self.references.append(message)
        self.durable_end = SegmentCheckpoint(
            log_position_from_proto(message.end),
            Position(message.segment_base),
            message.position + message.length,
        )
        self.valid_file_end = self.durable_end.end.end
        self.memberships = (*self.memberships, *decode_memberships(message.memberships))
        self.log_starts = (
            *self.log_starts,
            *storage_codec.decode_log_starts(message.log_starts),
        )

    def _replay_install(self, message: storage_pb2.InstalledLog) -> None:
        self.damage = None
        self._is_after_journal_gap = False
        self.pieces.clear()
        self.references.clear()
        self.generation = message.generation
        self.start = log_position_from_proto(message.start)
        self.starts = [self.start]
        self.durable_end = segment_checkpoint_from_proto(message.durable)
        self.valid_file_end = self.durable_end.end.end
        self.terms, self.terms_end = (), Position(0)
        self.memberships = decode_memberships(message.memberships)
        self.log_starts = storage_codec.decode_log_starts(message.log_starts)


def decode_group_creation(frame: ScannedFrame) -> GroupCreation:
    """Return the parameters of a new Raft group, from the journal frame that recorded its creation."""
    return group_creation_from_proto(membership_pb2.GroupCreation.FromString(frame.content))
