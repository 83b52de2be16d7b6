"""Checks the whole data directory of a stopped node.

Each file is first checked by itself. Then the node's own recovery runs in memory, and its result
decides what the files of each log must hold. Only that code knows for certain which checkpoint
counts, what the journal proves, how far files are trusted, and which replicas are lost.

Invariant: the directory's lock is held during the check, so no node starts on it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from replication.errors import LogCorrupt, StorageFailed
from replication.types import METADATA_GROUP
from streamlog.adapters.clock import RealClock
from streamlog.adapters.disk.directory_lock import LOCK_FILE, DirectoryLock
from streamlog.cluster import local_state
from streamlog.cluster.local_state import LocalState
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.storage import checkpoint, disk_space, identity, snapshot_file
from streamlog.storage.entry_codec import BatchEntryCodec, topic_id_for_frames
from streamlog.storage.identity import DataDirectoryIdentity
from streamlog.storage.journal import journal_file
from streamlog.storage.recovery.recovery import RecoveredGroup, RecoveryResult, StoreRecovery
from streamlog.storage.recovery.replay import GroupReplay
from streamlog.storage.segments.orders import NO_ORDER
from streamlog.storage.segments.segment_file import SegmentIdentity
from streamlog.storage.segments.segment_logs import (
    GROUPS_DIRECTORY,
    HISTORY_SUFFIX,
    SegmentLogFactory,
    group_directory,
    history_directory,
    log_directory,
    names_of_other_generations,
    parse_group_directory,
    snapshot_path,
)
from streamlog.storage.segments.segment_resources import SegmentResources, SegmentSettings
from streamlog.tools.log_inspection.finding import (
    FETCH_FROM_REPLICAS_ADVICE,
    LOST_REPLICA_ADVICE,
    NEWER_VERSION_ADVICE,
    ONLY_COPY_ADVICE,
    ONLY_REPLICA_HISTORY_DAMAGE_ADVICE,
    REPLACE_NODE_ADVICE,
    FileCheckStatus,
    FileFindings,
    file_error_text,
)
from streamlog.tools.log_inspection.history_files import ExpectedHistory, HistoryCheck
from streamlog.tools.log_inspection.journal_files import JournalCheck
from streamlog.tools.log_inspection.log_files import ExpectedLog, LogCheck
from streamlog.tools.log_inspection.node_files import (
    check_checkpoints,
    check_local_state,
    check_node_identity,
)
from streamlog.tools.log_inspection.overlay_disk import OverlayDisk

NODE_FILES: Final = (identity.PATH, local_state.PATH)
NODE_DIRECTORIES: Final = (journal_file.DIRECTORY, checkpoint.DIRECTORY, GROUPS_DIRECTORY)
_KNOWN_NAMES: Final = frozenset(
    {*NODE_FILES, *NODE_DIRECTORIES, identity.RUNNING_PATH, LOCK_FILE, disk_space.RESERVE_PATH}
)


def is_data_directory(path: Path) -> bool:
    """Return whether a path looks like a node's data directory, even if parts are missing."""
    return any((path / name).is_file() for name in NODE_FILES) or any(
        (path / name).is_dir() for name in NODE_DIRECTORIES
    )


@contextmanager
def lock_data_directory(root: Path) -> Iterator[None]:
    """Lock a data directory during the block. Raises CommandFailed if a running node has locked it."""
    try:
        lock = DirectoryLock(root, shared=True)
    except FileNotFoundError:
        yield
        return
    except BlockingIOError as error:
        raise CommandFailed(
            f"{root}: a node runs on this data directory: {error.strerror}; its files change while"
            " they are read. Stop it first",
            EXIT_USAGE,
        ) from None
    try:
        yield
    finally:
        lock.release()


