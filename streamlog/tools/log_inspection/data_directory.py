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
    ONLY_HISTORY_ADVICE,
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
        """Call `on_read` with each number of bytes read, and `on_progress` with the name of each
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
        node = await check_node_identity(self._disk, findings)
        state = await check_local_state(self._disk, node, findings)
        checkpoints = await check_checkpoints(self._root, self._on_bytes_read, node, findings)
        running = await self._check_top_level_files()
        self._on_progress("the journal")
        recovered, refusal = (
            await recover_in_memory(self._root, node, self._on_bytes_read) if node else (None, "")
        )
        journal_id = node.directory_id if node is not None else None
        journal = JournalCheck(self._disk, journal_id, checkpoints, recovered, findings)
        await journal.check(running=running)
        if node is not None and recovered is not None:
            await self._check_logs(node, recovered, state)
        else:
            await self._check_logs_without_recovery()
        if refusal and not findings.has_damage():
            findings.add_node_file_damage(".", f"the node would not start: {refusal}")
        return findings

    async def _check_top_level_files(self) -> bool:
        """Report unexpected top-level files, and return whether the node had crashed."""
        names = await self._disk.list_directory("")
        for name in names:
            if name == identity.RUNNING_PATH:
                what = "the node did not stop in an orderly way"
                self._findings.note(name, what, FileCheckStatus.NORMAL)
            elif name.endswith(".tmp"):
                self._findings.note(name, "was being written", FileCheckStatus.NORMAL)
            elif name not in _KNOWN_NAMES:
                self._findings.note(name, "no file of a node", FileCheckStatus.FOREIGN)
        return identity.RUNNING_PATH in names

    # Logs, as recovery finds them.

    async def _check_logs(
        self, node: DataDirectoryIdentity, recovered: RecoveryResult, state: LocalState | None
    ) -> None:
        if state is not None:
            self._check_metadata_replica(recovered, state)
        for path in recovered.unknown_directories:
            what = "neither the checkpoint nor the journal names it"
            self._findings.note(path, what, FileCheckStatus.FOREIGN)
        for group_id in recovered.deleted_groups:
            if (self._root / group_directory(group_id)).exists():
                self._findings.note(
                    group_directory(group_id), "was being deleted", FileCheckStatus.NORMAL
                )
        for number, group in enumerate(recovered.groups, 1):
            self._on_progress(f"log {number} of {len(recovered.groups)}")
            await self._check_log(node, group)

    def _check_metadata_replica(self, recovered: RecoveryResult, state: LocalState) -> None:
        found = [g.replay.creation for g in recovered.groups if g.replay.group_id == METADATA_GROUP]
        expected = state.metadata_replica_id
        if state.metadata_group_created and not found:
            what = "the node's replica of the metadata is gone"
            self._findings.add_damage(group_directory(METADATA_GROUP), what, REPLACE_NODE_ADVICE)
        elif found and expected not in {None, found[0].local_replica_id}:
            what = (
                f"is another node's: it names replica {expected} of the metadata, here is "
                f"{found[0].local_replica_id}"
            )
            self._findings.add_damage(local_state.PATH, what, REPLACE_NODE_ADVICE)

    async def _check_log(self, node: DataDirectoryIdentity, group: RecoveredGroup) -> None:
        replay = group.replay
        findings = FileFindings()
        directory = group_directory(replay.group_id)
        names = await self._disk.list_directory(directory)
        for name in names_of_other_generations(names, replay.generation):
            what = "another copy of the log, not whole or replaced"
            findings.note(f"{directory}/{name}", what, FileCheckStatus.NORMAL)
        advice = _log_damage_advice(replay)
        if replay.damage is None:
            known = expected_log(replay, node.cluster_id, advice)
            await self._check_snapshot(replay, known, findings)
            files = log_directory(replay.group_id, replay.generation)
            findings += await LogCheck(self._root, files, known, self._on_bytes_read).check()
            findings += await HistoryCheck(
                self._root,
                history_directory(replay.group_id, replay.generation),
                self._on_bytes_read,
                identity=known.identity,
                known=expected_history(group),
                advice=ONLY_HISTORY_ADVICE if advice == ONLY_COPY_ADVICE else advice,
            ).check()
        what = f"group {replay.group_id} (topic {topic_id_for_frames(replay.creation)}, partition "
        what += f"{replay.creation.partition})"
        if replay.lost_reason is not None:
            findings.add_damage(
                directory, f"{what} is lost: {replay.lost_reason}", LOST_REPLICA_ADVICE
            )
        elif group.damage is not None and not findings.has_damage():
            findings.add_damage(directory, f"{what} waits for a copy: {group.damage}", advice)
        self._findings += findings

    async def _check_snapshot(
        self, replay: GroupReplay, known: ExpectedLog, findings: FileFindings
    ) -> None:
        path = snapshot_path(replay.group_id, replay.generation)
        start = replay.start.end
        assert known.identity is not None
        try:
            loaded = await snapshot_file.load(self._disk, path, known.identity)
            end = loaded[0].end if loaded is not None else None
            freed = replay.creation.freed_by_snapshots
            snapshot_file.check_reaches_log_start(
                end, path, known.identity, start, freed_by_snapshots=freed
            )
        except LogCorrupt as error:
            if start > 0:
                findings.add_damage(path, error.detail, known.advice)
            else:  # The log is complete, so the state machine can be rebuilt from it.
                findings.note(path, error.detail, FileCheckStatus.REBUILT)
        except OSError as error:
            findings.add_damage(path, file_error_text(error), known.advice)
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
            for below in await self._disk.list_directory(group_directory(group_id)):
                directory = f"{group_directory(group_id)}/{below}"
                if not (self._root / directory).is_dir():
                    continue
                if below.endswith(HISTORY_SUFFIX):
                    history = HistoryCheck(self._root, directory, self._on_bytes_read)
                    self._findings += await history.check()
                else:
                    log = LogCheck(self._root, directory, None, self._on_bytes_read)
                    self._findings += await log.check()


class RecoveryOutcome(NamedTuple):
    """The result of running a node's recovery in memory."""

    recovered: RecoveryResult | None
    refusal: str
    """Why the node would not start, if `recovered` is None."""


