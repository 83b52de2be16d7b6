"""Provides local transactions, and the link that begins and ends them (AMQP 1.0, part 4).

A transaction in which a message was refused can only roll back, because clients do not wait for the
outcomes of such messages.
"""

from __future__ import annotations

from typing import Any, Final

from streamlog.messaging.session import MessagingChannel, PartlyStored, SettleOutcome
from streamlog.model.messaging.addresses import Address
from streamlog.protocols.amqp1.consuming import ConsumerLink, DeliveryOutcome, UnsettledDelivery
from streamlog.protocols.amqp1.errors import (
    REFUSAL_ERRORS,
    Amqp1Condition,
    Amqp1Error,
    limit_exceeded_error,
    malformed_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import Composite, build_composite, parse_composite
from streamlog.protocols.amqp1.links import ACCEPTED, IncomingLink
from streamlog.protocols.amqp1.sections import MessageSections
from streamlog.protocols.amqp1.values import Amqp1ValueReader
from streamlog.protocols.amqp1.window import Amqp1ConnectionContext, SessionWindow
from streamlog.protocols.messaging.transaction import BufferedTransaction

TRANSACTIONS_MAX: Final = 2_048
_CAPABILITIES: Final = [
    "amqp:local-transactions",
    "amqp:multi-txns-per-ssn",
    "amqp:multi-ssns-per-txn",
]


class Amqp1Transaction:
    """One open transaction: the messages that it sends, and the outcomes of the deliveries it settles."""

    def __init__(self, client: Amqp1ConnectionContext, channel: MessagingChannel) -> None:
        self._client = client
        self.messages = BufferedTransaction(channel, client.held_memory)
        self.addresses: dict[Address, None] = {}
        self.failure = ""
        self._deliveries_by_outcome: dict[
            tuple[ConsumerLink, DeliveryOutcome | None, bool], list[UnsettledDelivery]
        ] = {}

    def settle(
        self,
        deliveries: list[UnsettledDelivery],
        outcome: DeliveryOutcome | None,
        *,
        is_settled: bool,
    ) -> None:
        """Record the client's outcome for deliveries of one link, to be applied at the commit.

        The caller must have removed the deliveries from the session's unsettled deliveries.
        """
        (link := deliveries[0].link).delivery_numbers_in_transactions.update(
            delivery.number for delivery in deliveries
        )
        self._deliveries_by_outcome.setdefault((link, outcome, is_settled), []).extend(deliveries)

    async def commit(self) -> None:
        """Commit the transaction, and wait until it has taken effect. Raises Amqp1Error."""
        acks_by_channel = {link.channel: list[int]() for link, _, _ in self._deliveries_by_outcome}
        for (link, outcome, _), deliveries in self._deliveries_by_outcome.items():
            acks_by_channel[link.channel] += [
                delivery.number for delivery in deliveries if outcome == "acknowledged"
            ]
        try:
            self._check_may_commit()
            are_acks_in_transaction = await self.messages.commit_with_acks(acks_by_channel)
        except PartlyStored as error:  # A rejection would claim a rollback.
            raise Amqp1Error(Amqp1Condition.CONNECTION_FORCED, error.message) from None
        except REFUSAL_ERRORS as error:
            raise Amqp1Error(Amqp1Condition.ROLLBACK, str(Amqp1Error.from_error(error))) from None
        outcomes = self._deliveries_by_outcome
        self._deliveries_by_outcome = {}
        has_stored_all_acks = not any(link_channel.is_closed for link_channel in acks_by_channel)
        for (link, outcome, is_settled), deliveries in outcomes.items():
            link.delivery_numbers_in_transactions.difference_update(
                delivery.number for delivery in deliveries
            )
            link.settle(deliveries, outcome)
            for delivery in () if is_settled or link.is_ended else deliveries:
                link.window.send_frame(
                    "disposition", is_receiver=False, first=delivery.delivery_id, settled=True
                )
        if are_acks_in_transaction and all(outcome == "acknowledged" for _, outcome, _ in outcomes):
            return
        try:
            for channel in acks_by_channel:
                await channel.flush()
        except REFUSAL_ERRORS:
            has_stored_all_acks = False
        if not has_stored_all_acks:
            error_message = (
                "the transaction's messages are stored, but its acknowledgements may be lost"
            )
            raise Amqp1Error(Amqp1Condition.CONNECTION_FORCED, error_message)

    def _check_may_commit(self) -> None:
        if self.failure:
            raise Amqp1Error(Amqp1Condition.ROLLBACK, self.failure)
        for address in self.addresses:
            self._client.endpoints.require_exists(address)

    def roll_back(self) -> None:
        """Discard the transaction's uncommitted messages and outcomes.

        Deliveries that the client settled in the transaction are requeued. The others stay with the
        client, unless their link has ended.
        """
        self.messages.discard()
        outcomes = self._deliveries_by_outcome
        self._deliveries_by_outcome = {}
        for (link, _, is_settled), deliveries in outcomes.items():
            link.delivery_numbers_in_transactions.difference_update(
                delivery.number for delivery in deliveries
            )
            if is_settled or link.is_ended:
                link.settle(deliveries, "requeued")
            else:
                for delivery in deliveries:
                    link.track_unsettled(delivery)


class Amqp1OpenTransactions(dict[bytes, Amqp1Transaction]):
    """The open transactions of a connection, by their ids."""

    declared_count = 0

    def __missing__(self, txn_id: bytes) -> Amqp1Transaction:
        raise Amqp1Error(
            Amqp1Condition.UNKNOWN_TRANSACTION, f"transaction {txn_id!a:.60} is not open"
        )

    def mark_rollback_only(self, transfer: Composite, reason: str) -> None:
        """Prevent the commit of the transaction that a refused message belongs to, if there is one."""
        if transaction := self.get(getattr(transfer.state, "txn_id", b"")):
            transaction.failure = (
                transaction.failure or f"a message of the transaction was refused: {reason}"
            )


class CoordinatorLink(IncomingLink):
    """The link on which a client begins (declares) and ends (discharges) transactions.

    When the link ends, its open transactions are rolled back.
    """

    def __init__(
        self,
        window: SessionWindow,
        handle: int,
        channel: MessagingChannel,
        transactions: Amqp1OpenTransactions,
    ) -> None:
        super().__init__(window, handle)
        self._channel = channel
        self._connection_transactions = transactions
        self._link_transactions = Amqp1OpenTransactions()

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        return {"target": build_composite("coordinator", capabilities=_CAPABILITIES)}

    async def _handle_message(self, transfer: Composite, data: bytes) -> None:
        if transfer.settled or not (body := MessageSections(data).body):
            raise malformed_error("a message for the coordinator must be unsettled and have a body")
        command = parse_composite(Amqp1ValueReader(data, body[0].value_at).read_value())
        delivery_state = ACCEPTED
        if command.kind == "declare":
            delivery_state = build_composite("declared", txn_id=self._declare_transaction(command))
        elif command.kind == "discharge":
            transaction = self._link_transactions[command.txn_id]
            del (
                self._link_transactions[command.txn_id],
                self._connection_transactions[command.txn_id],
            )
            try:
                if not command.fail:
                    await transaction.commit()
            finally:
                transaction.roll_back()
        else:
            raise malformed_error(
                f"the coordinator takes declare and discharge, but not {command.kind}"
            )
        self.send_disposition(transfer.delivery_id, transfer.delivery_id, delivery_state)

    def _declare_transaction(self, command: Composite) -> bytes:
        if command.global_id is not None:
            raise unsupported_error(
                "distributed (XA) transactions are not supported; use a local one"
            )
        if len(self._connection_transactions) >= TRANSACTIONS_MAX:
            raise limit_exceeded_error(TRANSACTIONS_MAX, "open transactions for a connection")
        self._connection_transactions.declared_count += 1
        txn_id = b"%d" % self._connection_transactions.declared_count
        self._link_transactions[txn_id] = self._connection_transactions[txn_id] = Amqp1Transaction(
            self.client, self._channel
        )
        return txn_id

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        while self._link_transactions:
            self._connection_transactions.pop(self._link_transactions.popitem()[0]).roll_back()