class DataDirectoryCheck:
    """Checks all files in a stopped node's data directory for damage, without changing them."""

    def __init__(
        self, root: Path, on_read: Callable[[int], None], on_progress: Callable[[str], None]
    ) -> None:
        """Prepare to check the data directory `root`.

        `on_read` is called with the number of bytes of each read, and `on_progress` with the name of each
        step.
        """
        self._root = root
        self._on_bytes_read = on_read
        self._on_progress = on_progress
        self._disk = OverlayDisk(root, on_read)
        self._findings = FileFindings()

    async def check(self) -> FileFindings:
        """Check all files, and return the findings. Raises CommandFailed if permissions are missing."""
        findings = self._findings
        self._on_progress("the node's files")
        node_identity = await check_node_identity(self._disk, findings)
        node_local_state = await check_local_state(self._disk, node_identity, findings)
        checkpoints = await check_checkpoints(
            self._root, self._on_bytes_read, node_identity, findings
        )
        has_crashed = await self._check_top_level_files()
        self._on_progress("the journal")
        recovery_result, refusal_reason = (
            await recover_in_memory(self._root, node_identity, self._on_bytes_read)
            if node_identity
            else (None, "")
        )
        journal_id = node_identity.directory_id if node_identity is not None else None
        journal_check = JournalCheck(self._disk, journal_id, checkpoints, recovery_result, findings)
        await journal_check.check(running=has_crashed)
        if node_identity is not None and recovery_result is not None:
            await self._check_logs(node_identity, recovery_result, node_local_state)
        else:
            await self._check_logs_without_recovery()
        if refusal_reason and not findings.has_damage():
            findings.add_node_file_damage(".", f"the node would not start: {refusal_reason}")
        return findings

    async def _check_top_level_files(self) -> bool:
        """Report unexpected top-level files, and return whether the node had crashed."""
        names = await self._disk.list_directory("")
        for name in names:
            if name == identity.RUNNING_PATH:
                description = "the node did not stop in an orderly way"
                self._findings.note(name, description, FileCheckStatus.NORMAL)
            elif name.endswith(".tmp"):
                self._findings.note(name, "was being written", FileCheckStatus.NORMAL)
            elif name not in _KNOWN_NAMES:
                self._findings.note(name, "no file of a node", FileCheckStatus.FOREIGN)
        return identity.RUNNING_PATH in names

    # Logs, as recovery finds them.

    async def _check_logs(
        self,
        node_identity: DataDirectoryIdentity,
        recovery_result: RecoveryResult,
        state: LocalState | None,
    ) -> None:
        if state is not None:
            self._check_metadata_replica(recovery_result, state)
        for path in recovery_result.unknown_directories:
            description = "neither the checkpoint nor the journal names it"
            self._findings.note(path, description, FileCheckStatus.FOREIGN)
        for group_id in recovery_result.deleted_groups:
            if (self._root / group_directory(group_id)).exists():
                self._findings.note(
                    group_directory(group_id), "was being deleted", FileCheckStatus.NORMAL
                )
        for log_number, group in enumerate(recovery_result.groups, 1):
            self._on_progress(f"log {log_number} of {len(recovery_result.groups)}")
            await self._check_log(node_identity, group)

    def _check_metadata_replica(self, recovery_result: RecoveryResult, state: LocalState) -> None:
        metadata_creations = [
            group.replay.creation
            for group in recovery_result.groups
            if group.replay.group_id == METADATA_GROUP
        ]
        expected_replica_id = state.metadata_replica_id
        if state.metadata_group_created and not metadata_creations:
            description = "the node's replica of the metadata is gone"
            self._findings.add_damage(
                group_directory(METADATA_GROUP), description, REPLACE_NODE_ADVICE
            )
        elif metadata_creations and expected_replica_id not in {
            None,
            metadata_creations[0].local_replica_id,
        }:
            description = (
                f"is another node's: it names replica {expected_replica_id} of the metadata, here is "
                f"{metadata_creations[0].local_replica_id}"
            )
            self._findings.add_damage(local_state.PATH, description, REPLACE_NODE_ADVICE)

    async def _check_log(self, node_identity: DataDirectoryIdentity, group: RecoveredGroup) -> None:
        replay = group.replay
        findings = FileFindings()
        directory = group_directory(replay.group_id)
        names = await self._disk.list_directory(directory)
        for name in names_of_other_generations(names, replay.generation):
            description = "another copy of the log, not whole or replaced"
            findings.note(f"{directory}/{name}", description, FileCheckStatus.NORMAL)
        advice = _log_damage_advice(replay)
        if replay.damage is None:
            log_expectation = expected_log(replay, node_identity.cluster_id, advice)
            await self._check_snapshot(replay, log_expectation, findings)
            segment_directory = log_directory(replay.group_id, replay.generation)
            findings += await LogCheck(
                self._root, segment_directory, log_expectation, self._on_bytes_read
            ).check()
            findings += await HistoryCheck(
                self._root,
                history_directory(replay.group_id, replay.generation),
                self._on_bytes_read,
                identity=log_expectation.identity,
                known=expected_history(group),
                advice=ONLY_REPLICA_HISTORY_DAMAGE_ADVICE if advice == ONLY_COPY_ADVICE else advice,
            ).check()
        description = (
            f"group {replay.group_id} (topic {topic_id_for_frames(replay.creation)}, partition "
        )
        description += f"{replay.creation.partition})"
        if replay.lost_reason is not None:
            findings.add_damage(
                directory, f"{description} is lost: {replay.lost_reason}", LOST_REPLICA_ADVICE
            )
        elif group.damage is not None and not findings.has_damage():
            findings.add_damage(
                directory, f"{description} waits for a copy: {group.damage}", advice
            )
        self._findings += findings

    async def _check_snapshot(
        self, replay: GroupReplay, log_expectation: ExpectedLog, findings: FileFindings
    ) -> None:
        path = snapshot_path(replay.group_id, replay.generation)
        start = replay.start.end
        assert log_expectation.identity is not None
        try:
            snapshot = await snapshot_file.load(self._disk, path, log_expectation.identity)
            end = snapshot[0].end if snapshot is not None else None
            is_freed_by_snapshots = replay.creation.freed_by_snapshots
            snapshot_file.check_reaches_log_start(
                end, path, log_expectation.identity, start, freed_by_snapshots=is_freed_by_snapshots
            )
        except LogCorrupt as error:
            if start > 0:
                findings.add_damage(path, error.detail, log_expectation.advice)
            else:  # The log is complete, so the state machine can be rebuilt from it.
                findings.note(path, error.detail, FileCheckStatus.REBUILT)
        except OSError as error:
            findings.add_damage(path, file_error_text(error), log_expectation.advice)
        except StorageFailed as error:
            findings.add_damage(path, error.cause, NEWER_VERSION_ADVICE)
        else:
            if end is not None:
                findings.note(path, f"state up to offset {end}")

    # Logs of which nothing is known.

    async def _check_logs_without_recovery(self) -> None:
        for name in await self._disk.list_directory(GROUPS_DIRECTORY):
            group_id = parse_group_directory(name)
            if group_id is None or not (self._root / GROUPS_DIRECTORY / name).is_dir():
                self._findings.note(f"{GROUPS_DIRECTORY}/{name}", "no log", FileCheckStatus.FOREIGN)
                continue
            self._on_progress(f"group {group_id}")
            for subdirectory_name in await self._disk.list_directory(group_directory(group_id)):
                directory = f"{group_directory(group_id)}/{subdirectory_name}"
                if not (self._root / directory).is_dir():
                    continue
                if subdirectory_name.endswith(HISTORY_SUFFIX):
                    history_check = HistoryCheck(self._root, directory, self._on_bytes_read)
                    self._findings += await history_check.check()
                else:
                    log_check = LogCheck(self._root, directory, None, self._on_bytes_read)
                    self._findings += await log_check.check()


