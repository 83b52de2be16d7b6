"""Failure detection with one heartbeat per pair of neighbours, which covers all their groups.

A network can fail in one direction only, so two questions are answered separately:

- For a follower: did a heartbeat that covers this group *arrive* from the leader's node within the
  election timeout? If not, an election is scheduled for the group.
- For a leader: did the follower's node *respond* within the election timeout, and does it follow
  this group? CheckQuorum uses the resulting set of live peers.

Neither check costs anything per group while nothing changes. A node whose control stream broke has
three heartbeat intervals to return, instead of the whole timeout. A killed process is thus detected
quickly. If only the stream broke, the other replicas deny the pre-vote.

Time in which this process did not run (a pause or a long step) does not count as silence.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from replication.multiraft.heartbeat_sets import ReceivedHeartbeatSet, SentHeartbeatSet
from replication.ports import Clock
from replication.transport.messages import Heartbeat, HeartbeatAnswer, LedGroup
from replication.types import GroupId, NodeId, ReplicaId, Term

_RECONNECT_GRACE_HEARTBEAT_INTERVALS = 3
_NEVER = float("-inf")


class LivenessListener(Protocol):
    """Receives the failure detector's findings about each Raft group, such as a silent leader."""

    def handle_leader_claim(self, node_id: NodeId, led_group: LedGroup) -> Term | None:
        """Handle a node's claim to lead a group.

        Return None if the local replica follows that leader. Otherwise return the local replica's
        term, or 0 if there is no such replica.
        """
        ...

    def on_leader_lost(self, group_id: GroupId) -> None:
        """Schedule an early election, because the leader's node is silent or has restarted."""
        ...

    def on_leader_stepped_down(self, group_id: GroupId) -> None:
        """Handle a report from the leader's node that it no longer leads the group."""
        ...

    def on_live_peers_changed(self, group_id: GroupId) -> None:
        """Handle a change in which followers respond, for a group that this node leads."""
        ...

    def on_higher_term_seen(self, group_id: GroupId, term: Term) -> None:
        """Handle a report that a peer's replica is in a later term than the local leader."""
        ...

    def on_peer_restarted(self, node_id: NodeId, group_id: GroupId) -> None:
        """Handle the restart of a node that has a replica of a group which this node leads."""
        ...


class _PeerLiveness:
    """The liveness state of one other node."""

    __slots__ = (
        "boot_id",
        "groups_led_by_peer",
        "groups_led_here",
        "is_heartbeating",
        "is_responding",
        "last_heartbeat_ms",
        "last_response_ms",
        "suspect_since_ms",
    )

    def __init__(self) -> None:
        self.groups_led_here = SentHeartbeatSet()
        self.groups_led_by_peer = ReceivedHeartbeatSet()
        self.last_heartbeat_ms = _NEVER
        self.last_response_ms = _NEVER
        self.suspect_since_ms: float | None = None
        self.boot_id = 0
        """The random id of the peer's process run, from its last response, or 0 before the first response.

        A change shows that the peer has restarted.
        """
        self.is_responding = False
        """Whether the node had responded within the timeout, at the last check."""
        self.is_heartbeating = False
        """Whether a heartbeat of the node had arrived within the timeout, at the last check."""


