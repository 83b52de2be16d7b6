"""Provides the link on which a client sends messages.

The links of a session share one channel of the core, which keeps their messages in order.

Invariant: outside a transaction, a message is accepted only after its destinations have stored it.
"""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from typing import Any

from streamlog.messaging.session import Channel
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address, parse_address
from streamlog.model.messaging.envelope import BODY_BYTES_MAX, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, malformed, unsupported
from streamlog.protocols.amqp1.frames import Composite, compose
from streamlog.protocols.amqp1.links import ACCEPTED, Incoming, NoListener
from streamlog.protocols.amqp1.messages import DESTINATION_TYPE, TOPIC_TYPES, stored_form
from streamlog.protocols.amqp1.sections import ANNOTATIONS, Sections
from streamlog.protocols.amqp1.transactions import Transactions
from streamlog.protocols.amqp1.window import Window


class Confirms(NoListener):
    """Listens to the channel on which a session publishes, and accepts or rejects each message."""

    def __init__(self) -> None:
        self.awaited: dict[int, tuple[Producer, int | None]] = {}
        """The link of each message that is not stored yet, and its delivery id if it needs an outcome."""

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        accepted: list[tuple[tuple[Producer, int], int]] = []
        for number in numbers:
            link, delivery_id = self.awaited.pop(number)
            if refusal:
                link.reject(delivery_id, refusal)
            elif delivery_id is not None:
                # Consecutive ids of a link get the same key, and so share a frame.
                run_key = link, delivery_id - len(accepted)
                accepted.append((run_key, delivery_id))
        for (link, _), group in groupby(accepted, itemgetter(0)):
            ids = [accepted_id for _, accepted_id in group]
            link.answer(ids[0], ids[-1], ACCEPTED)


class Producer(Incoming):
    """A link on which the client publishes messages.

    If the link has no address, each message names its own destination.
    """

    def __init__(
        self,
        window: Window,
        handle: int,
        channel: Channel,
        confirms: Confirms,
        transactions: Transactions,
    ) -> None:
        super().__init__(window, handle)
        self._publisher, self._confirms = channel.publisher, confirms
        self._transactions = transactions
        self._address: Address | None = None

    async def _open(self, attach: Composite) -> dict[str, Any]:
        if (target := attach.target) is None or target.kind != "target":
            raise malformed("a link on which the client sends needs a target")
        if target.address or target.dynamic:
            self._address = await self._address_of(target)
            if not target.dynamic:
                await self.client.endpoints.prepare(self._address)
        return {"target": target, "max_message_size": BODY_BYTES_MAX}

    def _refuse(self, transfer: Composite, error: Amqp1Error) -> None:
        self._transactions.spoil(transfer, str(error))
        super()._refuse(transfer, error)

    async def _receive(self, transfer: Composite, data: bytes) -> None:
        if transfer.message_format:
            raise unsupported(f"the message format is {transfer.message_format:#x}, but must be 0")
        endpoints, flow = self.client.endpoints, self.client.session.flow
        if not flow.may_publish:
            await flow.until_may_publish()
        address, envelope, body = self._read(data)
        is_delayed = "delay_ms" in envelope.properties
        if not endpoints.is_ready(address, is_delayed=is_delayed):
            await endpoints.prepare(address, is_delayed=is_delayed)
        endpoints.require(address)
        delivery_id = None if transfer.settled else transfer.delivery_id
        if (txn_id := getattr(transfer.state, "txn_id", None)) is not None:
            (work := self._transactions[txn_id]).messages.send(envelope, body)
            work.addresses[address] = None
            state = compose("transactional-state", txn_id=txn_id, outcome=ACCEPTED)
        else:
            may_drop = address.exchange == TOPIC_EXCHANGE or address.is_for_replies
            is_taken = self._publisher.publish(envelope, body) or may_drop
            self._confirms.awaited[self._publisher.published] = (
                self,
                delivery_id if is_taken else None,
            )
            if is_taken:
                return
            state = compose("released")
        if delivery_id is not None:
            self.answer(delivery_id, delivery_id, state)

    def _read(self, data: bytes) -> tuple[Address, Envelope, bytes]:
        client, message = self.client, Sections(data)
        if (claimed := message.properties.user_id) and claimed != client.user.encode():
            why = f"user-id is {claimed!a:.60}, but the connection's user is {client.user!a}"
            raise Amqp1Error(Condition.UNAUTHORIZED_ACCESS, why)
        if (address := self._address) is None:
            if not message.properties.to:
                why = "a message on a link without an address needs the property `to`"
                raise Amqp1Error(Condition.INVALID_FIELD, why)
            is_topic = message.maps.get(ANNOTATIONS, {}).get(DESTINATION_TYPE) in TOPIC_TYPES
            address = parse_address(message.properties.to, is_topic=is_topic)
        envelope, body = stored_form(
            data, message, address, int(client.session.core.clock.wall_ms())
        )
        if address.exchange:
            envelope.properties["client_id"] = client.container_id
        return address, envelope, body
