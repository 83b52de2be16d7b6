"""The interface between the messaging core and a protocol adapter.

An adapter decodes bytes and keeps the state of its protocol. It must do the following:

1. Open one session for each connection after its login, and close it when the connection ends.
2. Check `flow.may_publish` after reading from the connection, and before publishing what was read. If it
   is false, stop reading and wait with `flow.until_may_publish`.
3. Wait for `Publisher.until_stored` before an operation that must see a channel's earlier messages.
4. Call `flow.set_writable` when the connection's output fills up or drains.

Any coroutine may be cancelled. One that fails with a retriable error has already been retried for a
minute.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Protocol

from replication.ports import Call
from streamlog.messaging.browsing import browse
from streamlog.messaging.channel import Channel, Got
from streamlog.messaging.core import Core
from streamlog.messaging.definitions import Definitions, QueueCounts
from streamlog.messaging.endpoints import Endpoints, Interest
from streamlog.messaging.flow import Flow
from streamlog.messaging.held_session import HeldSession, list_sessions
from streamlog.messaging.hub.client import Client, ClientListener, Filter, Terms, Will
from streamlog.messaging.hub.inbox import Delivery
from streamlog.messaging.hub.uplink import Message
from streamlog.messaging.link import Outcome
from streamlog.messaging.lists.lists import Lists
from streamlog.messaging.lists.pop import Pop
from streamlog.messaging.lists.queues import End
from streamlog.messaging.live.routes import LiveSubscription
from streamlog.messaging.live.subscriber import Subscriber
from streamlog.messaging.locks import Lock, Locks
from streamlog.messaging.schedules import Schedules
from streamlog.messaging.streams.entries import FIRST_ID, LAST_ID, Entry, EntryId
from streamlog.messaging.streams.group_reading import Claim, GroupReading
from streamlog.messaging.streams.groups import Group, NoGroup, groups_of
from streamlog.messaging.streams.reading import STREAMS_MAX, Cursor, Reading
from streamlog.messaging.streams.stream import Stream, Trim
from streamlog.messaging.streams.streams import Streams
from streamlog.messaging.subscription import Listener, Position, Subscription
from streamlog.messaging.transactions.bundle import Bundle
from streamlog.messaging.transactions.parts import PartlyStored
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.messaging.v1.links_pb2 import Browsed
from streamlog.model.cluster_version import DEVICES, STREAMS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXACT, GLOB, WORDS, Queue

__all__ = [
    "EXACT", "GLOB", "WORDS",
    "Bundle", "Channel", "Client", "ClientListener", "Delivery", "End", "Endpoints", "Filter", "Got", "Interest",
    "Listener", "LiveSubscription", "Message", "Outcome", "Pop", "QueueCounts", "Session", "Sessions",
    "Subscriber", "Subscription", "Terms", "Will",
]  # fmt: skip
__all__ += ["Browsed", "Lock", "Position", "Schedules", "browse"]
__all__ += [
    "FIRST_ID", "LAST_ID", "STREAMS_MAX", "Cursor", "Entry", "EntryId", "Reading", "Stream", "Trim",
]  # fmt: skip
__all__ += ["Claim", "Group", "GroupReading", "NoGroup", "groups_of"]
__all__ += ["HeldSession", "PartlyStored", "list_sessions"]

STOPPING: Final = "the node is stopping"
CLOSED_BY_OPERATOR: Final = "closed by an operator"
"""The beginning of the error message when an operator closes a session.

Protocols that have a code for this case, or for STOPPING, recognize it by the text.
"""


class Sessions(Protocol):
    """The interface by which a protocol adapter opens sessions on its node's messaging core."""

    is_stopping: bool
    """Whether the node has begun to stop gracefully."""

    async def open(
        self,
        call: Call,
        vhost: str,
        details: Mapping[str, str],
        on_end: Callable[[StreamlogError], None],
    ) -> Session:
        """Open a session. Raises StreamlogError, such as UNKNOWN_VIRTUAL_HOST.

        Args:
            call: The connection, with its user's principal and permit.
            vhost: The virtual host.
            details: What operators see of the connection: "protocol", "name" and "client".
            on_end: Called if the core closes the session. The adapter then closes the connection.
        """
        ...

    def addresses(self, listener: str) -> list[str]:
        """Return the nodes' addresses for a listener's name. A stopping node leaves out its own."""
        ...

    async def has_vhost(self, name: str) -> bool:
        """Return whether a virtual host exists. Raises StreamlogError."""
        ...


