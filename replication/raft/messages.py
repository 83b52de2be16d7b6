"""The messages that the replicas of one group exchange, without the bytes of the entries.

proto/replication/v1/peer_service.proto defines the wire format, and `replication/transport`
converts between the two.
"""

from __future__ import annotations

from replication.types import EntryMeta, LogPosition, Position, ReplicaId, Term, value_object


@value_object
class VoteRequest:
    """RequestVote (Raft thesis section 3.4), or a PreVote request (section 9.6) with `pre_vote`."""

    sender: ReplicaId
    to: ReplicaId
    term: Term
    last: LogPosition
    pre_vote: bool
    leadership_transfer: bool = False


@value_object
class VoteResponse:
    """The response to a VoteRequest. A granted pre-vote carries the term of the request."""

    sender: ReplicaId
    to: ReplicaId
    term: Term
    granted: bool
    pre_vote: bool


@value_object
class AppendEntries:
    """Raft's AppendEntries request, which carries the entries that follow the position `previous`.

    A request without entries checks where the follower's log matches, or only reports the commit
    position.
    """

    sender: ReplicaId
    to: ReplicaId
    term: Term
    previous: LogPosition
    commit_end: Position
    log_start: Position
    entries: tuple[EntryMeta, ...] = ()


@value_object
class AppendEntriesResponse:
    """The response to an AppendEntries. It is sent once the writes that it reports are fsynced.

    If `accepted`, the follower's fsynced log is known to equal the leader's up to `match_end`
    (exclusive). Otherwise:

    - `hint` is a position at which the logs may agree (see `term_table`).
    - `refused_end` is the `previous.end` of the rejected message.
    - `needs_install` means that the follower needs a copy of the whole log.
    - `wants_copy` means that nothing was rejected, but the follower asks for such a copy.
    """

    sender: ReplicaId
    to: ReplicaId
    term: Term
    accepted: bool
    match_end: Position = Position(0)
    hint: LogPosition = LogPosition(Term(0), Position(0))
    refused_end: Position = Position(0)
    needs_install: bool = False
    wants_copy: bool = False


@value_object
class TimeoutNow:
    """The leader asks the target of a transfer to campaign at once (section 3.10)."""

    sender: ReplicaId
    to: ReplicaId
    term: Term


@value_object
class LeadershipProbe:
    """Asks a voter to confirm the leader's term, for ReadIndex (section 6.4)."""

    sender: ReplicaId
    to: ReplicaId
    term: Term
    context: int


@value_object
class LeadershipEcho:
    """A voter's response to a leader's request to confirm its leadership, with the voter's own term."""

    sender: ReplicaId
    to: ReplicaId
    term: Term
    context: int


Message = (
    VoteRequest
    | VoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | TimeoutNow
    | LeadershipProbe
    | LeadershipEcho
)
