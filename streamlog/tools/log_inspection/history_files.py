"""Checks a replica's history, which holds its cleaned records (`streamlog/storage/history`).

- Each file that the manifest lists must have exactly the listed offsets and size.
- Each retained record must be in the history or in the Raft log, unless it is in the object store.
- A file that the manifest does not list is a leftover, which the node removes.

The second rule needs the result of the node's recovery (`ExpectedHistory`).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import DecodeError

from replication.types import GroupCreation, Position
from streamlog.storage.history.history import MANIFEST, MANIFEST_MAGIC, HistoryManifest
from streamlog.storage.history.history_file import HistoryFileInfo, directory_name
from streamlog.storage.log_file import read_file_with_log_identity
from streamlog.storage.sealed_file import DamagedFile, UnknownVersion
from streamlog.storage.segments.orders import CleaningOrder
from streamlog.storage.segments.segment_file import (
    SEGMENT_SUFFIX,
    TEMPORARY_SUFFIX,
    SegmentIdentity,
    file_name,
)
from streamlog.tools.log_inspection.finding import (
    NEWER_VERSION_ADVICE,
    VERIFY_NODE_ADVICE,
    FileCheckStatus,
    FileFindings,
    file_error_text,
)
from streamlog.tools.log_inspection.log_files import ExpectedLog, LogCheck
from streamlog.tools.log_inspection.overlay_disk import OverlayDisk


@dataclass(frozen=True, slots=True)
class ExpectedHistory:
    """The recovered bounds of a Raft log, against which the log's history is checked.

    A history holds the cleaned records that precede the Raft log.
    """

    creation: GroupCreation
    order: CleaningOrder
    """The log's last cleaning order."""
    log_start: Position
    log_end: Position

    def describe_gap(self, manifest: HistoryManifest | None) -> str:
        """Describe the offsets that are missing between the history's files and the Raft log.

        Return "" if none are missing. `manifest` lists the history's files, and may be None.
        """
        offset_at = self.creation.offset_at
        history_end = offset_at(manifest.end) if manifest else 0
        if missing_offsets := self.order.missing_offsets(history_end, offset_at(self.log_start)):
            return f"offsets {missing_offsets.start} to {missing_offsets.stop - 1} are in neither the history nor the log"
        return ""


def cleaned_segment_path(file_info: HistoryFileInfo) -> str:
    """Return the path of a cleaned segment file, relative to the directory of its manifest."""
    return f"{directory_name(file_info.serial)}/{file_name(file_info.base, SEGMENT_SUFFIX)}"


async def read_manifest(
    disk: OverlayDisk,
    directory: str,
    identity: SegmentIdentity | None,
    history_expectation: ExpectedHistory | None,
) -> HistoryManifest | None:
    """Read the manifest that lists a replica's cleaned files, or return None if there is none.

    Raises DamagedFile and OSError.
    """
    path = f"{directory}/{MANIFEST}"
    if (content := await read_file_with_log_identity(disk, path, MANIFEST_MAGIC, identity)) is None:
        return None
    try:
        manifest = HistoryManifest.decode(content)
    except DecodeError as error:
        raise DamagedFile(path, f"is malformed: {error}") from error
    if history_expectation is not None and manifest.end > history_expectation.log_end:
        raise DamagedFile(path, "reaches beyond the end of its log")
    return manifest


