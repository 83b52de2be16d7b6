"""Passes events to one replica's Raft core, and carries out the effects that the core returns.

Effects are instructions such as to write an entry or to send a message. No other code interprets
them.

An event that arises while effects are being carried out is queued until they are done. Observers
are notified only after all effects of an event, so an observer that proposes, for example, finds
the log and the core consistent.

The driver carries out effects in order, and sends a message only when the write that it names is
durable. The disk is checked for space before the core assigns positions to an entry. An exception
during the effects (a bug or a damaged log) stops the group, because the log and the core may then
disagree.

A replica's queues, here and in other modules, are lists. A node has thousands of them, nearly all
empty, and an empty deque takes 760 bytes.

The subclass `RaftGroup` handles the effects that concern roles and requests.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import assert_never

from replication.errors import InvariantViolation, raise_violation
from replication.group import GroupObserver
from replication.interning import VALUES_MAX
from replication.log import EntryDraft, ReplicaLog
from replication.multiraft.context import NodeContext
from replication.multiraft.entry_sender import EntrySender
from replication.multiraft.held_messages import MessagesAwaitingFsync
from replication.raft.effects import (
    AppendControl,
    AppendProposal,
    AppendReceived,
    BeginInstall,
    CommitAdvanced,
    Effect,
    LeadershipEstablished,
    LogStartCommitted,
    LogStartMoved,
    MembershipChanged,
    MembershipChangeRejected,
    NotifyCommit,
    PersistHardState,
    ReadReady,
    ReadRefused,
    Role,
    RoleChanged,
    Send,
    SendEntries,
    TruncateLog,
)
from replication.raft.events import Event, MessageReceived, WriteCompleted
from replication.raft.messages import AppendEntries, Message
from replication.raft.replica import RaftReplica
from replication.types import (
    METADATA_GROUP,
    EntryMeta,
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    Position,
    ReplicaId,
    Term,
    WriteSequence,
)

_NON_MEMBER_SENDERS_MAX = 64
"""The most replicas outside a Raft group's membership whose node ids are remembered for replies."""

Frames = tuple[bytes, ...]