class FailureDetector:
    """Sends this node's heartbeats, and tracks which other nodes are live.

    Invariant: whenever a peer's `is_responding` or `is_heartbeating` changes, the affected Raft groups
    are notified in the same step.
    """

    def __init__(
        self,
        *,
        boot_id: int,
        clock: Clock,
        election_timeout_ms: float,
        heartbeat_interval_ms: float,
        listener: LivenessListener,
        send: Callable[[NodeId, Heartbeat], None],
        before_heartbeat: Callable[[float, float], None],
    ) -> None:
        self._boot_id = boot_id
        self._clock = clock
        self._timeout_ms = election_timeout_ms
        self._interval_ms = heartbeat_interval_ms
        self._listener = listener
        self._send = send
        self._before_heartbeat = before_heartbeat
        self._peers: dict[NodeId, _PeerLiveness] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._last_heartbeat_sent_ms = 0.0
        self._is_stopped = False

    def start(self) -> None:
        """Start sending heartbeats."""
        self._last_heartbeat_sent_ms = self._clock.monotonic_ms()
        self._on_heartbeat_timer()

    def stop(self) -> None:
        """Stop sending heartbeats."""
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # -- updates from local groups -------------------------------------------------------------

    def add_led_group(
        self, group_id: GroupId, term: Term, leader: ReplicaId, member_node_ids: tuple[NodeId, ...]
    ) -> None:
        """Include a group that this node leads in the heartbeats to `member_node_ids`, and to no other nodes."""
        for node_id in member_node_ids:
            self._get_or_add_peer(node_id).groups_led_here.add(group_id, term, leader)
        for node_id, peer in self._peers.items():
            if node_id not in member_node_ids:
                peer.groups_led_here.remove(group_id)

    def remove_led_group(self, group_id: GroupId) -> None:
        """Remove a group that this node no longer leads from all heartbeats."""
        for peer in self._peers.values():
            peer.groups_led_here.remove(group_id)

    def stop_following(self, group_id: GroupId, node_id: NodeId) -> None:
        """Record that the local replica no longer follows the leader on that node."""
        self._get_or_add_peer(node_id).groups_led_by_peer.mark_not_followed(group_id)

    # -- queries from local groups -------------------------------------------------------------

    def has_recent_heartbeat(self, node_id: NodeId) -> bool:
        """Return whether a heartbeat of the node has arrived within the election timeout."""
        peer = self._peers.get(node_id)
        return peer is not None and self._is_heartbeat_recent(peer, self._clock.monotonic_ms())

    def boot_id_of(self, node_id: NodeId) -> int:
        """Return the boot id, a random id of one process run, of the process now running as that node.

        The id comes from the node's heartbeats. Return 0 if none has arrived recently, or if the
        process's connection to this node has ended, because the process may then be dead.
        """
        peer = self._peers.get(node_id)
        if peer is None or peer.suspect_since_ms is not None:
            return 0
        return (
            peer.groups_led_by_peer.boot_id
            if self._is_heartbeat_recent(peer, self._clock.monotonic_ms())
            else 0
        )

    def is_live_follower(self, node_id: NodeId, group_id: GroupId) -> bool:
        """Return whether the node has responded recently, and accepts this node as the group's leader."""
        peer = self._peers.get(node_id)
        return (
            peer is not None and peer.is_responding and group_id not in peer.groups_led_here.refused
        )

    def led_groups_with_replica_on(self, node_id: NodeId) -> list[GroupId]:
        """Return the groups that this node leads and that have a replica on the other node."""
        peer = self._peers.get(node_id)
        return [] if peer is None else peer.groups_led_here.groups()

    def live_nodes(self) -> list[NodeId]:
        """Return the nodes that sent a heartbeat or a response within the timeout."""
        now_ms = self._clock.monotonic_ms()
        return [
            node_id
            for node_id, peer in self._peers.items()
            if now_ms - max(peer.last_heartbeat_ms, peer.last_response_ms) < self._timeout_ms
        ]

    # -- incoming messages ---------------------------------------------------------------------

    def handle_heartbeat(self, node_id: NodeId, heartbeat: Heartbeat) -> HeartbeatAnswer:
        """Process a peer's heartbeat, and return the response."""
        peer = self._get_or_add_peer(node_id)
        peer_led_groups = peer.groups_led_by_peer
        if peer_led_groups.boot_id not in {0, heartbeat.boot_id}:
            self._drop_peer_leaderships(peer)
        dropped_group_ids = (
            []
            if peer_led_groups.matches(heartbeat)
            else peer_led_groups.update_from_heartbeat(heartbeat)
        )
        if dropped_group_ids is None:
            return HeartbeatAnswer(self._boot_id, 0)
        self._record_heartbeat(peer)
        for group_id in dropped_group_ids:
            self._listener.on_leader_stepped_down(group_id)
        if not peer_led_groups.refused:
            return peer_led_groups.build_response(self._boot_id, ())
        refusals: list[LedGroup] = []
        for led_group in list(peer_led_groups.refused.values()):
            own_term = self._listener.handle_leader_claim(node_id, led_group)
            if own_term is None:
                peer_led_groups.follow(led_group)
            else:
                refusals.append(LedGroup(led_group.group_id, own_term))
        return peer_led_groups.build_response(self._boot_id, refusals)

    def on_heartbeat_response(self, node_id: NodeId, response: HeartbeatAnswer) -> None:
        """Process a peer's response to this node's heartbeat."""
        peer = self._get_or_add_peer(node_id)
        groups_led_here = peer.groups_led_here
        if peer.boot_id not in {0, response.boot_id}:
            for group_id in groups_led_here.groups():
                self._listener.on_peer_restarted(node_id, group_id)
        peer.boot_id = response.boot_id
        for group_id in groups_led_here.on_response(response):
            refusal_term = groups_led_here.refused.get(group_id)
            term = groups_led_here.term_of(group_id)
            if refusal_term is not None and term is not None and refusal_term > term:
                self._listener.on_higher_term_seen(group_id, refusal_term)
            else:
                self._listener.on_live_peers_changed(group_id)

    def record_response(self, node_id: NodeId) -> None:
        """Record that the node sent a response of any kind on the control stream."""
        peer = self._get_or_add_peer(node_id)
        peer.last_response_ms = self._clock.monotonic_ms()
        if not peer.is_responding:
            peer.is_responding = True
            for group_id in peer.groups_led_here.groups():
                self._listener.on_live_peers_changed(group_id)

    def mark_suspect(self, node_id: NodeId) -> None:
        """Shorten the time until a node counts as dead, because its control stream to this node ended."""
        peer = self._get_or_add_peer(node_id)
        if peer.suspect_since_ms is None:
            peer.suspect_since_ms = self._clock.monotonic_ms()

    # -- the heartbeat timer -------------------------------------------------------------------

    def _on_heartbeat_timer(self) -> None:
        now_ms = self._clock.monotonic_ms()
        lateness_ms = now_ms - self._last_heartbeat_sent_ms - self._interval_ms
        if lateness_ms <= self._interval_ms:
            lateness_ms = 0.0
        else:
            for peer in self._peers.values():
                peer.last_heartbeat_ms += lateness_ms
                peer.last_response_ms += lateness_ms
                if peer.suspect_since_ms is not None:
                    peer.suspect_since_ms += lateness_ms
        self._last_heartbeat_sent_ms = now_ms
        self._timer = asyncio.get_running_loop().call_later(
            self._interval_ms / 1_000, self._on_heartbeat_timer
        )
        self._before_heartbeat(now_ms, lateness_ms)
        if self._is_stopped:
            return
        for node_id, peer in self._peers.items():
            self._send(node_id, peer.groups_led_here.build_heartbeat(self._boot_id))
        for peer in list(self._peers.values()):
            if peer.is_heartbeating and not self._is_heartbeat_recent(peer, now_ms):
                self._drop_peer_leaderships(peer)
            if peer.is_responding and now_ms - peer.last_response_ms >= self._timeout_ms:
                peer.is_responding = False
                for group_id in peer.groups_led_here.groups():
                    self._listener.on_live_peers_changed(group_id)

    def set_neighbours(self, neighbours: Sequence[NodeId]) -> None:
        """Set the nodes that get this node's heartbeats. Others are forgotten once they are silent."""
        for node_id in neighbours:
            self._get_or_add_peer(node_id)
        if len(self._peers) > len(neighbours):
            self._peers = {
                node_id: peer
                for node_id, peer in self._peers.items()
                if peer.is_heartbeating
                or peer.is_responding
                or node_id in neighbours
                or peer.groups_led_here.groups()
            }

    def _get_or_add_peer(self, node_id: NodeId) -> _PeerLiveness:
        peer = self._peers.get(node_id)
        if peer is None:
            peer = self._peers[node_id] = _PeerLiveness()
        return peer

    def _record_heartbeat(self, peer: _PeerLiveness) -> None:
        peer.last_heartbeat_ms = self._clock.monotonic_ms()
        peer.suspect_since_ms = None
        peer.is_heartbeating = True

    def _is_heartbeat_recent(self, peer: _PeerLiveness, now_ms: float) -> bool:
        if now_ms - peer.last_heartbeat_ms >= self._timeout_ms:
            return False
        if peer.suspect_since_ms is None:
            return True
        return (
            now_ms - peer.suspect_since_ms
            < _RECONNECT_GRACE_HEARTBEAT_INTERVALS * self._interval_ms
        )

    def _drop_peer_leaderships(self, peer: _PeerLiveness) -> None:
        """Treat the groups that a silent or restarted node led as leaderless."""
        peer.is_heartbeating = False
        for group_id in peer.groups_led_by_peer.forget():
            self._listener.on_leader_lost(group_id)
