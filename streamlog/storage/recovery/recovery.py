"""Rebuilds a node's logs from the files left by a shutdown or crash.

1. Load the newest checkpoint that passes its checks. If there is none, the journal must begin at
its first file. A missing checkpoint or journal file stops the node. Recovery never guesses.
2. Scan the journal from the checkpoint's file on (`journal/scan`), and replay it in memory for each
Raft group (`replay`).
3. Durably rewrite what was read, because it may have existed only in the page cache.
4. Open each group's segment files up to their trusted end, append the journal's entries above it,
and fsync. Entries are rewritten even where the files seem to have them, because what this process
reads from the page cache need not be on the disk.

The store then begins a fresh journal file and writes a checkpoint before it reports anything. The
old journal is therefore not needed again, and a crash during recovery finds everything as before.

If part of the journal is corrupt, a group is *lost* unless the checkpoint proves that the gap does
not affect it. Its replica may have forgotten a vote, so it no longer participates, and a replica
with a new id replaces it. The checkpoint that ends the recovery records this for later starts.

Other nodes remember how far this node's journal was durable. If the journal ends earlier, the
directory is an old copy of itself or has lost the journal's end, and every group is lost. LSNs then
continue above the one that the other nodes remember, so that this is detected only once.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import google_crc32c

from replication.errors import LogCorrupt, StorageFailed
from replication.ports import Disk
from replication.types import (
    GroupCreation,
    GroupId,
    HardState,
    LogPosition,
    NodeId,
    PeerJournalPosition,
    Position,
    Term,
)
from streamlog.storage import checkpoint, snapshot_file
from streamlog.storage.group.write_queue import RaftGroupState
from streamlog.storage.journal import journal_file
from streamlog.storage.journal.frame import FORMAT_VERSION, FrameKind
from streamlog.storage.journal.scan import JournalFileReader, JournalGap, JournalScan, ScannedFrame
from streamlog.storage.recovery.replay import GroupReplay, JournalledEntries, decode_group_creation
from streamlog.storage.sealed_file import UnknownVersion
from streamlog.storage.segments.segment_file import SegmentCheckpoint
from streamlog.storage.segments.segment_log import SegmentLog
from streamlog.storage.segments.segment_logs import (
    GROUPS_DIRECTORY,
    SegmentLogFactory,
    group_directory,
    log_directory,
    parse_group_directory,
    snapshot_path,
)
from streamlog.storage.storage_codec import pending_log_starts, rebase_memberships
from streamlog.storage.v1 import storage_pb2

_RECOVERY_FAILURE_ADVICE: Final = (
    "This data may hold the node's votes and acknowledged records, so the node cannot start"
    " without it: put it back as it was. If it is lost, start a node in its place, on an empty"
    " data directory and under a node id that was never used"
)
_LOG = logging.getLogger(__name__)
_WRITE_BYTES: Final = 4 << 20
_VERIFY_BYTES: Final = 4 << 20


@dataclass(frozen=True, slots=True)
class RecoveredGroup:
    """One Raft group's state and fsynced log, as recovery has rebuilt them at startup.

    `segments` is None if the log is unusable: either a snapshot install must replace it, or the replica
    is lost and none of its log is left.
    """

    replay: GroupReplay
    state: RaftGroupState
    segments: SegmentLog | None
    damage: str | None


@dataclass(frozen=True, slots=True)
class RecoveryResult:
    """The result of a recovery: all of the node's logs, and what was found wrong."""

    groups: Sequence[RecoveredGroup]
    """The Raft groups, ordered by id."""
    deleted_groups: Sequence[GroupId]
    """Groups whose deletion is journalled but whose directories may still exist."""
    unknown_directories: Sequence[str]
    """Directories that neither the checkpoint nor the journal names. They are left untouched."""
    next_lsn: int
    last_crc32c: int
    first_file_sequence: int
    """The sequence number of the journal file in which recovery began its replay.

    That file is needed until two more checkpoints exist.
    """
    journal_sequences: Sequence[int]
    released_below_sequence: int
    """The sequence number below which journal files were released for recycling before the shutdown."""
    checkpoint_generation: int
    gaps: Sequence[JournalGap]
    outdated_reason: str | None
    """Why the data directory seems to be an old copy of itself, or None if nothing suggests that."""
    journal_has_gaps: bool
    """Whether this recovery, or an earlier run of the node, found that journal frames were lost.

    It is the initial value of `DamageReports.journal_has_gaps`.
    """
    peer_journals: Mapping[NodeId, PeerJournalPosition]
    """How far each other node last reported its journal to be durable."""
    damaged_checkpoints: Sequence[str]
    replayed_frames: int

    def log_findings(self, *, unclean: bool) -> None:
        """Log what recovery replayed and found damaged, so that a restarted node never hides lost data.

        `unclean` says that the previous shutdown was not clean.
        """
        _LOG.info(
            "store_recovered",
            extra={
                "clean": not unclean,
                "groups": len(self.groups),
                "frames": self.replayed_frames,
            },
        )
        if self.outdated_reason is not None:
            _LOG.error("directory_outdated", extra={"reason": self.outdated_reason})
        for reason in self.damaged_checkpoints:
            _LOG.warning("checkpoint_damaged", extra={"reason": reason})
        for path in self.unknown_directories:
            _LOG.warning("directory_unknown", extra={"path": path})
        for group in self.groups:
            replay = group.replay
            group_id = replay.group_id
            partition = replay.creation.partition
            if replay.lost_reason is not None:
                _LOG.error(
                    "replica_distrusted",
                    extra={
                        "group": group_id,
                        "partition": partition,
                        "reason": replay.lost_reason,
                        "kept": replay.creation.offset_at(group.state.end.end),
                    },
                )
            elif group.damage is not None:
                _LOG.error(
                    "replica_damaged",
                    extra={"group": group_id, "partition": partition, "reason": group.damage},
                )


