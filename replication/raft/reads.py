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
        """The id of the newest linearizable read that waits for a majority to confirm the leader, or None."""
        return next(reversed(self._awaiting_confirmation), None)

    def defer_until_first_commit(self, read_id: int) -> int | None:
        """Defer the linearizable read with the id `read_id` until the leader has committed in its term.

        If an older read was dropped to make room, return that read's id. Otherwise return None.
        """
        evicted_read_id = self._evict_if_full(read_id)
        self._awaiting_first_commit[read_id] = None
        return evicted_read_id

    def take_deferred_reads(self) -> tuple[int, ...]:
        """Remove the reads that waited for the leader's first commit, and return them oldest first."""
        deferred_read_ids = tuple(self._awaiting_first_commit)
        self._awaiting_first_commit = {}
        return deferred_read_ids

    def begin(self, context: int, commit_end: Position) -> int | None:
        """Hold the linearizable read with the id `context` until a majority confirms this leader.

        The read may then be served at `commit_end`. If there is no room, the oldest read is dropped and
        its id is returned. That read's requests for confirmation are the most likely to have been lost.
        """
        evicted_read_id = self._evict_if_full(context)
        self._awaiting_confirmation[context] = _PendingRead(commit_end)
        return evicted_read_id

    def record_confirmation(
        self, sender: ReplicaId, read_id: int, own_replica_id: ReplicaId, membership: Membership
    ) -> list[tuple[int, Position]]:
        """Record that the voter `sender` has confirmed the leader for the read with the id `read_id`.

        Return the id and the commit position of each read that a majority has now confirmed, oldest
        first.
        """
        pending_read = self._awaiting_confirmation.get(read_id)
        if pending_read is None:
            return []
        pending_read.confirmed_by[sender] = None
        pending_read.confirmed_by[own_replica_id] = None
        if not has_quorum(membership, pending_read.confirmed_by):
            return []
        confirmed_reads: list[tuple[int, Position]] = []
        for pending_read_id in tuple(self._awaiting_confirmation):
            confirmed_reads.append(
                (pending_read_id, self._awaiting_confirmation.pop(pending_read_id).commit_end)
            )
            if pending_read_id == read_id:
                break
        return confirmed_reads

    def drain(self) -> tuple[int, ...]:
        """Remove all waiting linearizable reads, and return their ids, oldest first."""
        read_ids = (*self._awaiting_confirmation, *self._awaiting_first_commit)
        self._awaiting_confirmation = {}
        self._awaiting_first_commit = {}
        return read_ids

    def _evict_if_full(self, read_id: int) -> int | None:
        invariant(
            read_id not in self._awaiting_first_commit
            and read_id not in self._awaiting_confirmation,
            "a read's context is in use",
            context=read_id,
        )
        if len(self._awaiting_first_commit) + len(self._awaiting_confirmation) < self._limit:
            return None
        if self._awaiting_confirmation:
            evicted_read_id = next(iter(self._awaiting_confirmation))
            del self._awaiting_confirmation[evicted_read_id]
        else:
            evicted_read_id = next(iter(self._awaiting_first_commit))
            del self._awaiting_first_commit[evicted_read_id]
        return evicted_read_id
