"""Handles the STOMP frames SEND, ACK and NACK, and the transactions that they can be part of."""

from __future__ import annotations

from typing import Final

from streamlog.messaging.session import MessagingChannel, SettleOutcome
from streamlog.protocols.messaging.resources import ConnectionMemory
from streamlog.protocols.messaging.transaction import BufferedTransaction
from streamlog.protocols.stomp.frames import StompFrame, invalid_frame_error
from streamlog.protocols.stomp.messages import to_envelope
from streamlog.protocols.stomp.subscriptions import (
    TEMPORARY_PREFIXES,
    StompSubscriptions,
    queue_arguments_of,
)

TRANSACTIONS_MAX: Final = 100


class StompPublisher:
    """Handles one connection's SEND, ACK and NACK frames, and its transactions.

    Its methods raise StreamlogError.
    """

    def __init__(
        self,
        channel: MessagingChannel,
        subscriptions: StompSubscriptions,
        connection_memory: ConnectionMemory,
        user: str,
    ) -> None:
        self._channel = channel
        self._subscriptions = subscriptions
        self._connection_memory = connection_memory
        self._user = user
        self.transactions: dict[str, BufferedTransaction] = {}

    async def handle_send(self, frame: StompFrame) -> None:
        """Publish a SEND frame's message, or add it to the transaction that the frame names."""
        channel = self._channel
        subscriptions = self._subscriptions
        headers = frame.headers
        transaction = self._find_transaction(frame) if "transaction" in headers else None
        if (claimed_user := frame.text_header("user-id", default=self._user)) != self._user:
            raise invalid_frame_error(
                f"user-id is {claimed_user!a}, but the connection's user is {self._user!a}"
            )
        if (reply_to := frame.text_header("reply-to", default="")).startswith(TEMPORARY_PREFIXES):
            headers["reply-to"] = await subscriptions.ensure_reply_queue(reply_to)
        if not channel.flow.may_publish:
            await channel.flow.wait_until_may_publish()
        address = await subscriptions.resolve_address(frame)
        envelope = to_envelope(frame, address, int(channel.session.core.clock.wall_ms()))
        if subscriptions.no_local_sender_id:
            envelope.properties["client_id"] = subscriptions.no_local_sender_id
        endpoints = subscriptions.endpoints
        is_delayed = "delay_ms" in envelope.properties
        if not endpoints.is_ready_to_publish(address, is_delayed=is_delayed):
            await endpoints.prepare(address, queue_arguments_of(frame), is_delayed=is_delayed)
        endpoints.require_exists(address)
        if transaction is None:
            channel.publisher.publish(envelope, frame.body)
        else:
            transaction.add_message(envelope, frame.body)

    def handle_ack_or_nack(self, frame: StompFrame) -> None:
        """Acknowledge, requeue or reject a delivery, now or at the commit of the frame's transaction."""
        outcome: SettleOutcome = "acknowledged"
        if frame.command == "NACK":
            outcome = "returned" if frame.bool_header("requeue", default=True) else "rejected"
        delivery_numbers = self._subscriptions.delivery_numbers_of(frame)
        if "transaction" in frame.headers:
            self._find_transaction(frame).add_outcome(delivery_numbers, outcome)
        elif delivery_numbers:
            self._channel.settle(self._subscriptions.pop_unacknowledged(*delivery_numbers), outcome)

    def handle_begin(self, frame: StompFrame) -> None:
        """Open the transaction that a BEGIN frame names."""
        if (transaction_id := frame.text_header("transaction")) in self.transactions:
            raise invalid_frame_error(f"the transaction {transaction_id!a} has already begun")
        if len(self.transactions) >= TRANSACTIONS_MAX:
            raise invalid_frame_error(
                f"a connection may have only {TRANSACTIONS_MAX} open transactions"
            )
        self.transactions[transaction_id] = BufferedTransaction(
            self._channel, self._connection_memory
        )

    async def handle_commit_or_abort(self, frame: StompFrame) -> None:
        """Commit or roll back the transaction that a COMMIT or ABORT frame names."""
        transaction = self._find_transaction(frame)
        if frame.command == "COMMIT":
            for delivery_number, outcome in list(transaction.outcomes.items()):
                transaction.add_outcome(
                    self._subscriptions.pop_unacknowledged(delivery_number), outcome
                )
            await transaction.commit()
        self.transactions.pop(frame.text_header("transaction")).discard()

    def _find_transaction(self, frame: StompFrame) -> BufferedTransaction:
        if (transaction_id := frame.text_header("transaction")) not in self.transactions:
            raise invalid_frame_error(
                f"the transaction {transaction_id!a} is not open; send BEGIN first"
            )
        return self.transactions[transaction_id]
