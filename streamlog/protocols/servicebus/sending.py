"""Provides the link on which a client sends messages and batches to a queue or a topic.

Invariant: a batch is checked as a whole before any of it is sent, and accepted only when it is stored.
"""

from __future__ import annotations

from typing import Any

from streamlog.messaging.session import SettleOutcome
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entities import is_dead_letter_queue, topic_of_subscription
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.amqp1.errors import unsupported_error
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.links import ACCEPTED, IncomingLink
from streamlog.protocols.amqp1.window import Amqp1ConnectionContext, SessionWindow
from streamlog.protocols.messaging.listeners import NullChannelListener
from streamlog.protocols.servicebus.errors import (
    NO_TRANSACTIONS,
    not_allowed_error,
    translate_missing_entity,
)
from streamlog.protocols.servicebus.messages import MESSAGE_BYTES_MAX, decode_incoming, split_batch


async def resolve_destination(client: Amqp1ConnectionContext, entity: str) -> Address:
    """Return the address for sending to `entity`: a queue, or a topic if no queue has that name.

    Raises an error if it does not exist, or if the client may not send to it.
    """
    if is_dead_letter_queue(entity) or topic_of_subscription(entity):
        raise not_allowed_error(
            f"cannot send to {entity!a:.260}; send to its queue or topic instead"
        )
    topology = await client.session.core.current_topology()
    vhost_and_name = (client.session.vhost, entity)
    is_topic = vhost_and_name not in topology.queues and topology.exchange(*vhost_and_name)
    address = Address(entity if is_topic else "", entity)
    with translate_missing_entity(entity):
        await client.endpoints.prepare(address)
    return address


async def decode_messages(
    client: Amqp1ConnectionContext, address: Address, batch: list[bytes]
) -> list[tuple[Envelope, bytes]]:
    """Validate encoded Service Bus messages, and convert each to an `Envelope` and a body.

    Raises Amqp1Error and StreamlogError.
    """
    core = client.session.core
    messages = []
    queue = core.mirror.topology.queues.get((client.session.vhost, address.key))
    needs_session = queue and queue_options(queue.arguments).requires_session
    now_ms = int(core.clock.wall_ms())  # Messages with the same due time must get the same delay.
    for data in batch:
        envelope, body = decode_incoming(data, address, now_ms, client.user)
        if needs_session and not envelope.properties.get("group_id"):
            raise not_allowed_error(
                f"{address.key!a} requires sessions, but a message has no SessionId"
            )
        envelope.properties.setdefault("message_id", f"{core.random.getrandbits(128):032x}")
        messages.append((envelope, body))
        await client.yield_to_event_loop_if_due(len(data))
    return messages


class BusIncomingLink(IncomingLink):
    """The base class of the links on which a Service Bus client sends messages or requests.

    The node always settles such transfers first, because Azure's Python SDK waits for that.
    """

    async def handle_attach(self, frame: Composite) -> None:
        await super().handle_attach(frame)
        self._settles_first = True  # Python's SDK asks to settle first, but waits for the node.

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        return {"target": attach.target, "max_message_size": self.message_bytes_max}


class BusSenderLink(BusIncomingLink, NullChannelListener):
    """A link on which a Service Bus client sends to one queue or topic.

    It publishes on its own channel in the messaging core, and reports each confirm to the client.
    """

    message_bytes_max = MESSAGE_BYTES_MAX

    def __init__(self, window: SessionWindow, handle: int, entity: str) -> None:
        super().__init__(window, handle)
        self._entity_path = entity
        self._address = Address("", entity)
        self.channel = self.client.session.open_channel(self)
        self._unconfirmed_delivery_ids: dict[int, int | None] = {}
        """The AMQP delivery id of each transfer that is not stored yet, by its publish number in the channel.

        The id is None if the client sent the transfer as settled, and so expects no outcome.
        """

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        if "com.microsoft:transfer-destination-address" in (attach.properties or {}):
            raise unsupported_error(NO_TRANSACTIONS)
        self._address = await resolve_destination(self.client, self._entity_path)
        return await super()._open_source_or_target(attach)

    async def _handle_message(self, transfer: Composite, data: bytes) -> None:
        if hasattr(transfer.state, "txn_id"):
            raise unsupported_error(NO_TRANSACTIONS)
        client = self.client
        publisher = self.channel.publisher
        messages = await decode_messages(
            client, self._address, split_batch(data, transfer.message_format)
        )
        is_delayed = any("delay_ms" in envelope.properties for envelope, _ in messages)
        if not client.session.flow.may_publish:
            await client.session.flow.wait_until_may_publish()
        with translate_missing_entity(self._entity_path):
            if not client.endpoints.is_ready_to_publish(self._address, is_delayed=is_delayed):
                await client.endpoints.prepare(self._address, is_delayed=is_delayed)
            client.endpoints.require_exists(self._address)
        await publisher.publish_atomically(messages)
        self._unconfirmed_delivery_ids[publisher.published_count] = (
            None if transfer.settled else transfer.delivery_id
        )

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        for delivery_id in map(self._unconfirmed_delivery_ids.pop, publish_numbers):
            if refusal:
                self.reject(delivery_id, refusal)
            elif delivery_id is not None:
                self.send_disposition(delivery_id, delivery_id, ACCEPTED)

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        self.channel.close()
        self.channel.listener = NullChannelListener()  # This breaks a reference cycle.
