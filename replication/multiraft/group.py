"""One Raft group on this node, as its users see it: proposals, reads, transfers and membership.

`RaftGroup` implements `replication.group.ReplicatedGroup` on top of `ReplicaDriver`, and `ElectionTimer`
keeps its election deadline. The group owns the futures that callers wait for, so cancelling a
caller does not cancel the operation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from replication.errors import (
    LeadershipLost,
    LeadershipTransferFailed,
    LogCorrupt,
    MembershipChangeRefused,
    NotLeader,
    OffsetOutOfRange,
    Overloaded,
    ReplicationError,
    StorageFailed,
    raise_violation,
)
from replication.group import Proposal, SnapshotSource
from replication.interning import interned
from replication.log import EntryDraft, ReplicaLog
from replication.multiraft.context import NodeContext
from replication.multiraft.following import ElectionTimer
from replication.multiraft.proposals import PendingProposals
from replication.multiraft.read_rounds import ReadIndexRounds
from replication.multiraft.replica_driver import ReplicaDriver
from replication.multiraft.requests import PendingGroupRequests
from replication.raft.effects import AppendProposal, MembershipChanged, Role, RoleChanged
from replication.raft.events import (
    ChangeMembership,
    CommitFlush,
    ElectionTimeout,
    ForceMembership,
    HigherTermSeen,
    InstallRequested,
    LeaderAnnounced,
    LeaderHeartbeatReceived,
    LivePeersChanged,
    LogInstalled,
    MessageReceived,
    Propose,
    ProposeLogStart,
    ReadRequested,
    TransferExpired,
    TransferLeadership,
)
from replication.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Message,
    TimeoutNow,
    VoteRequest,
)
from replication.raft.recovery_epochs import recovery_epoch_of
from replication.transport.messages import Announcement, LedGroup
from replication.types import Membership, NodeId, Position, ReplicaId, Term


class RaftGroup(ReplicaDriver):
    """The local replica of a Raft group. `ReplicatedGroup` documents its public methods.

    Invariant: proposals, reads and requests are pending only while this replica leads.
    """

    def __init__(self, log: ReplicaLog, node: NodeContext) -> None:
        self._proposals = PendingProposals()
        self._read_rounds = ReadIndexRounds(self._begin_read)
        self._pending_requests = PendingGroupRequests()
        self._last_proposal_token = 0
        self._appended_proposal: Proposal | None = None
        self._snapshot_source: SnapshotSource | None = None
        self.last_leader_commit: tuple[Term, Position] | None = None
        """The term and the commit position that a leader last sent to this replica, or None.

        Every AppendEntries that is not from an outdated term updates it, even one that is rejected.
        """
        self.is_installing = False
        """Whether a snapshot install is being received. No entries are accepted meanwhile."""
        super().__init__(log, node)
        self.election_timer = ElectionTimer(self)

    # -- state ---------------------------------------------------------------------------------

    @property
    def leader(self) -> NodeId | None:
        return None if self.leader_replica is None else self.node_of(self.leader_replica)

    @property
    def membership_committed(self) -> bool:
        return self.core.membership_committed

    def is_leader_in(self, term: Term) -> bool:
        """Return whether this replica still leads in `term`."""
        return self.role is Role.LEADER and self.term == term and self.failed is None

    def replica_progress(self) -> Mapping[ReplicaId, Position]:
        return self.core.match_ends()

    # -- proposals -----------------------------------------------------------------------------

    def propose(self, *drafts: EntryDraft) -> Proposal:
        self._check_accepts_proposals()
        offset_count = size_bytes = 0
        for draft in drafts:
            offset_count += draft.span
            size_bytes += draft.size_bytes
        uncommitted_bytes = self._proposals.uncommitted_bytes
        limit_bytes = self.node.settings.group_uncommitted_bytes_max
        if uncommitted_bytes and uncommitted_bytes + size_bytes > limit_bytes:
            raise Overloaded(
                f"uncommitted bytes of group {self.group_id}", uncommitted_bytes, limit_bytes
            )
        self.node.budget.check_room_for_proposal(size_bytes)
        self.log.check_room(size_bytes)
        base_position = self.log.end.end
        return self._propose(
            drafts,
            self.creation.batch_end(base_position, offset_count) - base_position,
            size_bytes,
            False,
        )

    def propose_control(self, draft: EntryDraft, *, gather: bool = False) -> Proposal:
        self._check_accepts_proposals()
        self.sender.is_batching_sends = gather
        try:
            return self._propose((draft,), 1, draft.size_bytes, True)
        finally:
            self.sender.is_batching_sends = False

    def _propose(
        self, drafts: tuple[EntryDraft, ...], position_count: int, size_bytes: int, is_control: bool
    ) -> Proposal:
        if self._stepping:
            raise_violation("a proposal within a step", group_id=self.group_id)
        self._last_proposal_token += 1
        self._proposed_entries = drafts
        self._is_control_proposal = is_control
        self.step(
            Propose(self._last_proposal_token, position_count, size_bytes, self.sender.idle_peers())
        )
        proposal = self._appended_proposal
        self._appended_proposal = None
        if proposal is None:
            raise self._failure_error() or self._not_leader_error()
        return proposal

    def _check_accepts_proposals(self) -> None:
        """Raise NotLeader or StorageFailed unless this replica accepts proposals."""
        failure = self._failure_error()
        if failure is not None:
            raise failure
        if self.role is not Role.LEADER or not self.core.accepts_proposals:
            raise self._not_leader_error()

    def _not_leader_error(self) -> NotLeader:
        leader = self.leader
        return NotLeader(self.group_id, self.term, leader if leader != self.node.node_id else None)

    def _failure_error(self) -> ReplicationError | None:
        if self.failed is None:
            return None
        if isinstance(self.failed, (StorageFailed, LogCorrupt)):
            return self.failed
        return StorageFailed(f"group {self.group_id}", str(self.failed))

    def _on_proposal_appended(self, effect: AppendProposal, size_bytes: int) -> None:
        future = self._proposals.add(effect.end, size_bytes)
        self.node.budget.uncommitted_bytes += size_bytes
        self._appended_proposal = Proposal(effect.base, effect.end, effect.term, future)

    def _on_commit_advanced(self, end: Position) -> None:
        self.node.budget.uncommitted_bytes -= self._proposals.commit(end)

    # -- reads ---------------------------------------------------------------------------------

    async def read_barrier(self) -> Position:
        return await asyncio.shield(self.begin_read_barrier())

    def begin_read_barrier(self) -> asyncio.Future[Position]:
        failure = self._failure_error()
        if failure is not None:
            raise failure
        if self.role is not Role.LEADER:
            raise self._not_leader_error()
        return self._read_rounds.join_next_round()

    def _begin_read(self, read_round_id: int) -> None:
        self.node.retry_rounds.add(self.group_id)
        self.step(ReadRequested(read_round_id))

    def _on_read_ready(self, read_round_id: int, commit_end: Position) -> None:
        self._read_rounds.complete_round(read_round_id, commit_end)

    def _on_read_refused(self, read_round_id: int) -> None:
        self._read_rounds.fail_round(read_round_id, self._not_leader_error())

    # -- transfer, membership, log start -------------------------------------------------------

    async def transfer_leadership(self, target_node: NodeId) -> None:
        """Transfer leadership to the voter on `target_node`. Raises LeadershipTransferFailed."""
        self._check_accepts_proposals()
        if target_node == self.node.node_id:
            return
        target_replica = next(
            (voter.replica_id for voter in self.membership.voters if voter.node_id == target_node),
            None,
        )
        if target_replica is None or self._pending_requests.is_transferring:
            reason = (
                "it has no voting replica" if target_replica is None else "a transfer is under way"
            )
            raise LeadershipTransferFailed(self.group_id, target_node, reason)
        term = self.term
        transfer_future = self._pending_requests.begin_transfer()
        self.step(TransferLeadership(target_replica))
        try:
            async with asyncio.timeout(self.node.settings.election_timeout_ms / 1_000):
                await asyncio.shield(transfer_future)
        except TimeoutError:
            raise LeadershipTransferFailed(
                self.group_id, target_node, "it did not take over within the election timeout"
            ) from None
        finally:
            self._pending_requests.forget_transfer()
            if self.is_leader_in(term):
                self.step(TransferExpired())

    def request_install(self) -> None:
        if self.failed is None:
            self.step(InstallRequested())

    def set_snapshot_source(self, source: SnapshotSource) -> None:
        self._snapshot_source = source

    def request_snapshot(self, end_position: Position) -> bool:
        return self._snapshot_source is not None and self._snapshot_source.save_snapshot_soon(
            end_position
        )

    async def change_membership(self, target_membership: Membership) -> None:
        self._check_accepts_proposals()
        if target_membership.old_voters:
            raise MembershipChangeRefused(self.group_id, "the target must not be joint")
        if self._pending_requests.is_changing_membership:
            raise MembershipChangeRefused(self.group_id, "another change is under way")
        is_committed = self.core.membership_committed
        if is_committed and target_membership == self.membership:
            return
        change_future = self._pending_requests.begin_membership_change(target_membership)
        self.step(ChangeMembership(target_membership))
        await asyncio.shield(change_future)

    async def force_membership(self, survivors: Sequence[ReplicaId]) -> None:
        """Continue in a new recovery epoch, with the survivors as the only voters.

        Return when this replica leads and has committed an entry of its term. The caller must first
        check with `forced_recovery` that the recovery is allowed.
        """
        leadership_future = self._pending_requests.add_leadership_waiter()
        was_log_lost = self.log.lost
        loss_persisted_future = None
        self.step(ForceMembership(tuple(survivors)))
        if was_log_lost and not self.core.lost:
            # The term and vote of the new recovery epoch were written first, so no checkpoint
            # records the accepted loss without them.
            loss_persisted_future = self.log.accept_loss()
        self.election_timer.on_campaign_started()
        await asyncio.shield(leadership_future)
        if loss_persisted_future is not None:
            await asyncio.shield(loss_persisted_future)

    def on_leader_announced(self, term: Term) -> None:
        """Handle another node's announcement that it leads this group in `term`.

        The announcement is ignored unless the term reveals a forced recovery that this replica has
        missed.
        """
        if (
            term > self.term
            and recovery_epoch_of(term) > recovery_epoch_of(self.term)
            and self.failed is None
        ):
            self.step(LeaderAnnounced(term))

    def _on_leadership_established(self) -> None:
        self._pending_requests.complete_leadership_waiters()

    @property
    def start(self) -> Position:
        return self.core.start.end

    async def move_log_start(self, start: Position) -> None:
        """Propose a control entry that moves the log's start, and wait for its commit.

        `start` is rounded down to the base of the entry that contains it, because a log must begin
        at an entry boundary. Raises OffsetOutOfRange if `start` is above the commit position.
        """
        self._check_accepts_proposals()
        if start <= self.start:
            return
        if start > self.commit_end:
            raise OffsetOutOfRange(start, self.start, self.commit_end)
        term = self.term
        if start < self.commit_end:
            frames = await self.log.read(start, self.commit_end, 1)
            entries, _ = self.node.codec.split(self.creation, frames)
            start = entries[0].base
        if not self.is_leader_in(term):
            raise self._not_leader_error()
        if start <= self.start:
            return
        commit_future = self._pending_requests.begin_log_start_move(start)
        self.step(ProposeLogStart(start))
        await asyncio.shield(commit_future)

    def _on_membership_changed(self, effect: MembershipChanged) -> None:
        if effect.committed:
            self._pending_requests.on_membership_committed(effect.membership)
        if self.role is Role.LEADER:
            self._add_to_heartbeats()
        elif effect.membership.is_voter(self.replica_id):
            self.election_timer.on_became_voter()

    def _on_membership_change_rejected(self, reason: str) -> None:
        self._pending_requests.fail_membership_change(
            MembershipChangeRefused(self.group_id, reason)
        )

    def _on_log_start_committed(self, start: Position) -> None:
        self._pending_requests.on_log_start_committed(start)

    # -- roles ---------------------------------------------------------------------------------

    def _on_role_changed(self, effect: RoleChanged) -> None:
        was_leader = self.role is Role.LEADER
        previous_term = self.term
        self.role, self.term, self.leader_replica = effect.role, effect.term, effect.leader
        if was_leader:
            self.node.counters.leaderships_lost += 1
            self._report_lost_leadership(previous_term)
            self._on_stepped_down(previous_term)
        if effect.role is Role.LEADER:
            self.is_established_leader = False
            self.node.counters.elections_won += 1
            self.sender.reset()
            self._add_to_heartbeats()
            self.node.announce(Announcement(self.group_id, self.term, self.node.node_id))
        elif effect.leader is not None:
            self._pending_requests.complete_transfer()
        self.election_timer.on_role_changed()
        leader = self.leader
        self._queue_notification(
            lambda observer: observer.on_role_changed(effect.role, effect.term, leader)
        )

    def _report_lost_leadership(self, lost_term: Term) -> None:
        """Record, for a later warning, that this replica has unexpectedly lost its leadership.

        A requested transfer and the leader's removal do not count, nor does a leader that never
        committed an entry.
        """
        node = self.node
        membership = self.membership
        has_seen_later_term = self.term > lost_term
        is_handed_over = has_seen_later_term and self._pending_requests.is_transferring
        if (
            not self.is_established_leader
            or is_handed_over
            or not membership.is_voter(self.replica_id)
        ):
            return
        node.lost_leaderships.record_loss(
            self.group_id,
            node.clock.monotonic_ms(),
            disk_stalled=node.disk_stalled,
            is_replaced=has_seen_later_term,
            silent_nodes=(
                voter.node_id
                for voter in (*membership.voters, *membership.old_voters)
                if voter.replica_id != self.replica_id
                and voter.replica_id not in self.core.live_peers
            ),
        )

    def _on_stepped_down(self, term: Term) -> None:
        self.is_established_leader = False
        self.sender.reset()
        self.node.liveness.remove_led_group(self.group_id)
        self._fail_pending_operations(lambda: LeadershipLost(self.group_id, term))

    def _fail_pending_operations(self, make_error: Callable[[], Exception]) -> None:
        self.node.budget.uncommitted_bytes -= self._proposals.fail(make_error)
        self._pending_requests.fail(make_error)
        failure = self._failure_error()
        self._read_rounds.fail_all(lambda: failure or self._not_leader_error())

    def _add_to_heartbeats(self) -> None:
        """Add this group, which this node leads, to the heartbeats sent to its members' nodes."""
        peer_node_ids = dict.fromkeys(replica.node_id for replica in self.membership.replicas())
        peer_node_ids.pop(self.node.node_id, None)
        self.node.liveness.add_led_group(
            self.group_id, self.term, self.replica_id, tuple(peer_node_ids)
        )
        self.update_live_peers()

    def update_live_peers(self) -> None:
        """Notify the Raft core if the set of peers whose nodes respond has changed."""
        live_peers = self.live_peers()
        if live_peers != self.core.live_peers:
            self.step(LivePeersChanged(interned(live_peers)))

    def live_peers(self) -> frozenset[ReplicaId]:
        """Return the peers whose nodes respond to heartbeats.

        Return no peers while this node's disk is stalled, so that the leader steps down.
        """
        node = self.node
        if node.disk_stalled:
            return frozenset()
        return frozenset(
            replica.replica_id
            for replica in self.membership.replicas()
            if replica.replica_id != self.replica_id
            and node.liveness.is_live_follower(replica.node_id, self.group_id)
        )

    # -- incoming messages ---------------------------------------------------------------------

    def receive(self, node_id: NodeId, message: Message) -> None:
        """Handle a Raft message from another node, except AppendEntries (see `receive_append`)."""
        if message.to != self.replica_id or not self.accepts_message_from(message.sender, node_id):
            return
        if self.is_installing and isinstance(message, TimeoutNow):
            return
        if isinstance(message, AppendEntriesResponse):
            if self.is_leader_in(message.term):
                self.sender.on_response(message)
            self.step(MessageReceived(message))
        elif isinstance(message, VoteRequest):
            self.step(MessageReceived(message, self.election_timer.is_leader_live()))
        else:
            self.step(MessageReceived(message))

    def receive_append(
        self, node_id: NodeId, message: AppendEntries, encoded_entries: bytes
    ) -> bool:
        """Validate the entries in `encoded_entries`, and handle the AppendEntries that carried them.

        Return False if the disk is behind, in which case the caller should retry the call later. Raises
        LogCorrupt if the entries are invalid.
        """
        if (
            self.failed is not None
            or message.to != self.replica_id
            or not self.accepts_message_from(message.sender, node_id)
        ):
            return True
        if message.term >= self.term:
            self.last_leader_commit = (message.term, message.commit_end)
        if self.is_installing:
            return True
        frames: tuple[bytes, ...] = ()
        if encoded_entries:
            try:
                self.log.check_room(len(encoded_entries))
            except Overloaded:
                return False
            except ReplicationError:
                return True  # The disk is full or has failed. The leader retries.
            entries, frames = self.node.codec.split(self.creation, encoded_entries)
            message = AppendEntries(
                message.sender,
                message.to,
                message.term,
                message.previous,
                message.commit_end,
                message.log_start,
                entries,
            )
        self.step(MessageReceived(message), frames)
        self.election_timer.on_append_received(message)
        return True

    def handle_leader_claim(self, node_id: NodeId, led_group: LedGroup) -> Term | None:
        """Handle a heartbeat in which a node claims to lead this Raft group.

        Return None if this replica accepts that node as its leader. Otherwise return the term to put into
        the heartbeat response that rejects the claim. That is this replica's own term, or 0 if it ignores
        the sender.
        """
        if self.core.ignores_sender(led_group.leader, led_group.term):
            return Term(0)
        if self.failed is not None or not led_group.leader:
            return self.term
        if not self.accepts_message_from(led_group.leader, node_id) or led_group.term < self.term:
            return self.term
        if self.role is Role.LEADER and led_group.term == self.term:
            return self.term
        self.step(LeaderHeartbeatReceived(led_group.leader, led_group.term))
        return None if self.election_timer.rely_on_heartbeats(node_id, led_group) else self.term

    def on_higher_term_seen(self, term: Term) -> None:
        """Handle a report that a peer's replica is in a later term."""
        if term > self.term:
            self.step(HigherTermSeen(term))

    # -- rounds --------------------------------------------------------------------------------

    def begin_election(self) -> None:
        """Start an election, as when the election timeout passes without a leader."""
        self.node.counters.elections_started += 1
        self.update_live_peers()
        self.step(ElectionTimeout())
        self.election_timer.on_campaign_started()

    def send_commit_position(self) -> None:
        self.step(CommitFlush())

    def retry_unanswered(self, now_ms: float) -> bool:
        if self.role is not Role.LEADER or self.failed is not None:
            return False
        self._read_rounds.retry()
        return self.sender.retry_unanswered(now_ms) or bool(self._read_rounds)

    def on_log_installed(self) -> None:
        """Notify the Raft core and the observers that a snapshot install has replaced the log."""
        self.node.counters.installs_received += 1
        self._queue_notification(lambda observer: observer.on_log_replaced())
        log = self.log
        # A forced recovery may have lost entries that were committed here.
        self.commit_end = min(self.commit_end, log.end.end)
        self.step(
            LogInstalled(
                log.start,
                log.end,
                tuple(log.terms),
                tuple(log.memberships),
                tuple(log.log_starts),
            )
        )

    # -- stopping ------------------------------------------------------------------------------

    def stop(self, error: Exception | None) -> None:
        """Stop the replica. Pending operations fail because of `error`, or with LeadershipLost."""
        if self.failed is not None:
            return
        was_leader = self.role is Role.LEADER
        term = self.term
        self.failed = error or StorageFailed(f"group {self.group_id}", "the group was stopped")
        self.role = Role.FOLLOWER
        self.leader_replica = None
        self.is_established_leader = False
        if was_leader:
            self.node.liveness.remove_led_group(self.group_id)
        self.election_timer.stop()
        self._held_messages.clear()
        self.sender.reset()
        self.node.budget.release_unsynced_bytes(sum(size for _, size in self._unsynced_appends))
        self._unsynced_appends.clear()
        self.node.outstanding_writes.forget(self.group_id)
        failure = None if error is None else self._failure_error()
        self._fail_pending_operations(lambda: failure or LeadershipLost(self.group_id, term))
        self._pending_requests.fail_leadership_waiters(
            failure or LeadershipLost(self.group_id, term)
        )
        self._queue_notification(
            lambda observer: observer.on_role_changed(Role.FOLLOWER, term, None)
        )
        if not self._is_notifying_observers:
            self._notify_observers()
