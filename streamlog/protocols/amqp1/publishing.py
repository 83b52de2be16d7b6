"""Implements the AMQP 1.0 link on which a client sends messages to the node.

The links of a session share one channel in the messaging core, which keeps their messages in order.

Invariant: outside a transaction, a message is accepted only after its destinations have stored it.
"""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from typing import Any

from streamlog.messaging.session import MessagingChannel
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address, parse_address
from streamlog.model.messaging.envelope import BODY_BYTES_MAX, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.protocols.amqp1.errors import (
    Amqp1Condition,
    Amqp1Error,
    malformed_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import Composite, build_composite
from streamlog.protocols.amqp1.links import ACCEPTED, IncomingLink
from streamlog.protocols.amqp1.messages import DESTINATION_TYPE, TOPIC_TYPES, to_envelope_and_body
from streamlog.protocols.amqp1.sections import ANNOTATIONS, MessageSections
from streamlog.protocols.amqp1.transactions import Amqp1OpenTransactions
from streamlog.protocols.amqp1.window import SessionWindow
from streamlog.protocols.messaging.listeners import NullChannelListener


class SessionConfirmListener(NullChannelListener):
    """Reports to the client whether each message that it published in one AMQP session was stored.

    It turns the messaging core's confirms into `accepted` and `rejected` dispositions.
    """

    def __init__(self) -> None:
        self.unconfirmed: dict[int, tuple[ProducerLink, int | None]] = {}
        """The link and the delivery id of each message that is not stored yet, by its publish number.

        The delivery id is None if the client needs no disposition for that message.
        """

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        accepted_deliveries: list[tuple[tuple[ProducerLink, int], int]] = []
        for publish_number in publish_numbers:
            link, delivery_id = self.unconfirmed.pop(publish_number)
            if refusal:
                link.reject(delivery_id, refusal)
            elif delivery_id is not None:
                # Consecutive ids of a link get the same key, and so share a frame.
                run_key = link, delivery_id - len(accepted_deliveries)
                accepted_deliveries.append((run_key, delivery_id))
        for (link, _), consecutive_deliveries in groupby(accepted_deliveries, itemgetter(0)):
            delivery_ids = [accepted_id for _, accepted_id in consecutive_deliveries]
            link.send_disposition(delivery_ids[0], delivery_ids[-1], ACCEPTED)


class ProducerLink(IncomingLink):
    """A link on which the client publishes messages.

    If the link has no address, each message names its own destination.
    """

    def __init__(
        self,
        window: SessionWindow,
        handle: int,
        channel: MessagingChannel,
        confirms: SessionConfirmListener,
        transactions: Amqp1OpenTransactions,
    ) -> None:
        super().__init__(window, handle)
        self._publisher = channel.publisher
        self._confirms = confirms
        self._transactions = transactions
        self._address: Address | None = None

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        if (target := attach.target) is None or target.kind != "target":
            raise malformed_error("a link on which the client sends needs a target")
        if target.address or target.dynamic:
            self._address = await self._resolve_address(target)
            if not target.dynamic:
                await self.client.endpoints.prepare(self._address)
        return {"target": target, "max_message_size": BODY_BYTES_MAX}

    def _refuse_transfer(self, transfer: Composite, error: Amqp1Error) -> None:
        self._transactions.mark_rollback_only(transfer, str(error))
        super()._refuse_transfer(transfer, error)

    async def _handle_message(self, transfer: Composite, data: bytes) -> None:
        if transfer.message_format:
            raise unsupported_error(
                f"the message format is {transfer.message_format:#x}, but must be 0"
            )
        implicit_destinations = self.client.endpoints
        flow_control = self.client.session.flow
        if not flow_control.may_publish:
            await flow_control.wait_until_may_publish()
        address, envelope, body = self._parse_message(data)
        is_delayed = "delay_ms" in envelope.properties
        if not implicit_destinations.is_ready_to_publish(address, is_delayed=is_delayed):
            await implicit_destinations.prepare(address, is_delayed=is_delayed)
        implicit_destinations.require_exists(address)
        delivery_id = None if transfer.settled else transfer.delivery_id
        if (txn_id := getattr(transfer.state, "txn_id", None)) is not None:
            (transaction := self._transactions[txn_id]).messages.add_message(envelope, body)
            transaction.addresses[address] = None
            delivery_state = build_composite("transactional-state", txn_id=txn_id, outcome=ACCEPTED)
        else:
            may_drop = address.exchange == TOPIC_EXCHANGE or address.is_reply_queue
            is_routed_or_droppable = self._publisher.publish(envelope, body) or may_drop
            self._confirms.unconfirmed[self._publisher.published_count] = (
                self,
                delivery_id if is_routed_or_droppable else None,
            )
            if is_routed_or_droppable:
                return
            delivery_state = build_composite("released")
        if delivery_id is not None:
            self.send_disposition(delivery_id, delivery_id, delivery_state)

    def _parse_message(self, data: bytes) -> tuple[Address, Envelope, bytes]:
        client = self.client
        message = MessageSections(data)
        if (claimed_user := message.properties.user_id) and claimed_user != client.user.encode():
            error_message = (
                f"user-id is {claimed_user!a:.60}, but the connection's user is {client.user!a}"
            )
            raise Amqp1Error(Amqp1Condition.UNAUTHORIZED_ACCESS, error_message)
        if (address := self._address) is None:
            if not message.properties.to:
                error_message = "a message on a link without an address needs the property `to`"
                raise Amqp1Error(Amqp1Condition.INVALID_FIELD, error_message)
            is_topic = (
                message.map_sections.get(ANNOTATIONS, {}).get(DESTINATION_TYPE) in TOPIC_TYPES
            )
            address = parse_address(message.properties.to, is_topic=is_topic)
        envelope, body = to_envelope_and_body(
            data, message, address, int(client.session.core.clock.wall_ms())
        )
        if address.exchange:
            envelope.properties["client_id"] = client.container_id
        return address, envelope, body
