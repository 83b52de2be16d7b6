"""What was found about a file, and what an operator does next."""

from __future__ import annotations

import errno
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from replication.errors import LogCorrupt, StorageFailed
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.storage.sealed_file import DamagedFile

NODE_ADVICE: Final = (
    "put the file back as it was; if it is lost, start a node in its place, on an empty data "
    "directory under a node id that was never used, then 'streamlog node replace'"
)
"""What the node promised may be in there: nobody else knows it."""
COPY_ADVICE: Final = "start the node: it fetches what is missing from the other replicas"
ONLY_COPY_ADVICE: Final = (
    "put the file back as it was: this is the only replica, no other node has what is gone"
)
LOST_ADVICE: Final = (
    "start the node: new replicas take the place of its own, from the others; where those that are "
    "left are no majority: 'streamlog partition force-recover'"
)
INDEX_ADVICE: Final = "move the index files of this segment away: the node makes them anew"
WHOLE_NODE_ADVICE: Final = "verify the node's whole data directory: that tells what to do"
NEWER_ADVICE: Final = "use the version of the software that wrote it"


class Verdict(StrEnum):
    """In the order of the report: the worst comes last, just above the sum."""

    OK = "ok"
    NORMAL = "normal after a crash"
    """Left by a process that did not come to its end; the next start clears it away."""
    FOREIGN = "not the node's"
    """The node leaves it alone."""
    REBUILT = "rebuilt at next start"
    """Damaged or missing, and nothing is lost: the node has all that it takes to make it anew."""
    DAMAGED = "damaged"


@dataclass(frozen=True, slots=True)
class Finding:
    """One line of the report."""

    file: str
    """Relative to the data directory, until the report is written."""
    what: str
    verdict: Verdict = Verdict.OK
    next_step: str | None = None
    """Invariant: there is one for whatever is damaged."""


class Findings(list[Finding]):
    """The report on a data directory, or on files of one."""

    def note(self, file: str, what: str, verdict: Verdict = Verdict.OK) -> None:
        """Add what needs nobody."""
        self.append(Finding(file, what, verdict))

    def damaged(self, file: str, what: str, advice: str) -> None:
        """Add damage; `what` may begin with the path, which stands beside it."""
        self.append(Finding(file, what.removeprefix(f"{file}: "), Verdict.DAMAGED, advice))

    def node_damaged(self, file: str, what: str) -> None:
        """Add damage of what only this node has."""
        self.damaged(file, what, NEWER_ADVICE if "this version knows" in what else NODE_ADVICE)

    def have_damage(self) -> bool:
        """Whether any is damage."""
        return any(finding.verdict is Verdict.DAMAGED for finding in self)


def reason_of(error: Exception) -> str:
    """What an error says of a file. Raises CommandFailed where that is no matter of the file."""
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
