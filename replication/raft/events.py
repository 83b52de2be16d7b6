"""The input of `RaftReplica.step`: the events that can happen to one replica.

There is no tick. The driver tracks time and the liveness of nodes, and steps the core only when
something concerns this group. An idle group therefore runs no code.
"""

from __future__ import annotations

from replication.raft.messages import Message
from replication.types import (
    LogPosition,
    Membership,
    Position,
    ReplicaId,
    Term,
    WriteSequence,
    value_object,
)


@value_object
class MessageReceived:
    """A message arrived for this replica.

    `leader_live` means that the node of this replica's leader was in contact within the election
    timeout. Votes are then denied (Raft thesis section 4.2.3).
    """

    message: Message
    leader_live: bool = False


@value_object
class ElectionTimeout:
    """A randomised election timeout passed without contact from a leader."""


@value_object
class LeaderHeartbeatReceived:
    """A node heartbeat named `leader` as the leader of this group in `term`."""

    leader: ReplicaId
    term: Term


@value_object
class HigherTermSeen:
    """A peer refused a heartbeat because its replica is in a later term."""

    term: Term


@value_object
class LivePeersChanged:
    """The set of peers whose nodes responded within the election timeout has changed.

    `live` excludes the local replica. A leader without a live quorum steps down (CheckQuorum, section
    6.2). A peer that responds again is sent the entries that it lacks.
    """

    live: frozenset[ReplicaId]


@value_object
class WriteCompleted:
    """The log write with this sequence number is durable, and so are the group's earlier writes."""

    write: WriteSequence


@value_object
class Propose:
    """A client wants to append entries that take `span` log positions. Only a leader gets this event.

    If the leader accepts the entries, it returns an AppendProposal effect with the same `token`.
    """

    token: int
    span: int
    size_bytes: int
    ready_peers: tuple[ReplicaId, ...] = ()
    """The followers to which the driver could send the proposed entries immediately, without queueing."""


@value_object
class ProposeLogStart:
    """Propose a control entry that moves the log's start to `start`, at most the commit position."""

    start: Position


@value_object
class EntriesSent:
    """The driver has sent a peer the entries that a SendEntries effect asked for.

    The entries in [previous.end, last.end) are now in flight. `last` equals `previous` if nothing was
    sent.
    """

    to: ReplicaId
    previous: LogPosition
    last: LogPosition
    size_bytes: int


@value_object
class PeerDisconnected:
    """The append stream to the peer broke, so messages in flight may be lost."""

    peer: ReplicaId


@value_object
class CommitFlush:
    """It is time to send the commit position to followers, a few milliseconds after NotifyCommit."""


@value_object
class ReadRequested:
    """A client wants a linearizable read. ReadReady follows once leadership is confirmed."""

    context: int


@value_object
class TransferLeadership:
    """Transfer leadership to this voter."""

    to: ReplicaId


@value_object
class TransferExpired:
    """A leadership transfer has exceeded the election timeout, so the leader accepts proposals again."""


@value_object
class ChangeMembership:
    """Change the group's voters and learners, through a joint configuration if the voters change.

    The change is rejected while another is in progress, and before an entry of the leader's term
    has committed.
    """

    target: Membership
    """The requested configuration. Its `old_voters` must be empty."""


@value_object
class ForceMembership:
    """An operator declared the majority permanently lost, and forces a recovery.

    The group continues in a new recovery epoch (see `recovery_epochs`), with this replica's log and
    with the survivors as its only voters. Entries that only the lost majority had are lost. The
    core returns MembershipChangeRejected if this replica cannot do so.
    """

    survivors: tuple[ReplicaId, ...]
    """The members to keep, including this replica. The others should not have longer logs."""


@value_object
class LeaderAnnounced:
    """A node announced that it leads the group in `term`.

    If that term is in a later recovery epoch, an operator has forced the group to continue without this
    replica.
    """

    term: Term


@value_object
class InstallSucceeded:
    """The peer holds a copy of the committed log up to `end`, fsynced."""

    peer: ReplicaId
    end: LogPosition


@value_object
class InstallFailed:
    """A snapshot install failed. The leader starts another when the peer next responds."""

    peer: ReplicaId


@value_object
class LogInstalled:
    """A snapshot install has durably replaced this replica's log with a copy of committed entries."""

    start: LogPosition
    end: LogPosition
    terms: tuple[tuple[Term, Position], ...]
    memberships: tuple[tuple[Position, Membership], ...]
    log_starts: tuple[tuple[Position, Position], ...] = ()
    """The installed log's control entries that trim the log's beginning, all of which are committed.

    Each item is (position of the control entry, new start of the log).
    """


@value_object
class InstallRequested:
    """This follower needs a snapshot install, because its log has damage that no peer can repair.

    The peers have already deleted the damaged range. The replica's votes and acknowledgements remain
    valid, so it keeps participating meanwhile.
    """


@value_object
class LogReleased:
    """This replica has trimmed its own log below `start`, because a snapshot covers those entries."""

    start: LogPosition


Event = (
    MessageReceived
    | ElectionTimeout
    | LeaderHeartbeatReceived
    | HigherTermSeen
    | LivePeersChanged
    | WriteCompleted
    | Propose
    | ProposeLogStart
    | EntriesSent
    | PeerDisconnected
    | CommitFlush
    | ReadRequested
    | TransferLeadership
    | TransferExpired
    | ChangeMembership
    | ForceMembership
    | LeaderAnnounced
    | InstallSucceeded
    | InstallFailed
    | LogInstalled
    | InstallRequested
    | LogReleased
)
