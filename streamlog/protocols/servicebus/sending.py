"""Provides the link on which a client sends messages and batches to a queue or a topic.

Invariant: a batch is checked as a whole before any of it is sent, and accepted only when it is stored.
"""

from __future__ import annotations

from typing import Any

from streamlog.messaging.session import Outcome
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entities import is_dead_letter_queue, topic_of
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.amqp1.errors import unsupported
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.links import ACCEPTED, Incoming, NoListener
from streamlog.protocols.amqp1.window import Client, Window
from streamlog.protocols.servicebus.errors import NO_TRANSACTIONS, finding, not_allowed
from streamlog.protocols.servicebus.messages import MESSAGE_BYTES_MAX, incoming, unbatched


async def destination_of(client: Client, entity: str) -> Address:
    """Return the address of the queue with this name, or else of the topic.

    Raises an error unless the client may send to it.
    """
    if is_dead_letter_queue(entity) or topic_of(entity):
        raise not_allowed(f"cannot send to {entity!a:.260}; send to its queue or topic instead")
    topology, key = await client.session.core.current(), (client.session.vhost, entity)
    is_topic = key not in topology.queues and topology.exchange(*key)
    address = Address(entity if is_topic else "", entity)
    with finding(entity):
        await client.endpoints.prepare(address)
    return address


async def read_all(client: Client, to: Address, batch: list[bytes]) -> list[tuple[Envelope, bytes]]:
    """Validate messages, and convert them to envelopes and bodies. Raises Amqp1Error, StreamlogError."""
    core, messages = client.session.core, []
    queue = core.mirror.topology.queues.get((client.session.vhost, to.key))
    needs_session = queue and queue_options(queue.arguments).requires_session
    now_ms = int(core.clock.wall_ms())  # Messages with the same due time must get the same delay.
    for data in batch:
        envelope, body = incoming(data, to, now_ms, client.user)
        if needs_session and not envelope.properties.get("group_id"):
            raise not_allowed(f"{to.key!a} requires sessions, but a message has no SessionId")
        envelope.properties.setdefault("message_id", f"{core.random.getrandbits(128):032x}")
        messages.append((envelope, body))
        await client.pace(len(data))
    return messages


class Inbound(Incoming):
    """A link on which the client sends, with the behaviour that the SDKs expect of one."""

    async def attach(self, frame: Composite) -> None:
        await super().attach(frame)
        self._settles_first = True  # Python's SDK asks to settle first, but waits for the node.

    async def _open(self, attach: Composite) -> dict[str, Any]:
        return {"target": attach.target, "max_message_size": self.bytes_max}


class Sender(Inbound, NoListener):
    """A link on which a Service Bus client sends to one queue or topic.

    It is the listener of its own channel of the core.
    """

    bytes_max = MESSAGE_BYTES_MAX

    def __init__(self, window: Window, handle: int, entity: str) -> None:
        super().__init__(window, handle)
        self._entity, self._address = entity, Address("", entity)
        self.channel = self.client.session.channel(self)
        self._awaited: dict[int, int | None] = {}
        """The delivery id of each batch that is not stored yet, if it needs an outcome."""

    async def _open(self, attach: Composite) -> dict[str, Any]:
        if "com.microsoft:transfer-destination-address" in (attach.properties or {}):
            raise unsupported(NO_TRANSACTIONS)
        self._address = await destination_of(self.client, self._entity)
        return await super()._open(attach)

    async def _receive(self, transfer: Composite, data: bytes) -> None:
        if hasattr(transfer.state, "txn_id"):
            raise unsupported(NO_TRANSACTIONS)
        client, publisher = self.client, self.channel.publisher
        messages = await read_all(client, self._address, unbatched(data, transfer.message_format))
        is_delayed = any("delay_ms" in envelope.properties for envelope, _ in messages)
        if not client.session.flow.may_publish:
            await client.session.flow.until_may_publish()
        with finding(self._entity):
            if not client.endpoints.is_ready(self._address, is_delayed=is_delayed):
                await client.endpoints.prepare(self._address, is_delayed=is_delayed)
            client.endpoints.require(self._address)
        await publisher.publish_together(messages)
        self._awaited[publisher.published] = None if transfer.settled else transfer.delivery_id

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        for delivery_id in map(self._awaited.pop, numbers):
            if refusal:
                self.reject(delivery_id, refusal)
            elif delivery_id is not None:
                self.answer(delivery_id, delivery_id, ACCEPTED)

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        self.channel.close()
        self.channel.listener = NoListener()  # This breaks a reference cycle.