class StoreRecovery:
    """Rebuilds all logs of a data directory at startup, from its checkpoint and journal. Use it once."""

    def __init__(
        self, disk: Disk, journal_id: int, logs: SegmentLogFactory, *, heard_lsn: int = 0
    ) -> None:
        """Prepare the recovery. `heard_lsn` is the highest durable LSN that peers saw from this node."""
        self._lsn_known_to_peers = heard_lsn
        self._disk = disk
        self._journal_id = journal_id
        self._logs = logs
        self._journal_reader = JournalFileReader(disk)
        self._group_replays: dict[GroupId, GroupReplay] = {}
        self._deleted_groups: dict[GroupId, None] = {}
        self._replayed_frame_count = 0
        self._checkpoint_begin_lsn = 0

    async def run(self) -> RecoveryResult:
        """Recover all logs. Raises StorageFailed if the node must not start, or OSError."""
        try:
            return await self._recover_all_logs()
        except UnknownVersion as error:
            raise StorageFailed("recovery", str(error)) from error
        except StorageFailed as error:
            raise StorageFailed(
                error.operation, f"{error.cause}. {_RECOVERY_FAILURE_ADVICE}"
            ) from error
        finally:
            await self._journal_reader.close()

    async def _recover_all_logs(self) -> RecoveryResult:
        loaded_checkpoint = await checkpoint.load_newest(self._disk, self._journal_id)
        await journal_file.remove_unfinished_files(self._disk)
        journal_file_sequences = await journal_file.list_sequences(self._disk)
        checkpoint_message = loaded_checkpoint.message or storage_pb2.Checkpoint(
            first_file_sequence=1, first_file_lsn=1
        )
        begin_lsn = self._checkpoint_begin_lsn = checkpoint_message.begin_lsn
        for group in checkpoint_message.groups:
            replay = GroupReplay.from_checkpoint(group, begin_lsn, self._logs.codec)
            self._group_replays[replay.group_id] = replay
        self._deleted_groups = dict.fromkeys(
            GroupId(group_id) for group_id in checkpoint_message.deleted_groups
        )
        first_sequence = checkpoint_message.first_file_sequence
        await self._check_journal_files_exist(
            journal_file_sequences, first_sequence, known=loaded_checkpoint.message is not None
        )
        needed_sequences = [
            sequence for sequence in journal_file_sequences if sequence >= first_sequence
        ]
        scan = JournalScan(
            self._journal_reader,
            self._journal_id,
            needed_sequences,
            checkpoint_message.first_file_lsn,
        )
        handled_gap_count = 0
        while (flushed_frames := await scan.next_flush()) is not None:
            for gap in scan.gaps[handled_gap_count:]:
                self._mark_groups_lost_in_gap(gap)
            handled_gap_count = len(scan.gaps)
            for frame in flushed_frames:
                self._replay_frame(frame)
        damage_description = await scan.find_damage_beyond_end()
        if damage_description is not None:
            raise StorageFailed("recovery", f"{damage_description}: votes and records may be lost")
        if loaded_checkpoint.message is None and scan.gaps:
            # A purge zeroes the first file but may leave its name, which `_check_journal_files_exist` accepts.
            raise StorageFailed(
                "recovery",
                f"there is no checkpoint in {checkpoint.DIRECTORY}/, and {scan.gaps[0].path} no"
                " longer holds all of its frames",
            )
        checkpoint_generation = await self._rewrite_unproven(loaded_checkpoint, scan)
        trailing_gaps = self._gap_after_journal_end(scan, begin_lsn)
        for gap in (*scan.gaps[handled_gap_count:], *trailing_gaps):
            self._mark_groups_lost_in_gap(gap)
        next_lsn = max(
            [
                scan.next_lsn,
                begin_lsn + 1,
                *(replay.checkpointed_lsn + 1 for replay in self._group_replays.values()),
            ]
        )
        outdated_reason = self._mark_lost_if_outdated(next_lsn, checkpoint_message.outdated_lsn)
        if outdated_reason is not None:
            next_lsn = max(next_lsn, self._lsn_known_to_peers + 1)
        groups = [
            await self._recover_group(self._group_replays[group_id])
            for group_id in sorted(self._group_replays)
            if group_id not in self._deleted_groups
        ]
        if groups:
            try:
                await self._disk.sync_directory(GROUPS_DIRECTORY)
            except FileNotFoundError:
                raise StorageFailed(
                    "recovery", f"{GROUPS_DIRECTORY}/ is missing, with {len(groups)} logs"
                ) from None
            await self._disk.sync_directory("")
        return RecoveryResult(
            groups=groups,
            deleted_groups=tuple(sorted(self._deleted_groups)),
            unknown_directories=await self._find_unknown_directories(),
            next_lsn=next_lsn,
            last_crc32c=scan.last_crc32c,
            first_file_sequence=first_sequence,
            journal_sequences=journal_file_sequences,
            released_below_sequence=checkpoint_message.released_below_sequence,
            checkpoint_generation=checkpoint_generation,
            gaps=(*scan.gaps, *trailing_gaps),
            outdated_reason=outdated_reason,
            journal_has_gaps=bool(
                scan.gaps or trailing_gaps or outdated_reason or checkpoint_message.journal_has_gaps
            ),
            peer_journals={
                NodeId(peer_journal.node_id): PeerJournalPosition(
                    peer_journal.boot_id, peer_journal.lsn
                )
                for peer_journal in checkpoint_message.heard
            },
            damaged_checkpoints=loaded_checkpoint.damage_reasons,
            replayed_frames=self._replayed_frame_count,
        )

    async def _rewrite_unproven(
        self, loaded_checkpoint: checkpoint.LoadedCheckpoint, scan: JournalScan
    ) -> int:
        """Durably rewrite the last journal flushes and the checkpoint, which may not be fsynced yet.

        Recovery must do this before it changes any file. Return the newest checkpoint's generation.
        """
        for location in scan.possibly_unsynced_flushes:
            data = await self._journal_reader.read(
                location.file_sequence, location.position, location.length
            )
            await journal_file.rewrite_durably(
                self._disk, location.file_sequence, location.position, data
            )
        if loaded_checkpoint.message is None:
            return 0
        generation = loaded_checkpoint.newest_generation + 1
        await checkpoint.write_serialized(self._disk, generation, loaded_checkpoint.content)
        return generation

    async def _check_journal_files_exist(
        self, journal_file_sequences: Sequence[int], first_sequence: int, *, known: bool
    ) -> None:
        """Raise StorageFailed if files that recovery needs are missing."""
        if not known:
            group_directory_names = await self._disk.list_directory(GROUPS_DIRECTORY)
            if not journal_file_sequences and group_directory_names:
                raise StorageFailed(
                    "recovery",
                    f"{GROUPS_DIRECTORY}/ holds {len(group_directory_names)} directories, but there is neither a "
                    f"checkpoint in {checkpoint.DIRECTORY}/ nor a journal in "
                    f"{journal_file.DIRECTORY}/",
                )
            if journal_file_sequences and journal_file_sequences[0] != first_sequence:
                raise StorageFailed(
                    "recovery",
                    f"there is no checkpoint in {checkpoint.DIRECTORY}/, and the journal begins at "
                    f"{journal_file.journal_file_path(journal_file_sequences[0])}, not at its first file",
                )
        elif first_sequence not in journal_file_sequences:
            raise StorageFailed(
                "recovery",
                f"{journal_file.journal_file_path(first_sequence)} is missing: the checkpoint needs it",
            )
        for sequence in journal_file_sequences:
            if sequence >= first_sequence:
                scan = JournalScan(self._journal_reader, self._journal_id, (), 0)
                header = await scan.read_file_header(sequence)
                if header is not None and header.version > FORMAT_VERSION:
                    raise UnknownVersion(
                        journal_file.journal_file_path(sequence), header.version, FORMAT_VERSION
                    )

    def _replay_frame(self, frame: ScannedFrame) -> None:
        group_id = GroupId(frame.header.group_id)
        self._replayed_frame_count += 1
        group_replay = self._group_replays.get(group_id)
        creation = None
        if frame.header.kind is FrameKind.CREATED and frame.header.lsn > self._checkpoint_begin_lsn:
            creation = decode_group_creation(frame)
        if (
            group_replay is None
            or group_replay.is_deleted
            or _is_newer_replica(creation, group_replay)
        ):
            if creation is not None:
                # This is the group's first replica on this node, or a later one. In that case the
                # previous replica's deletion, including its directory's removal, was durable first.
                new_replay = GroupReplay(creation, frame.header.lsn, self._logs.codec)
                self._group_replays[group_id] = new_replay
                self._deleted_groups.pop(group_id, None)
            # Otherwise the frame belongs to a group that has since been deleted, or to one whose
            # creation is in a corrupt part. That group's directory is reported as unknown.
            return
        group_replay.apply_frame(frame)
        if group_replay.is_deleted:
            self._deleted_groups[group_id] = None

    def _gap_after_journal_end(self, scan: JournalScan, begin_lsn: int) -> tuple[JournalGap, ...]:
        """Return the frames that are missing from the journal's end, as a tuple of at most one gap.

        Frames are missing if the checkpoint names an LSN that the scan of the journal did not reach.
        """
        highest_checkpointed_lsn = max(
            [begin_lsn, *(replay.checkpointed_lsn for replay in self._group_replays.values())]
        )
        if highest_checkpointed_lsn < scan.next_lsn:
            return ()
        return (JournalGap(scan.next_lsn, highest_checkpointed_lsn + 1, journal_file.DIRECTORY, 0),)

    def _mark_lost_if_outdated(self, next_lsn: int, outdated_lsn: int) -> str | None:
        """Stop trusting all replicas if the data directory is an old copy. Return the reason, or None.

        The directory is an old copy if other nodes know of a later LSN than its journal has, or if an
        earlier run of this node recorded such an LSN (`outdated_lsn`). Each replica is then marked as lost,
        because it may have forgotten votes or acknowledged entries.
        """
        self._lsn_known_to_peers = max(self._lsn_known_to_peers, outdated_lsn)
        if not outdated_lsn and self._lsn_known_to_peers < next_lsn:
            return None
        reason = (
            f"other nodes heard of frame {self._lsn_known_to_peers} of this node's journal, which is not in it:"
            " the data directory is an old copy, or the journal's end is lost"
        )
        for group_replay in self._group_replays.values():
            group_replay.mark_lost(reason)
        return reason

    def _mark_groups_lost_in_gap(self, gap: JournalGap) -> None:
        """Mark as lost each replica whose writes may have been in these unreadable journal frames."""
        for group_replay in self._group_replays.values():
            if group_replay.checkpointed_lsn < gap.resumed_lsn - 1:
                group_replay.mark_lost(
                    f"frames {gap.first_lsn} to {gap.resumed_lsn - 1} of the journal cannot "
                    f"be read ({gap.path}, byte {gap.position})"
                )

    async def _recover_group(self, replay: GroupReplay) -> RecoveredGroup:
        segments: SegmentLog | None = None
        damage_reason = replay.damage
        if damage_reason is None:
            snapshot_file_path = snapshot_path(replay.group_id, replay.generation)
            try:
                # A state machine cannot start without its snapshot, and peers can supply one.
                await snapshot_file.load_covering_log_start(
                    self._disk,
                    snapshot_file_path,
                    self._logs.identity(replay.creation),
                    replay.start.end,
                    freed_by_snapshots=replay.creation.freed_by_snapshots,
                )
                segments = await self._open_segment_log(replay)
            except (LogCorrupt, FileNotFoundError) as error:
                damage_reason = str(error)
        memberships = replay.memberships
        end = LogPosition(Term(0), Position(0))
        if segments is not None:
            memberships = rebase_memberships(memberships, segments.start.end)
            end = segments.end
        hard_state = replay.hard_state
        if (
            replay.lost_reason is not None and hard_state.term < end.term
        ):  # its frame was in the gap
            hard_state = HardState(end.term, None)
        state = RaftGroupState(
            replay.generation,
            replay.start,
            end,
            hard_state,
            memberships,
            log_starts=pending_log_starts(replay.log_starts, replay.start.end),
            lost=replay.lost_reason is not None,
        )
        return RecoveredGroup(replay, state, segments, damage_reason)

    async def _open_segment_log(self, replay: GroupReplay) -> SegmentLog:
        """Open the valid part of a Raft group's segment files, and append the rest from the journal.

        Raises LogCorrupt.
        """
        directory = log_directory(replay.group_id, replay.generation)
        trusted_checkpoint = await self._logs.find_checkpoint_at(
            replay.creation, directory, replay.durable_end, replay.valid_file_end, replay.starts
        )
        if replay.valid_file_end == 0:
            segments = await self._logs.create(replay.creation, directory)
        else:
            segments = await self._logs.open(
                replay.creation,
                directory,
                start=_start_capped_at_valid_end(replay, trusted_checkpoint),
                checkpoint=trusted_checkpoint,
            )
        try:
            _check_terms(segments, replay, trusted_checkpoint.end.end)
            # If the previous process was killed, file creations and removals may exist only in the
            # page cache. A power cut could then bring back a removed state file after other entries
            # have taken its offsets, or bring back a file that was replaced.
            await self._disk.sync_directory(directory)
            for reference in replay.references:
                if reference.begin.end_offset >= segments.start.end:
                    await self._verify_direct_append(segments, replay, reference)
            for journalled_entries in replay.pieces:
                await self._append_from_journal(segments, replay, journalled_entries)
            await segments.cut_files()
            await segments.checkpoint()
            if replay.valid_file_end == 0:
                await self._disk.sync_directory(group_directory(replay.group_id))
        except LogCorrupt:
            await segments.close()
            raise
        return segments

    async def _verify_direct_append(
        self, segments: SegmentLog, replay: GroupReplay, reference: storage_pb2.SegmentReference
    ) -> None:
        """Check a large append in a segment file against the length and CRC that the journal has for it.

        Raises LogCorrupt if they differ.
        """
        begin = Position(reference.begin.end_offset)
        end = Position(reference.end.end_offset)
        crc = 0
        length = 0
        log_position = begin
        while log_position < end:
            frames = await segments.read(log_position, end, _VERIFY_BYTES)
            crc = google_crc32c.extend(crc, frames)
            length += len(frames)
            entries, _ = self._logs.codec.split(replay.creation, frames)
            log_position = entries[-1].end
        if (crc, length) != (reference.crc32c, reference.length):
            raise LogCorrupt(
                replay.group_id,
                f"log positions {begin} to {end}",
                f"CRC32C {crc:08x} of {length} bytes, but the journal says "
                f"{reference.crc32c:08x} of {reference.length}",
            )

    async def _append_from_journal(
        self, segments: SegmentLog, replay: GroupReplay, journalled_entries: JournalledEntries
    ) -> None:
        data = await self._journal_reader.read_unbuffered(
            journalled_entries.file_sequence, journalled_entries.position, journalled_entries.length
        )
        entries, frames = self._logs.codec.split(replay.creation, data)
        kept_count = sum(1 for entry in entries if entry.end <= journalled_entries.kept_end)
        if not kept_count:
            return
        if entries[0].base != segments.end.end:
            raise LogCorrupt(
                replay.group_id,
                f"journal frame {journalled_entries.lsn}",
                f"appends at {entries[0].base}, but the log ends at {segments.end.end}",
            )
        segments.append(frames[:kept_count], entries[:kept_count])
        if segments.pending_bytes >= _WRITE_BYTES:
            await segments.write_pending_frames()

    async def _find_unknown_directories(self) -> tuple[str, ...]:
        """Return the non-empty directories that belong to no known group.

        Empty ones are ignored, because a crash while a group is being created leaves one.
        """
        unknown_directories: list[str] = []
        for name in await self._disk.list_directory(GROUPS_DIRECTORY):
            group_id = parse_group_directory(name)
            if group_id is not None and (
                group_id in self._group_replays or group_id in self._deleted_groups
            ):
                continue
            directory = f"{GROUPS_DIRECTORY}/{name}"
            try:
                child_names = await self._disk.list_directory(directory)
            except NotADirectoryError:
                unknown_directories.append(directory)
                continue
            for child_name in child_names:
                try:
                    names = await self._disk.list_directory(f"{directory}/{child_name}")
                except NotADirectoryError:
                    names = [child_name]
                if names:
                    unknown_directories.append(directory)
                    break
        return tuple(unknown_directories)


