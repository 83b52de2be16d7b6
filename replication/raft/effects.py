"""The output of `RaftReplica.step`: actions that the driver must carry out in order.

The core gives each write effect a WriteSequence (1, 2, 3 ... in the order of the effects). Each
message names the write that it must wait for. AppendEntries never waits. Votes, append responses
and the leader's own acknowledgement do: the core counts its own copy only at WriteCompleted.
"""

from __future__ import annotations

from enum import Enum

from replication.raft.messages import Message
from replication.types import (
    HardState,
    LogPosition,
    Membership,
    Position,
    ReplicaId,
    Term,
    WriteSequence,
    value_object,
)


class Role(Enum):
    """The role of a replica in its current term."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@value_object
class LeaderNoOp:
    """The no-op entry with which a leader begins its term (Raft thesis section 6.4)."""


@value_object
class LogStartMoved:
    """A control entry that moves the log's start to `start` when it commits."""

    start: Position


ControlBody = LeaderNoOp | Membership | LogStartMoved
"""The body of a control entry. Each control entry occupies one position."""


@value_object
class PersistHardState:
    """Make term and vote durable."""

    write: WriteSequence
    state: HardState


@value_object
class AppendProposal:
    """Append the proposed entries at [base, end) in `term`."""

    write: WriteSequence
    token: int
    base: Position
    end: Position
    term: Term
    send_to: tuple[ReplicaId, ...] = ()
    """The peers that get exactly these entries in one AppendEntries, without a SendEntries.

    The core already counts the entries as sent to them, so no EntriesSent follows.
    """


@value_object
class AppendControl:
    """Frame and append a control entry at [base, base + 1) in `term`."""

    write: WriteSequence
    base: Position
    term: Term
    body: ControlBody


@value_object
class AppendReceived:
    """Append the entries of the AppendEntries that was just stepped, starting at index `first`."""

    write: WriteSequence
    first: int


@value_object
class TruncateLog:
    """Remove all entries at and above `end`. Committed entries are never affected."""

    write: WriteSequence
    end: Position


@value_object
class Send:
    """Send a message once the write `after` is durable, or immediately if `after` is 0."""

    message: Message
    after: WriteSequence


@value_object
class SendEntries:
    """Send whole entries that follow `previous`: at most `max_bytes`, but at least one entry.

    The driver reads them, immediately or later, and then steps EntriesSent. At most one SendEntries
    is outstanding per peer.
    """

    to: ReplicaId
    previous: LogPosition
    max_bytes: int


@value_object
class BeginInstall:
    """Copy the committed log to the peer over the bulk stream (a snapshot install).

    The driver then steps InstallSucceeded or InstallFailed.
    """

    to: ReplicaId


@value_object
class CommitAdvanced:
    """Everything below `end` is committed."""

    end: Position


@value_object
class LogStartCommitted:
    """A control entry that moves the log's start has committed. Files below it may be deleted."""

    start: Position


@value_object
class NotifyCommit:
    """Some followers lack the commit position. Step CommitFlush within a few milliseconds."""


@value_object
class RoleChanged:
    """The role, the term or the known leader changed."""

    role: Role
    term: Term
    leader: ReplicaId | None


@value_object
class LeadershipEstablished:
    """The leader committed an entry of its own term, so its commit position is now up to date."""

    term: Term


@value_object
class MembershipChanged:
    """The current configuration changed, or it was committed.

    A configuration takes effect as soon as it is appended (Raft thesis section 4.1).
    """

    membership: Membership
    committed: bool


@value_object
class MembershipChangeRejected:
    """The core rejected a ChangeMembership or ForceMembership event."""

    reason: str


@value_object
class ReadReady:
    """Reads of `context` may be served once `commit_end` is applied."""

    context: int
    commit_end: Position


@value_object
class ReadRefused:
    """The reads of `context` cannot be served here, for example because this is not the leader."""

    context: int


Effect = (
    PersistHardState
    | AppendProposal
    | AppendControl
    | AppendReceived
    | TruncateLog
    | Send
    | SendEntries
    | BeginInstall
    | CommitAdvanced
    | LogStartCommitted
    | NotifyCommit
    | RoleChanged
    | LeadershipEstablished
    | MembershipChanged
    | MembershipChangeRejected
    | ReadReady
    | ReadRefused
)