class Session(Definitions):
    """One client's connection to a virtual host."""

    def __init__(
        self,
        core: Core,
        sessions: dict[int, Session],
        call: Call,
        vhost: str,
        details: Mapping[str, str],
        on_end: Callable[[StreamlogError], None],
    ) -> None:
        super().__init__(core, call, vhost)
        self.id, self.details, self._on_end = core.random.getrandbits(63) + 1, details, on_end
        self.opened_at_ms = core.clock.wall_ms()
        self.channels: dict[Channel, None] = {}
        self.client: Client | None = None
        self._lists: Lists | None = None
        self.live: Subscriber | None = None
        self.on_stopping: Callable[[], None] | None = None
        """A callback that warns the client when the node begins to stop, so that it can move."""
        self._sessions, self.flow = sessions, Flow(core, self.guard, self._review_credit)
        self.locks = Locks(core, self.guard)
        self.streams = Streams(core, vhost, self.guard, self.flow)

    def channel(self, listener: Listener) -> Channel:
        """Open a channel."""
        self.channels[channel := Channel(self, self.flow, self.channels, listener)] = None
        return channel

    async def connect(self, client_id: str, listener: ClientListener, terms: Terms) -> Client:
        """Begin or resume an MQTT session at its hub. Call this once for each connection."""
        self.core.require_version("MQTT clients", DEVICES)
        client = self.client = Client(self, self.flow, listener, self.end)
        try:
            await client.connect(client_id, terms)
        except BaseException:
            client.leave()
            raise
        return client

    def subscriber(self, ready: Callable[[], None]) -> Subscriber:
        """Create the connection's Redis or NATS subscriber. Call this once. Raises StreamlogError."""
        self.core.require_version("Redis and NATS clients", STREAMS)
        self.live = Subscriber(self, self.flow, ready, self.end)
        return self.live

    @property
    def lists(self) -> Lists:
        """The virtual host's queues as Redis lists. Raises StreamlogError."""
        if self._lists is None:
            self.core.require_version("Redis clients", STREAMS)
            self._lists = Lists(self, self.flow, self.channel)
        return self._lists

    def _review_credit(self) -> None:
        if self.live is not None:
            self.live.wake()
        if self.client is not None:
            self.client.wake()
        for each in list(self.channels):
            each.review_credit()

    # Closing.

    def close(self) -> None:
        """Close the channels, send the will, and delete the exclusive queues. This may be repeated."""
        self._lists = self.on_stopping = None
        if self._sessions.pop(self.id, None) is None:
            return
        self.flow.close()
        if self.live is not None:
            self.live.close()
        client, self.client = self.client, None
        if client is not None:
            client.leave(send_will=True)
        for channel in list(self.channels):
            channel.close()
        for queue in self._exclusive_queues():
            self.core.hosts.delete_soon(queue)

    async def close_and_wait(self) -> None:
        """Close the session, and wait until every other connection would see all that it did."""
        channels = list(self.channels)
        for channel in channels:
            channel.close()
        for channel in channels:
            await channel.flush()
        queues = self._exclusive_queues()
        self.close()
        for queue in queues:
            await self.core.mirror.execute(ACTION_DELETE, queue)

    def end(self, error: StreamlogError) -> None:
        """Close the session from the server's side, and report the error to the protocol adapter."""
        if self.id in self._sessions:
            self.close()
            self._on_end(error)

    def _exclusive_queues(self) -> list[Queue]:
        topology = self.core.mirror.topology
        entries = map(topology.entries.get, topology.children("session", self.id))
        return [each for each in entries if isinstance(each, Queue)]
