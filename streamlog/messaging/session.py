"""The interface between the messaging core and a protocol adapter.

An adapter decodes bytes and keeps the state of its protocol. It must do the following:

1. Open one session for each connection after its login, and close it when the connection ends.
2. Check `flow.may_publish` after reading from the connection, and before publishing what was read. If it
   is false, stop reading and wait with `flow.wait_until_may_publish`.
3. Wait for `ChannelPublisher.wait_until_stored` before an operation that must see a channel's earlier messages.
4. Call `flow.set_writable` when the connection's output fills up or drains.

Any coroutine may be cancelled. One that fails with a retriable error has already been retried for a
minute.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Protocol

from replication.ports import IncomingCall
from streamlog.messaging.connection.browsing import browse
from streamlog.messaging.connection.channel import FetchedMessage, MessagingChannel
from streamlog.messaging.connection.definitions import QueueCounts, VirtualHostOperations
from streamlog.messaging.connection.endpoints import ImplicitDestinations, SubscriptionOptions
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.lists.lists import RedisLists
from streamlog.messaging.connection.lists.pop import ListPop
from streamlog.messaging.connection.lists.queues import ListEnd
from streamlog.messaging.connection.live_subscriber import LiveSubscriber
from streamlog.messaging.connection.locked_session import LockedSession, list_sessions
from streamlog.messaging.connection.locks import MessageLock, MessageLocks
from streamlog.messaging.connection.mqtt.connection import (
    ConnectOptions,
    HubConnection,
    HubConnectionListener,
    LastWill,
    SubscribeOptions,
)
from streamlog.messaging.connection.mqtt.inbox import MqttDelivery
from streamlog.messaging.connection.schedules import MessageScheduler
from streamlog.messaging.connection.streams.group_reading import ClaimOptions, StreamGroupReader
from streamlog.messaging.connection.streams.groups import (
    GroupNotFound,
    StreamGroupHandle,
    describe_stream_groups,
)
from streamlog.messaging.connection.streams.reading import (
    STREAMS_MAX,
    StreamCursor,
    StreamReplyReader,
)
from streamlog.messaging.connection.streams.streams import RedisStreams
from streamlog.messaging.connection.subscription import (
    ChannelConsumer,
    ChannelListener,
    QueuePosition,
)
from streamlog.messaging.connection.transaction import CommitBundle
from streamlog.messaging.connection.transaction_parts import PartlyStored
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.transport.link import SettleOutcome
from streamlog.messaging.transport.live_routes import LiveSubscription
from streamlog.messaging.transport.stream import StreamTrim, TopicStream
from streamlog.messaging.transport.stream_entries import FIRST_ID, LAST_ID, EntryId, StreamEntry
from streamlog.messaging.transport.stream_writer import PendingAddition
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.messaging.v1.links_pb2 import Browsed
from streamlog.model.cluster_version import VERSION_WITH_MQTT, VERSION_WITH_STREAMS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXACT, GLOB, WORDS, CatalogQueue

__all__ = [
    "EXACT",
    "GLOB",
    "WORDS",
    "ChannelConsumer",
    "ChannelListener",
    "CommitBundle",
    "ConnectOptions",
    "DecodedMessage",
    "FetchedMessage",
    "FlowControl",
    "HubConnection",
    "HubConnectionListener",
    "ImplicitDestinations",
    "LastWill",
    "ListEnd",
    "ListPop",
    "LiveSubscriber",
    "LiveSubscription",
    "MessagingChannel",
    "MessagingSession",
    "MqttDelivery",
    "QueueCounts",
    "SessionFactory",
    "SettleOutcome",
    "SubscribeOptions",
    "SubscriptionOptions",
]  # fmt: skip
__all__ += ["Browsed", "MessageLock", "MessageScheduler", "QueuePosition", "browse"]
__all__ += [
    "FIRST_ID",
    "LAST_ID",
    "STREAMS_MAX",
    "EntryId",
    "PendingAddition",
    "StreamCursor",
    "StreamEntry",
    "StreamReplyReader",
    "StreamTrim",
    "TopicStream",
]  # fmt: skip
__all__ += [
    "ClaimOptions",
    "GroupNotFound",
    "StreamGroupHandle",
    "StreamGroupReader",
    "describe_stream_groups",
]
__all__ += ["LockedSession", "PartlyStored", "list_sessions"]

STOPPING_MESSAGE: Final = "the node is stopping"
CLOSED_BY_OPERATOR: Final = "closed by an operator"
"""The beginning of the error message when an operator closes a client's connection.

