"""Answers confirmed settlements, whose clients wait to learn whether they took effect.

An ordinary acknowledgement counts even after the message has gone to another consumer. A confirmed
settlement does not. Its protobuf message is named `Verdict`.

Invariant: a settlement is confirmed only after its commit, and after its dead letter is stored.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from streamlog.messaging.hosts.consumers import LinkAttachment
from streamlog.messaging.hosts.store import MessageStore, TakenMessage
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.messaging.deaths import with_rejection_headers
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Table
from streamlog.v1.record_pb2 import Record


class ConfirmedSettlements:
    """Tracks one queue's settlements whose clients still wait to learn whether they took effect."""

    def __init__(self, store: MessageStore) -> None:
        self._store = store
        self._awaiting_confirmation: dict[bytes, tuple[LinkAttachment | None, bytes]] = {}
        """The link that sent each settlement, and the headers for its dead letter, by receipt."""

    def accept_update(self, sender: LinkAttachment, update: pb.Update) -> None:
        """Handle the settlements in a link's update whose clients wait for a confirmation.

        If the message is still out for delivery, its settlement joins the update's ordinary
        settlements, and is confirmed later. Otherwise the link is told that the message's lock is lost.
        The call may be repeated.
        """
        lost_receipts = []
        for verdict in update.verdicts:
            if verdict.outcome and self._store.is_taken(verdict.receipt):
                getattr(update, verdict.outcome).append(verdict.receipt)
                self._awaiting_confirmation[verdict.receipt] = sender, verdict.headers
            elif verdict.outcome:
                sender.unsettled_receipts.pop(verdict.receipt, None)
                lost_receipts.append(verdict.receipt)
            verdict.outcome = ""
        if lost_receipts and not self._store.has_ended:
            sender.send(pb.CarryResponse(link=sender.link, lost=lost_receipts))

    def set_dead_letter_headers(self, receipts: Iterable[bytes], headers: Table) -> None:
        """Add headers to the dead letters of messages that the host itself is about to reject."""
        self._awaiting_confirmation |= dict.fromkeys(
            receipts, (None, Envelope(headers=headers).serialize_record(b""))
        )

    def dead_letter_record(self, taken_message: TakenMessage) -> Record:
        """Return a message's record, with the headers that its consumer added when it rejected it."""
        if not (headers := self._awaiting_confirmation.get(taken_message.receipt, (None, b""))[1]):
            return taken_message.record
        added_headers = Envelope.from_record(Record.FromString(headers)).headers or {}
        message = with_rejection_headers(Envelope.from_record(taken_message.record), added_headers)
        return Record.FromString(message.serialize_record(taken_message.record.value))

    def confirm(self, receipts: Iterable[bytes], lost: Container[bytes] = ()) -> None:
        """Confirm the settlements of these messages after the next commit.

        Messages that still wait to be dead-lettered are left for a later call.
        """
        responses: dict[LinkAttachment, pb.CarryResponse] = {}
        for receipt in receipts:
            if receipt in self._awaiting_confirmation and not self._store.is_taken(receipt):
                if (attachment := self._awaiting_confirmation.pop(receipt)[0]) is None:
                    continue
                response = responses.setdefault(attachment, pb.CarryResponse(link=attachment.link))
                (response.lost if receipt in lost else response.committed).append(receipt)

        def send() -> None:
            if not self._store.has_ended:
                for attachment, response in responses.items():
                    attachment.send(response)

        if responses:
            self._store.call_when_committed(send, at_once=True)
