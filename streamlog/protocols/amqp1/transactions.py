"""Provides local transactions, and the link that begins and ends them (AMQP 1.0, part 4).

A transaction in which a message was refused can only roll back, because clients do not wait for the
outcomes of such messages.
"""

from __future__ import annotations

from typing import Any, Final

from streamlog.messaging.session import Channel, Outcome, PartlyStored
from streamlog.model.messaging.addresses import Address
from streamlog.protocols.amqp1.consuming import Consumer, Sent, Verdict
from streamlog.protocols.amqp1.errors import (
    REFUSALS,
    Amqp1Error,
    Condition,
    exceeded,
    malformed,
    unsupported,
)
from streamlog.protocols.amqp1.frames import Composite, compose, parse
from streamlog.protocols.amqp1.links import ACCEPTED, Incoming
from streamlog.protocols.amqp1.sections import Sections
from streamlog.protocols.amqp1.values import Reader
from streamlog.protocols.amqp1.window import Client, Window
from streamlog.protocols.messaging.transaction import Transaction

TRANSACTIONS_MAX: Final = 2_048
_CAPABILITIES: Final = [
    "amqp:local-transactions",
    "amqp:multi-txns-per-ssn",
    "amqp:multi-ssns-per-txn",
]


class Work:
    """One open transaction: the messages that it sends, and the outcomes of the deliveries it settles."""

    def __init__(self, client: Client, channel: Channel) -> None:
        self._client, self.messages = client, Transaction(channel, client.holding)
        self.addresses: dict[Address, None] = {}
        self.failure = ""
        self._outcomes: dict[tuple[Consumer, Verdict | None, bool], list[Sent]] = {}

    def settle(self, deliveries: list[Sent], verdict: Verdict | None, *, is_settled: bool) -> None:
        """Add an outcome for deliveries of one link, which have left the session's `unsettled`."""
        (link := deliveries[0].link).transacted.update(each.number for each in deliveries)
        self._outcomes.setdefault((link, verdict, is_settled), []).extend(deliveries)

    async def commit(self) -> None:
        """Commit the transaction, and wait until it has taken effect. Raises Amqp1Error."""
        acknowledged = {link.channel: list[int]() for link, _, _ in self._outcomes}
        for (link, verdict, _), deliveries in self._outcomes.items():
            acknowledged[link.channel] += [
                e.number for e in deliveries if verdict == "acknowledged"
            ]
        try:
            self._check()
            is_covered = await self.messages.store(acknowledged)
        except PartlyStored as error:  # A rejection would claim a rollback.
            raise Amqp1Error(Condition.CONNECTION_FORCED, error.message) from None
        except REFUSALS as error:
            raise Amqp1Error(Condition.ROLLBACK, str(Amqp1Error.of(error))) from None
        outcomes, self._outcomes = self._outcomes, {}
        is_whole = not any(each.is_closed for each in acknowledged)
        for (link, verdict, is_settled), deliveries in outcomes.items():
            link.transacted.difference_update(each.number for each in deliveries)
            link.settle(deliveries, verdict)
            for each in () if is_settled or link.is_ended else deliveries:
                link.window.send(
                    "disposition", is_receiver=False, first=each.delivery_id, settled=True
                )
        if is_covered and all(verdict == "acknowledged" for _, verdict, _ in outcomes):
            return
        try:
            for channel in acknowledged:
                await channel.flush()
        except REFUSALS:
            is_whole = False
        if not is_whole:
            why = "the transaction's messages are stored, but its acknowledgements may be lost"
            raise Amqp1Error(Condition.CONNECTION_FORCED, why)

    def _check(self) -> None:
        if self.failure:
            raise Amqp1Error(Condition.ROLLBACK, self.failure)
        for each in self.addresses:
            self._client.endpoints.require(each)

    def roll_back(self) -> None:
        """Undo whatever is not committed. Deliveries that the client has not settled stay with it."""
        self.messages.discard()
        outcomes, self._outcomes = self._outcomes, {}
        for (link, _, is_settled), deliveries in outcomes.items():
            link.transacted.difference_update(each.number for each in deliveries)
            if is_settled or link.is_ended:
                link.settle(deliveries, "requeued")
            else:
                for each in deliveries:
                    link.expect(each)


class Transactions(dict[bytes, Work]):
    """The open transactions of a connection, by their ids."""

    declared = 0

    def __missing__(self, txn_id: bytes) -> Work:
        raise Amqp1Error(Condition.UNKNOWN_TRANSACTION, f"transaction {txn_id!a:.60} is not open")

    def spoil(self, transfer: Composite, why: str) -> None:
        """Mark the transaction of a refused message, if it has one, so that it can only roll back."""
        if work := self.get(getattr(transfer.state, "txn_id", b"")):
            work.failure = work.failure or f"a message of the transaction was refused: {why}"


class Coordinator(Incoming):
    """The link on which a client begins (declares) and ends (discharges) transactions.

    When the link ends, its open transactions are rolled back.
    """

    def __init__(
        self, window: Window, handle: int, channel: Channel, transactions: Transactions
    ) -> None:
        super().__init__(window, handle)
        self._channel, self._transactions, self._own = channel, transactions, Transactions()

    async def _open(self, attach: Composite) -> dict[str, Any]:
        return {"target": compose("coordinator", capabilities=_CAPABILITIES)}

    async def _receive(self, transfer: Composite, data: bytes) -> None:
        if transfer.settled or not (body := Sections(data).body):
            raise malformed("a message for the coordinator must be unsettled and have a body")
        command, state = parse(Reader(data, body[0].value_at).value()), ACCEPTED
        if command.kind == "declare":
            state = compose("declared", txn_id=self._declare(command))
        elif command.kind == "discharge":
            work = self._own[command.txn_id]
            del self._own[command.txn_id], self._transactions[command.txn_id]
            try:
                if not command.fail:
                    await work.commit()
            finally:
                work.roll_back()
        else:
            raise malformed(f"the coordinator takes declare and discharge, but not {command.kind}")
        self.answer(transfer.delivery_id, transfer.delivery_id, state)

    def _declare(self, command: Composite) -> bytes:
        if command.global_id is not None:
            raise unsupported("distributed (XA) transactions are not supported; use a local one")
        if len(self._transactions) >= TRANSACTIONS_MAX:
            raise exceeded(TRANSACTIONS_MAX, "open transactions for a connection")
        self._transactions.declared += 1
        txn_id = b"%d" % self._transactions.declared
        self._own[txn_id] = self._transactions[txn_id] = Work(self.client, self._channel)
        return txn_id

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        while self._own:
            self._transactions.pop(self._own.popitem()[0]).roll_back()
