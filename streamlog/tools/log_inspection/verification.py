"""Runs `streamlog log verify`, which checks data directories and segment files for damage.

It finds out what each given path is, and runs the checks that fit it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import format_size
from streamlog.storage.segments.segment_logs import HISTORY_SUFFIX
from streamlog.tools.log_inspection.data_directory import (
    NODE_DIRECTORIES,
    NODE_FILES,
    DataDirectoryCheck,
    is_data_directory,
    lock_data_directory,
)
from streamlog.tools.log_inspection.finding import VERIFY_NODE_ADVICE, FileFindings
from streamlog.tools.log_inspection.history_files import HistoryCheck
from streamlog.tools.log_inspection.log_files import LogCheck
from streamlog.tools.log_inspection.segment_batches import DamagedSegment, SegmentBatchReader

STATUS_EVERY_S: Final = 1.0


class LogVerification:
    """One run of `streamlog log verify`, which checks paths for damage and collects the findings.

    The callback `show` receives a progress line.
    """

    def __init__(self, show: Callable[[str], None]) -> None:
        self.findings = FileFindings()
        self.read_bytes = 0
        self._show_status = show
        self._current_step = ""
        self._shown_at_s = 0.0

    def check(self, path: Path) -> None:
        """Check a node's data directory, a folder of those, a folder of segments, or one segment file.

        Raises CommandFailed if the path is none of these, or if a running node uses it.
        """
        if not path.exists():
            raise CommandFailed(f"{path}: No such file or directory", EXIT_USAGE)
        try:
            if path.is_dir():
                self._check_directory(path)
            else:
                self._check_file(path)
        except OSError as error:  # An error about one file would have become a finding.
            raise CommandFailed(f"{error.filename}: {error.strerror}", EXIT_USAGE) from error

    def _check_directory(self, path: Path) -> None:
        data_directories = [path] if is_data_directory(path) else []
        data_directories = data_directories or [
            child for child in sorted(path.iterdir()) if is_data_directory(child)
        ]
        log_directories = (
            []
            if data_directories
            else sorted({_directory_to_check(file, path) for file in path.rglob("*.segment")})
        )
        if not data_directories and not log_directories:
            expected_names_text = ", ".join(
                (*NODE_FILES, *(f"{name}/" for name in NODE_DIRECTORIES))
            )
            raise CommandFailed(
                f"{path} is not the data directory of a node, which has {expected_names_text}; and it holds no "
                "segment files (*.segment)",
                EXIT_USAGE,
            )
        for root in data_directories:
            with lock_data_directory(root):
                check = DataDirectoryCheck(
                    root, self._on_bytes_read, partial(self._begin_step, root)
                )
                self._add_findings(root, asyncio.run(check.check()))
        for directory in log_directories:
            self._begin_step(directory, "segments")
            directory_check = (
                HistoryCheck(directory, ".", self._on_bytes_read)
                if directory.resolve().suffix == HISTORY_SUFFIX
                else LogCheck(directory, ".", None, self._on_bytes_read)
            )
            self._add_findings(directory, asyncio.run(directory_check.check()))

    def _check_file(self, path: Path) -> None:
        self._begin_step(path, "one file")
        findings = FileFindings()
        batch_count = 0
        try:
            segment = SegmentBatchReader(path, self._on_bytes_read)
            for _ in segment.batches():
                batch_count += 1
        except DamagedSegment as error:
            findings.add_damage(path.name, str(error), VERIFY_NODE_ADVICE)
        else:
            group_id = segment.info.identity.group_id
            findings.note(
                path.name, f"group {group_id}, {segment.range_text}: batches {batch_count}"
            )
        self._add_findings(path.parent, findings)

    def _add_findings(self, root: Path, findings: FileFindings) -> None:
        self.findings += [replace(finding, file=str(root / finding.file)) for finding in findings]

    def _begin_step(self, path: Path, step_name: str) -> None:
        self._current_step = f"{path}: {step_name}"
        self._show_progress()

    def _on_bytes_read(self, size_bytes: int) -> None:
        self.read_bytes += size_bytes
        if time.monotonic() - self._shown_at_s >= STATUS_EVERY_S:
            self._show_progress()

    def _show_progress(self) -> None:
        self._shown_at_s = time.monotonic()
        self._show_status(f"{self._current_step}; {format_size(self.read_bytes)} read")


def _directory_to_check(segment_path: Path, search_root: Path) -> Path:
    """Return the directory to check for a segment file that was found under `search_root`.

    That is the file's own directory or, for a file of cleaned records, the directory with their manifest.
    """
    history_directory = segment_path.parent.parent
    is_history = (
        segment_path.parent != search_root and history_directory.resolve().suffix == HISTORY_SUFFIX
    )
    return history_directory if is_history else segment_path.parent
