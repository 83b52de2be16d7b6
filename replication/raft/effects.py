"""What a replica wants done: the output of `RaftReplica.step`, carried out in order.

Effects that write carry a WriteSequence the core assigns (1, 2, 3 ... in the order of the
effects); messages carry the write they must wait for. AppendEntries never waits; votes, append
replies and the leader's own acknowledgement do (the core counts its own copy only at
WriteCompleted).
"""

from __future__ import annotations

from enum import Enum

from replication.raft.messages import Message
from replication.types import (
    HardState,
    LogPosition,
    Membership,
    Offset,
    ReplicaId,
    Term,
    WriteSequence,
    value_object,
)


class Role(Enum):
    """What a replica is in its term."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@value_object
class LeaderNoOp:
    """First entry of a leader's term (section 6.4)."""


@value_object
class LogStartMoved:
    """The log begins at `start` from the moment this commits."""

    start: Offset


ControlBody = LeaderNoOp | Membership | LogStartMoved
"""Bodies of control entries; each takes one offset."""


@value_object
class PersistHardState:
    """Make term and vote durable."""

    write: WriteSequence
    state: HardState


@value_object
class AppendProposal:
    """Append the proposed entry at [base, end) in `term`."""

    write: WriteSequence
    token: int
    base: Offset
    end: Offset
    term: Term


@value_object
class AppendControl:
    """Frame and append a control entry at [base, base + 1) in `term`."""

    write: WriteSequence
    base: Offset
    term: Term
    body: ControlBody


@value_object
class AppendReceived:
    """Append the entries of the AppendEntries just stepped, from index `first` on."""

    write: WriteSequence
    first: int


@value_object
class TruncateLog:
    """Remove everything at and above `end`; always above the commit."""

    write: WriteSequence
    end: Offset


@value_object
class Send:
    """Send a message once write `after` is durable (0: at once)."""

    message: Message
    after: WriteSequence


@value_object
class SendEntries:
    """Send the log from `previous` on, whole entries, at most `max_bytes` but at least one.

    The driver reads them (at once or later) and answers EntriesSent. One is outstanding per peer.
    """

    to: ReplicaId
    previous: LogPosition
    max_bytes: int


@value_object
class BeginInstall:
    """Copy the committed log to the peer over the bulk stream, then InstallSucceeded/Failed."""

    to: ReplicaId


@value_object
class CommitAdvanced:
    """Everything below `end` is committed."""

    end: Offset


@value_object
class LogStartCommitted:
    """A control entry that moves the log's start is committed: files below may go."""

    start: Offset


@value_object
class NotifyCommit:
    """Followers do not know the commit yet: step CommitFlush within a few milliseconds."""


@value_object
class RoleChanged:
    """Role, term or known leader changed."""

    role: Role
    term: Term
    leader: ReplicaId | None


@value_object
class LeadershipEstablished:
    """An entry of the leader's own term is committed: its commit is now the group's."""

    term: Term


@value_object
class MembershipChanged:
    """The configuration in force (from append on, section 4.1) changed, or became committed."""

    membership: Membership
    committed: bool


@value_object
class MembershipChangeRejected:
    """ChangeMembership was not taken up."""

    reason: str


@value_object
class ReadReady:
    """Reads of `context` may be served once `commit_end` is applied."""

    context: int
    commit_end: Offset


@value_object
class ReadRefused:
    """Not the leader (any more): ask elsewhere."""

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
