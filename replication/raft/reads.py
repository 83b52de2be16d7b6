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
class _Read:
    commit_end: Position
    echoed: dict[ReplicaId, None] = field(default_factory=dict)


class PendingReads:
    """The reads that wait for confirmation during one leadership, in the order of their arrival.

    Invariant: at most `limit` reads are held, including parked ones, and their contexts are
    distinct.
    """

    __slots__ = ("_limit", "_parked", "_probed")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._parked: dict[int, None] = {}
        """Reads that arrived before an entry of the term committed. Until then, the leader's commit
        position may be stale.
        """
        self._probed: dict[int, _Read] = {}

    @property
    def newest(self) -> int | None:
        """Context of the newest read that is being confirmed."""
        return next(reversed(self._probed), None)

    def park(self, context: int) -> int | None:
        """Hold a read until an entry of the term commits. Return the context it evicted, if any."""
        evicted = self._make_room(context)
        self._parked[context] = None
        return evicted

    def unpark(self) -> tuple[int, ...]:
        """Remove and return the parked reads, oldest first."""
        parked, self._parked = tuple(self._parked), {}
        return parked

    def begin(self, context: int, commit_end: Position) -> int | None:
        """Hold a read until leadership is confirmed. Return the context it evicted, if any.

        When there is no room, the oldest read is evicted, because its probe is the most likely to
        have been lost.
        """
        evicted = self._make_room(context)
        self._probed[context] = _Read(commit_end)
        return evicted

    def echo(
        self, sender: ReplicaId, context: int, own: ReplicaId, membership: Membership
    ) -> list[tuple[int, Position]]:
        """Record a voter's echo. Return the confirmed reads and commit positions, oldest first."""
        read = self._probed.get(context)
        if read is None:
            return []
        read.echoed[sender] = None
        read.echoed[own] = None
        if not has_quorum(membership, read.echoed):
            return []
        ready: list[tuple[int, Position]] = []
        for earlier in tuple(self._probed):
            ready.append((earlier, self._probed.pop(earlier).commit_end))
            if earlier == context:
                break
        return ready

    def drain(self) -> tuple[int, ...]:
        """Remove and return the contexts of all reads, oldest first."""
        every = (*self._probed, *self._parked)
        self._probed, self._parked = {}, {}
        return every

    def _make_room(self, context: int) -> int | None:
        invariant(
            context not in self._parked and context not in self._probed,
            "a read's context is in use",
            context=context,
        )
        if len(self._parked) + len(self._probed) < self._limit:
            return None
        if self._probed:
            evicted = next(iter(self._probed))
            del self._probed[evicted]
        else:
            evicted = next(iter(self._parked))
            del self._parked[evicted]
        return evicted
