"""ReadIndex: linearizable reads that do not write to the log (Raft thesis section 6.4).

A read may be served at the commit position that was known when it arrived, once the leader knows that
it still led at some later moment. The leader knows this when a quorum has echoed its term in
response to a probe sent for that read. The confirmation of a read also confirms all earlier reads.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from replication.errors import invariant
from replication.raft.quorum import has_quorum
from replication.types import Membership, Position, ReplicaId


@dataclass(slots=True)
class _PendingRead:
    commit_end: Position
    confirmed_by: dict[ReplicaId, None] = field(default_factory=dict)


class PendingReads:
    """The linearizable reads that wait until a majority confirms the leader, oldest first.

    Each read is identified by a number, its context.

    Invariant: at most `limit` reads are held, including deferred ones, and their contexts are distinct.
    """

    __slots__ = ("_awaiting_confirmation", "_awaiting_first_commit", "_limit")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._awaiting_first_commit: dict[int, None] = {}
        """Reads that arrived before an entry of the term committed. Until then, the leader's commit
        position may be stale.
        """
        self._awaiting_confirmation: dict[int, _PendingRead] = {}

    @property
    def newest(self) -> int | None:
        """The context (identifying number) of the newest read that awaits confirmation, or None."""
        return next(reversed(self._awaiting_confirmation), None)

    def defer_until_first_commit(self, context: int) -> int | None:
        """Defer the read `context` until the leader has committed an entry of its own term.

        If an older read was dropped to make room, return that read's context.
        """
        evicted_context = self._evict_if_full(context)
        self._awaiting_first_commit[context] = None
        return evicted_context

    def take_deferred_reads(self) -> tuple[int, ...]:
        """Remove the reads that waited for the leader's first commit, and return them oldest first."""
        deferred_contexts = tuple(self._awaiting_first_commit)
        self._awaiting_first_commit = {}
        return deferred_contexts

    def begin(self, context: int, commit_end: Position) -> int | None:
        """Hold the read `context` until a majority confirms that this replica still leads.

        If there is no room, the oldest read is dropped and its context is returned. That read's
        requests for confirmation are the most likely to have been lost.
        """
        evicted_context = self._evict_if_full(context)
        self._awaiting_confirmation[context] = _PendingRead(commit_end)
        return evicted_context

    def record_confirmation(
        self, sender: ReplicaId, context: int, own_replica_id: ReplicaId, membership: Membership
    ) -> list[tuple[int, Position]]:
        """Record that a voter has confirmed the leader for the read `context`.

        Return the context and commit position of each read that a majority has now confirmed, oldest
        first.
        """
        read = self._awaiting_confirmation.get(context)
        if read is None:
            return []
        read.confirmed_by[sender] = None
        read.confirmed_by[own_replica_id] = None
        if not has_quorum(membership, read.confirmed_by):
            return []
        confirmed_reads: list[tuple[int, Position]] = []
        for pending_context in tuple(self._awaiting_confirmation):
            confirmed_reads.append(
                (pending_context, self._awaiting_confirmation.pop(pending_context).commit_end)
            )
            if pending_context == context:
                break
        return confirmed_reads

    def drain(self) -> tuple[int, ...]:
        """Remove all waiting reads, and return their contexts (identifying numbers), oldest first."""
        contexts = (*self._awaiting_confirmation, *self._awaiting_first_commit)
        self._awaiting_confirmation = {}
        self._awaiting_first_commit = {}
        return contexts

    def _evict_if_full(self, context: int) -> int | None:
        invariant(
            context not in self._awaiting_first_commit
            and context not in self._awaiting_confirmation,
            "a read's context is in use",
            context=context,
        )
        if len(self._awaiting_first_commit) + len(self._awaiting_confirmation) < self._limit:
            return None
        if self._awaiting_confirmation:
            evicted_context = next(iter(self._awaiting_confirmation))
            del self._awaiting_confirmation[evicted_context]
        else:
            evicted_context = next(iter(self._awaiting_first_commit))
            del self._awaiting_first_commit[evicted_context]
        return evicted_context
