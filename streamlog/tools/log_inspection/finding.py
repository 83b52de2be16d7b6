"""Defines the result of checking one file for damage, and the repair advice that operators get."""

from __future__ import annotations

import errno
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from replication.errors import LogCorrupt, StorageFailed
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.storage.sealed_file import DamagedFile

REPLACE_NODE_ADVICE: Final = (
    "put the file back as it was; if it is lost, start a node in its place, on an empty data "
    "directory under a node id that was never used, then 'streamlog node replace'"
)
"""The advice for damage to a file that may hold the node's Raft votes, which no other node has."""
FETCH_FROM_REPLICAS_ADVICE: Final = (
    "start the node: it fetches what is missing from the other replicas"
)
ONLY_COPY_ADVICE: Final = (
    "put the file back as it was: this is the only replica, no other node has what is gone"
)
ONLY_REPLICA_HISTORY_DAMAGE_ADVICE: Final = (
    "this is the only replica: put the file back as it was, or save the intact records with"
    " 'streamlog log dump', start the node, and 'streamlog topic trim' past these offsets"
)
LOST_REPLICA_ADVICE: Final = (
    "start the node: new replicas take the place of its own, from the others; where those that are "
    "left are no majority: 'streamlog partition force-recover'"
)
INDEX_ADVICE: Final = "move the index files of this segment away: the node recreates them"
VERIFY_NODE_ADVICE: Final = "verify the node's whole data directory: that tells what to do"
NEWER_VERSION_ADVICE: Final = "use the version of the software that wrote it"


class FileCheckStatus(StrEnum):
    """The status of a checked file, from ok to damaged.

    The report sorts its findings in this order, so that the worst are next to its closing summary.
    """

    OK = "ok"
    NORMAL = "normal after a crash"
    """An interrupted process left the file behind, and the next start cleans it up."""
    FOREIGN = "not the node's"
    """The node ignores the file."""
    REBUILT = "rebuilt at next start"
    """The file is damaged or missing, but the node can recreate it without loss."""
    DAMAGED = "damaged"


@dataclass(frozen=True, slots=True)
class FileFinding:
    """One line of the report: a file, what was found in it, and its status."""

    file: str
    """The path, which is relative to the data directory until the report is assembled."""
    what: str
    verdict: FileCheckStatus = FileCheckStatus.OK
    next_step: str | None = None
    """The advice to the operator about the file. Invariant: it is set whenever the file is damaged."""


class FileFindings(list[FileFinding]):
    """The findings about a data directory, or about some of its files."""

    def note(
        self, file: str, description: str, verdict: FileCheckStatus = FileCheckStatus.OK
    ) -> None:
        """Add a finding about a file that is intact, or whose problem needs no action by the operator."""
        self.append(FileFinding(file, description, verdict))

    def add_damage(self, file: str, description: str, advice: str) -> None:
        """Add a finding that a file is damaged, with its description and advice for the operator.

        If `description` begins with the file's path, that prefix is removed.
        """
        self.append(
            FileFinding(
                file, description.removeprefix(f"{file}: "), FileCheckStatus.DAMAGED, advice
            )
        )

    def add_node_file_damage(self, file: str, description: str) -> None:
        """Add a finding of damage to a file that no other node has, such as the identity file."""
        self.add_damage(
            file,
            description,
            NEWER_VERSION_ADVICE if "this version knows" in description else REPLACE_NODE_ADVICE,
        )

    def has_damage(self) -> bool:
        return any(finding.verdict is FileCheckStatus.DAMAGED for finding in self)


def file_error_text(error: Exception) -> str:
    """Return the text for a finding about a file that could not be read or parsed.

    Raises CommandFailed if the file is not at fault, because permissions or file descriptors are lacking.
    """
    match error:
        case OSError(errno=errno.EACCES | errno.EPERM | errno.EMFILE):
            raise CommandFailed(f"{error.filename}: {error.strerror}", EXIT_USAGE) from error
        case OSError():
            return f"can not be read: {error.strerror}"
        case DamagedFile() | LogCorrupt():
            return error.detail
        case StorageFailed():
            return error.cause
        case _:
            return str(error)
