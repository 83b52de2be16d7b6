"""Chooses the files and the records that `streamlog log dump` prints for a directory.

A log without a history is printed in full, as earlier releases print it. A cleaned log holds many
records that no reader gets: those that were deleted or cleaned but are still in a segment,
leftovers of the cleaner, and older copies of a log. The history's manifest and the
node's own recovery, which runs in memory, tell them apart. A log outside a data directory has only
its manifest, which may not know of the latest deletions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.storage.history.history import MANIFEST, HistoryManifest
from streamlog.storage.recovery.recovery import RecoveredGroup
from streamlog.storage.sealed_file import DamagedFile
from streamlog.storage.segments.segment_logs import (
    GROUPS_DIRECTORY,
    HISTORY_SUFFIX,
    log_directory,
    parse_group_directory,
)
from streamlog.tools.log_inspection.data_directory import expected_history, recover_in_memory
from streamlog.tools.log_inspection.finding import FileFindings, file_error_text
from streamlog.tools.log_inspection.history_files import (
    ExpectedHistory,
    cleaned_segment_path,
    read_manifest,
)
from streamlog.tools.log_inspection.node_files import check_node_identity
from streamlog.tools.log_inspection.overlay_disk import OverlayDisk


@dataclass(frozen=True, slots=True)
class FileToDump:
    """A segment file to dump, with the lower bounds that exclude its deleted or superseded records."""

    path: Path
    start_offset: int = 0
    start_position: int = 0
    """The position in the Raft log below which this file's batches are left out of the dump.

    It is 0 for a file of a history.
    """


def files_to_dump(paths: Sequence[Path], *, everything: bool) -> Iterator[FileToDump]:
    """Yield the given files, and the segment files below the given directories.

    Unless `everything` is set, the stale files and records of a compacted or otherwise cleaned log are
    left out, so that the dump shows what consumers would get. Raises CommandFailed if a path is
    missing, a directory has no segments, or the manifest of a log's cleaned records is unusable.
    """
    paths_with_files = [(path, _segment_files(path)) for path in paths]
    file_finder = _CurrentFileFinder()
    for path, files in paths_with_files:
        if everything or not path.is_dir():
            yield from map(FileToDump, files)
            continue
        resolved_path = path.resolve()
        segments_by_log: dict[Path, list[Path]] = {}
        for file in (resolved_path / segment_path.relative_to(path) for segment_path in files):
            if (history_directory := file.parent.parent).suffix == HISTORY_SUFFIX:
                segments_by_log.setdefault(history_directory.with_suffix(""), [])
            else:
                segments_by_log.setdefault(file.parent, []).append(file)
        for directory, segments in segments_by_log.items():
            for current_file in file_finder.current_files(directory, segments):
                if current_file.path.is_relative_to(resolved_path):
                    yield replace(
                        current_file, path=path / current_file.path.relative_to(resolved_path)
                    )


def _segment_files(path: Path) -> list[Path]:
    if not path.exists():
        raise CommandFailed(f"{path}: No such file or directory", EXIT_USAGE)
    if not path.is_dir():
        return [path]
    if segment_paths := sorted(path.rglob("*.segment")):
        return segment_paths
    raise CommandFailed(
        f"{path} holds no segment files (*.segment); a node's most recent writes are still in its"
        " journal",
        EXIT_USAGE,
    )


class _CurrentFileFinder:
    """Finds which segment files of a log are current, by simulating the recovery of the log's node.

    The result of the recovery is cached for each data directory.
    """

    def __init__(self) -> None:
        self._groups_by_data_directory: dict[Path, dict[int, RecoveredGroup]] = {}

    def current_files(self, directory: Path, segments: Sequence[Path]) -> list[FileToDump]:
        """Return the files that hold a log's readable records: the cleaned ones, and then `segments`.

        `segments` are the files in the log's `directory`.
        """
        data_directory = directory.parent.parent.parent
        group = self._recovered_group_of(directory)
        history_expectation = expected_history(group) if group else None
        history_path = directory.parent / f"{directory.name}{HISTORY_SUFFIX}"
        if not history_path.is_dir() and not (
            history_expectation and history_expectation.order.defines_partition_start
        ):
            return list(map(FileToDump, segments))
        if group and directory != data_directory / log_directory(
            group.replay.group_id, group.replay.generation
        ):
            return []
        manifest = _load_manifest(history_path, history_expectation)
        start_offset = max(
            manifest.start, history_expectation.order.start if history_expectation else 0
        )
        start_position = max(
            manifest.end, history_expectation.log_start if history_expectation else 0
        )
        cleaned_paths = (
            history_path / cleaned_segment_path(info)
            for info in manifest.files
            if info.end > start_offset
        )
        return [
            *(FileToDump(path, start_offset) for path in cleaned_paths),
            *(FileToDump(path, start_offset, start_position) for path in segments),
        ]

    def _recovered_group_of(self, directory: Path) -> RecoveredGroup | None:
        groups_directory = directory.parent.parent
        group_id = parse_group_directory(directory.parent.name)
        if groups_directory.name != GROUPS_DIRECTORY or group_id is None:
            return None
        if (data_directory := groups_directory.parent) not in self._groups_by_data_directory:
            self._groups_by_data_directory[data_directory] = asyncio.run(
                _recover_groups(data_directory)
            )
        return self._groups_by_data_directory[data_directory].get(group_id)


async def _recover_groups(root: Path) -> dict[int, RecoveredGroup]:
    """Simulate a node's recovery, and return its Raft groups by id, or {} if it would not start."""
    node_identity = await check_node_identity(OverlayDisk(root, _ignore_progress), FileFindings())
    recovery_result, _ = (
        await recover_in_memory(root, node_identity, _ignore_progress)
        if node_identity
        else (None, "")
    )
    return (
        {group.replay.group_id: group for group in recovery_result.groups}
        if recovery_result
        else {}
    )


def _load_manifest(
    history_path: Path, history_expectation: ExpectedHistory | None
) -> HistoryManifest:
    """Read the manifest that lists a log's cleaned files. Raises CommandFailed if it is unusable.

    Return an empty manifest if none is needed, because the Raft log still has all records.
    """
    manifest = None
    problem = ""
    if history_path.is_dir():
        try:
            manifest = asyncio.run(
                read_manifest(
                    OverlayDisk(history_path, _ignore_progress), ".", None, history_expectation
                )
            )
        except (DamagedFile, OSError) as error:
            problem = file_error_text(error)
    if problem := history_expectation.describe_gap(manifest) if history_expectation else problem:
        raise CommandFailed(f"{history_path / MANIFEST}: {problem}. Add --all to print every file.")
    return manifest or HistoryManifest()


def _ignore_progress(_: int) -> None:
    """Do nothing. Pass this as an `on_read` callback when no progress is displayed."""
