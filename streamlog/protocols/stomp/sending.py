"""Handles the STOMP frames SEND, ACK and NACK, and the transactions that they can be part of."""

from __future__ import annotations

from typing import Final

from streamlog.messaging.session import Channel, Outcome
from streamlog.protocols.messaging.resources import Holding
from streamlog.protocols.messaging.transaction import Transaction
from streamlog.protocols.stomp.frames import Frame, invalid
from streamlog.protocols.stomp.messages import envelope_of
from streamlog.protocols.stomp.subscriptions import TEMPORARY, Subscriptions, arguments_of

TRANSACTIONS_MAX: Final = 100


class Sending:
    """Handles one connection's SEND, ACK and NACK frames, and its transactions.

    Its methods raise StreamlogError.
    """

    def __init__(
        self, channel: Channel, subscriptions: Subscriptions, holding: Holding, user: str
    ) -> None:
        self._channel, self._subscriptions = channel, subscriptions
        self._holding, self._user = holding, user
        self.transactions: dict[str, Transaction] = {}

    async def send(self, frame: Frame) -> None:
        """Handle SEND."""
        channel, subscriptions, headers = self._channel, self._subscriptions, frame.headers
        transaction = self._transaction(frame) if "transaction" in headers else None
        if (claimed := frame.text("user-id", default=self._user)) != self._user:
            raise invalid(f"user-id is {claimed!a}, but the connection's user is {self._user!a}")
        if (reply_to := frame.text("reply-to", default="")).startswith(TEMPORARY):
            headers["reply-to"] = await subscriptions.reply_queue(reply_to)
        if not channel.flow.may_publish:
            await channel.flow.until_may_publish()
        address = await subscriptions.address_of(frame)
        envelope = envelope_of(frame, address, int(channel.session.core.clock.wall_ms()))
        if subscriptions.sender:
            envelope.properties["client_id"] = subscriptions.sender
        endpoints, is_delayed = subscriptions.endpoints, "delay_ms" in envelope.properties
        if not endpoints.is_ready(address, is_delayed=is_delayed):
            await endpoints.prepare(address, arguments_of(frame), is_delayed=is_delayed)
        endpoints.require(address)
        if transaction is None:
            channel.publisher.publish(envelope, frame.body)
        else:
            transaction.send(envelope, frame.body)

    def settle(self, frame: Frame) -> None:
        """Handle ACK or NACK."""
        outcome: Outcome = "acknowledged"
        if frame.command == "NACK":
            outcome = "returned" if frame.flag("requeue", default=True) else "rejected"
        numbers = self._subscriptions.numbers_of(frame)
        if "transaction" in frame.headers:
            self._transaction(frame).settle(numbers, outcome)
        elif numbers:
            self._channel.settle(self._subscriptions.take(*numbers), outcome)

    def begin(self, frame: Frame) -> None:
        """Handle BEGIN."""
        if (name := frame.text("transaction")) in self.transactions:
            raise invalid(f"the transaction {name!a} has already begun")
        if len(self.transactions) >= TRANSACTIONS_MAX:
            raise invalid(f"a connection may have only {TRANSACTIONS_MAX} open transactions")
        self.transactions[name] = Transaction(self._channel, self._holding)

    async def finish(self, frame: Frame) -> None:
        """Handle COMMIT or ABORT."""
        transaction = self._transaction(frame)
        if frame.command == "COMMIT":
            for number, outcome in list(transaction.outcomes.items()):
                transaction.settle(self._subscriptions.take(number), outcome)
            await transaction.commit()
        self.transactions.pop(frame.text("transaction")).discard()

    def _transaction(self, frame: Frame) -> Transaction:
        if (name := frame.text("transaction")) not in self.transactions:
            raise invalid(f"the transaction {name!a} is not open; send BEGIN first")
        return self.transactions[name]
