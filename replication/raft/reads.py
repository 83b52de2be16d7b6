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
    """The reads that wait for confirmation during one leadership, in the order of their arrival.

    Invariant: at most `limit` reads are held, including parked ones, and their contexts are
    distinct.
    """

    __slots__ = ("_awaiting_confirmation", "_limit", "_parked")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._parked: dict[int, None] = {}
        """Reads that arrived before an entry of the term committed. Until then, the leader's commit
        position may be stale.
        """
        self._awaiting_confirmation: dict[int, _PendingRead] = {}

    @property
    def newest(self) -> int | None:
        """Context of the newest read that is being confirmed."""
        return next(reversed(self._awaiting_confirmation), None)

    def park(self, context: int) -> int | None:
        """Hold a read until an entry of the term commits. Return the context it evicted, if any."""
        evicted = self._evict_if_full(context)
        self._parked[context] = None
        return evicted

    def unpark(self) -> tuple[int, ...]:
        """Remove and return the parked reads, oldest first."""
        parked = tuple(self._parked)
        self._parked = {}
        return parked

    def begin(self, context: int, commit_end: Position) -> int | None:
        """Hold a read until leadership is confirmed. Return the context it evicted, if any.

        When there is no room, the oldest read is evicted, because its probe is the most likely to
        have been lost.
        """
        evicted = self._evict_if_full(context)
        self._awaiting_confirmation[context] = _PendingRead(commit_end)
        return evicted

    def record_confirmation(
        self, sender: ReplicaId, context: int, own: ReplicaId, membership: Membership
    ) -> list[tuple[int, Position]]:
        """Record a voter's echo. Return the confirmed reads and commit positions, oldest first."""
        read = self._awaiting_confirmation.get(context)
        if read is None:
            return []
        read.confirmed_by[sender] = None
        read.confirmed_by[own] = None
        if not has_quorum(membership, read.confirmed_by):
            return []
        ready: list[tuple[int, Position]] = []
        for earlier in tuple(self._awaiting_confirmation):
            ready.append((earlier, self._awaiting_confirmation.pop(earlier).commit_end))
            if earlier == context:
                break
        return ready

    def drain(self) -> tuple[int, ...]:
        """Remove and return the contexts of all reads, oldest first."""
        every = (*self._awaiting_confirmation, *self._parked)
        self._awaiting_confirmation = {}
        self._parked = {}
        return every

    def _evict_if_full(self, context: int) -> int | None:
        invariant(
            context not in self._parked and context not in self._awaiting_confirmation,
            "a read's context is in use",
            context=context,
        )
        if len(self._parked) + len(self._awaiting_confirmation) < self._limit:
            return None
        if self._awaiting_confirmation:
            evicted = next(iter(self._awaiting_confirmation))
            del self._awaiting_confirmation[evicted]
        else:
            evicted = next(iter(self._parked))
            del self._parked[evicted]
        return evicted
