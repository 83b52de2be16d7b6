"""Manages FILE.streamlog-partial, the folder of an unfinished export. The writing command locks it.

| file | content |
|---|---|
| `data` | The records so far. It is only appended to. |
| `checkpoint.json` | The valid size of the data file, and the offsets left. It is replaced whole. |
| converted | The finished Parquet file. In other formats, the data file itself is the result. |

Invariant: the data file is fsynced before a checkpoint counts it, and is truncated to the checkpoint
before it is appended to again. So it has each record once, wherever the command stopped.
"""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import BinaryIO, Final

from streamlog.client import Split
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.reporting import NoteCallback

VERSION: Final = 1
_START_OVER_HINT: Final = "--start-over discards it"


@dataclass(slots=True)
class ExportCheckpoint:
    """The saved progress of an export, from which an interrupted export resumes."""

    request: str
    """The command's arguments that determine the file's content. A resumed export must have the same."""
    splits: list[Split]
    """The offsets that are left to read."""
    fields: str
    """The Arrow schema of the values' fields, in hexadecimal."""
    records: int = 0
    size_bytes: int = 0
    result: str = ""
    """The name of the finished file in the export's working folder, or "" until it is complete.

    Once it is set, the file only has to be moved to its destination.
    """
    version: int = VERSION


class PartialExport:
    """The working folder of an unfinished export, with its data file and its checkpoint.

    The context manager `partial_export` creates an instance and locks the folder.
    """

    def __init__(self, destination: Path, request: str, overwrite: bool) -> None:
        self._destination = destination
        self.request = request
        self._overwrite = overwrite
        self.folder = Path(f"{destination}.streamlog-partial")
        self.data = self.folder / "data"
        self.parquet_path = self.folder / "converted"
        self._checkpoint_path = self.folder / "checkpoint.json"
        self._new_checkpoint_path = self.folder / "checkpoint.new"
        self.checkpoint: ExportCheckpoint | None = None
        """The saved checkpoint, or None while there is nothing to resume."""

    def load_checkpoint(self) -> None:
        """Read the checkpoint, if there is one. Raises CommandFailed."""
        if not self._checkpoint_path.exists():
            return
        try:
            content = json.loads(self._checkpoint_path.read_bytes())
            checkpoint = ExportCheckpoint(
                **content
                | {"splits": [Split(**split_fields) for split_fields in content["splits"]]}
            )
            is_intact = bool(checkpoint.result) or self.data.stat().st_size >= checkpoint.size_bytes
        except (ValueError, TypeError, KeyError, FileNotFoundError):
            is_intact = False
        if not is_intact or checkpoint.version != VERSION:
            raise CommandFailed(
                f"{self.folder} is damaged, or of a newer version; {_START_OVER_HINT}"
            )
        if checkpoint.request != self.request:
            raise CommandFailed(
                f"{self.folder} is an unfinished export of '{checkpoint.request}'; these arguments resume"
                f" it, {_START_OVER_HINT}",
                EXIT_USAGE,
            )
        self.checkpoint = checkpoint

    def open_data(self) -> BinaryIO:
        """Truncate the data file to the size that the checkpoint records, and open it for appending."""
        self.data.touch()
        os.truncate(self.data, self.checkpoint.size_bytes if self.checkpoint else 0)
        return self.data.open("ab")

    def save_checkpoint(self, checkpoint: ExportCheckpoint) -> None:
        """Fsync the export's data file, and then store the checkpoint durably.

        The caller must have flushed the data.
        """
        _fsync(self.folder / checkpoint.result if checkpoint.result else self.data)
        self._new_checkpoint_path.write_text(json.dumps(asdict(checkpoint)))
        _fsync(self._new_checkpoint_path)
        self._new_checkpoint_path.replace(self._checkpoint_path)
        self.checkpoint = checkpoint
        _fsync(self.folder)

    def check_destination(self) -> None:
        """Raise CommandFailed if the output path exists, unless it is a file to overwrite."""
        path = self._destination
        if path.is_symlink() or (path.exists() and not path.is_file()):
            raise CommandFailed(
                f"--to {path} is a folder, a link or a device; name a file", EXIT_USAGE
            )
        if path.exists() and not self._overwrite:
            raise CommandFailed(f"{path} exists; --overwrite replaces it", EXIT_USAGE)

    def move_to_destination(self, result_file_name: str) -> None:
        """Move the finished file to the output path, and delete the working files. Raises CommandFailed.

        An interrupted run may have moved the file already.
        """
        if (self.folder / result_file_name).exists():
            self.check_destination()
            (self.folder / result_file_name).replace(self._destination)
        _fsync(self._destination.parent)
        self.discard()

    def discard(self) -> None:
        """Delete the export's own files, beginning with the checkpoint."""
        for path in (
            self._checkpoint_path,
            self._new_checkpoint_path,
            self.data,
            self.parquet_path,
        ):
            path.unlink(missing_ok=True)
        self.checkpoint = None


@contextmanager
def partial_export(
    destination: Path,
    export_arguments: str,
    note: NoteCallback,
    *,
    overwrite: bool,
    start_over: bool,
) -> Iterator[PartialExport]:
    """Lock and yield the working folder of an export, with its checkpoint if an earlier run left one.

    After the block, the folder is deleted unless it has a checkpoint to resume from. Raises
    CommandFailed.
    """
    unfinished_export = PartialExport(destination, export_arguments, overwrite)
    if start_over or not unfinished_export.folder.exists():
        unfinished_export.check_destination()
    try:
        with _lock_folder(unfinished_export.folder):
            if start_over:
                unfinished_export.discard()
            unfinished_export.load_checkpoint()
            try:
                yield unfinished_export
            finally:
                if unfinished_export.checkpoint is None:
                    unfinished_export.discard()
                    with suppress(OSError):  # Somebody may have put a file into it.
                        unfinished_export.folder.rmdir()
    except OSError as error:
        raise CommandFailed(
            f"{destination} cannot be written: {error.strerror or error}"
        ) from error
    finally:
        if unfinished_export.checkpoint is not None:
            note(
                f"{unfinished_export.folder} keeps the unfinished export; the same command resumes it, {_START_OVER_HINT}"
            )


@contextmanager
def _lock_folder(folder: Path) -> Iterator[None]:
    folder.mkdir(exist_ok=True)
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CommandFailed(f"another export is writing {folder}; wait for it") from None
        yield
    finally:
        os.close(descriptor)


def _fsync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
