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
    """Instructs the driver to make the replica's term and vote durable."""

    write: WriteSequence
    state: HardState


@value_object
class AppendProposal:
    """Instructs the driver to append a client's proposed entries at [base, end), in `term`."""

    write: WriteSequence
    token: int
    base: Position
    end: Position
    term: Term
    send_to: tuple[ReplicaId, ...] = ()
    """The peers to which the driver must send these entries at once, in one AppendEntries each.

    No separate SendEntries effect asks for that. The core already counts the entries as sent to those
    peers, so the driver must not report EntriesSent.
    """


@value_object
class AppendControl:
    """Instructs the driver to encode a control entry, and to append it at `base` in `term`."""

    write: WriteSequence
    base: Position
    term: Term
    body: ControlBody


@value_object
class AppendReceived:
    """Instructs the driver to append the entries of the AppendEntries that has just arrived.

    The entries before the index `first` are skipped, because the log already has them.
    """

    write: WriteSequence
    first: int


@value_object
class TruncateLog:
    """Instructs the driver to remove all entries from `end` on. They are never committed ones."""

    write: WriteSequence
    end: Position


@value_object
class Send:
    """Instructs the driver to send a Raft message once the write with the number `after` is durable.

    If `after` is 0, the message is sent immediately.
    """

    message: Message
    after: WriteSequence


@value_object
class SendEntries:
    """Instructs the driver to send a peer the entries that follow `previous`, up to `max_bytes`.

    At least one entry is sent, however large. The driver reads the entries, immediately or later, and
    then reports EntriesSent. At most one SendEntries is outstanding per peer.
    """

    to: ReplicaId
    previous: LogPosition
    max_bytes: int


@value_object
class BeginInstall:
    """Instructs the driver to send a peer a copy of the committed log (a snapshot install).

    The driver then reports InstallSucceeded or InstallFailed.
    """

    to: ReplicaId


@value_object
class CommitAdvanced:
    """Notifies the driver that all entries below `end` are committed."""

    end: Position


@value_object
class LogStartCommitted:
    """A control entry that moves the log's start has committed. Files below it may be deleted."""

    start: Position


@value_object
class NotifyCommit:
    """Asks the driver to send the Raft core a CommitFlush event within a few milliseconds.

    The leader emits this effect when some followers have not been sent the newest commit position,
    and sends it to them at that event.
    """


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
    """The Raft core refused a request to change the group's members, whether ordinary or forced."""

    reason: str


@value_object
class ReadReady:
    """Leadership is confirmed, so a linearizable read may be served once `commit_end` is applied.

    `context` is the number that identified the read in ReadRequested.
    """

    context: int
    commit_end: Position


@value_object
class ReadRefused:
    """A linearizable read cannot be served here, for example because this replica is not the leader.

    `context` is the number that identified the read in ReadRequested.
    """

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
