"""The leader's side of log replication: what to send to each peer (thesis sections 3.5 and 10.2.1).

The driver reads and sends entries when it can. The core requests them with SendEntries, and the
driver reports what it sent with EntriesSent. In the steady state, a proposal skips both steps
(`choose_peers_for_proposal`). Peers are served in the order of their ids.
"""

from __future__ import annotations

from replication.errors import invariant
from replication.raft.effects import BeginInstall, NotifyCommit, SendEntries
from replication.raft.events import EntriesSent, Propose
from replication.raft.messages import AppendEntries, AppendEntriesResponse
from replication.raft.progress import INSTALL, PROBE, REPLICATE, PeerProgress
from replication.raft.replica_state import RaftReplicaState
from replication.types import LogPosition, Membership, Position, ReplicaId


class ReplicationFlow:
    """Tracks the progress of a leader's peers, and decides what to send to each.

    Invariant: at most one SendEntries per peer is outstanding with the driver. A peer's `next` is
    an entry boundary of the leader's log. It lies below the log's start only in state INSTALL.
    """

    __slots__ = (
        "_is_commit_flush_requested",
        "_peer_by_id",
        "_state",
        "_term_start_position",
        "peers",
    )

    def __init__(self, state: RaftReplicaState) -> None:
        self._state = state
        self._term_start_position = state.terms.end.end
        """Position of the leader's first entry."""
        self._peer_by_id: dict[ReplicaId, PeerProgress] = {}
        self.peers: tuple[PeerProgress, ...] = ()
        """The replication progress of every member except the leader, ordered by replica id."""
        self._is_commit_flush_requested = False

    def find_peer(self, replica_id: ReplicaId) -> PeerProgress | None:
        """Return the leader's record of the replication progress of this peer, or None if it has none."""
        return self._peer_by_id.get(replica_id)

    def set_members(self, membership: Membership, next_position: LogPosition) -> None:
        """Track exactly the peers in `membership`. Sending to a new peer begins at `next_position`."""
        own_replica_id = self._state.replica_id
        previous_peers = self._peer_by_id
        self._peer_by_id = {}
        for member in membership.replicas():
            peer_id = member.replica_id
            if peer_id != own_replica_id:
                self._peer_by_id[peer_id] = previous_peers.get(peer_id) or PeerProgress(
                    peer_id, next_position
                )
        self.peers = tuple(self._peer_by_id.values())

    # Sending ----------------------------------------------------------------------------------

    def send_new_entries(self) -> None:
        """Send newly appended entries to every peer that can accept them."""
        for peer in self.peers:
            self._send_if_ready(peer)

    def choose_peers_for_proposal(self, base: Position, event: Propose) -> tuple[ReplicaId, ...]:
        """Return the peers that can be sent a new proposal at once, and record it as sent to them.

        Those are the ready peers that have been sent all earlier entries, which is the usual case. This
        shortcut has the same result as a SendEntries effect that the driver carries out immediately.
        """
        state = self._state
        if event.size_bytes > state.limits.append_bytes_max:
            return ()
        chosen_peer_ids: list[ReplicaId] = []
        for peer in self.peers:
            if (
                peer.replica_id in event.ready_peers
                and peer.state is REPLICATE
                and peer.next.end == base
                and peer.pending_send_position is None
                and peer.inflight_bytes < state.limits.inflight_bytes_max
            ):
                peer.record_sent(state.terms.end, event.size_bytes)
                peer.sent_commit_end = state.commit_end
                chosen_peer_ids.append(peer.replica_id)
        return tuple(chosen_peer_ids)

    def _send_if_ready(self, peer: PeerProgress) -> None:
        if peer.pending_send_position is not None:
            return
        state = self._state
        if peer.state is REPLICATE:
            if (
                peer.next.end >= state.terms.end.end
                or peer.inflight_bytes >= state.limits.inflight_bytes_max
            ):
                return
        elif peer.state is INSTALL or peer.probe_in_flight:
            return
        if peer.next.end < state.terms.start.end:
            self._begin_install(peer)
            return
        peer.pending_send_position = peer.next
        state.effects.append(SendEntries(peer.replica_id, peer.next, state.limits.append_bytes_max))

    def on_entries_sent(self, event: EntriesSent) -> None:
        """Update a peer's progress after the driver has carried out a SendEntries."""
        peer = self._peer_by_id.get(event.to)
        if (
            peer is None
            or peer.pending_send_position is None
            or peer.pending_send_position != event.previous
        ):
            return
        peer.pending_send_position = None
        if peer.state is INSTALL:
            return
        if peer.next != event.previous:
            self._send_if_ready(peer)
            return
        sent_end = event.last
        state = self._state
        invariant(
            event.previous.end <= sent_end.end <= state.terms.end.end,
            "entries were sent that are not in the log",
            sent=event,
            end=state.terms.end,
        )
        was_nothing_sent = sent_end.end == event.previous.end
        if peer.state is PROBE:
            peer.probe_in_flight = True
            if was_nothing_sent:
                self._send_empty_append(peer)
            return
        if was_nothing_sent:
            return
        peer.record_sent(sent_end, event.size_bytes)
        peer.sent_commit_end = min(state.commit_end, sent_end.end)
        self._send_if_ready(peer)

    def _send_empty_append(self, peer: PeerProgress) -> None:
        state = self._state
        peer.sent_commit_end = min(state.commit_end, peer.next.end)
        state.send(
            AppendEntries(
                state.replica_id,
                peer.replica_id,
                state.term,
                peer.next,
                state.commit_end,
                state.terms.start.end,
            )
        )

    # Responses --------------------------------------------------------------------------------

    def on_append_accepted(self, peer: PeerProgress, match_end: Position) -> bool:
        """Handle a successful append response. Return whether the peer's match position advanced."""
        if peer.state is INSTALL:
            # The peer sent this response before it reported that it needs an install.
            return False
        state = self._state
        invariant(
            match_end <= state.terms.end.end,
            "a follower matches beyond its leader's log",
            peer=peer.replica_id,
            match_end=match_end,
            end=state.terms.end,
        )
        has_match_advanced = peer.acknowledge(match_end)
        if peer.state is PROBE or peer.next.end < peer.match:
            match_position = self._log_position_at(peer.match)
            if match_position is None:
                self._begin_install(peer)
                return has_match_advanced
            peer.become_replicate(match_position)
            self.request_commit_flush()
        self._send_if_ready(peer)
        return has_match_advanced

    def on_append_rejected(self, peer: PeerProgress, response: AppendEntriesResponse) -> None:
        """Handle a rejected AppendEntries: retry from an earlier position, or start an install."""
        if response.needs_install:
            self._install_for_damaged_peer(peer)
            return
        if response.wants_copy:
            self._install_on_request(peer)
            return
        if peer.state is INSTALL or response.refused_end <= peer.match:
            return
        if peer.state is PROBE and response.refused_end != peer.next.end:
            return
        probe_position = self._state.terms.next_probe_position(response.hint)
        if probe_position is not None and probe_position.end < peer.match:
            probe_position = self._log_position_at(peer.match)
        if probe_position is None:
            self._begin_install(peer)
            return
        peer.become_probe(probe_position)
        self._send_if_ready(peer)

    def on_messages_lost(self, peer: PeerProgress, *, driver_forgot: bool) -> None:
        """Resume sending from the peer's last acknowledged position, as messages may have been lost.

        `driver_forgot` means that the driver has also dropped the SendEntries effect that it had yet to
        carry out.
        """
        if driver_forgot:
            peer.pending_send_position = None
        if peer.state is INSTALL:
            return
        if peer.match or peer.state is REPLICATE:
            probe_position = self._log_position_at(peer.match)
            if probe_position is None:
                self._begin_install(peer)
                return
            peer.become_probe(probe_position)
        else:
            # The peer's log is unknown, so repeat the probe at the same position.
            peer.become_probe(peer.next)
        self._send_if_ready(peer)

    def _log_position_at(self, end: Position) -> LogPosition | None:
        """Return `end` with the term of the entry that ends there, or None below the log's start."""
        term = self._state.terms.term_at(end)
        return None if term is None else LogPosition(term, end)

    # Installs ---------------------------------------------------------------------------------

    def _begin_install(self, peer: PeerProgress) -> None:
        peer.become_install(None)
        self._state.effects.append(BeginInstall(peer.replica_id))

    def _install_for_damaged_peer(self, peer: PeerProgress) -> None:
        """Schedule a snapshot install for a peer that has lost entries which it had acknowledged.

        An install copies only committed entries, so it waits until all the lost entries are committed.
        That is certain once an entry of this term is committed, and the commit position has reached the
        peer's old match position.
        """
        if peer.state is INSTALL:
            return
        required_commit_end = self._commit_needed_for_install(peer)
        peer.match = Position(0)
        peer.become_install(required_commit_end)
        self.begin_waiting_installs()

    def _install_on_request(self, peer: PeerProgress) -> None:
        """Start the snapshot install that a follower asked for, unless it would lose acknowledged entries.

        An install copies only committed entries, and must contain every entry that the follower has
        acknowledged. If some of those are not committed yet, the follower keeps replicating and asks
        again later, because they might never commit without it.
        """
        if (
            peer.state is not INSTALL
            and self._commit_needed_for_install(peer) <= self._state.commit_end
        ):
            self._begin_install(peer)

    def _commit_needed_for_install(self, peer: PeerProgress) -> Position:
        return max(peer.match, Position(self._term_start_position + 1))

    def begin_waiting_installs(self) -> None:
        """Begin the installs that were waiting for the commit position to advance."""
        for peer in self.peers:
            if (
                peer.commit_needed_for_install is not None
                and peer.commit_needed_for_install <= self._state.commit_end
            ):
                self._begin_install(peer)

    def on_install_succeeded(self, peer: PeerProgress, end: LogPosition) -> None:
        """Resume replication to a peer that now has a durable copy up to `end`."""
        if peer.state is not INSTALL:
            return
        peer.become_probe(end)
        peer.acknowledge(end.end)
        self._send_if_ready(peer)

    def on_install_failed(self, peer: PeerProgress) -> None:
        """Probe the peer after a failed install. Its next response starts another install."""
        if peer.state is INSTALL:
            peer.become_probe(self._state.terms.end)
            self._send_if_ready(peer)

    def on_log_trimmed(self) -> None:
        """Start an install for each peer that needs entries below the log's new start."""
        start = self._state.terms.start.end
        for peer in self.peers:
            if peer.state is not INSTALL and peer.next.end < start:
                self._begin_install(peer)

    # Sending the commit position ----------------------------------------------------------------

    def request_commit_flush(self) -> None:
        """Ask the driver to have the newest commit position sent soon, if a follower would miss it.

        This emits NotifyCommit, which the driver answers with a CommitFlush event.
        """
        if self._is_commit_flush_requested:
            return
        commit_end = self._state.commit_end
        for peer in self.peers:
            if peer.pending_send_position is None and _lacks_commit_position(peer, commit_end):
                self._is_commit_flush_requested = True
                self._state.effects.append(NotifyCommit())
                return

    def send_commit_position(self, *, stepping_down: bool = False) -> None:
        """Send the commit position to the peers that have not been sent it.

        Peers with a pending SendEntries are skipped, because that message will carry the position. They
        are not skipped if the leader is `stepping_down`, because the driver then drops pending sends.
        """
        self._is_commit_flush_requested = False
        commit_end = self._state.commit_end
        for peer in self.peers:
            if (stepping_down or peer.pending_send_position is None) and _lacks_commit_position(
                peer, commit_end
            ):
                self._send_empty_append(peer)


def _lacks_commit_position(peer: PeerProgress, commit_end: Position) -> bool:
    return (
        peer.state is REPLICATE
        and peer.sent_commit_end < commit_end
        and peer.sent_commit_end < peer.next.end
    )
