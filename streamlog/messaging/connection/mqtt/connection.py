"""Gives a protocol adapter the operations on one MQTT connection's session, which a hub keeps.

QoS has MQTT's meaning: 0 is at most once, 1 is at least once, and 2 is exactly once. A callback is
called when its step is committed, and never after the client has left.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol, TypeVar

from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.mqtt.attachment import HubAttachment
from streamlog.messaging.connection.mqtt.direct import DirectPublisher
from streamlog.messaging.connection.mqtt.inbox import DeliveryInbox, MqttDelivery
from streamlog.messaging.connection.mqtt.outbox import AcceptCallback, PublishOutbox
from streamlog.messaging.connection.publisher import ChannelPublisher
from streamlog.messaging.hub.mailboxes import IN_FLIGHT_MAX, PACKET_ID_MAX
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.messaging.transport.publish_order import PublishOrder
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import SessionRow
from streamlog.messaging.waiting import is_temporary_error, retrying
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.serving.error_mapping import from_proto

WILL_BYTES_MAX: Final = 256 << 10
LEAVE_TIMEOUT_S: Final = 5.0
CONCURRENT_FILTERS_MAX: Final = 100
_STAGE_COMMITTING_PUBREC, _STAGE_RELEASED = 3, 4
"""The values of `HubConnection.in_flight` for a QoS 2 delivery after the client's PUBREC.

The stage is 3 while the hub commits the PUBREC, and 4 afterwards, until the client's PUBCOMP.
Before the client's first reply, the stage of any delivery is its QoS, 1 or 2.
"""

T = TypeVar("T")


class LastWill(NamedTuple):
    """An MQTT will. It is published if the connection is lost and the client stays away for the delay."""

    envelope: Envelope
    body: bytes
    delay_s: int = 0


class ConnectOptions(NamedTuple):
    """The options of an MQTT CONNECT. rows.proto explains the fields."""

    clean_start: bool = True
    expiry_s: int = 0
    receive_max: int = 100
    will: LastWill | None = None
    closes_at_refusal: bool = False
    """Whether the adapter closes the connection when a message with QoS 1 or 2 is refused."""


class SubscribeOptions(NamedTuple):
    """An MQTT subscription that a client asks for. Only the last word of its pattern may be `#`."""

    pattern: str
    group: str = ""
    qos: int = 0
    no_local: bool = False
    retain_as_published: bool = False
    retain_handling: int = 0
    identifier: int = 0


class HubConnectionListener(Protocol):
    """The callbacks of an MQTT connection's adapter. They must not block or raise."""

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        """Handle the outcome of published messages: all destinations stored them, or one refused them."""

    def on_deliveries_ready(self) -> None:
        """Handle new deliveries: call `HubConnection.take_delivery` until it returns None or the output is full."""

    def on_ending(self) -> None:
        """Handle the end of the connection: call `HubConnection.leave` if the client has sent DISCONNECT.

        Otherwise its will is published.
        """