async def recover_in_memory(
    root: Path, node: DataDirectoryIdentity, on_read: Callable[[int], None]
) -> RecoveryOutcome:
    """Simulate the crash recovery of a node's next start, without changing its files.

    Return the recovered state, or the reason why the node would not start.
    """
    disk = OverlayDisk(root, on_read)
    resources = SegmentResources.create(disk, RealClock())
    codec = BatchEntryCodec()
    logs = SegmentLogFactory(resources, node.cluster_id, codec, lambda _: SegmentSettings())
    try:
        recovered = await StoreRecovery(disk, node.directory_id, logs).run()
    except StorageFailed as error:
        return RecoveryOutcome(None, error.cause)
    except OSError as error:
        return RecoveryOutcome(None, f"{error.filename}: {error.strerror}")
    for group in recovered.groups:
        if group.segments is not None:
            await group.segments.close()
    return RecoveryOutcome(recovered, "")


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
    durable = replay.durable_end
    end = replay.valid_file_end
    active: int | None = None
    required = False
    if any(end == start.end for start in replay.starts):
        active = end
    elif end >= durable.end.end:
        active = durable.segment_base
        required = durable.position > 0
    return ExpectedLog(
        SegmentIdentity(
            cluster_id, topic_id_for_frames(creation), creation.partition, creation.group_id
        ),
        min(replay.start.end, end),
        end,
        active,
        required,
        advice,
        creation.slot_bits,
    )


def _log_damage_advice(replay: GroupReplay) -> str:
    """Return the advice for damage to a log, which depends on whether it has other replicas."""
    replicas = replay.memberships[-1][1].replicas()
    others = [r for r in replicas if r.replica_id != replay.creation.local_replica_id]
    return FETCH_FROM_REPLICAS_ADVICE if others else ONLY_COPY_ADVICE
