"""Carries out a leader's SendEntries effects, and retries when messages are lost.

Entries that are in memory are read immediately. Otherwise a task waits for the disk, and the node
limits the number of such reads. A learner that is behind the end of the log is always throttled by
`copy_rate`, even for entries in memory, because the network is shared too.

A peer that owes no response gets a proposal at once, even before the leader's log has it. Any other
peer is busy, and gets all entries of one iteration of the event loop in one message.

If the queue to a peer is full, the sender waits for room. If the stream is down, the sender reports
to the core that nothing was sent, and the peer is probed when the stream is up again.

The node's retry round watches messages that have no response yet. A message is thus repeated if it
was dropped, or if the peer's replica was created late. A group leaves the round when every peer has
either responded to everything or is down.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from replication.errors import LogCorrupt, OffsetOutOfRange
from replication.multiraft.context import DrivenReplica
from replication.raft.effects import AppendProposal, Role, SendEntries
from replication.raft.events import EntriesSent, LogReleased, PeerDisconnected
from replication.raft.messages import AppendEntries, AppendEntriesResponse
from replication.types import EntryMeta, LogPosition, NodeId, Position, ReplicaId, Term

_RECENT_ENTRIES_MAX = 32
"""The number of entries at the end of the log whose sizes are remembered.

The sizes show, without parsing the frames, whether a read reached the end of the log.
"""


@dataclass(slots=True)
class _AwaitedResponse:
    """Tracks the unanswered AppendEntries to one peer: how far they reach, and since when they wait."""

    end: Position
    since_ms: float
    lost: bool = False
    """Whether a message could not be sent at all, for example because the stream was down."""


class EntrySender:
    """Sends one Raft group's entries to its followers while this replica leads, and retries lost sends.

    Invariants:
    - `_awaited_responses` holds the peers that owe a response.
    - `_pipelined_peers` holds the peers whose last response was a success. Appends to those peers are
      pipelined, so they get a longer timeout.
    - `_deferred_sends` holds the sends that wait for the next event loop iteration or for queue space.
    """

    __slots__ = (
        "_awaited_responses",
        "_deferred_sends",
        "_group",
        "_has_appended",
        "_pipelined_peers",
        "_recent_entries",
        "is_batching_sends",
    )

    def __init__(self, group: DrivenReplica) -> None:
        self._group = group
        self._awaited_responses: dict[ReplicaId, _AwaitedResponse] = {}
        self._pipelined_peers: dict[ReplicaId, None] = {}
        self._deferred_sends: dict[ReplicaId, SendEntries] = {}
        self._recent_entries: list[tuple[Position, Position, int]] = []
        self._has_appended = False
        self.is_batching_sends = False
        """Whether sends to followers are deferred to the next event loop iteration.

        Entries that are proposed until then share one AppendEntries message.
        """

    def record_appended(self, entry: EntryMeta) -> None:
        """Remember the range and size of a newly appended entry, so that sending need not parse it.

        All entries of one proposal are recorded as a single entry.
        """
        self._recent_entries.append((entry.base, entry.end, entry.size_bytes))
        del self._recent_entries[:-_RECENT_ENTRIES_MAX]
        self._has_appended = True

    def has_appended_since_last_call(self) -> bool:
        """Return whether this replica has appended entries as leader since the previous call."""
        has_appended = self._has_appended
        self._has_appended = False
        return has_appended

    def reset(self) -> None:
        """Clear all state when leadership begins or ends."""
        self._awaited_responses.clear()
        self._pipelined_peers.clear()
        self._deferred_sends.clear()
        self._recent_entries.clear()

    # -- sending -------------------------------------------------------------------------------

    def idle_peers(self) -> tuple[ReplicaId, ...]:
        """Return the peers that have acknowledged everything sent to them, and can be sent more now."""
        if self.is_batching_sends:
            return ()
        group = self._group
        awaited_responses = self._awaited_responses
        can_send_entries = group.node.peers.can_send_entries
        return tuple(
            [
                peer
                for peer in self._pipelined_peers
                if peer not in awaited_responses and can_send_entries(group.node_of(peer))
            ]
        )

    def send_proposal(self, effect: AppendProposal, frames: bytes) -> None:
        """Send a new proposal's entries to the peers in `effect.send_to`.

        Call this before the entries are appended to the leader's own log.
        """
        group = self._group
        previous_log_end = group.log.end
        log_start = group.log.start.end
        for peer in effect.send_to:
            node_id = group.node_of(peer)
            assert node_id is not None
            message = AppendEntries(
                group.replica_id, peer, effect.term, previous_log_end, group.commit_end, log_start
            )
            group.node.peers.send_entries(node_id, group.group_id, message, frames, at_once=True)
            self._expect_response(peer, effect.end)

    def send(self, effect: SendEntries) -> None:
        """Read the entries that a SendEntries effect asks for, and send them to the peer, now or soon.

        The Raft core requests no further send to that peer until this one is done.
        """
        if effect.to in self._awaited_responses or self.is_batching_sends:
            self._deferred_sends[effect.to] = effect
            asyncio.get_running_loop().call_soon(
                self._resume_deferred_send, effect, self._group.term
            )
        else:
            self._send_now(effect)

    def _send_now(self, effect: SendEntries) -> None:
        group = self._group
        node_id = group.node_of(effect.to)
        peers = group.node.peers
        if node_id is None or not peers.is_append_stream_up(node_id):
            self._defer_send_to_retry_timer(effect)
        elif not peers.has_room(node_id):
            term = group.term
            self._deferred_sends[effect.to] = effect
            peers.call_when_room(node_id, lambda: self._resume_deferred_send(effect, term))
        else:
            self._read_and_send(effect, node_id)

    def send_empty(self, message: AppendEntries, node_id: NodeId) -> None:
        """Send an AppendEntries without entries, as a probe or to report the commit position."""
        awaited_response = self._expect_response(message.to, message.previous.end)
        if not self._group.node.peers.is_append_stream_up(node_id):
            awaited_response.lost = True
        self._group.node.peers.send(node_id, self._group.group_id, message)

    def _defer_send_to_retry_timer(self, effect: SendEntries) -> None:
        """Report that nothing could be sent to the peer, and leave the send to the retry timer.

        Either the peer is unreachable, or the entries that it needs are damaged here and are being
        repaired.
        """
        self._expect_response(effect.to, effect.previous.end).lost = True
        self._group.step(EntriesSent(effect.to, effect.previous, effect.previous, 0))

    def _resume_deferred_send(self, effect: SendEntries, term: Term) -> None:
        group = self._group
        if self._deferred_sends.get(effect.to) is effect and group.is_leader_in(term):
            del self._deferred_sends[effect.to]
            self._send_now(effect)

    def _read_and_send(self, effect: SendEntries, node_id: NodeId) -> None:
        group = self._group
        log_end = group.log.end.end
        try:
            if self._is_lagging_learner(effect):
                frames = None
            else:
                frames = group.log.read_nowait(effect.previous.end, log_end, effect.max_bytes)
        except OffsetOutOfRange:
            self._report_log_trimmed(effect)
            return
        except LogCorrupt:
            self._defer_send_to_retry_timer(effect)
            return
        if frames is None:
            group.node.tasks.start(
                self._read_from_disk_and_send(effect, node_id, group.term, log_end),
                f"read group {group.group_id} for node {node_id}",
            )
        else:
            self._send_frames(effect, node_id, frames)

    def _is_lagging_learner(self, effect: SendEntries) -> bool:
        """Return whether the peer is a learner that lacks more than the most recent entries."""
        if self._recent_entries and effect.previous.end >= self._recent_entries[0][0]:
            return False
        return not self._group.membership.is_voter(effect.to)

    async def _read_from_disk_and_send(
        self, effect: SendEntries, node_id: NodeId, term: Term, log_end: Position
    ) -> None:
        group = self._group
        try:
            async with group.node.log_read_slots:
                if not group.is_leader_in(term):
                    return
                frames = await group.log.read(effect.previous.end, log_end, effect.max_bytes)
            if self._is_lagging_learner(effect):
                await group.node.copy_rate.wait_to_send(len(frames))
        except OffsetOutOfRange:
            if group.is_leader_in(term):
                self._report_log_trimmed(effect)
        except LogCorrupt:
            if group.is_leader_in(term):
                self._defer_send_to_retry_timer(effect)
        else:
            if group.is_leader_in(term):
                self._send_frames(effect, node_id, frames)

    def _send_frames(self, effect: SendEntries, node_id: NodeId, frames: bytes) -> None:
        group = self._group
        previous_entry_end = effect.previous
        if not frames:
            group.step(EntriesSent(effect.to, previous_entry_end, previous_entry_end, 0))
            return
        end_position = self._position_after(previous_entry_end, frames)
        message = AppendEntries(
            group.replica_id,
            effect.to,
            group.term,
            previous_entry_end,
            group.commit_end,
            group.log.start.end,
        )
        self._expect_response(effect.to, end_position.end)
        group.node.peers.send_entries(node_id, group.group_id, message, frames)
        group.step(EntriesSent(effect.to, previous_entry_end, end_position, len(frames)))

    def _position_after(self, previous_entry_end: LogPosition, frames: bytes) -> LogPosition:
        """Return the term and log position at which `frames` end. They begin at `previous_entry_end`."""
        group = self._group
        total_size_bytes = 0
        for entry_base, _, size_bytes in reversed(self._recent_entries):
            total_size_bytes += size_bytes
            if entry_base <= previous_entry_end.end or total_size_bytes > len(frames):
                if entry_base == previous_entry_end.end and total_size_bytes == len(frames):
                    return group.log.end
                break
        entries, _ = group.node.codec.split(group.creation, frames)
        return LogPosition(entries[-1].term, entries[-1].end)

    def _report_log_trimmed(self, effect: SendEntries) -> None:
        """Notify the Raft core that a peer needs deleted entries, and so needs a snapshot install."""
        group = self._group
        group.step(LogReleased(group.log.start))
        group.step(EntriesSent(effect.to, effect.previous, effect.previous, 0))

    # -- responses and retries -----------------------------------------------------------------

    def _expect_response(self, peer: ReplicaId, end: Position) -> _AwaitedResponse:
        group = self._group
        awaited_response = self._awaited_responses.get(peer)
        if awaited_response is None:
            awaited_response = self._awaited_responses[peer] = _AwaitedResponse(
                end, group.node.clock.monotonic_ms()
            )
            group.node.retry_rounds.add(group.group_id)
        elif end > awaited_response.end:
            awaited_response.end = end
        return awaited_response

    def on_response(self, response: AppendEntriesResponse) -> None:
        """Record a peer's response to an AppendEntries, so that the append is not retried needlessly.

        After a rejection, the retry timer keeps watching the peer. The rejection may answer an earlier
        probe, and the probe that is now in flight could still be lost.
        """
        awaited_response = self._awaited_responses.get(response.sender)
        if not response.accepted:
            self._pipelined_peers.pop(response.sender, None)
        else:
            self._pipelined_peers[response.sender] = None
        if awaited_response is None or awaited_response.lost:
            return
        if response.accepted and response.match_end >= awaited_response.end:
            del self._awaited_responses[response.sender]
        else:
            awaited_response.since_ms = self._group.node.clock.monotonic_ms()

    def on_stream_changed(self, node_id: NodeId) -> None:
        """Treat unanswered messages to a node as lost when its append stream goes down or up."""
        group = self._group
        for peer in [
            *self._awaited_responses,
            *(peer for peer in self._deferred_sends if peer not in self._awaited_responses),
        ]:
            if group.node_of(peer) == node_id:
                self._treat_messages_as_lost(peer)

    def on_peer_restarted(self, node_id: NodeId) -> None:
        """Probe the followers on a node that has restarted, even those that had answered everything.

        The node's new process does not know the commit position, and an idle leader would never send
        it.
        """
        group = self._group
        for replica in group.membership.replicas():
            if replica.node_id == node_id:
                self._treat_messages_as_lost(replica.replica_id)

    def retry_unanswered(self, now_ms: float) -> bool:
        """Probe the peers that are connected, but have not answered an AppendEntries in time.

        Return whether any connected peer owes a response. `on_stream_changed` handles disconnected
        peers.
        """
        group = self._group
        settings = group.node.settings
        is_response_pending = False
        for peer, awaited_response in list(self._awaited_responses.items()):
            node_id = group.node_of(peer)
            if node_id is None:
                del self._awaited_responses[peer]
                continue
            if not group.node.peers.is_append_stream_up(node_id):
                continue
            is_response_pending = True
            timeout_ms = settings.retry_interval_ms
            if peer in self._pipelined_peers:
                timeout_ms = max(2 * settings.election_timeout_ms, timeout_ms)
            if now_ms - awaited_response.since_ms >= timeout_ms:
                self._treat_messages_as_lost(peer)
        return is_response_pending

    def _treat_messages_as_lost(self, peer: ReplicaId) -> None:
        """Forget the peer's unanswered messages, and make the core probe the peer again."""
        self._awaited_responses.pop(peer, None)
        self._deferred_sends.pop(peer, None)
        self._pipelined_peers.pop(peer, None)
        if self._group.role is Role.LEADER:
            self._group.step(PeerDisconnected(peer))
