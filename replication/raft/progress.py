"""The leader's record of how far one peer has replicated (Raft thesis sections 3.5 and 10.2.1).

| state | what the leader sends | transition |
|---|---|---|
| PROBE | one message at a time from `next`, to find where the logs agree | accepted → REPLICATE |
| REPLICATE | pipelined messages, each of which advances `next` | rejected or disconnected → PROBE |
| INSTALL | nothing, while the log is copied over the bulk stream | install ended → PROBE |

In every state, at most one SendEntries per peer is outstanding with the driver.
"""

from __future__ import annotations

from bisect import bisect_left
from enum import Enum

from replication.types import LogPosition, Position, ReplicaId


class ProgressState(Enum):
    """The mode in which the leader replicates to a peer."""

    PROBE = "probe"
    REPLICATE = "replicate"
    INSTALL = "install"


PROBE = ProgressState.PROBE
REPLICATE = ProgressState.REPLICATE
INSTALL = ProgressState.INSTALL


class PeerProgress:
    """The leader's record of what one follower has stored, and of what is in flight to that follower.

    The leader also has one for itself, of which it uses only `match`.

    Invariant: `match <= next.end`. The peer has fsynced its log up to `match`, which decreases only
    when the peer reports that it lost its log. `inflight_bytes` is the sum over `_inflight_ends_and_sizes`.
    """

    __slots__ = (
        "_inflight_ends_and_sizes",
        "commit_needed_for_install",
        "inflight_bytes",
        "match",
        "next",
        "pending_send_position",
        "probe_in_flight",
        "replica_id",
        "sent_commit_end",
        "state",
    )

    def __init__(self, replica_id: ReplicaId, next_position: LogPosition) -> None:
        self.replica_id = replica_id
        self.state = PROBE
        self.match = Position(0)
        self.next = next_position
        self.pending_send_position: LogPosition | None = None
        """The log position after which the leader has asked the driver to send entries to this peer.

        It is None unless such a SendEntries effect is waiting to be carried out.
        """
        self.probe_in_flight = False
        """In state PROBE, whether a probe has been sent and is not answered yet."""
        self.sent_commit_end = Position(0)
        """The commit position that the peer will know once it has accepted everything sent to it."""
        self.commit_needed_for_install: Position | None = None
        """The commit position that the leader must reach before it sends this peer a snapshot install.

        It is set only in state INSTALL, and is None once the install has begun.
        """
        self._inflight_ends_and_sizes: list[tuple[Position, int]] = []
        self.inflight_bytes = 0

    def record_sent(self, sent_end: LogPosition, size_bytes: int) -> None:
        """Record that the entries up to `sent_end` were sent to the peer, and are not acknowledged yet."""
        self.next = sent_end
        self._inflight_ends_and_sizes.append((sent_end.end, size_bytes))
        self.inflight_bytes += size_bytes

    def acknowledge(self, match: Position) -> bool:
        """Record that the peer's fsynced log matches up to `match`. Return whether `match`
        advanced.
        """
        if match <= self.match:
            return False
        self.match = match
        inflight_appends = self._inflight_ends_and_sizes
        acknowledged_count = bisect_left(inflight_appends, (match + 1,))
        for _, size_bytes in inflight_appends[:acknowledged_count]:
            self.inflight_bytes -= size_bytes
        del inflight_appends[:acknowledged_count]
        return True

    def become_probe(self, position: LogPosition) -> None:
        """Switch to searching for the point where the peer's log matches, beginning at `position`.

        Messages in flight are treated as lost.
        """
        self._reset_state(PROBE, position)

    def become_replicate(self, position: LogPosition) -> None:
        """Switch to sending pipelined appends from `position`, up to which the peer's log matches."""
        self._reset_state(REPLICATE, position)

    def become_install(self, required_commit_end: Position | None) -> None:
        """Switch to sending the peer a snapshot install instead of appends.

        The install may begin once the leader's commit position has reached `required_commit_end`.
        """
        self._reset_state(INSTALL, self.next)
        self.commit_needed_for_install = required_commit_end

    def _reset_state(self, state: ProgressState, position: LogPosition) -> None:
        self.state = state
        self.next = position
        self.probe_in_flight = False
        self.sent_commit_end = Position(0)
        self.commit_needed_for_install = None
        self._inflight_ends_and_sizes.clear()
        self.inflight_bytes = 0