class ReplicaDriver(ABC):
    """Connects the Raft core of one replica to its log and to the network.

    Invariant: `role`, `term`, `leader_replica` and `commit_end` reflect the effects carried out so far,
    in order. `_last_write` numbers the core's newest write, and `_last_durable_write` its newest
    durable write, so `_last_write >= _last_durable_write`.
    """

    # With more than 30 attributes, Python would give each replica a dict of 1.6 kB.
    __slots__ = (
        "_held_messages",
        "_is_control_proposal",
        "_is_notifying_observers",
        "_last_durable_write",
        "_last_write",
        "_nodes",
        "_non_member_nodes",
        "_notifications",
        "_observers",
        "_proposed_entries",
        "_queued_events",
        "_stepping",
        "_unsynced_appends",
        "commit_end",
        "core",
        "creation",
        "failed",
        "group_id",
        "install_progress",
        "is_established_leader",
        "leader_replica",
        "log",
        "membership",
        "node",
        "replica_id",
        "role",
        "sender",
        "term",
    )

    def __init__(self, log: ReplicaLog, node: NodeContext) -> None:
        self.node = node
        self.log = log
        self.creation: GroupCreation = log.creation
        self.group_id: GroupId = log.creation.group_id
        self.replica_id: ReplicaId = log.creation.local_replica_id
        self.role = Role.FOLLOWER
        self.term: Term = log.hard_state.term
        self.leader_replica: ReplicaId | None = None
        self.is_established_leader = False
        self.commit_end: Position = log.start.end
        self.failed: Exception | None = None
        self.install_progress: dict[ReplicaId, Position] = {}
        """For each running snapshot install, the end of the entries sent so far."""
        self.core = RaftReplica(
            self.replica_id,
            log.hard_state,
            log.start,
            log.end,
            log.terms,
            log.memberships,
            log.needs_install,
            node.settings.raft_limits(),
            log.log_starts,
            log.lost,
        )
        self.membership: Membership = self.core.membership
        self.sender = EntrySender(self)
        self._nodes: Mapping[ReplicaId, NodeId] = {}
        self._non_member_nodes: dict[ReplicaId, NodeId] = {}
        self._remember_members()
        self._last_write = WriteSequence(0)
        self._last_durable_write = WriteSequence(0)
        self._held_messages = MessagesAwaitingFsync()
        self._unsynced_appends: list[tuple[WriteSequence, int]] = []
        self._is_control_proposal = False
        """Whether `_proposed_entries` is one control entry, rather than batches of records."""
        self._proposed_entries: Sequence[EntryDraft] = ()
        self._queued_events: list[tuple[Event, Frames]] = []
        self._stepping = False
        self._observers: list[GroupObserver] = []
        self._notifications: list[Callable[[GroupObserver], None]] = []
        self._is_notifying_observers = False

    # -- stepping ------------------------------------------------------------------------------

    def step(self, event: Event, frames: Frames = ()) -> None:
        """Pass an event to the Raft core, and carry out the effects that the core returns.

        If the effects of an earlier event are still being carried out, this event is queued behind it.
        """
        if self.failed is not None:
            return
        self._queued_events.append((event, frames))
        if self._stepping:
            return
        self._stepping = True
        on_step = self.node.on_step
        try:
            while self._queued_events:
                event, frames = self._queued_events.pop(0)
                if on_step is not None:
                    on_step(event)
                for effect in self.core.step(event):
                    self._carry_out_effect(effect, event, frames)
        except Exception as error:  # The replica must not continue after a partial step.
            self._queued_events.clear()
            self.node.on_group_failed(self.group_id, error)
        finally:
            self._stepping = False
        if self._notifications and not self._is_notifying_observers:
            self._notify_observers()

    def _carry_out_effect(self, effect: Effect, event: Event, frames: Frames) -> None:
        match effect:
            case Send():
                self._send_or_await_fsync(effect)
            case SendEntries():
                self.sender.send(effect)
            case AppendProposal():
                self._append_proposal(effect)
            case AppendReceived():
                self._append_received(effect, event, frames)
            case CommitAdvanced():
                self.commit_end = effect.end
                self._on_commit_advanced(effect.end)
                self._queue_notification(lambda observer: observer.on_commit_advanced(effect.end))
            case NotifyCommit() if self.group_id == METADATA_GROUP:
                self.node.commit_rounds.add(self.group_id)
            case NotifyCommit():
                self.node.data_commit_rounds.add(self.group_id)
            case PersistHardState():
                self._record_write(effect.write)
                self.log.save_hard_state(effect.write, effect.state)
            case AppendControl():
                self._append_control(effect)
            case TruncateLog():
                self._record_write(effect.write)
                self.log.truncate(effect.write, effect.end)
            case RoleChanged():
                self._on_role_changed(effect)
            case LeadershipEstablished():
                self.is_established_leader = True
                self._on_leadership_established()
                self._queue_notification(
                    lambda observer: observer.on_leadership_established(effect.term)
                )
            case MembershipChanged():
                self.membership = effect.membership
                self._remember_members()
                self._on_membership_changed(effect)
                self._queue_notification(
                    lambda observer: observer.on_membership_changed(
                        effect.membership, effect.committed
                    )
                )
            case LogStartCommitted():
                self.log.log_start_committed(effect.start)
                self._on_log_start_committed(effect.start)
            case BeginInstall():
                self.node.begin_install(self.group_id, effect.to)
            case MembershipChangeRejected():
                self._on_membership_change_rejected(effect.reason)
            case ReadReady():
                self._on_read_ready(effect.context, effect.commit_end)
            case ReadRefused():
                self._on_read_refused(effect.context)
            case _:
                assert_never(effect)

    # -- writes --------------------------------------------------------------------------------

    def _record_write(self, write_sequence: WriteSequence) -> None:
        if write_sequence != self._last_write + 1:
            raise_violation(
                "writes are numbered without gaps",
                group_id=self.group_id,
                write=write_sequence,
                before=self._last_write,
            )
        if self._last_write == self._last_durable_write:
            self.node.outstanding_writes.on_write_started(
                self.group_id, self.node.clock.monotonic_ms()
            )
        self._last_write = write_sequence

    def _append_proposal(self, effect: AppendProposal) -> None:
        drafts = self._proposed_entries
        self._proposed_entries = ()
        frames: list[bytes] = []
        entries: list[EntryMeta] = []
        end = effect.base
        term = effect.term
        is_control_entry = self._is_control_proposal
        for draft in drafts:
            base = end
            end = effect.end if is_control_entry else self.creation.batch_end(end, draft.span)
            frame = draft.frame(base, term, slot_bits=self.creation.slot_bits)
            frames.append(frame)
            entries.append(EntryMeta(base, end, term, len(frame), is_control_entry))
        if not drafts or end != effect.end:
            raise InvariantViolation(f"group {self.group_id}: {effect} answers no proposal")
        size_bytes = sum(map(len, frames))
        if effect.send_to:  # The followers can work while this node stores the entries.
            self.sender.send_proposal(effect, b"".join(frames))
        self._record_write(effect.write)
        self.log.append(effect.write, frames, entries)
        self.sender.record_appended(EntryMeta(effect.base, end, term, size_bytes))
        self._on_proposal_appended(effect, size_bytes)

    def _append_control(self, effect: AppendControl) -> None:
        body = effect.body
        draft = self.node.codec.control(self.creation, body, self.node.clock.wall_ms())
        frame = draft.frame(effect.base, effect.term, slot_bits=self.creation.slot_bits)
        entry = EntryMeta(
            effect.base,
            Position(effect.base + 1),
            effect.term,
            len(frame),
            control=True,
            membership=body if isinstance(body, Membership) else None,
            log_start=body.start if isinstance(body, LogStartMoved) else None,
        )
        self._record_write(effect.write)
        self.log.append(effect.write, (frame,), (entry,))
        self.sender.record_appended(entry)

    def _append_received(self, effect: AppendReceived, event: Event, frames: Frames) -> None:
        message = event.message if isinstance(event, MessageReceived) else None
        if not isinstance(message, AppendEntries) or len(frames) != len(message.entries):
            raise InvariantViolation(f"group {self.group_id}: {effect} answers no AppendEntries")
        new_frames = frames[effect.first :]
        entries = message.entries[effect.first :]
        self._record_write(effect.write)
        self.log.append(effect.write, new_frames, entries)
        size_bytes = sum(map(len, new_frames))
        self._unsynced_appends.append((effect.write, size_bytes))
        self.node.budget.add_unsynced_bytes(size_bytes)

    def on_write_completed(self, write_sequence: WriteSequence) -> None:
        """Handle the fsync of this write and all earlier ones, and send the messages that awaited it."""
        if self.failed is not None or write_sequence <= self._last_durable_write:
            return
        self._last_durable_write = write_sequence
        self.node.outstanding_writes.on_write_completed(
            self.group_id,
            self.node.clock.monotonic_ms(),
            all_durable=write_sequence >= self._last_write,
        )
        unsynced_appends = self._unsynced_appends
        synced_count = bisect_left(unsynced_appends, (write_sequence + 1,))
        for _, size_bytes in unsynced_appends[:synced_count]:
            self.node.budget.release_unsynced_bytes(size_bytes)
        del unsynced_appends[:synced_count]
        self._held_messages.release(write_sequence, self.term, self._send_now)
        self.step(WriteCompleted(write_sequence))

    # -- messages ------------------------------------------------------------------------------

    def _send_or_await_fsync(self, effect: Send) -> None:
        if effect.after <= self._last_durable_write:
            self._send_now(effect.message)
        else:
            self._held_messages.hold(effect.after, effect.message)

    def _send_now(self, message: Message) -> None:
        node_id = self.node_of(message.to)
        if node_id is None:
            return
        if isinstance(message, AppendEntries):
            self.sender.send_empty(message, node_id)
        else:
            self.node.peers.send(node_id, self.group_id, message)

    def node_of(self, replica_id: ReplicaId) -> NodeId | None:
        """Return the node that hosts a replica, as the membership or the replica's own messages say."""
        node_id = self._nodes.get(replica_id)
        return self._non_member_nodes.get(replica_id) if node_id is None else node_id

    def accepts_message_from(self, sender: ReplicaId, node_id: NodeId) -> bool:
        """Return whether to accept a message of the replica `sender` that arrived from `node_id`.

        A member's message must come from that member's node. A non-member's is accepted from any node,
        which is remembered for the reply.
        """
        member_node_id = self._nodes.get(sender)
        if member_node_id is not None:
            return member_node_id == node_id
        if self._non_member_nodes.get(sender) != node_id:
            if len(self._non_member_nodes) >= _NON_MEMBER_SENDERS_MAX:
                del self._non_member_nodes[next(iter(self._non_member_nodes))]
            self._non_member_nodes[sender] = node_id
        return True

    def _remember_members(self) -> None:
        self._nodes = _node_by_replica(self.membership)
        self.node.on_members_changed(self.group_id, self.membership)

    # -- observers -----------------------------------------------------------------------------

    def add_observer(self, observer: GroupObserver) -> None:
        """Register an observer, which is notified of all later changes."""
        self._observers.append(observer)

    def _queue_notification(self, notify: Callable[[GroupObserver], None]) -> None:
        if self._observers:
            self._notifications.append(notify)

    def _notify_observers(self) -> None:
        """Deliver the queued notifications to the observers, in order.

        If an observer causes a further notification, that one is queued behind the others.
        """
        self._is_notifying_observers = True
        try:
            while self._notifications:
                notify = self._notifications.pop(0)
                for observer in self._observers:
                    notify(observer)
        finally:
            self._is_notifying_observers = False

    # -- implemented by Group ------------------------------------------------------------------

    @property
    @abstractmethod
    def leader(self) -> NodeId | None:
        """The leader's node, if it is known."""

    @abstractmethod
    def send_commit_position(self) -> None:
        """Send the commit position to the followers."""

    @abstractmethod
    def retry_unanswered(self, now_ms: float) -> bool:
        """Repeat unanswered requests, and return whether any response is still outstanding."""

    @abstractmethod
    def stop(self, error: Exception | None) -> None:
        """Stop the replica."""

    @abstractmethod
    def is_leader_in(self, term: Term) -> bool:
        """Return whether this replica still leads in `term`."""

    @abstractmethod
    def _on_role_changed(self, effect: RoleChanged) -> None: ...

    @abstractmethod
    def _on_leadership_established(self) -> None: ...

    @abstractmethod
    def _on_commit_advanced(self, end: Position) -> None: ...

    @abstractmethod
    def _on_proposal_appended(self, effect: AppendProposal, size_bytes: int) -> None: ...

    @abstractmethod
    def _on_membership_changed(self, effect: MembershipChanged) -> None: ...

    @abstractmethod
    def _on_log_start_committed(self, start: Position) -> None: ...

    @abstractmethod
    def _on_membership_change_rejected(self, reason: str) -> None: ...

    @abstractmethod
    def _on_read_ready(self, read_round_id: int, commit_end: Position) -> None: ...

    @abstractmethod
    def _on_read_refused(self, read_round_id: int) -> None: ...


@lru_cache(VALUES_MAX)
def _node_by_replica(membership: Membership) -> Mapping[ReplicaId, NodeId]:
    """Map each member's replica id to its node. Groups with equal members share the cached result."""
    return {replica.replica_id: replica.node_id for replica in membership.replicas()}
