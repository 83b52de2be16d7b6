"""Heartbeats, leader announcements and snapshot install messages, and their handler."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from replication.group import MembershipClaim
from replication.raft.messages import AppendEntries, Message
from replication.types import (
    DirectoryId,
    GroupId,
    LogPosition,
    Membership,
    NodeId,
    Offset,
    PeerJournalPosition,
    Position,
    ReplicaId,
    Term,
    value_object,
)


@value_object
class LedGroup:
    """A Raft group that the sender of a heartbeat leads, with the term and the leader's replica id.

    A heartbeat response uses the same type to reject such a claim. There, `leader` is 0, and `term` is
    the responding replica's own term, or 0 if the node has no replica of the group.
    """

    group_id: GroupId
    term: Term
    leader: ReplicaId = ReplicaId(0)


@value_object
class ReportCursor:
    """Tells a controller which live nodes and leaders a node already knows from its earlier reports.

    The cursor is valid only for the controller process with the id `boot_id`.
    """

    boot_id: int
    live_hash: int
    """The hash of the known list of live nodes, or 0 to ask for the list."""
    leaders_end: int
    """How many of the controller's numbered leader changes the node already knows.

    The controller's next report continues from this position.
    """


@value_object
class ClusterReport:
    """A controller's news on live nodes, new leaders and the time, sent in a heartbeat response.

    See `replication.multiraft.reports`.
    """

    cursor: ReportCursor
    live_node_ids: tuple[NodeId, ...]
    """The controller and the nodes it is in contact with. Empty if the receiver knows the list."""
    leaders: bytes
    """The leader changes that the receiver does not know yet, as packed (group id, term, node id).

    `replication.multiraft.directory` defines the format.
    """
    time_ms: int
    """The cluster time in Unix milliseconds, or 0 if it is not confirmed."""


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """One heartbeat for all Raft groups that the sender leads and that have a replica on the receiver.

    `groups` lists them all. It is None if only the list's version, hash and recent `changes` are sent.
    """

    boot_id: int
    set_version: int
    set_hash: int
    groups: tuple[LedGroup, ...] | None
    sent_ms: int = 0
    """The sender's elapsed-time clock, in milliseconds, when it sent the heartbeat.

    The response echoes it, so that the sender can measure the round trip and compare clocks.
    """
    durable_lsn: int = 0
    """The durable position of the sender's journal, or 0 if the sender does not report it."""
    changes: tuple[LedGroup, ...] = ()
    """The changes to the list of groups that the sender leads, since the receiver last confirmed it.

    An item with term 0 removes its group from the list.
    """
    spare: bool = False
    """Whether the sender could do without exchanging heartbeats with the receiver.

    If so, this heartbeat is no reason for the receiver to keep the sender as a neighbour.
    """
    cursor: ReportCursor | None = None


@dataclass(frozen=True, slots=True)
class HeartbeatAnswer:
    """The response to a heartbeat.

    An `agreed_set_version` of 0 asks for the whole list of the groups that the heartbeat's sender
    leads. `refused` lists the groups in which the responding node does not accept that leader and term.
    """

    boot_id: int
    agreed_set_version: int
    refused: tuple[LedGroup, ...] = ()
    sent_ms: int = 0
    """The send time that the heartbeat carried, echoed so that its sender can measure the round trip."""
    wall_ms: int = 0
    """The responder's own clock in Unix milliseconds, or 0 if its version does not report it."""
    report: ClusterReport | None = None


@value_object
class Announcement:
    """A notification that node `leader` leads the Raft group in `term`. It is not persisted."""

    group_id: GroupId
    term: Term
    leader: NodeId


@dataclass(frozen=True, slots=True)
class InstallBegin:
    """The first message of a snapshot install. See proto/replication/v1/peer_service.proto."""

    group_id: GroupId
    sender: ReplicaId
    to: ReplicaId
    term: Term
    install_id: int
    start: LogPosition
    end: Position
    membership: Membership
    log_state: bytes
    snapshot_bytes: int | None
    """The size of the snapshot, or None for a log without a snapshot."""
    unconfirmed: bool = False
    """Whether the sender has not yet committed an entry of its own term.

    Earlier leaders may then have committed entries beyond the end of the copied log.
    """
    history: bytes = b""
    """The manifest of the cleaned records below `start`, if the log has any."""


@dataclass(frozen=True, slots=True)
class InstallChunk:
    """One chunk of a snapshot install: part of the snapshot, or frames of the history or the log."""

    group_id: GroupId
    to: ReplicaId
    install_id: int
    snapshot: bool
    data: bytes
    last: bool
    history: bool = False


