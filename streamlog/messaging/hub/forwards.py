"""Publishes QoS 2 messages, retained messages and wills exactly once, to hubs, topics and queues.

One commit of the hub stores three things for a message: a *receipt* with its packet id, its
deliveries to this hub's subscribers, and a *forward* for each other destination that has yet to
store it. The forwards to one destination are sent in batches. Each batch has a *stamp*, by which
the destination recognizes a duplicate.

A retained message goes to the central hub first, and only then to the other hubs. Until it has
arrived there, its publisher's later messages take the same route, so that they keep their order.

Invariant: a batch's stamp is committed before the batch is sent, so the hub's next leader repeats
exactly the same batch.
"""

from __future__ import annotations

import zlib
from collections import Counter, deque
from itertools import islice, takewhile
from typing import Final

from streamlog.messaging.catalog.router import route_message
from streamlog.messaging.hub.mailboxes import PACKET_ID_MAX
from streamlog.messaging.hub.rows import (
    ROW_OVERHEAD_BYTES,
    HubMessage,
    HubRows,
    HubSession,
    HubTransaction,
    HubWork,
    PendingForward,
    Qos2Receipt,
)
from streamlog.messaging.hub.send_queues import NodeSendQueues
from streamlog.messaging.hub.subscriptions import HubServices, HubSubscriptions
from streamlog.messaging.transport.hub_directory import (
    CENTRAL_HUB,
    hub_of_destination,
    subscribers_binding,
)
from streamlog.messaging.transport.publish_order import is_resent_if_refused, refuse_after_refusal
from streamlog.messaging.transport.writers import BATCH_BYTES, BATCH_RECORDS, BatchStamp, Refusals
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import HUB_KINDS, RETAINED, TOPIC, CatalogBinding
from streamlog.model.messaging.envelope import decode_message
from streamlog.model.shares import SharedLimit
from streamlog.serving.error_mapping import to_proto
from streamlog.v1.error_pb2 import Error

FORWARDS_BYTES_MAX: Final = 64 << 20
"""One hub's memory limit for unforwarded messages, received QoS 2 packet ids and transactions.

The three share this limit.
"""
REFUSED_RECEIPT_KEPT_MS: Final = 300_000
"""How long a hub remembers the packet id of a QoS 2 message that a destination has refused.

The record must expire by itself, because the client will not send a PUBREL for that message.
"""