class RecoveryOutcome(NamedTuple):
    """The result of running a node's recovery in memory."""

    recovered: RecoveryResult | None
    refusal: str
    """Why the node would not start, if `recovered` is None."""


async def recover_in_memory(
    root: Path, node_identity: DataDirectoryIdentity, on_read: Callable[[int], None]
) -> RecoveryOutcome:
    """Simulate the crash recovery of a node's next start, without changing its files.

    Return the recovered state, or the reason why the node would not start.
    """
    disk = OverlayDisk(root, on_read)
    resources = SegmentResources.create(disk, RealClock())
    codec = BatchEntryCodec()
    segment_log_factory = SegmentLogFactory(
        resources, node_identity.cluster_id, codec, lambda _: SegmentSettings()
    )
    try:
        recovery_result = await StoreRecovery(
            disk, node_identity.directory_id, segment_log_factory
        ).run()
    except StorageFailed as error:
        return RecoveryOutcome(None, error.cause)
    except OSError as error:
        return RecoveryOutcome(None, f"{error.filename}: {error.strerror}")
    for group in recovery_result.groups:
        if group.segments is not None:
            await group.segments.close()
    return RecoveryOutcome(recovery_result, "")


def expected_history(group: RecoveredGroup) -> ExpectedHistory | None:
    """Return the recovered bounds of a Raft log, against which its cleaned files are checked.

    Return None if the log is unreadable.
    """
    if (segments := group.segments) is None:
        return None
    order = segments.state.orders[-1] if segments.state.orders else NO_ORDER
    return ExpectedHistory(group.replay.creation, order, group.state.start.end, segments.end.end)


def expected_log(replay: GroupReplay, cluster_id: int, advice: str) -> ExpectedLog:
    """Return the identity and the range that a log's segment files must have, given its recovery."""
    creation = replay.creation
    durable_end = replay.durable_end
    end = replay.valid_file_end
    active_base: int | None = None
    is_active_required = False
    if any(end == start.end for start in replay.starts):
        active_base = end
    elif end >= durable_end.end.end:
        active_base = durable_end.segment_base
        is_active_required = durable_end.position > 0
    return ExpectedLog(
        SegmentIdentity(
            cluster_id, topic_id_for_frames(creation), creation.partition, creation.group_id
        ),
        min(replay.start.end, end),
        end,
        active_base,
        is_active_required,
        advice,
        creation.slot_bits,
    )


def _log_damage_advice(replay: GroupReplay) -> str:
    """Return the advice for damage to a log, which depends on whether it has other replicas."""
    replicas = replay.memberships[-1][1].replicas()
    other_replicas = [
        replica for replica in replicas if replica.replica_id != replay.creation.local_replica_id
    ]
    return FETCH_FROM_REPLICAS_ADVICE if other_replicas else ONLY_COPY_ADVICE
