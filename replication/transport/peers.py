"""A node's connections to its peers: a link to each of its neighbours, and incoming streams.

Requests are sent on this node's own streams. A response is sent on the stream that carried its
request. A message that cannot be sent now is dropped, as on any network, and Raft retries.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, assert_never

from replication.errors import raise_violation
from replication.group import AddressBook
from replication.ports import CallFailed, Network, Random, Service, StatusCode
from replication.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    LeadershipEcho,
    LeadershipProbe,
    Message,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from replication.streams import StreamOutbox
from replication.tasks import TaskOwner
from replication.transport.identity import NodeIdentity
from replication.transport.inbound import InboundStreams
from replication.transport.link import PeerLink
from replication.transport.messages import (
    Announcement,
    BulkSender,
    Heartbeat,
    PeerHandler,
)
from replication.transport.settings import TransportSettings
from replication.types import GroupId, NodeId


class PeerLinkStatus(NamedTuple):
    """The state of this node's link to one peer, for metrics."""

    is_connected: bool
    """Whether the control stream is up."""
    queued_bytes: int
    """The size of the entries that wait for the append stream."""


class PeerConnections:
    """Sends messages to peers by node id.

    `neighbours` returns the nodes to keep links to. `handler` receives everything that arrives.
    `on_failure` is called for a programming error in a task.
    """

    def __init__(
        self,
        *,
        identity: NodeIdentity,
        network: Network,
        addresses: AddressBook,
        neighbours: Callable[[], Sequence[NodeId]],
        random: Random,
        settings: TransportSettings,
        handler: PeerHandler,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._identity = identity
        self._network = network
        self._addresses = addresses
        self._neighbours = neighbours
        self._random = random
        self._settings = settings
        self._handler = handler
        self._tasks = TaskOwner(on_failure, handles_defects=True)
        self._links: dict[NodeId, PeerLink] = {}
        self._inbound_streams = InboundStreams(
            identity, settings, handler, self._tasks, self._on_peer_contact
        )
        self._outboxes_to_flush: dict[NodeId, StreamOutbox] = {}
        """The outboxes that got a response to AppendEntries since the last `flush_responses`."""
        self._running = False

    def services(self) -> Sequence[Service]:
        """Return the services that the node must offer to its peers."""
        return (self._inbound_streams.service(),)

    def start(self) -> None:
        """Accept incoming streams and connect to every neighbour."""
        self._running = True
        self._inbound_streams.open()
        self.refresh_links()

    def refresh_links(self) -> None:
        """Connect to the nodes that `neighbours` now returns, and disconnect from all other nodes."""
        if not self._running:
            return
        neighbours = dict.fromkeys(self._neighbours())
        for node_id in [
            linked_node for linked_node in self._links if linked_node not in neighbours
        ]:
            link = self._links.pop(node_id)
            self._tasks.start(link.stop(), f"disconnect from node {node_id}")
        for node_id in neighbours:
            if node_id not in self._links and node_id != self._identity.node_id:
                link = PeerLink(
                    node_id=node_id,
                    identity=self._identity,
                    network=self._network,
                    addresses=self._addresses,
                    random=self._random,
                    settings=self._settings,
                    handler=self._handler,
                    tasks=self._tasks,
                )
                self._links[node_id] = link
                link.start()

    async def stop(self) -> None:
        """Close all streams."""
        self._running = False
        self._inbound_streams.close()
        for link in list(self._links.values()):
            await link.stop()
        await self._tasks.stop()

    def queues(self) -> dict[NodeId, PeerLinkStatus]:
        """Return, for each peer, whether it is connected and how many bytes of entries wait for it."""
        return {
            node_id: PeerLinkStatus(link.is_control_stream_up, link.appends.queued_bytes)
            for node_id, link in self._links.items()
        }

    def _on_peer_contact(self, node_id: NodeId) -> None:
        link = self._links.get(node_id)
        if link is None:
            self.refresh_links()
        else:
            link.reconnect_now()

    # -- sending -----------------------------------------------------------------------------

    def send(self, node_id: NodeId, group_id: GroupId, message: Message) -> None:
        """Send a Raft message. Use `send_entries` instead for an AppendEntries that carries entries."""
        match message:
            case VoteRequest() | TimeoutNow() | LeadershipProbe():
                link = self._links.get(node_id)
                if link is not None and link.is_control_stream_up:
                    link.control.put(group_id, message)
            case AppendEntries():
                if message.entries:
                    raise_violation("entries are sent with their frames", group_id=group_id)
                self.send_entries(node_id, group_id, message, b"")
            case VoteResponse() | LeadershipEcho():
                control_reply_outbox = self._inbound_streams.control_reply_outbox(node_id)
                if control_reply_outbox is not None:
                    control_reply_outbox.put(group_id, message)
            case AppendEntriesResponse():
                append_reply_outbox = self._inbound_streams.append_reply_outbox(node_id)
                if append_reply_outbox is not None:
                    append_reply_outbox.put(group_id, message)
                    self._outboxes_to_flush[node_id] = append_reply_outbox
            case _:
                assert_never(message)

    def send_entries(
        self,
        node_id: NodeId,
        group_id: GroupId,
        message: AppendEntries,
        frames: bytes,
        *,
        at_once: bool = False,
    ) -> None:
        """Send an AppendEntries with its entries, or drop it if the append stream to the node is down.

        With `at_once`, the message leaves before this call returns, unless other messages are being
        sent.
        """
        link = self._links.get(node_id)
        if link is not None and link.is_append_stream_up:
            link.appends.put(group_id, message, frames, at_once=at_once)

    def flush_responses(self) -> None:
        """Send the queued responses to AppendEntries without waiting for further ones."""
        while self._outboxes_to_flush:
            self._outboxes_to_flush.popitem()[1].flush()

    def can_send_entries(self, node_id: NodeId | None) -> bool:
        """Return whether the append stream to the peer is up and its queue has room."""
        link = None if node_id is None else self._links.get(node_id)
        return link is not None and link.is_append_stream_up and not link.appends.is_full

    def is_append_stream_up(self, node_id: NodeId) -> bool:
        """Return whether the append stream to the peer is up."""
        link = self._links.get(node_id)
        return link is not None and link.is_append_stream_up

    def has_room(self, node_id: NodeId) -> bool:
        """Return False if a sender must wait because the queue of entries for the peer is full.

        The result is True while the stream is down, because messages are then dropped instead of
        queued.
        """
        link = self._links.get(node_id)
        return link is None or not link.is_append_stream_up or not link.appends.is_full

    def call_when_room(self, node_id: NodeId, resume: Callable[[], None]) -> None:
        """Call `resume` once, when the queue of entries for the peer is no longer full.

        The callback is discarded if the stream breaks.
        """
        self._links[node_id].appends.call_when_room(resume)

    def send_heartbeat(self, node_id: NodeId, heartbeat: Heartbeat) -> None:
        """Queue a heartbeat ahead of all other control messages."""
        link = self._links.get(node_id)
        if link is not None and link.is_control_stream_up:
            link.control.put_heartbeat(heartbeat)

    def announce(self, announcements: Sequence[Announcement], to: NodeId | None = None) -> None:
        """Send leader announcements to all connected peers, or only to the peer `to`."""
        for node_id, link in self._links.items():
            if link.is_control_stream_up and to in {None, node_id}:
                for announcement in announcements:
                    link.control.announce(announcement)

    async def open_install_stream(self, node_id: NodeId) -> BulkSender:
        """Open a stream for one snapshot install. Raises CallFailed or TimeoutError."""
        link = self._links.get(node_id)
        if link is None:
            raise CallFailed(StatusCode.UNAVAILABLE, f"node {node_id} is not known")
        return await link.open_install_stream()