class HubForwards:
    """Records which QoS 2 messages a hub has received, and holds the messages that it must pass on.

    A *receipt* records the packet id of a received message, so that a duplicate is recognized. A
    *forward* is a message that another hub, a topic or a queue has yet to store.
    """

    def __init__(
        self,
        rows: HubRows,
        send_queues: NodeSendQueues,
        subscriptions: HubSubscriptions,
        node: HubServices,
    ) -> None:
        self._rows = rows
        self._send_queues = send_queues
        self._subscriptions = subscriptions
        self._node = node
        self.memory = SharedLimit(FORWARDS_BYTES_MAX)
        self.by_destination: dict[CatalogBinding, deque[PendingForward]] = {}
        self.new_destinations: list[CatalogBinding] = []
        """The destinations in `by_destination` for which no sending task has been started yet."""
        self._retained_in_flight = Counter[tuple[str, str, str]]()
        """How many messages of each session wait to go through the central hub, by session name."""
        self._by_publisher: dict[int, dict[PendingForward, None]] = {}
        """The forwards of each MQTT 3 connection, by `HubMessage.publisher`."""

    def register_row(self, row: Qos2Receipt | PendingForward) -> None:
        """Index a stored `Qos2Receipt` or `PendingForward`, and count its memory against its user."""
        if isinstance(row, Qos2Receipt):
            row.session.qos2_receipts[row.packet_id] = row
            self.memory.take(row.session.user, ROW_OVERHEAD_BYTES)
            self._rows.set_timer(
                row, self._rows.now_ms + REFUSED_RECEIPT_KEPT_MS if row.refused else 0
            )
            return
        # A topic or a hub must have one batch at a time, even if several virtual hosts use it.
        destination = CatalogBinding(
            "" if row.kind == TOPIC else row.vhost, "", row.kind, row.destination
        )
        if row.kind == RETAINED:
            self._retained_in_flight[row.vhost, row.user, row.destination] += 1
        if (
            destination := subscribers_binding(hub_of_destination(destination))
            if row.kind in HUB_KINDS
            else destination
        ) not in self.by_destination:
            self.by_destination[destination] = deque()
            self.new_destinations.append(destination)
        self.by_destination[destination].append(row)
        self.memory.take(row.user, row.message.size_bytes)
        if row.message.publisher:
            self._by_publisher.setdefault(row.message.publisher, {})[row] = None
        if receipt := self._find_receipt(row.receipt):
            receipt.forwards += 1

    def publish_exactly_once(
        self, session: HubSession, accept_request: pb.Accept, *, closes_at_refusal: bool
    ) -> HubWork[None]:
        """Publish a QoS 2 message, unless its packet id shows it to be a duplicate. Raises HUB_FULL.

        After a refusal, a client may repeat the message, or use the packet id for another message. A
        repeated message goes only to the destinations that have refused it.
        """
        receipt = session.qos2_receipts.get(accept_request.packet_id)
        checksum = zlib.crc32(accept_request.record)
        if receipt is None or (receipt.refused and not receipt.forwards):
            self._node.check_disk(self._rows.hub)
            self.check_room(session.user, len(accept_request.record))
            refused_destination_labels = (
                receipt.refused if receipt and receipt.checksum == checksum else ()
            )
            if receipt:
                self.delete_receipt(receipt)
            self.save_and_register(
                receipt := Qos2Receipt(session, accept_request.packet_id, checksum)
            )
            message = HubMessage(accept_request.record)
            if closes_at_refusal:
                message.publisher = session.connection_id
                message.follows_refusal = session.has_refusal
            yield from self.publish(session, message, receipt, refused_destination_labels)
        receipt.token = accept_request.token
        self._notify_publisher_if_stored(receipt)

    def delete_receipt(self, receipt: Qos2Receipt) -> None:
        """Forget the packet id of a received QoS 2 message. The message is still forwarded."""
        del receipt.session.qos2_receipts[receipt.packet_id]
        self.memory.release(receipt.session.user, ROW_OVERHEAD_BYTES)
        self._rows.delete(receipt)

    def save_and_register(self, row: Qos2Receipt | PendingForward) -> None:
        """Store a new `Qos2Receipt` or `PendingForward`, and add it to the in-memory indexes."""
        self._rows.save(row)
        self.register_row(row)

    def publish(
        self,
        session: HubSession,
        message: HubMessage,
        receipt: Qos2Receipt | None,
        only: tuple[str, ...] = (),
    ) -> HubWork[None]:
        """Route an MQTT client's message, and deliver or forward it to each destination.

        `receipt` is None for a will. If `only` is not empty, it has the labels of the only destinations
        to use.
        """
        envelope = decode_message(message.record)[0]
        routes = route_message(self._node.topology, session.vhost, envelope, envelope.exchange)
        hub_routes = self._hubs_to_send_to_first(
            session, [route for route in routes if route.kind in HUB_KINDS], only
        )
        other_routes = [
            route
            for route in routes
            if route.kind not in HUB_KINDS and (not only or route.destination_label in only)
        ]
        has_room = self.memory.may_take(session.user, message.size_bytes)
        for route in (
            hub_routes
            if receipt and receipt.packet_id > PACKET_ID_MAX
            else [*hub_routes, *other_routes]
        ):
            yield
            try:
                if receipt is None:
                    self._node.check_may_publish(session, envelope.routing_key)
                self._node.check_destination(route)
                if route.kind not in HUB_KINDS or not (
                    has_room or hub_of_destination(route) == self._rows.hub
                ):
                    self.check_room(session.user, message.size_bytes)
                yield from self._deliver_or_forward(
                    route, session.user, message, receipt.number if receipt else 0
                )
            except StreamlogError as error:
                self._record_refusal(route, message, receipt.number if receipt else 0, error)

    def _hubs_to_send_to_first(
        self, session: HubSession, hub_routes: list[CatalogBinding], retry_labels: tuple[str, ...]
    ) -> list[CatalogBinding]:
        """Return the hubs to which this hub must send a client's message directly.

        A retained message goes only to the central hub, which passes it on. So do the client's later
        messages until it has arrived there, so that they keep their order.
        """
        vhost = session.vhost
        if retry_labels:
            refused_routes = [
                CatalogBinding.from_destination_label(vhost, label) for label in retry_labels
            ]
            return [route for route in refused_routes if route.kind in HUB_KINDS]
        is_retained = any(route.kind == RETAINED for route in hub_routes)
        if is_retained and not self._rows.is_spread:
            return [subscribers_binding(CENTRAL_HUB, vhost)]
        if is_retained or (
            hub_routes and (vhost, session.user, session.client_id) in self._retained_in_flight
        ):
            return [CatalogBinding(vhost, "", RETAINED, session.client_id)]
        return hub_routes

    def _deliver_or_forward(
        self, destination: CatalogBinding, user: str, message: HubMessage, receipt_number: int
    ) -> HubWork[None]:
        """Deliver a message to this hub's subscribers, or queue it for another destination.

        Raises StreamlogError.
        """
        if message.follows_refusal:
            refuse_after_refusal(message.record)
        if destination.kind not in HUB_KINDS or hub_of_destination(destination) != self._rows.hub:
            self.save_and_register(
                PendingForward(
                    destination.vhost,
                    destination.kind,
                    destination.destination,
                    user,
                    message,
                    receipt_number,
                )
            )
            return
        central_position = (
            self._rows.position + 1 if destination.kind == RETAINED else message.central_position
        )
        yield from self._subscriptions.publish(
            destination.vhost,
            user,
            message.record,
            "refuse" if receipt_number else "drop",
            position=central_position,
        )
        if destination.kind == RETAINED:
            message.central_position = central_position
            yield from self._send_to_other_hubs(destination.vhost, user, message, receipt_number)

    def _send_to_other_hubs(
        self, vhost: str, user: str, message: HubMessage, receipt_number: int
    ) -> HubWork[None]:
        """Pass a message that the central hub now has on to the other hubs with subscribers for it."""
        routes = self._subscriptions.recipients.matching_routes(
            vhost, decode_message(message.record)[0].routing_key
        )
        for hub in sorted({*map(hub_of_destination, routes)} - {CENTRAL_HUB}):
            try:
                yield from self._deliver_or_forward(
                    subscribers_binding(hub, vhost), user, message, receipt_number
                )
            except StreamlogError as error:
                self._record_refusal(
                    subscribers_binding(hub, vhost),
                    message,
                    receipt_number,
                    error,
                )

    def _find_receipt(self, row_number: int) -> Qos2Receipt | HubTransaction | None:
        return (
            row
            if isinstance(row := self._rows.by_number.get(row_number), Qos2Receipt | HubTransaction)
            else None
        )

    def next_batch_for_hub(self, destination: CatalogBinding) -> HubWork[pb.TellRequest]:
        """Return the request that carries the next batch of waiting messages to another hub.

        The other hub recognizes a repeated batch by the row number of its first message. Its answer
        says how many messages it has taken, so a repeated batch may be longer than the original.
        """
        request = pb.TellRequest(
            member=self._rows.hub + 1, batch=self.by_destination[destination][0].number
        )
        for forward in _first_batch(self.by_destination[destination]):
            request.operations.add(
                vhost=forward.vhost,
                user=forward.user,
                publish=forward.message.record,
                position=forward.message.central_position,
                is_will=not forward.receipt,
                publisher=forward.message.publisher,
                follows_refusal=forward.message.follows_refusal,
            )
            yield
        return request

    def next_stamped_batch(
        self, destination: CatalogBinding, stamp: BatchStamp
    ) -> HubWork[list[PendingForward]]:
        """Return the next batch of messages for a topic or queue, marked with a stamp for deduplication.

        If a former leader of the hub has already stamped a batch, return that batch unchanged.
        Otherwise give a new batch the stamp `stamp`.
        """
        if (pending_forwards := self.by_destination[destination])[0].stamp:
            return list(takewhile(lambda forward: forward.stamp, pending_forwards))
        for forward in (batch := _first_batch(pending_forwards)):
            forward.stamp = stamp
            self._rows.save(forward)
            yield
        return batch

    def finish_batch(
        self,
        destination: CatalogBinding,
        answered_count: int,
        refusals: Refusals,
        central_position: int = 0,
    ) -> HubWork[bool]:
        """Remove the first `answered_count` messages that waited for a destination, which has now answered.

        Record the destination's refusals, and return whether more messages wait for it.
        """
        for index in range(answered_count):
            receipt = self._find_receipt(
                (forward := self.by_destination[destination].popleft()).receipt
            )
            if index in refusals:
                self._record_refusal(
                    CatalogBinding(forward.vhost, "", forward.kind, forward.destination),
                    forward.message,
                    forward.receipt,
                    refusals[index],
                )
            elif forward.kind == RETAINED:
                forward.message.central_position = central_position
                yield from self._send_to_other_hubs(
                    forward.vhost, forward.user, forward.message, forward.receipt
                )
            if forward.kind == RETAINED:
                self._retained_in_flight[
                    retained_key := (forward.vhost, forward.user, forward.destination)
                ] -= 1
                if not self._retained_in_flight[retained_key]:
                    del self._retained_in_flight[retained_key]
            if publisher := forward.message.publisher:
                del self._by_publisher[publisher][forward]
                if not self._by_publisher[publisher]:
                    del self._by_publisher[publisher]
            self._rows.delete(forward)
            self.memory.release(forward.user, forward.message.size_bytes)
            if receipt:
                receipt.forwards -= 1
            if isinstance(receipt, Qos2Receipt):
                self._notify_publisher_if_stored(receipt)
            yield
        if not self.by_destination[destination]:
            del self.by_destination[destination]
        return destination in self.by_destination

    def check_room(self, user: str, size_bytes: int) -> None:
        """Raise HUB_FULL if the user's unfinished QoS 2 messages and commits cannot grow by this size."""
        if not self.memory.may_take(user, size_bytes):
            error_message = (
                f"unfinished QoS 2 messages and commits may have {self.memory.limit:,} bytes"
            )
            raise StreamlogError(
                Reason.HUB_FULL, error_message + self.memory.describe_user_share(user)
            )

    def _record_refusal(
        self,
        destination: CatalogBinding,
        message: HubMessage,
        receipt_number: int,
        error: StreamlogError,
    ) -> None:
        self._node.on_refused(destination, error)
        receipt = self._find_receipt(receipt_number)
        if (
            message.publisher
            and not message.follows_refusal
            and is_resent_if_refused(message.record)
        ):
            self._hold_back_later_messages(message.publisher, receipt_number)
        if receipt:
            receipt.refusal = to_proto(error).SerializeToString(deterministic=True)
            self._rows.save(receipt)
        if isinstance(receipt, Qos2Receipt):
            receipt.refused += (destination.destination_label,)
            self._rows.set_timer(receipt, self._rows.now_ms + REFUSED_RECEIPT_KEPT_MS)

    def _hold_back_later_messages(self, publisher: int, receipt_number: int) -> None:
        """Store that an MQTT 3 connection's messages after this refused one must be refused too.

        Receipts are numbered in the order of their messages.
        """
        for forward in self._by_publisher.get(publisher, ()):
            if forward.receipt > receipt_number and not forward.message.follows_refusal:
                forward.message.follows_refusal = True
                self._rows.save(forward.message)
        receipt = self._find_receipt(receipt_number)
        if isinstance(receipt, Qos2Receipt) and receipt.session.connection_id == publisher:
            receipt.session.has_refusal = True
            self._rows.save(receipt.session)

    def _notify_publisher_if_stored(self, receipt: Qos2Receipt) -> None:
        if receipt.token and not receipt.forwards:
            self._send_queues[receipt.session.member].add(
                None,
                connection=receipt.session.connection,
                packet_id=receipt.packet_id,
                token=receipt.token,
                error=Error.FromString(receipt.refusal) if receipt.refused else None,
            )


def _first_batch(pending_forwards: deque[PendingForward]) -> list[PendingForward]:
    batch = []
    remaining_bytes = BATCH_BYTES
    for forward in islice(pending_forwards, BATCH_RECORDS):
        batch.append(forward)
        if (remaining_bytes := remaining_bytes - len(forward.message.record)) <= 0:
            break
    return batch
