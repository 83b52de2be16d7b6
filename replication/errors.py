"""The exceptions of replication. Each one carries the relevant values as attributes.

`retriable` means that the same call may succeed later, on this node or on another. `indefinite`
means that the operation may have taken effect despite the error.
"""

from __future__ import annotations

from typing import ClassVar, NoReturn

from replication.types import GroupId, LogPosition, NodeId, Position, Term


class ReplicationError(Exception):
    """The base class of all replication errors."""

    retriable: ClassVar[bool] = False
    indefinite: ClassVar[bool] = False


class InvariantViolation(AssertionError):
    """A programming error broke an invariant. Unlike `assert`, the check also runs under `python
    -O`.
    """


def invariant(condition: object, message: str, **values: object) -> None:
    """Raise InvariantViolation unless the condition holds. Keyword arguments go into the error."""
    if not condition:
        raise_violation(message, **values)


def raise_violation(message: str, **values: object) -> NoReturn:
    """Raise InvariantViolation with this message. Keyword arguments add values for debugging."""
    detail = ", ".join(f"{name}={value!r}" for name, value in values.items())
    raise InvariantViolation(f"{message} ({detail})" if detail else message)


class NotLeader(ReplicationError):
    """This replica is not the group's leader. `leader` is the leader's node, if it is known."""

    retriable = True

    def __init__(self, group_id: GroupId, term: Term, leader: NodeId | None) -> None:
        self.group_id = group_id
        self.term = term
        self.leader = leader
        leader_hint = f"node {leader} does" if leader is not None else "no leader is known"
        super().__init__(f"this node does not lead group {group_id} in term {term}; {leader_hint}")


class LeadershipLost(ReplicationError):
    """The leader stepped down before the entry was known to be committed. It may still commit."""

    retriable = True
    indefinite = True

    def __init__(self, group_id: GroupId, term: Term) -> None:
        self.group_id = group_id
        self.term = term
        super().__init__(
            f"leadership of group {group_id} in term {term} was lost before the entry committed"
        )


class UnknownGroup(ReplicationError):
    """This node has no replica of the requested Raft group."""

    retriable = True

    def __init__(self, group_id: GroupId) -> None:
        self.group_id = group_id
        super().__init__(f"no replica of group {group_id} is on this node")


class Overloaded(ReplicationError):
    """The request was refused without any effect, because a bounded queue is full."""

    retriable = True

    def __init__(self, what: str, size: int, limit: int) -> None:
        self.what = what
        self.size = size
        self.limit = limit
        super().__init__(f"{what} is full: {size} of at most {limit}")


class MembershipChangeRefused(ReplicationError):
    """The membership change is not allowed now. `reason` says why."""

    retriable = True

    def __init__(self, group_id: GroupId, reason: str) -> None:
        self.group_id = group_id
        self.reason = reason
        super().__init__(f"membership change of group {group_id} refused: {reason}")


class RecoveryRefused(ReplicationError):
    """A forced recovery of a Raft group was refused. `reason` says why.

    If the local log is usable and only the other members' state prevents the recovery, `end` is the end
    of that log. `end` is None if this node has no log from which the group could continue.
    """

    def __init__(self, group_id: GroupId, reason: str, end: LogPosition | None = None) -> None:
        self.group_id = group_id
        self.reason = reason
        self.end = end
        super().__init__(f"forced recovery of group {group_id} was refused here: {reason}")


class OffsetOutOfRange(ReplicationError):
    """A requested offset or position lies outside the log.

    `offset`, `start` and `end` are Raft log positions, or record offsets if a partition raised the
    error.
    """

    def __init__(self, offset: int, start: int, end: int) -> None:
        self.offset = offset
        self.start = start
        self.end = end
        super().__init__(f"offset {offset} is out of range: the log holds {start} to {end}")


class LeadershipTransferFailed(ReplicationError):
    """The leadership transfer did not complete. `reason` says why."""

    retriable = True

    def __init__(self, group_id: GroupId, to: NodeId, reason: str) -> None:
        self.group_id = group_id
        self.to = to
        self.reason = reason
        super().__init__(f"leadership of group {group_id} was not handed to node {to}: {reason}")


class LogCorrupt(ReplicationError):
    """Stored data of a log failed validation. Such data is never served and never truncated away."""

    def __init__(self, group_id: GroupId, where: str, detail: str) -> None:
        self.group_id = group_id
        self.where = where
        self.detail = detail
        super().__init__(f"log of group {group_id} is corrupt at {where}: {detail}")


class StorageFailed(ReplicationError):
    """A write or an fsync failed. The node stops serving and never retries."""

    def __init__(self, operation: str, cause: str) -> None:
        self.operation = operation
        self.cause = cause
        super().__init__(f"{operation} failed: {cause}")

    @staticmethod
    def caused_by(operation: str, error: BaseException) -> StorageFailed:
        """Return a StorageFailed whose cause is `error`, so that the node logs the original traceback."""
        is_expected = isinstance(error, OSError | ReplicationError)
        failure = StorageFailed(operation, str(error) if is_expected else repr(error))
        failure.__cause__ = error
        return failure


class DirectoryOutdated(StorageFailed):
    """The data directory is an old copy, so the node has lost later votes and acknowledgements.

    The node stops sending to its peers. After the node restarts, new replicas replace its old ones.
    """

    def __init__(self, recovered_lsn: int, lsn_known_to_peers: int) -> None:
        self.recovered_lsn = recovered_lsn
        self.lsn_known_to_peers = lsn_known_to_peers
        super().__init__(
            "going on with an old copy of the data directory",
            f"its journal ended at {recovered_lsn}, and other nodes had heard of it up to"
            f" {lsn_known_to_peers}",
        )


class DiskFull(ReplicationError):
    """The disk has no room for more records. Raft votes and deletions still succeed."""

    retriable = True

    def __init__(self, needed_bytes: int, free_bytes: int) -> None:
        self.needed_bytes = needed_bytes
        self.free_bytes = free_bytes
        super().__init__(
            f"disk is full: {needed_bytes} bytes needed, {free_bytes} free excluding its reserve"
        )


class CommitTimedOut(ReplicationError):
    """The command was appended, but was not known to be committed in time. It may still commit."""

    retriable = True
    indefinite = True

    def __init__(self, group_id: GroupId, timeout_ms: float) -> None:
        self.group_id = group_id
        self.timeout_ms = timeout_ms
        super().__init__(
            f"a command to group {group_id} was not known to be committed within {timeout_ms:g} ms"
        )


class StateMachineFailed(ReplicationError):
    """The state machine of a group cannot continue on this node. Other replicas may still serve.

    Either its log or snapshot is unreadable, or replaying a committed record failed.
    """

    retriable = True

    def __init__(self, group_id: GroupId, offset: Position, cause: Exception) -> None:
        self.group_id = group_id
        self.offset = offset
        self.cause = cause
        super().__init__(
            f"the state machine of group {group_id} stopped at offset {offset}:"
            f" {type(cause).__name__}: {cause}"
        )