class HubConnection:
    """One MQTT connection's access to its session at a hub. Its methods raise StreamlogError."""

    def __init__(
        self,
        session: VirtualHostOperations,
        flow: FlowControl,
        listener: HubConnectionListener,
        on_end: Callable[[StreamlogError], None],
    ) -> None:
        self._guard = session.guard
        self._vhost = session.vhost
        self._core = session.core
        self._flow = flow
        self._attachment = HubAttachment(self._core, flow, self._guard.user)
        self._listener: HubConnectionListener | None = listener
        self._on_end = on_end
        self.inbox = DeliveryInbox(self._core.hub_clients)
        self.inbox.on_first_delivery = listener.on_deliveries_ready
        self.publisher = ChannelPublisher(session, flow, listener.on_confirmed)
        self.direct_publisher = DirectPublisher(session, self.publisher, self._attachment)
        self._outbox = self.publisher.outbox = PublishOutbox(self._core, self._attachment)
        self.is_resumed = False
        self._has_will = False
        self._in_flight_max = self._last_own_packet_id = 0
        self._is_waiting_for_acknowledgement = False
        self.in_flight: dict[int, int] = {}
        """How far the acknowledgement of each unfinished QoS 1 or 2 delivery has come, by packet id.

        The value is the delivery's QoS until the client replies. A QoS 2 delivery then goes through
        `_STAGE_COMMITTING_PUBREC` and `_STAGE_RELEASED`.
        """
        self._hub_packet_ids: dict[int, int] = {}
        """The hub's packet id for each delivery in flight whose packet id this node has chosen.

        It is 0 for a direct delivery. Any other is here because a direct one had taken its packet id.
        """

    async def connect(self, client_id: str, options: ConnectOptions) -> None:
        """Take over the session of a client id. Call `leave` even if this fails."""
        check_name("client id", client_id)
        guard = self._guard
        unstored_limit = self._core.destinations.unstored_bytes
        session_row = SessionRow(
            vhost=self._vhost, user=guard.user, client_id=client_id, roles=guard.roles
        )
        session_row.expiry_s = options.expiry_s
        session_row.receive_max = options.receive_max
        if will := options.will:
            if will.envelope.exchange != TOPIC_EXCHANGE:
                raise StreamlogError(Reason.INVALID_REQUEST, "a will cannot be sent to a queue")
            self.publisher.authorize_and_route(will.envelope)
            session_row.will, session_row.will_delay_s = (
                will.envelope.serialize_record(will.body),
                will.delay_s,
            )
            if (will_bytes := len(session_row.will)) > WILL_BYTES_MAX:
                error_message = (
                    f"the will has {will_bytes:,} bytes, and the limit is {WILL_BYTES_MAX:,}"
                )
                raise StreamlogError(Reason.BATCH_TOO_LARGE, error_message)
            guard.charge_quota(QuotaKind.PRODUCE, will_bytes)
        await guard.wait_for_quota(QuotaKind.CALL, 1)
        await self._core.destinations.changes.wait_until(
            lambda: unstored_limit.may_take(guard.user)
        )
        self._has_will = bool(will)
        if options.closes_at_refusal:
            self._attachment.publish_order = PublishOrder(self._attachment.connection_number)
        self._in_flight_max = min(options.receive_max, IN_FLIGHT_MAX)
        self.is_resumed = await self._attachment.connect(
            self, session_row, clean_start=options.clean_start
        )

    def leave(self, *, send_will: bool = False, expiry_s: int | None = None) -> None:
        """Disconnect from the MQTT session, after all earlier operations have been sent.

        The client's will is published only with `send_will`. Further calls do nothing.
        """
        self._listener = None
        self._on_end = _ignore
        self.publisher.confirm = _ignore
        self.publisher.send_now()
        self._count_unfinished_direct_deliveries()
        last_taken_deliveries = self.inbox.clear()
        if self._attachment.detach(expiry_s, last_taken_deliveries.central):
            leave_fields = {
                "send_will": send_will,
                "expiry_s": expiry_s,
                "last_copy": last_taken_deliveries.central
                if self._attachment.home_hub.hub == CENTRAL_HUB
                else last_taken_deliveries.other,
            }
            send_leave = partial(
                self._attachment.submit, self._attachment.home_hub, None, leave=leave_fields
            )
            self._outbox.close(send_leave, has_will=send_will and self._has_will)

    def _count_unfinished_direct_deliveries(self) -> None:
        """Count the direct QoS 1 messages that end with the session, as the hub counts the stored ones."""
        counters = self._core.destinations.counters
        for delivery in self.inbox.deliveries:
            if delivery.qos and not delivery.copy:
                counters["expired"] += 1
        for packet_id, hub_packet_id in list(self._hub_packet_ids.items()):
            if not hub_packet_id:
                del self.in_flight[packet_id], self._hub_packet_ids[packet_id]
                counters["expired"] += 1

    async def wait_until_disconnected(self) -> None:
        """Wait for up to LEAVE_TIMEOUT_S until the hub has committed the disconnect that `leave` sent."""
        await self._core.destinations.changes.wait_until(
            lambda: not self._attachment.unanswered_bytes, LEAVE_TIMEOUT_S
        )

    # Publishing with QoS 2. `publisher` serves QoS 0 and 1.

    def publish_exactly_once(
        self, packet_id: int, envelope: Envelope, body: bytes, on_accepted: AcceptCallback
    ) -> bool:
        """Publish a message with QoS 2, and return whether it has any destination.

        A message whose packet id is still in use is a duplicate, and is not published again.
        """
        self._attachment.check_connected()
        try:
            has_destination = bool(self.publisher.authorize_and_route(envelope))
        except StreamlogError:
            if self.is_resumed:  # An earlier attempt may hold the id, which the client will reuse.
                self.release_packet_id(packet_id, _ignore)
            raise
        if packet_id not in self._outbox.pending_exactly_once:
            self.publisher.send_now()
            self._outbox.put_exactly_once(packet_id, record := envelope.serialize_record(body))
            self._guard.charge_quota(QuotaKind.PRODUCE, len(record))
            self._core.destinations.counters["published"] += 1
            self._core.destinations.counters["unroutable"] += 0 if has_destination else 1
        _, callbacks = self._outbox.pending_exactly_once[packet_id]
        callbacks.append(on_accepted)
        return has_destination

    def release_packet_id(self, packet_id: int, on_released: Callable[[bool], None]) -> None:
        """Handle a PUBREL: free a packet id, and pass `on_released` whether the id was in use."""
        if (
            packet_id in self._outbox.pending_exactly_once
        ):  # A repeated Accept must not follow its release.
            _, callbacks = self._outbox.pending_exactly_once[packet_id]
            callbacks.append(lambda _: self.release_packet_id(packet_id, on_released))
        else:
            self._attachment.submit(
                self._attachment.home_hub,
                lambda result: on_released(result.existed),
                release=packet_id,
            )

    # Subscriptions.

    async def subscribe(self, filters: Sequence[SubscribeOptions]) -> list[StreamlogError | None]:
        """Subscribe to filters, and return each one's error or None.

        The accepted subscriptions are then in effect on every node.
        """

        async def subscribe(subscription: SubscribeOptions) -> StreamlogError | None:
            try:
                check_name("share name", subscription.group)
                self._guard.check_binding_key(subscription.pattern)
                await retrying(partial(self._subscribe_one, subscription))
            except StreamlogError as error:
                if is_temporary_error(
                    error
                ):  # Clients never repeat a subscription that was refused.
                    self.end(error)
                return error.with_traceback(None)
            return None

        try:
            if any(subscription.group for subscription in filters):
                await self._attachment.ensure_guest_session(self)
            if qos_levels := [each.qos for each in filters if not each.group]:
                await self._attachment.choose_subscription_hub(self, max(qos_levels))
        except StreamlogError as error:
            self.end(error)
            return [error] * len(filters)
        return await self._run_for_filters(filters, subscribe)

    async def _subscribe_one(self, subscription: SubscribeOptions) -> None:
        options = subscription._asdict()
        hub_clients = self._core.hub_clients
        hub_client = self._hub_client_for(subscription)
        subscribe = pb.Subscribe(
            retain_handling=options.pop("retain_handling"), subscription=options
        )
        retained_request = pb.ReadRetainedRequest(vhost=self._vhost, pattern=subscription.pattern)
        result = await self._attachment.call(hub_client, subscribe=subscribe)
        first_page_position = 0
        while result.is_early:
            async with hub_client.retained_fetch_slots:
                retained_page = await hub_clients[CENTRAL_HUB].call(
                    "ReadRetained", retained_request, pb.RetainedPage
                )
                retained_page.position = first_page_position = (
                    first_page_position or retained_page.position
                )
                subscribe.retained.CopyFrom(retained_page)
                result = await self._attachment.call(hub_client, subscribe=subscribe)
                retained_request.after = retained_page.after

    def _hub_client_for(self, subscription: SubscribeOptions) -> HubClient:
        attachment = self._attachment
        hub_client = attachment.guest_hub if subscription.group else attachment.subscription_hub
        return hub_client or attachment.home_hub

    async def unsubscribe(self, filters: Sequence[SubscribeOptions]) -> list[bool]:
        """Unsubscribe, and return whether each subscription existed. Waiting messages still arrive."""
        results = await self._run_for_filters(
            filters,
            lambda subscription: self._attachment.call(
                self._hub_client_for(subscription),
                unsubscribe={"pattern": subscription.pattern, "group": subscription.group},
            ),
        )
        return [result.existed for result in results]

    async def _run_for_filters(
        self,
        filters: Sequence[SubscribeOptions],
        handle_filter: Callable[[SubscribeOptions], Awaitable[T]],
    ) -> list[T]:
        """Run `handle_filter` for each MQTT topic filter, in concurrent batches, and return the results in order.

        A batch has at most one filter with wildcards, because such a filter may match many retained
        messages.
        """
        results: list[T] = []
        self.publisher.send_now()
        while len(results) < len(filters):
            filters_by_pattern: dict[str, SubscribeOptions] = {}
            for topic_filter in filters[len(results) : len(results) + CONCURRENT_FILTERS_MAX]:
                if topic_filter.pattern in filters_by_pattern:
                    break
                filters_by_pattern[topic_filter.pattern] = topic_filter
                if "#" in topic_filter.pattern or "*" in topic_filter.pattern:
                    break
            await self._guard.wait_for_quota(QuotaKind.CALL, len(filters_by_pattern))
            results += await asyncio.gather(*map(handle_filter, filters_by_pattern.values()))
        return results

    # Deliveries.

    def take_delivery(self) -> MqttDelivery | None:
        """Return the next delivery, or None if the adapter must wait for `on_deliveries_ready`."""
        while self.inbox.deliveries and self._flow.may_receive():
            # The hubs do not know of each other's deliveries, or of the direct ones.
            if len(self.in_flight) >= self._in_flight_max and self.inbox.deliveries[0].qos:
                self._is_waiting_for_acknowledgement = True
                return None
            message, qos, packet_id = (delivery := self.inbox.take())[:3]
            if qos:
                if not packet_id or (self._last_own_packet_id and packet_id in self.in_flight):
                    packet_id = self._choose_packet_id(packet_id)
                    delivery = MqttDelivery(message, qos, packet_id, *delivery[3:])
                self.in_flight[packet_id] = qos if message else _STAGE_RELEASED
            if message is None:
                return delivery
            try:
                self._guard.check_key("take from", message.envelope.routing_key)
            except StreamlogError:
                self.discard(packet_id)
                continue
            self._guard.charge_quota(QuotaKind.FETCH, message.size_bytes)
            self._core.destinations.counters["delivered"] += 1
            return delivery
        return None

    def _choose_packet_id(self, hub_packet_id: int) -> int:
        """Return the next free packet id, and remember which id of the hub it stands for."""
        packet_id = self._last_own_packet_id % PACKET_ID_MAX + 1
        while packet_id in self.in_flight:
            packet_id = packet_id % PACKET_ID_MAX + 1
        self._last_own_packet_id = packet_id
        self._hub_packet_ids[packet_id] = hub_packet_id
        return packet_id

    def is_expected_ack(self, packet_id: int, qos: int, *, completes: bool) -> bool:
        """Return whether a client's PUBACK, PUBREC or PUBCOMP is the right reply to this delivery now.

        Any of them is accepted for an unknown packet id.
        """
        if (stage := self.in_flight.get(packet_id)) is None:
            return True
        return (stage == 1) == (qos == 1) and not (completes and stage == 2)

    def acknowledge(self, packet_id: int, qos: int) -> None:
        """Complete a delivery after its PUBACK or PUBCOMP. For QoS 2, `mark_received` must come first."""
        if self.in_flight.get(packet_id) == (1 if qos == 1 else _STAGE_RELEASED):
            self._finish_delivery(packet_id, "acknowledged")

    def discard(self, packet_id: int) -> None:
        """Drop a delivery that the client cannot accept."""
        if self.in_flight.get(packet_id) in (1, 2):
            self._finish_delivery(packet_id, "rejected")

    def _finish_delivery(self, packet_id: int, outcome: str) -> None:
        self._core.destinations.counters[outcome] += 1
        del self.in_flight[packet_id]
        if hub_packet_id := self._hub_packet_ids.pop(packet_id, packet_id):
            self._attachment.hub_of_packet_id(hub_packet_id).submit(
                pb.Operation(connection=self._attachment.connection_number, finish=hub_packet_id)
            )
        if self._is_waiting_for_acknowledgement:
            self._is_waiting_for_acknowledgement = False
            asyncio.get_running_loop().call_soon(self.wake)

    def mark_received(self, packet_id: int, on_marked: Callable[[bool], None]) -> None:
        """Handle a PUBREC, so that this QoS 2 delivery is never sent again.

        `on_marked` is called with whether the packet id is known. In a resumed session, an unknown id gets
        no answer at all, because its delivery may be about to be repeated, and the client must still
        recognize the id then.
        """

        def released(result: pb.Result) -> None:
            self.in_flight[packet_id] = _STAGE_RELEASED
            on_marked(result.existed)

        if (stage := self.in_flight.get(packet_id)) == 2:
            self.in_flight[packet_id] = _STAGE_COMMITTING_PUBREC
            hub_packet_id = self._hub_packet_ids.get(packet_id, packet_id)
            self._attachment.submit(
                self._attachment.hub_of_packet_id(hub_packet_id), released, received=hub_packet_id
            )
        elif stage == _STAGE_RELEASED or not (stage or self.is_resumed):
            on_marked(stage == _STAGE_RELEASED)

    # Callbacks of the hub clients.

    def on_notification(self, hub: int, notice: pb.Notice, message: DecodedMessage | None) -> None:
        if message or notice.copy:
            if not self.inbox.put(hub, notice, message):
                self._core.destinations.counters["skipped"] += 1
        elif notice.token:
            self._outbox.on_exactly_once_result(notice)
        else:
            self.end(from_proto(notice.error))

    def wake(self) -> None:
        if self._listener and self.inbox.deliveries:
            self._listener.on_deliveries_ready()

    def on_notifications_lost(self, hub_client: HubClient) -> None:
        self._attachment.request_ownership_check(hub_client)
        if hub_client is self._attachment.home_hub:
            self._outbox.resend_unanswered()

    def end(self, error: StreamlogError) -> None:
        on_end = self._on_end
        if self._listener:
            self._listener.on_ending()
        on_end(error)


def _ignore(*_: object) -> None:
    pass
