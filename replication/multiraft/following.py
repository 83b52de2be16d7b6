"""Decides when a replica that does not lead starts an election, and whether its leader is alive.

A follower has no deadline and no callback while its leader's node sends heartbeats that cover the
group. In every other state, a voter has a deadline in the node's ElectionSchedule:

| state | deadline, in election timeouts from now |
|---|---|
| just started, no leader known | 0.3 to 0.6, plus 0.3 per rank |
| leader known, heartbeat set not agreed | 1.0 to 1.5, postponed by each AppendEntries |
| voted, or saw a later term | 0.5 to 1.0 |
| candidate or pre-candidate | 0.4 to 0.8 |
| leader's node silent or restarted | 0.05 to 0.15, plus 0.3 per rank |

A voter's rank is its position in the list of voters, counted from the voter after the lost leader.
The first voter thus campaigns without competition, and leaders are spread evenly if replicas are.
"""

from __future__ import annotations

from replication.multiraft.context import DrivenReplica
from replication.raft.effects import Role
from replication.raft.messages import AppendEntries
from replication.transport.messages import LedGroup
from replication.types import NodeId, ReplicaId, Term

_DELAY_PER_RANK_TIMEOUTS = 0.3


class ElectionTimer:
    """Decides when one replica starts an election, by setting and cancelling its election deadline.

    Invariant: while the heartbeats of the leader's node cover this group in the replica's term,
    `_heartbeating_leader_node` is that node and the replica has no deadline. Otherwise `_heartbeating_leader_node` is None.
    """

    __slots__ = ("_group", "_heartbeat_term", "_heartbeating_leader_node", "_last_contact_ms")

    def __init__(self, group: DrivenReplica) -> None:
        self._group = group
        self._heartbeating_leader_node: NodeId | None = None
        self._heartbeat_term = Term(0)
        self._last_contact_ms = float("-inf")

    # -- queries -------------------------------------------------------------------------------

    def is_leader_live(self) -> bool:
        """Return whether this replica's leader was in contact within the election timeout."""
        group = self._group
        if self._heartbeating_leader_node is not None and group.node.liveness.has_recent_heartbeat(
            self._heartbeating_leader_node
        ):
            return True
        if group.leader_replica is None or group.role is not Role.FOLLOWER:
            return False
        elapsed_ms = group.node.clock.monotonic_ms() - self._last_contact_ms
        return elapsed_ms < group.node.settings.election_timeout_ms

    # -- events --------------------------------------------------------------------------------

    def on_replica_started(self, delay_ms: float) -> None:
        """Set the first deadline of a replica that has just started, delayed by `delay_ms`."""
        delay_timeouts = delay_ms / self._group.node.settings.election_timeout_ms
        self._set_deadline(delay_timeouts + 0.3, delay_timeouts + 0.6, self._campaign_rank(None))

    def on_became_voter(self) -> None:
        """Set a new voter's election deadline, unless it has one or gets its leader's heartbeats."""
        if (
            self._heartbeating_leader_node is None
            and self._group.group_id not in self._group.node.elections
        ):
            self._set_deadline(1.0, 1.5)

    def on_role_changed(self) -> None:
        """Update the deadline after a change of the role, the term or the leader."""
        group = self._group
        if self._heartbeating_leader_node is not None and not (
            group.role is Role.FOLLOWER
            and group.term == self._heartbeat_term
            and group.leader == self._heartbeating_leader_node
        ):
            self._stop_relying_on_heartbeats()
        if group.role is Role.LEADER:
            group.node.elections.cancel(group.group_id)
        elif group.role is not Role.FOLLOWER:
            self._set_deadline(0.4, 0.8)
        elif group.leader_replica is None:
            self._set_deadline(0.5, 1.0)
        elif self._heartbeating_leader_node is None:
            self._last_contact_ms = group.node.clock.monotonic_ms()
            self._set_deadline(1.0, 1.5)

    def on_campaign_started(self) -> None:
        """Set the deadline at which the election that has just started is repeated.

        `on_role_changed` cannot do that, because repeating an election does not always change the role.
        """
        group = self._group
        if group.role in {Role.PRE_CANDIDATE, Role.CANDIDATE}:
            self._set_deadline(0.4, 0.8)

    def rely_on_heartbeats(self, node_id: NodeId, led_group: LedGroup) -> bool:
        """Cancel the election deadline, and rely on the heartbeats of the leader's node from now on.

        `led_group` is the claim, in a heartbeat from `node_id`, to lead this Raft group in a term. Return
        True if this replica follows that leader in that term. Otherwise do nothing, and return False.
        """
        group = self._group
        if (
            group.role is not Role.FOLLOWER
            or group.term != led_group.term
            or group.leader_replica != led_group.leader
        ):
            return False
        self._heartbeating_leader_node, self._heartbeat_term = node_id, led_group.term
        group.node.elections.cancel(group.group_id)
        return True

    def on_append_received(self, message: AppendEntries) -> None:
        """Postpone the election deadline, because the leader has sent an AppendEntries.

        This does nothing while the replica relies on the heartbeats of the leader's node instead.
        """
        if self._heartbeating_leader_node is not None:
            return
        group = self._group
        if message.sender == group.leader_replica and message.term == group.term:
            self._last_contact_ms = group.node.clock.monotonic_ms()
            timeout_ms = group.node.settings.election_timeout_ms
            group.node.elections.postpone(group.group_id, self._last_contact_ms + timeout_ms)

    def on_leader_lost(self) -> None:
        """Schedule an early election, because the leader's node is silent or has restarted.

        The failure detector has already forgotten which groups that node led.
        """
        self._heartbeating_leader_node = None
        self._last_contact_ms = float("-inf")
        self._set_deadline(0.05, 0.15, self._campaign_rank(self._group.leader_replica))

    def on_leader_stepped_down(self) -> None:
        """Schedule an election, because the leader's node reports that it no longer leads the
        group.
        """
        self._heartbeating_leader_node = None
        self._set_deadline(0.5, 1.0)

    def stop(self) -> None:
        """Stop following the leader, and cancel the deadline."""
        if self._heartbeating_leader_node is not None:
            self._stop_relying_on_heartbeats()
        self._group.node.elections.cancel(self._group.group_id)

    # -- internals -----------------------------------------------------------------------------

    def _stop_relying_on_heartbeats(self) -> None:
        node_id = self._heartbeating_leader_node
        self._heartbeating_leader_node = None
        if node_id is not None:
            self._group.node.liveness.stop_following(self._group.group_id, node_id)

    def _set_deadline(self, min_timeouts: float, max_timeouts: float, rank: int = 0) -> None:
        group = self._group
        node = group.node
        # A configuration that removes this replica may be reverted until it is committed.
        if not group.membership.is_voter(group.replica_id) and group.core.membership_committed:
            node.elections.cancel(group.group_id)
            return
        delay_timeouts = (
            min_timeouts
            + (max_timeouts - min_timeouts) * node.random.random()
            + rank * _DELAY_PER_RANK_TIMEOUTS
        )
        due_ms = node.clock.monotonic_ms() + delay_timeouts * node.settings.election_timeout_ms
        node.elections.set_deadline(group.group_id, due_ms)

    def _campaign_rank(self, lost_leader: ReplicaId | None) -> int:
        """Return this voter's place in the order in which voters start elections, counted from 0.

        The order is that of the list of voters, beginning after `lost_leader`. A voter with a higher
        number waits longer, which avoids split votes.
        """
        voters = [voter.replica_id for voter in self._group.membership.voters]
        own_replica_id = self._group.replica_id
        if own_replica_id not in voters:
            return len(voters)
        if lost_leader not in voters:
            return voters.index(own_replica_id)
        return (voters.index(own_replica_id) - voters.index(lost_leader) - 1) % len(voters)
