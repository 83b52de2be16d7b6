"""Tells clients whether their settlement of a message, such as an acknowledgement, took effect.

Only some clients wait for that answer, and theirs are called confirmed settlements. The protobuf
message for one is named `Verdict`. An ordinary acknowledgement counts even after the message has
gone to another consumer, but a confirmed settlement then fails.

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
        for settlement in update.verdicts:
            if settlement.outcome and self._store.is_taken(settlement.receipt):
                getattr(update, settlement.outcome).append(settlement.receipt)
                self._awaiting_confirmation[settlement.receipt] = sender, settlement.headers
            elif settlement.outcome:
                sender.unsettled_receipts.pop(settlement.receipt, None)
                lost_receipts.append(settlement.receipt)
            settlement.outcome = ""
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
        """Tell the waiting clients the outcome of their settlements of these messages, after the next commit.

        The receipts in `lost` are reported as having lost their locks. Messages that still wait to be
        dead-lettered are left for a later call.
        """
        responses_by_attachment: dict[LinkAttachment, pb.CarryResponse] = {}
        for receipt in receipts:
            if receipt in self._awaiting_confirmation and not self._store.is_taken(receipt):
                if (attachment := self._awaiting_confirmation.pop(receipt)[0]) is None:
                    continue
                response = responses_by_attachment.setdefault(
                    attachment, pb.CarryResponse(link=attachment.link)
                )
                (response.lost if receipt in lost else response.committed).append(receipt)

        def send() -> None:
            if not self._store.has_ended:
                for attachment, response in responses_by_attachment.items():
                    attachment.send(response)

        if responses_by_attachment:
            self._store.call_when_committed(send, at_once=True)