class HistoryCheck:
    """Checks a replica's history, which is the directory of its cleaned records, for damage.

    The directory need not exist.
    """

    def __init__(
        self,
        root: Path,
        directory: str,
        on_read: Callable[[int], None],
        *,
        identity: SegmentIdentity | None = None,
        known: ExpectedHistory | None = None,
        advice: str = VERIFY_NODE_ADVICE,
    ) -> None:
        """Prepare to check `directory`, which is relative to `root`."""
        self._root = root
        self._directory = directory
        self._on_bytes_read = on_read
        self._segment_identity = identity
        self._expected_history = known
        self._damage_advice = advice
        self._disk = OverlayDisk(root, on_read)
        self._findings = FileFindings()

    async def check(self) -> FileFindings:
        """Check the manifest and the cleaned files, and return a finding for each, even a missing one."""
        manifest, may_need_cleaned_files = await self._check_manifest()
        if (
            history_expectation := self._expected_history
        ) and history_expectation.order.tier_end > history_expectation.order.start:
            description = (
                f"offsets {history_expectation.order.start} to {history_expectation.order.tier_end - 1} are in the object store,"
                " which was not checked"
            )
            self._findings.note(self._directory.rpartition("/")[0], description)
        listed_files = manifest.files if manifest else ()
        for file_info in listed_files:
            await self._check_listed_file(file_info)
        listed_serials = {info.serial for info in listed_files}
        for name in await self._disk.list_directory(self._directory):
            path = f"{self._directory}/{name}"
            if name.endswith(f".{TEMPORARY_SUFFIX}"):
                self._findings.note(path, "was being written", FileCheckStatus.NORMAL)
            elif not (name.isdecimal() and (self._root / path).is_dir()):
                if name != MANIFEST:
                    self._findings.note(path, "is no file of a history", FileCheckStatus.FOREIGN)
            elif manifest is None and may_need_cleaned_files:
                self._findings += await LogCheck(
                    self._root, path, None, self._on_bytes_read
                ).check()
            elif int(name) not in listed_serials:
                description = "is a leftover of the cleaner, which the manifest does not list"
                self._findings.note(path, description, FileCheckStatus.NORMAL)
        return self._findings

    async def _check_manifest(self) -> tuple[HistoryManifest | None, bool]:
        """Check the manifest, which lists the history's files, and add a finding about it.

        Return the manifest, or None if it is missing or damaged, and whether the history's files may
        hold records that the Raft log no longer has.
        """
        path = f"{self._directory}/{MANIFEST}"
        history_expectation = self._expected_history
        findings = self._findings
        manifest = None
        problem = ""
        try:
            manifest = await read_manifest(
                self._disk, self._directory, self._segment_identity, history_expectation
            )
        except UnknownVersion as error:
            findings.add_damage(path, error.detail, NEWER_VERSION_ADVICE)
            return None, True
        except (DamagedFile, OSError) as error:
            problem = file_error_text(error)
        if (
            gap_description := history_expectation.describe_gap(manifest)
            if history_expectation
            else ""
        ):
            problem = problem or ("ends below the start of the log" if manifest else "is missing")
            findings.add_damage(path, f"{problem}: {gap_description}", self._damage_advice)
        elif problem and history_expectation:
            findings.note(path, f"{problem}; the log has all records", FileCheckStatus.REBUILT)
        elif problem:
            findings.add_damage(path, problem, self._damage_advice)
        elif manifest:
            description = (
                f"files {len(manifest.files)}, compacted below offset {manifest.compacted_below}"
            )
            findings.note(path, description)
        return manifest, bool(gap_description) or history_expectation is None

    async def _check_listed_file(self, file_info: HistoryFileInfo) -> None:
        path = f"{self._directory}/{cleaned_segment_path(file_info)}"
        findings = self._findings
        if (
            self._expected_history is not None
            and file_info.end <= self._expected_history.order.start
        ):
            findings.note(path, "holds only deleted records", FileCheckStatus.NORMAL)
            return
        offset_range_text = (
            f"the file is for the offsets from {file_info.base} up to {file_info.end}"
        )
        try:
            size_bytes = (self._root / path).stat().st_size
        except OSError as error:
            is_missing = isinstance(error, FileNotFoundError)
            description = "is missing" if is_missing else file_error_text(error)
            findings.add_damage(path, f"{description}; {offset_range_text}", self._damage_advice)
            return
        log_expectation = ExpectedLog(
            self._segment_identity,
            file_info.base,
            file_info.end,
            file_info.end,
            False,
            self._damage_advice,
        )
        log_findings = await LogCheck(
            self._root, path.rpartition("/")[0], log_expectation, self._on_bytes_read
        ).check()
        for finding in log_findings:
            if finding.file != path:
                findings.append(finding)
            elif size_bytes != file_info.size_bytes:
                description = (
                    f"has {size_bytes} bytes, but the manifest says {file_info.size_bytes}"
                )
                findings.add_damage(
                    path, f"{description}; {offset_range_text}", self._damage_advice
                )
            elif finding.verdict is FileCheckStatus.DAMAGED:
                findings.add_damage(
                    path, f"{finding.what}; {offset_range_text}", self._damage_advice
                )
            else:
                findings.append(finding)