def _is_newer_replica(creation: GroupCreation | None, group_replay: GroupReplay) -> bool:
    """Return whether `creation` describes a newer replica that replaces the lost replica in `group_replay`.

    A replica is lost if it may have forgotten votes or entries. Recovery meets this case if the journal
    frame that deleted the lost replica is in a damaged part of the journal.
    """
    return (
        creation is not None
        and group_replay.lost_reason is not None
        and creation.local_replica_id > group_replay.creation.local_replica_id
    )


def _check_terms(segments: SegmentLog, replay: GroupReplay, end: Position) -> None:
    """Raise LogCorrupt unless the batches below `end` have the terms that the checkpoint names.

    This detects a truncated batch that is still in the file because a later write was lost. Such a
    batch has a different term.
    """
    end = min(end, replay.terms_end)
    start = max(segments.start.end, replay.starts[0].end)
    stored_terms, expected_terms = (
        [(term, offset) for term, offset in terms if start < offset < end]
        for terms in (segments.terms, replay.terms)
    )
    if stored_terms != expected_terms:
        raise LogCorrupt(
            replay.group_id,
            log_directory(replay.group_id, replay.generation),
            f"terms and their first log positions are {stored_terms}, the checkpoint says {expected_terms}",
        )


def _start_capped_at_valid_end(
    replay: GroupReplay, trusted_checkpoint: SegmentCheckpoint
) -> LogPosition:
    """Return the position at which to open a log: its start, or the end of its valid files if lower.

    In the second case the files below the start still exist, because they are removed only once a
    checkpoint reaches the start.
    """
    return min((replay.start, trusted_checkpoint.end), key=lambda position: position.end)