@dataclass(frozen=True, slots=True)
class InstallProgress:
    """The receiver's response during an install. `failure` is empty unless the install failed."""

    group_id: GroupId
    sender: ReplicaId
    install_id: int
    term: Term
    received_bytes: int
    done: bool = False
    end: Position = Position(0)
    failure: str = ""
    history_end: Offset = Offset(0)
    """The offset below which the receiver has the history, perhaps from an interrupted install."""


class BulkReceiver(Protocol):
    """The receiver's end of the stream of one snapshot install."""

    async def receive(self) -> InstallBegin | InstallChunk | None:
        """Return the next message, or None if the sender has finished. Raises CallFailed."""
        ...

    async def send(self, progress: InstallProgress) -> None:
        """Send a response."""
        ...


class BulkSender(Protocol):
    """The sender's end of the stream of one snapshot install."""

    async def send(self, message: InstallBegin | InstallChunk) -> None:
        """Send a message, waiting for flow control. Raises CallFailed."""
        ...

    async def receive(self) -> InstallProgress | None:
        """Return the next response, or None if the receiver ended the stream. Raises CallFailed."""
        ...

    def cancel(self) -> None:
        """Cancel the install."""
        ...


class PeerHandler(Protocol):
    """Receives everything that arrives from peers. Its synchronous methods must not block."""

    def directories_of(self, node_id: NodeId) -> tuple[DirectoryId, ...]:
        """Return the ids of the data directories in which Raft memberships place the node's replicas."""
        ...

    def boot_id_of(self, node_id: NodeId) -> int:
        """Return the boot id of the process that is now running as that node, or 0 if none is."""
        ...

    def journal_position_of(self, node_id: NodeId) -> PeerJournalPosition:
        """Return how far the node last reported its journal to be durable.

        This node sends the position back in every handshake, so that the peer notices if it has lost
        data.
        """
        ...

    def check_own_journal(self, known_position: PeerJournalPosition) -> str | None:
        """Check that this node's journal still reaches the position that a peer remembers for it.

        Return why this node must stop, or None if it may continue.
        """
        ...

    def handle_heartbeat(self, node_id: NodeId, heartbeat: Heartbeat) -> HeartbeatAnswer:
        """Handle a peer's heartbeat, and return the response."""
        ...

    def on_heartbeat_response(self, node_id: NodeId, response: HeartbeatAnswer) -> None:
        """Handle a peer's response to this node's heartbeat."""
        ...

    def on_message(self, node_id: NodeId, group_id: GroupId, message: Message) -> None:
        """Handle any Raft message other than AppendEntries."""
        ...

    def handle_append(
        self, node_id: NodeId, group_id: GroupId, message: AppendEntries, frames: bytes
    ) -> bool:
        """Handle an AppendEntries whose entries are still in `frames`, not yet validated.

        `message.entries` is empty. Return False if the disk is behind and the message should be
        offered again shortly. Raises LogCorrupt, which ends the stream.
        """
        ...

    def has_append_room(self) -> bool:
        """Return whether `wait_for_append_room` would return without waiting."""
        ...

    async def wait_for_append_room(self) -> None:
        """Wait until the node can accept more entries."""
        ...

    def on_announcement(self, announcement: Announcement) -> None:
        """Handle a leader announcement."""
        ...

    def on_peer_connected(self, node_id: NodeId) -> None:
        """Handle the opening of this node's control stream to the peer."""
        ...

    def on_peer_response(self, node_id: NodeId) -> None:
        """Handle a response of any kind on this node's control stream to the peer."""
        ...

    def on_append_stream_up(self, node_id: NodeId) -> None:
        """Handle the opening or reopening of this node's append stream to the peer."""
        ...

    def on_append_stream_lost(self, node_id: NodeId) -> None:
        """Handle a break of the append stream. Queued and in-flight messages may be lost."""
        ...

    def on_inbound_stream_lost(self, node_id: NodeId) -> None:
        """Handle the end of the peer's control stream to this node. Its process may have exited."""
        ...

    def on_handshake_refused(self, node_id: NodeId, reason: str) -> None:
        """Handle a handshake that either side refused."""
        ...

    def on_membership_claimed(self, claim: MembershipClaim) -> None:
        """Handle a peer from another cluster that counts this node as a member of that cluster.

        The peer's stream is refused.
        """
        ...

    async def receive_install(self, node_id: NodeId, install_stream: BulkReceiver) -> None:
        """Receive a snapshot install."""
        ...