Protocols that have their own code for this case, or for STOPPING_MESSAGE, recognize it by the text.
"""


class SessionFactory(Protocol):
    """The interface by which a protocol adapter opens sessions on its node's messaging core."""

    is_stopping: bool
    """Whether the node has begun to stop gracefully."""

    async def open_session(
        self,
        call: IncomingCall,
        vhost: str,
        connection_details: Mapping[str, str],
        on_closed_by_server: Callable[[StreamlogError], None],
    ) -> MessagingSession:
        """Open a session. Raises StreamlogError, such as UNKNOWN_VIRTUAL_HOST.

        Args:
            call: The connection, with its user's principal and permit.
            vhost: The virtual host.
            connection_details: What operators see of the connection: "protocol", "name" and "client".
            on_closed_by_server: Called if the core closes the session. The adapter then closes the connection.
        """
        ...

    def listener_addresses(self, listener: str) -> list[str]:
        """Return the nodes' addresses for a listener's name. A stopping node leaves out its own."""
        ...

    async def has_vhost(self, name: str) -> bool:
        """Return whether a virtual host exists. Raises StreamlogError."""
        ...


class MessagingSession(VirtualHostOperations):
    """One client's connection to a virtual host."""

    def __init__(
        self,
        core: MessagingCore,
        sessions: dict[int, MessagingSession],
        call: IncomingCall,
        vhost: str,
        details: Mapping[str, str],
        on_end: Callable[[StreamlogError], None],
    ) -> None:
        super().__init__(core, call, vhost)
        self.id = core.random.getrandbits(63) + 1
        self.details = details
        self._on_end = on_end
        self.opened_at_ms = core.clock.wall_ms()
        self.channels: dict[MessagingChannel, None] = {}
        self.hub_connection: HubConnection | None = None
        self._lists: RedisLists | None = None
        self.live_subscriber: LiveSubscriber | None = None
        self.on_stopping: Callable[[], None] | None = None
        """A callback that warns the client when the node begins to stop, so that it can move."""
        self._node_sessions = sessions
        self.flow = FlowControl(core, self.guard, self._refresh_credit)
        self.locks = MessageLocks(core, self.guard)
        self.streams = RedisStreams(core, vhost, self.guard, self.flow)

    def open_channel(self, listener: ChannelListener) -> MessagingChannel:
        """Open a channel on this connection, on which the client can publish and consume.

        `listener` gets the channel's deliveries and publisher confirms.
        """
        self.channels[channel := MessagingChannel(self, self.flow, self.channels, listener)] = None
        return channel

    async def connect_to_hub(
        self, client_id: str, listener: HubConnectionListener, options: ConnectOptions
    ) -> HubConnection:
        """Begin or resume an MQTT session at its hub. Call this once for each connection."""
        self.core.require_version("MQTT clients", VERSION_WITH_MQTT)
        hub_connection = self.hub_connection = HubConnection(self, self.flow, listener, self.end)
        try:
            await hub_connection.connect(client_id, options)
        except BaseException:
            hub_connection.leave()
            raise
        return hub_connection

    def open_live_subscriber(self, on_ready: Callable[[], None]) -> LiveSubscriber:
        """Create the connection's Redis or NATS subscriber. Call this once. Raises StreamlogError."""
        self.core.require_version("Redis and NATS clients", VERSION_WITH_STREAMS)
        self.live_subscriber = LiveSubscriber(self, self.flow, on_ready, self.end)
        return self.live_subscriber

    @property
    def lists(self) -> RedisLists:
        """The virtual host's queues as Redis lists. Raises StreamlogError."""
        if self._lists is None:
            self.core.require_version("Redis clients", VERSION_WITH_STREAMS)
            self._lists = RedisLists(self, self.flow, self.open_channel)
        return self._lists

    def _refresh_credit(self) -> None:
        if self.live_subscriber is not None:
            self.live_subscriber.wake()
        if self.hub_connection is not None:
            self.hub_connection.wake()
        for channel in list(self.channels):
            channel.refresh_credit()

    # Closing.

    def close(self) -> None:
        """Close the channels, send the will, and delete the exclusive queues. This may be repeated."""
        self._lists = self.on_stopping = None
        if self._node_sessions.pop(self.id, None) is None:
            return
        self.flow.close()
        if self.live_subscriber is not None:
            self.live_subscriber.close()
        hub_connection = self.hub_connection
        self.hub_connection = None
        if hub_connection is not None:
            hub_connection.leave(send_will=True)
        for channel in list(self.channels):
            channel.close()
        for queue in self._exclusive_queues():
            self.core.hosts.delete_in_background(queue)

    async def close_and_wait(self) -> None:
        """Close the session, and wait until its effects are visible to other connections.

        Its messages and settlements are then committed, and its exclusive queues are deleted.
        """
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
        if self.id in self._node_sessions:
            self.close()
            self._on_end(error)

    def _exclusive_queues(self) -> list[CatalogQueue]:
        topology = self.core.mirror.topology
        entries = map(topology.entries.get, topology.dependent_keys("session", self.id))
        return [entry for entry in entries if isinstance(entry, CatalogQueue)]
