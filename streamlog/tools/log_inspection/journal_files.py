"""Checks the journal's files: their headers, their flushes, and where the journal ends.

The node's own recovery replays the journal. This module only reads the files, and distinguishes
damage from an end that a crash tore. An incomplete flush is normal at the end of the journal,
because nothing in it was reported durable.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamlog.storage.journal import journal_file
from streamlog.storage.journal.frame import (
    FORMAT_VERSION,
    FRAME_HEADER_BYTES,
    FileHeader,
    decode_file_header,
)
from streamlog.storage.journal.scan import JournalFileReader, JournalScan
from streamlog.storage.recovery.recovery import RecoveryResult
from streamlog.storage.v1 import storage_pb2
from streamlog.tools.log_inspection.finding import (
    LOST_REPLICA_ADVICE,
    NEWER_VERSION_ADVICE,
    REPLACE_NODE_ADVICE,
    FileCheckStatus,
    FileFindings,
    file_error_text,
)
from streamlog.tools.log_inspection.overlay_disk import OverlayDisk

_LSN_FIELD_SLICE: Final = slice(16, 24)
"""The range of bytes that holds the LSN in the header of a journal frame."""


class JournalCheck:
    """Checks the files of a stopped node's journal, which is its write-ahead log, for damage."""

    def __init__(
        self,
        disk: OverlayDisk,
        journal_id: int | None,
        checkpoints: Sequence[storage_pb2.Checkpoint],
        recovered: RecoveryResult | None,
        findings: FileFindings,
    ) -> None:
        """Prepare to check the journal against the valid `checkpoints`, which are newest first.

        If `journal_id` is None, the id in the journal's files is trusted.
        """
        self._disk = disk
        self._journal_id = journal_id
        self._checkpoints = checkpoints
        self._recovery_result = recovered
        self._findings = findings
        self._file_reader = JournalFileReader(disk)
        self._frame_count_and_last_lsn_by_file: dict[int, tuple[int, int]] = {}
        """The frame count and the last LSN of each journal file, by the file's sequence number."""

    async def check(self, *, running: bool) -> None:
        """Check every journal file, and add a finding for each, including those that are missing.

        `running` says that the node crashed instead of stopping cleanly, so that an incomplete last
        flush is normal.
        """
        file_sequences = await journal_file.list_sequences(self._disk)
        for name in await self._disk.list_directory(journal_file.DIRECTORY):
            if journal_file.parse_sequence_number(name) is None:
                path = f"{journal_file.DIRECTORY}/{name}"
                if name.endswith(".journal.new"):
                    self._findings.note(path, "was being made", FileCheckStatus.NORMAL)
                else:
                    self._findings.note(path, "no file of a journal", FileCheckStatus.FOREIGN)
        headers = {sequence: await self._read_header(sequence) for sequence in file_sequences}
        if self._journal_id is None:
            journal_ids = [header.journal_id for header in headers.values() if header is not None]
            self._journal_id = journal_ids[-1] if journal_ids else 0
        recovery_starts = [
            (checkpoint.first_file_sequence, checkpoint.first_file_lsn)
            for checkpoint in self._checkpoints
        ]
        first_sequence, first_lsn = recovery_starts[0] if recovery_starts else (1, 1)
        if first_sequence not in file_sequences and (file_sequences or recovery_starts):
            description = "is missing: recovery begins with it"
            self._findings.add_damage(
                journal_file.journal_file_path(first_sequence), description, REPLACE_NODE_ADVICE
            )
        scan_start_sequence = first_sequence
        scan_start_lsn = first_lsn
        for older_sequence, lsn in recovery_starts[1:]:
            if older_sequence in file_sequences:
                scan_start_sequence = older_sequence
                scan_start_lsn = lsn
        needed_sequences = [
            sequence for sequence in file_sequences if sequence >= scan_start_sequence
        ]
        scan = JournalScan(self._file_reader, self._journal_id, needed_sequences, scan_start_lsn)
        while (flush := await scan.next_flush()) is not None:
            for frame in flush:
                frame_count, _ = self._frame_count_and_last_lsn_by_file.get(
                    frame.file_sequence, (0, 0)
                )
                self._frame_count_and_last_lsn_by_file[frame.file_sequence] = (
                    frame_count + 1,
                    frame.header.lsn,
                )
        self._report_gaps(scan)
        end_sequence = scan_start_sequence
        end_position = journal_file.first_frame_offset()
        if scan.possibly_unsynced_flushes:
            last_flush = scan.possibly_unsynced_flushes[-1]
            end_sequence = last_flush.file_sequence
            end_position = last_flush.position + last_flush.length
        for sequence in file_sequences:
            await self._report_file(sequence, headers[sequence], first_sequence, end_sequence)
        positions_by_sequence = {
            sequence: journal_file.first_frame_offset() for sequence in file_sequences
        }
        positions_by_sequence[end_sequence] = end_position
        for sequence in file_sequences:
            if sequence >= end_sequence:
                await self._report_torn_end(
                    scan, sequence, positions_by_sequence[sequence], running=running
                )

    async def _read_header(self, sequence: int) -> FileHeader | None:
        try:
            return decode_file_header(await self._file_reader.first_block(sequence))
        except OSError as error:
            path = journal_file.journal_file_path(sequence)
            self._findings.add_damage(path, file_error_text(error), REPLACE_NODE_ADVICE)
            return None

    def _report_gaps(self, scan: JournalScan) -> None:
        """Report the ranges of journal frames that had been fsynced, but can no longer be read."""
        recovery_result = self._recovery_result
        gaps = [*scan.gaps, *(recovery_result.gaps if recovery_result is not None else ())]
        for gap in {gap.first_lsn: gap for gap in gaps}.values():
            description = f"frames {gap.first_lsn} to {gap.resumed_lsn - 1} can not be read"
            if gap.position:
                description += f" (byte {gap.position})"
            lost_log_count = sum(
                group.replay.lost_reason is not None
                and group.replay.checkpointed_lsn < gap.resumed_lsn - 1
                for group in (recovery_result.groups if recovery_result is not None else ())
            )
            if recovery_result is not None and not lost_log_count:
                description += "; a checkpoint has what they told"
                self._findings.note(gap.path, description, FileCheckStatus.REBUILT)
            else:
                if lost_log_count:
                    description += f": the node may have forgotten votes in {lost_log_count} logs"
                self._findings.add_damage(gap.path, description, LOST_REPLICA_ADVICE)

    async def _report_file(
        self, sequence: int, header: FileHeader | None, first_sequence: int, end_sequence: int
    ) -> None:
        """Add the finding for the journal file with this sequence number.

        Recovery begins with file number `first_sequence`, and the last flush is in file number `end_sequence`.
        """
        path = journal_file.journal_file_path(sequence)
        findings = self._findings
        problem = await self._file_problem(sequence, header)
        if header is not None and header.version > FORMAT_VERSION:
            description = f"format version {header.version}; this version knows {FORMAT_VERSION}"
            findings.add_damage(path, description, NEWER_VERSION_ADVICE)
        elif not problem:
            frame_count, last_lsn = self._frame_count_and_last_lsn_by_file.get(sequence, (0, 0))
            findings.note(
                path, f"frames {frame_count}, up to LSN {last_lsn}" if frame_count else "no frames"
            )
        elif sequence >= first_sequence and sequence >= end_sequence:
            findings.add_damage(path, problem, REPLACE_NODE_ADVICE)
        elif sequence < first_sequence and header is not None and header.sequence != sequence:
            findings.note(path, f"{problem}: it was being reused", FileCheckStatus.NORMAL)
        else:
            explanation = (
                "all frames are whole"
                if sequence >= first_sequence
                else "a checkpoint has what it told"
            )
            findings.note(path, f"{problem}; {explanation}", FileCheckStatus.REBUILT)

    async def _file_problem(self, sequence: int, header: FileHeader | None) -> str:
        """Return what is wrong with a file's header or size, or an empty string."""
        if header is None:
            return "its header is damaged"
        if header.journal_id != self._journal_id:
            return "is of another data directory"
        if header.sequence != sequence:
            return f"its header is of file {header.sequence}"
        size_bytes = await self._file_reader.size(sequence)
        if size_bytes < header.file_bytes:
            return f"has {size_bytes} bytes, its header says {header.file_bytes}"
        return ""

    async def _report_torn_end(
        self, scan: JournalScan, sequence: int, byte_position: int, *, running: bool
    ) -> None:
        """Report an incomplete flush at the end of the journal, if there is one."""
        frame_header_bytes = await self._file_reader.read(
            sequence, byte_position, FRAME_HEADER_BYTES
        )
        if int.from_bytes(frame_header_bytes[_LSN_FIELD_SLICE], "little") != scan.next_lsn:
            return  # These are zeros, or leftovers from before the file was reused.
        path = journal_file.journal_file_path(sequence)
        description = f"the last flush, byte {byte_position}, is not whole"
        if running:
            description += ": nothing in it was reported durable"
            self._findings.note(path, description, FileCheckStatus.NORMAL)
        else:
            description += "; a checkpoint has all that was before the stop"
            self._findings.note(path, description, FileCheckStatus.REBUILT)
