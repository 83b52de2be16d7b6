"""Attaches one MQTT connection to the hubs that keep its session, and sends its operations there.

A session is kept by its *home* hub, unless it was created before sessions were spread over several
hubs. Shared subscriptions are kept by the central hub. A session of another hub that joins one
therefore gets a *guest* session at the central hub (ADR 77).

A session that ends with its connection keeps its other subscriptions in a *nearby* guest session, at
a hub on this node. Their messages then come straight from their publishers' nodes (ADR 80).

Invariant: all unshared subscriptions of a connection are at one hub.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.hub.mailboxes import GUEST_PACKET_IDS
from streamlog.messaging.hub.sessions import NEVER_EXPIRES
from streamlog.messaging.transport.hub_client import HubClient, NotificationReceiver, ResultCallback
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.messaging.transport.publish_order import PublishOrder
from streamlog.messaging.transport.writers import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import SessionRow
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.serving.error_mapping import from_proto

TAKEOVER_PAUSE_S: Final = 0.008
"""The first pause before a Connect is repeated while the former connection closes. It then doubles."""


class HubAttachment:
    """Connects one MQTT connection to the hubs that store its session, and sends operations there.

    Its coroutines raise StreamlogError.
    """

    def __init__(self, core: MessagingCore, flow: FlowControl, user: str) -> None:
        self._core = core
        self._flow = flow
        self.user = user
        self._hub_clients = core.hub_clients
        self.connection_number = next(core.destinations.ids)
        self.is_connected = True
        self.home_hub = core.hub_clients[CENTRAL_HUB]
        self.is_spread = False
        self.guest_hub: HubClient | None = None
        self.subscription_hub: HubClient | None = None
        """The hub of the unshared subscriptions. It is None until the first of them decides that."""
        self._make_guest_session_row: Callable[..., SessionRow] = SessionRow
        self._is_ownership_check_due: dict[HubClient, bool] = {}
        """The hubs that have not answered this connection's Connect yet.

        Each value says whether, after its answer, the hub must be asked if the connection still owns its
        session.
        """
        self.unanswered_bytes = 0
        self.publish_order: PublishOrder | None = None
        """The order of the connection's messages, if a refusal closes the connection."""

    async def connect(
        self, client: NotificationReceiver, row: SessionRow, *, clean_start: bool
    ) -> bool:
        """Create or take over a session, and return whether an existing one was resumed."""
        hub_clients = self._hub_clients
        first_attempt_ms = self._core.clock.monotonic_ms()
        get_home_hub = partial(
            hub_clients.directory.home_hub_of, row.vhost, row.user, row.client_id
        )
        await hub_clients.directory.create_hubs_if_due()
        self.is_spread = get_home_hub() != CENTRAL_HUB
        connect_to_hub = partial(
            self._connect_to_hub, client, first_attempt_ms, session=row, clean_start=clean_start
        )
        self.home_hub = hub_clients[
            CENTRAL_HUB if hub_clients.has_central_sessions else get_home_hub()
        ]
        result = await connect_to_hub(self.home_hub)
        if result.is_elsewhere:
            self.home_hub.connections.pop(self.connection_number, None)
            await retrying(partial(hub_clients.directory.partition_of, 1))
            hub_clients.has_central_sessions &= result.existed
            self.home_hub = hub_clients[get_home_hub()]
            self.is_spread = True
            result = await connect_to_hub(self.home_hub)
        self._make_guest_session_row = partial(
            SessionRow,
            vhost=row.vhost,
            user=row.user,
            client_id=row.client_id,
            roles=tuple(row.roles),
            expiry_s=NEVER_EXPIRES
            if row.expiry_s
            else 0,  # A guest must not expire before its session.
            receive_max=row.receive_max,
            ticket=result.number,
        )
        if result.existed or row.expiry_s:
            self.subscription_hub = self.home_hub
        if result.guest_key:
            await self._connect_guest_session(client, result.guest_key)
        return result.existed

    async def _connect_to_hub(
        self,
        client: NotificationReceiver,
        first_attempt_ms: float,
        hub_client: HubClient,
        **connect_fields: Any,
    ) -> pb.Result:
        """Ask one hub to give this connection its session, and return the hub's result.

        The request is repeated while the hub is still closing the session's former connection.
        """
        self.check_connected()
        hub_client.add_connection(self.connection_number, client)
        connect_fields |= {"may_wait": True, "is_spread": self.is_spread}
        self._is_ownership_check_due[hub_client] = False
        pause_s = TAKEOVER_PAUSE_S
        while (
            result := await self.call(hub_client, first_attempt_ms, connect=connect_fields)
        ).is_early:
            await asyncio.sleep(pause_s)
            pause_s *= 2
        if self._is_ownership_check_due.pop(hub_client) and not result.is_elsewhere:
            self.request_ownership_check(hub_client)
        return result

    def request_ownership_check(self, hub_client: HubClient) -> None:
        """Ask a hub to close the connection if the connection no longer owns its session.

        The hub's own notification about that may have been lost in a failover.
        """
        if hub_client in self._is_ownership_check_due:
            self._is_ownership_check_due[hub_client] = True
        else:
            hub_client.submit(pb.Operation(connection=self.connection_number, check=True))

    async def ensure_guest_session(self, client: NotificationReceiver) -> None:
        """Give the connection a guest session at the central hub, if its own session is elsewhere.

        Only the central hub keeps shared subscriptions, so a client needs a session there to join one.
        The call also raises an error if the connection has lost its session at another hub.
        """
        if self.home_hub.hub != CENTRAL_HUB:
            result = await self.call(self.home_hub, invite=True)
            if self.guest_hub is None:
                await self._connect_guest_session(client, result.guest_key)

    async def choose_subscription_hub(self, client: NotificationReceiver, qos: int) -> None:
        """Set `subscription_hub`, and give the connection a nearby guest session if that is not its home.

        With QoS 2 it is the home, which answers the client's own message before it delivers it.
        """
        if self.subscription_hub is None and qos == 2:
            self.subscription_hub = self.home_hub
        elif self.subscription_hub is None:
            hub = self._hub_clients.directory.nearby_hub_of(
                self.home_hub.hub, self._core.hub_runner.hubs
            )
            self.subscription_hub = self._hub_clients[hub]
            if self.subscription_hub is not self.home_hub:
                session = self._make_guest_session_row(is_nearby=True)
                await self._connect_to_hub(client, 0, self.subscription_hub, session=session)

    async def _connect_guest_session(self, client: NotificationReceiver, guest_key: int) -> None:
        self.guest_hub = self._hub_clients[CENTRAL_HUB]
        await self._connect_to_hub(
            client, 0, self.guest_hub, session=self._make_guest_session_row(guest_key=guest_key)
        )

    def hub_of_packet_id(self, packet_id: int) -> HubClient:
        """Return the `HubClient` for the hub that sent the delivery with this MQTT packet id."""
        if self.guest_hub and packet_id in GUEST_PACKET_IDS:
            return self.guest_hub
        return self.subscription_hub or self.home_hub

    def detach(self, expiry_s: int | None, last_delivery_number: int) -> bool:
        """Stop receiving the hubs' notifications, and disconnect any guest sessions.

        Return whether the caller must still send a Leave operation to the hub that stores the session.
        """
        self.is_connected = False
        if self.guest_hub and self.guest_hub.connections.pop(self.connection_number, None):
            self.submit(
                self.guest_hub,
                None,
                leave={"expiry_s": 0 if expiry_s == 0 else None, "last_copy": last_delivery_number},
            )
        nearby_hub = None if self.subscription_hub is self.home_hub else self.subscription_hub
        if nearby_hub and nearby_hub.connections.pop(self.connection_number, None):
            self.submit(nearby_hub, None, leave={})
        return self.home_hub.connections.pop(self.connection_number, None) is not None

    def submit(self, to: HubClient, done: ResultCallback | None, **action: Any) -> None:
        """Send an operation to a hub, and call `done` with the result once it is committed.

        `done` is not called if the connection has closed, or has lost its session.
        """

        def answered(result: pb.Result) -> None:
            if done and self.is_connected and not result.is_stale:
                done(result)

        self._send(to, answered, 0, action)

    async def call(self, to: HubClient, since_ms: float = 0, **action: Any) -> pb.Result:
        """Send an operation to a hub, and return its result once it is committed."""
        self.check_connected()
        result_future: asyncio.Future[pb.Result] = asyncio.get_running_loop().create_future()

        def answered(result: pb.Result) -> None:
            if not result_future.done():
                result_future.set_result(result)

        operation = self._send(to, answered, since_ms, action)
        try:
            result = await result_future
        finally:
            operation.ClearField("action")  # Nobody wants it repeated after a cancellation.
        if result.is_stale:
            raise to.end_stale_connection(self.connection_number)
        if result.HasField("error"):
            raise from_proto(result.error)
        return result

    def _send(
        self,
        hub_client: HubClient,
        on_result: ResultCallback,
        first_attempt_ms: float,
        operation_fields: dict[str, Any],
    ) -> pb.Operation:
        operation = pb.Operation(connection=self.connection_number, **operation_fields)
        size_bytes = operation.ByteSize() + MESSAGE_OVERHEAD_BYTES

        def answered(result: pb.Result) -> None:
            self.add_unanswered_bytes(-size_bytes)
            on_result(result)

        self.add_unanswered_bytes(size_bytes)
        order = self.publish_order if "accept" in operation_fields else None
        hub_client.submit(
            operation, answered, first_attempt_ms, order, order.allocate() if order else 0
        )
        return operation

    def check_connected(self) -> None:
        """Raise INVALID_REQUEST if the MQTT connection is closed."""
        if not self.is_connected:
            raise StreamlogError(Reason.INVALID_REQUEST, "the connection is closed")

    def add_unanswered_bytes(self, size_bytes: int) -> None:
        """Count bytes that were sent to a hub against the flow control of the connection and its user.

        Pass a negative number once the hub has answered.
        """
        self.unanswered_bytes += size_bytes
        self._flow.hold_unstored_bytes(size_bytes)
